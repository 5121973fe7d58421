//! The supported hardware types and their interfaces.
//!
//! This server has no hardware drivers. It only stores nodes for services such as Ironic, so it accepts the
//! same interface names and computes the same defaults. The first name in each list is the default. Source:
//! tests/data/ironic/README.md sections 3.1, 3.2; Ironic's default configuration.

use apelora_store::NodeColumn;

/// A hardware type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Driver {
    pub(crate) name: &'static str,
    /// The hardware type's interfaces, each with the names of its supported implementations.
    pub(crate) interfaces: &'static [Interface],
}

/// An interface of a hardware type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Interface {
    /// The kind of interface, such as `power` or `boot`.
    pub(crate) kind: &'static str,
    pub(crate) column: NodeColumn,
    /// The names of the supported implementations. The first is the default.
    pub(crate) implementations: &'static [&'static str],
}

impl Interface {
    /// Returns the name of the default implementation.
    pub(crate) fn default_name(&self) -> &'static str {
        self.implementations.first().copied().unwrap_or_default()
    }
}

const fn interface(
    kind: &'static str,
    column: NodeColumn,
    implementations: &'static [&'static str],
) -> Interface {
    Interface { kind, column, implementations }
}

use NodeColumn as C;

const FAKE: &[Interface] = &[
    interface("bios", C::BiosInterface, &["fake"]),
    interface("boot", C::BootInterface, &["fake"]),
    interface("console", C::ConsoleInterface, &["fake"]),
    interface("deploy", C::DeployInterface, &["fake"]),
    interface("firmware", C::FirmwareInterface, &["fake"]),
    interface("inspect", C::InspectInterface, &["fake"]),
    interface("management", C::ManagementInterface, &["fake"]),
    interface("network", C::NetworkInterface, &["noop"]),
    interface("power", C::PowerInterface, &["fake"]),
    interface("raid", C::RaidInterface, &["fake"]),
    interface("rescue", C::RescueInterface, &["fake"]),
    interface("storage", C::StorageInterface, &["noop"]),
    interface("vendor", C::VendorInterface, &["fake"]),
];

const NETWORK: &[&str] = &["flat", "noop", "neutron"];
const DEPLOY: &[&str] = &["direct", "ansible", "anaconda", "bootc", "custom-agent", "ramdisk"];
const STORAGE: &[&str] = &["noop", "cinder", "external"];
const RESCUE: &[&str] = &["no-rescue", "agent"];

const REDFISH: &[Interface] = &[
    interface("bios", C::BiosInterface, &["redfish", "no-bios"]),
    interface(
        "boot",
        C::BootInterface,
        &["ipxe", "pxe", "redfish-virtual-media", "redfish-https", "http", "http-ipxe"],
    ),
    interface("console", C::ConsoleInterface, &["no-console", "redfish-graphical"]),
    interface("deploy", C::DeployInterface, DEPLOY),
    interface("firmware", C::FirmwareInterface, &["redfish", "no-firmware"]),
    interface("inspect", C::InspectInterface, &["redfish", "agent", "no-inspect"]),
    interface("management", C::ManagementInterface, &["redfish"]),
    interface("network", C::NetworkInterface, NETWORK),
    interface("power", C::PowerInterface, &["redfish"]),
    interface("raid", C::RaidInterface, &["redfish", "no-raid", "agent"]),
    interface("rescue", C::RescueInterface, RESCUE),
    interface("storage", C::StorageInterface, STORAGE),
    interface("vendor", C::VendorInterface, &["redfish", "no-vendor"]),
];

const IPMI: &[Interface] = &[
    interface("bios", C::BiosInterface, &["no-bios"]),
    interface("boot", C::BootInterface, &["ipxe", "pxe", "http", "http-ipxe"]),
    interface("console", C::ConsoleInterface, &["no-console", "ipmitool-socat", "ipmitool-shellinabox"]),
    interface("deploy", C::DeployInterface, DEPLOY),
    interface("firmware", C::FirmwareInterface, &["no-firmware"]),
    interface("inspect", C::InspectInterface, &["agent", "no-inspect"]),
    interface("management", C::ManagementInterface, &["ipmitool", "intel-ipmitool", "noop"]),
    interface("network", C::NetworkInterface, NETWORK),
    interface("power", C::PowerInterface, &["ipmitool"]),
    interface("raid", C::RaidInterface, &["no-raid", "agent"]),
    interface("rescue", C::RescueInterface, RESCUE),
    interface("storage", C::StorageInterface, STORAGE),
    interface("vendor", C::VendorInterface, &["ipmitool", "no-vendor"]),
];

/// All hardware types, sorted by name.
pub(crate) static DRIVERS: &[Driver] = &[
    Driver { name: "fake-hardware", interfaces: FAKE },
    Driver { name: "ipmi", interfaces: IPMI },
    Driver { name: "redfish", interfaces: REDFISH },
];

/// Finds a hardware type by name.
pub(crate) fn find(name: &str) -> Option<&'static Driver> {
    DRIVERS.iter().find(|d| d.name == name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_type_has_every_interface() {
        for driver in DRIVERS {
            assert_eq!(driver.interfaces.len(), 13, "{}", driver.name);
            for (interface, fake) in driver.interfaces.iter().zip(FAKE) {
                assert_eq!(interface.column, fake.column, "{}", driver.name);
                assert_eq!(interface.column.name(), format!("{}_interface", interface.kind));
                assert!(!interface.implementations.is_empty());
            }
        }
    }
}
