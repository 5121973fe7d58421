//! The chassis behind a simulated BMC. It is judged by the same rule as a real one.

use apelora_fencing::ReasonCode;
use apelora_fencing::chassis::{ChassisReading, Firmware, JudgedPower, judge};
use apelora_fencing::proof::PowerState;

/// How long before the power goes a system may read Off without any excuse, in milliseconds.
pub(crate) const LONGEST_LAG: u64 = 30_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Chassis {
    /// The BMC has only one power state, as with IPMI and MAAS.
    RepeatsSystem,
    /// It reads On until the power is gone, even if the system reads Off early.
    FollowsPower,
    AlwaysOn,
    Absent,
    Unreadable,
}

impl Chassis {
    /// Returns the result of a reading. `is_early` says that the system reads Off ahead of the power.
    pub(crate) fn judge(
        self,
        system: PowerState,
        is_early: bool,
        firmware: Firmware,
    ) -> Result<JudgedPower, ReasonCode> {
        let reading = match self {
            Self::FollowsPower if is_early => ChassisReading::Power(PowerState::On),
            Self::RepeatsSystem | Self::FollowsPower => ChassisReading::Power(system),
            Self::AlwaysOn => ChassisReading::Power(PowerState::On),
            Self::Absent => ChassisReading::Absent,
            Self::Unreadable => ChassisReading::Unreadable,
        };
        judge(system, reading, firmware)
    }

    /// Whether a system that reads Off `lag` milliseconds early may never lead to a false proof.
    pub(crate) fn covers(self, lag: u64, firmware: Firmware) -> bool {
        match self {
            Self::RepeatsSystem => false,
            Self::Absent => lag <= LONGEST_LAG,
            Self::FollowsPower | Self::AlwaysOn | Self::Unreadable => {
                lag <= LONGEST_LAG || firmware != Firmware::Other
            }
        }
    }
}
