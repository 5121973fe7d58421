//! Tells from the inventory what each instance is doing.

use std::time::Duration;

use apelora_fencing::MemberName;
use apelora_fencing::cluster_view::{ClusterView, ListedStatus};
use apelora_fencing::recovery::{InstanceId, RecoveryRow};
use apelora_fencing::restart_plan::Evacuate;
use apelora_fencing::stored_rows::ProofRow;
use apelora_fencing::wait::Wait;
use apelora_leader::Supervisor;
use apelora_leader::recovery::{InstanceState, InstanceView, RecoveryView, RestartKey};
use apelora_status::instance::{Activity, InstanceState as State, InstanceStatus, PlanKind};
use apelora_status::outage::{InstanceSample, RunState};

/// What each instance of the member adds to [`Wait::Autostart`], because Incus starts them in turn.
const TIME_PER_START: Duration = Duration::from_secs(5);

/// Fills in where the instance is and what it is doing. `member` is the member that lists it.
pub(super) fn describe_activity(
    recovery: RecoveryView<'_>,
    member: &MemberName,
    autostart_time: Duration,
    id: &InstanceId,
    status: &mut InstanceStatus,
) {
    let Some((entry, location)) = recovery.instance(id).and_then(|entry| Some((entry, entry.member?))) else {
        let activity = if recovery.is_deleted(id) { Activity::Stopped } else { Activity::Unknown };
        status.activity = Some(activity);
        return;
    };
    let activity = activity(recovery, entry, location);
    (status.location, status.activity) = (Some(location.clone()), Some(activity));
    status.needs_person &= !(status.plan == PlanKind::Stay && is_off_for_work(recovery.supervisor, location));
    let (runs, has_run) = entry.settings.map_or((false, false), |it| (it.is_running, it.was_running));
    // Another member lists an instance that it has left, and that may have been started since.
    status.is_left_stopped = status.plan == PlanKind::Move
        && if status.step.is_none() { runs } else { has_run && activity != Activity::Running };
    status.is_exempt =
        entry.settings.is_some_and(|it| it.evacuate == Evacuate::Stop || it.autostart == Some(false));
    // Its last power state is kept until somebody starts and stops it, also after a reboot.
    let forbids_start = entry.settings.is_some_and(|settings| !settings.should_run());
    status.is_left_stopped |= has_run
        && forbids_start
        && activity == Activity::Stopped
        && recovery.supervisor.member(location).is_up();
    if location != member || status.needs_person {
        return;
    }
    if let Some(trouble) = trouble_on_running_member(recovery, location, autostart_time, entry) {
        (status.state, status.needs_person) = trouble;
    }
}

/// Says why an instance is down although `member` answers, and whether the wait for it is over.
fn trouble_on_running_member(
    recovery: RecoveryView<'_>,
    member: &MemberName,
    autostart_time: Duration,
    entry: InstanceView<'_>,
) -> Option<(State, bool)> {
    let RecoveryView { now, supervisor, .. } = recovery;
    let view = supervisor.member(member);
    let seen = entry.sighting.filter(|seen| seen.problem.is_none() && view.proof().is_none())?;
    if seen.state == InstanceState::Error {
        return Some((State::Error(member.clone()), !entry.is_error_new));
    }
    let is_evacuated = matches!(view.status(), Some(ListedStatus::Moved(_)));
    if !(view.is_up() || (is_evacuated && entry.has_failed_to_start)) || seen.state == InstanceState::Running
    {
        return None;
    }
    // No member lists the restart from one that has left the cluster.
    if let Some(key) = awaited_restart(recovery, entry.id) {
        let old = &key.member;
        return supervisor.member(old).status().is_none().then(|| (State::OldServerLeft(old.clone()), true));
    }
    let waited = now.since(entry.interrupted_since?.max(view.returned_at().unwrap_or_default()));
    if entry.has_failed_to_start {
        return Some((State::FailedToStart, Wait::Instance.is_over(waited)));
    }
    // A shutdown stops the instances long before its member falls silent.
    let is_shutting_down = view.row().is_some_and(|row| row.shutdown_lock.is_some());
    let wait = if is_shutting_down { Wait::PlannedBoot } else { Wait::Autostart };
    wait.is_over(waited.saturating_sub(autostart_time)).then_some((State::Interrupted, true))
}

/// Returns a restart that is to start the instance, and has neither done so nor been settled.
fn awaited_restart<'a>(recovery: RecoveryView<'a>, id: &'a InstanceId) -> Option<&'a RestartKey> {
    let is_open = |row: &RecoveryRow| row.start && (!row.step.is_final() || row.is_unresolved());
    recovery.restarts_of(id).find(|restart| is_open(restart.row)).map(|restart| restart.key)
}

fn activity(recovery: RecoveryView<'_>, entry: InstanceView<'_>, location: &MemberName) -> Activity {
    let (supervisor, id) = (recovery.supervisor, entry.id);
    let listed = supervisor.member(location).status();
    let is_off = supervisor.member(location).proof().is_some();
    let is_offline = listed == Some(&ListedStatus::Offline);
    let state = if is_off || is_offline { None } else { entry.sighting.map(|seen| seen.state) };
    match state {
        Some(InstanceState::Running) => return Activity::Running,
        Some(InstanceState::Error) => return Activity::Error,
        Some(InstanceState::Stopped | InstanceState::Unknown) | None => {}
    }
    let is_restarted = awaited_restart(recovery, id).is_some();
    let is_evacuated = matches!(listed, Some(ListedStatus::Moved(_)));
    let is_expected = is_restarted
        || (entry.interrupted_since.is_some() && !is_evacuated)
        || (supervisor.member(location).needs_restore(recovery.now)
            && entry.settings.is_some_and(|it| it.was_running))
        || entry.has_failed_to_start
        || entry.settings.is_none_or(|settings| settings.is_running && !is_off)
        || (is_off && recovery.should_start(id) == Some(true) && !recovery.is_parked(location, id));
    let is_silent = is_off
        || (is_offline && !supervisor.member(location).answers())
        || (is_evacuated && entry.sighting.is_some_and(|seen| seen.problem.is_some()));
    match (is_expected, is_silent || state == Some(InstanceState::Stopped)) {
        (false, _) => Activity::Stopped,
        (true, true) => Activity::Down,
        (true, false) => Activity::Unknown,
    }
}

/// Says for each instance whether it runs, sorted by id.
pub(crate) fn instance_samples(recovery: RecoveryView<'_>) -> Vec<InstanceSample> {
    let RecoveryView { now, supervisor, .. } = recovery;
    let sample = |entry: InstanceView<'_>| {
        let (id, member, age) = (entry.id, entry.member?, |at| now.since(at));
        let has_run = entry.settings.is_some_and(|settings| settings.is_running);
        let may_have_failed = entry.sighting.is_some_and(|seen| seen.may_be_cleanup)
            && (entry.is_start_in_doubt || awaited_restart(recovery, id).is_some());
        let state = match activity(recovery, entry, member) {
            // That list is from before a boot which no pass has seen.
            Activity::Running if entry.seen_running_at < supervisor.member(member).booted_at() => {
                RunState::Unseen
            }
            Activity::Running if may_have_failed => {
                RunState::Starting(entry.running_since.map(age).unwrap_or_default())
            }
            Activity::Running => RunState::Running(entry.running_since.map(age).unwrap_or_default()),
            // Only the next pass shows whether a lock or an evacuation came before the stop.
            _ if entry.interrupted_since > supervisor.view().map(ClusterView::requested_at) => {
                RunState::Unseen
            }
            // This includes an instance that an evacuation has stopped.
            _ if entry.interrupted_since.is_some() => RunState::Interrupted(entry.seen_running_at.map(age)),
            Activity::Stopped => RunState::Stopped,
            Activity::Error => RunState::Interrupted(entry.seen_running_at.map(age)),
            Activity::Down | Activity::Unknown if has_run => RunState::Unseen,
            Activity::Down | Activity::Unknown => RunState::Waiting,
        };
        Some(InstanceSample { id: id.clone(), member: member.clone(), state, is_moved: entry.is_moved })
    };
    recovery.instances().filter_map(sample).collect()
}

/// How long the starts of `member` take with their delays.
pub(super) fn autostart_time(recovery: RecoveryView<'_>, member: &MemberName) -> Duration {
    let settings = recovery.instances_on(member).filter_map(|entry| entry.settings);
    let starts =
        settings.filter(|settings| settings.should_run()).map(|settings| settings.delay + TIME_PER_START);
    starts.fold(Duration::ZERO, Duration::saturating_add)
}

/// Whether a locked member is proven off, and has not been away for longer than a reboot takes.
fn is_off_for_work(supervisor: &Supervisor, member: &MemberName) -> bool {
    let Some(row) = supervisor.member(member).row().filter(|row| row.is_locked()) else { return false };
    let heartbeat = || Some(supervisor.member(member).listed()?.heartbeat?.age);
    let away_for = |proof: &ProofRow| Some(proof.age).max(heartbeat()).max(row.sole_shutdown_lock());
    row.valid_proof().is_some_and(|proof| away_for(proof) < Some(Wait::PlannedBoot.limit()))
}
