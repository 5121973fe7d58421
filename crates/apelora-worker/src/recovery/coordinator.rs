//! Finds the instances of fenced members, plans their restarts, and runs one task per instance.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use apelora_fencing::recovery::{InstanceLocation, RecoveryRow, Restart, RestartStep};
use apelora_fencing::restart_plan::{Instance, RestartPlan, StayReason, sort};
use apelora_fencing::write::{CommitError, Write};
use apelora_fencing::{BootTime, MemberName};
use tokio::sync::watch;
use tokio::task::{JoinError, JoinSet};
use tracing::{debug, warn};

use super::context::{
    MemberIncarnation, PassSnapshot, RecoveryContext, RestartKey, SaveOutcome, ValidProof, belongs_to,
};
use super::probes::ListedInstance;
use super::report::{self, ReturnedMembers, StalledRestarts};
use super::restart_task::RestartTask;
use super::targets::TargetPlanner;
use crate::leadership::{LoopMessage, timed_commit, timed_read};
use crate::metrics::RestartOutcome;
use crate::notice::Notice;
use crate::shared_state::{lock, send_if_changed};

/// How often a fenced member's instances are listed again, to notice any that were moved there.
const LIST_INTERVAL: Duration = Duration::from_secs(60);
/// Time limit for reading the stored restarts.
const LOAD_TIMEOUT: Duration = Duration::from_secs(5);
/// The explanation shown for an instance that is not restarted because it is missing from the stored
/// inventory.
const UNKNOWN_INSTANCE: &str = "Its server failed before its settings could be read, so it is unknown whether it may run \
                                elsewhere; move and start it by hand.";

/// Manages all instance restarts for as long as this worker is the leader.
struct Coordinator {
    context: Arc<RecoveryContext>,
    planner: TargetPlanner,
    returned: ReturnedMembers,
    stalled: StalledRestarts,
    /// Whether the instance restarts that earlier leaders stored have been loaded from the database.
    loaded: bool,
    tasks: JoinSet<RestartKey>,
    /// The running restart tasks, each with a channel for sending it a new target member.
    running: BTreeMap<RestartKey, watch::Sender<Option<MemberName>>>,
    /// Members for which the database records that a recovery has started.
    started: BTreeSet<MemberIncarnation>,
    /// When the instances on each fenced member were last listed.
    listed_at: BTreeMap<MemberIncarnation, BootTime>,
    /// Members whose instances could not be listed, kept so that the failure is logged only once.
    listing_failed: BTreeSet<MemberIncarnation>,
    /// Whether restarts lacked inventory or capacity data in the last pass. Used to warn only once.
    lacks_data: bool,
    /// Members whose instances are being restarted and whose final summary notice has not been sent yet.
    pending_summaries: BTreeSet<MemberIncarnation>,
}

/// Manages instance restarts until the leader loop closes the `snapshots` channel.
pub(super) async fn run(context: Arc<RecoveryContext>, mut snapshots: watch::Receiver<PassSnapshot>) {
    let mut coordinator = Coordinator::new(context);
    loop {
        tokio::select! {
            changed = snapshots.changed() => {
                if changed.is_err() {
                    return;
                }
                let snapshot = snapshots.borrow_and_update().clone();
                coordinator.handle_pass(&snapshot).await;
            }
            Some(joined) = coordinator.tasks.join_next() => coordinator.on_task_ended(joined),
        }
        coordinator.send_summaries();
    }
}

impl Coordinator {
    fn new(context: Arc<RecoveryContext>) -> Self {
        Self {
            context,
            planner: TargetPlanner::default(),
            returned: ReturnedMembers::default(),
            stalled: StalledRestarts::default(),
            loaded: false,
            tasks: JoinSet::new(),
            running: BTreeMap::new(),
            started: BTreeSet::new(),
            listed_at: BTreeMap::new(),
            listing_failed: BTreeSet::new(),
            lacks_data: false,
            pending_summaries: BTreeSet::new(),
        }
    }

    async fn handle_pass(&mut self, snapshot: &PassSnapshot) {
        self.context.set_latest(snapshot.clone());
        self.forget_lost_proofs(snapshot);
        if !self.load().await {
            return;
        }
        self.returned.check(&self.context, snapshot).await;
        self.resume(snapshot).await;
        let since = self.data_needed_since(snapshot);
        let has_data = self.planner.refresh(&self.context.worker, snapshot, since).await;
        let lacks_data = !has_data && !snapshot.ready.is_empty();
        if lacks_data && !self.lacks_data {
            warn!("restarts wait: the stored inventory or the capacity of the members cannot be read");
        }
        self.lacks_data = lacks_data;
        if has_data {
            for member in &snapshot.ready {
                if let Some(proof) = snapshot.fenced.get(member) {
                    self.recover(snapshot, member, proof).await;
                }
            }
        }
        self.stalled.check(&self.context, snapshot);
        self.publish_plans(snapshot);
    }

    /// Resets the state of members that lost their proof, so that a new proof starts recovery from scratch.
    fn forget_lost_proofs(&mut self, snapshot: &PassSnapshot) {
        let is_fenced =
            |(member, incarnation): &MemberIncarnation| snapshot.proof(member, *incarnation).is_some();
        self.started.retain(is_fenced);
        for (_, listed_at) in self.listed_at.iter_mut().filter(|(fenced, _)| !is_fenced(fenced)) {
            *listed_at = BootTime::default();
        }
    }

    /// Loads the restart rows that earlier leaders stored, unless already done. Returns whether they are now
    /// loaded.
    async fn load(&mut self) -> bool {
        if self.loaded {
            return true;
        }
        match timed_read(LOAD_TIMEOUT, self.context.worker.database.restarts()).await {
            Ok(rows) => {
                for row in rows {
                    self.context.rows.insert(row);
                }
                self.loaded = true;
            }
            Err(problem) => warn!(problem, "earlier restarts could not be read; nothing is restarted"),
        }
        self.loaded
    }

    /// Returns a cutoff time: the planner must reload data that it read earlier. `None` means no cutoff.
    fn data_needed_since(&self, snapshot: &PassSnapshot) -> Option<BootTime> {
        let unfinished = self.context.rows.unfinished();
        let needs_target = |row: &RecoveryRow| !self.has_task(row) || self.has_lost_target(snapshot, row);
        if unfinished.iter().any(needs_target) {
            return Some(snapshot.at);
        }
        // An inventory read before the latest proof may lack the most recently stored instances.
        let new = snapshot.ready.iter().filter_map(|member| {
            let proof = snapshot.fenced.get(member)?;
            let fenced = (member.clone(), proof.incarnation);
            (!self.listed_at.contains_key(&fenced)).then_some(proof.proven_at)
        });
        new.max()
    }

    /// Resumes the restarts that an earlier leader left unfinished, or ends them if no longer permitted.
    async fn resume(&mut self, snapshot: &PassSnapshot) {
        for row in self.context.rows.unfinished() {
            let key = RestartKey::from_row(&row);
            if self.running.contains_key(&key) {
                continue;
            }
            let (member, incarnation) = (&row.member, row.incarnation);
            if snapshot.is_over(member, incarnation) {
                // The task will find that the restart is no longer permitted, and end it.
                self.spawn(Restart::resumed(row), None);
                continue;
            }
            let proof = snapshot.proof(member, incarnation);
            let may_continue = row.target.is_some() && snapshot.ready.contains(member);
            let Some(proof) = proof.filter(|_| may_continue) else { continue };
            if self.record_start(&key.fenced, proof).await {
                self.spawn(Restart::resumed(row), Some(proof.proven_at));
            }
        }
    }

    /// Records in the database that restarts rely on the proof. Returns `true` on success, or if this was
    /// already recorded.
    async fn record_start(&mut self, fenced: &MemberIncarnation, proof: &ValidProof) -> bool {
        if proof.recovery_started || self.started.contains(fenced) {
            return true;
        }
        let (member, incarnation) = fenced.clone();
        let write = Write::RecoveryStarted { member, incarnation };
        let (result, audit) = timed_commit(self.context.lease.commit(write)).await;
        for row in &audit {
            self.context.worker.metrics.record_audit_row(row, None);
        }
        match &result {
            Ok(_) => drop(self.started.insert(fenced.clone())),
            Err(CommitError::Deposed) => self.context.leader_loop.send(LoopMessage::LeaseLost),
            Err(failure) => {
                debug!(member = %fenced.0, ?failure, "the start of the recovery could not be stored");
            }
        }
        result.is_ok()
    }

    /// Whether a task is running for the instance restart that `row` describes.
    fn has_task(&self, row: &RecoveryRow) -> bool {
        self.running.contains_key(&RestartKey::from_row(row))
    }

    /// Starts the task of one restart.
    fn spawn(&mut self, restart: Restart, proven_at: Option<BootTime>) {
        let key = RestartKey::from_row(restart.row());
        let (sender, target) = watch::channel(restart.row().target.clone());
        self.pending_summaries.insert(key.fenced.clone());
        self.running.insert(key.clone(), sender);
        let task = RestartTask::new(Arc::clone(&self.context), restart, target, proven_at);
        self.tasks.spawn(async move {
            task.run().await;
            key
        });
    }

    fn on_task_ended(&mut self, joined: Result<RestartKey, JoinError>) {
        match joined {
            Ok(key) => drop(self.running.remove(&key)),
            // A panic ends the leadership. The next leader continues from the stored rows.
            Err(failure) if failure.is_panic() => std::panic::resume_unwind(failure.into_panic()),
            Err(_) => {}
        }
    }

    /// Lists the instances of a fenced member, then plans and begins their restarts.
    async fn recover(&mut self, snapshot: &PassSnapshot, member: &MemberName, proof: &ValidProof) {
        let fenced = (member.clone(), proof.incarnation);
        let mut instances = Vec::new();
        let now = self.context.worker.clock.boot();
        if self.listed_at.get(&fenced).is_none_or(|at| now.since(*at) >= LIST_INTERVAL) {
            // This entry is removed again if a restart cannot be stored.
            self.listed_at.insert(fenced.clone(), now);
            match self.find_new_instances(&fenced, proof).await {
                Ok(new) => {
                    self.listing_failed.remove(&fenced);
                    instances = new;
                }
                Err(problem) => {
                    self.listed_at.remove(&fenced);
                    if self.listing_failed.insert(fenced.clone()) {
                        warn!(%member, problem, "its instances cannot be listed; they are not restarted until they can");
                    }
                }
            }
        }
        // Do this after the listing: instances that have left this member now have a task, and are skipped.
        instances.extend(self.instances_without_target(&fenced));
        sort(&mut instances);
        let unfinished = self.context.rows.unfinished();
        let plans = self.planner.plan(snapshot, &instances, member, &unfinished);
        for (instance, plan) in instances.iter().zip(plans) {
            self.apply_plan(&fenced, proof, instance, plan).await;
        }
        self.replace_lost_targets(snapshot, &fenced, &unfinished);
    }

    /// Returns the fenced member's instances that are still waiting for a target member.
    fn instances_without_target(&self, fenced: &MemberIncarnation) -> Vec<Instance> {
        let rows = self.context.rows.for_member(fenced).into_iter();
        let rows = rows.filter(|row| !row.step.is_final() && !self.has_task(row));
        rows.filter_map(|row| self.planner.instance_at(&(row.project, row.instance), &fenced.0)).collect()
    }

    /// Lists a fenced member's instances for which no restart has been recorded yet.
    async fn find_new_instances(
        &mut self,
        fenced: &MemberIncarnation,
        proof: &ValidProof,
    ) -> Result<Vec<Instance>, String> {
        let list = self.context.locator.list(&*self.context.worker.cluster).await?;
        let is_on_member = |listed: &ListedInstance| matches!(&listed.location, InstanceLocation::At { member, .. } if *member == fenced.0);
        for row in self.context.rows.for_member(fenced) {
            let name = (row.project.clone(), row.instance.clone());
            let has_no_task = !row.step.is_final() && row.target.is_none() && !self.has_task(&row);
            // Somebody moved or deleted the instance while it had no target. Start a task, which will notice
            // this and end the restart.
            if has_no_task && list.get(&name).is_none_or(|listed| !is_on_member(listed)) {
                self.spawn(Restart::resumed(row), None);
            }
        }
        let mut new = Vec::new();
        for (name, listed) in list.iter() {
            let key = RestartKey::new(fenced, &name.0, &name.1);
            if let Some(row) = self.restart_for_stranded(&key, listed) {
                self.begin_restart(fenced, proof, row).await;
                continue;
            }
            // A restart that ended because an earlier proof was withdrawn begins again with the next proof.
            let is_new = self.context.rows.get(&key).is_none_or(|row| {
                row.step == RestartStep::ProofLost
                    || (row.step == RestartStep::GaveUp && row.target.is_none())
            });
            if !is_on_member(listed) || !is_new {
                continue;
            }
            match self.planner.instance_at(name, &fenced.0) {
                Some(instance) => new.push(instance),
                None => self.record_not_restarted(&key, UNKNOWN_INSTANCE).await,
            }
        }
        Ok(new)
    }

    /// Returns a new restart row for an instance that was moved but never started.
    ///
    /// This happens if the failed member's proof became invalid during an earlier restart. Starting was then
    /// unsafe, because the instance might still have been running on that member.
    fn restart_for_stranded(&self, key: &RestartKey, listed: &ListedInstance) -> Option<RecoveryRow> {
        let InstanceLocation::At { member: at, running: false } = &listed.location else { return None };
        let is_stranded = |row: &RecoveryRow| {
            row.step == RestartStep::ProofLost
                && row.start
                && row.target.as_ref() == Some(at)
                && *at != row.member
        };
        let stranded = self.context.rows.latest(key).filter(is_stranded)?;
        // An instance that somebody has stopped since then stays stopped.
        let should_run = listed.was_running && self.context.proof(at).is_none();
        // The proof covers only the fenced member, not other members on which the instance has run since.
        let may_start = should_run && !self.context.rows.may_run_elsewhere(key);
        may_start.then(|| RecoveryRow {
            target: stranded.target,
            start: true,
            step: RestartStep::Moved,
            ..new_row(key)
        })
    }

    /// Carries out the restart plan for one instance.
    async fn apply_plan(
        &mut self,
        fenced: &MemberIncarnation,
        proof: &ValidProof,
        instance: &Instance,
        plan: RestartPlan,
    ) {
        let key = RestartKey::new(fenced, &instance.project, &instance.name);
        let (target, start) = match plan {
            RestartPlan::Restart(target) => (target, true),
            RestartPlan::Move(target) => (target, false),
            RestartPlan::Stay(StayReason::NotFenced) => return,
            RestartPlan::Stay(
                stay @ (StayReason::Architecture | StayReason::NoTarget | StayReason::NoRoom),
            ) => {
                return self.record_waiting(&key, instance, stay.sentence()).await;
            }
            RestartPlan::Stay(stay) => return self.record_not_restarted(&key, stay.sentence()).await,
        };
        if let Some(origin) = self.context.unproven_origin(&key).await {
            let reason = format!("It may still run on {origin}, which is neither Online nor proven off.");
            return self.record_waiting(&key, instance, &reason).await;
        }
        // The restart is stored at once, even if its task has to wait for a free slot.
        self.begin_restart(fenced, proof, RecoveryRow { target: Some(target), start, ..new_row(&key) }).await;
    }

    /// Stores a new restart and starts its task.
    async fn begin_restart(&mut self, fenced: &MemberIncarnation, proof: &ValidProof, row: RecoveryRow) {
        // The task of an earlier proof may not have been joined yet. Two tasks must never share a restart.
        if !self.has_task(&row)
            && self.record_start(fenced, proof).await
            && let SaveOutcome::Saved(_) = self.context.save(&row).await
        {
            self.spawn(Restart::resumed(row), Some(proof.proven_at));
        } else {
            // Make the next pass list the member's instances again.
            self.listed_at.remove(fenced);
        }
    }

    /// Records that an instance is not restarted elsewhere.
    async fn record_not_restarted(&mut self, key: &RestartKey, sentence: &str) {
        let row = RecoveryRow { step: RestartStep::Stays, detail: sentence.to_owned(), ..new_row(key) };
        let SaveOutcome::Saved(_) = self.context.save(&row).await else {
            self.listed_at.remove(&key.fenced);
            return;
        };
        self.pending_summaries.insert(key.fenced.clone());
        self.context.worker.metrics.record_restart(RestartOutcome::Stayed);
        let RecoveryRow { project, instance, member, detail: sentence, .. } = row;
        self.context.worker.notices.send(Notice::NotRestarted { project, instance, member, sentence });
    }

    /// Records why an instance cannot be moved at the moment.
    async fn record_waiting(&mut self, key: &RestartKey, instance: &Instance, reason: &str) {
        let start = instance.autostart.unwrap_or(instance.was_running);
        let row = RecoveryRow { start, detail: reason.to_owned(), ..new_row(key) };
        if self.context.rows.get(key).as_ref() == Some(&row) {
            return;
        }
        let SaveOutcome::Saved(_) = self.context.save(&row).await else {
            self.listed_at.remove(&key.fenced);
            return;
        };
        let (project, instance) = (row.project, row.instance);
        let problem = row.detail.trim_end_matches('.').to_owned();
        self.context.worker.notices.send(Notice::StartRefused { project, instance, problem });
    }

    /// Whether the target of a restart cannot take the instance any more.
    fn has_lost_target(&self, snapshot: &PassSnapshot, row: &RecoveryRow) -> bool {
        let Some(target) = &row.target else { return false };
        match row.step {
            RestartStep::Planned => !self.planner.is_usable(snapshot, target),
            // The move may already have been requested, so only a target that is gone is replaced.
            RestartStep::Moving => !snapshot.is_online(target),
            _ => false,
        }
    }

    /// Sends a new target member to each restart task whose current target has become unusable.
    fn replace_lost_targets(
        &self,
        snapshot: &PassSnapshot,
        fenced: &MemberIncarnation,
        unfinished: &[RecoveryRow],
    ) {
        for row in unfinished.iter().filter(|row| belongs_to(row, fenced)) {
            let Some(sender) = self.running.get(&RestartKey::from_row(row)) else { continue };
            if !self.has_lost_target(snapshot, row) {
                continue;
            }
            let name = (row.project.clone(), row.instance.clone());
            let Some(instance) = self.planner.instance_at(&name, &fenced.0) else { continue };
            let plan = self.planner.plan(snapshot, &[instance], &fenced.0, unfinished).pop();
            if let Some(RestartPlan::Restart(target) | RestartPlan::Move(target)) = plan {
                send_if_changed(sender, Some(target));
            }
        }
    }

    /// Publishes, for each member, what would happen to its instances if it were fenced now.
    fn publish_plans(&self, snapshot: &PassSnapshot) {
        let Some(view) = &snapshot.view else { return };
        let unfinished = self.context.rows.unfinished();
        let mut planned = BTreeMap::new();
        for listed in view.members() {
            let instances = self.planner.instances_on(&listed.name);
            let plans = self.planner.plan(snapshot, instances, &listed.name, &unfinished);
            let statuses =
                instances.iter().zip(&plans).map(|(instance, plan)| report::plan_status(instance, plan));
            planned.insert(listed.name.clone(), statuses.collect());
        }
        *lock(&self.context.plans) = planned;
    }

    /// Sends a [`Notice::Recovered`] for each member whose recovery has finished.
    fn send_summaries(&mut self) {
        let is_complete = |fenced: &MemberIncarnation| {
            let is_running = self.running.keys().any(|key| key.fenced == *fenced);
            let rows = self.context.rows.for_member(fenced);
            self.listed_at.contains_key(fenced) && !is_running && rows.iter().all(|row| row.step.is_final())
        };
        let complete: Vec<_> =
            self.pending_summaries.iter().filter(|fenced| is_complete(fenced)).cloned().collect();
        for fenced in complete {
            let rows = self.context.rows.for_member(&fenced);
            let count =
                |predicate: fn(&RecoveryRow) -> bool| rows.iter().filter(|row| predicate(row)).count();
            self.pending_summaries.remove(&fenced);
            self.context.worker.notices.send(Notice::Recovered {
                member: fenced.0,
                restarted: count(|row| row.step == RestartStep::Done && row.start),
                moved: count(|row| row.step == RestartStep::Done && !row.start),
                stayed: count(|row| row.step == RestartStep::Stays),
                gave_up: count(|row| row.step.is_failure()),
            });
        }
    }
}

/// Returns the initial row of a restart, without a target.
fn new_row(key: &RestartKey) -> RecoveryRow {
    RecoveryRow {
        member: key.fenced.0.clone(),
        incarnation: key.fenced.1,
        project: key.project.clone(),
        instance: key.name.clone(),
        target: None,
        start: false,
        step: RestartStep::Planned,
        attempts: 0,
        detail: String::new(),
    }
}

#[cfg(test)]
mod tests {
    use apelora_fencing::stored_rows::ProofKind;
    use apelora_fencing::{Clock, HolderId, Incarnation};
    use uuid::Uuid;

    use super::*;
    use crate::leadership::tests::harness::Harness;
    use crate::leadership::{LeaderTerm, LoopSender};

    /// A proof is withdrawn and a new one is stored, while the old proof's restart task is still finishing.
    #[tokio::test(start_paused = true)]
    async fn two_tasks_never_share_a_restart() {
        let harness = Harness::new();
        let (worker, _notices) = harness.context(|_| {});
        let clock = Arc::clone(&harness.clock) as Arc<dyn Clock>;
        let lease = worker.database.campaign(HolderId(Uuid::from_u128(1)), clock).await.unwrap().unwrap();
        // No leader loop answers the tasks' requests for permission, so they keep waiting.
        let (leader_loop, _messages) = LoopSender::channel();
        let term = LeaderTerm { context: worker, lease, leader_loop };
        let mut coordinator = Coordinator::new(Arc::new(RecoveryContext::new(term)));
        let fenced = (MemberName::from("s3"), Incarnation(1));
        let proof = ValidProof {
            incarnation: fenced.1,
            kind: ProofKind::PowerOff,
            proven_at: BootTime::default(),
            recovery_started: true,
            seen_alive: false,
        };
        let key = RestartKey { fenced: fenced.clone(), project: "default".into(), name: "db".into() };
        let row = RecoveryRow { target: Some("s4".into()), start: true, ..new_row(&key) };
        for _ in 0..2 {
            coordinator.listed_at.insert(fenced.clone(), BootTime::default());
            coordinator.begin_restart(&fenced, &proof, row.clone()).await;
            assert_eq!((coordinator.tasks.len(), coordinator.running.len()), (1, 1));
        }
        assert!(!coordinator.listed_at.contains_key(&fenced), "the next pass lists it again");
    }
}
