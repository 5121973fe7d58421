//! Reads a page of nodes in bounded memory.
//!
//! A light page takes one query. For a heavy one, a second query fixes its nodes and their order, and these are then
//! read in parts. No connection is held between two parts, so a slow client blocks nothing.

use std::collections::VecDeque;

use futures_util::future::BoxFuture;

use crate::table::{CHUNK_SIZE, node};
use crate::{NodeQuery, NodeRow, Store, StoreError};

/// A page whose texts have more bytes is read in parts.
const WHOLE_MAX: usize = 2 << 20;
/// Maximum size of the texts of a part in bytes. A larger node is a part by itself.
const PART_MAX: u64 = 1 << 20;

/// A page of nodes.
#[derive(Debug)]
pub enum NodePage {
    /// All its nodes.
    Whole(Vec<NodeRow>),
    /// A page that is too heavy to keep in memory.
    InParts(NodeParts),
}

/// The nodes of a page that are not read yet.
#[derive(Debug)]
pub struct NodeParts {
    store: Store,
    query: NodeQuery,
    /// The primary keys of each part.
    parts: VecDeque<Vec<i64>>,
    is_full: bool,
}

impl NodeParts {
    /// Whether the page began with as many nodes as its limit allows.
    pub const fn is_full(&self) -> bool {
        self.is_full
    }

    /// Reads the next nodes; `None` after the last. A node that is gone or no longer passes the filters is left out.
    ///
    /// # Errors
    /// Fails on a database error.
    pub fn next_part(&mut self) -> BoxFuture<'_, Result<Option<Vec<NodeRow>>, StoreError>> {
        Box::pin(async move {
            let Some(ids) = self.parts.pop_front() else { return Ok(None) };
            Ok(Some(node::list_part(&mut *self.store.list_reader().await?, &self.query, &ids).await?))
        })
    }
}

impl Store {
    /// Begins to read a page of nodes.
    ///
    /// # Errors
    /// Returns [`StoreError::UnknownMarker`] if `query.marker` matches no row. Also fails on a database error.
    pub fn node_page<'a>(&'a self, query: &'a NodeQuery) -> BoxFuture<'a, Result<NodePage, StoreError>> {
        Box::pin(async move {
            let mut conn = self.list_reader().await?;
            let after = node::marker_position(&mut conn, query).await?;
            let after =
                after.ok_or_else(|| StoreError::UnknownMarker(query.marker.clone().unwrap_or_default()))?;
            if let Some(rows) = node::list(&mut conn, query, after.as_ref(), WHOLE_MAX).await? {
                return Ok(NodePage::Whole(rows));
            }
            drop(conn);
            let sizes = node::sizes(&mut *self.list_reader().await?, query, after.as_ref()).await?;
            let is_full = sizes.len() == query.limit as usize;
            Ok(NodePage::InParts(NodeParts {
                store: self.clone(),
                query: query.clone(),
                parts: split(sizes),
                is_full,
            }))
        })
    }
}

/// Groups primary keys, given with the sizes of their nodes, into parts.
fn split(sizes: Vec<(i64, u64)>) -> VecDeque<Vec<i64>> {
    let (mut parts, mut bytes) = (VecDeque::<Vec<i64>>::new(), 0);
    for (id, size) in sizes {
        bytes += size;
        match parts.back_mut() {
            Some(part) if bytes <= PART_MAX && part.len() < CHUNK_SIZE => part.push(id),
            _ => {
                parts.push_back(vec![id]);
                bytes = size;
            }
        }
    }
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_part_is_small_unless_one_node_is_not() {
        let half = PART_MAX / 2;
        let sizes = vec![(9, half), (8, half), (7, 1), (6, 16 * PART_MAX), (5, 1), (4, 1)];
        assert_eq!(split(sizes), [vec![9, 8], vec![7], vec![6], vec![5, 4]]);
    }
}
