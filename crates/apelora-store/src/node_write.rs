//! Transactions that create, change and delete nodes.

use apelora_maintenance::{Entry, Outcome, Plan, Stamp};
use uuid::Uuid;

use crate::engine::{Commit, Conn, DbError, ErrorClass};
use crate::messages::hold_events;
use crate::optional_columns::AbsentColumns;
use crate::retry::{Abort, RetryableWrite, WriteError};
use crate::schema::AdoptedTables;
use crate::table::{audit, change_feed, entry, history, node, window};
use crate::{
    ChangeError, ChangedNode, LockedRow, NodeChange, NodeColumn, NodeKey, NodePatch, NodeRow, Unstorable,
};

impl<E> From<WriteError<ChangeError<E>>> for ChangeError<E> {
    fn from(error: WriteError<ChangeError<E>>) -> Self {
        match error {
            WriteError::Refused(error) => error,
            WriteError::Charset => Self::Unstorable(Unstorable::Charset),
            WriteError::Unavailable(cause) => Self::Unavailable(cause),
            WriteError::Failed(cause) => Self::Failed(cause),
            WriteError::Unknown(cause) => Self::Unknown(cause),
        }
    }
}

/// Plans the change of a locked node. If it refuses, it keeps the reason itself.
pub(crate) type Decide<'a> = &'a mut (dyn FnMut(&LockedRow) -> Result<NodeChange, ()> + Send);

/// The transaction that locks and changes a node.
pub(crate) struct ChangeNode<'a> {
    pub(crate) key: &'a NodeKey,
    pub(crate) stamp: &'a Stamp,
    pub(crate) adopted: &'a AdoptedTables,
    pub(crate) decide: Decide<'a>,
}

impl RetryableWrite for ChangeNode<'_> {
    const COMMIT: Commit = Commit::Shared;
    type Locked = Option<LockedRow>;
    type Output = ChangedNode;
    type Refusal = ChangeError<()>;

    fn change_id(&self) -> Uuid {
        self.stamp.change
    }

    async fn lock(&mut self, tx: &mut Conn) -> Result<Self::Locked, DbError> {
        lock_node(tx, self.key).await
    }

    async fn write(
        &mut self,
        tx: &mut Conn,
        locked: Self::Locked,
    ) -> Result<Self::Output, Abort<Self::Refusal>> {
        let Some(locked) = locked else { return Err(Abort::Refused(ChangeError::NotFound)) };
        if let Some(by) = locked.row.text(NodeColumn::Reservation) {
            return Err(Abort::Refused(ChangeError::Reserved { host: by.to_owned() }));
        }
        let NodeChange { fields, plan, remove_node } =
            (self.decide)(&locked).map_err(|()| Abort::Refused(ChangeError::Refused(())))?;
        fields.check().map_err(unstorable)?;
        AbsentColumns::of(tx).await?.check(&fields).map_err(unstorable)?;

        let (stamp, fields, plan) = (self.stamp, &fields, plan.as_ref());
        let LockedRow { mut row, node: before } = locked;
        if fields.is_empty() && plan.is_none() && !remove_node {
            return Ok(ChangedNode { row, entry: None, is_new: false, entries: before.entries });
        }
        if remove_node && plan.is_none() {
            let message = "a node cannot be removed without the plan that ends its entries";
            return Err(DbError::new(ErrorClass::Other, message).into());
        }
        let id = node::id(&row);
        if let Some(plan) = plan {
            write_plan(tx, &row, plan, stamp).await?;
            hold_events::insert(tx, plan).await?;
        }
        if remove_node {
            delete_node(tx, id, self.adopted).await?;
        } else {
            // A plan always updates the row, even with equal values: a Galera cluster detects conflicts only between
            // written rows.
            node::update(tx, &mut row, fields, plan, stamp.at)
                .await
                .map_err(|error| abort_on_conflict(error, fields))?;
        }
        change_feed::insert(tx, stamp.change, change_feed::NODE, &before.node.uuid, stamp.at).await?;
        let entries = match plan {
            _ if remove_node => Vec::new(),
            Some(plan) => plan.entries().to_vec(),
            None => before.entries,
        };
        Ok(changed_node(row, plan, entries))
    }
}

/// Locks a node's row, and reads its entries.
pub(crate) async fn lock_node(tx: &mut Conn, key: &NodeKey) -> Result<Option<LockedRow>, DbError> {
    let Some(row) = node::lock(tx, key).await? else { return Ok(None) };
    Ok(Some(LockedRow { node: window::read_with_entries(tx, &row).await?, row }))
}

/// Writes `plan` and records the change in the change feed. The node's row must already be locked.
pub(crate) async fn apply_plan(
    tx: &mut Conn,
    row: &mut NodeRow,
    plan: &Plan,
    stamp: &Stamp,
) -> Result<(), Abort<!>> {
    write_plan(tx, row, plan, stamp).await?;
    node::update(tx, row, &NodePatch::new(), Some(plan), stamp.at).await?;
    let uuid = row.text(NodeColumn::Uuid).unwrap_or_default();
    Ok(change_feed::insert(tx, stamp.change, change_feed::NODE, uuid, stamp.at).await?)
}

/// Writes a plan's changes to entries, planned windows, history and audit trail.
async fn write_plan<E>(tx: &mut Conn, row: &NodeRow, plan: &Plan, stamp: &Stamp) -> Result<(), Abort<E>> {
    let node_id = node::id(row);
    window::apply(tx, row, plan).await?;
    entry::apply(tx, node_id, plan, stamp.at).await.map_err(|error| {
        if entry::is_duplicate(&error) { Abort::Stale(error) } else { Abort::Database(error) }
    })?;
    history::insert(tx, node_id, plan.history()).await?;
    audit::insert(tx, plan.audit()).await?;
    Ok(())
}

/// Deletes a node and everything that belongs to it.
///
/// Entries are deleted explicitly, because a service that shares an SQLite file may have created that file
/// without foreign keys.
async fn delete_node(tx: &mut Conn, id: i64, adopted: &AdoptedTables) -> Result<(), DbError> {
    for table in ["apelora_history_author", "node_history", "node_maintenance"] {
        node::delete_where(tx, table, "node_id", id).await?;
    }
    for table in &adopted.children {
        node::delete_where(tx, table, "node_id", id).await?;
    }
    node::delete_where(tx, "nodes", "id", id).await?;
    if adopted.allocations {
        node::delete_where(tx, "allocations", "node_id", id).await?;
    }
    Ok(())
}

fn changed_node(row: NodeRow, plan: Option<&Plan>, entries: Vec<Entry>) -> ChangedNode {
    let (entry, is_new) = match plan.map(Plan::outcome) {
        Some(Outcome::Asserted(entry) | Outcome::Planned(entry)) => (Some(entry.clone()), true),
        Some(Outcome::Amended(entry)) => (Some(entry.clone()), false),
        _ => (None, false),
    };
    ChangedNode { row, entry, is_new, entries }
}

fn unstorable<E>(problem: Unstorable) -> Abort<ChangeError<E>> {
    Abort::Refused(ChangeError::Unstorable(problem))
}

fn abort_on_conflict<E>(error: DbError, fields: &NodePatch) -> Abort<ChangeError<E>> {
    match node::conflict(&error, fields) {
        Some(conflict) => Abort::Duplicate(ChangeError::Conflict(conflict)),
        None => Abort::Database(error),
    }
}

/// Creates a node.
pub(crate) struct InsertNode<'a> {
    pub(crate) stamp: &'a Stamp,
    pub(crate) key: NodeKey,
    pub(crate) fields: NodePatch,
    pub(crate) plan: Option<Plan>,
}

impl RetryableWrite for InsertNode<'_> {
    const TAKES_LOCK: bool = false;
    type Locked = ();
    type Output = ChangedNode;
    type Refusal = ChangeError<!>;

    fn change_id(&self) -> Uuid {
        self.stamp.change
    }

    /// Locks nothing, because the row does not exist yet.
    ///
    /// If an earlier attempt is still running, the unique index on `uuid` makes the insert wait.
    async fn lock(&mut self, _tx: &mut Conn) -> Result<(), DbError> {
        Ok(())
    }

    async fn write(&mut self, tx: &mut Conn, (): ()) -> Result<Self::Output, Abort<Self::Refusal>> {
        let Self { stamp, key, fields, plan } = self;
        let plan = plan.as_ref();
        AbsentColumns::of(tx).await?.check(fields).map_err(unstorable)?;
        node::insert(tx, fields, plan, stamp.at).await.map_err(|error| abort_on_conflict(error, fields))?;
        let row = node::read(tx, key, NodeColumn::ALL).await?;
        let row =
            row.ok_or_else(|| DbError::new(ErrorClass::Other, "a node that was just made is not there"))?;
        if let Some(plan) = plan {
            write_plan(tx, &row, plan, stamp).await?;
            hold_events::insert(tx, plan).await?;
        }
        let uuid = row.text(NodeColumn::Uuid).unwrap_or_default();
        change_feed::insert(tx, stamp.change, change_feed::NODE, uuid, stamp.at).await?;
        let entries = plan.map(|plan| plan.entries().to_vec()).unwrap_or_default();
        Ok(changed_node(row, plan, entries))
    }
}
