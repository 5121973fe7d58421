//! `apelora node list|show|create|set|delete`: manages nodes.

use std::io::{self, IsTerminal as _};

use apelora_client::{Node, NodeQuery, PatchOp};
use serde_json::{Map, Value, json};

use super::{maintenance, remote};
use crate::cli::{self, CreateNode, DeleteNode, ListNodes, NodeFields, NodeFilter, OneNode, SetNode};
use crate::config::EnvVars;
use crate::failure::Failure;
use crate::output::{Format, columns, print};
use crate::printable::printable;
use crate::prompt;
use crate::table::{Fit, Table, fields};

/// The fields that `node list` shows by default.
const LISTED: [&str; 7] =
    ["uuid", "name", "provision_state", "maintenance", "maintenance_reason", "owner", "lessee"];

pub(super) fn run(verb: cli::Node, environment: EnvVars) -> Result<(), Failure> {
    match verb {
        cli::Node::List(options) => list(options, environment),
        cli::Node::Show(options) => show(options, environment),
        cli::Node::Create(options) => create(options, environment),
        cli::Node::Set(options) => set(options, environment),
        cli::Node::Delete(options) => delete(options, environment),
        cli::Node::Maintenance(verb) => maintenance::run(verb, environment),
    }
}

fn list(options: ListNodes, environment: EnvVars) -> Result<(), Failure> {
    let chosen = !options.fields.is_empty();
    let fields = if chosen { options.fields.clone() } else { LISTED.map(str::to_owned).to_vec() };
    let query = query(options.filter, fields);
    let (client, format) = remote::client(options.remote, environment)?;
    let nodes = remote::wait(client.nodes(&query))?;
    let text = if chosen { table_of(&nodes, &options.fields) } else { usual_table(&nodes) };
    print(format, &text, &nodes)
}

/// Builds a query that fetches `fields` of the nodes that match `filter`.
pub(super) fn query(filter: NodeFilter, fields: Vec<String>) -> NodeQuery {
    let NodeFilter { maintenance, no_maintenance, owner, lessee, fault } = filter;
    let maintenance = (maintenance || no_maintenance).then_some(maintenance);
    NodeQuery { maintenance, owner, lessee, fault, fields }
}

fn usual_table(nodes: &[Node]) -> String {
    Table::new(nodes)
        .optional("UUID", Fit::Whole, |node| node.text("uuid"))
        .optional("Name", Fit::Whole, |node| node.text("name"))
        .optional("State", Fit::Cut, |node| node.text("provision_state"))
        .optional("Maintenance", Fit::Cut, |node| {
            let reason = node.text("maintenance_reason").filter(|reason| !reason.is_empty());
            node.maintenance().then_some(reason.unwrap_or("(no reason given)"))
        })
        .optional("Owner", Fit::Cut, |node| node.text("owner"))
        .optional("Lessee", Fit::Cut, |node| node.text("lessee"))
        .render(columns())
}

fn table_of(nodes: &[Node], names: &[String]) -> String {
    let mut table = Table::new(nodes);
    for name in names {
        let fit = if name == "uuid" { Fit::Whole } else { Fit::Cut };
        table = table.optional(name, fit, |node| node.field(name).map(shown));
    }
    table.render(columns())
}

/// Formats a value for one cell: strings unchanged, everything else as JSON.
fn shown(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

fn show(options: OneNode, environment: EnvVars) -> Result<(), Failure> {
    let (client, format) = remote::client(options.remote, environment)?;
    one(format, &remote::wait(client.node(&options.node))?)
}

/// Prints a node with all fields.
fn one(format: Format, node: &Node) -> Result<(), Failure> {
    let values = node.0.iter().filter(|(name, _)| !is_link(name));
    let text = fields(values.map(|(name, value)| (name.as_str(), shown(value))), columns());
    print(format, &text, node)
}

/// Whether a node field contains only API links. Such fields are omitted from text output.
fn is_link(name: &str) -> bool {
    matches!(name, "links" | "ports" | "portgroups" | "states" | "volume")
}

fn create(options: CreateNode, environment: EnvVars) -> Result<(), Failure> {
    let mut fields = Map::new();
    fields.insert("driver".to_owned(), options.driver.into());
    if let Some(uuid) = options.uuid {
        fields.insert("uuid".to_owned(), uuid.into());
    }
    for (name, value) in texts(&options.fields) {
        fields.insert(name.to_owned(), value.into());
    }
    for (name, members) in objects(options.fields) {
        fields.insert(name.to_owned(), members.into());
    }
    let (client, format) = remote::client(options.remote, environment)?;
    one(format, &remote::wait(client.create_node(&fields))?)
}

fn set(options: SetNode, environment: EnvVars) -> Result<(), Failure> {
    let driver = options.driver.as_deref().map(|driver| ("driver", driver));
    let mut patch: Vec<_> = driver
        .into_iter()
        .chain(texts(&options.fields))
        .map(|(name, value)| PatchOp::Add { path: format!("/{name}"), value: value.into() })
        .collect();
    for (name, members) in objects(options.fields) {
        for (key, value) in members {
            patch.push(PatchOp::Add { path: format!("/{name}/{}", pointer(&key)), value });
        }
    }
    for field in &options.unset {
        patch.push(PatchOp::Remove { path: format!("/{}", field.trim_start_matches('/')) });
    }
    if patch.is_empty() {
        return Err(Failure::usage(
            "nothing to change; give a field, as in --owner PROJECT or --unset owner",
        ));
    }
    let (client, format) = remote::client(options.remote, environment)?;
    one(format, &remote::wait(client.update_node(&options.node, &patch))?)
}

/// Returns the string-valued node fields that were set on the command line.
fn texts(of: &NodeFields) -> impl Iterator<Item = (&'static str, &str)> {
    let all = [
        ("name", &of.name),
        ("owner", &of.owner),
        ("lessee", &of.lessee),
        ("description", &of.description),
        ("resource_class", &of.resource_class),
    ];
    all.into_iter().filter_map(|(name, value)| Some((name, value.as_deref()?)))
}

/// Returns `properties`, `driver_info` and `extra` as JSON objects, omitting those not set on the command
/// line.
fn objects(of: NodeFields) -> impl Iterator<Item = (&'static str, Map<String, Value>)> {
    let all = [("properties", of.property), ("driver_info", of.driver_info), ("extra", of.extra)];
    let given = all.into_iter().filter(|(_, parts)| !parts.is_empty());
    given.map(|(name, parts)| (name, parts.into_iter().flat_map(|part| part.0).collect()))
}

/// Escapes a key for a JSON pointer. Source: RFC 6901, section 3.
fn pointer(key: &str) -> String {
    key.replace('~', "~0").replace('/', "~1")
}

fn delete(options: DeleteNode, environment: EnvVars) -> Result<(), Failure> {
    let (client, format) = remote::client(options.remote, environment)?;
    if !options.yes && io::stdin().is_terminal() && !confirmed(&options.node)? {
        return Err(Failure::Failed("not deleted".to_owned()));
    }
    remote::wait(client.delete_node(&options.node))?;
    remote::done(format, &format!("Deleted node {}.", options.node), &json!({"deleted": options.node}))
}

fn confirmed(node: &str) -> Result<bool, Failure> {
    let question = format!("Delete node {} with its entries and its history? [y/N]", printable(node));
    Ok(matches!(prompt::ask(&question)?.trim(), "y" | "Y" | "yes"))
}
