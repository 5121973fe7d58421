//! Makes the [forecast](apelora_status::forecast) from the guards, the BMC checks and the storage leases.

use std::collections::BTreeMap;
use std::time::Duration;

use apelora_fencing::cluster_view::ListedStatus;
use apelora_fencing::decide::{Verdict, judge};
use apelora_fencing::decision_input::{HardwareMatch, LeaderLeaseFacts, MemberFacts, World};
use apelora_fencing::guard::MemberCounts;
use apelora_fencing::identity::OwnUuid;
use apelora_fencing::network_lease::BarFacts;
use apelora_fencing::recovery::RestartStep;
use apelora_fencing::wait::Wait;
use apelora_fencing::write::CheckFinding;
use apelora_fencing::{BootTime, MemberName, ProofKind, ReasonCode};
use apelora_leader::Supervisor;
use apelora_leader::recovery::RecoveryView;
use apelora_leader::supervisor::MemberView;
use apelora_status::forecast::{Doubt, Forecast, Gap};

use crate::network_lease::why_unarmed;

/// How long after a member came Online its hardware UUID and its uptime may still be on their way.
const REPORT_TIME: Duration = Duration::from_secs(90);

/// For how long a list of instances, or a reading of the members' room, counts as fresh.
const FRESH_FOR: Duration = Duration::from_secs(75);

/// Returns the forecast for each member that runs.
pub fn forecasts(recovery: RecoveryView<'_>) -> BTreeMap<MemberName, Forecast> {
    let RecoveryView { now, supervisor, .. } = recovery;
    let Some(present) = supervisor.world() else { return BTreeMap::new() };
    let mut world = present.clone();
    // Power-offs take turns, and the lease is renewed.
    (world.open, world.lease) =
        (None, LeaderLeaseFacts { held: true, remaining: supervisor.limits().lease_ttl });
    let is_busy = is_restarting(recovery) || has_open_failure(supervisor, present);
    let running =
        present.members.iter().enumerate().filter(|(_, facts)| supervisor.member(&facts.name).is_up());
    let forecast = |(index, facts): (usize, &MemberFacts)| {
        let verdict = verdict_after_failure(supervisor, &mut world, index);
        let member = supervisor.member(&facts.name);
        let mut refusals: Vec<_> = verdict.findings.iter().filter_map(|finding| finding.refusal).collect();
        // The guards still see the member's last failure until they have read its stored return.
        let is_stored = member.row().is_some_and(|row| row.online);
        if !is_stored || facts.proof.is_some() || refusals.contains(&ReasonCode::Booting) {
            refusals.retain(|reason| *reason == ReasonCode::NotMapped && facts.network_lease.is_some());
            let refusals = refusals.into_iter().collect();
            let doubts = vec![Doubt::NotListedYet];
            return (facts.name.clone(), Forecast { refusals, doubts, ..Forecast::default() });
        }
        let mut doubts = Vec::new();
        let is_overdue = member.online_since().is_some_and(|since| now.since(since) >= REPORT_TIME);
        if !is_overdue && refusals.contains(&ReasonCode::HardwareUnread) {
            refusals.retain(|reason| *reason != ReasonCode::HardwareUnread);
            doubts.push(Doubt::UuidNotReadYet);
        }
        match check_result(now, supervisor, member) {
            Ok(failure) => refusals.extend(failure.filter(|reason| !refusals.contains(reason))),
            Err(doubt) => doubts.push(doubt),
        }
        doubts.extend(inventory_doubt(recovery, &facts.name));
        doubts.extend(is_busy.then_some(Doubt::OtherFailure));
        doubts.extend((facts.mapped && member.may_be_swapped()).then_some(Doubt::MayBeSwapped));
        let memory = (is_overdue && is_room_assumed(recovery, &facts.name)).then_some(Gap::Memory);
        let is_possible = |kind: &ProofKind| match kind {
            ProofKind::PowerOff => refusals.is_empty(),
            ProofKind::LeaseDead => member.has_usable_storage_leases(),
            ProofKind::Person => false,
            ProofKind::CutOff => {
                let round = supervisor.round(now);
                verdict.bar_refusals().next().is_none()
                    && round
                        .is_some_and(|(_, round)| why_unarmed(supervisor, now, round, &facts.name).is_none())
            }
        };
        let forecast = Forecast {
            proofs: ProofKind::ALL.iter().copied().filter(is_possible).collect(),
            refusals: refusals.into_iter().collect(),
            doubts: doubts.into_iter().collect(),
            gaps: gaps(member, present, facts, is_overdue).chain(memory).collect(),
        };
        (facts.name.clone(), forecast)
    };
    running.map(forecast).collect()
}

/// Asks the guards about the member at `index`, as if it had been Offline for the whole grace period.
///
/// `world` is changed for that, and then put back.
fn verdict_after_failure(supervisor: &Supervisor, world: &mut World, index: usize) -> Verdict {
    let (facts, view) = (world.members[index].clone(), world.view);
    let survivors = world.members.iter().filter(|other| other.name != facts.name);
    let witnesses = survivors.filter(|other| other.status.as_ref().is_some_and(ListedStatus::is_alive));
    let has_two_witnesses = witnesses.count() >= 2;
    // A worker that reads the list from this member alone would be blind. If it runs there, it is gone too.
    let is_responder = supervisor.view().is_some_and(|view| *view.responder() == facts.name);
    world.view.readable &= !(world.single_view && is_responder && !facts.own_host);
    world.members[index] = MemberFacts {
        status: Some(ListedStatus::Offline),
        offline_for: Some(world.fence_after),
        second_view_agrees: facts.second_view_agrees && has_two_witnesses,
        own_host: false,
        life: None,
        stranded: false,
        port_left: None,
        network_lease: facts.network_lease.map(|bar| BarFacts { late_left: None, ..bar }),
        ..facts.clone()
    };
    let verdict = judge(world, &world.members[index], &MemberCounts::new(world), supervisor.limits());
    (world.members[index], world.view) = (facts, view);
    verdict
}

/// Whether a member has failed and is not proven off, or so recently that a second failure looks related.
fn has_open_failure(supervisor: &Supervisor, world: &World) -> bool {
    let is_open = |facts: &MemberFacts| match supervisor.member(&facts.name).proof() {
        Some(proof) => proof.age <= supervisor.limits().silent_after_send,
        None => facts.status == Some(ListedStatus::Offline) && !facts.power_locked,
    };
    // A power-off casts its doubt also after its member has left the cluster.
    let is_recent = |member| {
        let proof =
            supervisor.member(member).proof().filter(|proof| proof.kind.rules().may_hit_another_server);
        proof.is_some_and(|proof| proof.age <= supervisor.limits().silent_after_send)
    };
    supervisor.in_progress().is_some()
        || world.members.iter().any(is_open)
        || supervisor.stored().is_some_and(|stored| stored.members.keys().any(is_recent))
}

/// Returns what a running member does not tell. `is_overdue` says that its answers should have arrived.
fn gaps(
    member: MemberView<'_>,
    world: &World,
    facts: &MemberFacts,
    is_overdue: bool,
) -> impl Iterator<Item = Gap> {
    let report = member.report();
    let is_stored = member.row().is_some_and(|row| row.hardware.is_some());
    let is_unverified = facts.mapped && facts.hardware == HardwareMatch::Unverified;
    let uuid = match report.hardware {
        // While the UUID is unread or required, the guard `hardware` refuses and says why.
        _ if !is_unverified || facts.hardware_unread || world.verified_only => None,
        _ if is_stored => Some(Gap::UuidCloned),
        OwnUuid::Missing => Some(Gap::UuidMissing),
        OwnUuid::Refused => Some(Gap::UuidRefused),
        OwnUuid::Unread => is_overdue.then_some(Gap::UuidUnreadable),
        OwnUuid::Known(_) => None,
    };
    uuid.into_iter().chain((is_overdue && report.uptime.is_none()).then_some(Gap::Uptime))
}

/// Returns why the latest check of the member's BMC failed; `Ok(None)` if it passed, or if there is no BMC.
fn check_result(
    now: BootTime,
    supervisor: &Supervisor,
    member: MemberView<'_>,
) -> Result<Option<ReasonCode>, Doubt> {
    let Some(check) = member.bmc_check() else { return Ok(None) };
    let is_old = |at: BootTime| now.since(at) > 2 * supervisor.limits().drill_round;
    match check.finding {
        Some(_) if check.has_missed_in_outage => Err(Doubt::NotCheckedYet),
        Some(CheckFinding::Bad(reason)) if !check.has_missed_once => Ok(Some(reason)),
        Some(_) if check.read_at.is_some_and(is_old) => Err(Doubt::CheckOverdue),
        // An Off reading means that the member has just died, or that the BMC is another server's.
        Some(CheckFinding::Good) if !check.reads_off => Ok(None),
        _ => Err(Doubt::NotCheckedYet),
    }
}

/// Whether instances of a failed member are still going to take room on the others.
fn is_restarting(recovery: RecoveryView<'_>) -> bool {
    recovery.restarts().any(|restart| restart.row.step < RestartStep::Done && restart.row.target.is_some())
        || recovery.has_restart_to_begin()
}

/// Whether the plans assume that `member` has room, because its free memory is unknown.
fn is_room_assumed(recovery: RecoveryView<'_>, member: &MemberName) -> bool {
    let mut members = recovery.capacity().into_iter().flat_map(|capacity| &capacity.members);
    members.any(|capacity| capacity.member == *member && !capacity.in_maintenance && capacity.free.is_none())
}

/// Returns why the restart plan of `member` may be out of date; `None` if it is fresh.
fn inventory_doubt(recovery: RecoveryView<'_>, member: &MemberName) -> Option<Doubt> {
    let (now, read_at) = (recovery.now, recovery.read_at());
    let sightings = recovery.instances_on(member).filter_map(|instance| instance.sighting);
    let unreadable_since = sightings.filter_map(|seen| Some(seen.problem.as_ref()?.1)).min();
    if unreadable_since.is_none() && read_at.is_some_and(|at| now.since(at) <= FRESH_FOR) {
        return None;
    }
    // The instances of a member that has just come back were unreadable for a good reason.
    let online_since = recovery.supervisor.member(member).online_since();
    let since = unreadable_since.or(read_at).max(online_since).unwrap_or(now);
    Some(if Wait::Settings.is_over(now.since(since)) { Doubt::InventoryStale } else { Doubt::NotListedYet })
}
