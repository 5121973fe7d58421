//! Lists the maintenance entries of all nodes, for example to find entries left behind by a former owner.

use apelora_maintenance::NodeFacts;
use apelora_store::{EntryNode, EntryQuery, EntryWithNode, StoreError};

use super::maintenance::{RedactedEntry, redact_entry};
use super::{App, store_error};
use crate::auth::Caller;
use crate::authorise::{self, RequiredRules, VisibleNodes};
use crate::error::ApiError;

/// How many more entries to fetch at a time when filtering leaves too few for a page.
const REFILL_LIMIT: u32 = 1_000;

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
        stale_only: bool,
        marker: Option<String>,
        limit: u32,
    ) -> Result<EntryPage, ApiError> {
        let project = match visible_nodes {
            VisibleNodes::All => None,
            VisibleNodes::Project(project) => Some(project),
        };
        let mut query = EntryQuery { project, below_system: stale_only, marker, limit };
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
                    redact_if_visible(caller, placed).filter(|redacted| redacted.stale || !stale_only),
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
fn redact_if_visible(caller: &Caller, placed: EntryWithNode) -> Option<VisibleEntry> {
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
        && authorise::may_release(
            caller,
            &facts,
            &entry,
            authorise::ENTRY_REMOVE,
            authorise::MAINTENANCE_CLEAR,
        );
    let redacted = redact_entry(entry, &authority);
    Some(VisibleEntry { node, redacted, stale, releasable })
}
