//! `apelora node list|show|create|set|delete`: manages nodes.

use std::io::{self, IsTerminal as _};

use apelora_client::{Auth, Client, ClientError, Node, NodeSearch, PatchOp};
use apelora_fencing::identity::SystemUuid;
use serde_json::{Map, Value, json};

use super::{api_client, maintenance};
use crate::cli::{
    NodeArgs, NodeCommand, NodeCreateArgs, NodeDeleteArgs, NodeFieldArgs, NodeFilterArgs, NodeListArgs,
    NodeSetArgs,
};
use crate::command_error::CommandError;
use crate::config::EnvVars;
use crate::long_list;
use crate::output::{Format, print, terminal_width};
use crate::printable::printable;
use crate::prompt;
use crate::system::single_thread_runtime;
use crate::table::{Fit, LongTable, Table, render_fields};

/// The fields that `node list` shows by default.
const DEFAULT_FIELDS: [&str; 7] =
    ["uuid", "name", "provision_state", "maintenance", "maintenance_reason", "owner", "lessee"];
/// On a narrower terminal, `node list` omits the UUIDs of named nodes to make room for the reasons.
const WIDE_TERMINAL: usize = 100;

pub(super) fn run(command: NodeCommand, environment: EnvVars) -> Result<(), CommandError> {
    match command {
        NodeCommand::List(args) => list(args, environment),
        NodeCommand::Show(args) => show(args, environment),
        NodeCommand::Create(args) => create(args, environment),
        NodeCommand::Set(args) => set(args, environment),
        NodeCommand::Delete(args) => delete(args, environment),
        NodeCommand::Maintenance(command) => maintenance::run(command, environment),
    }
}

/// Rewrites a UUID in lower case with dashes, which is the form that the API compares. Other text stays as it is.
pub(super) fn standard_uuid(text: &str) -> String {
    SystemUuid::from_any_spelling(text).map_or_else(|_| text.to_owned(), |uuid| uuid.to_uuid().to_string())
}

/// Returns the name or UUID by which the API finds the node that a person has typed.
///
/// The API stores a UUID without dashes as it was given, so a node may exist under that very spelling.
pub(super) fn ident(client: &Client, typed: String) -> Result<String, CommandError> {
    let standard = standard_uuid(&typed);
    let is_found_as_typed = standard.eq_ignore_ascii_case(&typed) || find_uuid(client, &typed)?.is_some();
    Ok(if is_found_as_typed { typed } else { standard })
}

/// Returns the UUID of the node with this name or UUID, if the caller can see such a node.
fn find_uuid(client: &Client, node: &str) -> Result<Option<String>, CommandError> {
    let found = api_client::block_on(async { maintenance::if_readable(client.node(node).await) })?;
    Ok(found.and_then(|node| node.text("uuid").map(str::to_owned)))
}

fn list(args: NodeListArgs, environment: EnvVars) -> Result<(), CommandError> {
    let has_fields = !args.fields.is_empty();
    let fields = if has_fields { args.fields.clone() } else { DEFAULT_FIELDS.map(str::to_owned).to_vec() };
    let query = query(args.filter, fields);
    let (client, format) = api_client::create(args.common, environment)?;
    let fetch = async |marker: Option<String>| client.node_page(&query, marker.as_deref()).await;
    long_list::print(format, fetch, |nodes, pages| {
        let width = terminal_width();
        let table = match width {
            _ if has_fields => field_table(nodes, &args.fields),
            Some(..WIDE_TERMINAL) => narrow_table(nodes, pages),
            _ => wide_table(nodes),
        };
        table.render_page(pages, width)
    })
}

/// Builds a query that fetches `fields` of the nodes that match `filter`.
pub(super) fn query(filter: NodeFilterArgs, fields: Vec<String>) -> NodeSearch {
    let NodeFilterArgs { maintenance, no_maintenance, owner, lessee, fault } = filter;
    let maintenance = (maintenance || no_maintenance).then_some(maintenance);
    NodeSearch { maintenance, owner, lessee, fault, fields }
}

fn wide_table(nodes: &[Node]) -> Table<'_, Node> {
    Table::new(nodes)
        .optional("UUID", Fit::Full, |node| node.text("uuid"))
        .optional("Name", Fit::Full, |node| node.text("name"))
        .optional("State", Fit::Truncate, |node| node.text("provision_state"))
        .optional("Maintenance", Fit::Truncate, maintenance_reason)
        .optional("Owner", Fit::Truncate, |node| node.text("owner"))
        .optional("Lessee", Fit::Truncate, |node| node.text("lessee"))
}

/// Builds a table with whole reasons. Owner and lessee get a column only if some node may have one.
fn narrow_table<'a>(nodes: &'a [Node], pages: &LongTable) -> Table<'a, Node> {
    let mut table = Table::new(nodes)
        .optional("Node", Fit::Full, |node| node.text("name").or_else(|| node.text("uuid")))
        .optional("State", Fit::Full, |node| node.text("provision_state"));
    for (heading, field) in [("Owner", "owner"), ("Lessee", "lessee")] {
        if pages.has_several_pages || nodes.iter().any(|node| node.text(field).is_some()) {
            table = table.optional(heading, Fit::Truncate, |node| node.text(field).map(shorten_project));
        }
    }
    table.optional("Maintenance", Fit::Wrap, maintenance_reason)
}

/// Shortens a project's id, which has 32 digits in Keystone.
fn shorten_project(project: &str) -> String {
    const SHOWN: usize = 9;
    match project.char_indices().nth(SHOWN) {
        Some((end, _)) if project.chars().count() > SHOWN + 1 => format!("{}…", &project[..end]),
        _ => project.to_owned(),
    }
}

fn maintenance_reason(node: &Node) -> Option<&str> {
    let reason = node.text("maintenance_reason").filter(|reason| !reason.is_empty());
    node.maintenance().then_some(reason.unwrap_or("(no reason given)"))
}

fn field_table<'a>(nodes: &'a [Node], names: &[String]) -> Table<'a, Node> {
    let mut table = Table::new(nodes);
    for name in names {
        let fit = if matches!(name.as_str(), "uuid" | "name") { Fit::Full } else { Fit::Wrap };
        table = table.optional(name, fit, |node| node.field(name).map(display_value));
    }
    table
}

/// Formats a value for one cell: strings unchanged, everything else as JSON.
fn display_value(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

fn show(args: NodeArgs, environment: EnvVars) -> Result<(), CommandError> {
    let (client, format) = api_client::create(args.common, environment)?;
    let node = ident(&client, args.node)?;
    print_node(format, &api_client::block_on(client.node(&node))?)
}

/// Prints a node with all fields.
fn print_node(format: Format, node: &Node) -> Result<(), CommandError> {
    let values = node.0.iter().filter(|(name, _)| !is_link(name));
    let text =
        render_fields(values.map(|(name, value)| (name.as_str(), display_value(value))), terminal_width());
    print(format, &text, node)
}

/// Whether a node field contains only API links. Such fields are omitted from text output.
fn is_link(name: &str) -> bool {
    matches!(name, "links" | "ports" | "portgroups" | "states" | "volume")
}

fn create(args: NodeCreateArgs, environment: EnvVars) -> Result<(), CommandError> {
    let mut fields = Map::new();
    fields.insert("driver".to_owned(), args.driver.into());
    if let Some(uuid) = args.uuid {
        fields.insert("uuid".to_owned(), standard_uuid(&uuid).into());
    }
    for (name, value) in string_fields(&args.fields) {
        fields.insert(name.to_owned(), value.into());
    }
    for (name, members) in object_fields(args.fields) {
        fields.insert(name.to_owned(), members.into());
    }
    let (config, format) = api_client::configure(args.common, environment)?;
    let has_no_project = matches!(config.auth, Auth::None | Auth::HttpBasic { .. });
    let client = Client::new(config)?;
    let node = single_thread_runtime()?.block_on(async {
        match client.create_node(&fields).await {
            Err(ClientError::Refused(refusal)) if has_no_project && refusal.is_foreign_owner() => {
                create_then_set_owner(&client, fields).await
            }
            result => Ok(result?),
        }
    })?;
    print_node(format, &node)
}

/// Creates a node without its owner, and then sets the owner.
///
/// Without Keystone, the Bare Metal API refuses any owner for a new node, but lets everybody change it.
async fn create_then_set_owner(
    client: &Client,
    mut fields: Map<String, Value>,
) -> Result<Node, CommandError> {
    let value = fields.remove("owner").unwrap_or_default();
    let node = client.create_node(&fields).await?;
    let uuid = node.text("uuid").unwrap_or_default();
    client.update_node(uuid, &[PatchOp::Add { path: "/owner".to_owned(), value }]).await.map_err(|error| {
        CommandError::escaped(format_args!("the node was created without its owner: {error}; run:"))
            .advising(format_args!("apelora node set {uuid} --owner PROJECT"))
    })
}

fn set(args: NodeSetArgs, environment: EnvVars) -> Result<(), CommandError> {
    let driver = args.driver.as_deref().map(|driver| ("driver", driver));
    let mut patch: Vec<_> = driver
        .into_iter()
        .chain(string_fields(&args.fields))
        .map(|(name, value)| PatchOp::Add { path: format!("/{name}"), value: value.into() })
        .collect();
    for (name, members) in object_fields(args.fields) {
        for (key, value) in members {
            patch.push(PatchOp::Add { path: format!("/{name}/{}", escape_pointer(&key)), value });
        }
    }
    for field in &args.unset {
        patch.push(PatchOp::Remove { path: format!("/{}", field.trim_start_matches('/')) });
    }
    if patch.is_empty() {
        return Err(CommandError::usage(
            "nothing to change; give a field, as in --owner PROJECT or --unset owner",
        ));
    }
    let (client, format) = api_client::create(args.common, environment)?;
    let node = ident(&client, args.node)?;
    print_node(format, &api_client::block_on(client.update_node(&node, &patch))?)
}

/// Returns the string-valued node fields that were set on the command line.
fn string_fields(args: &NodeFieldArgs) -> impl Iterator<Item = (&'static str, &str)> {
    let all = [
        ("name", &args.name),
        ("owner", &args.owner),
        ("lessee", &args.lessee),
        ("description", &args.description),
        ("resource_class", &args.resource_class),
    ];
    all.into_iter().filter_map(|(name, value)| Some((name, value.as_deref()?)))
}

/// Returns `properties`, `driver_info` and `extra` as JSON objects, omitting those not set on the command
/// line.
fn object_fields(args: NodeFieldArgs) -> impl Iterator<Item = (&'static str, Map<String, Value>)> {
    let all = [("properties", args.property), ("driver_info", args.driver_info), ("extra", args.extra)];
    let present = all.into_iter().filter(|(_, parts)| !parts.is_empty());
    present.map(|(name, parts)| (name, parts.into_iter().flat_map(|part| part.0).collect()))
}

/// Escapes a key for a JSON pointer. Source: RFC 6901, section 3.
fn escape_pointer(key: &str) -> String {
    key.replace('~', "~0").replace('/', "~1")
}

fn delete(args: NodeDeleteArgs, environment: EnvVars) -> Result<(), CommandError> {
    let (client, format) = api_client::create(args.common, environment)?;
    if !args.yes && io::stdin().is_terminal() && !confirm_delete(&args.node)? {
        return Err(CommandError::Failed("not deleted".to_owned()));
    }
    let node = ident(&client, args.node.clone())?;
    api_client::block_on(client.delete_node(&node))?;
    api_client::print_result(format, &format!("Deleted node {}.", args.node), &json!({"deleted": args.node}))
}

fn confirm_delete(node: &str) -> Result<bool, CommandError> {
    let question = format!("Delete node {} with its entries and its history? [y/N]", printable(node));
    Ok(matches!(prompt::ask(&question)?.trim(), "y" | "Y" | "yes"))
}
