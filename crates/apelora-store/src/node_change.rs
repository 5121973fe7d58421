//! Input and result of [`Store::change_node`](crate::Store::change_node).

use apelora_maintenance::{Entry, LockedNode, Plan};

use crate::{NodePatch, NodeRow};

/// A node's locked database row and its active entries.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LockedRow {
    /// The row with every column.
    pub row: NodeRow,
    /// The node and its active entries, in the form that the maintenance planner takes.
    pub node: LockedNode,
}

/// The changes to make to a locked node, in one transaction.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct NodeChange {
    /// New column values.
    pub fields: NodePatch,
    /// The planned change to the node's maintenance entries. It also determines the flag, reason and fault.
    pub plan: Option<Plan>,
    /// Whether to delete the node with its entries and history. If true, `plan` must be the plan of
    /// `Operation::DeleteNode`.
    pub remove_node: bool,
}

impl From<Plan> for NodeChange {
    fn from(plan: Plan) -> Self {
        Self { plan: Some(plan), ..Self::default() }
    }
}

/// The result of a committed node change.
#[derive(Debug, Clone, PartialEq)]
pub struct ChangedNode {
    /// The updated row, with every column. For a deleted node, the row as it was before the deletion.
    pub row: NodeRow,
    /// The entry or planned window that was created or changed, if any.
    pub entry: Option<Entry>,
    /// Whether `entry` was created by this change.
    pub is_new: bool,
    /// The active entries after the change, oldest first; empty if the node was deleted.
    pub entries: Vec<Entry>,
}
