//! Evaluates every guard for every member and chooses at most one member to switch off.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use strum::IntoStaticStr;

use crate::decision_input::{MemberFacts, World};
use crate::guard::{Finding, GUARDS, Guard, GuardInput, MemberCounts};
use crate::ids::MemberName;
use crate::limits::Limits;
use crate::reason::ReasonCode;

/// What to do about one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, IntoStaticStr, strum::Display)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum Action {
    /// Switch the member off: every guard holds.
    Intent,
    /// Bar the member's boot: its BMC cannot switch it off, its network lease is armed, and every other guard holds.
    Bar,
    /// Do not switch the member off, but poll its power state.
    ///
    /// This applies if the guards forbid a power-off, but the BMC can still be read safely.
    Watch,
    /// Do not switch the member off.
    Refuse,
}

impl Action {
    /// The action's name, as used in stored decisions and on the web pages.
    pub fn as_str(self) -> &'static str {
        self.into()
    }

    /// Whether the member is to be switched off, or barred.
    pub const fn opens_record(self) -> bool {
        matches!(self, Self::Intent | Self::Bar)
    }
}

/// The decision about one member.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Verdict {
    /// The member that the decision is about.
    pub member: MemberName,
    /// The result of every guard.
    pub findings: [Finding; GUARDS.len()],
    /// Whether its network lease allows a bar, apart from the guards; `None` while the lease is off.
    pub network_lease: Option<Result<(), ReasonCode>>,
    /// Whether a bar has to wait for its boot.
    pub awaits_boot: bool,
    /// What to do about the member.
    pub action: Action,
}

impl Verdict {
    /// All reasons why the member may not be switched off; empty if it may.
    pub fn reasons(&self) -> BTreeSet<ReasonCode> {
        self.findings.iter().filter_map(|f| f.refusal).collect()
    }

    /// All reasons why the member's boot may not be barred, the guards' first; empty if it may.
    pub fn bar_refusals(&self) -> impl Iterator<Item = ReasonCode> {
        let applies = |f: &&Finding| f.guard.applies_to_bar() && (f.guard != Guard::Boot || self.awaits_boot);
        let guards = self.findings.iter().filter(applies).filter_map(|f| f.refusal);
        guards.chain(self.network_lease.unwrap_or(Err(ReasonCode::NotArmed)).err())
    }
}

/// The result of one pass.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Decision {
    /// The verdicts on all members, in the order of [`World::members`].
    pub verdicts: Vec<Verdict>,
    /// The member to switch off now, if any, as an index into `verdicts`.
    pub chosen: Option<usize>,
}

impl Decision {
    /// The verdict on `member`.
    pub fn verdict(&self, member: &MemberName) -> Option<&Verdict> {
        self.verdicts.iter().find(|v| v.member == *member)
    }

    /// Returns the verdict of the member that was chosen to be switched off, if any.
    pub fn chosen(&self) -> Option<&Verdict> {
        self.chosen.and_then(|i| self.verdicts.get(i))
    }
}

/// Evaluates every guard for every member.
///
/// This never fails. If several members may be switched off, the one that has been Offline longest is chosen,
/// with ties broken by name. The other members wait until that power-off has ended.
pub fn decide(world: &World, limits: &Limits) -> Decision {
    let counts = MemberCounts::new(world);
    let verdicts: Vec<_> = world.members.iter().map(|member| judge(world, member, &counts, limits)).collect();
    let chosen = (0..verdicts.len()).filter(|i| verdicts[*i].action.opens_record()).min_by(|a, b| {
        let key = |i: usize| (std::cmp::Reverse(world.members[i].offline_for), &world.members[i].name);
        key(*a).cmp(&key(*b))
    });
    Decision { verdicts, chosen }
}

/// Evaluates every guard for one member.
pub fn judge(world: &World, member: &MemberFacts, counts: &MemberCounts<'_>, limits: &Limits) -> Verdict {
    let input = GuardInput { world, member, counts, limits };
    let findings = GUARDS.map(|(guard, evaluate)| {
        let (refusal, measured) = evaluate(&input);
        Finding { guard, refusal, measured }
    });
    let network_lease = member.network_lease.map(|bar| match bar.refusal(limits.loop_guard) {
        Some(ReasonCode::NothingToRestart) if member.targets_unread => Err(ReasonCode::TargetsUnread),
        refusal => refusal.map_or(Ok(()), Err),
    });
    let mut verdict = Verdict {
        member: member.name.clone(),
        action: choose_action(&findings, &input),
        findings,
        network_lease,
        awaits_boot: member.boot_wait().is_some(),
    };
    // The BMC comes first, unless it has been tried already and would only cost time.
    let is_bmc_usable =
        verdict.action == Action::Intent && !member.network_lease.is_some_and(|bar| bar.is_bmc_silent);
    if !is_bmc_usable && verdict.bar_refusals().next().is_none() {
        verdict.action = Action::Bar;
    }
    verdict
}

fn choose_action(findings: &[Finding], input: &GuardInput<'_>) -> Action {
    // The wait for a late port starts no watch, because a power-off follows it. Nor does it delay one.
    let awaits_port =
        input.member.port_left.is_some() && input.member.offline_for >= Some(input.world.fence_after);
    let mut action = if awaits_port { Action::Refuse } else { Action::Intent };
    for reason in findings.iter().filter_map(|f| f.refusal) {
        if awaits_port && reason == ReasonCode::OfflineTooShort {
            continue;
        }
        if !allows_watching(reason, input) {
            return Action::Refuse;
        }
        action = Action::Watch;
    }
    action
}

/// Whether the member's BMC may still be polled although `reason` forbids a power-off.
///
/// Returns `true` for reasons that concern only the power-off and cast no doubt on the BMC's readings.
fn allows_watching(reason: ReasonCode, input: &GuardInput<'_>) -> bool {
    match reason {
        ReasonCode::NotMinority
        | ReasonCode::AnotherInProgress
        | ReasonCode::PoweredOffRecently
        | ReasonCode::HistoryLost
        | ReasonCode::PowerOffDisabled
        | ReasonCode::Booting
        | ReasonCode::FailureDomain
        | ReasonCode::NoNewConnection
        | ReasonCode::ClusterCertificate
        | ReasonCode::NothingToRestart
        | ReasonCode::TargetsUnread
        // The BMC answers but does not switch the power. Its readings still count.
        | ReasonCode::ResetRejected
        | ReasonCode::ResetNotOffered
        | ReasonCode::TargetForeign => true,
        // The work may be an update of the BMC, which can read Off while an unplugged server runs.
        ReasonCode::PowerLocked => !input.member.under_work,
        // The cluster never lists an evacuated member as Offline, so its silence has to do.
        ReasonCode::NotOffline => input.member.silent_for.is_some(),
        // In a cluster of two, no third member can confirm the failure.
        ReasonCode::ViewDisagrees => input.counts.is_pair() && input.world.view.responder_online,
        _ => false,
    }
}
