//! Messages that the leader's background tasks send to the leader loop.

use apelora_fencing::proof::{SendPermit, SendReport};
use apelora_fencing::restart_plan::Health;
use apelora_fencing::write::{AuditRow, CommitError, Committed, Write};
use apelora_fencing::{BootTime, Ticket};
use apelora_leader::event::{BmcError, ReadDone};
use apelora_leader::recovery::RecoveryEvent;
use apelora_lease::Round;
use tokio::sync::mpsc;

use super::pass::PassReading;
use super::status_snapshot::BuiltStatus;

/// A message to the leader loop.
///
/// If the message is the result of one of the supervisor's effects, its `Ticket` identifies that effect.
pub(crate) enum LoopMessage {
    /// The input of a pass was read.
    PassRead(Box<PassReading>),
    /// A database write has finished. The last field holds the audit rows that were written with it.
    WriteEnded(Ticket, Box<Write>, Result<Committed, CommitError>, Vec<AuditRow>),
    /// An attempt to store a power-off permit has finished.
    PermitEnded(Ticket, Result<SendPermit, CommitError>, Vec<AuditRow>),
    /// A BMC session was opened, or failed to open.
    BmcOpened(Ticket, Result<(), BmcError>),
    /// An attempt to read identity and power ended. The last field is the health in that reading.
    BmcRead(Ticket, ReadDone, Option<Health>),
    /// The power-off request has finished. This message hands the permit back to the leader loop.
    PowerOffEnded(Ticket, SendReport, SendPermit),
    /// No power-off was sent: there was no valid permit, or the session had ended.
    PowerOffNotSent(Ticket, SendReport),
    /// A round with the agents of the network lease has ended, or could not be sent.
    AgentsAsked(Ticket, Result<Round, String>),
    /// The leader lease was renewed. The value is its new deadline on the local clock.
    LeaseRenewed(BootTime),
    /// Another worker holds the leader lease.
    LeaseLost,
    /// Input for the recovery machine: the result of an effect, or a report from the cluster's event stream.
    Recovery(RecoveryEvent),
    /// Another thread has built the status document.
    StatusBuilt(Box<BuiltStatus>),
}

/// Sends messages to the leader loop.
#[derive(Clone)]
pub(crate) struct LoopSender(mpsc::UnboundedSender<LoopMessage>);

impl LoopSender {
    pub(crate) fn channel() -> (Self, mpsc::UnboundedReceiver<LoopMessage>) {
        let (sender, receiver) = mpsc::unbounded_channel();
        (Self(sender), receiver)
    }

    /// Sends a message, unless the leader loop has ended.
    ///
    /// An unbounded channel is safe here: each effect or lease renewal sends only one message, and the cluster's
    /// events are combined.
    pub(crate) fn send(&self, message: LoopMessage) {
        let _ = self.0.send(message);
    }
}
