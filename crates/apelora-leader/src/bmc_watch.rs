//! A watch polls the BMC of a silent member that must not be switched off.
//!
//! Two Off readings prove the member off without a power-off request.

use std::sync::Arc;

use apelora_fencing::bmc_map::MapEntry;
use apelora_fencing::proof::{OffOrigin, OffStreak, PowerOffProof, Reading};
use apelora_fencing::{BootTime, Limits, ReasonCode};

/// The state of polling one member's BMC.
#[derive(Clone, Debug)]
pub(crate) struct Watch {
    pub(crate) streak: OffStreak,
    /// When the next reading is due.
    pub(crate) next_read_at: BootTime,
    /// The BMC map entry that this watch uses. If the entry changes, the watch starts over.
    pub(crate) entry: Arc<MapEntry>,
}

impl Watch {
    pub(crate) const fn new(entry: Arc<MapEntry>, now: BootTime) -> Self {
        Self { streak: OffStreak::new(OffOrigin::Watched), next_read_at: now, entry }
    }

    /// Records the result of a reading. Returns a proof once there are two Off readings far enough apart.
    pub(crate) fn on_result(
        &mut self,
        result: &Result<Reading, ReasonCode>,
        now: BootTime,
        limits: &Limits,
    ) -> Option<PowerOffProof> {
        let proof = match result {
            Ok(reading) => self.streak.observe(reading, limits),
            Err(_) => {
                self.streak.interrupt();
                None
            }
        };
        let next = now + limits.recheck_interval;
        self.next_read_at =
            self.streak.second_reading_from(limits).filter(|at| *at > now).map_or(next, |at| at.min(next));
        proof
    }
}
