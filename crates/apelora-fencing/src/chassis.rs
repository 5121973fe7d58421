//! Decides what a Redfish system's Off is worth, given the power state of its chassis.
//!
//! On x86 OpenBMC, the system reads Off as soon as the request is accepted. Only the chassis waits for the power
//! to go, which takes up to 30 s, or for ever if the button has no effect. Other makers link chassis that always
//! read On.

use crate::proof::PowerState;
use crate::reason::ReasonCode;

/// What a BMC says about the chassis of a system.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ChassisReading {
    /// The chassis has this power state.
    Power(PowerState),
    /// The system links no chassis, the chassis has no power state, or the BMC map says that there is none.
    Absent,
    /// The chassis could not be read.
    Unreadable,
}

impl ChassisReading {
    /// Whether this chassis could not confirm an Off, or would do so too early. `system` was read with it.
    pub const fn is_faulty(self, system: PowerState) -> bool {
        match self {
            Self::Unreadable | Self::Power(PowerState::Unknown) => true,
            Self::Power(PowerState::Off) => matches!(system, PowerState::On),
            Self::Power(_) | Self::Absent => false,
        }
    }

    /// Whether the chassis is faulty on a BMC that may be OpenBMC, where only the chassis shows that the power is gone.
    pub const fn prevents_proof(self, system: PowerState, firmware: Firmware) -> bool {
        self.is_faulty(system) && !matches!(firmware, Firmware::Other)
    }
}

/// The software of a BMC, according to the name of its manager.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Firmware {
    /// OpenBMC, whose chassis is known to follow the power.
    OpenBmc,
    /// Any other.
    Other,
    /// The manager could not be read, so it may be OpenBMC.
    Unknown,
}

/// The power state of a server, from its system and its chassis.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct JudgedPower {
    /// The power state.
    pub power: PowerState,
    /// Whether it is an Off that the chassis does not confirm. It counts only after `Limits::off_lag`.
    pub is_tentative: bool,
}

/// Combines the power states of a system and its chassis. The chassis matters only if the system reads Off.
///
/// # Errors
/// Fails with [`ReasonCode::ChassisUnreadable`] if the BMC may be OpenBMC and the result depends on what could not
/// be read.
pub const fn judge(
    system: PowerState,
    chassis: ChassisReading,
    firmware: Firmware,
) -> Result<JudgedPower, ReasonCode> {
    let (power, is_tentative) = match (chassis, firmware) {
        _ if !matches!(system, PowerState::Off) => (system, false),
        (ChassisReading::Power(PowerState::Off), _) => (PowerState::Off, false),
        (ChassisReading::Absent, _) | (_, Firmware::Other) => (PowerState::Off, true),
        (ChassisReading::Power(power), Firmware::OpenBmc) if power.is_running() => {
            (PowerState::PoweringOff, false)
        }
        (_, Firmware::OpenBmc | Firmware::Unknown) => return Err(ReasonCode::ChassisUnreadable),
    };
    Ok(JudgedPower { power, is_tentative })
}

#[cfg(test)]
mod tests {
    use super::ChassisReading::{Absent, Power, Unreadable};
    use super::*;
    use crate::proof::PowerState::{Off, On, PoweringOff, Unknown};

    #[test]
    fn a_faulty_chassis_prevents_a_proof_unless_the_firmware_is_known_to_be_another() {
        for (chassis, system, is_faulty) in [
            (Unreadable, On, true),
            (Power(Unknown), On, true),
            (Power(Off), On, true),
            (Power(Off), Off, false),
            (Power(On), Off, false),
            (Absent, On, false),
        ] {
            let firmwares = [Firmware::OpenBmc, Firmware::Unknown, Firmware::Other];
            let prevents = firmwares.map(|firmware| chassis.prevents_proof(system, firmware));
            assert_eq!(prevents, [is_faulty, is_faulty, false], "{chassis:?} with {system:?}");
        }
    }

    #[test]
    fn only_the_chassis_confirms_an_off() {
        let (firm, tentative, running) = (Ok((Off, false)), Ok((Off, true)), Ok((PoweringOff, false)));
        let none = Err(ReasonCode::ChassisUnreadable);
        for (chassis, expected) in [
            (Power(Off), [firm, firm, firm]),
            (Power(On), [running, tentative, none]),
            (Power(PoweringOff), [running, tentative, none]),
            (Power(Unknown), [none, tentative, none]),
            (Unreadable, [none, tentative, none]),
            (Absent, [tentative, tentative, tentative]),
        ] {
            let firmwares = [Firmware::OpenBmc, Firmware::Other, Firmware::Unknown];
            let judged = |system| {
                firmwares
                    .map(|firmware| judge(system, chassis, firmware).map(|it| (it.power, it.is_tentative)))
            };
            assert_eq!(judged(Off), expected, "{chassis:?}");
            assert_eq!(judged(On), [Ok((On, false)); 3], "{chassis:?}");
        }
    }
}
