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
const REQUEST_LIMIT: Duration = Duration::from_secs(15);
/// Time limit for a move, which only changes the cluster's database.
const MOVE_LIMIT: Duration = Duration::from_secs(60);
/// Time limit for starting an instance. On timeout, Incus continues the start, and the worker checks the
/// instance again.
const START_LIMIT: Duration = Duration::from_secs(180);
/// How long the cluster may be unreadable before this is reported.
const UNREADABLE_LIMIT: Duration = Duration::from_secs(60);
/// Delay before retrying a database write or probing the fenced member again.
const RETRY_PAUSE: Duration = Duration::from_secs(3);
/// Longest sleep between two checks of the boot clock. Timers stop during a suspend; that clock does not.
const LONGEST_SLEEP: Duration = Duration::from_secs(1);

/// Restarts one instance, as a task of its own.
pub(super) struct RestartTask {
    context: Arc<RecoveryContext>,
    restart: Restart,
    /// Receives a new target if the old one fails.
    target: watch::Receiver<Option<MemberName>>,
    /// Receives the members whose restarts may continue, after each pass.
    ready: watch::Receiver<BTreeSet<MemberName>>,
    /// When the member was proven off, if known.
    proven_at: Option<BootTime>,
    /// When queries about the instance began to fail.
    unreadable_since: Option<BootTime>,
    /// Whether the failing queries were reported.
    unreadable_reported: bool,
    /// Problems that were already reported.
    reported: BTreeSet<String>,
}

/// Why a series of steps was interrupted.
enum Pause {
    /// The state machine wants to wait.
    Wait(Duration),
    /// The restart may not continue at the moment. The value is how long to wait before asking for permission
    /// again.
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
                Pause::Wait(time) => {
                    self.sleep(time).await;
                    self.restart.heard(ActionResult::Waited);
                }
                Pause::NotNow(time) => {
                    self.wait_for_permission(time).await;
                    self.restart.heard(ActionResult::Waited);
                }
                Pause::Retry => self.sleep(RETRY_PAUSE).await,
                Pause::Ended => return,
            }
        }
    }

    /// Carries out steps until one has to wait.
    async fn run_steps(&mut self) -> Pause {
        let mut client = None;
        let (member, incarnation) = RestartKey::of(self.restart.row()).fenced;
        loop {
            if self.target.has_changed().unwrap_or(false) {
                let target = self.target.borrow_and_update().clone();
                self.restart.retarget(target);
            }
            if self.context.is_superseded(self.restart.row()) {
                self.restart.followed();
            }
            self.ready.mark_unchanged();
            let permission = self.context.leader_loop.may_recover(&member, incarnation).await;
            let act = self.restart.next(permission);
            let refusal = match &act {
                RestartAction::Move(_) | RestartAction::Start => {
                    let refusal = self.liveness_refusal(&member, incarnation).await;
                    // Ask for permission again, because probing the fenced member may have taken a second.
                    let permission = self.context.leader_loop.may_recover(&member, incarnation).await;
                    if refusal.is_none() && permission != Permission::Granted {
                        return Pause::NotNow(RETRY_PAUSE);
                    }
                    refusal
                }
                // The row must not say that a step has begun if the step would be refused.
                RestartAction::Save(row) if self.begins_step(row) => {
                    if self.liveness_refusal(&member, incarnation).await.is_some() {
                        return Pause::Wait(RETRY_PAUSE);
                    }
                    None
                }
                _ => None,
            };
            let heard = match &act {
                RestartAction::Save(row) => match self.context.save(row).await {
                    SaveOutcome::Saved(before) => {
                        self.report_step(before, row);
                        ActionResult::Saved
                    }
                    SaveOutcome::Retry => return Pause::Retry,
                    SaveOutcome::LeaseLost => return Pause::Ended,
                },
                RestartAction::Wait(time) if permission == Permission::Granted => return Pause::Wait(*time),
                RestartAction::Wait(time) => return Pause::NotNow(*time),
                RestartAction::End => return Pause::Ended,
                RestartAction::Locate | RestartAction::Move(_) | RestartAction::Start => {
                    if client.is_none() {
                        client = self.context.worker.cluster.client();
                    }
                    match (&client, refusal) {
                        (_, Some(why)) => ActionResult::Unreadable(why),
                        (Some(client), None) => self.request(client, &act).await,
                        (None, None) => {
                            ActionResult::Unreadable("there is no endpoint of the cluster".into())
                        }
                    }
                }
            };
            match &heard {
                ActionResult::Failed(why) => {
                    self.clear_unreadable();
                    self.report_problem(why);
                }
                ActionResult::Unreadable(why) => {
                    // Another endpoint may answer.
                    client = None;
                    if permission == Permission::Granted {
                        self.report_unreadable(why);
                    }
                }
                ActionResult::Accepted | ActionResult::Saved => self.clear_unreadable(),
                _ => {}
            }
            self.restart.heard(heard);
            if self.restart.seen_at_home() {
                let now = self.context.worker.clock.boot();
                self.context.liveness.saw_alive(&member, incarnation, now).await;
                if let Some(proof) =
                    self.context.proof(&member).filter(|proof| proof.incarnation == incarnation)
                {
                    self.context.store_seen_alive(&member, &proof).await;
                }
                let why = format!(
                    "one of them runs on {member}, which may be back; if it should not be running, switch it off"
                );
                self.context.report_wait(&(member.clone(), incarnation), &why);
            }
        }
    }

    /// Whether storing `row` marks the beginning of a move or a start.
    fn begins_step(&self, row: &RecoveryRow) -> bool {
        matches!(row.step, RestartStep::Moving | RestartStep::Starting)
            && self.context.rows.get(&RestartKey::of(row)).is_none_or(|stored| stored.step < row.step)
    }

    /// Returns why the instance must not be moved or started now, or `None` if that is safe.
    ///
    /// It is unsafe if the fenced member shows signs of life, or if the instance may still run on an earlier
    /// server.
    async fn liveness_refusal(&self, member: &MemberName, incarnation: Incarnation) -> Option<String> {
        let RecoveryContext { worker, liveness, .. } = &*self.context;
        let Some(proof) = self.context.proof(member).filter(|proof| proof.incarnation == incarnation) else {
            return Some("the restart may not continue at the moment".to_owned());
        };
        let fenced = (member.clone(), incarnation);
        if let Some(origin) = self.context.unproven_origin(&RestartKey::of(self.restart.row())).await {
            let why =
                format!("an instance may still run on {origin}, which is neither Online nor proven off");
            self.context.report_wait(&fenced, &why);
            return Some(why);
        }
        let obstacle = match liveness.check(&*worker.cluster, &*worker.clock, member, &proof).await {
            Liveness::Silent => None,
            Liveness::Answers => Some(Obstacle::Answers),
            Liveness::WasAlive => Some(Obstacle::WasAlive),
        };
        self.context.set_alive(&fenced, obstacle.clone());
        let why = obstacle?.clause(member);
        self.context.store_seen_alive(member, &proof).await;
        self.context.report_wait(&fenced, &why);
        Some(why)
    }

    /// Sends the request for one step to the cluster and waits for its result.
    async fn request(&self, client: &Client, act: &RestartAction) -> ActionResult {
        let row = self.restart.row();
        let (project, name) = (row.project.as_str(), row.instance.as_str());
        let deadline = Instant::now() + REQUEST_LIMIT;
        match act {
            RestartAction::Move(target) => {
                let operation = client.move_instance(project, name, target.as_str(), deadline).await;
                wait_for(client, operation, MOVE_LIMIT).await
            }
            RestartAction::Start => {
                wait_for(client, client.start_instance(project, name, deadline).await, START_LIMIT).await
            }
            _ => self.context.locator.locate(&*self.context.worker.cluster, client, project, name).await,
        }
    }

    /// Sleeps for `time`, measured on the boot clock.
    async fn sleep(&self, time: Duration) {
        let clock = &self.context.worker.clock;
        let until = clock.boot() + time;
        loop {
            let left = until.since(clock.boot());
            if left.is_zero() {
                return;
            }
            sleep(left.min(LONGEST_SLEEP)).await;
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

    /// Reports that the cluster has been unreadable for `UNREADABLE_LIMIT`. Only one report is sent, even if
    /// the error `why` changes.
    fn report_unreadable(&mut self, why: &str) {
        let now = self.context.worker.clock.boot();
        let since = *self.unreadable_since.get_or_insert(now);
        if now.since(since) >= UNREADABLE_LIMIT && !std::mem::replace(&mut self.unreadable_reported, true) {
            self.report_problem(why);
        }
    }

    /// Reports a problem once.
    fn report_problem(&mut self, why: &str) {
        if !self.reported.insert(why.to_owned()) {
            return;
        }
        let RecoveryRow { project, instance, .. } = self.restart.row().clone();
        let problem = why.to_owned();
        self.context.worker.notices.send(Notice::StartRefused { project, instance, problem });
    }

    /// Sends notices and updates metrics after a new step was stored.
    fn report_step(&self, before: Option<RestartStep>, row: &RecoveryRow) {
        let before = before.unwrap_or(RestartStep::Planned);
        if before == row.step {
            return;
        }
        let worker = &self.context.worker;
        let (project, instance) = (row.project.clone(), row.instance.clone());
        let arrived = matches!(row.step, RestartStep::Moved | RestartStep::Starting | RestartStep::Done);
        if let Some(to) = row.target.clone().filter(|_| before < RestartStep::Moved && arrived) {
            let (project, instance) = (project.clone(), instance.clone());
            worker.notices.send(Notice::Moved { project, instance, to });
        }
        match (row.step, row.target.clone()) {
            (RestartStep::Done, Some(on)) if row.start => {
                worker.metrics.restart_ended(RestartOutcome::Restarted);
                if let Some(proven_at) = self.proven_at {
                    worker.metrics.instance_restarted(worker.clock.boot().since(proven_at));
                }
                worker.notices.send(Notice::Started { project, instance, on });
            }
            (RestartStep::Done, _) => worker.metrics.restart_ended(RestartOutcome::Moved),
            (RestartStep::GaveUp | RestartStep::ProofLost, _) => {
                worker.metrics.restart_ended(RestartOutcome::GaveUp);
                if self.restart.is_doubtful() {
                    worker.metrics.may_run_twice();
                }
                let (member, why) = (row.member.clone(), row.detail.clone());
                let doubtful = self.restart.is_doubtful();
                worker.notices.send(Notice::GaveUp { project, instance, member, why, doubtful });
            }
            _ => {}
        }
    }
}

/// Waits for an operation of the cluster and returns its result.
async fn wait_for(
    client: &Client,
    operation: Result<OperationId, IncusError>,
    limit: Duration,
) -> ActionResult {
    let operation = match operation {
        Ok(operation) => operation,
        // The request was not sent, so it does not count as an attempt.
        Err(why) if !why.may_have_been_sent() && !matches!(why.problem, Problem::Name { .. }) => {
            return ActionResult::Unreadable(why.to_string());
        }
        Err(why) => return ActionResult::Failed(why.to_string()),
    };
    match client.wait(&operation, Instant::now() + limit).await {
        Ok(OperationOutcome::Success) => ActionResult::Accepted,
        Ok(OperationOutcome::Failed { text, .. }) => ActionResult::Failed(text),
        Ok(OperationOutcome::Unknown) => {
            ActionResult::Failed("the cluster does not know how it ended".into())
        }
        Err(why) => ActionResult::Failed(format!("it is not known how it ended: {why}")),
    }
}
