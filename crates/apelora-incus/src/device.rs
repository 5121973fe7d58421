//! Devices of an instance, and whether they would work on another server.

use serde::Deserialize;

/// A device of an instance, defined on the instance itself or inherited from a profile.
#[derive(Debug, Clone, PartialEq, Eq)]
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
}

/// How tightly a device binds an instance to its server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ServerBinding {
    /// The device does not prevent a move to another server. For a disk, the caller must still check that its
    /// storage pool is shared.
    Free,
    /// The device works on another server only if that server has the same setup.
    ///
    /// Incus cannot verify the setup, so it moves such an instance with `cluster.evacuate=migrate` but not
    /// with `auto`. Examples: an interface on an unmanaged bridge, a proxy, a TPM, and a Ceph image outside
    /// any pool.
    Loose,
    /// The device exists only on the instance's current host: a host path, or a GPU, USB, PCI or character
    /// device.
    ///
    /// Unknown device types are also classified this way.
    Server,
}

/// Disk sources that Incus generates itself, so they work on any server.
const GENERATED_SOURCES: [&str; 2] = ["cloud-init:config", "agent:config"];

impl Device {
    /// How tightly the device binds its instance to the current server.
    #[must_use]
    pub fn server_binding(&self) -> ServerBinding {
        match self.kind.as_str() {
            "none" => ServerBinding::Free,
            "disk" if self.pool.is_some() => ServerBinding::Free,
            "disk" => match self.source.as_deref() {
                Some(source) if GENERATED_SOURCES.contains(&source) => ServerBinding::Free,
                Some(source) if source.starts_with("ceph:") || source.starts_with("cephfs:") => {
                    ServerBinding::Loose
                }
                _ => ServerBinding::Server,
            },
            "nic" if self.network.is_some() => ServerBinding::Free,
            "nic" | "proxy" | "tpm" => ServerBinding::Loose,
            _ => ServerBinding::Server,
        }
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
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_ties_an_instance_to_its_server() {
        for (json, binding) in [
            (r#"{"type":"disk","path":"/","pool":"local"}"#, ServerBinding::Free),
            (r#"{"type":"disk","path":"/data","pool":"shared","source":"vol"}"#, ServerBinding::Free),
            (r#"{"type":"disk","path":"/data","source":"/srv/data"}"#, ServerBinding::Server),
            (r#"{"type":"disk","path":"/data","pool":"","source":"/srv/data"}"#, ServerBinding::Server),
            (r#"{"type":"disk","path":"/data"}"#, ServerBinding::Server),
            (r#"{"type":"disk","source":"cloud-init:config"}"#, ServerBinding::Free),
            (r#"{"type":"disk","source":"agent:config"}"#, ServerBinding::Free),
            (r#"{"type":"disk","source":"cloud-init:other"}"#, ServerBinding::Server),
            (r#"{"type":"disk","source":"ceph:pool/image"}"#, ServerBinding::Loose),
            (r#"{"type":"disk","source":"cephfs:fs/path"}"#, ServerBinding::Loose),
            (r#"{"type":"nic","network":"ovn1"}"#, ServerBinding::Free),
            (r#"{"type":"nic","nictype":"bridged","parent":"br0"}"#, ServerBinding::Loose),
            (r#"{"type":"proxy","listen":"tcp:0.0.0.0:80"}"#, ServerBinding::Loose),
            (r#"{"type":"tpm"}"#, ServerBinding::Loose),
            (r#"{"type":"none"}"#, ServerBinding::Free),
            (r#"{"type":"gpu"}"#, ServerBinding::Server),
            (r#"{"type":"usb"}"#, ServerBinding::Server),
            (r#"{"type":"pci"}"#, ServerBinding::Server),
            (r#"{"type":"unix-char","source":"/dev/x"}"#, ServerBinding::Server),
            (r#"{"type":"infiniband","network":"x"}"#, ServerBinding::Server),
            (r#"{"type":"Disk","pool":"shared"}"#, ServerBinding::Server),
            (r#"{"type":""}"#, ServerBinding::Server),
        ] {
            let device = serde_json::from_str::<RawDevice>(json).unwrap().into_device("d".to_owned());
            assert_eq!(device.server_binding(), binding, "{json}");
        }
    }
}
