//! Describes each instance for the status document: its plan, its progress, and whether it needs a person.

pub(crate) mod activity;
pub(crate) mod away;

use std::collections::BTreeMap;

use apelora_fencing::MemberName;
use apelora_fencing::cluster_view::{EvacuationStatus, ListedStatus};
use apelora_fencing::recovery::{InstanceId, Problem, RestartDetail, RestartStep};
use apelora_fencing::restart_plan::{Instance, Request, RestartPlan, StayReason};
use apelora_fencing::stored_rows::MemberRow;
use apelora_fencing::wait::Wait;
use apelora_leader::Supervisor;
use apelora_leader::recovery::{
    Clearance, InstanceState, InstanceView, RecoveryView, RestartView, WARNING_DELAY,
};
use apelora_status::instance::{InstanceState as State, InstanceStatus, Outlook, PlanKind};
use apelora_status::text::{Describe as _, ObstacleText as _, instance_label};

use self::activity::{autostart_time, describe_activity};

/// Returns the status of each instance that is on `member`, or that its recovery is concerned with.
///
/// For an instance whose restart has not begun, the status describes the plan.
pub(crate) fn instances(recovery: RecoveryView<'_>, member: &MemberName) -> Vec<InstanceStatus> {
    let supervisor = recovery.supervisor;
    let mut statuses = planned_statuses(recovery, member);
    let proof = recovery.proof(member);
    let restarts = || recovery.restarts().filter(|restart| restart.key.member == *member);
    for restart in restarts() {
        let (key, needs_person) = (restart.key, needs_person(recovery, restart));
        let is_current = proof.is_some_and(|proof| proof.incarnation == key.incarnation);
        // A restart that ended with an earlier proof begins again, so the plan describes the instance better.
        let is_current = is_current && (restart.row.step != RestartStep::ProofLost || restart.row.moved);
        let is_planned = restart.was_stored || !restart.row.detail.is_empty() || restart.row.target.is_some();
        if is_planned && (is_current || needs_person || !restart.row.step.is_final()) {
            let status = progress(supervisor, restart);
            statuses.insert(&key.instance, InstanceStatus { needs_person, ..status });
        }
    }
    // An evacuated member that is back is not listed as alive.
    let is_back =
        supervisor.member(member).is_up() || (proof.is_none() && supervisor.member(member).is_evacuated());
    for restart in restarts() {
        if !(restart.row.moved && restart.row.may_run_on_old_server() && is_back) {
            continue;
        }
        for partner in restart.partners_down() {
            if let Some(status) = statuses.get_mut(partner).filter(|status| !status.needs_person) {
                status.state = State::PartnerMoved(restart.key.instance.name.to_string(), member.clone());
                status.needs_person = true;
            }
        }
    }
    let autostart_time = autostart_time(recovery, member);
    for (id, status) in &mut statuses {
        if supervisor.has_network_lease() {
            status.valve_gap = recovery.instance(id).and_then(|entry| entry.valve_gap);
        }
        describe_activity(recovery, member, autostart_time, id, status);
    }
    statuses.into_values().collect()
}

/// Names the instances that the evacuation of `member` has stopped. Incus keeps their last power state.
pub(crate) fn stopped_by_evacuation(recovery: RecoveryView<'_>, member: &MemberName) -> Vec<String> {
    let view = recovery.supervisor.member(member);
    // Once a restore is overdue, they count as down.
    if view.status() != Some(&ListedStatus::Moved(EvacuationStatus::Evacuated))
        || view.needs_restore(recovery.now)
    {
        return Vec::new();
    }
    let own = recovery.instances_on(member).filter_map(|entry| entry.settings);
    own.filter(|it| it.was_running && !it.is_running)
        .map(|it| instance_label(&it.project, &it.name))
        .collect()
}

/// Describes what would happen to the instances on `member` if it were proven off now.
fn planned_statuses<'a>(
    recovery: RecoveryView<'a>,
    member: &'a MemberName,
) -> BTreeMap<&'a InstanceId, InstanceStatus> {
    let RecoveryView { now, supervisor, .. } = recovery;
    let (parked, entries): (Vec<_>, Vec<_>) =
        recovery.instances_on(member).partition(|entry| recovery.is_parked(member, entry.id));
    let view = supervisor.member(member);
    let is_cut_off = match view.proof() {
        Some(proof) => proof.kind.is_cut_off(),
        // Neither a BMC nor a storage lease could fence it.
        None => supervisor.has_network_lease() && !view.is_mapped() && !view.has_usable_storage_leases(),
    };
    let request = |entry: &InstanceView<'a>| {
        Some(Request { bypasses_valve: is_cut_off && entry.valve_gap.is_some(), ..entry.settings?.into() })
    };
    let requests: Vec<_> = entries.iter().filter_map(request).collect();
    let mut plans = recovery.targets(member).into_iter().flat_map(|targets| targets.plan(&requests));
    let proof = recovery.proof(member);
    let is_proven_off = proof.is_some();
    // The cluster never lists an evacuated member as Offline, so its failure shows only in its instances.
    let is_evacuated = supervisor.member(member).is_evacuated();
    let has_waited =
        proof.is_some_and(|proof| proof.is_usable && now.since(proof.noticed_at) >= WARNING_DELAY);
    let stall = if has_waited { recovery.read_error() } else { None };
    let status = |entry: InstanceView<'a>| {
        let id = entry.id;
        let plan = if entry.settings.is_some() {
            plans.next()
        } else {
            Some(RestartPlan::Stay(StayReason::UnknownSettings))
        };
        let mut status = plan_status(entry, plan);
        let should_run = entry.settings.is_none_or(Instance::should_run);
        status.needs_person = is_proven_off && should_run && status.plan == PlanKind::Stay;
        let problem = entry.sighting.and_then(|sighting| sighting.problem.as_ref());
        if let Some(stall) = stall {
            status.state = State::ClusterUnread(stall.to_string());
            status.needs_person = true;
        } else if let Some((problem, since)) = problem.filter(|_| supervisor.member(member).is_up()) {
            status.state = State::SettingsUnread(problem.to_string());
            status.needs_person = entry.settings.is_none() && Wait::Settings.is_over(now.since(*since));
        } else if let Some((_, since)) = problem.filter(|_| is_evacuated && !is_proven_off)
            && entry.settings.map_or_else(
                || recovery.restarts_of(id).next().is_some(),
                |settings| settings.is_running || settings.should_run(),
            )
            && Wait::Settings.is_over(now.since(*since))
        {
            let has_run = entry.settings.is_some_and(|settings| settings.is_running);
            status.state = State::Stranded { member: member.clone(), has_run };
            status.needs_person = true;
        }
        (id, status)
    };
    // Without a power lock, nothing shows that the server is off on purpose.
    let is_unplanned = !supervisor.member(member).row().is_some_and(MemberRow::is_locked);
    let stays = |entry: InstanceView<'a>| {
        let id = entry.id;
        let problem = entry.sighting.and_then(|sighting| sighting.problem.as_ref());
        let is_dead =
            is_proven_off || problem.is_some_and(|(_, since)| Wait::Settings.is_over(now.since(*since)));
        let needs_person = is_unplanned
            && is_dead
            && (entry.settings.is_some_and(Instance::should_run) || entry.has_failed_to_start);
        (
            id,
            InstanceStatus {
                needs_person,
                ..plan_status(entry, Some(RestartPlan::Stay(StayReason::Evacuated)))
            },
        )
    };
    entries.into_iter().map(status).chain(parked.into_iter().map(stays)).collect()
}

/// Whether the instance should run, does not, and stays down unless a person acts.
fn needs_person(recovery: RecoveryView<'_>, restart: RestartView<'_>) -> bool {
    let RestartView { key, row, .. } = restart;
    let entry = recovery.instance(&key.instance);
    let sighting = entry.and_then(|entry| entry.sighting);
    match row.step {
        RestartStep::Done => false,
        RestartStep::Stays => {
            recovery.proof(&key.member).is_some_and(|proof| proof.incarnation == key.incarnation)
                && !recovery.is_deleted(&key.instance)
                && sighting.is_none_or(|seen| seen.member == key.member)
                && entry.and_then(|entry| entry.settings).is_none_or(Instance::should_run)
        }
        RestartStep::GaveUp | RestartStep::ProofLost => {
            row.is_unresolved()
                && (sighting.is_none_or(|seen| seen.state != InstanceState::Running)
                    || restart.partners_down().next().is_some())
                && !recovery.is_deleted(&key.instance)
                && recovery
                    .restarts_of(&key.instance)
                    .all(|other| other.row.step.is_final() || !other.row.start)
        }
        _ if matches!(row.detail, RestartDetail::Problem(Problem::Violates(_))) => true,
        // After a move, only the new member can say whether the instance ran.
        _ if !row.start && (!row.moved || sighting.is_none_or(|seen| seen.problem.is_none())) => false,
        _ => {
            let is_hopeless = |clearance: Clearance| match clearance {
                Clearance::Blocked(obstacle) => obstacle.needs_person(),
                clearance => clearance == Clearance::Lost,
            };
            row.target.is_none()
                || recovery.supervisor.is_dry_run()
                || restart.has_no_target_left
                || restart.waiting_since.is_some_and(|since| Wait::Restart.is_over(recovery.now.since(since)))
                || is_hopeless(restart.clearance())
                || restart.earlier_clearances().any(is_hopeless)
        }
    }
}

fn progress(supervisor: &Supervisor, restart: RestartView<'_>) -> InstanceStatus {
    let RestartView { key, row, .. } = restart;
    let outlook = match row.step {
        RestartStep::GaveUp | RestartStep::ProofLost
            if row.is_unresolved() && row.moved && restart.partners_down().next().is_none() =>
        {
            Outlook::Operator
        }
        RestartStep::Done | RestartStep::Stays | RestartStep::GaveUp | RestartStep::ProofLost => {
            Outlook::Step
        }
        _ if supervisor.is_dry_run() => Outlook::DryRun,
        _ if restart.has_no_target_left => Outlook::AnyStart,
        _ if row.target.is_none() || restart.earlier_clearances().any(|state| !state.is_safe()) => {
            Outlook::Detail
        }
        _ if restart.clearance() == Clearance::AwaitsBoot => Outlook::Boot(key.member.clone()),
        _ => Outlook::Step,
    };
    let plan = match (row.step, row.start) {
        (RestartStep::Stays, _) => PlanKind::Stay,
        (_, true) => PlanKind::Restart,
        (_, false) => PlanKind::Move,
    };
    InstanceStatus {
        step: Some(row.step),
        state: State::Restart { outlook, attempts: row.attempts, detail: row.detail.describe() },
        ..InstanceStatus::new(&row.project, &row.instance, plan, row.target.clone())
    }
}

/// Describes a plan. `plan` is `None` while the members' capacity is unknown.
fn plan_status(entry: InstanceView<'_>, plan: Option<RestartPlan>) -> InstanceStatus {
    let (kind, target, stays_because) = match plan {
        Some(RestartPlan::Restart(target)) => (PlanKind::Restart, Some(target), None),
        Some(RestartPlan::Move(target)) => (PlanKind::Move, Some(target), None),
        Some(RestartPlan::Stay(reason)) => (PlanKind::Stay, None, Some(reason)),
        None if entry.settings.is_some_and(Instance::should_run) => (PlanKind::Restart, None, None),
        None => (PlanKind::Move, None, None),
    };
    InstanceStatus { stays_because, ..InstanceStatus::new(&entry.id.project, &entry.id.name, kind, target) }
}
