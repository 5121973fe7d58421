//! The cluster's pools, bridges and projects, which decide whether an instance can run on another member.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use apelora_fencing::recovery::{InstanceId, InstanceState, ListedInstance, Listing};
use apelora_fencing::restart_plan::{Evacuate, Instance};
use apelora_incus::{Client, IncusError, InstanceConfig, InstanceList, Pool};
use tokio::time::Instant;

use super::cluster::{ClusterSource as _, IncusCluster};
use crate::iso_volumes::IsoVolumes;
use crate::restricted::or_hidden;
use crate::shared_state::lock;

/// How long the catalog is used before it is read again.
const LIFETIME: Duration = Duration::from_secs(60);
/// Time limit for reading the catalog.
const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// Incus' memory limit for a virtual machine that sets none.
const DEFAULT_VM_MEMORY: u64 = 1 << 30;

pub(super) type SharedCatalog = Mutex<Catalog>;

impl IncusCluster {
    pub(super) async fn list_instances(&self, deadline: Instant) -> Result<Listing, String> {
        let Some(client) = self.client() else { return Err("there is no endpoint".into()) };
        let InstanceList { instances, unnamed } =
            client.instances(deadline).await.map_err(|err| err.to_string())?;
        let mut catalog = lock(&self.catalog).clone();
        if !catalog.is_current(&instances) {
            catalog.refresh(&client, &instances).await;
            lock(&self.catalog).clone_from(&catalog);
        }
        let describe = |instance| catalog.describe(instance, &self.config.shared_pools);
        Ok(Listing { instances: instances.iter().map(describe).collect(), unnamed })
    }

    pub(super) async fn describe_instance(&self, instance: &apelora_incus::Instance) -> ListedInstance {
        let listed = lock(&self.catalog).describe(instance, &self.config.shared_pools);
        let is_unknown = instance.config.is_some() && listed.settings.is_err();
        let Some(client) = self.client().filter(|_| is_unknown) else { return listed };
        let mut catalog = lock(&self.catalog).clone();
        catalog.refresh(&client, std::slice::from_ref(instance)).await;
        catalog.describe(instance, &self.config.shared_pools)
    }
}

/// What the instances' devices refer to.
#[derive(Clone, Debug, Default)]
pub(super) struct Catalog {
    /// When the catalog was last read without an error.
    read_at: Option<Instant>,
    /// The projects, pools, volumes and bridges that the instances referred to at that time.
    covered: BTreeSet<String>,
    /// The pools that instances use. The value is `None` if the worker may not see the pool.
    pools: BTreeMap<String, Option<Pool>>,
    iso_volumes: IsoVolumes,
    remote_drivers: Option<BTreeSet<String>>,
    managed_bridges: Option<BTreeSet<String>>,
    /// The projects that use the custom volumes of the project `default`.
    default_volume_projects: BTreeSet<String>,
    /// Why the latest reading is incomplete.
    problem: Option<String>,
}

impl Catalog {
    /// Whether the catalog is recent, and was read for everything that `instances` refer to.
    pub(super) fn is_current(&self, instances: &[apelora_incus::Instance]) -> bool {
        self.read_at.is_some_and(|at| at.elapsed() < LIFETIME)
            && references(instances).all(|name| self.covered.contains(name))
    }

    /// Reads the catalog again. Whatever cannot be read keeps its earlier value.
    pub(super) async fn refresh(&mut self, client: &Client, instances: &[apelora_incus::Instance]) {
        let deadline = Instant::now() + READ_TIMEOUT;
        let (server, pools, bridges, projects) = tokio::join!(
            client.server(deadline),
            read_pools(client, instances, deadline),
            client.managed_bridges(deadline),
            client.projects(deadline)
        );
        self.problem = None;
        let mut note = |err: IncusError| self.problem = Some(err.to_string());
        if let Ok(server) = server.map_err(&mut note) {
            self.remote_drivers = server.remote_drivers;
        }
        let (pools, failure) = pools;
        failure.into_iter().for_each(&mut note);
        self.pools.extend(pools);
        let pools: Vec<_> = self.pools.values().flatten().collect();
        self.iso_volumes.refresh(client, instances, &pools, deadline).await.unwrap_or_else(&mut note);
        if let Ok(bridges) = or_hidden(bridges).map_err(&mut note) {
            self.managed_bridges = Some(bridges);
        }
        if let Ok(projects) = or_hidden(projects).map_err(&mut note) {
            let sharing = projects.into_iter().filter(|project| project.shares_default_volumes);
            self.default_volume_projects = sharing.map(|project| project.name).collect();
        }
        if self.problem.is_none() {
            self.read_at = Some(Instant::now());
            self.covered = references(instances).map(str::to_owned).collect();
        }
    }

    /// Converts an instance for the recovery machine.
    ///
    /// `attested` names the pools that the operator declares shared. It counts only for pools that the worker
    /// may not see.
    pub(super) fn describe(&self, instance: &apelora_incus::Instance, attested: &[String]) -> ListedInstance {
        // A frozen instance counts as running, because it has its storage open. "Ready" is a running instance
        // that reported itself ready.
        let state = match instance.status.as_str() {
            "Running" | "Ready" | "Frozen" => InstanceState::Running,
            "Stopped" => InstanceState::Stopped,
            _ => InstanceState::Unknown,
        };
        let settings = match &instance.config {
            None => Err(instance.problem.as_deref().unwrap_or_default().into()),
            Some(config) => self.settings(instance, config, state, attested).map(Arc::new).ok_or_else(|| {
                let problem = self.problem.as_deref().unwrap_or("they have not been read yet");
                format!("its pools and networks are unknown: {problem}").into()
            }),
        };
        let id = InstanceId::new(&instance.project, &instance.name);
        ListedInstance { id, member: instance.location.as_str().into(), state, settings }
    }

    /// Returns `None` if the instance refers to something that could not be read.
    fn settings(
        &self,
        instance: &apelora_incus::Instance,
        config: &InstanceConfig,
        state: InstanceState,
        attested: &[String],
    ) -> Option<Instance> {
        let mut shared_storage = config.root_pool().is_some();
        for name in config.pools() {
            shared_storage &= match self.pools.get(name)? {
                Some(pool) => pool.is_shared(self.remote_drivers.as_ref()),
                None => attested.iter().any(|attested| attested == name),
            };
        }
        let no_bridges = BTreeSet::new();
        let names_bridge = config.devices.iter().any(|device| device.bridge.is_some());
        let bridges = if names_bridge { self.managed_bridges.as_ref()? } else { &no_bridges };
        let is_vm = instance.kind == "virtual-machine";
        Some(Instance {
            project: instance.project.clone(),
            name: instance.name.clone(),
            member: instance.location.as_str().into(),
            architecture: config.architecture.clone(),
            is_vm,
            autostart: if config.start_protected { Some(false) } else { config.autostart.as_bool() },
            priority: config.autostart_priority,
            delay: config.autostart_delay,
            was_running: config.was_running() || state == InstanceState::Running,
            is_running: state == InstanceState::Running,
            stateful: config.stateful,
            evacuate: Evacuate::from_setting(config.evacuate.as_deref()),
            group: config.cluster_group.clone(),
            shared_storage,
            volumes: self.exclusive_volumes(&instance.project, config),
            local_device: config.has_local_device(bridges),
            memory: config.memory_bytes().or((is_vm && config.memory.is_none()).then_some(DEFAULT_VM_MEMORY)),
            hugepages: config.hugepages,
            awaits_start: false,
        })
    }

    /// Names the instance's volumes that only the instances of one member may use.
    fn exclusive_volumes(&self, project: &str, config: &InstanceConfig) -> Vec<String> {
        let is_iso = |pool: &str, volume: &str| self.iso_volumes.contains(project, pool, volume);
        let volumes = config.exclusive_volumes(|name| self.pools.get(name)?.as_ref(), is_iso);
        let project = if self.default_volume_projects.contains(project) { "default" } else { project };
        volumes.into_iter().map(|(pool, volume)| format!("{pool}/{project}/{volume}")).collect()
    }
}

/// Returns the names of the projects, pools, block volumes and bridges that `instances` refer to.
fn references(instances: &[apelora_incus::Instance]) -> impl Iterator<Item = &str> {
    let configs = instances.iter().filter_map(|instance| instance.config.as_ref());
    let volumes = configs.clone().flat_map(InstanceConfig::block_volumes).map(|(_, volume)| volume);
    let devices = configs.flat_map(|config| &config.devices);
    let names = devices.flat_map(|device| [&device.pool, &device.bridge]).flatten();
    names.chain(instances.iter().map(|instance| &instance.project)).map(String::as_str).chain(volumes)
}

/// Reads the pools that `instances` use. A pool can be hidden from every project but the instance's own.
///
/// An error for one project leaves out only the pools that no other project shows.
async fn read_pools(
    client: &Client,
    instances: &[apelora_incus::Instance],
    deadline: Instant,
) -> (BTreeMap<String, Option<Pool>>, Option<IncusError>) {
    let (mut pools, mut asked, mut failure) = (BTreeMap::new(), BTreeSet::new(), None);
    for instance in instances {
        for name in instance.config.iter().flat_map(InstanceConfig::pools) {
            for project in ["default", instance.project.as_str()] {
                if pools.entry(name.to_owned()).or_insert(None).is_none() && asked.insert(project) {
                    match or_hidden(client.pools(Some(project), deadline).await) {
                        Ok(visible) => {
                            pools.extend(visible.into_iter().map(|pool| (pool.name.clone(), Some(pool))));
                        }
                        Err(err) => failure = Some(err),
                    }
                }
            }
        }
    }
    pools.retain(|_, pool| pool.is_some() || failure.is_none());
    (pools, failure)
}

#[cfg(test)]
mod tests;
