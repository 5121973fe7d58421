//! Messages from the tasks of a leadership to the leader loop.

use apelora_fencing::event::{BmcError, ReadDone};
use apelora_fencing::proof::{SendPermit, SendReport};
use apelora_fencing::recovery::Permission;
use apelora_fencing::write::{AuditRow, CommitError, Committed, Write};
use apelora_fencing::{BootTime, Incarnation, MemberName, Ticket};
use tokio::sync::{mpsc, oneshot};

use super::pass::PassReading;

/// A message to the leader loop. The `Ticket` in a message identifies the state machine effect to which the
/// message replies.
pub(crate) enum LoopMessage {
    /// The input of a pass was read.
    PassRead(Box<PassReading>),
    /// A database write has finished. The last field holds the audit rows that were written with it.
    WriteEnded(Ticket, Box<Write>, Result<Committed, CommitError>, Vec<AuditRow>),
    /// The write of a power-off permit ended.
    PermitEnded(Ticket, Result<SendPermit, CommitError>, Vec<AuditRow>),
    /// A BMC session was opened, or failed to open.
    BmcOpened(Ticket, Result<(), BmcError>),
    /// An attempt to read identity and power ended.
    BmcRead(Ticket, ReadDone),
    /// The power-off request has finished. This message hands the permit back to the leader loop.
    PowerOffEnded(Ticket, SendReport, SendPermit),
    /// No power-off was sent: there was no valid permit, or the session had ended.
    PowerOffNotSent(Ticket, SendReport),
    /// The leader lease was renewed. The value is its new deadline on the local clock.
    LeaseRenewed(BootTime),
    /// Another worker holds the leader lease.
    LeaseLost,
    /// Asks whether restarts for a fenced member may continue.
    MayRecover {
        /// The fenced member.
        member: MemberName,
        /// The member's incarnation that is proven off.
        incarnation: Incarnation,
        /// Receives the answer.
        reply: oneshot::Sender<Permission>,
    },
}

/// Sends messages to the leader loop.
#[derive(Clone)]
pub(crate) struct LoopSender(mpsc::UnboundedSender<LoopMessage>);

impl LoopSender {
    pub(crate) fn channel() -> (Self, mpsc::UnboundedReceiver<LoopMessage>) {
        let (sender, receiver) = mpsc::unbounded_channel();
        (Self(sender), receiver)
    }

    /// Sends a message, unless the loop has ended.
    ///
    /// The channel needs no bound: tasks send one message per effect, lease renewal or permission request.
    pub(crate) fn send(&self, message: LoopMessage) {
        let _ = self.0.send(message);
    }

    /// Asks whether restarts for a fenced member may continue now. The answer is "not now" if the loop has ended.
    pub(crate) async fn may_recover(&self, member: &MemberName, incarnation: Incarnation) -> Permission {
        let (reply, answer) = oneshot::channel();
        self.send(LoopMessage::MayRecover { member: member.clone(), incarnation, reply });
        answer.await.unwrap_or(Permission::NotNow)
    }
}
