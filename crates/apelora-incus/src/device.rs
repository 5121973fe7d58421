//! Devices of an instance, and whether they would work on another server.

use std::collections::BTreeSet;

use serde::Deserialize;

/// A device of an instance, defined on the instance itself or inherited from a profile.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Device {
    /// The device's name in the instance.
    pub name: String,
    /// The device's type as reported by Incus: `disk`, `nic`, `gpu`, `usb`, `pci` …
    pub kind: String,
    /// The storage pool, if the device is a disk backed by a storage volume.
    pub pool: Option<String>,
    /// The source of a disk, such as a volume name or a host path.
    pub source: Option<String>,
    /// The mount point of a disk. `/` is the root disk.
    pub path: Option<String>,
    /// The managed network of a network interface.
    pub network: Option<String>,
    /// The host's interface that a network interface is attached to.
    pub parent: Option<String>,
    /// Whether the instance defines it itself. Otherwise a profile does.
    pub is_own: bool,
    /// Whether the device has the setting `attached`. Among custom volumes, only ISO volumes may have it.
    pub ejectable: bool,
    /// The `nictype` of a network interface. One that names a `network` needs none.
    pub nic_type: Option<String>,
    /// Whether a network interface has an `acceleration`, which hands its traffic to the hardware.
    pub is_accelerated: bool,
}

/// The way by which a device sends or writes to the outside.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DevicePath<'a> {
    /// There is none but the network stack of the host's kernel.
    Kernel,
    /// The driver of this storage pool.
    Pool(&'a str),
    /// This managed network, in the instance's project.
    Network(&'a str),
    /// This bridge of the host.
    Bridge(&'a str),
    /// It may bypass the network stack, as passed-through hardware or a path on the host can.
    Unknown,
}

/// Disk sources that Incus generates itself, so they work on any server.
const GENERATED_SOURCES: [&str; 4] = ["cloud-init:config", "agent:config", "tmpfs:", "tmpfs-overlay:"];

impl Device {
    /// The `parent` of a network interface with `nictype=bridged`.
    pub(crate) fn bridge(&self) -> Option<&str> {
        self.parent.as_deref().filter(|_| self.nic_type.as_deref() == Some("bridged"))
    }

    /// Whether it is a network interface that takes no hardware, and so works on any host that has its parent.
    #[must_use]
    pub fn is_virtual_nic(&self) -> bool {
        self.kind == "nic"
            && matches!(self.nic_type.as_deref(), Some("bridged" | "macvlan" | "ipvlan" | "routed" | "p2p"))
    }

    /// The way by which the device sends or writes to the outside.
    #[must_use]
    pub fn outward_path(&self) -> DevicePath<'_> {
        match self.kind.as_str() {
            "none" | "tpm" | "proxy" => DevicePath::Kernel,
            "disk" => match (self.pool.as_deref(), self.source.as_deref()) {
                (Some(pool), _) => DevicePath::Pool(pool),
                (None, Some(source)) if GENERATED_SOURCES.contains(&source) => DevicePath::Kernel,
                (None, _) => DevicePath::Unknown,
            },
            "nic" if !self.is_accelerated => match (self.network.as_deref(), self.nic_type.as_deref()) {
                (Some(network), _) => DevicePath::Network(network),
                (None, Some("macvlan" | "routed" | "p2p")) => DevicePath::Kernel,
                (None, _) => self.bridge().map_or(DevicePath::Unknown, DevicePath::Bridge),
            },
            _ => DevicePath::Unknown,
        }
    }

    /// Whether Incus moves the device under `cluster.evacuate=auto`, provided that its pool is shared.
    ///
    /// Source: `tests/data/incus/README.md` section 3.
    #[must_use]
    pub fn can_migrate(&self, managed_bridges: &BTreeSet<String>) -> bool {
        match self.kind.as_str() {
            "none" | "tpm" => true,
            "disk" => {
                self.pool.is_some()
                    || self.source.as_deref().is_some_and(|source| GENERATED_SOURCES.contains(&source))
            }
            "nic" => {
                self.network.is_some() || self.bridge().is_some_and(|bridge| managed_bridges.contains(bridge))
            }
            _ => false,
        }
    }

    /// The pool and name of the custom volume that this disk attaches. `source` may add a path in the volume.
    pub(crate) fn custom_volume(&self) -> Option<(&str, &str)> {
        if self.kind != "disk" || self.path.as_deref() == Some("/") {
            return None;
        }
        Some((self.pool.as_deref()?, self.source.as_deref()?.split('/').next()?))
    }
}

#[derive(Deserialize)]
pub(crate) struct RawDevice {
    #[serde(rename = "type")]
    kind: String,
    pool: Option<String>,
    source: Option<String>,
    path: Option<String>,
    network: Option<String>,
    nictype: Option<String>,
    parent: Option<String>,
    attached: Option<String>,
    acceleration: Option<String>,
}

impl RawDevice {
    pub(crate) fn into_device(self, name: String) -> Device {
        let non_empty = |value: Option<String>| value.filter(|text| !text.is_empty());
        Device {
            name,
            kind: self.kind,
            pool: non_empty(self.pool),
            source: non_empty(self.source),
            path: non_empty(self.path),
            network: non_empty(self.network),
            parent: non_empty(self.parent),
            is_own: false,
            ejectable: non_empty(self.attached).is_some(),
            nic_type: non_empty(self.nictype),
            is_accelerated: non_empty(self.acceleration).is_some_and(|mode| mode != "none"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_known_devices_have_a_known_way_out() {
        use DevicePath::{Bridge, Kernel, Network, Pool, Unknown};
        for (json, path) in [
            (r#"{"type":"disk","path":"/","pool":"rbd"}"#, Pool("rbd")),
            (r#"{"type":"disk","source":"cloud-init:config"}"#, Kernel),
            (r#"{"type":"disk","path":"/data","source":"/srv/data"}"#, Unknown),
            (r#"{"type":"disk","source":"ceph:pool/image"}"#, Unknown),
            (r#"{"type":"nic","network":"lan"}"#, Network("lan")),
            (r#"{"type":"nic","network":"lan","acceleration":"none"}"#, Network("lan")),
            (r#"{"type":"nic","network":"lan","acceleration":"vdpa"}"#, Unknown),
            (r#"{"type":"nic","nictype":"bridged","parent":"br0"}"#, Bridge("br0")),
            (r#"{"type":"nic","nictype":"bridged"}"#, Unknown),
            (r#"{"type":"nic","nictype":"macvlan","parent":"eth0"}"#, Kernel),
            (r#"{"type":"nic","nictype":"ipvlan","parent":"eth0"}"#, Unknown),
            (r#"{"type":"nic","nictype":"routed"}"#, Kernel),
            (r#"{"type":"nic","nictype":"p2p"}"#, Kernel),
            (r#"{"type":"nic","nictype":"physical","parent":"eth1"}"#, Unknown),
            (r#"{"type":"nic","nictype":"sriov","parent":"eth1"}"#, Unknown),
            (r#"{"type":"infiniband","nictype":"routed"}"#, Unknown),
            (r#"{"type":"proxy"}"#, Kernel),
            (r#"{"type":"tpm"}"#, Kernel),
            (r#"{"type":"none"}"#, Kernel),
            (r#"{"type":"pci"}"#, Unknown),
            (r#"{"type":"gpu"}"#, Unknown),
            (r#"{"type":"usb"}"#, Unknown),
            (r#"{"type":"unix-block"}"#, Unknown),
            (r#"{"type":"new"}"#, Unknown),
        ] {
            let device = serde_json::from_str::<RawDevice>(json).unwrap().into_device("d".to_owned());
            assert_eq!(device.outward_path(), path, "{json}");
        }
    }

    #[test]
    fn what_ties_an_instance_to_its_server() {
        for (json, migrates) in [
            (r#"{"type":"disk","path":"/","pool":"local"}"#, true),
            (r#"{"type":"disk","path":"/data","pool":"shared","source":"vol"}"#, true),
            (r#"{"type":"disk","path":"/data","source":"/srv/data"}"#, false),
            (r#"{"type":"disk","path":"/data","pool":"","source":"/srv/data"}"#, false),
            (r#"{"type":"disk","path":"/data"}"#, false),
            (r#"{"type":"disk","source":"cloud-init:config"}"#, true),
            (r#"{"type":"disk","source":"agent:config"}"#, true),
            (r#"{"type":"disk","source":"cloud-init:other"}"#, false),
            (r#"{"type":"disk","source":"ceph:pool/image"}"#, false),
            (r#"{"type":"disk","source":"cephfs:fs/path"}"#, false),
            (r#"{"type":"nic","network":"ovn1"}"#, true),
            (r#"{"type":"nic","nictype":"bridged","parent":"br0"}"#, false),
            (r#"{"type":"proxy","listen":"tcp:0.0.0.0:80"}"#, false),
            (r#"{"type":"tpm"}"#, true),
            (r#"{"type":"disk","source":"tmpfs:","path":"/tmp"}"#, true),
            (r#"{"type":"disk","source":"tmpfs-overlay:","path":"/tmp"}"#, true),
            (r#"{"type":"disk","pool":"fs","source":"data","path":"/data"}"#, true),
            (r#"{"type":"nic","nictype":"bridged","parent":"incusbr0"}"#, true),
            (r#"{"type":"nic","nictype":"macvlan","parent":"incusbr0"}"#, false),
            (r#"{"type":"nic","nictype":"routed"}"#, false),
            (r#"{"type":"none"}"#, true),
            (r#"{"type":"gpu"}"#, false),
            (r#"{"type":"usb"}"#, false),
            (r#"{"type":"pci"}"#, false),
            (r#"{"type":"unix-char","source":"/dev/net/tun"}"#, false),
            (r#"{"type":"infiniband","network":"x"}"#, false),
            (r#"{"type":"Disk","pool":"shared"}"#, false),
            (r#"{"type":""}"#, false),
        ] {
            let device = serde_json::from_str::<RawDevice>(json).unwrap().into_device("d".to_owned());
            assert_eq!(device.can_migrate(&["incusbr0".to_owned()].into()), migrates, "{json}");
        }
    }
}
