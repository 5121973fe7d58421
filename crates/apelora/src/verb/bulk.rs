//! Changes the maintenance entries of many nodes, one node after the other.

use std::collections::{BTreeMap, HashSet};
use std::fs;
use std::io::{self, IsTerminal as _, Write as _};
use std::path::Path;

use apelora_client::api::{MaintenanceEntry, NewMaintenanceEntry};
use apelora_client::{Client, ClientError, NodeQuery};
use serde::Serialize;

use super::{node, remote};
use crate::cli::{NodeFilter, NodeSelection};
use crate::failure::Failure;
use crate::output::{Format, columns, print};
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

/// What happened to a node.
#[derive(Debug, Serialize)]
struct NodeResult {
    node: String,
    result: NodeOutcome,
    /// The uuids of the entries.
    entries: Vec<String>,
    /// Why the change was refused, or an empty string if it was not refused.
    details: String,
}

/// Returns the names or UUIDs of the selected nodes, without duplicates.
pub(super) fn select(
    client: &Client,
    named: Vec<String>,
    more: NodeSelection,
) -> Result<Vec<String>, Failure> {
    let filtered = more.filter != NodeFilter::default();
    let mut nodes = named;
    if let Some(file) = &more.nodes_from {
        nodes.extend(read(file)?);
    }
    if filtered && (more.nodes_from.is_some() || !nodes.is_empty()) {
        return Err(Failure::usage("name nodes, or select them with filters, not both"));
    }
    if filtered {
        let found = remote::wait(client.nodes(&names(more.filter)))?;
        let ident = |node: &apelora_client::Node| node.text("name").or(node.text("uuid")).map(str::to_owned);
        nodes.extend(found.iter().filter_map(ident));
    }
    let mut known = HashSet::new();
    nodes.retain(|node| known.insert(node.clone()));
    match nodes.is_empty() {
        false => Ok(nodes),
        true if filtered => Err(Failure::Failed("no node was found with these filters".to_owned())),
        true => Err(Failure::usage("no node is given; name nodes, or use --nodes-from or a filter")),
    }
}

/// Builds a query that fetches only the name and UUID of the nodes matching `filter`.
pub(super) fn names(filter: NodeFilter) -> NodeQuery {
    node::query(filter, ["uuid", "name"].map(str::to_owned).to_vec())
}

/// Reads a file with one node in each line.
fn read(file: &Path) -> Result<Vec<String>, Failure> {
    let text = match file.as_os_str() == "-" {
        true => io::read_to_string(io::stdin()),
        false => fs::read_to_string(file),
    };
    let text = text.map_err(|why| Failure::usage(format_args!("--nodes-from: {}: {why}", file.display())))?;
    let lines = text.lines().map(|line| line.split_once('#').map_or(line, |(node, _)| node).trim());
    Ok(lines.filter(|node| !node.is_empty()).map(str::to_owned).collect())
}

/// Applies `change` to each of `nodes`, and prints a table of the results.
///
/// # Errors
/// Returns [`Failure::Shown`] if the API refused the change for any node.
pub(super) fn run(
    client: &Client,
    format: Format,
    nodes: &[String],
    change: &BulkChange,
) -> Result<(), Failure> {
    let shows_progress = nodes.len() > 1 && io::stderr().is_terminal();
    let results = remote::wait(change_all(client, nodes, change, shows_progress));
    if shows_progress {
        progress("");
    }
    let results = results?;
    print(format, &table(&results), &results)?;
    match results.iter().any(|node| [NodeOutcome::Refused, NodeOutcome::NotTried].contains(&node.result)) {
        true => Err(Failure::Shown),
        false => Ok(()),
    }
}

fn table(results: &[NodeResult]) -> String {
    let table = Table::new(results)
        .column("Node", Fit::Whole, |row| &row.node)
        .column("Result", Fit::Whole, |row| <&str>::from(row.result))
        .column("Entry", Fit::Whole, |row| row.entries.join(" "))
        .column("Details", Fit::Wrap, |row| &row.details);
    let mut counts = BTreeMap::<_, usize>::new();
    for row in results {
        *counts.entry(row.result).or_default() += 1;
    }
    let counts: Vec<_> =
        counts.into_iter().map(|(outcome, n)| format!("{n} {}", <&str>::from(outcome))).collect();
    format!("{}\n\n{}", table.render(columns()), counts.join(", "))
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
            progress(&format!("{} of {}", results.len() + 1, nodes.len()));
        }
        let (result, stops) = match change.apply(client, node).await {
            Ok(result) => (result, false),
            Err(why) if results.is_empty() && !concerns_one_node(&why) => return Err(why),
            Err(why) => {
                (NodeResult::new(node, NodeOutcome::Refused, why.to_string()), !concerns_one_node(&why))
            }
        };
        results.push(result);
        if stops {
            break;
        }
    }
    let rest = nodes.iter().skip(results.len());
    results.extend(rest.map(|node| NodeResult::new(node, NodeOutcome::NotTried, "")));
    Ok(results)
}

/// Replaces the progress line on the terminal.
fn progress(text: &str) {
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
            Self::Add(new) => {
                let (entry, is_new) = assert(client, node, new).await?;
                let result = match is_new {
                    true => NodeResult::new(node, NodeOutcome::Held, ""),
                    false => {
                        let by = entry.asserted_by.as_deref().unwrap_or("(hidden)");
                        NodeResult::new(
                            node,
                            NodeOutcome::Unchanged,
                            format!("asserted at {} by {by}", entry.asserted_at),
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

/// Creates a maintenance entry, and returns it with `true`. If an identical entry already exists, returns
/// that entry with `false`.
///
/// # Errors
/// Returns a [`ClientError`] if the request fails. The status is 409 if a different entry of the same type
/// exists. The message then ends with that entry's reason.
pub(super) async fn assert(
    client: &Client,
    node: &str,
    new: &NewMaintenanceEntry,
) -> Result<(MaintenanceEntry, bool), ClientError> {
    let mut refusal = match client.add_entry(node, new).await {
        Err(ClientError::Refused(refusal)) if refusal.status == 409 && !refusal.is_lock() => refusal,
        answer => return Ok((answer?, true)),
    };
    // Report the original refusal even if the entries cannot be read.
    let entries = client.entries(node).await.unwrap_or_default();
    match entries.into_iter().find(|entry| refusal.message.contains(&entry.uuid)) {
        Some(entry) if entry.reason == new.reason && entry.extra == new.extra => Ok((entry, false)),
        Some(MaintenanceEntry { reason: Some(reason), .. }) => {
            refusal.message.push_str(": ");
            refusal.message.push_str(&reason);
            Err(ClientError::Refused(refusal))
        }
        _ => Err(ClientError::Refused(refusal)),
    }
}
