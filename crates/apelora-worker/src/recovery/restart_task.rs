//! Restarts one instance: carries out the steps of [`apelora_fencing::recovery::Restart`].

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use apelora_fencing::recovery::{ActionResult, Permission, RecoveryRow, Restart, RestartAction, RestartStep};
use apelora_fencing::supervisor::Obstacle;
use apelora_fencing::{BootTime, Incarnation, MemberName};
use apelora_incus::{Client, IncusError, OperationId, OperationOutcome, Problem};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::context::{RecoveryContext, RestartKey, SaveOutcome};
use super::probes::Liveness;
use crate::metrics::RestartOutcome;
use crate::notice::Notice;

/// Time limit for the cluster to accept a move or start request (tests/data/incus/README.md section 6).
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
/// Time limit for moving an instance. A move copies no data; it only updates Incus's database.
const MOVE_TIMEOUT: Duration = Duration::from_secs(60);
/// Time limit for starting an instance. On timeout, Incus continues the start, and the worker checks the
/// instance again.
const START_TIMEOUT: Duration = Duration::from_secs(180);
/// How long the cluster may be unreadable before this is reported.
const UNREADABLE_WARNING_DELAY: Duration = Duration::from_secs(60);
/// Delay before retrying a database write or probing the fenced member again.
const RETRY_DELAY: Duration = Duration::from_secs(3);
/// Longest sleep between two checks of the boot-time clock.
///
/// A single long sleep could end too late, because timers stop while the host is suspended.
const MAX_SLEEP: Duration = Duration::from_secs(1);

/// Restarts one instance, as a task of its own.
pub(super) struct RestartTask {
    context: Arc<RecoveryContext>,
    restart: Restart,
    /// Receives a new target member for the instance if the current target fails.
    target: watch::Receiver<Option<MemberName>>,
    /// The fenced members whose instances may be restarted now. Updated after each pass.
    ready: watch::Receiver<BTreeSet<MemberName>>,
    /// When the member was proven off, if known.
    proven_at: Option<BootTime>,
    /// When queries about the instance began to fail.
    unreadable_since: Option<BootTime>,
    /// Whether operators were already told that queries about the instance are failing.
    unreadable_reported: bool,
    /// Problems that were already reported.
    reported: BTreeSet<String>,
}

/// Why a restart task has stopped executing steps.
enum Pause {
    /// The state machine wants to wait.
    Wait(Duration),
    /// The restart is not allowed to continue now. Contains the delay before the task checks again.
    NotNow(Duration),
    /// The database did not answer. The same step is tried again.
    Retry,
    /// The restart has ended, or another worker leads.
    Ended,
}

impl RestartTask {
    pub(super) fn new(
        context: Arc<RecoveryContext>,
        restart: Restart,
        target: watch::Receiver<Option<MemberName>>,
        proven_at: Option<BootTime>,
    ) -> Self {
        Self {
            ready: context.ready.subscribe(),
            context,
            restart,
            target,
            proven_at,
            unreadable_since: None,
            unreadable_reported: false,
            reported: BTreeSet::new(),
        }
    }

    /// Runs until the restart has ended, or another worker leads.
    pub(super) async fn run(mut self) {
        loop {
            let pause = {
                let context = Arc::clone(&self.context);
                // The slot is released during a pause, so an instance whose storage is still locked does not
                // delay others.
                let Ok(_slot) = context.slots.acquire().await else { return };
                self.run_steps().await
            };
            match pause {
                Pause::Wait(duration) => {
                    self.sleep(duration).await;
                    self.restart.on_result(ActionResult::Waited);
                }
                Pause::NotNow(duration) => {
                    self.wait_for_permission(duration).await;
                    self.restart.on_result(ActionResult::Waited);
                }
                Pause::Retry => self.sleep(RETRY_DELAY).await,
                Pause::Ended => return,
            }
        }
    }

    /// Runs the restart's steps until it ends or has to wait.
    async fn run_steps(&mut self) -> Pause {
        let mut client = None;
        let (member, incarnation) = RestartKey::from_row(self.restart.row()).fenced;
        loop {
            if self.target.has_changed().unwrap_or(false) {
                let target = self.target.borrow_and_update().clone();
                self.restart.retarget(target);
            }
            if self.context.is_superseded(self.restart.row()) {
                self.restart.on_target_failed();
            }
            self.ready.mark_unchanged();
            let permission = self.context.leader_loop.may_recover(&member, incarnation).await;
            let action = self.restart.next(permission);
            let refusal = match &action {
                RestartAction::Move(_) | RestartAction::Start => {
                    let refusal = self.liveness_refusal(&member, incarnation).await;
                    // Ask for permission again, because probing the fenced member may have taken a second.
                    let permission = self.context.leader_loop.may_recover(&member, incarnation).await;
                    if refusal.is_none() && permission != Permission::Granted {
                        return Pause::NotNow(RETRY_DELAY);
                    }
                    refusal
                }
                // Probe first, so that the database never shows a move or start that the probe would refuse.
                RestartAction::Save(row) if self.begins_step(row) => {
                    if self.liveness_refusal(&member, incarnation).await.is_some() {
                        return Pause::Wait(RETRY_DELAY);
                    }
                    None
                }
                _ => None,
            };
            let result = match &action {
                RestartAction::Save(row) => match self.context.save(row).await {
                    SaveOutcome::Saved(previous) => {
                        self.report_step(previous, row);
                        ActionResult::Saved
                    }
                    SaveOutcome::Retry => return Pause::Retry,
                    SaveOutcome::LeaseLost => return Pause::Ended,
                },
                RestartAction::Wait(duration) if permission == Permission::Granted => {
                    return Pause::Wait(*duration);
                }
                RestartAction::Wait(duration) => return Pause::NotNow(*duration),
                RestartAction::End => return Pause::Ended,
                RestartAction::Locate | RestartAction::Move(_) | RestartAction::Start => {
                    if client.is_none() {
                        client = self.context.worker.cluster.client();
                    }
                    match (&client, refusal) {
                        (_, Some(reason)) => ActionResult::Unreadable(reason),
                        (Some(client), None) => self.request(client, &action).await,
                        (None, None) => {
                            ActionResult::Unreadable("there is no endpoint of the cluster".into())
                        }
                    }
                }
            };
            match &result {
                ActionResult::Failed(reason) => {
                    self.clear_unreadable();
                    self.report_problem(reason);
                }
                ActionResult::Unreadable(reason) => {
                    // Another endpoint may answer.
                    client = None;
                    if permission == Permission::Granted {
                        self.report_unreadable(reason);
                    }
                }
                ActionResult::Accepted | ActionResult::Saved => self.clear_unreadable(),
                _ => {}
            }
            self.restart.on_result(result);
            if self.restart.was_seen_on_old_server() {
                let now = self.context.worker.clock.boot();
                self.context.liveness.record_alive(&member, incarnation, now).await;
                if let Some(proof) =
                    self.context.proof(&member).filter(|proof| proof.incarnation == incarnation)
                {
                    self.context.store_seen_alive(&member, &proof).await;
                }
                let reason = format!(
                    "one of them runs on {member}, which may be back; if it should not be running, switch it off"
                );
                self.context.report_wait(&(member.clone(), incarnation), &reason);
            }
        }
    }

    /// Whether `row` advances the stored restart to the step `Moving` or `Starting`.
    fn begins_step(&self, row: &RecoveryRow) -> bool {
        matches!(row.step, RestartStep::Moving | RestartStep::Starting)
            && self.context.rows.get(&RestartKey::from_row(row)).is_none_or(|stored| stored.step < row.step)
    }

    /// Returns the reason not to move or start the instance now, if there is one.
    ///
    /// A restart is unsafe if the fenced member shows signs of life, or if the instance may still be running
    /// on a server that hosted it earlier.
    async fn liveness_refusal(&self, member: &MemberName, incarnation: Incarnation) -> Option<String> {
        let RecoveryContext { worker, liveness, .. } = &*self.context;
        let Some(proof) = self.context.proof(member).filter(|proof| proof.incarnation == incarnation) else {
            return Some("the restart may not continue at the moment".to_owned());
        };
        let fenced = (member.clone(), incarnation);
        if let Some(origin) = self.context.unproven_origin(&RestartKey::from_row(self.restart.row())).await {
            let reason =
                format!("an instance may still run on {origin}, which is neither Online nor proven off");
            self.context.report_wait(&fenced, &reason);
            return Some(reason);
        }
        let obstacle = match liveness.check(&*worker.cluster, &*worker.clock, member, &proof).await {
            Liveness::Silent => None,
            Liveness::Answers => Some(Obstacle::Answers),
            Liveness::WasAlive => Some(Obstacle::WasAlive),
        };
        self.context.set_liveness_obstacle(&fenced, obstacle.clone());
        let reason = obstacle?.clause(member);
        self.context.store_seen_alive(member, &proof).await;
        self.context.report_wait(&fenced, &reason);
        Some(reason)
    }

    /// Sends the request for one step to the cluster and waits for its result.
    async fn request(&self, client: &Client, action: &RestartAction) -> ActionResult {
        let row = self.restart.row();
        let (project, name) = (row.project.as_str(), row.instance.as_str());
        let deadline = Instant::now() + REQUEST_TIMEOUT;
        match action {
            RestartAction::Move(target) => {
                let operation = client.move_instance(project, name, target.as_str(), deadline).await;
                wait_for_operation(client, operation, MOVE_TIMEOUT).await
            }
            RestartAction::Start => {
                wait_for_operation(
                    client,
                    client.start_instance(project, name, false, deadline).await,
                    START_TIMEOUT,
                )
                .await
            }
            _ => self.context.locator.locate(&*self.context.worker.cluster, client, project, name).await,
        }
    }

    /// Sleeps for `duration`, measured on the boot clock.
    async fn sleep(&self, duration: Duration) {
        let clock = &self.context.worker.clock;
        let until = clock.boot() + duration;
        loop {
            let remaining = until.since(clock.boot());
            if remaining.is_zero() {
                return;
            }
            sleep(remaining.min(MAX_SLEEP)).await;
        }
    }

    /// Waits until a pass allows the restart to continue, or until `limit` has elapsed.
    async fn wait_for_permission(&self, limit: Duration) {
        let member = self.restart.row().member.clone();
        let mut ready = self.ready.clone();
        let allowed = async {
            // Wait for the next pass first: the refusal is newer than the value that the channel holds now.
            let _ = ready.changed().await;
            let _ = ready.wait_for(|ready| ready.contains(&member)).await;
        };
        tokio::select! {
            () = allowed => {}
            () = self.sleep(limit) => {}
        }
    }

    fn clear_unreadable(&mut self) {
        self.unreadable_since = None;
        self.unreadable_reported = false;
    }

    /// Reports `reason` after the cluster has been unreadable for [`UNREADABLE_WARNING_DELAY`].
    ///
    /// Each outage is reported only once, even if the reason changes.
    fn report_unreadable(&mut self, reason: &str) {
        let now = self.context.worker.clock.boot();
        let since = *self.unreadable_since.get_or_insert(now);
        if now.since(since) >= UNREADABLE_WARNING_DELAY
            && !std::mem::replace(&mut self.unreadable_reported, true)
        {
            self.report_problem(reason);
        }
    }

    /// Reports a problem, unless this task has already reported it.
    fn report_problem(&mut self, reason: &str) {
        if !self.reported.insert(reason.to_owned()) {
            return;
        }
        let RecoveryRow { project, instance, .. } = self.restart.row().clone();
        let problem = reason.to_owned();
        self.context.worker.notices.send(Notice::StartRefused { project, instance, problem });
    }

    /// Sends notices and updates metrics after a new step was stored.
    fn report_step(&self, previous: Option<RestartStep>, row: &RecoveryRow) {
        let previous = previous.unwrap_or(RestartStep::Planned);
        if previous == row.step {
            return;
        }
        let worker = &self.context.worker;
        let (project, instance) = (row.project.clone(), row.instance.clone());
        let arrived = matches!(row.step, RestartStep::Moved | RestartStep::Starting | RestartStep::Done);
        if let Some(target) = row.target.clone().filter(|_| previous < RestartStep::Moved && arrived) {
            let (project, instance) = (project.clone(), instance.clone());
            worker.notices.send(Notice::Moved { project, instance, target });
        }
        match (row.step, row.target.clone()) {
            (RestartStep::Done, Some(target)) if row.start => {
                worker.metrics.record_restart(RestartOutcome::Restarted);
                if let Some(proven_at) = self.proven_at {
                    worker.metrics.observe_restart_duration(worker.clock.boot().since(proven_at));
                }
                worker.notices.send(Notice::Started { project, instance, target });
            }
            (RestartStep::Done, _) => worker.metrics.record_restart(RestartOutcome::Moved),
            (RestartStep::GaveUp | RestartStep::ProofLost, _) => {
                worker.metrics.record_restart(RestartOutcome::GaveUp);
                if self.restart.may_run_twice() {
                    worker.metrics.record_may_run_twice();
                }
                let (member, reason) = (row.member.clone(), row.detail.clone());
                let may_run_twice = self.restart.may_run_twice();
                worker.notices.send(Notice::GaveUp { project, instance, member, reason, may_run_twice });
            }
            _ => {}
        }
    }
}

/// Waits for an operation of the cluster and returns its result.
async fn wait_for_operation(
    client: &Client,
    operation: Result<OperationId, IncusError>,
    limit: Duration,
) -> ActionResult {
    let operation = match operation {
        Ok(operation) => operation,
        // The request was not sent, so it does not count as an attempt.
        Err(err) if !err.may_have_been_sent() && !matches!(err.problem, Problem::Name { .. }) => {
            return ActionResult::Unreadable(err.to_string());
        }
        Err(err) => return ActionResult::Failed(err.to_string()),
    };
    match client.wait(&operation, Instant::now() + limit).await {
        Ok(OperationOutcome::Success) => ActionResult::Accepted,
        Ok(OperationOutcome::Failed { text, .. }) => ActionResult::Failed(text),
        Ok(OperationOutcome::Unknown) => {
            ActionResult::Failed("the cluster does not know how it ended".into())
        }
        Err(err) => ActionResult::Failed(format!("it is not known how it ended: {err}")),
    }
}
