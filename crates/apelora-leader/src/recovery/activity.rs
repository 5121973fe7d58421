//! Tells from the inventory what each instance is doing, and whether the inventory is fresh.

use std::collections::BTreeSet;
use std::time::Duration;

use apelora_fencing::cluster_view::ListedStatus;
use apelora_fencing::recovery::{InstanceId, RecoveryRow, RestartStep};
use apelora_fencing::restart_plan::PlanKind;
use apelora_fencing::stored_rows::ProofRow;
use apelora_fencing::wait::Wait;
use apelora_fencing::{BootTime, MemberName};
use apelora_status::OpenEnum;
use apelora_status::document::{Activity, InstanceStatus};
use apelora_status::forecast::Doubt;
use apelora_status::outage::{InstanceSample, RunState};

use super::Recovery;
use super::event::{InstanceState, RestartKey};
use super::inventory::Entry;
use super::stop::StopCause;
use crate::supervisor::Supervisor;

/// For how long a list of instances, or a reading of the members' room, counts as fresh.
const FRESH_FOR: Duration = Duration::from_secs(75);
/// What each instance of the member adds to [`Wait::Autostart`], because Incus starts them in turn.
const TIME_PER_START: Duration = Duration::from_secs(5);

impl Recovery {
    /// Fills in where the instance is and what it is doing. `member` is the member that lists it.
    pub(super) fn describe_activity(
        &self,
        at: (BootTime, &Supervisor),
        (member, autostart_time): (&MemberName, Duration),
        id: &InstanceId,
        status: &mut InstanceStatus,
    ) {
        let Some((entry, location)) =
            self.inventory.entry(id).and_then(|entry| Some((entry, entry.member()?)))
        else {
            let activity = if self.inventory.lacks(id) { Activity::Stopped } else { Activity::Unknown };
            status.activity = Some(OpenEnum::Known(activity));
            return;
        };
        let activity = self.activity(at.1, id, (entry, location));
        (status.location, status.activity) = (Some(location.clone()), Some(OpenEnum::Known(activity)));
        status.needs_person &= !(status.plan == PlanKind::Stay && is_off_for_work(at.1, location));
        let (runs, has_run) =
            entry.settings.as_ref().map_or((false, false), |it| (it.is_running, it.was_running));
        // Another member lists an instance that it has left, and that may have been started since.
        status.is_left_stopped = status.plan == PlanKind::Move
            && if status.step.is_none() { runs } else { has_run && activity != Activity::Running };
        // Its last power state is kept until somebody starts and stops it, also after a reboot.
        let forbids_start = entry.settings.as_ref().is_some_and(|settings| !settings.should_run());
        status.is_left_stopped |=
            has_run && forbids_start && activity == Activity::Stopped && at.1.member(location).is_up();
        if location != member || status.needs_person {
            return;
        }
        if let Some((sentence, needs_person)) =
            self.trouble_on_running_member(at, (location, autostart_time), id, entry)
        {
            (status.sentence, status.needs_person, status.waits_because) = (sentence, needs_person, None);
        }
    }

    /// Says why an instance is down although `member` answers, and whether the wait for it is over.
    fn trouble_on_running_member(
        &self,
        (now, supervisor): (BootTime, &Supervisor),
        (member, autostart_time): (&MemberName, Duration),
        id: &InstanceId,
        entry: &Entry,
    ) -> Option<(String, bool)> {
        let view = supervisor.member(member);
        let seen = entry.sighting.as_ref().filter(|seen| seen.problem.is_none() && view.proof().is_none())?;
        if seen.state == InstanceState::Error {
            let sentence = format!(
                "Incus lists it as Error on {member}. Look at its pool, its disks and its log, then stop it by force and \
                 start it."
            );
            return Some((sentence, !entry.is_error_new()));
        }
        let is_evacuated = matches!(view.status(), Some(ListedStatus::Moved(_)));
        if !(view.is_up() || (is_evacuated && entry.has_failed_to_start()))
            || seen.state == InstanceState::Running
        {
            return None;
        }
        // No member lists the restart from one that has left the cluster.
        if let Some(key) = self.awaited_restart(id) {
            let old = &key.member;
            let sentence = format!(
                "It was moved from {old}, which has left the cluster. Make sure that {old} is off, then start it."
            );
            return supervisor.member(old).status().is_none().then_some((sentence, true));
        }
        let stop = entry.unwanted_stop()?;
        let waited = now.since(stop.since.max(view.returned_at().unwrap_or_default()));
        let remedy = "Start it, or set its boot.autostart to false.";
        if stop.cause == StopCause::FailedStart {
            let sentence = format!(
                "It ran before, and has failed to start or was stopped unnoticed. Look at its log. {remedy}"
            );
            return Some((sentence, Wait::Instance.is_over(waited)));
        }
        // A shutdown stops the instances long before its member falls silent.
        let is_shutting_down = view.row().is_some_and(|row| row.shutdown_lock.is_some());
        let wait = if is_shutting_down { Wait::PlannedBoot } else { Wait::Autostart };
        let sentence = format!(
            "It was interrupted by a shutdown, a failure or a move, and has not started since. {remedy}"
        );
        wait.is_over(waited.saturating_sub(autostart_time)).then_some((sentence, true))
    }

    /// Returns a restart that is to start the instance, and has neither done so nor been settled.
    fn awaited_restart<'a>(&'a self, id: &'a InstanceId) -> Option<&'a RestartKey> {
        let is_open = |row: &RecoveryRow| row.start && (!row.step.is_final() || row.is_unresolved());
        self.restarts_of(id).find(|(_, restart)| is_open(&restart.row)).map(|(key, _)| key)
    }

    fn activity(
        &self,
        supervisor: &Supervisor,
        id: &InstanceId,
        (entry, location): (&Entry, &MemberName),
    ) -> Activity {
        let listed = supervisor.member(location).status();
        let is_off = supervisor.member(location).proof().is_some();
        let is_offline = listed == Some(&ListedStatus::Offline);
        let state = entry.sighting.as_ref().filter(|_| !is_off && !is_offline).map(|seen| seen.state);
        match state {
            Some(InstanceState::Running) => return Activity::Running,
            Some(InstanceState::Error) => return Activity::Error,
            Some(InstanceState::Stopped | InstanceState::Unknown) | None => {}
        }
        let is_restarted = self.awaited_restart(id).is_some();
        let is_evacuated = matches!(listed, Some(ListedStatus::Moved(_)));
        let is_expected = is_restarted
            || (entry.unwanted_stop().is_some() && !is_evacuated)
            || entry.has_failed_to_start()
            || entry.settings.as_ref().is_none_or(|settings| settings.is_running && !is_off)
            || (is_off && self.should_start(id) == Some(true) && !self.is_parked(supervisor, location, id));
        let is_silent = is_off
            || (is_offline && !supervisor.member(location).answers())
            || (is_evacuated && entry.sighting.as_ref().is_some_and(|seen| seen.problem.is_some()));
        match (is_expected, is_silent || state == Some(InstanceState::Stopped)) {
            (false, _) => Activity::Stopped,
            (true, true) => Activity::Down,
            (true, false) => Activity::Unknown,
        }
    }

    /// Says for each instance whether it runs, sorted by id.
    pub(crate) fn instance_samples(&self, now: BootTime, supervisor: &Supervisor) -> Vec<InstanceSample> {
        let sample = |(id, entry): (&InstanceId, &Entry)| {
            let (member, age) = (entry.member()?, |at| now.since(at));
            let has_run = entry.settings.as_ref().is_some_and(|settings| settings.is_running);
            let may_have_failed = entry.sighting.as_ref().is_some_and(|seen| seen.may_be_cleanup)
                && (entry.is_start_in_doubt() || self.awaited_restart(id).is_some());
            let state = match self.activity(supervisor, id, (entry, member)) {
                // That list is from before a boot which no pass has seen.
                Activity::Running if entry.seen_running_at < supervisor.member(member).booted_at() => {
                    RunState::Unseen
                }
                Activity::Running if may_have_failed => {
                    RunState::Starting(entry.running_since.map(age).unwrap_or_default())
                }
                Activity::Running => RunState::Running(entry.running_since.map(age).unwrap_or_default()),
                // This includes an instance that an evacuation has stopped.
                _ if entry.unwanted_stop().is_some() => RunState::Interrupted(entry.seen_running_at.map(age)),
                Activity::Stopped => RunState::Stopped,
                Activity::Error => RunState::Interrupted(entry.seen_running_at.map(age)),
                Activity::Down | Activity::Unknown if has_run => RunState::Unseen,
                Activity::Down | Activity::Unknown => RunState::Waiting,
            };
            Some(InstanceSample { id: id.clone(), member: member.clone(), state })
        };
        self.inventory.entries().filter_map(sample).collect()
    }

    /// Returns the instances that recoveries took from `member`, and that are still where a recovery put them.
    pub(crate) fn instances_away(&self, member: &MemberName) -> BTreeSet<&InstanceId> {
        let is_away = |key: &RestartKey, left_at: BootTime| {
            let Some(location) = self.inventory.entry(&key.instance).and_then(Entry::member) else {
                return false;
            };
            let moves =
                || self.restarts_of(&key.instance).map(|(_, other)| other).filter(|other| other.row.moved);
            let latest = moves().max_by_key(|other| other.ended_at);
            // It is at home if an earlier failure took it from the member that has it now.
            let is_at_home = moves().any(|other| other.row.member == *location && other.ended_at < left_at);
            location != member
                && !is_at_home
                && latest.is_some_and(|it| it.row.target.as_ref() == Some(location))
        };
        let own = self
            .restarts
            .iter()
            .filter(|(key, it)| key.member == *member && it.row.step == RestartStep::Done);
        own.filter(|(key, restart)| is_away(key, restart.ended_at)).map(|(key, _)| &key.instance).collect()
    }

    /// How long the starts of `member` take with their delays.
    pub(super) fn autostart_time(&self, member: &MemberName) -> Duration {
        let settings = self.inventory.on_member(member).filter_map(|(_, entry)| entry.settings.as_ref());
        let starts =
            settings.filter(|settings| settings.should_run()).map(|settings| settings.delay + TIME_PER_START);
        starts.fold(Duration::ZERO, Duration::saturating_add)
    }

    /// Whether instances of a failed member are still going to take room on the others.
    pub(crate) fn is_restarting(&self, supervisor: &Supervisor) -> bool {
        self.restarts
            .values()
            .any(|restart| restart.row.step < RestartStep::Done && restart.row.target.is_some())
            || self.awaiting_restarts(supervisor).next().is_some()
    }

    /// Returns the proven-off members with an instance whose restart has yet to begin.
    pub(super) fn awaiting_restarts<'a>(
        &'a self,
        supervisor: &'a Supervisor,
    ) -> impl Iterator<Item = &'a MemberName> {
        let proofs =
            self.old_servers.iter().filter_map(|(member, server)| Some((member, server.proof.as_ref()?)));
        let waiting = proofs.filter(move |(member, proof)| {
            self.inventory.on_member(member).any(|(id, _)| {
                !self
                    .restarts_of(id)
                    .any(|(key, _)| key.member == **member && key.incarnation == proof.row.incarnation)
                    && !self.is_parked(supervisor, member, id)
            })
        });
        waiting.map(|(member, _)| member)
    }

    /// Returns why the restart plan of `member` may be out of date; `None` if it is fresh.
    pub(crate) fn inventory_doubt(
        &self,
        now: BootTime,
        supervisor: &Supervisor,
        member: &MemberName,
    ) -> Option<Doubt> {
        let sightings = self.inventory.on_member(member).filter_map(|(_, entry)| entry.sighting.as_ref());
        let unreadable_since = sightings.filter_map(|seen| Some(seen.problem.as_ref()?.1)).min();
        let read_at = self.inventory.listed_at.min(self.capacity.read_at());
        if unreadable_since.is_none() && read_at.is_some_and(|at| now.since(at) <= FRESH_FOR) {
            return None;
        }
        // The instances of a member that has just come back were unreadable for a good reason.
        let online_since = supervisor.member(member).online_since();
        let since = unreadable_since.or(read_at).max(online_since).unwrap_or(now);
        Some(if Wait::Settings.is_over(now.since(since)) {
            Doubt::InventoryStale
        } else {
            Doubt::NotListedYet
        })
    }
}

/// Whether a locked member is proven off, and has not been away for longer than a reboot takes.
fn is_off_for_work(supervisor: &Supervisor, member: &MemberName) -> bool {
    let Some(row) = supervisor.member(member).row().filter(|row| row.is_locked()) else { return false };
    let heartbeat = || Some(supervisor.member(member).listed()?.heartbeat?.age);
    let away_for = |proof: &ProofRow| Some(proof.age).max(heartbeat()).max(row.sole_shutdown_lock());
    row.valid_proof().is_some_and(|proof| away_for(proof) < Some(Wait::PlannedBoot.limit()))
}
