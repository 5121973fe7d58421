//! The planner's input: a node's columns and entries, read under the node's lock.

use time::PrimitiveDateTime;
use uuid::Uuid;

use crate::Entry;

/// The columns of `nodes` that are needed to plan a maintenance change.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct NodeFacts {
    /// The node's UUID (`nodes.uuid`).
    pub uuid: String,
    /// The node's name (`nodes.name`).
    pub name: Option<String>,
    /// The project that owns the node (`nodes.owner`).
    pub owner: Option<String>,
    /// The project that leases the node (`nodes.lessee`).
    pub lessee: Option<String>,
    /// The maintenance flag (`nodes.maintenance`). NULL in the database is read as false.
    pub maintenance: bool,
    /// `nodes.maintenance_reason`, the reason computed from the entries.
    pub maintenance_reason: Option<String>,
    /// The kind of the node's fault, if any (`nodes.fault`).
    pub fault: Option<String>,
    /// The current provision state (`nodes.provision_state`).
    pub provision_state: Option<String>,
    /// The provision state that the node is moving to (`nodes.target_provision_state`).
    pub target_provision_state: Option<String>,
    /// When the provision state last changed, in UTC (`nodes.provision_updated_at`).
    pub provision_updated_at: Option<PrimitiveDateTime>,
}

/// A node and its active entries, read while the node's database row is locked.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LockedNode {
    /// The node's columns.
    pub node: NodeFacts,
    /// Its active entries, ordered by `(asserted_at, id)`.
    pub entries: Vec<Entry>,
    /// Its windows that have not started, the earliest first.
    ///
    /// A caller may leave this empty unless it adds or releases one entry, advances windows or deletes the node.
    pub planned: Vec<Entry>,
}

/// The ids and the time of a change.
///
/// They are created once per request, before the node is locked, so a retried transaction writes the same
/// rows. If the answer to a COMMIT is lost, the store looks for the change's id to find out whether it was
/// committed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stamp {
    /// The id of the change. The ids of history and audit rows are derived from it.
    pub change: Uuid,
    /// The id for a new entry.
    pub entry: Uuid,
    /// The time of the change, in UTC and whole seconds.
    pub at: PrimitiveDateTime,
    /// The host name of the service that makes the change, stored in `node_history.conductor`.
    pub host: String,
}

impl Stamp {
    /// Creates the stamp of a change. `now` is truncated to whole seconds, the precision that is stored.
    ///
    /// Ironic's MariaDB tables drop or round fractions of a second, whereas the other engines keep them.
    pub fn new(change: Uuid, entry: Uuid, now: PrimitiveDateTime, host: String) -> Self {
        Self { change, entry, at: now.replace_nanosecond(0).unwrap_or(now), host }
    }

    /// Derives the `n`-th additional UUID from the change's id. The result is the same on every retry.
    pub(crate) fn derive_id(&self, n: usize) -> Uuid {
        Uuid::new_v5(&self.change, &n.to_be_bytes())
    }
}
