//! How long a worker waits for the other systems while nothing is wrong with them.

use std::ops::Range;

/// The ranges from which the delays are drawn, in milliseconds.
#[derive(Clone, Debug)]
pub(crate) struct Delays {
    pub(crate) pass: Range<u64>,
    pub(crate) database: Range<u64>,
    pub(crate) bmc_open: Range<u64>,
    pub(crate) bmc_read: Range<u64>,
    pub(crate) bmc_send: Range<u64>,
    /// A request of the recovery machine that changes no instance.
    pub(crate) request: Range<u64>,
    /// A move or a start.
    pub(crate) operation: Range<u64>,
}

impl Delays {
    /// A site with real hardware.
    pub(crate) const HARDWARE: Self = Self {
        pass: 20..800,
        database: 5..200,
        bmc_open: 50..1_000,
        bmc_read: 20..600,
        bmc_send: 20..1_500,
        request: 10..300,
        operation: 100..2_000,
    };

    /// The site of `apelora-lab`, where a request takes milliseconds, a move 0.1 s and a start 0.3 s.
    pub(crate) const LAB: Self = Self {
        pass: 5..100,
        database: 2..30,
        bmc_open: 5..50,
        bmc_read: 2..30,
        bmc_send: 2..50,
        request: 2..30,
        operation: 100..350,
    };
}
