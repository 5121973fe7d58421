//! Finds the instances that only unmanaged NICs tie to their members, and the profile that would free them.

use std::collections::{BTreeMap, BTreeSet};

use apelora_fencing::restart_plan::Evacuate;
use apelora_incus::{Device, Instance, InstanceConfig};
use apelora_status::layout::NicTie;
use apelora_status::text::instance_label;

use super::{Catalog, autostart};

/// The project and name of a profile.
type Profile = (String, String);

/// An instance that devices tie to its member, because its owner has not chosen with `cluster.evacuate`.
struct Tied<'a> {
    instance: &'a Instance,
    config: &'a InstanceConfig,
    devices: Vec<&'a Device>,
    /// The profiles that could set `cluster.evacuate`. There are none if `auto` is set, which may override them.
    profiles: Vec<Profile>,
}

impl Tied<'_> {
    fn has_only_nics(&self) -> bool {
        self.devices.iter().all(|device| device.is_virtual_nic())
    }

    /// Whether it needs anything of its host besides the parents that are checked for `tie`.
    fn needs_more_than(&self, tie: &NicTie) -> bool {
        let is_checked =
            |nic: &&Device| nic.parent.is_none() || tie.nics.iter().any(|(_, it)| *it == nic.parent);
        !self.has_only_nics() || !self.devices.iter().all(is_checked)
    }
}

impl Catalog {
    /// The result does not say yet which members have the parents.
    pub(super) fn nic_ties(&self, instances: &[Instance], attested: &[String]) -> Vec<NicTie> {
        let managed = self.bridges.iter().filter(|(_, it)| **it == Ok(true)).map(|(name, _)| name.clone());
        let managed = managed.collect();
        let tied: Vec<_> = instances.iter().filter_map(|instance| self.tied(instance, &managed)).collect();
        let unsuited: BTreeSet<_> =
            tied.iter().filter(|it| !it.has_only_nics()).flat_map(|it| &it.profiles).collect();
        let is_movable = |it: &&Tied<'_>| {
            it.has_only_nics()
                && autostart(it.config) != Some(false)
                && self.storage.is_shared(it.config, attested) == Some(true)
                && self.managed_bridges(it.config, attested).is_ok()
        };
        let mut ties = BTreeMap::new();
        for it in tied.iter().filter(is_movable) {
            let profile = it.profiles.iter().min_by_key(|profile| unsuited.contains(profile));
            let profile = profile.filter(|_| it.devices.iter().all(|nic| !nic.is_own));
            let tie = ties
                .entry(profile)
                .or_insert_with(|| NicTie { profile: profile.cloned(), ..NicTie::default() });
            tie.instances.insert((it.instance.project.clone(), it.instance.name.clone()));
            tie.nics.extend(it.devices.iter().map(|nic| (nic.name.clone(), nic.parent.clone())));
        }
        for (profile, tie) in &mut ties {
            let Some(profile) = profile else { continue };
            let needy = tied.iter().filter(|it| it.needs_more_than(tie)).map(|it| it.instance);
            let stopping = instances
                .iter()
                .filter(|it| it.config.as_ref().is_some_and(|it| evacuate(it) == Evacuate::Stop));
            let others = needy.chain(stopping).filter(|it| self.deciding_profiles(it).contains(profile));
            tie.must_stay = others.map(|it| instance_label(&it.project, &it.name)).collect();
            tie.has_unread = instances.iter().any(|instance| instance.config.is_none());
        }
        ties.into_values().collect()
    }

    fn tied<'a>(&self, instance: &'a Instance, managed_bridges: &BTreeSet<String>) -> Option<Tied<'a>> {
        let config = instance.config.as_ref()?;
        let devices: Vec<_> = config.devices.iter().filter(|it| !it.can_migrate(managed_bridges)).collect();
        if devices.is_empty() || evacuate(config) != Evacuate::Auto {
            return None;
        }
        let profiles = if config.evacuate.is_none() { self.deciding_profiles(instance) } else { Vec::new() };
        Some(Tied { instance, config, devices, profiles })
    }

    /// The profiles in which a new `cluster.evacuate` may change the instance's. A later profile overrides an earlier one.
    fn deciding_profiles(&self, instance: &Instance) -> Vec<Profile> {
        let Some(config) = instance.config.as_ref().filter(|it| !it.has_own_evacuate) else {
            return Vec::new();
        };
        let project = if self.default_profile_projects.contains(&instance.project) {
            "default"
        } else {
            &instance.project
        };
        let profiles = config.profiles.iter().skip(config.evacuate.is_some().into());
        profiles.map(|name| (project.to_owned(), name.clone())).collect()
    }
}

fn evacuate(config: &InstanceConfig) -> Evacuate {
    Evacuate::from_setting(config.evacuate.as_deref())
}
