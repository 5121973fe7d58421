//! Finds the node that belongs to a member, and the `system` entries on it.
//!
//! [`super::node_links`] has the rules. Only entries of scope `system` count, so that only operators influence
//! the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use apelora_fencing::ids::MemberName;
use apelora_maintenance::entry_types::FAULT;
use apelora_maintenance::{Entry, Scope};
use futures_util::future::BoxFuture;
use time::OffsetDateTime;

use super::member::{self, MemberMap, MemberWithProof};
use super::node_links::{LinkedNode, NodeLinks};
use super::transaction::{FencingTx, LockLevel};
use crate::engine::{Conn, DbError};
use crate::table::{CHUNK_SIZE, entry, node};
use crate::{Cell, EntryNode, EntryWithNode, NodeColumn, NodeFilter, NodeQuery, NodeRow, Store, StoreError};

/// The node columns that this module needs.
const COLUMNS: [NodeColumn; 7] = [
    NodeColumn::Id,
    NodeColumn::Uuid,
    NodeColumn::Name,
    NodeColumn::Owner,
    NodeColumn::Lessee,
    NodeColumn::Maintenance,
    NodeColumn::DisablePowerOff,
];

/// Whether a member's only link to a node is a hardware UUID that another running member reports too.
///
/// Apelora asserts no entry on such a node, because the entry would take the other member out of service.
/// Members that are not running do not count: a server that joined again under a new name leaves such a row.
pub(super) async fn shares_node(conn: &mut Conn, links: NodeLinks<'_>) -> Result<bool, DbError> {
    if links.mapped.is_some() || links.kept.is_some() || links.hardware.is_none() {
        return Ok(false);
    }
    let all = member::read_rows(conn).await?;
    Ok(all.iter().any(|(other, row)| {
        other != links.member && row.model.online && row.model.hardware == links.hardware
    }))
}

/// A node with its entries of scope `system`.
pub(super) struct NodeWithEntries {
    pub(super) node: LinkedNode,
    /// The active entries of scope `system`, oldest first.
    entries: Vec<Entry>,
    /// Whether operators have taken the node out of service.
    pub(super) in_maintenance: bool,
    disable_power_off: bool,
}

impl NodeWithEntries {
    fn new(row: &NodeRow, mut entries: Vec<Entry>) -> Self {
        let node = LinkedNode::new(row);
        // A flag without entries was set through Ironic. It counts only on a node without an owner, because
        // an owner could have set it.
        let only_flag =
            entries.is_empty() && !node.is_owned() && row.bool(NodeColumn::Maintenance) == Some(true);
        entries.retain(|entry| entry.scope == Scope::System);
        let disable_power_off = row.bool(NodeColumn::DisablePowerOff) == Some(true);
        Self { in_maintenance: only_flag || !entries.is_empty(), node, entries, disable_power_off }
    }

    pub(super) fn has_power_lock(&self) -> bool {
        self.entries.iter().any(Entry::locks_power)
    }
}

/// Returns the member's own node among `nodes`.
pub(super) fn bound<'n>(links: NodeLinks<'_>, nodes: &'n [NodeWithEntries]) -> Option<&'n NodeWithEntries> {
    let id = links.bound_node(nodes.iter().map(|node| &node.node))?.id;
    nodes.iter().find(|node| node.node.id == id)
}

/// Returns the index of the member's own node among `rows`.
pub(super) fn bound_index(links: NodeLinks<'_>, rows: &[NodeRow]) -> Option<usize> {
    let nodes: Vec<_> = rows.iter().map(LinkedNode::new).collect();
    let id = links.bound_node(nodes.iter())?.id;
    nodes.iter().position(|node| node.id == id)
}

/// Reads the nodes that have a UUID or the name of any of `members`.
pub(super) async fn read_nodes(conn: &mut Conn, members: &[NodeLinks<'_>]) -> Result<Vec<NodeRow>, DbError> {
    let uuids: BTreeSet<String> = members.iter().flat_map(|links| links.spellings()).collect();
    let names: BTreeSet<String> = members.iter().map(|links| links.member.to_string()).collect();
    let mut rows = BTreeMap::new();
    for (column, texts) in [(NodeColumn::Uuid, uuids), (NodeColumn::Name, names)] {
        let cells: Vec<Cell> = texts.into_iter().map(Cell::Text).collect();
        for cells in cells.chunks(CHUNK_SIZE) {
            let mut query = NodeQuery::new(&COLUMNS, u32::try_from(CHUNK_SIZE).unwrap_or(u32::MAX));
            query.filters.push(NodeFilter::OneOf(column, cells.to_vec()));
            rows.extend(
                node::list(conn, &query, None, usize::MAX)
                    .await?
                    .into_iter()
                    .flatten()
                    .map(|row| (node::id(&row), row)),
            );
        }
    }
    Ok(rows.into_values().collect())
}

/// Reads the maintenance entries of the nodes in `rows`.
async fn with_entries(conn: &mut Conn, rows: &[NodeRow]) -> Result<Vec<NodeWithEntries>, DbError> {
    let mut nodes = Vec::with_capacity(rows.len());
    for rows in rows.chunks(CHUNK_SIZE) {
        let ids: Vec<i64> = rows.iter().map(node::id).collect();
        let mut entries = entry::read_for_nodes(conn, &ids).await?;
        nodes.extend(rows.iter().map(|row| {
            NodeWithEntries::new(row, entries.remove(&node::id(row)).unwrap_or_default().entries)
        }));
    }
    Ok(nodes)
}

/// Reads the nodes of all `members`, with their entries.
pub(super) async fn read_with_entries(
    conn: &mut Conn,
    members: &MemberMap,
) -> Result<Vec<NodeWithEntries>, DbError> {
    let links: Vec<_> = members.iter().map(|(name, member)| NodeLinks::new(name, member)).collect();
    let rows = read_nodes(conn, &links).await?;
    with_entries(conn, &rows).await
}

/// Returns the members that have a power lock or a shutdown lock.
pub(super) async fn locked_members(conn: &mut Conn) -> Result<BTreeSet<MemberName>, DbError> {
    let members = member::read_rows(conn).await?;
    let nodes = read_with_entries(conn, &members).await?;
    let is_locked = |(name, member): &(&MemberName, &MemberWithProof)| {
        member.model.shutdown_lock.is_some() || !member_node(name, member, &nodes).power_locks.is_empty()
    };
    Ok(members.iter().filter(is_locked).map(|(name, _)| name.clone()).collect())
}

/// Locks and reads the nodes whose power locks apply to the member.
///
/// With `skip_locked`, nodes that another transaction has locked are left out.
pub(super) async fn lock_nodes(
    tx: &mut FencingTx<'_>,
    links: NodeLinks<'_>,
    skip_locked: bool,
) -> Result<Vec<NodeRow>, DbError> {
    let found = read_nodes(tx.conn(), &[links]).await?;
    // A project's node with the member's name is left out, so that the project cannot delay a power-off.
    let locking = found.iter().map(LinkedNode::new).filter(|node| links.is_locked_by(node));
    let ids: Vec<i64> = locking.map(|node| node.id).collect();
    if ids.is_empty() {
        return Ok(Vec::new());
    }
    node::lock_all(tx.lock(LockLevel::Node), &ids, skip_locked).await
}

/// Like [`load_guards`] for one member, but first takes database locks on its nodes.
pub(super) async fn lock_guards(
    tx: &mut FencingTx<'_>,
    name: &MemberName,
    member: &mut MemberWithProof,
    types: &[String],
) -> Result<(), DbError> {
    let rows = lock_nodes(tx, NodeLinks::new(name, member), false).await?;
    set_guards(name, member, &with_entries(tx.conn(), &rows).await?, types);
    Ok(())
}

/// Loads each member's power locks, holds and `disable_power_off` from its nodes.
///
/// A power lock is a `system` entry whose type is in `types`.
pub(super) async fn load_guards(
    conn: &mut Conn,
    members: &mut MemberMap,
    types: &[String],
) -> Result<(), DbError> {
    let mut nodes = read_with_entries(conn, members).await?;
    // A node without guards matters only if it can take precedence over an owned node that has one.
    if !nodes.iter().any(|node| node.disable_power_off && node.node.is_owned()) {
        nodes.retain(|node| node.disable_power_off || !node.entries.is_empty());
    }
    for (name, member) in members {
        set_guards(name, member, &nodes, types);
    }
    Ok(())
}

fn set_guards(name: &MemberName, member: &mut MemberWithProof, nodes: &[NodeWithEntries], types: &[String]) {
    let links = NodeLinks::new(name, member);
    let entries = nodes.iter().filter(|node| links.is_locked_by(&node.node)).flat_map(|node| &node.entries);
    let power_locked =
        entries.clone().any(|entry| types.contains(&entry.entry_type) && !entry.is_shutdown_lock());
    let has_hold = entries.clone().any(|entry| !entry.locks_power() && entry.entry_type != FAULT);
    let shutdowns = entries.filter(|entry| entry.is_shutdown_lock_of(name.as_str()));
    let since_epoch = |entry: &Entry| entry.shutdown_at().assume_utc() - OffsetDateTime::UNIX_EPOCH;
    let shutdown_at = shutdowns.map(|entry| Duration::try_from(since_epoch(entry)).unwrap_or_default()).max();
    // A project can set `disable_power_off` on a node that it creates, so an owned node counts only if the
    // BMC map names it.
    let is_disabled = bound(links, nodes).is_some_and(|node| node.disable_power_off)
        || nodes.iter().any(|node| {
            node.disable_power_off && !node.node.is_owned() && links.shares_uuid_with(&node.node)
        });
    let member = &mut member.model;
    member.disable_power_off = is_disabled;
    member.power_locked = power_locked;
    member.has_hold = has_hold;
    // The member's row can hold a shutdown lock too.
    member.shutdown_lock = member.shutdown_lock.max(shutdown_at);
}

/// A member's node, with its power locks and maintenance state.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MemberNode {
    /// The hardware UUID that the member reported when it was last online.
    pub hardware_uuid: Option<String>,
    /// The node uuid in the BMC map, whether or not such a node exists. The value is not updated while the
    /// member has a power lock.
    pub mapped_uuid: Option<String>,
    /// The member's node, if it exists.
    pub node: Option<EntryNode>,
    /// The entries that prevent a power-off of the member, oldest first.
    pub power_locks: Vec<EntryWithNode>,
    /// Whether the node is out of service, or the member shuts down. If so, the member is not used as a
    /// restart target.
    pub in_maintenance: bool,
}

impl Store {
    /// Reads each member's node. Skips members that have no UUID to find it by, and no lock.
    pub fn member_nodes(&self) -> BoxFuture<'_, Result<BTreeMap<MemberName, MemberNode>, StoreError>> {
        Box::pin(async move {
            let (members, nodes) = self.members_and_nodes().await?;
            Ok(by_member(&members, &nodes))
        })
    }

    /// Finds the member whose name `node` has without being bound to it. Letter case is ignored.
    ///
    /// `node` needs its id, UUID, name, owner and lessee. A node that has one of the member's UUIDs
    /// counts as bound, because it can lock the member's power.
    pub fn unbound_namesake<'a>(
        &'a self,
        node: &'a NodeRow,
    ) -> BoxFuture<'a, Result<Option<MemberName>, StoreError>> {
        Box::pin(async move {
            let node = LinkedNode::new(node);
            let Some(name) = &node.columns.name else { return Ok(None) };
            let members = member::read_rows(&mut self.reader().await?).await?;
            let all = || members.iter().map(|(name, member)| NodeLinks::new(name, member));
            let named = || all().filter(|links| links.member.as_str().eq_ignore_ascii_case(name));
            // An owner can rename its node. That must not block the locks of the member that the node belongs to.
            let is_linked = |links: NodeLinks<'_>| links.shares_uuid_with(&node);
            let is_bound = if node.is_owned() { all().any(is_linked) } else { named().any(is_linked) };
            Ok(named().next().filter(|_| !is_bound).map(|links| links.member.clone()))
        })
    }

    /// Reads all members and their nodes from one snapshot.
    pub(super) async fn members_and_nodes(&self) -> Result<(MemberMap, Vec<NodeWithEntries>), DbError> {
        let mut conn = self.snapshot().await?;
        let read = async {
            let members = member::read_rows(&mut conn).await?;
            let nodes = read_with_entries(&mut conn, &members).await?;
            Ok((members, nodes))
        };
        let result = read.await;
        conn.rollback().await;
        result
    }

    /// Returns those members that shut down or whose nodes are out of service.
    pub fn members_in_maintenance<'a>(
        &'a self,
        members: &'a BTreeSet<MemberName>,
    ) -> BoxFuture<'a, Result<BTreeSet<MemberName>, StoreError>> {
        Box::pin(async move {
            let nodes = self.member_nodes().await?;
            let is_in_maintenance =
                |member: &&MemberName| nodes.get(*member).is_some_and(|node| node.in_maintenance);
            Ok(members.iter().filter(is_in_maintenance).cloned().collect())
        })
    }
}

pub(super) fn by_member(members: &MemberMap, nodes: &[NodeWithEntries]) -> BTreeMap<MemberName, MemberNode> {
    let all = members.iter().map(|(name, member)| (name.clone(), member_node(name, member, nodes)));
    all.filter(|(_, node)| *node != MemberNode::default()).collect()
}

fn member_node(name: &MemberName, member: &MemberWithProof, nodes: &[NodeWithEntries]) -> MemberNode {
    let links = NodeLinks::new(name, member);
    let own_node = bound(links, nodes);
    let locking = nodes.iter().filter(|node| !node.entries.is_empty() && links.is_locked_by(&node.node));
    let locks = locking.flat_map(|node| {
        let is_foreign =
            |entry: &Entry| entry.is_shutdown_lock() && !entry.is_shutdown_lock_of(name.as_str());
        let locks = node.entries.iter().filter(move |entry| entry.locks_power() && !is_foreign(entry));
        locks.map(|entry| EntryWithNode { node: node.node.columns.clone(), entry: entry.clone() })
    });
    MemberNode {
        power_locks: locks.collect(),
        in_maintenance: own_node.is_some_and(|node| node.in_maintenance)
            || member.model.shutdown_lock.is_some(),
        node: own_node.map(|node| node.node.columns.clone()),
        hardware_uuid: links.hardware.map(|uuid| uuid.to_string()),
        mapped_uuid: links.mapped.map(|uuid| uuid.to_string()),
    }
}
