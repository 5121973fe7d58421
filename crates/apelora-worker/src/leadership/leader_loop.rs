//! The leader loop: passes events to the supervisor and the recovery machine, and carries out their effects.
//! The loop makes no decisions itself.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use apelora_fencing::network_lease::NetworkLeaseInput;
use apelora_fencing::proof::{SendPermit, SendReport};
use apelora_fencing::write::Committed;
use apelora_fencing::{BootTime, HolderId, MemberName, Ticket};
use apelora_leader::event::EffectOutcome;
use apelora_leader::recovery::{Notification, RecoveryEvent};
use apelora_leader::supervisor::{Leadership, SupervisorSettings};
use apelora_leader::{Event, Recovery, Standby, Supervisor};
use apelora_lease::Roster;
use tokio::sync::{Notify, mpsc, watch};
use tokio::task::{AbortHandle, JoinError, JoinSet, spawn_blocking};
use tokio::time::{sleep, timeout};
use tracing::{debug, error};

use super::bmc_session::SessionHandle;
use super::context::WorkerContext;
use super::database::LeaderLease;
use super::lease_renewal::{self, LoopProgress};
use super::messages::{LoopMessage, LoopSender};
use super::node_keeper::NodeKeeper;
use super::pass::PassReading;
use super::reporter::{Reporter, report_health};
use super::status_publisher::StatusPublisher;
use super::status_snapshot::BuiltStatus;
use super::subscription;
use super::term::LeaderTerm;
use crate::notice::{Notice, StepDownReason};
use crate::recovery::CapacityReads;

/// The longest time that the leader loop sleeps.
///
/// Timers stop while the host is suspended, so a long sleep could miss the expiry of the leader lease.
const MAX_SLEEP: Duration = Duration::from_secs(1);
/// Shortest sleep of the loop: the resolution of timers.
const MIN_SLEEP: Duration = Duration::from_millis(1);
/// Time limit for closing BMC sessions when the leadership ends.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(4);
/// Time limit for releasing the leader lease.
const RESIGN_TIMEOUT: Duration = Duration::from_secs(3);

/// The result of the leader loop, returned when leadership ends.
pub(super) struct EndedLeadership {
    pub(super) reason: StepDownReason,
    /// The member that this worker runs on, as far as is known.
    pub(super) own_host: Option<MemberName>,
    pub(super) reporter: Reporter,
}

/// The state of a worker while it is the leader.
pub(super) struct LeaderLoop {
    pub(super) context: Arc<WorkerContext>,
    pub(super) lease: Arc<dyn LeaderLease>,
    /// The member that this worker runs on.
    own_host: Option<MemberName>,
    pub(super) supervisor: Supervisor,
    /// The deadline of the leader lease, on the local clock.
    deadline: BootTime,
    /// Sends messages to this loop. Each task gets a clone.
    pub(super) sender: LoopSender,
    messages: mpsc::UnboundedReceiver<LoopMessage>,
    pub(super) tasks: JoinSet<()>,
    pub(super) session_tasks: JoinSet<()>,
    pub(super) sessions: BTreeMap<Ticket, SessionHandle>,
    /// The permit for the current power-off. The BMC session holds it while a request is being sent.
    pub(super) permit: Option<SendPermit>,
    /// Whether a power-off request may be in flight.
    pub(super) is_sending: bool,
    /// The latest roster that could be read; `None` while the network lease is off.
    pub(super) roster: Option<Arc<Roster>>,
    pub(super) pass_task: Option<AbortHandle>,
    /// When the state machine wants to be woken.
    pub(super) wake_at: Option<BootTime>,
    pub(super) renew_now: Arc<Notify>,
    progress: Arc<LoopProgress>,
    reporter: Reporter,

    publisher: StatusPublisher,
    node_keeper: NodeKeeper,
    /// Whether a pass, a write or a recovery has ended since the status document was last built.
    pub(super) status_changed: bool,
    /// Whether another thread is building the status document.
    is_building_status: bool,
    recovery: Recovery,
    pub(super) capacity: Arc<CapacityReads>,
    /// Why the leadership ends. The loop stops when this is set.
    pub(super) step_down_reason: Option<StepDownReason>,
}

impl LeaderLoop {
    /// Starts the tasks of a new leadership.
    pub(super) fn new(
        context: Arc<WorkerContext>,
        lease: Arc<dyn LeaderLease>,
        holder: HolderId,
        own_host: Option<MemberName>,
        reporter: Reporter,
        standby: Standby,
    ) -> Self {
        let now = context.clock.boot();
        let (deadline, epoch) = (lease.deadline(), lease.epoch());
        let config = &context.config;
        let settings = SupervisorSettings {
            own_host: own_host.clone(),
            single_view: config.incus.single_view,
            verified_only: config.verified_only,
            failure_domain_rule: config.failure_domain_rule,
            allow_lab: config.providers.allow_lab,
            dry_run: config.dry_run,
            storage_leases: config.leases.clone(),
            take_over_locks: config.take_over_locks,
            starts_per_server: config.starts_per_server,
        };
        let leadership = Leadership { epoch, holder, deadline };
        let supervisor =
            Supervisor::elected(now, leadership, config.limits.clone(), settings).with_standby(standby);
        let (sender, messages) = LoopSender::channel();
        let progress = Arc::new(LoopProgress::default());
        progress.record(now);
        let renew_now = Arc::new(Notify::new());
        let mut tasks = JoinSet::new();
        let term = LeaderTerm {
            context: Arc::clone(&context),
            lease: Arc::clone(&lease),
            leader_loop: sender.clone(),
        };
        tasks.spawn(lease_renewal::run(term.clone(), Arc::clone(&progress), Arc::clone(&renew_now)));
        tasks.spawn(subscription::run(term.clone()));
        let (node_keeper, task) = NodeKeeper::new(term.clone());
        tasks.spawn(task);
        let (publisher, task) = StatusPublisher::new(term);
        tasks.spawn(task);
        context.metrics.set_leader(Some(epoch));
        context.health.set_leading(epoch);
        context.notices.send(Notice::Elected { epoch, own_host: own_host.clone() });
        Self {
            context,
            lease,
            own_host,
            supervisor,
            deadline,
            sender,
            messages,
            tasks,
            session_tasks: JoinSet::new(),
            sessions: BTreeMap::new(),
            permit: None,
            is_sending: false,
            roster: None,
            pass_task: None,
            wake_at: None,
            renew_now,
            progress,
            reporter,

            publisher,
            node_keeper,
            status_changed: true,
            is_building_status: false,
            recovery: Recovery::default(),
            capacity: Arc::default(),
            step_down_reason: None,
        }
    }

    /// Leads until the leadership ends or the worker is stopped.
    pub(super) async fn run(mut self, stop: &mut watch::Receiver<bool>) -> EndedLeadership {
        self.handle_event(Event::Woke);
        while self.step_down_reason.is_none() {
            let now = self.context.clock.boot();
            self.progress.record(now);
            let wake_at = self.wake_at.into_iter().chain(self.recovery.wake_at()).min();
            let pause = wake_at.map_or(MAX_SLEEP, |at| at.since(now)).clamp(MIN_SLEEP, MAX_SLEEP);
            let message = tokio::select! {
                biased;
                _ = stop.wait_for(|stop| *stop) => {
                    self.step_down_reason = Some(StepDownReason::Stopped);
                    break;
                }
                Some(joined) = self.tasks.join_next() => {
                    self.on_task_ended(&joined);
                    None
                }
                Some(joined) = self.session_tasks.join_next() => {
                    self.on_task_ended(&joined);
                    None
                }
                Some(message) = self.messages.recv() => Some(message),
                () = sleep(pause) => None,
            };
            self.tick(message);
        }
        self.step_down().await
    }

    /// Handles due timers, then `message`, then publishes the status document.
    ///
    /// Timers come first: after a suspend, an expired leader lease must be noticed before any message is
    /// handled.
    fn tick(&mut self, message: Option<LoopMessage>) {
        let now = self.context.clock.boot();
        if now >= self.deadline || self.wake_at.is_some_and(|at| now >= at) {
            self.handle_event(Event::Woke);
        }
        match message.filter(|_| self.step_down_reason.is_none()) {
            Some(message) => self.handle_message(message),
            None if self.recovery.wake_at().is_some_and(|at| now >= at) => {
                self.handle_recovery_event(RecoveryEvent::Woke);
            }
            None => {}
        }
        if self.step_down_reason.is_none()
            && !self.is_building_status
            && self.publisher.is_due(self.context.clock.boot(), std::mem::take(&mut self.status_changed))
        {
            self.build_status();
        }
        let stall = self.context.clock.boot().since(now);
        if stall >= MIN_SLEEP {
            debug!(seconds = stall.as_secs_f64(), "the leader loop handled an event");
        }
    }

    /// Builds and publishes the status document. In a large cluster, another thread builds it.
    fn build_status(&mut self) {
        let snapshot = self.reporter.snapshot(&self.context, &self.supervisor, &self.recovery);
        if !snapshot.is_large() {
            return self.publish_status(snapshot.build());
        }
        self.is_building_status = true;
        let sender = self.sender.clone();
        // A blocking task cannot be aborted, so in `tasks` it would delay a handover.
        self.tasks.spawn(async move {
            match spawn_blocking(move || snapshot.build()).await.map_err(JoinError::try_into_panic) {
                Ok(built) => sender.send(LoopMessage::StatusBuilt(Box::new(built))),
                Err(Ok(panic)) => std::panic::resume_unwind(panic),
                // The runtime is shutting down.
                Err(Err(_)) => {}
            }
        });
    }

    fn publish_status(&mut self, mut built: BuiltStatus) {
        self.is_building_status = false;
        let began = built.at;
        self.reporter.complete(&self.context, &mut built);
        self.publisher.publish(built);
        let seconds = self.context.clock.boot().since(began).as_secs_f64();
        debug!(seconds, "the status document was built");
    }

    /// Ends the leadership if a task panicked.
    ///
    /// Without this, the supervisor could wait forever for that task's result. The next leader takes over any
    /// unfinished power-off.
    fn on_task_ended(&mut self, joined: &Result<(), JoinError>) {
        if joined.as_ref().is_err_and(JoinError::is_panic) {
            error!("a task of the leader panicked; the leadership ends and starts again");
            self.step_down_reason = Some(StepDownReason::TaskFailed);
        }
    }

    /// Passes an event to the supervisor and carries out the effects.
    fn handle_event(&mut self, event: Event) {
        for effect in self.supervisor.handle_event(self.context.clock.boot(), event) {
            self.execute(effect);
        }
        self.handle_recovery_event(RecoveryEvent::Woke);
    }

    /// Passes an event to the recovery machine and carries out the effects.
    fn handle_recovery_event(&mut self, event: RecoveryEvent) {
        for effect in self.recovery.handle_event(self.context.clock.boot(), &self.supervisor, event) {
            self.execute_for_recovery(effect);
        }
    }

    fn handle_message(&mut self, message: LoopMessage) {
        match message {
            LoopMessage::PassRead(reading) => self.handle_pass(*reading),
            LoopMessage::WriteEnded(ticket, write, result, audit) => {
                self.status_changed = true;
                self.reporter.on_write_ended(&self.context, &self.supervisor, &write, &result, &audit);
                self.handle_event(Event::Done(ticket, EffectOutcome::Committed(result)));
            }
            LoopMessage::PermitEnded(ticket, result, audit) => {
                self.reporter.on_permit_ended(&self.context, &self.supervisor, &audit, result.is_ok());
                let result = result.map(|permit| {
                    // A bar is sent to the agents, and its permit must reach no BMC.
                    self.permit = Some(permit).filter(|permit| permit.map().is_some());
                    Committed::Done
                });
                self.handle_event(Event::Done(ticket, EffectOutcome::Committed(result)));
            }
            LoopMessage::BmcOpened(ticket, result) => {
                if let Err(failure) = &result
                    && let Some(session) = self.sessions.remove(&ticket)
                {
                    self.reporter.on_bmc_read(&self.context, &self.supervisor, &session.target, Err(failure));
                }
                self.handle_event(Event::Done(ticket, EffectOutcome::Opened(result)));
            }
            LoopMessage::BmcRead(ticket, done, health) => {
                if let Some(session) = self.sessions.get(&ticket) {
                    let result = done.result.as_ref();
                    self.reporter.on_bmc_read(&self.context, &self.supervisor, &session.target, result);
                    if let Ok(reported) = result {
                        report_health(&self.context, &self.supervisor, &session.target, reported, health);
                    }
                }
                self.handle_event(Event::Done(ticket, EffectOutcome::Read(done)));
            }
            LoopMessage::PowerOffEnded(ticket, report, permit) => {
                self.is_sending = false;
                let record = self.supervisor.in_progress().map(|(_, record)| record);
                self.permit = Some(permit).filter(|p| record == Some(p.record()));
                self.handle_power_off(ticket, report);
            }
            LoopMessage::PowerOffNotSent(ticket, report) => self.handle_power_off(ticket, report),
            LoopMessage::AgentsAsked(ticket, round) => {
                self.reporter.on_round(&self.context, round.as_ref().err());
                self.handle_event(Event::Done(ticket, EffectOutcome::Agents(round.ok())));
            }
            LoopMessage::LeaseRenewed(deadline) => {
                self.deadline = self.deadline.max(deadline);
                self.handle_event(Event::Renewed(deadline));
            }
            LoopMessage::LeaseLost => self.handle_event(Event::Lost),
            LoopMessage::Recovery(event) => self.handle_recovery_event(event),
            LoopMessage::StatusBuilt(built) => self.publish_status(*built),
        }
    }

    fn handle_power_off(&mut self, ticket: Ticket, report: SendReport) {
        if let Some(session) = self.sessions.get(&ticket) {
            self.reporter.on_power_off_sent(&self.context, &self.supervisor, &session.target.member, &report);
        }
        self.handle_event(Event::Done(ticket, EffectOutcome::Sent(report)));
    }

    fn handle_pass(&mut self, mut reading: PassReading) {
        if reading.own_host.is_some() && reading.own_host != self.own_host {
            // The state machine must never switch off the worker's own host, and is only given that host when
            // it is created. So step down, and start again with the right host.
            self.own_host = reading.own_host;
            self.step_down_reason = Some(StepDownReason::OwnHostDiscovered);
            return;
        }
        self.status_changed = true;
        self.reporter.on_pass_read(&self.context, &reading);

        if self.supervisor.in_progress().is_none() {
            self.node_keeper.on_pass(self.context.clock.boot(), &reading.pass);
        }
        if let Ok(view) = &reading.pass.view {
            reading.pass.stranded = self.recovery.stranded_members(&self.supervisor, view);
        }
        // Members may be armed although the roster cannot be read, so that never counts as off.
        let (was_off, is_unreadable) = (self.roster.is_none(), reading.roster.is_err());
        if let Ok(roster) = reading.roster {
            self.roster = roster.map(Arc::new);
        }
        let is_switched_on = was_off && self.roster.is_some();
        let view = reading.pass.view.as_ref();
        reading.pass.network_lease = (self.roster.is_some() || is_unreadable).then(|| NetworkLeaseInput {
            plans: view.map(|view| self.recovery.cut_off_plans(&self.supervisor, view)).unwrap_or_default(),
        });
        self.handle_event(Event::Pass(Box::new(reading.pass)));
        if is_switched_on {
            // The next list also reads the instances' networks.
            self.handle_recovery_event(RecoveryEvent::Notified(Notification::Changed));
        }
    }

    /// Closes all BMC sessions, stops all tasks, and releases the leader lease.
    async fn step_down(mut self) -> EndedLeadership {
        let reason = self.step_down_reason.unwrap_or(StepDownReason::Stopped);
        self.sessions.clear();
        self.permit = None;
        if let Some(pass_task) = self.pass_task.take() {
            pass_task.abort();
        }
        let closed = async { while self.session_tasks.join_next().await.is_some() {} };
        let _ = timeout(CLOSE_TIMEOUT, closed).await;
        self.session_tasks.shutdown().await;
        self.tasks.shutdown().await;
        self.context.cluster.clear_member_reports();
        // If a power-off may be in flight, let the lease expire instead of releasing it, so that no other
        // worker acts yet.
        if !self.is_sending && reason.may_resign() {
            let _ = timeout(RESIGN_TIMEOUT, self.lease.resign()).await;
        }
        self.context.metrics.set_leader(None);
        self.context.notices.send(Notice::SteppedDown { reason });
        EndedLeadership { reason, own_host: self.own_host, reporter: self.reporter }
    }
}
