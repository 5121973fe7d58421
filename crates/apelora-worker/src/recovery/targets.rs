//! Chooses target members for restarts, from cached inventories and member capacities.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use apelora_fencing::cluster_view::{ClusterView, ListedStatus};
use apelora_fencing::recovery::RecoveryRow;
use apelora_fencing::restart_plan::{self, Instance, MemberCapacity, RestartPlan};
use apelora_fencing::{BootTime, MemberName};
use apelora_incus::{Client, Member};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};
use tracing::debug;

use super::context::PassSnapshot;
use super::probes::InstanceName;
use crate::leadership::{WorkerContext, timed_read};
use crate::shared_state::lock;

/// Maximum age of the cached inventory and capacities while nothing has to be restarted.
const CACHE_LIFETIME: Duration = Duration::from_secs(30);
/// Time limit for reading the stored inventory.
const INVENTORY_TIMEOUT: Duration = Duration::from_secs(5);
/// Time limit for reading the member list.
const MEMBERS_TIMEOUT: Duration = Duration::from_secs(5);
/// Time limit for asking one member for its free memory. Members that do not answer are the last choice as
/// restart targets.
const MEMORY_TIMEOUT: Duration = Duration::from_secs(3);
/// Time limit for asking all members for their free memory.
const ALL_MEMORY_TIMEOUT: Duration = Duration::from_secs(20);
/// Time limit for reading which nodes are in maintenance.
const MAINTENANCE_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of concurrent requests for the members' free memory.
const CONCURRENT_REQUESTS: usize = 8;

/// Plans restarts. Caches the stored inventory and the capacity of each member.
#[derive(Default)]
pub(super) struct TargetPlanner {
    inventory: Option<(BootTime, Inventory)>,
    capacities: Option<(BootTime, Vec<MemberCapacity>)>,
}

/// The stored instances, indexed by name and by member.
#[derive(Default)]
struct Inventory {
    by_name: BTreeMap<InstanceName, Instance>,
    /// The instances of each member, in start order.
    by_member: BTreeMap<MemberName, Vec<Instance>>,
}

impl Inventory {
    fn new(mut instances: Vec<Instance>) -> Self {
        let mut inventory = Self::default();
        restart_plan::sort(&mut instances);
        for instance in instances {
            let name = (instance.project.clone(), instance.name.clone());
            inventory.by_member.entry(instance.member.clone()).or_default().push(instance.clone());
            inventory.by_name.insert(name, instance);
        }
        inventory
    }
}

impl TargetPlanner {
    /// Refreshes the cached inventory and capacities if they are stale. Returns whether both are now fresh
    /// enough for planning.
    ///
    /// Data read before `since` is stale, even if it is younger than the usual lifetime.
    pub(super) async fn refresh(
        &mut self,
        context: &WorkerContext,
        snapshot: &PassSnapshot,
        since: Option<BootTime>,
    ) -> bool {
        let now = context.clock.boot();
        let is_stale =
            |at: BootTime| now.since(at) >= CACHE_LIFETIME || since.is_some_and(|since| at < since);
        // A new leader may not have stored the inventory yet, so an empty one is reread in every pass.
        if self.inventory.as_ref().is_none_or(|(at, all)| all.by_name.is_empty() || is_stale(*at)) {
            match timed_read(INVENTORY_TIMEOUT, context.database.inventory()).await {
                Ok(instances) => self.inventory = Some((now, Inventory::new(instances))),
                Err(problem) => debug!(problem, "the stored inventory could not be read"),
            }
        }
        if let Some(view) = &snapshot.view
            && self.capacities.as_ref().is_none_or(|(at, _)| is_stale(*at))
        {
            match read_capacities(context, view).await {
                Ok(capacities) => self.capacities = Some((now, capacities)),
                Err(problem) => debug!(problem, "the capacity of the members could not be read"),
            }
        }
        let is_recent = |at: Option<BootTime>| at.is_some_and(|at| since.is_none_or(|since| at >= since));
        is_recent(self.inventory.as_ref().map(|(at, _)| *at))
            && is_recent(self.capacities.as_ref().map(|(at, _)| *at))
    }

    /// Returns an instance as it was when its member was last healthy.
    fn instance(&self, name: &InstanceName) -> Option<&Instance> {
        self.inventory.as_ref()?.1.by_name.get(name)
    }

    /// Returns a copy of a cached instance, replacing its possibly outdated location with `member`.
    pub(super) fn instance_at(&self, name: &InstanceName, member: &MemberName) -> Option<Instance> {
        Some(Instance { member: member.clone(), ..self.instance(name)?.clone() })
    }

    /// Returns a member's instances from the cached inventory, in start order.
    pub(super) fn instances_on(&self, member: &MemberName) -> &[Instance] {
        let instances = self.inventory.as_ref().and_then(|(_, all)| all.by_member.get(member));
        instances.map_or(&[], Vec::as_slice)
    }

    /// Plans the restart of `instances` as if the member `fenced` were proven off. The plan reserves capacity
    /// for the restarts in `unfinished`.
    pub(super) fn plan(
        &self,
        snapshot: &PassSnapshot,
        instances: &[Instance],
        fenced: &MemberName,
        unfinished: &[RecoveryRow],
    ) -> Vec<RestartPlan> {
        let mut all_fenced: BTreeSet<_> = snapshot.fenced.keys().cloned().collect();
        all_fenced.insert(fenced.clone());
        let all_fenced: Vec<_> = all_fenced.into_iter().collect();
        restart_plan::plan(instances, &all_fenced, &self.free_capacities(snapshot, unfinished))
    }

    /// Whether an instance may be moved to `member` now, as far as is known.
    pub(super) fn is_usable(&self, snapshot: &PassSnapshot, member: &MemberName) -> bool {
        let mut capacities = self.capacities.iter().flat_map(|(_, capacities)| capacities);
        let is_up = !snapshot.fenced.contains_key(member) && snapshot.is_online(member);
        let capacity = capacities.find(|capacity| capacity.member == *member);
        is_up && capacity.is_some_and(|capacity| capacity.online && !capacity.in_maintenance)
    }

    /// Returns each member's free capacity, after reserving room for unfinished restarts.
    fn free_capacities(&self, snapshot: &PassSnapshot, unfinished: &[RecoveryRow]) -> Vec<MemberCapacity> {
        let mut capacities = self.capacities.as_ref().map(|(_, all)| all.clone()).unwrap_or_default();
        for capacity in &mut capacities {
            capacity.online &= snapshot.is_online(&capacity.member);
            capacity.instances = self.instances_on(&capacity.member).len();
            for row in unfinished.iter().filter(|row| row.target.as_ref() == Some(&capacity.member)) {
                let instance = self.instance(&(row.project.clone(), row.instance.clone()));
                let memory = instance.and_then(|instance| instance.memory).unwrap_or(0);
                capacity.free_memory = capacity.free_memory.map(|free| free.saturating_sub(memory));
                capacity.instances += 1;
            }
        }
        capacities
    }
}

/// Reads each member's capacity from the cluster, leaving the field `instances` at 0.
///
/// This fetches a fresh member list. A member counts as online only if both that list and `view` (from the
/// latest pass) show it Online.
async fn read_capacities(context: &WorkerContext, view: &ClusterView) -> Result<Vec<MemberCapacity>, String> {
    let client = context.cluster.client().ok_or("there is no endpoint of the cluster")?;
    let listed = client.members(Instant::now() + MEMBERS_TIMEOUT).await.map_err(|err| err.to_string())?;
    let is_online = |member: &Member| {
        let pass_status = view.status(&member.name.as_str().into());
        member.status == ListedStatus::Online.as_str() && pass_status == Some(&ListedStatus::Online)
    };
    let online: BTreeSet<MemberName> =
        listed.iter().filter(|m| is_online(m)).map(|m| m.name.as_str().into()).collect();
    let in_maintenance = timeout(MAINTENANCE_TIMEOUT, context.database.in_maintenance(&online)).await;
    let in_maintenance = in_maintenance.map_err(|_| "the nodes could not be read in time")??;
    let candidates = online.iter().filter(|member| !in_maintenance.contains(*member)).cloned().collect();
    let free_memory = read_free_memory(&client, candidates).await;
    let capacity = |member: Member| {
        let name = MemberName::from(member.name.as_str());
        MemberCapacity {
            online: online.contains(&name),
            in_maintenance: in_maintenance.contains(&name),
            architectures: supported_architectures(member.architecture),
            free_memory: free_memory.get(&name).copied(),
            instances: 0,
            member: name,
        }
    };
    Ok(listed.into_iter().map(capacity).collect())
}

/// Returns the instance architectures that a server can run. A 64-bit x86 server also runs 32-bit instances.
fn supported_architectures(native: String) -> Vec<String> {
    if native == "x86_64" { vec![native, "i686".to_owned()] } else { vec![native] }
}

/// Returns the free memory of each member that answers in time, in bytes.
async fn read_free_memory(client: &Client, members: Vec<MemberName>) -> BTreeMap<MemberName, u64> {
    let tasks = members.len().min(CONCURRENT_REQUESTS);
    let queue = Arc::new(Mutex::new(members.into_iter()));
    let mut requests = JoinSet::new();
    for _ in 0..tasks {
        let (client, queue) = (client.with_own_connection(), Arc::clone(&queue));
        requests.spawn(async move {
            let next = || lock(&queue).next();
            let mut found = Vec::new();
            while let Some(member) = next() {
                if let Ok(memory) = client.memory(member.as_str(), Instant::now() + MEMORY_TIMEOUT).await {
                    found.push((member, memory.total.saturating_sub(memory.used)));
                }
            }
            found
        });
    }
    let mut free_memory = BTreeMap::new();
    let all = async {
        while let Some(found) = requests.join_next().await {
            free_memory.extend(found.into_iter().flatten());
        }
    };
    let _ = timeout(ALL_MEMORY_TIMEOUT, all).await;
    free_memory
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_64_bit_server_runs_32_bit_instances() {
        assert_eq!(supported_architectures("x86_64".into()), ["x86_64", "i686"]);
        assert_eq!(supported_architectures("aarch64".into()), ["aarch64"]);
    }
}
