//! Finds the node that belongs to a member, and the `system` entries on it.
//!
//! Members are matched to nodes by UUID, never by name, because anyone who may create a node can choose its
//! name. Only entries of scope `system` count, so that only operators influence the cluster.

use std::collections::{BTreeMap, BTreeSet};

use apelora_fencing::ids::MemberName;
use apelora_fencing::memory_store::StoredMember;
use apelora_maintenance::{Entry, Scope};
use futures_util::future::BoxFuture;

use super::member::{self, MemberMap, MemberWithProof};
use super::transaction::{FencingTx, LockLevel};
use crate::engine::{Conn, DbError};
use crate::table::{CHUNK_SIZE, entry, node};
use crate::{
    Cell, EntryNode, EntryWithNode, NodeColumn, NodeFilter, NodeKey, NodeQuery, NodeRow, Store, StoreError,
};

/// The node columns that this module needs.
const COLUMNS: [NodeColumn; 6] = [
    NodeColumn::Id,
    NodeColumn::Uuid,
    NodeColumn::Name,
    NodeColumn::Owner,
    NodeColumn::Lessee,
    NodeColumn::Maintenance,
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

/// A node with its entries of scope `system`.
struct NodeWithEntries {
    node: EntryNode,
    /// The active entries of scope `system`, oldest first.
    entries: Vec<Entry>,
    /// Whether operators have taken the node out of service.
    in_maintenance: bool,
}

impl NodeWithEntries {
    fn new(row: &NodeRow, mut entries: Vec<Entry>) -> Self {
        let node = entry_node(row);
        // A flag without entries was set through Ironic. It counts only on a node without an owner, because
        // an owner could have set it.
        let only_flag =
            entries.is_empty() && node.owner.is_none() && row.bool(NodeColumn::Maintenance) == Some(true);
        entries.retain(|entry| entry.scope == Scope::System);
        Self { in_maintenance: only_flag || !entries.is_empty(), node, entries }
    }

    fn has_entry_of_type(&self, types: &[String]) -> bool {
        self.entries.iter().any(|entry| types.contains(&entry.entry_type))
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

/// Whether the member has a power lock, that is, a `system` entry whose type is in `types`.
///
/// Also takes database locks on the nodes that match the member's [`uuids`].
pub(super) async fn is_power_locked(
    tx: &mut FencingTx<'_>,
    member: &StoredMember,
    types: &[String],
) -> Result<bool, DbError> {
    if types.is_empty() {
        return Ok(false);
    }
    let ids: Vec<i64> = read_nodes(tx.conn(), [member].into_iter()).await?.iter().map(node::id).collect();
    if ids.is_empty() {
        return Ok(false);
    }
    let rows = node::lock_all(tx.lock(LockLevel::Node), &ids, false).await?;
    Ok(with_entries(tx.conn(), &rows).await?.iter().any(|node| node.has_entry_of_type(types)))
}

/// Marks each member that has a power lock, that is, a `system` entry whose type is in `types`.
pub(super) async fn load_power_locks(
    conn: &mut Conn,
    members: &mut MemberMap,
    types: &[String],
) -> Result<(), DbError> {
    let rows = read_nodes(conn, members.values().map(|member| &member.model)).await?;
    let mut nodes = with_entries(conn, &rows).await?;
    nodes.retain(|node| node.has_entry_of_type(types));
    for MemberWithProof { model, .. } in members.values_mut() {
        model.power_locked = nodes.iter().any(|locked| is_locked_by(model, &locked.node));
    }
    Ok(())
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
    /// Whether operators have taken the node out of service. If so, the member is not used as a restart
    /// target.
    pub in_maintenance: bool,
}

impl Store {
    /// Reads each member's node. Skips members that have neither a node uuid nor a hardware UUID.
    pub fn member_nodes(&self) -> BoxFuture<'_, Result<BTreeMap<MemberName, MemberNode>, StoreError>> {
        Box::pin(async move {
            let mut conn = self.snapshot().await?;
            let read = async {
                let mut members = member::read_rows(&mut conn).await?;
                members.retain(|_, member| key(&member.model).is_some());
                let rows = read_nodes(&mut conn, members.values().map(|member| &member.model)).await?;
                let nodes = with_entries(&mut conn, &rows).await?;
                Ok(members
                    .into_iter()
                    .map(|(name, member)| (name, member_node(&member.model, &nodes)))
                    .collect())
            };
            let result = read.await;
            conn.rollback().await;
            result
        })
    }

    /// Returns those members whose nodes are out of service. A member without a node is in service.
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

fn member_node(member: &StoredMember, nodes: &[NodeWithEntries]) -> MemberNode {
    let own_node = nodes.iter().find(|node| is_node_of(&node.node, member));
    let locking = nodes.iter().filter(|node| is_locked_by(member, &node.node));
    let locks = locking.flat_map(|node| {
        let locks = node.entries.iter().filter(|entry| entry.locks_power());
        locks.map(|entry| EntryWithNode { node: node.node.clone(), entry: entry.clone() })
    });
    let [named_uuid, hardware_uuid] = uuids(member);
    MemberNode {
        power_locks: locks.collect(),
        in_maintenance: own_node.is_some_and(|node| node.in_maintenance),
        node: own_node.map(|node| node.node.clone()),
        hardware_uuid,
        mapped_uuid: named_uuid,
    }
}
