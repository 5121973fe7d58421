//! Finds the node that belongs to a member, and the `system` entries on it.
//!
//! Members are matched to nodes by UUID, never by name, because anyone who may create a node can choose its
//! name. Only entries of scope `system` count, so that only operators influence the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use apelora_fencing::ids::MemberName;
use apelora_fencing::memory_store::StoredMember;
use apelora_maintenance::{Entry, Scope};
use futures_util::future::BoxFuture;
use time::OffsetDateTime;

use super::member::{self, MemberMap};
use super::transaction::{FencingTx, LockLevel};
use crate::engine::{Conn, DbError};
use crate::table::{CHUNK_SIZE, entry, node};
use crate::{
    Cell, EntryNode, EntryWithNode, NodeColumn, NodeFilter, NodeKey, NodeQuery, NodeRow, Store, StoreError,
};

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

/// Returns the candidate UUIDs of a member's node.
///
/// These are the node UUID from the BMC map and the member's hardware UUID.
fn uuids(member: &StoredMember) -> [Option<String>; 2] {
    [member.node.map(|uuid| uuid.to_string()), member.hardware.map(|uuid| uuid.to_string())]
}

/// Whether a node is the member's node.
///
/// If the BMC map names a node for the member, only that node matches. Otherwise a node matches if its uuid
/// equals the member's hardware UUID and no project owns the node.
pub(super) fn is_node_of(node: &EntryNode, member: &StoredMember) -> bool {
    match uuids(member) {
        [Some(mapped), _] => mapped.eq_ignore_ascii_case(&node.uuid),
        [None, Some(hardware)] => hardware.eq_ignore_ascii_case(&node.uuid) && node.owner.is_none(),
        [None, None] => false,
    }
}

/// Returns the key for looking up the member's node. Check the node that is found with [`is_node_of`].
pub(super) fn key(member: &StoredMember) -> Option<NodeKey> {
    uuids(member).into_iter().flatten().next().map(NodeKey::Uuid)
}

/// Whether a power lock on `node` applies to `member`.
///
/// It applies if the node has any of the member's [`uuids`]. This is deliberately less strict than
/// [`is_node_of`]: editing the BMC map or giving the node an owner must not disable a power lock.
fn is_locked_by(member: &StoredMember, node: &EntryNode) -> bool {
    uuids(member).into_iter().flatten().any(|uuid| uuid.eq_ignore_ascii_case(&node.uuid))
}

/// Whether a member's only link to a node is a hardware UUID that another running member reports too.
///
/// Apelora asserts no entry on such a node, because the entry would take the other member out of service.
/// Members that are not running do not count: a server that joined again under a new name leaves such a row.
pub(super) async fn shares_node(
    conn: &mut Conn,
    name: &MemberName,
    member: &StoredMember,
) -> Result<bool, DbError> {
    if member.node.is_some() || member.hardware.is_none() {
        return Ok(false);
    }
    let all = member::read_rows(conn).await?;
    Ok(all
        .iter()
        .any(|(other, row)| other != name && row.model.online && row.model.hardware == member.hardware))
}

/// A node with its entries of scope `system`.
struct NodeWithEntries {
    node: EntryNode,
    /// The active entries of scope `system`, oldest first.
    entries: Vec<Entry>,
    /// Whether operators have taken the node out of service.
    in_maintenance: bool,
    disable_power_off: bool,
}

impl NodeWithEntries {
    fn new(row: &NodeRow, mut entries: Vec<Entry>) -> Self {
        let node = entry_node(row);
        // A flag without entries was set through Ironic. It counts only on a node without an owner, because
        // an owner could have set it.
        let only_flag =
            entries.is_empty() && node.owner.is_none() && row.bool(NodeColumn::Maintenance) == Some(true);
        entries.retain(|entry| entry.scope == Scope::System);
        let disable_power_off = row.bool(NodeColumn::DisablePowerOff) == Some(true);
        Self { in_maintenance: only_flag || !entries.is_empty(), node, entries, disable_power_off }
    }

    /// Whether the node's `disable_power_off` counts for `member`.
    ///
    /// A project can set the field on a node that it creates, so an owned node counts only if the BMC map
    /// names it.
    fn disables_power_off_of(&self, member: &StoredMember) -> bool {
        self.disable_power_off
            && is_locked_by(member, &self.node)
            && (self.node.owner.is_none() || is_node_of(&self.node, member))
    }
}

/// Reads the nodes that match the [`uuids`] of any of `members`.
async fn read_nodes(
    conn: &mut Conn,
    members: impl Iterator<Item = &StoredMember>,
) -> Result<Vec<NodeRow>, DbError> {
    let uuids: BTreeSet<String> = members.flat_map(uuids).flatten().collect();
    let uuids: Vec<Cell> = uuids.into_iter().map(Cell::Text).collect();
    let mut rows = Vec::new();
    for uuids in uuids.chunks(CHUNK_SIZE) {
        let mut query = NodeQuery::new(&COLUMNS, u32::try_from(CHUNK_SIZE).unwrap_or(u32::MAX));
        query.filters.push(NodeFilter::OneOf(NodeColumn::Uuid, uuids.to_vec()));
        rows.extend(node::list(conn, &query).await?.unwrap_or_default());
    }
    Ok(rows)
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

/// Returns the node columns that are shown with an entry.
pub(super) fn entry_node(row: &NodeRow) -> EntryNode {
    let text = |column| row.text(column).map(str::to_owned);
    EntryNode {
        uuid: text(NodeColumn::Uuid).unwrap_or_default(),
        name: text(NodeColumn::Name),
        owner: text(NodeColumn::Owner),
        lessee: text(NodeColumn::Lessee),
    }
}

/// Locks and reads the nodes that match the member's [`uuids`].
///
/// With `skip_locked`, nodes that another transaction has locked are left out.
pub(super) async fn lock_nodes(
    tx: &mut FencingTx<'_>,
    member: &StoredMember,
    skip_locked: bool,
) -> Result<Vec<NodeRow>, DbError> {
    let ids: Vec<i64> = read_nodes(tx.conn(), [member].into_iter()).await?.iter().map(node::id).collect();
    if ids.is_empty() {
        return Ok(Vec::new());
    }
    node::lock_all(tx.lock(LockLevel::Node), &ids, skip_locked).await
}

/// Like [`load_guards`] for one member, but first takes database locks on its nodes.
pub(super) async fn lock_guards(
    tx: &mut FencingTx<'_>,
    name: &MemberName,
    member: &mut StoredMember,
    types: &[String],
) -> Result<(), DbError> {
    let rows = lock_nodes(tx, member, false).await?;
    set_guards(name, member, &with_entries(tx.conn(), &rows).await?, types);
    Ok(())
}

/// Loads each member's power locks and `disable_power_off` from its nodes.
///
/// A power lock is a `system` entry whose type is in `types`.
pub(super) async fn load_guards(
    conn: &mut Conn,
    members: &mut MemberMap,
    types: &[String],
) -> Result<(), DbError> {
    let rows = read_nodes(conn, members.values().map(|member| &member.model)).await?;
    let mut nodes = with_entries(conn, &rows).await?;
    nodes.retain(|node| node.disable_power_off || !node.entries.is_empty());
    for (name, member) in members {
        set_guards(name, &mut member.model, &nodes, types);
    }
    Ok(())
}

fn set_guards(name: &MemberName, member: &mut StoredMember, nodes: &[NodeWithEntries], types: &[String]) {
    let entries = nodes.iter().filter(|node| is_locked_by(member, &node.node)).flat_map(|node| &node.entries);
    let power_locked =
        entries.clone().any(|entry| types.contains(&entry.entry_type) && !entry.is_shutdown_lock());
    let shutdowns = entries.filter(|entry| entry.is_shutdown_lock_of(name.as_str()));
    let since_epoch = |entry: &Entry| entry.shutdown_at().assume_utc() - OffsetDateTime::UNIX_EPOCH;
    let shutdown_at = shutdowns.map(|entry| Duration::try_from(since_epoch(entry)).unwrap_or_default()).max();
    member.disable_power_off = nodes.iter().any(|node| node.disables_power_off_of(member));
    member.power_locked = power_locked;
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
    /// Reads each member's node. Skips members without a node uuid, a hardware UUID and a shutdown lock.
    pub fn member_nodes(&self) -> BoxFuture<'_, Result<BTreeMap<MemberName, MemberNode>, StoreError>> {
        Box::pin(async move {
            let mut conn = self.snapshot().await?;
            let read = async {
                let mut members = member::read_rows(&mut conn).await?;
                members.retain(|_, m| key(&m.model).is_some() || m.model.shutdown_lock.is_some());
                let rows = read_nodes(&mut conn, members.values().map(|member| &member.model)).await?;
                let nodes = with_entries(&mut conn, &rows).await?;
                Ok(members
                    .into_iter()
                    .map(|(name, member)| (name.clone(), member_node(&name, &member.model, &nodes)))
                    .collect())
            };
            let result = read.await;
            conn.rollback().await;
            result
        })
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

fn member_node(name: &MemberName, member: &StoredMember, nodes: &[NodeWithEntries]) -> MemberNode {
    let own_node = nodes.iter().find(|node| is_node_of(&node.node, member));
    let locking = nodes.iter().filter(|node| is_locked_by(member, &node.node));
    let locks = locking.flat_map(|node| {
        let is_foreign =
            |entry: &Entry| entry.is_shutdown_lock() && !entry.is_shutdown_lock_of(name.as_str());
        let locks = node.entries.iter().filter(move |entry| entry.locks_power() && !is_foreign(entry));
        locks.map(|entry| EntryWithNode { node: node.node.clone(), entry: entry.clone() })
    });
    let [named_uuid, hardware_uuid] = uuids(member);
    MemberNode {
        power_locks: locks.collect(),
        in_maintenance: own_node.is_some_and(|node| node.in_maintenance) || member.shutdown_lock.is_some(),
        node: own_node.map(|node| node.node.clone()),
        hardware_uuid,
        mapped_uuid: named_uuid,
    }
}
