//! Describes each instance for the status document: its plan, its progress, and whether it needs a person.

use std::collections::BTreeMap;

use apelora_fencing::cluster_view::{EvacuationStatus, ListedStatus};
use apelora_fencing::recovery::{InstanceId, RecoveryRow, RestartStep};
use apelora_fencing::restart_plan::{Instance, PlanKind, Request, RestartPlan, StayReason};
use apelora_fencing::stored_rows::MemberRow;
use apelora_fencing::wait::Wait;
use apelora_fencing::{BootTime, MemberName};
use apelora_status::OpenEnum;
use apelora_status::document::InstanceStatus;
use apelora_status::foreign_text::shell_quote;
use apelora_status::text::{StayText as _, instance_label};

use super::Recovery;
use super::cut_off::{is_only_cut_off, valve_gap};
use super::event::{InstanceState, RestartKey};
use super::inventory::Entry;
use super::old_server::Clearance;
use super::reports::WARNING_DELAY;
use super::restart::Restart;
use crate::supervisor::Supervisor;

impl Recovery {
    /// Returns the status of each instance that is on `member`, or that its recovery is concerned with.
    ///
    /// For an instance whose restart has not begun, the status describes the plan.
    pub fn instances(
        &self,
        now: BootTime,
        supervisor: &Supervisor,
        member: &MemberName,
    ) -> Vec<InstanceStatus> {
        let mut statuses = self.planned_statuses(now, supervisor, member);
        let proof = self.old_servers.get(member).and_then(|server| server.proof.as_ref());
        for (key, restart) in self.restarts.iter().filter(|(key, _)| key.member == *member) {
            let needs_person = self.needs_person((now, supervisor), key, restart);
            let is_current = proof.is_some_and(|proof| proof.row.incarnation == key.incarnation);
            // A restart that ended with an earlier proof begins again, so the plan describes the instance better.
            let is_current = is_current && (restart.row.step != RestartStep::ProofLost || restart.row.moved);
            let is_planned =
                restart.stored.is_some() || !restart.row.detail.is_empty() || restart.row.target.is_some();
            if is_planned && (is_current || needs_person || !restart.row.step.is_final()) {
                let status = self.progress((now, supervisor), key, restart);
                statuses.insert(&key.instance, InstanceStatus { needs_person, ..status });
            }
        }
        // An evacuated member that is back is not listed as alive.
        let is_back = supervisor.member(member).is_up()
            || (proof.is_none() && supervisor.member(member).is_evacuated());
        for (key, restart) in self.restarts.iter().filter(|(key, _)| key.member == *member) {
            if !(restart.row.moved && restart.row.may_run_on_old_server() && is_back) {
                continue;
            }
            for partner in self.partners_down(key) {
                if let Some(status) = statuses.get_mut(partner).filter(|status| !status.needs_person) {
                    let moved = &key.instance.name;
                    status.sentence = format!(
                        "It cannot start, because it shares a volume with {moved}, which was moved away: move {moved} back to {member}, then start what should run."
                    );
                    (status.needs_person, status.waits_because) = (true, None);
                }
            }
        }
        let autostart_time = self.autostart_time(member);
        for (id, status) in &mut statuses {
            let settings = self.inventory.settings(id).filter(|_| supervisor.has_network_lease());
            status.valve_gap =
                settings.and_then(|settings| valve_gap(supervisor, settings)).map(OpenEnum::Known);
            self.describe_activity((now, supervisor), (member, autostart_time), id, status);
        }
        statuses.into_values().collect()
    }

    /// Names the instances that the evacuation of `member` has stopped. Incus keeps their last power state.
    pub(crate) fn stopped_by_evacuation(&self, supervisor: &Supervisor, member: &MemberName) -> Vec<String> {
        if supervisor.member(member).status() != Some(&ListedStatus::Moved(EvacuationStatus::Evacuated)) {
            return Vec::new();
        }
        let own = self.inventory.on_member(member).filter_map(|(_, entry)| entry.settings.as_deref());
        own.filter(|it| it.was_running && !it.is_running)
            .map(|it| instance_label(&it.project, &it.name))
            .collect()
    }

    /// Names the instances that could return to `member` only through a final stop.
    pub(crate) fn staying_away(&self, member: &MemberName) -> Vec<String> {
        let away = self.instances_away(member).into_iter();
        let away: Vec<&Instance> =
            away.filter_map(|id| self.inventory.entry(id)?.settings.as_deref()).collect();
        let must_run = |it: &Instance| it.is_running && it.is_stop_final;
        let is_tied =
            |it: &Instance| away.iter().any(|other| must_run(other) && other.shares_volume_with(it));
        let staying = away.iter().filter(|it| must_run(it) || is_tied(it));
        staying.map(|it| instance_label(&it.project, &it.name)).collect()
    }

    /// Describes what would happen to the instances on `member` if it were proven off now.
    fn planned_statuses<'a>(
        &'a self,
        now: BootTime,
        supervisor: &Supervisor,
        member: &'a MemberName,
    ) -> BTreeMap<&'a InstanceId, InstanceStatus> {
        let entries: Vec<_> = self.inventory.on_member(member).collect();
        let (parked, entries): (Vec<_>, Vec<_>) =
            entries.into_iter().partition(|(id, _)| self.is_parked(supervisor, member, id));
        let view = supervisor.member(member);
        let is_cut_off =
            is_only_cut_off(supervisor, member) || (view.proof().is_none() && view.has_only_network_lease());
        let request = |instance| Request {
            bypasses_valve: is_cut_off && valve_gap(supervisor, instance).is_some(),
            ..Request::from(instance)
        };
        let requests: Vec<_> =
            entries.iter().filter_map(|(_, entry)| entry.settings.as_deref()).map(request).collect();
        let targets = supervisor.view().and_then(|list| self.targets(supervisor, list, Some(member), &[]));
        let plans = targets.map(|targets| targets.plan(&requests));
        let mut plans = plans.into_iter().flatten();
        let proof = self.old_servers.get(member).and_then(|server| server.usable_proof());
        let is_proven_off = self.old_servers.get(member).is_some_and(|server| server.proof.is_some());
        // The cluster never lists an evacuated member as Offline, so its failure shows only in its instances.
        let is_evacuated = supervisor.member(member).is_evacuated();
        let failure = self.inventory.failure.as_ref().or(self.capacity.failure.as_ref());
        let stall =
            failure.filter(|_| proof.is_some_and(|proof| now.since(proof.noticed_at) >= WARNING_DELAY));
        let status = |(id, entry): (&'a InstanceId, &Entry)| {
            let plan = if entry.settings.is_some() {
                plans.next()
            } else {
                Some(RestartPlan::Stay(StayReason::UnknownSettings))
            };
            let mut status = plan_status(id, entry, plan);
            let should_run = entry.settings.as_ref().is_none_or(|settings| settings.should_run());
            status.needs_person = is_proven_off && should_run && status.plan == PlanKind::Stay;
            let problem = entry.sighting.as_ref().and_then(|sighting| sighting.problem.as_ref());
            if let Some(stall) = stall {
                status = waiting(status, format!("The cluster cannot be read: {stall}."));
                status.needs_person = true;
            } else if let Some((problem, since)) = problem.filter(|_| supervisor.member(member).is_up()) {
                status.sentence =
                    format!("{} The cluster does not show its settings: {problem}.", status.sentence);
                status.needs_person = entry.settings.is_none() && Wait::Settings.is_over(now.since(*since));
            } else if let Some((_, since)) = problem.filter(|_| is_evacuated && !is_proven_off)
                && entry.settings.as_ref().map_or_else(
                    || self.restarts_of(id).next().is_some(),
                    |settings| settings.is_running || settings.should_run(),
                )
                && Wait::Settings.is_over(now.since(*since))
            {
                let ran = if entry.settings.as_ref().is_some_and(|settings| settings.is_running) {
                    "still ran"
                } else {
                    "may have run"
                };
                status.sentence = format!(
                    "It {ran} when {member} stopped answering. If {member} is off: `apelora member confirm-off {}`.",
                    shell_quote(member)
                );
                status.needs_person = true;
            }
            (id, status)
        };
        // Without a power lock, nothing shows that the server is off on purpose.
        let is_unplanned = !supervisor.member(member).row().is_some_and(MemberRow::is_locked);
        let stays = |(id, entry): (&'a InstanceId, &Entry)| {
            let problem = entry.sighting.as_ref().and_then(|sighting| sighting.problem.as_ref());
            let is_dead =
                is_proven_off || problem.is_some_and(|(_, since)| Wait::Settings.is_over(now.since(*since)));
            let needs_person = is_unplanned
                && is_dead
                && (entry.settings.as_ref().is_some_and(|settings| settings.should_run())
                    || entry.has_failed_to_start());
            (
                id,
                InstanceStatus {
                    needs_person,
                    ..plan_status(id, entry, Some(RestartPlan::Stay(StayReason::Evacuated)))
                },
            )
        };
        entries.into_iter().map(status).chain(parked.into_iter().map(stays)).collect()
    }

    /// Whether the instance should run, does not, and stays down unless a person acts.
    fn needs_person(&self, at: (BootTime, &Supervisor), key: &RestartKey, restart: &Restart) -> bool {
        let row = &restart.row;
        let sighting = self.inventory.sighting(&key.instance);
        match row.step {
            RestartStep::Done => false,
            RestartStep::Stays => {
                let proof = self.old_servers.get(&key.member).and_then(|server| server.proof.as_ref());
                proof.is_some_and(|proof| proof.row.incarnation == key.incarnation)
                    && !self.inventory.lacks(&key.instance)
                    && sighting.is_none_or(|seen| seen.member == key.member)
                    && self.inventory.settings(&key.instance).is_none_or(|settings| settings.should_run())
            }
            RestartStep::GaveUp | RestartStep::ProofLost => {
                row.is_unresolved()
                    && (sighting.is_none_or(|seen| seen.state != InstanceState::Running)
                        || self.partners_down(key).next().is_some())
                    && !self.inventory.lacks(&key.instance)
                    && self
                        .restarts_of(&key.instance)
                        .all(|(_, other)| other.row.step.is_final() || !other.row.start)
            }
            // After a move, only the new member can say whether the instance ran.
            _ if !row.start && (!row.moved || sighting.is_none_or(|seen| seen.problem.is_none())) => false,
            _ => {
                let is_hopeless = |clearance: Clearance| match clearance {
                    Clearance::Blocked(obstacle) => obstacle.needs_person(),
                    clearance => clearance == Clearance::Lost,
                };
                let since = restart.trouble_since.or(restart.pending.as_ref().map(|(_, since)| *since));
                row.target.is_none()
                    || at.1.is_dry_run()
                    || restart.has_no_target_left
                    || since.is_some_and(|since| Wait::Restart.is_over(at.0.since(since)))
                    || is_hopeless(self.clearance(at, restart))
                    || self.earlier_servers(at, key).any(|(_, clearance)| is_hopeless(clearance))
            }
        }
    }

    fn progress(&self, at: (BootTime, &Supervisor), key: &RestartKey, restart: &Restart) -> InstanceStatus {
        let row = &restart.row;
        let status = restart_status(row);
        let target = row.target.as_ref().map_or("another member", MemberName::as_str);
        // It may quote an error of Incus, with names that a user of Incus chose.
        let detail = apelora_status::foreign_text::quotable(row.detail.trim_end_matches('.'));
        let last_error = match row.attempts {
            _ if detail.is_empty() => String::new(),
            0 => format!(" Last error: {detail}."),
            attempts => format!(" Failed attempts: {attempts}; the last one: {detail}."),
        };
        let sentence = match row.step {
            RestartStep::Done => format!("It {detail}."),
            RestartStep::Stays => row.detail.clone(),
            RestartStep::GaveUp | RestartStep::ProofLost
                if row.is_unresolved() && row.moved && self.partners_down(key).next().is_none() =>
            {
                format!("Given up: {detail}. If it is to stay stopped, set its boot.autostart to false.")
            }
            RestartStep::GaveUp | RestartStep::ProofLost => format!("Given up: {detail}."),
            _ if at.1.is_dry_run() => {
                return waiting(status, "Apelora is in a dry run and restarts nothing.".to_owned());
            }
            _ if restart.has_no_target_left => {
                format!(
                    "No server that can take it has started it. Apelora keeps trying on {target}.{last_error}"
                )
            }
            // Here the detail is a whole sentence.
            _ if row.target.is_none() || self.earlier_servers(at, key).any(|(_, state)| !state.is_safe()) => {
                return waiting(status, row.detail.clone());
            }
            _ if self.clearance(at, restart) == Clearance::AwaitsBoot => format!(
                "It was moved to {target}, and starts there once the uptime of {} shows a boot after the move.",
                key.member
            ),
            RestartStep::Planned => format!("It is going to be moved to {target}.{last_error}"),
            RestartStep::Moving => format!("It is being moved to {target}.{last_error}"),
            RestartStep::Moved if !row.start => format!("It was moved to {target}.{last_error}"),
            RestartStep::Moved => format!("It was moved to {target} and is going to be started.{last_error}"),
            RestartStep::Starting => format!("It is on {target} and is being started.{last_error}"),
        };
        InstanceStatus { sentence, ..status }
    }
}

fn waiting(status: InstanceStatus, cause: String) -> InstanceStatus {
    InstanceStatus { sentence: format!("It waits. {cause}"), waits_because: Some(cause), ..status }
}

/// Describes a plan. `plan` is `None` while the members' capacity is unknown.
fn plan_status(id: &InstanceId, entry: &Entry, plan: Option<RestartPlan>) -> InstanceStatus {
    let stays_because = match plan {
        Some(RestartPlan::Stay(reason)) => Some(OpenEnum::Known(reason)),
        _ => None,
    };
    let (kind, target, sentence) = match plan {
        Some(RestartPlan::Restart(target)) => {
            let sentence = format!("It would be moved to {target} and started there.");
            (PlanKind::Restart, Some(target), sentence)
        }
        Some(RestartPlan::Move(target)) => {
            let sentence = format!("It would be moved to {target} and left stopped, as configured.");
            (PlanKind::Move, Some(target), sentence)
        }
        Some(RestartPlan::Stay(reason)) => (PlanKind::Stay, None, reason.sentence().to_owned()),
        None => {
            let should_run = entry.settings.as_ref().is_some_and(|settings| settings.should_run());
            let kind = if should_run { PlanKind::Restart } else { PlanKind::Move };
            (kind, None, "It has no plan yet, because the members' capacity has not been read.".to_owned())
        }
    };
    InstanceStatus {
        project: id.project.to_string(),
        name: id.name.to_string(),
        plan: OpenEnum::Known(kind),
        target,
        step: None,
        sentence,
        needs_person: false,
        location: None,
        activity: None,
        stays_because,
        valve_gap: None,
        is_left_stopped: false,
        waits_because: None,
    }
}

fn restart_status(row: &RecoveryRow) -> InstanceStatus {
    let kind = match (row.step, row.start) {
        (RestartStep::Stays, _) => PlanKind::Stay,
        (_, true) => PlanKind::Restart,
        (_, false) => PlanKind::Move,
    };
    InstanceStatus {
        project: row.project.clone(),
        name: row.instance.clone(),
        plan: OpenEnum::Known(kind),
        target: row.target.clone(),
        step: Some(OpenEnum::Known(row.step)),
        sentence: String::new(),
        needs_person: false,
        location: None,
        activity: None,
        stays_because: None,
        valve_gap: None,
        is_left_stopped: false,
        waits_because: None,
    }
}
