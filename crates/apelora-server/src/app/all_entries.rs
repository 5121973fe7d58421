//! Lists the maintenance entries of all nodes, for example to find entries left behind by a former owner.

use apelora_maintenance::NodeFacts;
use apelora_store::{EntryNode, EntryQuery, EntryWithNode, StoreError};
use time::PrimitiveDateTime;

use super::maintenance::{RedactedEntry, redact_entry};
use super::{App, store_error};
use crate::auth::Caller;
use crate::authorise::{self, RequiredRules, VisibleNodes};
use crate::error::ApiError;
use crate::machine_accounts;

/// How many more entries to fetch at a time when filtering leaves too few for a page.
const REFILL_LIMIT: u32 = 1_000;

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
}

impl EntrySelection {
    /// It looks only at the redacted entry, so that nobody can guess hidden text by filtering for it.
    fn contains(&self, visible: &VisibleEntry) -> bool {
        let entry = &visible.redacted.entry;
        let is =
            |wanted: &Option<String>, value: &str| wanted.as_deref().is_none_or(|wanted| wanted == value);
        let texts = [entry.reason.as_deref(), Some(entry.reference.as_str()), visible.node.name.as_deref()];
        let has_text = |part: &str| texts.iter().flatten().any(|text| text.to_lowercase().contains(part));
        (visible.stale || !self.stale)
            && (visible.redacted.overdue || !self.overdue)
            && is(&self.entry_type, &entry.entry_type)
            && is(&self.reference, &entry.reference)
            && is(&self.author, &entry.asserted_by)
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
        let mut query =
            EntryQuery { project, below_system: selection.stale, planned: selection.planned, marker, limit };
        let now = self.now();
        let mut entries = Vec::new();
        loop {
            let page = self.store.entries_of_all_nodes(&query).await.map_err(|failure| match failure {
                StoreError::UnknownMarker(marker) => ApiError::bad_request(format!(
                    "There is no active maintenance entry {marker}; it may have been released. Start again without the marker"
                )),
                other => store_error(other),
            })?;
            let Some(last) = page.last().map(|placed| placed.entry.uuid.to_string()) else {
                return Ok(EntryPage { entries, has_more: false });
            };
            let is_full = page.len() == query.limit as usize;
            for placed in page {
                entries.extend(
                    redact_if_visible(caller, placed, selection.planned, now)
                        .filter(|visible| selection.contains(visible)),
                );
                if entries.len() == limit as usize {
                    return Ok(EntryPage { entries, has_more: true });
                }
            }
            if !is_full {
                return Ok(EntryPage { entries, has_more: false });
            }
            query.marker = Some(last);
            query.limit = REFILL_LIMIT;
        }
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
