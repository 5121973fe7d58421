//! `apelora node maintenance set|unset|add|list|remove`: manages maintenance entries.

use std::collections::HashSet;

use apelora_client::Client;
use apelora_client::api::{MaintenanceEntry, Member, NewMaintenanceEntry, PlacedMaintenanceEntry};
use apelora_maintenance::registry::{FAULT, POWER_LOCK};
use serde_json::json;
use uuid::Uuid;

use super::bulk::{self, BulkChange};
use super::remote;
use crate::cli::{
    self, AddEntry, ListEntries, NodeFilter, NodeSelection, OneNode, RemoveEntries, SetMaintenance,
};
use crate::config::EnvVars;
use crate::failure::Failure;
use crate::output::{Format, columns, print, say};
use crate::printable::printable;
use crate::table::{Fit, Table, fields};

/// The placeholder for a name that the caller may not see.
const HIDDEN: &str = "(hidden)";

pub(super) fn run(verb: cli::Maintenance, environment: EnvVars) -> Result<(), Failure> {
    match verb {
        cli::Maintenance::Set(options) => set(options, environment),
        cli::Maintenance::Unset(options) => unset(options, environment),
        cli::Maintenance::Add(options) => add(options, environment),
        cli::Maintenance::List(options) => list(options, environment),
        cli::Maintenance::Remove(options) => remove(options, environment),
    }
}

fn set(options: SetMaintenance, environment: EnvVars) -> Result<(), Failure> {
    let (client, format) = remote::client(options.remote, environment)?;
    let SetMaintenance { node, reason, .. } = options;
    remote::wait(client.set_maintenance(&node, reason.as_deref()))?;
    let json = json!({"node": node, "maintenance": true, "reason": reason});
    remote::done(format, &format!("Node {node} is out of service."), &json)?;
    warn_of_power(&client, &[node], format);
    Ok(())
}

fn unset(options: OneNode, environment: EnvVars) -> Result<(), Failure> {
    let (client, format) = remote::client(options.remote, environment)?;
    let node = options.node;
    remote::wait(client.clear_maintenance(&node))?;
    let json = json!({"node": node, "maintenance": false});
    remote::done(format, &format!("Released every maintenance entry of node {node}."), &json)
}

fn add(options: AddEntry, environment: EnvVars) -> Result<(), Failure> {
    let (client, format) = remote::client(options.remote, environment)?;
    let new = NewMaintenanceEntry {
        entry_type: options.entry_type,
        reason: options.reason,
        extra: options.extra.into_iter().flat_map(|part| part.0).collect(),
    };
    let warns = new.entry_type != POWER_LOCK;
    let (nodes, done) = match options.nodes.as_slice() {
        [node] if options.more == NodeSelection::default() => {
            let (entry, is_new) = remote::wait(bulk::assert(&client, node, &new))?;
            print(format, &one(&entry), &entry)?;
            if !is_new && format == Format::Text {
                say("The node had this entry already. Nothing was changed.");
            }
            (options.nodes, Ok(()))
        }
        _ => {
            let nodes = bulk::select(&client, options.nodes, options.more)?;
            let done = bulk::run(&client, format, &nodes, &BulkChange::Add(new));
            (nodes, done)
        }
    };
    if warns {
        warn_of_power(&client, &nodes, format);
    }
    done
}

/// If any of `nodes` is a cluster member, warns that an ordinary maintenance entry does not prevent a
/// power-off.
fn warn_of_power(client: &Client, nodes: &[String], format: Format) {
    if format != Format::Text {
        return;
    }
    // Only operators can see and lock members. For other users, the request fails and they get no warning.
    let found = remote::wait(async {
        let members = client.members().await?.members;
        let named = match nodes {
            [node] => vec![client.node(node).await?],
            _ => client.nodes(&bulk::names(NodeFilter::default())).await?,
        };
        let is_meant = |text: Option<&str>| text.is_some_and(|text| nodes.iter().any(|node| node == text));
        let meant = named.iter().filter(|node| is_meant(node.text("uuid")) || is_meant(node.text("name")));
        let uuids: HashSet<_> = meant.filter_map(|node| node.text("uuid")).collect();
        let is_warned_of = |member: &Member| {
            member.power_locks.is_empty()
                && member.node_uuid.as_deref().is_some_and(|uuid| uuids.contains(uuid))
        };
        Ok(members.into_iter().filter(is_warned_of).map(|member| member.name).collect::<Vec<_>>())
    });
    let names = found.unwrap_or_default();
    if let Some(first) = names.first() {
        say(&printable(&format!(
            "This does not keep {} from being switched off after a failure: only the type {POWER_LOCK} does. Before you work on \
             the server: apelora member work start {first} --reason TEXT",
            names.join(", ")
        )));
    }
}

fn one(entry: &MaintenanceEntry) -> String {
    fields(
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
        columns(),
    )
}

fn list(options: ListEntries, environment: EnvVars) -> Result<(), Failure> {
    let (client, format) = remote::client(options.remote, environment)?;
    match options.node {
        Some(node) => {
            let entries = remote::wait(client.entries(&node))?;
            print(format, &table(&entries), &entries)?;
            if entries.iter().any(|entry| entry.entry_type != FAULT) {
                warn_of_power(&client, &[node], format);
            }
            Ok(())
        }
        None => {
            let entries = remote::wait(client.entries_of_all_nodes(options.stale))?;
            print(format, &table_of_all(&entries), &entries)
        }
    }
}

fn table(entries: &[MaintenanceEntry]) -> String {
    Table::new(entries)
        .column("UUID", Fit::Whole, |entry| &entry.uuid)
        .column("Type", Fit::Whole, |entry| &entry.entry_type)
        .column("Scope", Fit::Whole, |entry| &entry.scope)
        .optional("Reason", Fit::Cut, |entry| entry.reason.as_ref())
        .column("Asserted by", Fit::Cut, |entry| entry.asserted_by.as_deref().unwrap_or(HIDDEN))
        .column("Project", Fit::Cut, |entry| entry.asserted_by_project.as_deref().unwrap_or(HIDDEN))
        .column("Asserted at", Fit::Cut, |entry| &entry.asserted_at)
        .render(columns())
}

fn table_of_all(entries: &[PlacedMaintenanceEntry]) -> String {
    Table::new(entries)
        .column("Node", Fit::Whole, |row| row.node.name.as_deref().unwrap_or(&row.node.uuid))
        .column("UUID", Fit::Whole, |row| &row.entry.uuid)
        .column("Type", Fit::Whole, |row| &row.entry.entry_type)
        .column("Scope", Fit::Whole, |row| &row.entry.scope)
        .column("Stale", Fit::Whole, |row| if row.stale { "yes" } else { "no" })
        .column("Project", Fit::Cut, |row| row.entry.asserted_by_project.as_deref().unwrap_or(HIDDEN))
        .optional("Owner", Fit::Cut, |row| row.node.owner.as_ref())
        .optional("Lessee", Fit::Cut, |row| row.node.lessee.as_ref())
        .optional("Reason", Fit::Cut, |row| row.entry.reason.as_ref())
        .column("Asserted at", Fit::Cut, |row| &row.entry.asserted_at)
        .render(columns())
}

fn remove(options: RemoveEntries, environment: EnvVars) -> Result<(), Failure> {
    let (client, format) = remote::client(options.remote, environment)?;
    let RemoveEntries { nodes, more, all, reason, entry_type, note, .. } = options;
    let only_named = more == NodeSelection::default();
    let change = match (reason, nodes.as_slice()) {
        (Some(reason), _) => BulkChange::Remove { reason, entry_type, note },
        (None, [node]) if all && only_named => {
            remote::wait(client.clear_maintenance(node))?;
            let json = json!({"node": node, "released": "all"});
            return remote::done(format, &format!("Released every maintenance entry of node {node}."), &json);
        }
        (None, [_, last]) if all && only_named && Uuid::parse_str(last).is_ok() => {
            // Check that the UUID names a node. Otherwise the user meant a single entry, and releasing all
            // entries would be wrong.
            remote::wait(client.node(last))?;
            BulkChange::RemoveAll
        }
        (None, _) if all => BulkChange::RemoveAll,
        (None, [node, entry]) if only_named => {
            remote::wait(client.remove_entry(node, entry, note.as_deref()))?;
            let json = json!({"node": node, "released": entry});
            let sentence = format!("Released maintenance entry {entry} of node {node}.");
            return remote::done(format, &sentence, &json);
        }
        (None, _) => {
            let wanted = "give a node and the uuid of its entry, or nodes with --all or --reason";
            return Err(Failure::usage(wanted));
        }
    };
    let nodes = bulk::select(&client, nodes, more)?;
    bulk::run(&client, format, &nodes, &change)
}
