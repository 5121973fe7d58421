//! Lists the maintenance entries of all nodes, for example to find entries left behind by a former owner.

use std::collections::HashSet;

use apelora_maintenance::{Entry, NodeFacts, Scope};
use apelora_store::{EntryNode, EntryQuery, EntryWithNode, StoreError};
use time::PrimitiveDateTime;

use super::maintenance::{RedactedEntry, redact_entry};
use super::{App, store_error};
use crate::auth::Caller;
use crate::authorise::{self, RequiredRules, VisibleNodes};
use crate::error::ApiError;
use crate::machine_accounts;

/// Which entries a list contains. An entry must meet every condition.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct EntrySelection {
    pub(crate) stale: bool,
    /// Planned windows instead of active entries.
    pub(crate) planned: bool,
    pub(crate) overdue: bool,
    pub(crate) entry_type: Option<String>,
    pub(crate) reference: Option<String>,
    pub(crate) author: Option<String>,
    /// A part of the reason, the reference or the node's name, in lower case.
    pub(crate) text: Option<String>,
    pub(crate) before: Option<PrimitiveDateTime>,
    pub(crate) since: Option<PrimitiveDateTime>,
    /// The UUIDs of the nodes.
    pub(crate) nodes: Option<HashSet<String>>,
}

impl EntrySelection {
    /// Checks every condition but `stale`, which a redacted entry cannot tell.
    fn contains(&self, node: &EntryNode, entry: &Entry, now: PrimitiveDateTime) -> bool {
        let is =
            |wanted: &Option<String>, value: &str| wanted.as_deref().is_none_or(|wanted| wanted == value);
        let texts = [entry.reason.as_deref(), Some(entry.reference.as_str()), node.name.as_deref()];
        let has_text = |part: &str| texts.iter().flatten().any(|text| text.to_lowercase().contains(part));
        self.nodes.as_ref().is_none_or(|nodes| nodes.contains(&node.uuid))
            && (!self.overdue || entry.is_overdue(now))
            && is(&self.entry_type, &entry.entry_type)
            && is(&self.reference, &entry.reference)
            && self.author.as_deref().is_none_or(|user| entry.is_by(user))
            && self.before.is_none_or(|before| entry.asserted_at < before)
            && self.since.is_none_or(|since| entry.asserted_at >= since)
            && self.text.as_deref().is_none_or(has_text)
    }
}

/// A page of entries, limited to what the caller may see.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct EntryPage {
    pub(crate) entries: Vec<VisibleEntry>,
    /// Whether there may be further entries.
    pub(crate) has_more: bool,
}

/// An entry with its node.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct VisibleEntry {
    pub(crate) node: EntryNode,
    pub(crate) redacted: RedactedEntry,
    /// Whether the project that asserted the entry no longer owns or leases the node.
    pub(crate) stale: bool,
    /// Whether the caller may release the entry.
    pub(crate) releasable: bool,
}

impl App {
    /// Returns up to `limit` entries after the pagination marker (`GET /apelora/v1/maintenance`).
    ///
    /// Omits the entries of nodes that the caller may not see.
    pub(crate) async fn entries_of_all_nodes(
        &self,
        caller: &Caller,
        visible_nodes: VisibleNodes,
        selection: &EntrySelection,
        marker: Option<String>,
        limit: u32,
    ) -> Result<EntryPage, ApiError> {
        let project = match visible_nodes {
            VisibleNodes::All => None,
            VisibleNodes::Project(project) => Some(project),
        };
        // These conditions come before the policy checks and save most of them. They see entries unredacted, so the time
        // of the answer would betray hidden text to anybody but an operator.
        let mut early = selection.clone();
        if authorise::authority(caller, &NodeFacts::default()).scope != Some(Scope::System) {
            let EntrySelection { entry_type, nodes, .. } = early;
            early = EntrySelection { entry_type, nodes, ..EntrySelection::default() };
        }
        let query = EntryQuery {
            project,
            below_system: selection.stale,
            planned: selection.planned,
            entry_type: early.entry_type.clone(),
            reference: early.reference.clone(),
            author: early.author.clone(),
            marker,
            limit,
        };
        let now = self.now();
        let mut entries = Vec::new();
        let mut accept = |placed: EntryWithNode| {
            let selected = Some(placed)
                .filter(|placed| early.contains(&placed.node, &placed.entry, now))
                .and_then(|placed| redact_if_visible(caller, placed, selection.planned, now))
                .filter(|visible| visible.stale || !selection.stale)
                // Only the redacted entry decides, so that nobody can guess hidden text by filtering for it.
                .filter(|visible| selection.contains(&visible.node, &visible.redacted.entry, now));
            selected.map(|visible| entries.push(visible)).is_some()
        };
        self.store.entries_of_all_nodes(&query, &mut accept).await.map_err(|failure| match failure {
            StoreError::UnknownMarker(marker) => ApiError::bad_request(format!(
                "There is no active maintenance entry {marker}; it may have been released. Start again without the marker"
            )),
            other => store_error(other),
        })?;
        Ok(EntryPage { has_more: entries.len() == limit as usize, entries })
    }
}

/// Redacts an entry for the caller. Returns `None` if the caller may not see the entry at all.
fn redact_if_visible(
    caller: &Caller,
    placed: EntryWithNode,
    planned: bool,
    now: PrimitiveDateTime,
) -> Option<VisibleEntry> {
    let EntryWithNode { node, entry } = placed;
    let facts = NodeFacts {
        uuid: node.uuid.clone(),
        owner: node.owner.clone(),
        lessee: node.lessee.clone(),
        ..NodeFacts::default()
    };
    RequiredRules::All(&[authorise::NODE_GET, authorise::ENTRY_GET]).check(caller, &facts).ok()?;
    let stale = entry.is_stale(node.owner.as_deref(), node.lessee.as_deref());
    let authority = authorise::authority(caller, &facts);
    let releasable = authority.check_floor(&entry).is_ok()
        && machine_accounts::may_release(caller, &entry)
        && authorise::may_release(caller, &facts, &entry);
    let redacted = redact_entry(entry, planned, &authority, now);
    Some(VisibleEntry { node, redacted, stale, releasable })
}
