//! Parses MAAS's description of a machine, and checks whether MAAS can fence that machine.

use serde::Deserialize;

use crate::MaasError;

/// The only accepted MAAS power type. With other types, MAAS can report a running server as off:
///
/// * `redfish`: a starting server counts as off, and MAAS skips the power-off. No wait is sure to outlast
///   a start.
/// * `virsh`: a paused virtual machine counts as off.
/// * A PDU: a server counts as off even if only one of its two power supplies is cut.
///
/// With `openbmc`, the power-off only asks the operating system to shut down. With `ipmi`, MAAS reports `off`
/// only if the BMC does, and passes every power-off on.
const POWER_TYPE: &str = "ipmi";

/// The value of `NODE_TYPE.MACHINE` in MAAS. The other node types are devices and MAAS's own controllers.
const MACHINE: u8 = 0;

/// The machine fields that this crate uses. MAAS got `hardware_uuid` from the machine's operating system
/// during commissioning.
#[derive(Deserialize)]
pub(crate) struct Machine {
    system_id: String,
    hardware_uuid: Option<String>,
    power_type: Option<String>,
    node_type: u8,
    locked: bool,
    owner: Option<String>,
    /// Whether the machine is a DPU, which cannot be switched off. MAAS reports this since version 3.7.
    #[serde(default)]
    is_dpu: bool,
}

/// The MAAS user to whom the API key belongs.
#[derive(Deserialize)]
pub(crate) struct User {
    username: String,
    is_superuser: bool,
    /// False if an external service authenticates the user. That service may also decide the user's rights.
    is_local: Option<bool>,
}

/// Why MAAS cannot switch a machine off, or cannot say whether it is off.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Unusable {
    /// The machine is not controlled over IPMI. The variant holds its power type.
    #[error(
        "its power type in MAAS is `{0}`: only `ipmi` is accepted, because with others MAAS can report running servers \
         as off; change the power type in MAAS, or put the BMC itself into the map"
    )]
    PowerType(String),
    /// The machine is locked in MAAS.
    #[error(
        "it is locked in MAAS, which therefore refuses to power it off: unlock it there, or put the BMC itself into the map"
    )]
    Locked,
    /// The system id belongs to a MAAS device, a rack or region controller, or a DPU.
    #[error("it is not a machine but a device, a controller or a DPU: correct the system id")]
    NotAMachine,
}

impl Machine {
    /// Returns why it is unknown whether `user` may switch the machine off; `None` if the user may.
    ///
    /// The API does not show the rights that RBAC, or the groups of MAAS 3.8, give on a resource pool.
    pub(crate) fn doubt_about(&self, user: &User) -> Option<String> {
        match &self.owner {
            _ if user.is_superuser => None,
            Some(owner) if *owner != user.username => Some(format!(
                "the machine belongs to the MAAS user `{owner}`: use a key of that user, or of an administrator of its pool"
            )),
            _ if user.is_local == Some(false) => Some(
                "the key's user is external: with RBAC, it needs the right to deploy in the machine's pool"
                    .to_owned(),
            ),
            // Any user may switch off a machine that has no owner.
            _ => None,
        }
    }

    /// Checks that the machine has the id `system_id` and can be switched off. Returns its hardware UUID.
    pub(crate) fn check(self, system_id: &str) -> Result<Option<String>, MaasError> {
        if self.system_id != system_id {
            return Err(MaasError::OtherMachine);
        }
        if self.node_type != MACHINE || self.is_dpu {
            return Err(Unusable::NotAMachine.into());
        }
        let power_type = self.power_type.unwrap_or_default();
        if power_type != POWER_TYPE {
            return Err(Unusable::PowerType(power_type).into());
        }
        if self.locked {
            return Err(Unusable::Locked.into());
        }
        Ok(self.hardware_uuid.map(with_hyphens).filter(|uuid| !uuid.is_empty()))
    }
}

/// Inserts the hyphens into a UUID if they are missing. Some firmware omits them.
fn with_hyphens(uuid: String) -> String {
    if uuid.len() != 32 || !uuid.bytes().all(|b| b.is_ascii_hexdigit()) {
        return uuid;
    }
    [&uuid[..8], &uuid[8..12], &uuid[12..16], &uuid[16..20], &uuid[20..]].join("-")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_uuid_without_hyphens_gets_them() {
        let uuid = "5d1c0f6e-3b7a-4c02-9a41-0c4de99a1b27";
        for text in [uuid.to_owned(), uuid.replace('-', "")] {
            assert_eq!(with_hyphens(text), uuid);
        }
        for text in ["", "Not Settable", "é5d1c0f6e3b7a4c029a410c4de99a1b"] {
            assert_eq!(with_hyphens(text.to_owned()), text);
        }
    }
}
