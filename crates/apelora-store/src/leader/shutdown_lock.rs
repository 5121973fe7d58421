//! Takes and ends the power lock of a member that shuts down cleanly.
//!
//! The lock is an entry of the member's node ([`apelora_maintenance::shutdown_lock`]). If the member has no
//! node of its own, or another service has reserved the node, the lock is kept in the member's row instead.

use apelora_fencing::identity::SystemUuid;
use apelora_fencing::ids::MemberName;
use apelora_fencing::reason::ReasonCode;
use apelora_maintenance::{Authority, Operation, Stamp, plan, shutdown_lock};
use futures_util::future::BoxFuture;
use serde_json::json;
use uuid::Uuid;

use super::member::MemberWithProof;
use super::node_links::{LinkedNode, NodeLinks};
use super::operator_writes::{LockedMember, OperatorWriteError, audit_row, row_id};
use super::transaction::FencingTx;
use super::{member, member_node};
use crate::engine::{Conn, DbError, ErrorClass, clock};
use crate::node_write::apply_plan;
use crate::retry::{Abort, RetryableWrite};
use crate::table::audit::{self, NewAuditRow};
use crate::table::{change_feed, entry, node};
use crate::{NodeColumn, NodeRow, Store, StoreError};

const TAKEN: &str = "cluster.member.shutdown_began";
const ENDED: &str = "cluster.member.shutdown_ended";

/// A shutdown lock that was taken or renewed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TakenShutdownLock {
    /// The UUID of the node that has the entry; `None` if the lock is kept in the member's row.
    pub node_uuid: Option<String>,
}

/// The hardware UUID of each member, if it is known.
type MemberHardware = Vec<(MemberName, Option<SystemUuid>)>;

impl Store {
    /// Lists the stored members with their hardware UUIDs.
    pub fn member_hardware(&self) -> BoxFuture<'_, Result<MemberHardware, StoreError>> {
        Box::pin(async move {
            let members = member::read_rows(&mut self.reader().await?).await?;
            Ok(members.into_iter().map(|(name, row)| (name, row.model.hardware)).collect())
        })
    }

    /// Takes or renews the shutdown lock of a member. Returns `None` if no leader has stored such a member.
    ///
    /// The caller must check that `actor` has system authority. Do not reuse `stamp` for another change.
    pub fn take_shutdown_lock<'a>(
        &'a self,
        member: &'a MemberName,
        actor: &'a Authority,
        stamp: &'a Stamp,
    ) -> BoxFuture<'a, Result<Option<TakenShutdownLock>, OperatorWriteError>> {
        Box::pin(async move {
            let mut write = TakeLock { member, actor, stamp, clock_offset: self.clock_offset() };
            Ok(self.transact(&mut write).await?)
        })
    }
}

/// The transaction of [`Store::take_shutdown_lock`].
struct TakeLock<'a> {
    member: &'a MemberName,
    actor: &'a Authority,
    stamp: &'a Stamp,
    clock_offset: i64,
}

impl RetryableWrite for TakeLock<'_> {
    type Locked = LockedMember;
    type Output = Option<TakenShutdownLock>;
    type Refusal = ReasonCode;

    fn change_id(&self) -> Uuid {
        self.stamp.change
    }

    async fn lock(&mut self, conn: &mut Conn) -> Result<LockedMember, DbError> {
        // Proofs are not read, because a host of another version may not know their kind.
        let members = member::lock_rows(conn, &[self.member]).await?;
        Ok(LockedMember { now: clock::read(conn, self.clock_offset).await?, members })
    }

    async fn write(
        &mut self,
        conn: &mut Conn,
        LockedMember { now, members }: LockedMember,
    ) -> Result<Self::Output, Abort<ReasonCode>> {
        let Self { member: name, actor, stamp, .. } = *self;
        let Some(stored) = members.get(name) else { return Ok(None) };
        let mut tx = FencingTx::without_lease(conn, now);
        let links = NodeLinks::new(name, stored);
        let is_shared = member_node::shares_node(tx.conn(), links).await?;
        let mut rows = member_node::lock_nodes(&mut tx, links, false).await?;
        let bound = member_node::bound_index(links, &rows).map(|index| rows.swap_remove(index));
        let mut node = bound.filter(|row| !is_shared && is_writable(row));
        if let Some(row) = &mut node {
            let stamp = Stamp { change: row_id(stamp, "node"), ..stamp.clone() };
            change_node(tx.conn(), row, name, &shutdown_lock::assertion(now.utc()), &stamp).await?;
        }
        member::set_shutdown_lock(&mut tx, name, node.is_none().then_some(now)).await?;

        let node = node.as_ref().map(|row| LinkedNode::new(row).columns);
        let node_uuid = node.as_ref().map(|node| node.uuid.clone());
        let row = NewAuditRow {
            node_uuid: node_uuid.clone(),
            node_name: node.and_then(|node| node.name),
            summary: format!("{name} shuts down. It is not powered off until it has had time to boot."),
            evidence: json!({ "host": stamp.host }).to_string(),
            ..audit_row(stamp, actor, TAKEN, name)
        };
        audit::insert_rows(tx.conn(), vec![row]).await?;
        change_feed::insert(tx.conn(), stamp.change, change_feed::MEMBER, name.as_str(), stamp.at).await?;
        Ok(Some(TakenShutdownLock { node_uuid }))
    }
}

/// Ends the shutdown lock of a member whose row is locked. Returns whether a lock has ended.
///
/// An entry stays if another service has reserved its node. With `skip_locked`, it also stays if another
/// transaction has locked the node. The leader's next pass then ends it.
pub(super) async fn end(
    tx: &mut FencingTx<'_>,
    name: &MemberName,
    stored: &MemberWithProof,
    actor: &Authority,
    stamp: &Stamp,
    skip_locked: bool,
) -> Result<bool, DbError> {
    let mut has_ended = member::clear_shutdown_lock(tx, name).await?;
    for mut row in member_node::lock_nodes(tx, NodeLinks::new(name, stored), skip_locked)
        .await?
        .into_iter()
        .filter(is_writable)
    {
        let entries = entry::read_for_node(tx.conn(), node::id(&row)).await?.entries;
        if let Some(lock) = entries.iter().find(|entry| entry.is_shutdown_lock_of(name.as_str())) {
            let stamp = Stamp { change: row_id(stamp, &lock.uuid.to_string()), ..stamp.clone() };
            change_node(tx.conn(), &mut row, name, &Operation::release(lock.uuid), &stamp).await?;
            has_ended = true;
        }
    }
    if has_ended {
        let summary = format!("The shutdown lock of {name} has ended.");
        let row =
            NewAuditRow { summary, evidence: json!({}).to_string(), ..audit_row(stamp, actor, ENDED, name) };
        audit::insert_rows(tx.conn(), vec![row]).await?;
    }
    Ok(has_ended)
}

fn is_writable(row: &NodeRow) -> bool {
    row.text(NodeColumn::Reservation).is_none()
}

/// Changes a locked node as the author of the member's shutdown lock.
async fn change_node(
    conn: &mut Conn,
    row: &mut NodeRow,
    member: &MemberName,
    operation: &Operation,
    stamp: &Stamp,
) -> Result<(), DbError> {
    let locked = entry::read_for_node(conn, node::id(row)).await?.into_locked_node(row);
    let plan = plan(operation, &locked, &shutdown_lock::author(member.as_str()), &mut |_| true, stamp)
        .map_err(|denial| DbError::new(ErrorClass::Other, denial.to_string()))?;
    apply_plan(conn, row, &plan, stamp).await.map_err(|abort| match abort {
        Abort::Stale(error) | Abort::Database(error) => error,
        Abort::Refused(never) | Abort::Duplicate(never) => match never {},
    })
}
