//! What LXD needs for an instance's groups: it ignores a placement group in a move, and deletes the cluster group.

use std::collections::BTreeSet;
use std::time::Duration;

use apelora_fencing::recovery::InstanceId;
use apelora_fencing::restart_plan::GroupRule;
use apelora_incus::{Client, IncusError, Instance};
use tokio::time::{Instant, sleep};

use crate::background_read::slow_read_deadline;
use crate::restricted::or_hidden;

/// Time limit for writing a cluster group back, with all attempts. The instance's start waits for it.
const WRITE_BACK_TIME: Duration = Duration::from_secs(10);
/// The pause between two such attempts.
const WRITE_BACK_PAUSE: Duration = Duration::from_secs(2);

/// The project and name of each placement group that one of `instances` is in.
pub(crate) fn placement_groups(instances: &[Instance]) -> BTreeSet<(String, String)> {
    let group = |instance: &Instance| {
        Some((instance.project.clone(), instance.config.as_ref()?.placement_group.clone()?))
    };
    instances.iter().filter_map(group).collect()
}

/// Reads the rule of a placement group. That of a hidden group is unknown.
pub(crate) async fn read_rule(client: &Client, project: &str, name: &str) -> Result<GroupRule, IncusError> {
    let settings = or_hidden(client.placement_group(project, name, slow_read_deadline()).await)?;
    Ok(GroupRule::from_settings(&settings.policy, &settings.rigor))
}

/// Gives a moved instance its cluster group back. The error says what to do.
pub(crate) async fn keep_cluster_group(client: &Client, id: &InstanceId, group: &str) -> Result<(), String> {
    let deadline = Instant::now() + WRITE_BACK_TIME;
    while let Err(error) = write_back(client, id, group, deadline).await {
        if matches!(error.code(), Some(400..=499)) || Instant::now() + WRITE_BACK_PAUSE >= deadline {
            return Err(format!(
                "see that the volatile.cluster.group of {id} is still {group}, which could not be set ({error})"
            ));
        }
        sleep(WRITE_BACK_PAUSE).await;
    }
    Ok(())
}

/// Sets `group` on LXD, unless the instance has a cluster group or a placement group: its owner may have set one since.
async fn write_back(
    client: &Client,
    id: &InstanceId,
    group: &str,
    deadline: Instant,
) -> Result<(), IncusError> {
    if !client.server(deadline).await?.is_lxd {
        return Ok(());
    }
    match client.instance(&id.project, &id.name, deadline).await?.config {
        Some(config) if config.cluster_group.is_some() || config.placement_group.is_some() => Ok(()),
        _ => client.set_cluster_group(&id.project, &id.name, group, deadline).await,
    }
}
