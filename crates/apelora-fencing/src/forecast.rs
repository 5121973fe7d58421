//! Predicts whether a running member would be switched off and recovered if it alone failed now.
//!
//! The forecast has no rules of its own: it shows the real guards a world in which the member has failed. The
//! restart plan of the member's instances is in their [`InstanceStatus`](crate::status::InstanceStatus).

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use strum::IntoStaticStr;

use crate::cluster_view::ListedStatus;
use crate::decide::judge;
use crate::decision_input::{HardwareMatch, LeaseFacts, MemberFacts, World};
use crate::guard::MemberCounts;
use crate::identity::OwnUuid;
use crate::ids::MemberName;
use crate::supervisor::{LatestPass, Supervisor};
use crate::time::BootTime;
use crate::write::CheckFinding;
use crate::{OpenEnum, ReasonCode, Recovery};

/// What would prevent the recovery of a member if it failed now. Both lists are empty if nothing would.
///
/// It assumes that a worker with the leader's settings leads after the failure, on another host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Forecast {
    /// Why the guards would refuse the power-off, and why the latest check of the BMC failed.
    pub refusals: Vec<OpenEnum<ReasonCode>>,
    /// What the leader does not know well enough to promise a recovery.
    pub doubts: Vec<OpenEnum<Doubt>>,
    /// What the member does not tell about itself. The recovery would go ahead, with one safeguard less.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub gaps: Vec<OpenEnum<Gap>>,
}

/// How long after a member came Online its hardware UUID and its uptime may still be on their way.
const REPORT_TIME: Duration = Duration::from_secs(90);

/// A fact that a member does not tell about itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Gap {
    /// It reports no hardware UUID, or a placeholder.
    UuidMissing,
    /// The cluster does not let the worker ask for its hardware UUID.
    UuidRefused,
    /// Another member reports the same hardware UUID.
    UuidCloned,
    /// Its hardware UUID cannot be read, and an earlier version or an earlier answer left it protected without one.
    UuidUnreadable,
    /// Its uptime cannot be read.
    Uptime,
    /// Its free memory cannot be read.
    Memory,
}

/// Why the leader cannot promise a recovery, although no guard may refuse it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, IntoStaticStr)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum Doubt {
    /// This leader has no result for the member's entry in the BMC map yet, or must read the BMC once more.
    NotCheckedYet,
    /// The member has only just come Online, and its hardware UUID has not arrived.
    UuidNotReadYet,
    /// The member's BMC has not been checked for much longer than a round of checks takes.
    CheckOverdue,
    /// The member's instances or the other members' room have not been read lately.
    NotListedYet,
    /// They have been unreadable for minutes.
    InventoryStale,
    /// Another member has failed, and its recovery has not ended.
    OtherFailure,
    /// The restarts would wait, because the member's BMC may be swapped with that of a silent member.
    MayBeSwapped,
}

impl Recovery {
    /// Returns the forecast for each member that runs.
    pub fn forecasts(&self, now: BootTime, supervisor: &Supervisor) -> BTreeMap<MemberName, Forecast> {
        let Some(latest) = &supervisor.latest else { return BTreeMap::new() };
        let mut world = World::clone(&latest.world);
        // Power-offs take turns, and the lease is renewed.
        (world.open, world.lease) = (None, LeaseFacts { held: true, remaining: supervisor.limits.lease_ttl });
        let is_busy = self.is_restarting(supervisor) || supervisor.has_open_failure(latest);
        let running =
            latest.world.members.iter().enumerate().filter(|(_, facts)| supervisor.is_up(&facts.name));
        let forecast = |(index, facts): (usize, &MemberFacts)| {
            // The guards still see the member's last failure until its return is stored.
            if !supervisor.stored_row(&facts.name).is_some_and(|row| row.online) {
                let doubts = vec![OpenEnum::Known(Doubt::NotListedYet)];
                return (facts.name.clone(), Forecast { doubts, ..Forecast::default() });
            }
            let mut refusals = supervisor.refusals_after_failure(latest, &mut world, index);
            let mut doubts = Vec::new();
            let online_since =
                supervisor.tracker.members.get(&facts.name).and_then(|tracked| tracked.online_since);
            let is_overdue = online_since.is_some_and(|since| now.since(since) >= REPORT_TIME);
            if !is_overdue && refusals.contains(&ReasonCode::HardwareUnread) {
                refusals.retain(|reason| *reason != ReasonCode::HardwareUnread);
                doubts.push(Doubt::UuidNotReadYet);
            }
            match supervisor.check_result(now, latest, &facts.name) {
                Ok(failure) => refusals.extend(failure.filter(|reason| !refusals.contains(reason))),
                Err(doubt) => doubts.push(doubt),
            }
            doubts.extend(self.inventory_doubt(now, supervisor, &facts.name));
            doubts.extend(is_busy.then_some(Doubt::OtherFailure));
            let suspect = supervisor.swap_suspect(&facts.name, Duration::MAX, latest);
            doubts.extend(suspect.map(|_| Doubt::MayBeSwapped));
            let memory = (is_overdue && self.is_room_assumed(&facts.name)).then_some(Gap::Memory);
            let forecast = Forecast {
                refusals: refusals.into_iter().map(OpenEnum::Known).collect(),
                doubts: doubts.into_iter().map(OpenEnum::Known).collect(),
                gaps: gaps(latest, facts, is_overdue).chain(memory).map(OpenEnum::Known).collect(),
            };
            (facts.name.clone(), forecast)
        };
        running.map(forecast).collect()
    }
}

/// Returns what a running member does not tell. `is_overdue` says that its answers should have arrived.
fn gaps(latest: &LatestPass, facts: &MemberFacts, is_overdue: bool) -> impl Iterator<Item = Gap> {
    let report = latest.reports.get(&facts.name).copied().unwrap_or_default();
    let is_stored = latest.stored.members.get(&facts.name).is_some_and(|row| row.hardware.is_some());
    let is_unverified = facts.mapped && facts.hardware == HardwareMatch::Unverified;
    let uuid = match report.hardware {
        // While the UUID is unread or required, the guard `hardware` refuses and says why.
        _ if !is_unverified || facts.hardware_unread || latest.world.verified_only => None,
        _ if is_stored => Some(Gap::UuidCloned),
        OwnUuid::Missing => Some(Gap::UuidMissing),
        OwnUuid::Refused => Some(Gap::UuidRefused),
        OwnUuid::Unread => is_overdue.then_some(Gap::UuidUnreadable),
        OwnUuid::Known(_) => None,
    };
    uuid.into_iter().chain((is_overdue && report.uptime.is_none()).then_some(Gap::Uptime))
}

impl Supervisor {
    /// Asks the guards about the member at `index`, as if it had been Offline for the whole grace period.
    ///
    /// `world` is changed for that, and then put back.
    fn refusals_after_failure(
        &self,
        latest: &LatestPass,
        world: &mut World,
        index: usize,
    ) -> Vec<ReasonCode> {
        let (facts, view) = (world.members[index].clone(), world.view);
        let survivors = world.members.iter().filter(|other| other.name != facts.name);
        let witnesses = survivors.filter(|other| other.status.as_ref().is_some_and(ListedStatus::is_alive));
        let has_two_witnesses = witnesses.count() >= 2;
        // A worker that reads the list from this member alone would be blind. If it runs there, it is gone too.
        let is_responder = latest.view.as_ref().is_some_and(|view| *view.responder() == facts.name);
        world.view.readable &= !(world.single_view && is_responder && !facts.own_host);
        world.members[index] = MemberFacts {
            status: Some(ListedStatus::Offline),
            offline_for: Some(world.fence_after),
            second_view_agrees: facts.second_view_agrees && has_two_witnesses,
            own_host: false,
            life: None,
            stranded: false,
            ..facts.clone()
        };
        let verdict = judge(world, &world.members[index], &MemberCounts::new(world), &self.limits);
        (world.members[index], world.view) = (facts, view);
        verdict.findings.iter().filter_map(|finding| finding.refusal).collect()
    }

    /// Returns why the latest check of the member's BMC failed; `Ok(None)` if it passed, or if there is no BMC.
    fn check_result(
        &self,
        now: BootTime,
        latest: &LatestPass,
        member: &MemberName,
    ) -> Result<Option<ReasonCode>, Doubt> {
        let Some(entry) = self.allowed_entry(&latest.map, member) else { return Ok(None) };
        let state = self.drill.state_for(member, entry);
        let is_old = |at: BootTime| now.since(at) > 2 * self.limits.drill_round;
        match state.and_then(|state| Some((state, state.finding?))) {
            Some((state, CheckFinding::Bad(reason))) if !state.has_missed_once => Ok(Some(reason)),
            Some((state, _)) if state.read_at.is_some_and(is_old) => Err(Doubt::CheckOverdue),
            // An Off reading means that the member has just died, or that the BMC is another server's.
            Some((state, CheckFinding::Good)) if state.off_while_online_since.is_none() => Ok(None),
            _ => Err(Doubt::NotCheckedYet),
        }
    }

    /// Whether a member has failed and is not proven off, or so recently that a second failure looks related.
    fn has_open_failure(&self, latest: &LatestPass) -> bool {
        let is_open =
            |facts: &MemberFacts| match self.stored_row(&facts.name).and_then(|row| row.valid_proof()) {
                Some(proof) => proof.age <= self.limits.silent_after_send,
                None => facts.status == Some(ListedStatus::Offline) && !facts.power_locked,
            };
        self.power_off.is_some() || latest.world.members.iter().any(is_open)
    }
}
