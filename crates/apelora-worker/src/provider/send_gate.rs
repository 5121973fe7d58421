//! The last check of the permit before a power-off leaves the worker, and the outcome of the request.

use std::time::Duration;

use apelora_fencing::proof::{SendAnswer, SendPermit};
use apelora_fencing::{BootTime, Clock, ReasonCode};
use tokio::time::Instant;

/// The outcome of a provider's power-off request.
pub(super) struct SendOutcome {
    pub(super) answer: SendAnswer,
    /// The pause that the BMC asks for.
    pub(super) retry_after: Option<Duration>,
    pub(super) detail: String,
}

impl SendOutcome {
    pub(super) const fn new(answer: SendAnswer, detail: String) -> Self {
        Self { answer, retry_after: None, detail }
    }

    pub(super) const fn not_sent(reason: ReasonCode) -> Self {
        Self::new(SendAnswer::NotSent(reason), String::new())
    }
}

/// Checks the permit directly before a power-off is sent.
pub(super) struct SendGate<'a> {
    pub(super) permit: &'a SendPermit,
    pub(super) clock: &'a dyn Clock,
    /// When the permit was last checked. This is the earliest time at which the first byte can have been
    /// sent.
    pub(super) checked_at: Option<BootTime>,
}

impl SendGate<'_> {
    /// Whether the power-off may be sent now.
    pub(super) fn is_open(&mut self) -> bool {
        let now = self.clock.boot();
        self.checked_at = Some(now);
        self.permit.allows(now)
    }

    /// Returns the latest time for sending the power-off; `None` if the permit has expired.
    pub(super) fn closes_at(&mut self) -> Option<Instant> {
        // Read tokio's clock before the boot clock, so that a stall between the two can only make the
        // deadline earlier.
        let now = Instant::now();
        if !self.is_open() {
            return None;
        }
        let remaining = self.permit.until().since(self.checked_at?);
        // Subtract 1 ns, because the permit's deadline is exclusive.
        Some(now + remaining.saturating_sub(Duration::from_nanos(1)))
    }
}
