//! The leader's BMC sessions.
//!
//! Each session is a task that connects, reads the power state, and may send one power-off.

use std::sync::Arc;
use std::time::Duration;

use apelora_fencing::proof::{Reading, SendAnswer, SendPermit, SendReport};
use apelora_fencing::{ReasonCode, Ticket};
use apelora_leader::event::{BmcError, ReadDone, Target};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout, timeout_at};

use super::bmc::BmcSession;
use super::context::WorkerContext;
use super::messages::{LoopMessage, LoopSender};
use crate::metrics::BmcOperation;
use crate::provider::transient_error;

/// How long a BMC client may overrun its deadline before it is cancelled.
const DEADLINE_SLACK: Duration = Duration::from_secs(1);
/// Time limit for closing a session.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(3);

/// A command to a session task, with its deadline.
pub(super) enum SessionCommand {
    /// Read the server's hardware UUID and power state from the BMC.
    Read(Instant),
    /// Send the power-off. The reading must be the latest one of this session.
    PowerOff(Box<(SendPermit, Reading)>, Instant),
}

/// The leader loop's handle to a session task. Dropping it ends the session at once.
pub(super) struct SessionHandle {
    pub(super) target: Target,
    commands: mpsc::UnboundedSender<SessionCommand>,
    _cancel: oneshot::Sender<()>,
}

impl SessionHandle {
    /// Returns the handle, and the task that runs the session.
    pub(super) fn new(
        context: Arc<WorkerContext>,
        ticket: Ticket,
        target: Target,
        deadline: Instant,
        leader_loop: LoopSender,
    ) -> (Self, impl Future<Output = ()> + Send) {
        let (commands, receiver) = mpsc::unbounded_channel();
        let (cancel, cancelled) = oneshot::channel();
        let handle = Self { target: target.clone(), commands, _cancel: cancel };
        let task = SessionTask { context, ticket, target, leader_loop };
        (handle, task.run(deadline, receiver, cancelled))
    }

    /// Queues a command. If the session has ended, drops the command and returns `false`.
    #[must_use]
    pub(super) fn send(&self, command: SessionCommand) -> bool {
        self.commands.send(command).is_ok()
    }
}

struct SessionTask {
    context: Arc<WorkerContext>,
    ticket: Ticket,
    target: Target,
    leader_loop: LoopSender,
}

impl SessionTask {
    /// Runs the session until its handle is dropped.
    async fn run(
        self,
        deadline: Instant,
        mut commands: mpsc::UnboundedReceiver<SessionCommand>,
        mut cancelled: oneshot::Receiver<()>,
    ) {
        let opened = tokio::select! {
            biased;
            _ = &mut cancelled => return,
            opened = self.open(deadline) => opened,
        };
        let mut session = match opened {
            Ok(session) => session,
            Err(error) => return self.leader_loop.send(LoopMessage::BmcOpened(self.ticket, Err(error))),
        };
        self.leader_loop.send(LoopMessage::BmcOpened(self.ticket, Ok(())));
        loop {
            let command = tokio::select! {
                biased;
                _ = &mut cancelled => break,
                command = commands.recv() => command,
            };
            let Some(command) = command else { break };
            let result = tokio::select! {
                biased;
                _ = &mut cancelled => break,
                result = self.execute(&mut *session, command) => result,
            };
            self.leader_loop.send(result);
        }
        let _ = timeout(CLOSE_TIMEOUT, session.close()).await;
    }

    async fn open(&self, deadline: Instant) -> Result<Box<dyn BmcSession>, BmcError> {
        let began = self.context.clock.boot();
        let opening = self.context.bmcs.open(self.ticket, &self.target, deadline);
        let opened =
            timeout_at(deadline + DEADLINE_SLACK, opening).await.unwrap_or_else(|_| Err(deadline_error()));
        if let Ok(session) = &opened {
            self.context.metrics.set_certificate_expiry(&self.target.member, session.certificate_expiry());
        }
        let failure = opened.as_ref().err().map(|error| error.reason);
        self.record_request(BmcOperation::Open, failure, self.context.clock.boot().since(began));
        opened
    }

    async fn execute(&self, session: &mut dyn BmcSession, command: SessionCommand) -> LoopMessage {
        match command {
            SessionCommand::Read(deadline) => self.read(session, deadline).await,
            SessionCommand::PowerOff(permit_and_reading, deadline) => {
                let (permit, reading) = *permit_and_reading;
                self.power_off(session, permit, reading, deadline).await
            }
        }
    }

    async fn read(&self, session: &mut dyn BmcSession, deadline: Instant) -> LoopMessage {
        let began = self.context.clock.boot();
        let read = timeout_at(deadline + session.overtime() + DEADLINE_SLACK, session.read(deadline)).await;
        let result = read.unwrap_or_else(|_| Err(deadline_error()));
        let ended = self.context.clock.boot();
        let failure = result.as_ref().err().map(|error| error.reason);
        self.record_request(BmcOperation::Read, failure, ended.since(began));
        LoopMessage::BmcRead(self.ticket, ReadDone { began, ended, result }, session.health())
    }

    async fn power_off(
        &self,
        session: &mut dyn BmcSession,
        permit: SendPermit,
        reading: Reading,
        deadline: Instant,
    ) -> LoopMessage {
        let clock = &*self.context.clock;
        let began = clock.boot();
        let sending = session.power_off(&permit, &reading, clock, deadline);
        let report = match timeout_at(deadline + DEADLINE_SLACK, sending).await {
            Ok(report) => report,
            // The request may have been sent before it was cancelled.
            Err(_) => {
                let (answer, detail) = (SendAnswer::Unanswered, deadline_error().detail);
                SendReport { began, ended: clock.boot(), answer, retry_after: None, detail }
            }
        };
        let failure = match report.answer {
            SendAnswer::Accepted | SendAnswer::Declined => None,
            SendAnswer::Rejected(reason) | SendAnswer::NotSent(reason) => Some(reason),
            SendAnswer::Unanswered => Some(ReasonCode::Deadline),
        };
        self.record_request(BmcOperation::PowerOff, failure, report.ended.since(report.began));
        LoopMessage::PowerOffEnded(self.ticket, report, permit)
    }

    fn record_request(&self, operation: BmcOperation, failure: Option<ReasonCode>, duration: Duration) {
        self.context.metrics.record_bmc_request(self.target.entry.provider(), operation, failure, duration);
    }
}

fn deadline_error() -> BmcError {
    transient_error(ReasonCode::Deadline, "the BMC client exceeded its deadline")
}
