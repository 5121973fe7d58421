//! Storage for messages to people.
//!
//! A hold event is written with its hold. The announcer turns events and changes of the verdict into rows
//! of the outbox, and a sender deletes each row after its delivery. The leader's transactions touch none of
//! these tables, so messages cannot delay a power-off.

mod announcer;
pub(crate) mod hold_events;
mod outbox;
pub(crate) mod targets;

pub use announcer::{Announcement, AnnouncerState, QueuedMessage};
pub use hold_events::StoredHoldEvent;
pub use outbox::{AttemptResult, Claim, Delivery, WaitingMessage};
pub use targets::{StoredTarget, TargetSettings};

pub(crate) const TARGETS: &str = "apelora_target";
pub(crate) const OUTBOX: &str = "apelora_outbox";
