//! Reads what each member can take: its free memory, its maintenance state and Incus' scheduling rules.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::Duration;

use apelora_fencing::MemberName;
use apelora_fencing::cluster_view::ListedStatus;
use apelora_fencing::restart_plan::{Capacity, FreeMemory, MemberCapacity, Scheduler};
use apelora_incus::{Client, IncusError, Member};
use futures_util::future::join_all;
use tokio::time::Instant;

use super::incus::NO_ENDPOINT;
use crate::background_read::{BackgroundRead, ReadPauses, RequestQueue, slow_read_deadline};
use crate::leadership::{WorkerContext, timed_read};
use crate::shared_state::lock;

/// Time limit for reading the member list, the projects, or which nodes are in maintenance.
const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a reading waits for the members' free memory. For a slower member, its previous answer counts.
///
/// Members without an answer are the last choice as restart targets.
const MEMORY_PATIENCE: Duration = Duration::from_secs(3);
/// Maximum number of concurrent requests for the members' free memory.
const CONCURRENT_REQUESTS: usize = 16;

pub(super) async fn read(context: &WorkerContext, memory: &MemoryReads) -> Result<Capacity, String> {
    let client = context.cluster.client().ok_or(NO_ENDPOINT)?;
    let listed = client.members(Instant::now() + READ_TIMEOUT).await.map_err(|err| err.to_string())?;
    let name = |member: &Member| MemberName::from(member.name.as_str());
    let in_maintenance =
        timed_read(READ_TIMEOUT, context.database.in_maintenance(&listed.iter().map(name).collect())).await?;
    let alive = listed.iter().filter(|member| ListedStatus::from_name(&member.status).is_alive()).map(name);
    let candidates = alive.filter(|member| !in_maintenance.contains(member)).collect();
    let (free, projects) =
        tokio::join!(memory.read(&client, candidates), client.projects(Instant::now() + READ_TIMEOUT));
    // Without the projects, Incus still refuses a forbidden target, and the next one is tried.
    let project_groups =
        projects.into_iter().flatten().filter_map(|project| Some((project.name, project.allowed_groups?)));
    let capacity = |member: &Member| MemberCapacity {
        member: name(member),
        in_maintenance: in_maintenance.contains(&name(member)),
        architectures: member.supported_architectures(),
        groups: member.groups.clone(),
        scheduler: Scheduler::from_setting(member.scheduler.as_deref()),
        free: free.get(&name(member)).copied(),
        health: context.hardware_health.get(&name(member)),
    };
    Ok(Capacity { members: listed.iter().map(capacity).collect(), project_groups: project_groups.collect() })
}

/// The requests for the members' free memory. They outlast the reading that sent them.
#[derive(Default)]
pub(crate) struct MemoryReads {
    members: Mutex<BTreeMap<MemberName, BackgroundRead<FreeMemory>>>,
    queue: RequestQueue<CONCURRENT_REQUESTS>,
}

impl MemoryReads {
    /// Asks the members for their free memory, and returns their latest answers.
    async fn read(&self, client: &Client, members: BTreeSet<MemberName>) -> BTreeMap<MemberName, FreeMemory> {
        lock(&self.members).retain(|member, _| members.contains(member));
        let request = |member: MemberName| {
            let mut reads = lock(&self.members);
            let read = reads.entry(member.clone()).or_default();
            if read.is_due(ReadPauses::fixed(Duration::ZERO)) {
                read.start(self.queue.enqueue(free_memory(client.with_own_connection(), member)));
            }
            read.wait(MEMORY_PATIENCE)
        };
        let answers: Vec<_> = members.into_iter().map(request).collect();
        join_all(answers).await;
        let reads = lock(&self.members);
        reads.iter().filter_map(|(member, read)| Some((member.clone(), read.confirmed_value()?))).collect()
    }
}

async fn free_memory(client: Client, member: MemberName) -> Result<FreeMemory, IncusError> {
    let memory = client.memory(member.as_str(), slow_read_deadline()).await?;
    let ordinary = memory.total.saturating_sub(memory.used);
    Ok(FreeMemory { ordinary, hugepages: memory.hugepages_total.saturating_sub(memory.hugepages_used) })
}
