//! Reads fencing data for the worker, the API and commands. Multi-statement reads use one snapshot.

use std::time::Duration;

use apelora_fencing::ids::{Incarnation, MemberName, RecordId};
use apelora_fencing::memory_store::MemoryStore;
use apelora_fencing::stored_rows::StoredState;
use apelora_maintenance::entry_types;
use futures_util::future::BoxFuture;

use super::member::MemberMap;
use super::{
    EvidenceRow, FenceRecord, LeaderConfig, LeaseState, MemberDetails, PastState, ProofDetails, ProofQuery,
    RecordQuery, StatusRow, StoredInstance, StoredRecovery, evidence, fence_record, inventory, lease, member,
    member_node, member_states, proof, record_world, recovery, status_tables,
};
use crate::engine::{Conn, DbError, DbTime, clock};
use crate::{Store, StoreError};

type RecordWithEvidence = (FenceRecord, Vec<EvidenceRow>);

impl Store {
    /// Reads all data for one pass from a single database snapshot. Ages are measured by the database's
    /// clock.
    pub fn persisted<'a>(
        &'a self,
        config: &'a LeaderConfig,
    ) -> BoxFuture<'a, Result<StoredState, StoreError>> {
        Box::pin(async move {
            let mut conn = self.snapshot().await?;
            let read = async {
                let now = clock::read(&mut conn, self.clock_offset()).await?;
                let mut model = MemoryStore::new(&config.limits);
                let members = read_members(&mut conn, &config.power_locking_types).await?;
                model.members = members.into_iter().map(|(name, member)| (name, member.model)).collect();
                model.records =
                    fence_record::open_or_recent(&mut conn, now, config.limits.loop_guard).await?;
                model.history_gap_at = status_tables::history_gap(&mut conn).await?.map(DbTime::as_duration);
                model.cluster = lease::cluster(&mut conn).await?;
                model.enabled = lease::read(&mut conn, self.clock_offset()).await?.enabled;
                Ok(model.read(now.as_duration()))
            };
            let result = read.await;
            conn.rollback().await;
            result
        })
    }

    /// Reads the leader lease.
    pub fn lease(&self) -> BoxFuture<'_, Result<LeaseState, StoreError>> {
        Box::pin(async move { Ok(lease::read(&mut self.reader().await?, self.clock_offset()).await?) })
    }

    /// Reads the latest status document. Returns `None` if none has been published.
    pub fn leader_status(&self) -> BoxFuture<'_, Result<Option<StatusRow>, StoreError>> {
        Box::pin(async move {
            Ok(status_tables::status(&mut self.reader().await?, self.document_cache(), self.clock_offset())
                .await?)
        })
    }

    /// Reads all stored members, sorted by name.
    pub fn stored_members(&self) -> BoxFuture<'_, Result<Vec<MemberDetails>, StoreError>> {
        Box::pin(async move {
            let mut conn = self.snapshot().await?;
            let read = async {
                let members = read_members(&mut conn, &entry_types::power_locking_names()).await?;
                Ok(member_details(&mut conn, members, self.clock_offset()).await?)
            };
            let result = read.await;
            conn.rollback().await;
            result
        })
    }

    /// Reads the recent states of one member or of all, oldest first. `within` is how far to look back.
    pub fn member_states<'a>(
        &'a self,
        member: Option<&'a MemberName>,
        within: Duration,
    ) -> BoxFuture<'a, Result<Vec<PastState>, StoreError>> {
        Box::pin(async move {
            let mut conn = self.reader().await?;
            let now = clock::read(&mut conn, self.clock_offset()).await?;
            Ok(member_states::list(&mut conn, member, within, now).await?)
        })
    }

    /// Reads a page of proofs, newest first.
    pub fn proofs<'a>(
        &'a self,
        query: &'a ProofQuery,
    ) -> BoxFuture<'a, Result<Vec<ProofDetails>, StoreError>> {
        Box::pin(async move {
            let mut conn = self.reader().await?;
            let now = clock::read(&mut conn, self.clock_offset()).await?;
            let proofs = proof::list(&mut conn, query).await?;
            Ok(proofs.into_iter().map(|proof| proof.into_details(now)).collect())
        })
    }

    /// Reads a page of fence records, newest first.
    pub fn fence_records<'a>(
        &'a self,
        query: &'a RecordQuery,
    ) -> BoxFuture<'a, Result<Vec<FenceRecord>, StoreError>> {
        Box::pin(async move {
            let records = fence_record::list(&mut self.reader().await?, query).await?;
            Ok(records.into_iter().map(|record| record.row).collect())
        })
    }

    /// Reads the first fence record of one failure of a member.
    pub fn first_fence_record<'a>(
        &'a self,
        member: &'a MemberName,
        incarnation: Incarnation,
    ) -> BoxFuture<'a, Result<Option<FenceRecord>, StoreError>> {
        Box::pin(async move {
            let record =
                fence_record::first_of_incarnation(&mut self.reader().await?, member, incarnation).await?;
            Ok(record.map(|record| record.row))
        })
    }

    /// Reads a fence record and its ordered list of evidence.
    pub fn fence_record(
        &self,
        id: RecordId,
    ) -> BoxFuture<'_, Result<Option<RecordWithEvidence>, StoreError>> {
        Box::pin(async move {
            let mut conn = self.snapshot().await?;
            let read = async {
                let Some(record) = fence_record::read(&mut conn, id).await? else { return Ok(None) };
                Ok(Some((record.row, evidence::list(&mut conn, id).await?)))
            };
            let result = read.await;
            conn.rollback().await;
            result
        })
    }

    /// Reads the input of the decision behind a fence record, as JSON text. Returns `None` if none is kept.
    pub fn fence_record_world(&self, id: RecordId) -> BoxFuture<'_, Result<Option<String>, StoreError>> {
        Box::pin(async move { Ok(record_world::read(&mut self.reader().await?, id).await?) })
    }

    /// Reads the instance restarts of `member`, oldest first. `None` selects all members.
    pub fn recoveries<'a>(
        &'a self,
        member: Option<&'a MemberName>,
    ) -> BoxFuture<'a, Result<Vec<StoredRecovery>, StoreError>> {
        Box::pin(async move {
            let mut conn = self.reader().await?;
            let now = clock::read(&mut conn, self.clock_offset()).await?;
            Ok(recovery::list(&mut conn, member, now).await?)
        })
    }

    /// Reads the inventory of all members, sorted by project and instance name.
    pub fn inventory(&self) -> BoxFuture<'_, Result<Vec<StoredInstance>, StoreError>> {
        self.inventory_of(None)
    }

    /// Like [`Self::inventory`], for one member if it is given.
    ///
    /// It reads only that member's row. The leader replaces both rows of a move in one transaction.
    pub fn inventory_of<'a>(
        &'a self,
        member: Option<&'a MemberName>,
    ) -> BoxFuture<'a, Result<Vec<StoredInstance>, StoreError>> {
        Box::pin(async move {
            let mut conn = self.reader().await?;
            let now = clock::read(&mut conn, self.clock_offset()).await?;
            Ok(inventory::list(&mut conn, member, now).await?)
        })
    }
}

/// Reads all members, treating entries of the given types as power locks.
pub(super) async fn member_details(
    conn: &mut Conn,
    members: MemberMap,
    clock_offset: i64,
) -> Result<Vec<MemberDetails>, DbError> {
    let now = clock::read(conn, clock_offset).await?;
    let mut checks = status_tables::checks(conn, now).await?;
    let stored = members.into_iter().map(|(name, m)| MemberDetails {
        row: m.model.row(now.as_duration()),
        proof: m.proof.map(|proof| proof.into_details(now)),
        check: checks.remove(&name),
        member: name,
    });
    Ok(stored.collect())
}

pub(super) async fn read_members(
    conn: &mut Conn,
    power_locking_types: &[String],
) -> Result<MemberMap, DbError> {
    let mut members = member::read_all(conn).await?;
    member_node::load_guards(conn, &mut members, power_locking_types).await?;
    Ok(members)
}
