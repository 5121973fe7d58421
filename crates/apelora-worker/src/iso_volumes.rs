//! Tells ISO volumes from block volumes. Their devices look the same, but only block volumes tie instances together.

use std::collections::{BTreeMap, BTreeSet};

use apelora_incus::{Client, IncusError, Instance, InstanceConfig, Pool};
use tokio::time::Instant;

use crate::restricted::or_hidden;

/// The names of the ISO volumes, by project and pool.
#[derive(Clone, Debug, Default)]
pub(crate) struct IsoVolumes(BTreeMap<(String, String), BTreeSet<String>>);

impl IsoVolumes {
    /// Reads the pools in which a volume of `instances` ties them together unless it is an ISO volume.
    ///
    /// A pool that cannot be read keeps its earlier names. Without any, its volumes count as block volumes:
    /// their instances then go to one member, where each of them can start.
    pub(crate) async fn refresh(
        &mut self,
        client: &Client,
        instances: &[Instance],
        pools: &[&Pool],
        deadline: Instant,
    ) -> Result<(), IncusError> {
        let binds = |name: &str| {
            pools.iter().any(|pool| pool.name == name && pool.binds_block_volumes_to_one_member())
        };
        let mut wanted = BTreeSet::new();
        for instance in instances {
            let volumes = instance.config.iter().flat_map(InstanceConfig::block_volumes);
            wanted.extend(
                volumes.filter(|(pool, _)| binds(pool)).map(|(pool, _)| (instance.project.as_str(), pool)),
            );
        }
        let mut result = Ok(());
        for (project, pool) in wanted {
            match or_hidden(client.iso_volumes(project, pool, deadline).await) {
                Ok(names) => drop(self.0.insert((project.to_owned(), pool.to_owned()), names)),
                Err(error) => result = Err(error),
            }
        }
        result
    }

    pub(crate) fn contains(&self, project: &str, pool: &str, volume: &str) -> bool {
        self.0.get(&(project.to_owned(), pool.to_owned())).is_some_and(|names| names.contains(volume))
    }
}
