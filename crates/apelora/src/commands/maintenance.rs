//! `apelora node maintenance set|unset|add|list|remove`: manages maintenance entries.

use std::collections::HashSet;

use apelora_client::Client;
use apelora_client::api::{MaintenanceEntry, Member, NewMaintenanceEntry, NodeEntry};
use apelora_maintenance::entry_types::{FAULT, POWER_LOCK};
use serde_json::json;
use uuid::Uuid;

use super::api_client;
use super::maintenance_bulk::{self, BulkChange};
use crate::cli::{
    MaintenanceAddArgs, MaintenanceCommand, MaintenanceListArgs, MaintenanceRemoveArgs, MaintenanceSetArgs,
    NodeArgs, NodeFilterArgs, NodeSelectionArgs,
};
use crate::command_error::CommandError;
use crate::config::EnvVars;
use crate::output::{Format, print, print_message, terminal_width};
use crate::printable::printable;
use crate::table::{Fit, Table, render_fields};

/// The placeholder for a name that the caller may not see.
const HIDDEN: &str = "(hidden)";

pub(super) fn run(command: MaintenanceCommand, environment: EnvVars) -> Result<(), CommandError> {
    match command {
        MaintenanceCommand::Set(args) => set(args, environment),
        MaintenanceCommand::Unset(args) => unset(args, environment),
        MaintenanceCommand::Add(args) => add(args, environment),
        MaintenanceCommand::List(args) => list(args, environment),
        MaintenanceCommand::Remove(args) => remove(args, environment),
    }
}

fn set(args: MaintenanceSetArgs, environment: EnvVars) -> Result<(), CommandError> {
    let (client, format) = api_client::create(args.common, environment)?;
    let MaintenanceSetArgs { node, reason, .. } = args;
    api_client::block_on(client.set_maintenance(&node, reason.as_deref()))?;
    let json = json!({"node": node, "maintenance": true, "reason": reason});
    api_client::print_result(format, &format!("Node {node} is out of service."), &json)?;
    warn_if_not_power_locked(&client, &[node], format);
    Ok(())
}

fn unset(args: NodeArgs, environment: EnvVars) -> Result<(), CommandError> {
    let (client, format) = api_client::create(args.common, environment)?;
    let node = args.node;
    api_client::block_on(client.clear_maintenance(&node))?;
    let json = json!({"node": node, "maintenance": false});
    api_client::print_result(format, &format!("Released every maintenance entry of node {node}."), &json)
}

fn add(args: MaintenanceAddArgs, environment: EnvVars) -> Result<(), CommandError> {
    let (client, format) = api_client::create(args.common, environment)?;
    let new = NewMaintenanceEntry {
        entry_type: args.entry_type,
        reason: args.reason,
        extra: args.extra.into_iter().flat_map(|part| part.0).collect(),
        ..NewMaintenanceEntry::default()
    };
    let should_warn = new.entry_type != POWER_LOCK;
    let (nodes, result) = match args.nodes.as_slice() {
        [node] if args.selection == NodeSelectionArgs::default() => {
            let (entry, is_new) = api_client::block_on(maintenance_bulk::ensure_entry(&client, node, &new))?;
            print(format, &entry_text(&entry), &entry)?;
            if !is_new && format == Format::Text {
                print_message("The node had this entry already. Nothing was changed.");
            }
            (args.nodes, Ok(()))
        }
        _ => {
            let nodes = maintenance_bulk::select(&client, args.nodes, args.selection)?;
            let result = maintenance_bulk::run(&client, format, &nodes, &BulkChange::Add(new));
            (nodes, result)
        }
    };
    if should_warn {
        warn_if_not_power_locked(&client, &nodes, format);
    }
    result
}

/// Warns if any of `nodes` is a cluster member without a power lock. Other entries do not prevent a
/// power-off.
fn warn_if_not_power_locked(client: &Client, nodes: &[String], format: Format) {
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

fn entry_text(entry: &MaintenanceEntry) -> String {
    render_fields(
        [
            ("uuid", entry.uuid.clone()),
            ("type", entry.entry_type.clone()),
            ("reason", entry.reason.clone().unwrap_or_default()),
            ("scope", entry.scope.to_string()),
            ("asserted_by", entry.asserted_by.as_deref().unwrap_or(HIDDEN).to_owned()),
            ("asserted_by_project", entry.asserted_by_project.as_deref().unwrap_or(HIDDEN).to_owned()),
            ("asserted_at", entry.asserted_at.clone()),
            ("extra", serde_json::Value::Object(entry.extra.clone()).to_string()),
        ],
        terminal_width(),
    )
}

fn list(args: MaintenanceListArgs, environment: EnvVars) -> Result<(), CommandError> {
    let (client, format) = api_client::create(args.common, environment)?;
    match args.node {
        Some(node) => {
            let entries = api_client::block_on(client.entries(&node))?;
            print(format, &table(&entries), &entries)?;
            if entries.iter().any(|entry| entry.entry_type != FAULT) {
                warn_if_not_power_locked(&client, &[node], format);
            }
            Ok(())
        }
        None => {
            let entries = api_client::block_on(client.entries_of_all_nodes(args.stale))?;
            print(format, &all_nodes_table(&entries), &entries)
        }
    }
}

fn table(entries: &[MaintenanceEntry]) -> String {
    Table::new(entries)
        .column("UUID", Fit::Full, |entry| &entry.uuid)
        .column("Type", Fit::Full, |entry| &entry.entry_type)
        .column("Scope", Fit::Full, |entry| &entry.scope)
        .optional("Reason", Fit::Truncate, |entry| entry.reason.as_ref())
        .column("Asserted by", Fit::Truncate, |entry| entry.asserted_by.as_deref().unwrap_or(HIDDEN))
        .column("Project", Fit::Truncate, |entry| entry.asserted_by_project.as_deref().unwrap_or(HIDDEN))
        .column("Asserted at", Fit::Truncate, |entry| &entry.asserted_at)
        .render(terminal_width())
}

fn all_nodes_table(entries: &[NodeEntry]) -> String {
    Table::new(entries)
        .column("Node", Fit::Full, |row| row.node.name.as_deref().unwrap_or(&row.node.uuid))
        .column("UUID", Fit::Full, |row| &row.entry.uuid)
        .column("Type", Fit::Full, |row| &row.entry.entry_type)
        .column("Scope", Fit::Full, |row| &row.entry.scope)
        .column("Stale", Fit::Full, |row| if row.stale { "yes" } else { "no" })
        .column("Project", Fit::Truncate, |row| row.entry.asserted_by_project.as_deref().unwrap_or(HIDDEN))
        .optional("Owner", Fit::Truncate, |row| row.node.owner.as_ref())
        .optional("Lessee", Fit::Truncate, |row| row.node.lessee.as_ref())
        .optional("Reason", Fit::Truncate, |row| row.entry.reason.as_ref())
        .column("Asserted at", Fit::Truncate, |row| &row.entry.asserted_at)
        .render(terminal_width())
}

fn remove(args: MaintenanceRemoveArgs, environment: EnvVars) -> Result<(), CommandError> {
    let (client, format) = api_client::create(args.common, environment)?;
    let MaintenanceRemoveArgs { nodes, selection, all, reason, entry_type, note, .. } = args;
    let only_named = selection == NodeSelectionArgs::default();
    let change = match (reason, nodes.as_slice()) {
        (Some(reason), _) => BulkChange::Remove { reason, entry_type, note },
        (None, [node]) if all && only_named => {
            api_client::block_on(client.clear_maintenance(node))?;
            let json = json!({"node": node, "released": "all"});
            return api_client::print_result(
                format,
                &format!("Released every maintenance entry of node {node}."),
                &json,
            );
        }
        (None, [_, last]) if all && only_named && Uuid::parse_str(last).is_ok() => {
            // Check that the UUID names a node. Otherwise the user meant a single entry, and releasing all
            // entries would be wrong.
            api_client::block_on(client.node(last))?;
            BulkChange::RemoveAll
        }
        (None, _) if all => BulkChange::RemoveAll,
        (None, [node, entry]) if only_named => {
            api_client::block_on(client.remove_entry(node, entry, note.as_deref()))?;
            let json = json!({"node": node, "released": entry});
            let sentence = format!("Released maintenance entry {entry} of node {node}.");
            return api_client::print_result(format, &sentence, &json);
        }
        (None, _) => {
            let message = "give a node and the uuid of its entry, or nodes with --all or --reason";
            return Err(CommandError::usage(message));
        }
    };
    let nodes = maintenance_bulk::select(&client, nodes, selection)?;
    maintenance_bulk::run(&client, format, &nodes, &change)
}
