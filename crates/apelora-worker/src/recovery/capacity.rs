//! Reads what each member can take: its free memory, its maintenance state and Incus' scheduling rules.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use apelora_fencing::MemberName;
use apelora_fencing::cluster_view::ListedStatus;
use apelora_fencing::restart_plan::{Capacity, FreeMemory, MemberCapacity, Scheduler};
use apelora_incus::{Client, Member};
use futures_util::{StreamExt as _, stream};
use tokio::time::Instant;

use super::incus::NO_ENDPOINT;
use crate::leadership::{WorkerContext, timed_read};

/// Time limit for reading the member list, the projects, or which nodes are in maintenance.
const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// Time limit for asking one member for its free memory. Members that do not answer are the last choice as
/// restart targets.
const MEMORY_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum number of concurrent requests for the members' free memory.
const CONCURRENT_REQUESTS: usize = 16;

pub(super) async fn read(context: &WorkerContext) -> Result<Capacity, String> {
    let client = context.cluster.client().ok_or(NO_ENDPOINT)?;
    let listed = client.members(Instant::now() + READ_TIMEOUT).await.map_err(|err| err.to_string())?;
    let name = |member: &Member| MemberName::from(member.name.as_str());
    let in_maintenance =
        timed_read(READ_TIMEOUT, context.database.in_maintenance(&listed.iter().map(name).collect())).await?;
    let alive = listed.iter().filter(|member| ListedStatus::from_name(&member.status).is_alive()).map(name);
    let candidates = alive.filter(|member| !in_maintenance.contains(member)).collect();
    let (free, projects) =
        tokio::join!(free_memory(&client, candidates), client.projects(Instant::now() + READ_TIMEOUT));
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

/// Returns the free memory of each member that answers in time.
async fn free_memory(client: &Client, members: BTreeSet<MemberName>) -> BTreeMap<MemberName, FreeMemory> {
    let read = |member: MemberName| async move {
        let memory = client.memory(member.as_str(), Instant::now() + MEMORY_TIMEOUT).await.ok()?;
        let ordinary = memory.total.saturating_sub(memory.used);
        let hugepages = memory.hugepages_total.saturating_sub(memory.hugepages_used);
        Some((member, FreeMemory { ordinary, hugepages }))
    };
    let answers: Vec<_> =
        stream::iter(members).map(read).buffer_unordered(CONCURRENT_REQUESTS).collect().await;
    answers.into_iter().flatten().collect()
}
