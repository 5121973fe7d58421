//! Changes the maintenance entries of many nodes, one node after the other.

use std::collections::{BTreeMap, HashSet};
use std::fs;
use std::io::{self, IsTerminal as _, Write as _};
use std::path::Path;

use apelora_client::api::{MaintenanceEntry, NewMaintenanceEntry};
use apelora_client::{Client, ClientError, NodeSearch};
use serde::Serialize;

use super::{api_client, node};
use crate::cli::{NodeFilterArgs, NodeSelectionArgs};
use crate::command_error::CommandError;
use crate::output::{Format, print, terminal_width};
use crate::table::{Fit, Table};

/// The outcome of a change for one node. The summary line lists the outcomes in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(into = "&str")]
enum NodeOutcome {
    Held,
    Released,
    Unchanged,
    Refused,
    NotTried,
}

impl From<NodeOutcome> for &str {
    fn from(outcome: NodeOutcome) -> Self {
        match outcome {
            NodeOutcome::Held => "held",
            NodeOutcome::Released => "released",
            NodeOutcome::Unchanged => "unchanged",
            NodeOutcome::Refused => "refused",
            NodeOutcome::NotTried => "not tried",
        }
    }
}

/// What a command does to each node.
#[derive(Debug)]
pub(super) enum BulkChange {
    /// Asserts an entry.
    Add(NewMaintenanceEntry),
    /// Releases the maintenance entries whose reason equals `reason`.
    Remove { reason: String, entry_type: Option<String>, note: Option<String> },
    /// Releases all entries of a node atomically.
    RemoveAll,
}

/// The result of a bulk change for one node.
#[derive(Debug, Serialize)]
struct NodeResult {
    node: String,
    result: NodeOutcome,
    /// The UUIDs of the entries that were created, already present or released.
    entries: Vec<String>,
    /// Why the change was refused or had no effect. Empty for other outcomes.
    details: String,
}

/// Returns the names or UUIDs of the selected nodes, without duplicates.
pub(super) fn select(
    client: &Client,
    named: Vec<String>,
    selection: NodeSelectionArgs,
) -> Result<Vec<String>, CommandError> {
    let filtered = selection.filter != NodeFilterArgs::default();
    let mut nodes = named;
    if let Some(file) = &selection.nodes_from {
        nodes.extend(read_node_file(file)?);
    }
    if filtered && (selection.nodes_from.is_some() || !nodes.is_empty()) {
        return Err(CommandError::usage("name nodes, or select them with filters, not both"));
    }
    if filtered {
        let found = api_client::block_on(client.nodes(&names_query(selection.filter)))?;
        let ident = |node: &apelora_client::Node| node.text("name").or(node.text("uuid")).map(str::to_owned);
        nodes.extend(found.iter().filter_map(ident));
    }
    let mut unique = HashSet::new();
    nodes.retain(|node| unique.insert(node.clone()));
    match nodes.is_empty() {
        false => Ok(nodes),
        true if filtered => Err(CommandError::Failed("no node was found with these filters".to_owned())),
        true => Err(CommandError::usage("no node is given; name nodes, or use --nodes-from or a filter")),
    }
}

/// Builds a query that fetches only the name and UUID of the nodes matching `filter`.
pub(super) fn names_query(filter: NodeFilterArgs) -> NodeSearch {
    node::query(filter, ["uuid", "name"].map(str::to_owned).to_vec())
}

/// Reads one node name or UUID per line, skipping `#` comments. The file `-` is standard input.
fn read_node_file(file: &Path) -> Result<Vec<String>, CommandError> {
    let text = match file.as_os_str() == "-" {
        true => io::read_to_string(io::stdin()),
        false => fs::read_to_string(file),
    };
    let text =
        text.map_err(|error| CommandError::usage(format_args!("--nodes-from: {}: {error}", file.display())))?;
    let lines = text.lines().map(|line| line.split_once('#').map_or(line, |(node, _)| node).trim());
    Ok(lines.filter(|node| !node.is_empty()).map(str::to_owned).collect())
}

/// Applies `change` to each of `nodes`, and prints a table of the results.
///
/// # Errors
/// Returns [`CommandError::AlreadyReported`] if the API refused the change for any node.
pub(super) fn run(
    client: &Client,
    format: Format,
    nodes: &[String],
    change: &BulkChange,
) -> Result<(), CommandError> {
    let shows_progress = nodes.len() > 1 && io::stderr().is_terminal();
    let results = api_client::block_on(change_all(client, nodes, change, shows_progress));
    if shows_progress {
        show_progress("");
    }
    let results = results?;
    print(format, &table(&results), &results)?;
    match results.iter().any(|node| [NodeOutcome::Refused, NodeOutcome::NotTried].contains(&node.result)) {
        true => Err(CommandError::AlreadyReported),
        false => Ok(()),
    }
}

fn table(results: &[NodeResult]) -> String {
    let table = Table::new(results)
        .column("Node", Fit::Full, |row| &row.node)
        .column("Result", Fit::Full, |row| <&str>::from(row.result))
        .column("Entry", Fit::Full, |row| row.entries.join(" "))
        .column("Details", Fit::Wrap, |row| &row.details);
    let mut counts = BTreeMap::<_, usize>::new();
    for row in results {
        *counts.entry(row.result).or_default() += 1;
    }
    let counts: Vec<_> =
        counts.into_iter().map(|(outcome, n)| format!("{n} {}", <&str>::from(outcome))).collect();
    format!("{}\n\n{}", table.render(terminal_width()), counts.join(", "))
}

/// Applies `change` to the nodes one by one. Stops early at an error that would affect all remaining nodes,
/// such as a failed login.
///
/// # Errors
/// Fails only if such an error occurs on the first node.
async fn change_all(
    client: &Client,
    nodes: &[String],
    change: &BulkChange,
    shows_progress: bool,
) -> Result<Vec<NodeResult>, ClientError> {
    let mut results = Vec::new();
    for node in nodes {
        if shows_progress {
            show_progress(&format!("{} of {}", results.len() + 1, nodes.len()));
        }
        let (result, is_fatal) = match change.apply(client, node).await {
            Ok(result) => (result, false),
            Err(error) if results.is_empty() && !concerns_one_node(&error) => return Err(error),
            Err(error) => {
                (NodeResult::new(node, NodeOutcome::Refused, error.to_string()), !concerns_one_node(&error))
            }
        };
        results.push(result);
        if is_fatal {
            break;
        }
    }
    let rest = nodes.iter().skip(results.len());
    results.extend(rest.map(|node| NodeResult::new(node, NodeOutcome::NotTried, "")));
    Ok(results)
}

/// Replaces the progress line on the terminal.
fn show_progress(text: &str) {
    let mut err = io::stderr().lock();
    // If standard error is closed, nobody sees the progress.
    let _ = write!(err, "\r\u{1b}[K{text}").and_then(|()| err.flush());
}

/// Whether the error is specific to one node, so that the remaining nodes are still worth trying.
fn concerns_one_node(error: &ClientError) -> bool {
    match error {
        ClientError::Refused(refusal) => !matches!(refusal.status, 401 | 502..=504),
        ClientError::Input(_) => true,
        _ => false,
    }
}

impl NodeResult {
    fn new(node: &str, result: NodeOutcome, details: impl Into<String>) -> Self {
        Self { node: node.to_owned(), result, entries: Vec::new(), details: details.into() }
    }
}

impl BulkChange {
    async fn apply(&self, client: &Client, node: &str) -> Result<NodeResult, ClientError> {
        let released = match self {
            Self::Add(request) => {
                let (entry, is_new) = ensure_entry(client, node, request).await?;
                let result = match is_new {
                    true => NodeResult::new(node, NodeOutcome::Held, ""),
                    false => {
                        let author = entry.asserted_by.as_deref().unwrap_or("(hidden)");
                        NodeResult::new(
                            node,
                            NodeOutcome::Unchanged,
                            format!("asserted at {} by {author}", entry.asserted_at),
                        )
                    }
                };
                return Ok(NodeResult { entries: vec![entry.uuid], ..result });
            }
            Self::Remove { reason, entry_type, note } => {
                let mut entries = client.entries(node).await?;
                entries.retain(|entry| {
                    entry.reason.as_ref() == Some(reason)
                        && entry_type.as_ref().is_none_or(|wanted| *wanted == entry.entry_type)
                });
                for entry in &entries {
                    client.remove_entry(node, &entry.uuid, note.as_deref()).await?;
                }
                entries
            }
            Self::RemoveAll => {
                let entries = client.entries(node).await?;
                // Do this even if the node has no entries: an older service may have set only the flag.
                client.clear_maintenance(node).await?;
                entries
            }
        };
        if released.is_empty() {
            return Ok(NodeResult::new(node, NodeOutcome::Unchanged, "no such entry"));
        }
        let entries = released.into_iter().map(|entry| entry.uuid).collect();
        Ok(NodeResult { entries, ..NodeResult::new(node, NodeOutcome::Released, "") })
    }
}

/// Creates a maintenance entry unless an identical one exists. Returns the entry and whether it is new.
///
/// # Errors
/// Returns a [`ClientError`] if the request fails. The status is 409 if a different entry of the same type
/// exists. The message then ends with that entry's reason.
pub(super) async fn ensure_entry(
    client: &Client,
    node: &str,
    request: &NewMaintenanceEntry,
) -> Result<(MaintenanceEntry, bool), ClientError> {
    let mut refusal = match client.add_entry(node, request).await {
        Err(ClientError::Refused(refusal)) if refusal.status == 409 && !refusal.is_node_locked() => refusal,
        answer => return Ok((answer?, true)),
    };
    // Report the original refusal even if the entries cannot be read.
    let entries = client.entries(node).await.unwrap_or_default();
    match entries.into_iter().find(|entry| refusal.message.contains(&entry.uuid)) {
        Some(entry) if entry.reason == request.reason && entry.extra == request.extra => Ok((entry, false)),
        Some(MaintenanceEntry { reason: Some(reason), .. }) => {
            refusal.message.push_str(": ");
            refusal.message.push_str(&reason);
            Err(ClientError::Refused(refusal))
        }
        _ => Err(ClientError::Refused(refusal)),
    }
}
