//! Takes the samples from which outages are derived.

use std::time::Duration;

use apelora_fencing::cluster_view::ListedStatus;
use apelora_fencing::stored_rows::MemberColumns;
use apelora_fencing::{BootTime, MemberName};
use apelora_leader::{Recovery, Supervisor};
use apelora_lease::Valve;
use apelora_status::outage::{LastAnswer, Liveness, MemberSample, Sample, ValveSample};

use crate::instances::activity::instance_samples;

/// Heartbeat ages are differences of whole seconds.
const HEARTBEAT_PRECISION: Duration = Duration::from_secs(1);
/// How long after an evacuation or a restore the instance list may still show its stops.
const MOVE_AFTERMATH: Duration = Duration::from_secs(30);

/// Takes a sample, which is empty if the cluster has just failed to answer.
///
/// Returns `None` if the latest pass is old, or the leader does not know the instances yet.
pub fn sample(now: BootTime, supervisor: &Supervisor, recovery: &Recovery) -> Option<Sample> {
    let is_recent = |at| now.since(at) <= supervisor.limits().lease_ttl;
    let Some(view) = supervisor.view() else {
        return is_recent(supervisor.decided_at()?).then(Sample::default);
    };
    if !recovery.is_loaded() || !is_recent(view.requested_at()) {
        return None;
    }
    let members = view.members().iter().map(|listed| member(now, supervisor, &listed.name));
    Some(Sample {
        age: now.since(view.requested_at()),
        members: members.collect(),
        instances: instance_samples(recovery.view(now, supervisor)),
        is_evacuating: supervisor.moving_at().is_some_and(|at| now.since(at) < MOVE_AFTERMATH),
    })
}

fn member(now: BootTime, supervisor: &Supervisor, name: &MemberName) -> MemberSample {
    let member = supervisor.member(name);
    let is_confirmed = member.proof().is_some_and(|proof| proof.kind.rules().is_persons_word);
    MemberSample {
        name: name.clone(),
        liveness: liveness(now, supervisor, name),
        is_planned: (member.is_evacuated() || member.row().is_some_and(MemberColumns::is_locked))
            && !is_confirmed,
        uptime: member.booted_at().map(|at| now.since(at)),
        valve: valve(now, supervisor, name),
    }
}

/// What the member's agent has reported about its valve in a recent round.
fn valve(now: BootTime, supervisor: &Supervisor, name: &MemberName) -> Option<ValveSample> {
    let (began, round) = supervisor.round(now)?;
    // A barred valve never opens, and the incident has the bar.
    let report = round.report(name.as_str()).filter(|report| report.valve != Valve::Barred)?;
    Some(ValveSample {
        is_closed: report.valve == Valve::Closed,
        closure: report.own.closure,
        clock: report.quote.at.saturating_add(now.since(began)),
    })
}

fn liveness(now: BootTime, supervisor: &Supervisor, name: &MemberName) -> Liveness {
    let (member, limits) = (supervisor.member(name), supervisor.limits());
    let silent_for = member.silent_since().map(|since| now.since(since));
    let is_off = member.proof().is_some();
    let (last_answer, is_away) = match member.status() {
        _ if member.is_up() && member.is_unconfirmed() => return Liveness::Doubtful,
        _ if member.is_up() => {
            return Liveness::Up(member.online_since().map(|since| now.since(since)).unwrap_or_default());
        }
        Some(ListedStatus::Offline) => {
            let listed_ago = supervisor.view().map(|view| now.since(view.requested_at())).unwrap_or_default();
            let heartbeat = member.listed().and_then(|listed| listed.heartbeat);
            let last_answer = match (heartbeat, member.alive_at()) {
                (Some(heartbeat), _) => {
                    LastAnswer::Heartbeat(heartbeat.age + listed_ago + HEARTBEAT_PRECISION)
                }
                (None, Some(at)) => LastAnswer::Estimate(now.since(at) + 2 * limits.heartbeat_round),
                (None, None) => LastAnswer::Unknown,
            };
            // Healthy members are listed as Offline for a moment after Incus' leader has changed.
            (last_answer, silent_for.is_some() || member.absence(now).watched_for > limits.heartbeat_round)
        }
        Some(ListedStatus::Moved(_)) if member.answers() && !is_off => return Liveness::Up(Duration::ZERO),
        Some(ListedStatus::Moved(_)) => {
            let estimate = silent_for.map(|time| LastAnswer::Estimate(time + limits.pass_gap()));
            // A busy member can miss one probe.
            (estimate.unwrap_or(LastAnswer::Unknown), silent_for >= Some(limits.heartbeat_round))
        }
        _ => return Liveness::Doubtful,
    };
    match is_away || is_off {
        true => Liveness::Away { last_answer, is_silent: is_off || silent_for.is_some() },
        false => Liveness::Doubtful,
    }
}
