//! `--dry-run`: says what the server would do, by running its planner on the entries that it lists.
//!
//! The preview does not know the server's policy.

use apelora_client::api::{MaintenanceEntry, NewMaintenanceEntry, ShortRefusal};
use apelora_client::{Account, Client, ClientError};
use apelora_maintenance::entry_types::FAULT;
use apelora_maintenance::{
    Authority, Denial, Entry, LockedNode, NewEntry, NodeFacts, Operation, Outcome, Scope, combined_reason,
    json, plan,
};
use apelora_status::foreign_text::shell_quote;
use serde_json::{Map, Value};
use uuid::Uuid;

use crate::system;

/// A node's entries, and the caller's authority on the node.
pub(super) struct Preview {
    locked: LockedNode,
    actor: Authority,
}

impl Preview {
    /// `entries` are the node's active entries and planned windows.
    pub(super) async fn new(
        client: &Client,
        node: &str,
        entries: &[MaintenanceEntry],
    ) -> Result<Self, ClientError> {
        let Account { user, project } = client.account().await?.unwrap_or_default();
        let scope = if project.is_empty() { Scope::System } else { scope_of(client, node, &project).await? };
        let convert = |planned: bool| {
            let some = entries.iter().filter(|entry| entry.is_planned() == planned);
            some.map(to_entry).collect::<Result<Vec<_>, _>>()
        };
        let active = convert(false)?;
        // Flag, reason and fault agree with the entries, so that the planner has nothing to reconcile.
        let fault = entries.iter().find(|entry| entry.entry_type == FAULT);
        let node = NodeFacts {
            maintenance: !active.is_empty(),
            maintenance_reason: combined_reason(&active),
            fault: fault.and_then(|entry| entry.extra.get("fault")?.as_str().map(str::to_owned)),
            ..NodeFacts::default()
        };
        Ok(Self {
            locked: LockedNode { node, entries: active, planned: convert(true)? },
            actor: Authority { scope: Some(scope), user, name: None, project },
        })
    }

    /// Previews adding `request`. An amendment that changes nothing is [`Outcome::Unchanged`].
    pub(super) fn add(&self, request: &NewMaintenanceEntry) -> Result<Outcome, Denial> {
        let outcome = self.outcome(&Operation::Add(NewEntry {
            entry_type: request.entry_type.clone(),
            reason: request.reason.clone(),
            extra: extra_text(&request.extra),
            reference: request.reference.clone(),
            from: request.from.as_deref().and_then(json::parse_iso),
            until: request.until.as_deref().and_then(json::parse_iso),
            moves: request.moves.as_deref().and_then(|uuid| Uuid::parse_str(uuid).ok()),
        }))?;
        let is_stored = |entry| self.locked.entries.contains(entry) || self.locked.planned.contains(entry);
        let is_same = matches!(&outcome, Outcome::Amended(entry) if is_stored(entry));
        Ok(if is_same { Outcome::Unchanged } else { outcome })
    }

    pub(super) fn release(&self, entry: Uuid, note: Option<&str>) -> Result<(), Denial> {
        self.outcome(&Operation::Release { entry, note: note.map(str::to_owned) }).map(drop)
    }

    pub(super) fn release_all(&self) -> Result<(), Denial> {
        self.outcome(&Operation::ReleaseAll).map(drop)
    }

    fn outcome(&self, operation: &Operation) -> Result<Outcome, Denial> {
        let plan = plan(operation, &self.locked, &self.actor, &mut |_| true, &system::stamp(""))?;
        Ok(plan.outcome().clone())
    }
}

/// Words a denial as the server would.
pub(super) fn describe_denial(denial: &Denial, node: &str) -> String {
    ShortRefusal::of_denial(denial, &shell_quote(node)).in_one_line(denial)
}

/// Returns the scope of `project` on the node. A project that sees a node of others must be an operator's.
async fn scope_of(client: &Client, node: &str, project: &str) -> Result<Scope, ClientError> {
    let node = client.node(node).await?;
    let roles = [("owner", Scope::Owner), ("lessee", Scope::Lessee)];
    let role = roles.into_iter().find(|(field, _)| node.text(field) == Some(project));
    Ok(role.map_or(Scope::System, |(_, scope)| scope))
}

fn to_entry(entry: &MaintenanceEntry) -> Result<Entry, ClientError> {
    let unreadable = || ClientError::Answer(format!("the entry {}", entry.uuid));
    Ok(Entry {
        uuid: Uuid::parse_str(&entry.uuid).map_err(|_| unreadable())?,
        entry_type: entry.entry_type.clone(),
        reason: entry.reason.clone(),
        scope: entry.scope,
        asserted_by: entry.asserted_by.clone().unwrap_or_default(),
        asserted_by_name: entry.asserted_by_name.clone(),
        asserted_by_project: entry.asserted_by_project.clone().unwrap_or_default(),
        asserted_at: json::parse_iso(&entry.asserted_at).ok_or_else(unreadable)?,
        extra: extra_text(&entry.extra),
        reference: entry.reference().unwrap_or_default().to_owned(),
    })
}

fn extra_text(extra: &Map<String, Value>) -> Option<String> {
    json::to_string(extra).ok().filter(|_| !extra.is_empty())
}
