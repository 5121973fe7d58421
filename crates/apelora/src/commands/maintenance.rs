//! `apelora node maintenance`: the command `set`, and what the other commands share.

use std::collections::{BTreeSet, HashSet};

use apelora_client::api::{EntryFilter, MaintenanceEntry, Member, NodeEntry};
use apelora_client::{Client, ClientError, Node};
use apelora_maintenance::entry_types::{self, MANUAL_REFERENCE, POWER_LOCK};
use serde_json::json;

use super::{
    api_client, maintenance_add, maintenance_bulk, maintenance_list, maintenance_move, maintenance_remove,
};
use crate::cli::{MaintenanceCommand, MaintenanceSetArgs, NodeFilterArgs};
use crate::command_error::CommandError;
use crate::config::EnvVars;
use crate::output::{Format, print_message};
use crate::printable::printable;

/// How similar a reference must be to the typed one to be suggested, from 0 to 1.
const TYPO_SIMILARITY: f64 = 0.6;
/// Maximum number of suggested references.
const SUGGESTIONS_MAX: usize = 5;

pub(super) fn run(command: MaintenanceCommand, environment: EnvVars) -> Result<(), CommandError> {
    match command {
        MaintenanceCommand::Set(args) => set(args, environment),
        MaintenanceCommand::Unset(args) => maintenance_remove::unset(args, environment),
        MaintenanceCommand::Add(args) => maintenance_add::run(args, environment),
        MaintenanceCommand::Move(args) => maintenance_move::run(args, environment),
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
    let mut planned = client.planned_windows(node).await?;
    let mut entries = client.entries(node).await?;
    planned.retain(|window| entries.iter().all(|entry| entry.uuid != window.uuid));
    entries.append(&mut planned);
    Ok(entries)
}

/// Reads the planned windows and active entries that pass `filter`. A window that starts in between is not missed.
pub(super) async fn of_all_nodes(
    client: &Client,
    filter: &EntryFilter,
) -> Result<Vec<NodeEntry>, ClientError> {
    let mut rows = Vec::new();
    for planned in [true, false] {
        rows.extend(client.entries_of_all_nodes(&EntryFilter { planned, ..filter.clone() }).await?);
    }
    Ok(rows)
}

/// Fails unless `reference` names one piece of work, so that it can select holds on all nodes.
pub(super) fn require_ticket(reference: &str) -> Result<(), CommandError> {
    if entry_types::is_ticket(reference) {
        return Ok(());
    }
    Err(CommandError::usage(format_args!(
        "nothing was changed: unrelated holds share the reference {MANUAL_REFERENCE}, so name the nodes \
         too; see these holds:"
    ))
    .advising(format_args!("apelora hold list --ref {MANUAL_REFERENCE}")))
}

/// Returns a parenthesis, with a space before it, that names the references that look like `reference`, if any.
pub(super) fn similar_references(client: &Client, reference: &str) -> Result<String, CommandError> {
    let all = api_client::block_on(of_all_nodes(client, &EntryFilter::default()))?;
    let is_similar = |other: &&str| {
        strsim::normalized_damerau_levenshtein(&other.to_lowercase(), &reference.to_lowercase())
            > TYPO_SIMILARITY
    };
    let similar: BTreeSet<_> =
        all.iter().filter_map(|row| row.entry.reference()).filter(is_similar).collect();
    let similar: Vec<_> = similar.into_iter().take(SUGGESTIONS_MAX).collect();
    Ok(if similar.is_empty() {
        String::new()
    } else {
        format!(" (similar references: {})", similar.join(", "))
    })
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

/// Reads `nodes` in one request. They have at least their name, their UUID and `fields`.
async fn read_nodes(client: &Client, nodes: &[String], fields: &[&str]) -> Result<Vec<Node>, ClientError> {
    if let [node] = nodes {
        return Ok(vec![client.node(node).await?]);
    }
    let fields = ["uuid", "name"].iter().chain(fields).map(|field| (*field).to_owned()).collect();
    let mut all = client.nodes(&super::node::query(NodeFilterArgs::default(), fields)).await?;
    let is_selected = |text: Option<&str>| text.is_some_and(|text| nodes.iter().any(|node| node == text));
    all.retain(|node| is_selected(node.text("uuid")) || is_selected(node.text("name")));
    Ok(all)
}

/// Warns if Ironic has begun work on any of `nodes`. A power lock refuses only new requests.
pub(super) fn warn_if_busy(client: &Client, nodes: &[String]) {
    for work in ironic_work(client, nodes) {
        print_message(&format!("warning: {}", printable(&work)));
    }
}

/// Returns a sentence for each of `nodes` on which Ironic has begun work.
pub(super) fn ironic_work(client: &Client, nodes: &[String]) -> Vec<String> {
    let mut sentences = Vec::new();
    let fields = ["provision_state", "target_provision_state", "target_power_state"];
    for node in api_client::block_on(read_nodes(client, nodes, &fields)).unwrap_or_default() {
        let [state, target, power] = fields.map(|field| node.text(field));
        // A node keeps its target after a failure.
        let state = state.filter(|state| target.is_some() && !state.ends_with("failed") && *state != "error");
        if let Some(work) = state.or(power) {
            sentences.push(format!(
                "Ironic is at work on {} ({work}), and may still power on the server or reset it. Wait for that to \
                 end before you touch the server.",
                node.text("name").or(node.text("uuid")).unwrap_or_default()
            ));
        }
    }
    sentences
}

/// Warns if any of `nodes` is a cluster member without a power lock. Other entries do not prevent a
/// power-off.
pub(super) fn warn_if_not_power_locked(client: &Client, nodes: &[String], format: Format) {
    if format != Format::Text {
        return;
    }
    let unlocked = members_of(client, nodes).into_iter().filter(|member| !member.held);
    let names: Vec<_> = unlocked.map(|member| member.name).collect();
    if let Some(first) = names.first() {
        print_message(&printable(&format!(
            "This does not keep {} from being powered off after a failure: only the type {POWER_LOCK} does. Before \
             you work on the server: apelora member work start {first} --reason TEXT",
            names.join(", ")
        )));
    }
}

/// Returns the cluster members among `nodes`. Only operators can see members, so other users get none.
fn members_of(client: &Client, nodes: &[String]) -> Vec<Member> {
    let found = api_client::block_on(async {
        let mut members = client.members().await?.members;
        let selected = read_nodes(client, nodes, &[]).await?;
        let uuids: HashSet<_> = selected.iter().filter_map(|node| node.text("uuid")).collect();
        members.retain(|member| member.node_uuid.as_deref().is_some_and(|uuid| uuids.contains(uuid)));
        Ok(members)
    });
    found.unwrap_or_default()
}

/// Fails unless `name`, the value of `--type`, is an entry type.
pub(super) fn require_known_type(name: &str) -> Result<(), CommandError> {
    if entry_types::find(name).is_some() {
        return Ok(());
    }
    let known: Vec<_> = entry_types::TYPES.iter().map(|known| known.name).collect();
    Err(CommandError::usage(format_args!(
        "--type: there is no type {name:?}; give one of {}",
        known.join(", ")
    )))
}
