//! `apelora node maintenance`: the command `set`, and what the other commands share.

use std::collections::HashSet;

use apelora_client::api::{MaintenanceEntry, Member};
use apelora_client::{Client, ClientError};
use apelora_maintenance::entry_types::POWER_LOCK;
use serde_json::json;

use super::{api_client, maintenance_add, maintenance_bulk, maintenance_list, maintenance_remove};
use crate::cli::{MaintenanceCommand, MaintenanceSetArgs, NodeFilterArgs};
use crate::command_error::CommandError;
use crate::config::EnvVars;
use crate::output::{Format, print_message};
use crate::printable::printable;

pub(super) fn run(command: MaintenanceCommand, environment: EnvVars) -> Result<(), CommandError> {
    match command {
        MaintenanceCommand::Set(args) => set(args, environment),
        MaintenanceCommand::Unset(args) => maintenance_remove::unset(args, environment),
        MaintenanceCommand::Add(args) => maintenance_add::run(args, environment),
        MaintenanceCommand::List(args) => maintenance_list::run(args, environment),
        MaintenanceCommand::Remove(args) => maintenance_remove::run(args, environment),
    }
}

fn set(args: MaintenanceSetArgs, environment: EnvVars) -> Result<(), CommandError> {
    let (client, format) = api_client::create(args.common, environment)?;
    let MaintenanceSetArgs { node, reason, .. } = args;
    let node = super::node::ident(&client, node)?;
    api_client::block_on(client.set_maintenance(&node, reason.as_deref()))?;
    let json = json!({"node": node, "maintenance": true, "reason": reason});
    api_client::print_result(format, &format!("Node {node} is out of service."), &json)?;
    warn_if_not_power_locked(&client, &[node], format);
    Ok(())
}

/// Reads a node's active entries, followed by its planned windows if the server has such.
pub(super) async fn entries_and_windows(
    client: &Client,
    node: &str,
) -> Result<Vec<MaintenanceEntry>, ClientError> {
    // In this order, a window that starts in between is read twice instead of never.
    let mut planned =
        if client.has_maintenance_1_1().await? { client.planned_windows(node).await? } else { Vec::new() };
    let mut entries = client.entries(node).await?;
    planned.retain(|window| entries.iter().all(|entry| entry.uuid != window.uuid));
    entries.append(&mut planned);
    Ok(entries)
}

/// Turns the failure of a read that only improves a command's output into `None`.
///
/// A plain Ironic has no entries, and a policy may allow a change but not the list. Failures that the change
/// would meet too are kept.
pub(super) fn if_readable<T>(read: Result<T, ClientError>) -> Result<Option<T>, ClientError> {
    match read {
        Err(ClientError::Version { .. } | ClientError::Answer(_)) => Ok(None),
        Err(error) if maintenance_bulk::concerns_one_node(&error) => Ok(None),
        other => other.map(Some),
    }
}

/// Warns if any of `nodes` is a cluster member without a power lock. Other entries do not prevent a
/// power-off.
pub(super) fn warn_if_not_power_locked(client: &Client, nodes: &[String], format: Format) {
    if format != Format::Text {
        return;
    }
    // Only operators can see and lock members. For other users, the request fails and they get no warning.
    let unlocked = api_client::block_on(async {
        let members = client.members().await?.members;
        let candidates = match nodes {
            [node] => vec![client.node(node).await?],
            _ => client.nodes(&maintenance_bulk::names_query(NodeFilterArgs::default())).await?,
        };
        let is_selected = |text: Option<&str>| text.is_some_and(|text| nodes.iter().any(|node| node == text));
        let selected =
            candidates.iter().filter(|node| is_selected(node.text("uuid")) || is_selected(node.text("name")));
        let uuids: HashSet<_> = selected.filter_map(|node| node.text("uuid")).collect();
        let needs_warning = |member: &Member| {
            !member.held && member.node_uuid.as_deref().is_some_and(|uuid| uuids.contains(uuid))
        };
        Ok(members.into_iter().filter(needs_warning).map(|member| member.name).collect::<Vec<_>>())
    });
    let names = unlocked.unwrap_or_default();
    if let Some(first) = names.first() {
        print_message(&printable(&format!(
            "This does not keep {} from being switched off after a failure: only the type {POWER_LOCK} does. Before you work on \
             the server: apelora member work start {first} --reason TEXT",
            names.join(", ")
        )));
    }
}
