//! Finds the custom volumes that tie instances together.

use std::collections::{BTreeMap, BTreeSet};

use apelora_fencing::recovery::InstanceId;
use apelora_incus::{Client, IncusError, Instance, Project};

use crate::background_read::slow_read_deadline;
use crate::iso_volumes::{AttachedVolume, possible_isos};
use crate::restricted::or_hidden;

/// Names the volumes of each of `instances` that only one member may use. Equal names are the same volume.
///
/// An unknown project is assumed to share the volumes of the default project.
pub(crate) async fn read(
    client: &Client,
    is_lxd: bool,
    projects: &[Project],
    instances: &[Instance],
) -> Result<BTreeMap<InstanceId, Vec<String>>, IncusError> {
    let users = || {
        instances.iter().filter_map(|it| Some((it, it.config.as_ref().filter(|it| it.has_custom_volumes())?)))
    };
    let mut pools = BTreeMap::new();
    // A project sees only the pools that it may use.
    for project in users().map(|(instance, _)| &instance.project).collect::<BTreeSet<_>>() {
        let visible = or_hidden(client.pools(Some(project), slow_read_deadline()).await)?;
        pools.extend(visible.into_iter().map(|pool| (pool.name.clone(), pool)));
    }
    let mut isos = BTreeSet::new();
    for volume in possible_isos(instances, &Vec::from_iter(pools.values())) {
        if volume.is_iso(client, slow_read_deadline()).await? {
            isos.insert(volume);
        }
    }
    let mut volumes = BTreeMap::new();
    for (Instance { project, name, .. }, config) in users() {
        let is_iso = |pool: &str, volume: &str| isos.contains(&AttachedVolume::new(project, pool, volume));
        let has_own_volumes = projects.iter().any(|it| it.name == *project && !it.shares_default_volumes);
        let owner = if has_own_volumes { project } else { "default" };
        let exclusive = config.exclusive_volumes(is_lxd, |pool| pools.get(pool), is_iso);
        let names = exclusive.into_iter().map(|(pool, volume)| format!("{owner}/{pool}/{volume}"));
        volumes.insert(InstanceId::new(project, name), names.collect());
    }
    Ok(volumes)
}
