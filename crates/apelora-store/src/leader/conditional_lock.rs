//! Changes a node while no other conditional lock can be taken.
//!
//! Each such transaction first writes the row of the leader lease. That serializes them on one database server, and
//! makes all but one fail their certification on Galera. The retry then sees the winner's power lock.

use std::collections::BTreeSet;

use apelora_fencing::MemberName;
use apelora_maintenance::Stamp;
use futures_util::future::BoxFuture;
use uuid::Uuid;

use super::member_node;
use super::transaction::touch_lease;
use crate::engine::{Conn, DbError};
use crate::node_write::{ChangeNode, lock_node};
use crate::retry::{Abort, RetryableWrite};
use crate::schema::AdoptedTables;
use crate::{ChangeError, ChangedNode, LockedRow, NodeChange, NodeKey, Store};

/// Plans the change from the locked node and the members that have a power lock.
type Decide<'a> = &'a mut (dyn FnMut(&LockedRow, &BTreeSet<MemberName>) -> Result<NodeChange, ()> + Send);

impl Store {
    /// Like [`Self::change_node`], but `decide` also receives the members that have a power lock.
    ///
    /// These transactions run one at a time in the whole database, so each sees the locks of all earlier ones.
    ///
    /// # Errors
    /// Fails like [`Self::change_node`].
    pub async fn change_node_exclusively<E: Send>(
        &self,
        key: &NodeKey,
        stamp: &Stamp,
        mut decide: impl FnMut(&LockedRow, &BTreeSet<MemberName>) -> Result<NodeChange, E> + Send,
    ) -> Result<ChangedNode, ChangeError<E>> {
        let mut refusal = None;
        let mut decide = |row: &LockedRow, locked: &BTreeSet<MemberName>| {
            decide(row, locked).map_err(|error| refusal = Some(error))
        };
        let result = self.change_node_exclusively_dyn(key, stamp, &mut decide).await;
        result.map_err(|error| error.with_refusal(refusal))
    }

    fn change_node_exclusively_dyn<'a>(
        &'a self,
        key: &'a NodeKey,
        stamp: &'a Stamp,
        decide: Decide<'a>,
    ) -> BoxFuture<'a, Result<ChangedNode, ChangeError<()>>> {
        let mut write = ExclusiveChange { key, stamp, adopted: self.adopted_tables(), decide };
        Box::pin(async move { self.transact(&mut write).await.map_err(Into::into) })
    }
}

struct ExclusiveChange<'a> {
    key: &'a NodeKey,
    stamp: &'a Stamp,
    adopted: &'a AdoptedTables,
    decide: Decide<'a>,
}

impl RetryableWrite for ExclusiveChange<'_> {
    type Locked = Option<LockedRow>;
    type Output = ChangedNode;
    type Refusal = ChangeError<()>;

    fn change_id(&self) -> Uuid {
        self.stamp.change
    }

    async fn lock(&mut self, tx: &mut Conn) -> Result<Self::Locked, DbError> {
        touch_lease(tx).await?;
        lock_node(tx, self.key).await
    }

    async fn write(&mut self, tx: &mut Conn, row: Self::Locked) -> Result<ChangedNode, Abort<Self::Refusal>> {
        let locked_members = member_node::locked_members(tx).await?;
        let (key, stamp, adopted) = (self.key, self.stamp, self.adopted);
        let decide = &mut |row: &LockedRow| (self.decide)(row, &locked_members);
        ChangeNode { key, stamp, adopted, decide }.write(tx, row).await
    }
}
