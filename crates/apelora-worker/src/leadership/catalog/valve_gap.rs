//! Finds out whether a closed valve of the network lease stops an instance.

use std::collections::BTreeSet;

use apelora_fencing::network_lease::ValveGap;
use apelora_incus::{Device, DevicePath, InstanceConfig, Pool};

use super::Catalog;

/// A network, as a pair of the project that looks it up and its name.
pub(super) type NetworkKey = (String, String);

/// The network that decides about a device of an instance in `project`, if one does.
fn deciding_network(project: &str, device: &Device) -> Option<NetworkKey> {
    match device.outward_path() {
        DevicePath::Network(name) => Some((project.to_owned(), name.to_owned())),
        DevicePath::Bridge(name) => Some(("default".to_owned(), name.to_owned())),
        DevicePath::Kernel | DevicePath::Pool(_) | DevicePath::Unknown => None,
    }
}

/// The networks that the instances' gaps depend on.
pub(super) fn deciding_networks(instances: &[apelora_incus::Instance]) -> BTreeSet<NetworkKey> {
    let mut networks = BTreeSet::new();
    for instance in instances {
        let devices = instance.config.iter().flat_map(|config| &config.devices);
        networks.extend(devices.filter_map(|device| deciding_network(&instance.project, device)));
    }
    networks
}

impl Catalog {
    /// Why a closed valve may not stop an instance of `project`.
    ///
    /// A lab forgives [`ValveGap::Storage`], so every other gap outranks it.
    pub(super) fn valve_gap(&self, project: &str, config: &InstanceConfig) -> Option<ValveGap> {
        let is_ceph =
            |name: &str| self.storage.pools.get(name).and_then(Option::as_ref).is_some_and(Pool::is_ceph);
        let gap = |device: &Device| match (device.outward_path(), deciding_network(project, device)) {
            (DevicePath::Kernel, _) => None,
            (DevicePath::Pool(name), _) => (!is_ceph(name)).then_some(ValveGap::Storage),
            (_, Some(network)) => match self.networks.get(&network) {
                Some(uses_kernel) => (!uses_kernel).then_some(ValveGap::Device),
                None => Some(ValveGap::Unread),
            },
            (_, None) => Some(ValveGap::Device),
        };
        let mut gaps: Vec<_> = config.devices.iter().filter_map(gap).collect();
        gaps.extend((config.has_raw_config && !self.is_lab).then_some(ValveGap::Device));
        gaps.extend(config.root_pool().is_none().then_some(ValveGap::Storage));
        [ValveGap::Device, ValveGap::Unread, ValveGap::Storage].into_iter().find(|gap| gaps.contains(gap))
    }
}
