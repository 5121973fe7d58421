//! Tells ISO volumes from block volumes. Their devices look the same, but only block volumes tie instances together.

use std::collections::{BTreeMap, BTreeSet};

use apelora_incus::{Client, IncusError, Instance, InstanceConfig, Pool};
use tokio::time::Instant;

use crate::restricted::or_hidden;

/// A custom volume, as an instance of `project` names it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct AttachedVolume {
    project: String,
    pool: String,
    name: String,
}

impl AttachedVolume {
    pub(crate) fn new(project: &str, pool: &str, name: &str) -> Self {
        Self { project: project.to_owned(), pool: pool.to_owned(), name: name.to_owned() }
    }

    /// Asks Incus, which loads all instances to answer. A hidden volume counts as a block volume.
    pub(crate) async fn is_iso(&self, client: &Client, deadline: Instant) -> Result<bool, IncusError> {
        or_hidden(client.is_iso_volume(&self.project, &self.pool, &self.name, deadline).await)
    }
}

/// Returns the volumes that tie several of `instances` together, unless they are ISO volumes.
pub(crate) fn possible_isos(instances: &[Instance], pools: &[&Pool]) -> BTreeSet<AttachedVolume> {
    let binds =
        |name: &str| pools.iter().any(|pool| pool.name == name && pool.binds_block_volumes_to_one_member());
    // Projects can share their volumes, so the users of a name are counted across all projects.
    let mut users = BTreeMap::<_, Vec<_>>::new();
    for instance in instances {
        let volumes = instance.config.iter().flat_map(InstanceConfig::block_volumes);
        for (pool, name) in volumes.filter(|(pool, _)| binds(pool)) {
            users.entry((pool, name)).or_default().push(AttachedVolume::new(&instance.project, pool, name));
        }
    }
    users.into_values().filter(|users| users.len() > 1).flatten().collect()
}
