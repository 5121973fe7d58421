//! Reads what the instances refer to. Each part has a request of its own, so a slow one holds up no other.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::Duration;

use apelora_fencing::MemberName;
use apelora_fencing::restart_plan::GroupRule;
use apelora_incus::{Client, IncusError, Instance, InstanceConfig, Pool, Project};
use apelora_status::layout::{Layout, NicTie, Quorum, Service, sole_holder};
use futures_util::future::{BoxFuture, join_all};

use super::valve_gap::{NetworkKey, deciding_networks};
use super::{Catalog, PoolCatalog};
use crate::background_read::{BackgroundRead, ReadPauses, RequestQueue, slow_read_deadline};
use crate::instance_groups;
use crate::iso_volumes::{AttachedVolume, possible_isos};
use crate::network_lease::pools::lockless_pool;
use crate::restricted::or_hidden;
use crate::shared_state::lock;

/// How long a list of instances waits for the pools and projects, and then for the bridges and volumes.
const PATIENCE: Duration = Duration::from_secs(2);
/// The pause between two readings of the pools or the projects.
const LIST_PAUSE: Duration = Duration::from_secs(60);
/// That pause while the latest reading lacks a pool or a project that an instance names.
const INCOMPLETE_PAUSE: Duration = Duration::from_secs(10);
/// The pauses for a bridge or a volume. Incus loads all instances to describe one, and lets nobody delete or
/// rename one that is in use.
const NAMED_PAUSES: ReadPauses = ReadPauses {
    after_answer: Duration::from_secs(1800),
    after_failure: Duration::from_secs(30),
    after_many_failures: Duration::from_secs(120),
};
/// The pauses for an interface that a member lacks, and that a person was asked to add.
const MISSING_PAUSES: ReadPauses = ReadPauses { after_answer: LIST_PAUSE, ..NAMED_PAUSES };
/// The pauses for a placement group, whose settings can change at any time.
const GROUP_PAUSES: ReadPauses =
    ReadPauses { after_answer: LIST_PAUSE, after_failure: INCOMPLETE_PAUSE, after_many_failures: LIST_PAUSE };
/// How long an answer about a bridge or a volume is kept when no instance names it any more.
const NAMED_LIFETIME: Duration = Duration::from_secs(7200);
/// Maximum number of concurrent requests for bridges, and for volumes.
const CONCURRENT_REQUESTS: usize = 4;

/// Keeps a [`Catalog`] up to date.
#[derive(Default)]
pub(in crate::leadership) struct SharedCatalog(Mutex<CatalogReads>);

#[derive(Default)]
struct CatalogReads {
    pools: BackgroundRead<PoolCatalog>,
    projects: BackgroundRead<Vec<Project>>,
    /// Whether each bridge is managed.
    bridges: NamedReads<String>,
    /// Whether each volume is an ISO volume.
    volumes: NamedReads<AttachedVolume>,
    /// Whether each network sends through the host's kernel.
    networks: NamedReads<NetworkKey>,
    /// The rule of each placement group, by project and name.
    placement_rules: NamedReads<(String, String), GroupRule>,
    /// The ties of the latest list.
    nic_ties: Vec<NicTie>,
    /// Whether each of their parents exists on each member.
    parents: NamedReads<(String, MemberName)>,
    is_lease_on: bool,
    is_lab: bool,
}

impl SharedCatalog {
    pub(in crate::leadership) fn set_lease_on(&self, is_on: bool) {
        lock(&self.0).is_lease_on = is_on;
    }

    pub(super) fn is_lease_on(&self) -> bool {
        lock(&self.0).is_lease_on
    }

    pub(super) fn set_lab(&self, is_lab: bool) {
        lock(&self.0).is_lab = is_lab;
    }

    /// Requests what `instances` need and is unknown or old. Returns the catalog without the slow answers.
    pub(super) async fn refresh(
        &self,
        client: &Client,
        instances: &[Instance],
        attested: &[String],
    ) -> Catalog {
        let lists = {
            let mut reads = lock(&self.0);
            [reads.refresh_pools(client, instances), reads.refresh_projects(client, instances)]
        };
        join_all(lists).await;
        let named = lock(&self.0).refresh_named(client, instances, attested);
        join_all(named).await;
        self.current()
    }

    /// Remembers `ties`, and asks the members for their parents. Returns the futures that wait for first answers.
    pub(super) fn check_parents(
        &self,
        client: &Client,
        ties: Vec<NicTie>,
        members: &[MemberName],
    ) -> Vec<BoxFuture<'static, ()>> {
        let mut reads = lock(&self.0);
        let (found, others) = ties
            .iter()
            .flat_map(|tie| tie.parents_on(members))
            .partition(|key| reads.parents.answer(key) == Some(true));
        for (keys, pauses) in [(found, NAMED_PAUSES), (others, MISSING_PAUSES)] {
            reads.parents.refresh(keys, pauses, |(parent, member)| {
                let client = client.with_own_connection();
                async move { client.has_interface(member.as_str(), &parent, slow_read_deadline()).await }
            });
        }
        reads.nic_ties = ties;
        let unanswered =
            reads.parents.reads.values().filter(|it| it.value().is_none() && it.problem().is_none());
        unanswered.map(|read| read.wait(PATIENCE)).collect()
    }

    /// Returns the weak points that are known so far. `member_at` finds the member that a host is.
    pub(in crate::leadership) fn layout(
        &self,
        members: &[MemberName],
        member_at: impl Fn(&str) -> Option<MemberName>,
    ) -> Layout {
        let reads = lock(&self.0);
        let mut nic_ties = reads.nic_ties.clone();
        for tie in &mut nic_ties {
            tie.compare_parents(members, |key| reads.parents.answer(key));
        }
        let PoolCatalog { services, pools, .. } = reads.pools.value().unwrap_or_default();
        let lockless_pools =
            pools.values().flatten().filter(|_| reads.is_lease_on).filter_map(lockless_pool).collect();
        drop(reads);
        let ovn = services.iter().find(|(service, _)| *service == Service::OvnDatabase);
        let ovn_quorum = ovn.and_then(|(_, hosts)| Quorum::of_hosts(hosts, &member_at));
        let sole = |(service, hosts): (Service, Vec<String>)| {
            Some((service, sole_holder(hosts.iter().map(|host| member_at(host)))?))
        };
        Layout {
            sole_services: services.into_iter().filter_map(sole).collect(),
            nic_ties,
            ovn_quorum,
            incus_quorum: None,
            lockless_pools,
        }
    }

    /// Returns what has been read so far.
    pub(super) fn current(&self) -> Catalog {
        let reads = lock(&self.0);
        let projects = reads.projects.value().unwrap_or_default().into_iter();
        let bridge = |(name, read): (&String, &BackgroundRead<bool>)| {
            Some((name.clone(), read.value().map(Ok).or_else(|| read.problem().map(Err))?))
        };
        let isos = reads.volumes.reads.iter().filter(|(_, read)| read.value() == Some(true));
        Catalog {
            networks: reads.networks.answers_or_default(),
            placement_rules: reads.placement_rules.answers_or_default(),
            is_lab: reads.is_lab,
            storage: reads.pools.value().unwrap_or_default(),
            iso_volumes: isos.map(|(volume, _)| volume.clone()).collect(),
            bridges: reads.bridges.reads.iter().filter_map(bridge).collect(),
            default_profile_projects: projects
                .clone()
                .filter(|p| p.shares_default_profiles)
                .map(|p| p.name)
                .collect(),
            default_volume_projects: projects.filter(|p| p.shares_default_volumes).map(|p| p.name).collect(),
        }
    }
}

impl CatalogReads {
    fn refresh_pools(&mut self, client: &Client, instances: &[Instance]) -> BoxFuture<'static, ()> {
        let mut uses = BTreeSet::new();
        for instance in instances {
            let pools = instance.config.iter().flat_map(InstanceConfig::pools);
            uses.extend(pools.map(|pool| (instance.project.clone(), pool.to_owned())));
        }
        let known = self.pools.value().unwrap_or_default();
        let pause = match known.problem {
            _ if uses.is_subset(&known.uses) => LIST_PAUSE,
            Some(_) => INCOMPLETE_PAUSE,
            None => Duration::ZERO,
        };
        if !uses.is_empty() && self.pools.is_due(ReadPauses::fixed(pause)) {
            let client = client.with_own_connection();
            self.pools.start(async move { Ok(known.updated(&client, uses).await) });
        }
        self.pools.wait(PATIENCE)
    }

    /// The projects say whose volumes and profiles an instance uses. That is clear in the project `default`.
    fn refresh_projects(&mut self, client: &Client, instances: &[Instance]) -> BoxFuture<'static, ()> {
        let may_share =
            |it: &InstanceConfig| it.has_custom_volumes() || it.has_local_device(&BTreeSet::new());
        let users = instances.iter().filter(|i| i.config.as_ref().is_some_and(may_share));
        let needed: BTreeSet<_> = users.map(|i| &i.project).filter(|project| *project != "default").collect();
        let known = self.projects.value().unwrap_or_default();
        let is_complete = needed.iter().all(|name| known.iter().any(|project| project.name == **name));
        let pause = if is_complete { LIST_PAUSE } else { INCOMPLETE_PAUSE };
        let pauses = ReadPauses { after_many_failures: LIST_PAUSE, ..ReadPauses::fixed(pause) };
        if !needed.is_empty() && self.projects.is_due(pauses) {
            let client = client.with_own_connection();
            self.projects.start(async move { or_hidden(client.projects(slow_read_deadline()).await) });
        }
        self.projects.wait(PATIENCE)
    }

    fn refresh_named(
        &mut self,
        client: &Client,
        instances: &[Instance],
        attested: &[String],
    ) -> Vec<BoxFuture<'static, ()>> {
        let storage = self.pools.value().unwrap_or_default();
        let configs = instances.iter().filter_map(|instance| instance.config.as_ref());
        let bridges = configs.flat_map(|config| storage.deciding_bridges(config, attested));
        let mut waits = self.bridges.refresh(bridges.collect(), NAMED_PAUSES, |name| {
            let client = client.with_own_connection();
            async move { or_hidden(client.is_managed_bridge(&name, slow_read_deadline()).await) }
        });
        let volumes = possible_isos(instances, &Vec::from_iter(storage.pools.values().flatten()));
        waits.extend(self.volumes.refresh(volumes, NAMED_PAUSES, |volume| {
            let client = client.with_own_connection();
            async move { volume.is_iso(&client, slow_read_deadline()).await }
        }));
        let networks = if self.is_lease_on { deciding_networks(instances) } else { BTreeSet::new() };
        waits.extend(self.networks.refresh(networks, NAMED_PAUSES, |(project, name)| {
            let client = client.with_own_connection();
            async move { or_hidden(client.network_uses_kernel(&project, &name, slow_read_deadline()).await) }
        }));
        let groups = instance_groups::placement_groups(instances);
        waits.extend(self.placement_rules.refresh(groups, GROUP_PAUSES, |(project, name)| {
            let client = client.with_own_connection();
            async move { instance_groups::read_rule(&client, &project, &name).await }
        }));
        waits
    }
}

/// One answer for each of several bridges, networks, volumes or placement groups.
struct NamedReads<K, V = bool> {
    reads: BTreeMap<K, BackgroundRead<V>>,
    queue: RequestQueue<CONCURRENT_REQUESTS>,
}

impl<K, V> Default for NamedReads<K, V> {
    fn default() -> Self {
        Self { reads: BTreeMap::new(), queue: RequestQueue::default() }
    }
}

impl<K: Clone + Ord, V: Clone + Default + Send + Sync + 'static> NamedReads<K, V> {
    fn answer(&self, key: &K) -> Option<V> {
        self.reads.get(key)?.value()
    }

    /// Returns the answers so far. A name whose requests have all failed gets the default.
    fn answers_or_default(&self) -> BTreeMap<K, V> {
        let answer = |(key, read): (&K, &BackgroundRead<V>)| {
            Some((key.clone(), read.value().or_else(|| read.problem().map(|_| V::default()))?))
        };
        self.reads.iter().filter_map(answer).collect()
    }

    /// Sends the requests that are due. Returns the futures that wait for their answers.
    fn refresh<F>(
        &mut self,
        needed: BTreeSet<K>,
        pauses: ReadPauses,
        request: impl Fn(K) -> F,
    ) -> Vec<BoxFuture<'static, ()>>
    where
        F: Future<Output = Result<V, IncusError>> + Send + 'static,
    {
        self.reads.retain(|_, read| read.age().is_none_or(|age| age < NAMED_LIFETIME));
        let refresh = |name: K| {
            let read = self.reads.entry(name.clone()).or_default();
            if read.is_due(pauses) {
                read.start(self.queue.enqueue(request(name)));
            }
            read.wait(PATIENCE)
        };
        needed.into_iter().map(refresh).collect()
    }
}

impl PoolCatalog {
    /// Reads the pools of `uses`, which are pairs of project and pool. What cannot be read keeps its value.
    async fn updated(mut self, client: &Client, uses: BTreeSet<(String, String)>) -> Self {
        let (server, (pools, failure)) =
            tokio::join!(client.server(slow_read_deadline()), read_pools(client, &uses));
        self.problem = failure.as_ref().or(server.as_ref().err()).map(ToString::to_string);
        if let Ok(server) = server {
            self.remote_drivers = server.remote_drivers;
            self.is_lxd = server.is_lxd;
            self.services = vec![
                (Service::OvnDatabase, server.ovn_databases),
                (Service::LinstorController, server.linstor_controllers),
            ];
            // Otherwise the reading is repeated soon, because LXD has its own rule for volumes.
            self.uses.extend(uses.into_iter().filter(|(_, pool)| pools.contains_key(pool)));
        }
        if failure.is_none() {
            // A pool that is not listed any more may have been deleted.
            self.pools.values_mut().flatten().for_each(|pool| pool.config = None);
        }
        self.pools.extend(pools);
        let has_linstor = self.pools.values().flatten().any(|pool| pool.driver == "linstor");
        self.services.retain(|(service, _)| has_linstor || *service != Service::LinstorController);
        self
    }
}

/// Reads the pools of `uses`. A pool can be hidden from every project but the instance's own.
///
/// An error for one project leaves out only the pools that no other project shows.
async fn read_pools(
    client: &Client,
    uses: &BTreeSet<(String, String)>,
) -> (BTreeMap<String, Option<Pool>>, Option<IncusError>) {
    let (mut pools, mut asked, mut failure) = (BTreeMap::new(), BTreeSet::new(), None);
    let deadline = slow_read_deadline();
    for (project, name) in uses {
        for project in ["default", project.as_str()] {
            if pools.entry(name.clone()).or_insert(None).is_none() && asked.insert(project) {
                match or_hidden(client.pools(Some(project), deadline).await) {
                    Ok(visible) => {
                        pools.extend(visible.into_iter().map(|pool| (pool.name.clone(), Some(pool))));
                    }
                    Err(err) => failure = Some(err),
                }
            }
        }
    }
    pools.retain(|_, pool| pool.is_some() || failure.is_none());
    (pools, failure)
}
