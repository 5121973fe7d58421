//! Reads the entries of a node and of the relatives that Ironic switches together with it.

use std::collections::HashSet;

use apelora_maintenance::LockedNode;
use apelora_maintenance::gate::Relation;
use futures_util::future::BoxFuture;
use serde_json::Value;

use crate::engine::{Conn, DbError};
use crate::table::{CHUNK_SIZE, entry, node};
use crate::{Cell, NodeColumn, NodeFilter, NodeKey, NodeQuery, NodeRow, Store, StoreError};

impl Store {
    /// The columns that [`Self::family`] needs.
    pub const FAMILY_COLUMNS: [NodeColumn; 5] =
        [NodeColumn::Id, NodeColumn::Uuid, NodeColumn::Name, NodeColumn::ParentNode, NodeColumn::DriverInfo];

    /// Reads some columns of a node, but only if no hold can concern it. That is the usual case, and costs one query.
    pub fn free_node<'a>(
        &'a self,
        key: &'a NodeKey,
        columns: &'a [NodeColumn],
    ) -> BoxFuture<'a, Result<Option<NodeRow>, StoreError>> {
        Box::pin(async move { Ok(node::read_if_free(&mut self.reader().await?, key, columns).await?) })
    }

    /// Returns those of a node and its relatives that have active entries. No row is locked.
    ///
    /// `row` must have [`Self::FAMILY_COLUMNS`].
    pub fn family(&self, row: NodeRow) -> BoxFuture<'_, Result<Vec<(Relation, LockedNode)>, StoreError>> {
        Box::pin(async move {
            let mut conn = self.reader().await?;
            let mut family = Family::default();
            let mut parent = powering_parent(&row);
            family.add_tree(&mut conn, row, Relation::Itself, Relation::Below).await?;
            while let Some(uuid) = parent.take().filter(|uuid| !family.seen.contains(uuid)) {
                if let Some(row) = node::read(&mut conn, &NodeKey::Uuid(uuid), &Self::FAMILY_COLUMNS).await? {
                    parent = powering_parent(&row);
                    family.add_tree(&mut conn, row, Relation::SamePower, Relation::SamePower).await?;
                }
            }
            let mut held = Vec::new();
            for members in family.members.chunks(CHUNK_SIZE) {
                let ids: Vec<_> = members.iter().map(|(_, row)| node::id(row)).collect();
                let mut entries = entry::read_for_nodes(&mut conn, &ids).await?;
                held.extend(members.iter().filter_map(|(relation, row)| {
                    Some((*relation, entries.remove(&node::id(row))?.into_locked_node(row)))
                }));
            }
            Ok(held)
        })
    }
}

/// The nodes that were found so far.
#[derive(Default)]
struct Family {
    members: Vec<(Relation, NodeRow)>,
    /// Their UUIDs. Nothing keeps `parent_node` from forming a circle.
    seen: HashSet<String>,
}

impl Family {
    /// Adds `top` with the relation `relation`, and all nodes under it with the relation `below`.
    async fn add_tree(
        &mut self,
        conn: &mut Conn,
        top: NodeRow,
        relation: Relation,
        below: Relation,
    ) -> Result<(), DbError> {
        let mut parents: Vec<Cell> = self.add(relation, top).into_iter().collect();
        while !parents.is_empty() {
            let batch = parents.split_off(parents.len().saturating_sub(CHUNK_SIZE));
            let mut query = NodeQuery::new(&Store::FAMILY_COLUMNS, u32::MAX);
            query.filters.push(NodeFilter::OneOf(NodeColumn::ParentNode, batch));
            for child in node::list(conn, &query, None, usize::MAX).await?.unwrap_or_default() {
                parents.extend(self.add(below, child));
            }
        }
        Ok(())
    }

    /// Adds a node, and returns its UUID if it is new.
    fn add(&mut self, relation: Relation, row: NodeRow) -> Option<Cell> {
        let uuid = row.text(NodeColumn::Uuid)?.to_owned();
        self.seen.insert(uuid.clone()).then(|| {
            self.members.push((relation, row));
            uuid.into()
        })
    }
}

/// Returns the parent that Ironic switches on before this node.
///
/// Source: Ironic's `node_power_action`.
fn powering_parent(row: &NodeRow) -> Option<String> {
    let parent = row.text(NodeColumn::ParentNode)?;
    let driver_info: Value =
        row.json(NodeColumn::DriverInfo).and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default();
    (driver_info["has_dedicated_power_supply"] != true).then(|| parent.to_owned())
}
