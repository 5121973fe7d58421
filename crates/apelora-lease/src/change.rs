//! Decides the next step of a change of the roster: all members release, and only then does anybody get a new key.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::{Phase, Report, Roster, Round, Valve};

/// How long the members may take to answer, before any is asked to release.
const ANSWER_TIME: Duration = Duration::from_secs(10);
/// How long they may take to get the new phase and to release.
const RELEASE_TIME: Duration = Duration::from_secs(40);
/// How long their agents may take to start and to probe their valves.
pub(crate) const TRIAL_TIME: Duration = Duration::from_secs(60);

/// The hindrance that only a new roster ends. Commands compare this text, so it is part of the wire format.
pub const OPEN_VSWITCH_IS_NEW: &str = "the lease did not cover its Open vSwitch when it was switched on; run `apelora network-lease enable` again";

/// What a person asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wanted {
    /// No lease.
    Off,
    /// A lease with the members and ports of the present roster.
    Same,
    /// A lease with others.
    Other,
}

/// What the command has found.
#[derive(Clone, Debug, Default)]
pub struct Facts {
    /// The shared roster with its agents' reports; `None` while the lease is off.
    pub present: Option<(Roster, Round)>,
    /// The roster's members that have left the cluster, or their address.
    pub gone: BTreeSet<String>,
    /// The members that are proven off.
    pub off: BTreeSet<String>,
    /// The hosts that have installed the shared roster. Another may report a phase that it is about to leave.
    pub installed: BTreeSet<String>,
    /// The recovery that is under way, or why that is not known, with the remedy.
    pub recovery: Option<String>,
    /// Whether this run has asked the members to release.
    pub has_asked: bool,
    /// How long this run has known the present phase.
    pub waited: Duration,
}

/// What to do next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Nothing: the roster is as wanted.
    Done,
    /// Look again.
    Wait,
    /// Share the present roster in this phase.
    Enter(Phase),
    /// Share a new generation: the wanted one on trial, or else one that is off.
    Replace,
    /// Fail with these causes. The lease goes back to on from a release, and to off from a trial.
    Refuse(Vec<Cause>),
}

/// Why a change is refused. Each variant that is about a member begins with its name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The text of [`Facts::recovery`].
    Recovery(String),
    /// The member does not answer on this port during the trial.
    Unreachable(String, u16),
    /// The member does not answer on this port, so its release is unconfirmed.
    ReleaseUnconfirmed(String, u16),
    /// The member lacks the newest roster.
    RosterOutdated(String),
    /// The member is barred, and its agent answers.
    Barred(String),
    /// The member is barred, and its agent does not answer.
    BarredAndUnreachable(String),
    /// The member is not released, and reports this valve.
    NotReleased(String, Valve),
    /// The member gets no answer from these peers on this port.
    PeersUnheard(String, Vec<String>, u16),
    /// The member reports this valve during the trial.
    WrongValve(String, Valve),
    /// The member reports this hindrance.
    Hindered(String, String),
    /// A member does not answer, which an address that belongs to another member would explain.
    AddressMayBeTaken,
}

/// Returns the next step towards `wanted`.
pub fn next(wanted: Wanted, facts: &Facts) -> Step {
    let refusal = facts.recovery.clone().map(|cause| Step::Refuse(vec![Cause::Recovery(cause)]));
    let Some((roster, round)) = &facts.present else {
        return if wanted == Wanted::Off { Step::Done } else { refusal.unwrap_or(Step::Replace) };
    };
    let is_wanted = wanted == Wanted::Same;
    let needs_new_roster = round.members().any(|(name, report)| {
        let is_stuck = |it: &Report| it.is_outside() || it.hindrance.as_deref() == Some(OPEN_VSWITCH_IS_NEW);
        let first_address = |member: &str| round.addresses(member).first().copied();
        report.is_some_and(is_stuck)
            || round.is_rolled_back(name)
            || round.may_be_predecessor(name, first_address)
    });
    let stays = is_wanted && !needs_new_roster && !facts.has_asked;
    match roster.phase {
        // Nobody can arm in a generation that has never been on.
        Phase::Trial | Phase::Off if !is_wanted => Step::Replace,
        Phase::Trial | Phase::Off => after_trial(roster, round, facts.waited),
        Phase::On if stays => Step::Done,
        Phase::Releasing if stays => Step::Enter(Phase::On),
        Phase::On => refusal.unwrap_or_else(|| before_release(roster, round, facts)),
        Phase::Releasing => refusal.unwrap_or_else(|| after_release(roster, round, facts)),
    }
}

/// The members whose word is needed.
fn remaining<'a>(round: &'a Round, facts: &Facts) -> impl Iterator<Item = (&'a str, Option<&'a Report>)> {
    round.members().filter(|(name, _)| !facts.gone.contains(*name) && !facts.off.contains(*name))
}

/// Reports a member's bar; `None` if the member has none, or its agent shows that the barred boot is over.
fn barred(name: &str, round: &Round) -> Option<Cause> {
    match round.report(name).map(|report| report.valve) {
        valve if valve != Some(Valve::Barred) && !round.standing(name).is_barred() => None,
        Some(Valve::NotEnrolled) => None,
        Some(_) => Some(Cause::Barred(name.to_owned())),
        None => Some(Cause::BarredAndUnreachable(name.to_owned())),
    }
}

/// A change that is bound to be refused must not take the protection away meanwhile.
fn before_release(roster: &Roster, round: &Round, facts: &Facts) -> Step {
    let bars: Vec<_> = remaining(round, facts).filter_map(|(name, _)| barred(name, round)).collect();
    if !bars.is_empty() {
        return Step::Refuse(bars);
    }
    let fault = |(name, report): (&str, Option<&Report>)| match report {
        None => Some(Cause::ReleaseUnconfirmed(name.to_owned(), roster.port)),
        // Its word from an earlier attempt must not count for this one.
        Some(report) => (report.phase != Phase::On).then(|| Cause::RosterOutdated(name.to_owned())),
    };
    match Vec::from_iter(remaining(round, facts).filter_map(fault)) {
        causes if causes.is_empty() => Step::Enter(Phase::Releasing),
        _ if facts.waited < ANSWER_TIME => Step::Wait,
        causes => Step::Refuse(causes),
    }
}

fn after_release(roster: &Roster, round: &Round, facts: &Facts) -> Step {
    let fault = |(name, report): (&str, Option<&Report>)| match report {
        None => Some(Cause::ReleaseUnconfirmed(name.to_owned(), roster.port)),
        Some(report) if report.phase != Phase::Releasing || !facts.installed.contains(name) => {
            Some(Cause::RosterOutdated(name.to_owned()))
        }
        Some(report) if report.allows_new_roster() => None,
        Some(report) => Some(Cause::NotReleased(name.to_owned(), report.valve)),
    };
    let causes: Vec<_> = remaining(round, facts).filter_map(fault).collect();
    // A member whose word is not needed may still run, and only the old peers can release it.
    let is_leaving = facts
        .gone
        .union(&facts.off)
        .filter_map(|name| round.report(name))
        .any(|it| matches!(it.valve, Valve::Open | Valve::Releasing));
    match () {
        () if facts.waited < RELEASE_TIME && (is_leaving || !causes.is_empty()) => Step::Wait,
        () if causes.is_empty() => Step::Replace,
        () => Step::Refuse(causes),
    }
}

/// A member with a hindrance stays unarmed, but is a witness for the others. So it fails no trial, unless all do.
fn after_trial(roster: &Roster, round: &Round, waited: Duration) -> Step {
    let fault = |(name, report): (&str, Option<&Report>)| {
        let Some(report) = report else { return Some(Cause::Unreachable(name.to_owned(), roster.port)) };
        let unheard = round.unheard_by(name).filter(|peer| round.report(peer).is_some());
        let unheard: Vec<_> = unheard.map(str::to_owned).collect();
        match report.valve {
            Valve::Released if unheard.is_empty() => None,
            Valve::Released => Some(Cause::PeersUnheard(name.to_owned(), unheard, roster.port)),
            valve => Some(Cause::WrongValve(name.to_owned(), valve)),
        }
    };
    let mut causes: Vec<_> = round.members().filter_map(fault).collect();
    let hindered = round.members().filter_map(|(name, report)| Some((name, report?.hindrance.as_ref()?)));
    let hindrances: Vec<_> =
        hindered.map(|(name, why)| Cause::Hindered(name.to_owned(), why.clone())).collect();
    if waited < TRIAL_TIME && !(causes.is_empty() && hindrances.is_empty()) {
        return Step::Wait;
    }
    if causes.is_empty() && hindrances.len() < roster.members.len() {
        return Step::Enter(Phase::On);
    }
    causes.extend(hindrances);
    // An agent that finds addresses of two members on its host takes no seat.
    if !round.is_complete() && roster.members.iter().any(|member| member.addresses.len() > 1) {
        causes.push(Cause::AddressMayBeTaken);
    }
    Step::Refuse(causes)
}
