//! Database writes that an operator requests. They need no leader lease.
//!
//! * Confirm that a member is off.
//! * Trust a member's BMC again.
//! * Declare that a member is hung rather than booting.
//! * Dismiss the finding that a member may run instances twice.
//! * Record that the database was restored.
//!
//! The first four start by locking the member's row, so they never overlap with the leader's transactions on
//! that member.

use std::collections::BTreeSet;

use apelora_fencing::Limits;
use apelora_fencing::ids::{Incarnation, MemberName};
use apelora_fencing::memory_store::MemoryStore;
use apelora_fencing::proof_kind::ProofKind;
use apelora_fencing::reason::ReasonCode;
use apelora_fencing::stored_rows::Boot;
use apelora_fencing::write::{AuditAction, AuditRow, CheckFinding};
use apelora_maintenance::{Authority, Scope, Stamp};
use apelora_status::text::ReasonText as _;
use futures_util::future::BoxFuture;
use serde_json::json;
use uuid::Uuid;

use super::audit_rows::{self, fenced_summary};
use super::fault_entry::{FaultEntryTask, PlannedFaultEntry};
use super::member::{self, MemberMap, MemberWithProof};
use super::proof::{self, NewProofRow};
use super::switch::SetSwitch;
use super::transaction::FencingTx;
use super::{Warning, lease, shutdown_lock, status_tables};
use crate::engine::{Conn, DbError, DbTime, ErrorClass, clock};
use crate::retry::{Abort, RetryableWrite, WriteError};
use crate::table::audit::{self, NewAuditRow};
use crate::table::change_feed;
use crate::{DatabaseMessage, Store, StoreError};

/// The author of a restore's audit row. The command works on the database, so it has no authenticated user.
const RESTORE_USER: &str = "system:restore";

/// An operator's confirmation that a member is off.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OffConfirmation {
    /// The member's name, typed in full by the operator.
    pub member: MemberName,
    /// The member's incarnation that was shown to the operator.
    pub incarnation: Incarnation,
    /// How the operator knows that the member is off.
    pub reason: String,
    /// Whether the confirmation stays valid if the BMC reads On. If false, an On reading cancels it.
    pub although_it_reads_on: bool,
    /// The operator who confirms that the member is off.
    pub actor: Authority,
}

/// The result of a stored confirmation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfirmedOff {
    /// The audit rows that were written.
    pub audit: Vec<AuditRow>,
    /// Problems to log.
    pub warnings: Vec<Warning>,
}

/// An operator's write failed, or its result is unknown.
#[derive(Debug, thiserror::Error)]
pub enum OperatorWriteError {
    /// The write was refused. Nothing was stored.
    #[error("{}", .0.sentence())]
    Refused(ReasonCode),
    /// Nothing was stored. Retrying later may succeed.
    #[error("{}", .0.unavailable_text())]
    Unavailable(#[source] DatabaseMessage),
    /// Nothing was stored, and retrying does not help.
    #[error("The database could not make the change. The service's log has the cause")]
    Failed(#[source] DatabaseMessage),
    /// The response to the COMMIT was lost, so the change may or may not have been made.
    #[error(
        "The database did not confirm the change. It was made completely or not at all: check before you retry"
    )]
    Unknown(#[source] DatabaseMessage),
}

impl From<WriteError<ReasonCode>> for OperatorWriteError {
    fn from(error: WriteError<ReasonCode>) -> Self {
        match error {
            WriteError::Refused(reason) => Self::Refused(reason),
            WriteError::Charset => {
                Self::Failed(DatabaseMessage::new("a character that an adopted table cannot store"))
            }
            WriteError::Unavailable(cause) => Self::Unavailable(cause),
            WriteError::Failed(cause) => Self::Failed(cause),
            WriteError::Unknown(cause) => Self::Unknown(cause),
        }
    }
}

impl Store {
    /// Stores an operator's confirmation that a member is off. The member counts as proven off from then on.
    ///
    /// If a power-off is in progress, its result does not affect the confirmation. Do not reuse `stamp` for
    /// another change.
    ///
    /// # Errors
    /// Fails on a database error, or returns [`OperatorWriteError::Refused`] with one of these reasons:
    ///
    /// * `seen_online`: the member was Online when a leader last checked.
    /// * `back_online`: `confirmation.incarnation` is not the member's current incarnation.
    pub fn confirm_off<'a>(
        &'a self,
        confirmation: &'a OffConfirmation,
        stamp: &'a Stamp,
    ) -> BoxFuture<'a, Result<ConfirmedOff, OperatorWriteError>> {
        Box::pin(async move {
            let mut write = StoreConfirmation { confirmation, stamp, clock_offset: self.clock_offset() };
            Ok(self.transact(&mut write).await?)
        })
    }

    /// Marks a member's BMC as trusted again. Returns whether the BMC had been distrusted.
    ///
    /// The latest reading is checked in the same transaction, with the member's row locked. Otherwise the
    /// worker could store another false reading in between, which the operator has never seen.
    ///
    /// Do not reuse `stamp` for another change.
    ///
    /// # Errors
    /// Returns [`OperatorWriteError::Refused`] with `distrusted` if, at its latest stored check, the BMC read
    /// Off while the cluster saw the server running. All other errors come from the database.
    pub fn trust_bmc<'a>(
        &'a self,
        member: &'a MemberName,
        actor: &'a Authority,
        reason: &'a str,
        stamp: &'a Stamp,
    ) -> BoxFuture<'a, Result<bool, OperatorWriteError>> {
        self.clear_flag(MemberFlag::Distrusted, member, actor, reason, stamp)
    }

    /// Clears a member's flag on a person's word. Returns whether it was set.
    ///
    /// Do not reuse `stamp` for another change.
    pub fn clear_flag<'a>(
        &'a self,
        block: MemberFlag,
        member: &'a MemberName,
        actor: &'a Authority,
        reason: &'a str,
        stamp: &'a Stamp,
    ) -> BoxFuture<'a, Result<bool, OperatorWriteError>> {
        Box::pin(async move {
            let mut write =
                ClearBlock { block, member, actor, reason, stamp, clock_offset: self.clock_offset() };
            Ok(self.transact(&mut write).await?)
        })
    }

    /// Makes a database safe to use after it was restored from a backup. Returns the number of members.
    ///
    /// Members may have been switched off or come back since the backup. This method therefore:
    ///
    /// * lets each member count as recently powered off, until it is seen Online or the loop guard has passed;
    /// * increments every member's incarnation, which invalidates all proofs;
    /// * starts a new epoch with no leader, so that a running worker can no longer write;
    /// * disables HA in the same transaction, because the backup may lack today's power locks;
    /// * writes an audit row, which marks where the trail has a gap. Its number is at least the time in milliseconds,
    ///   and so lies beyond all that were given out since the backup, even after an earlier restore.
    ///
    /// Do not reuse `stamp` for another change.
    pub fn record_restore<'a>(&'a self, stamp: &'a Stamp) -> BoxFuture<'a, Result<u64, StoreError>> {
        Box::pin(self.record_gap(RecordRestore {
            stamp,
            clock_offset: self.clock_offset(),
            disables_ha: true,
        }))
    }

    /// Like [`Self::record_restore`], but keeps HA as it was: for a database that may have lost only its last commits.
    ///
    /// A failover or recovery of the database is unattended, and the server that caused it may have to be fenced.
    pub fn record_failover<'a>(&'a self, stamp: &'a Stamp) -> BoxFuture<'a, Result<u64, StoreError>> {
        Box::pin(self.record_gap(RecordRestore {
            stamp,
            clock_offset: self.clock_offset(),
            disables_ha: false,
        }))
    }

    async fn record_gap(&self, mut write: RecordRestore<'_>) -> Result<u64, StoreError> {
        let mut conn = self.pools().writer(None).await?;
        let now = clock::read(&mut conn, self.clock_offset()).await?;
        crate::copy::skip_ids(&mut conn, audit::TABLE, now.0 / 1_000).await?;
        drop(conn);
        Ok(self.transact(&mut write).await?)
    }
}

/// Creates the audit row of an operator's action on a member, without summary and evidence.
pub(super) fn audit_row(
    stamp: &Stamp,
    actor: &Authority,
    action: &'static str,
    member: &MemberName,
) -> NewAuditRow {
    let row = NewAuditRow::new(row_id(stamp, action), stamp.at, actor, action);
    NewAuditRow { member: Some(member.as_str().to_owned()), ..row }
}

/// Derives the UUID of a new row from `stamp.change` and `name`.
pub(super) fn row_id(stamp: &Stamp, name: &str) -> Uuid {
    Uuid::new_v5(&stamp.change, name.as_bytes())
}

/// One member's locked row and the database's current time.
///
/// `members` is empty if the member has no row.
pub(super) struct LockedMember {
    pub(super) now: DbTime,
    pub(super) members: MemberMap,
}

/// Locks a member's row and reads the database clock. With `create`, a missing row is inserted.
pub(super) async fn lock_member(
    conn: &mut Conn,
    name: &MemberName,
    create: bool,
    clock_offset: i64,
) -> Result<LockedMember, DbError> {
    let names = BTreeSet::from([name.clone()]);
    let mut tx = FencingTx::without_lease(conn, DbTime::default());
    let mut members = member::lock(&mut tx, &names).await?;
    if create && members.is_empty() {
        // A row is needed for the lock. It is rolled back if the write is refused.
        let new = MemberWithProof::default();
        member::insert(&mut tx, name, &new.model).await.map_err(retry_if_duplicate)?;
        members.insert(name.clone(), new);
    }
    let now = clock::read(conn, clock_offset).await?;
    Ok(LockedMember { now, members })
}

/// Marks a duplicate-key error as retryable. The error occurs if a leader has just inserted the member's row.
fn retry_if_duplicate(mut error: DbError) -> DbError {
    if matches!(error.class, ErrorClass::Unique(_)) {
        error.class = ErrorClass::Serialization;
    }
    error
}

/// The transaction of [`Store::confirm_off`].
struct StoreConfirmation<'a> {
    confirmation: &'a OffConfirmation,
    stamp: &'a Stamp,
    clock_offset: i64,
}

impl RetryableWrite for StoreConfirmation<'_> {
    type Locked = LockedMember;
    type Output = ConfirmedOff;
    type Refusal = ReasonCode;

    fn change_id(&self) -> Uuid {
        self.stamp.change
    }

    async fn lock(&mut self, conn: &mut Conn) -> Result<LockedMember, DbError> {
        lock_member(conn, &self.confirmation.member, true, self.clock_offset).await
    }

    async fn write(
        &mut self,
        conn: &mut Conn,
        locked: LockedMember,
    ) -> Result<ConfirmedOff, Abort<ReasonCode>> {
        let OffConfirmation { member: name, incarnation, reason, although_it_reads_on, actor } =
            self.confirmation;
        let stamp = self.stamp;
        let LockedMember { now, members } = locked;
        let mut model = MemoryStore::new(&Limits::PRODUCTION);
        model.members = members.iter().map(|(name, m)| (name.clone(), m.model.clone())).collect();
        let events = model
            .confirm_off(now.as_duration(), name, *incarnation, *although_it_reads_on)
            .map_err(Abort::Refused)?;
        let before = members.get(name).cloned().unwrap_or_default();
        let recovery_started =
            model.members.get(name).and_then(|m| m.proof).is_some_and(|proof| proof.recovery_started);
        let proof_id = row_id(stamp, "proof");
        let evidence = json!({
            "user": actor.user,
            "project": actor.project,
            "scope": actor.scope.map(Scope::as_str),
            "reason": reason,
            "incarnation": incarnation.0,
            "although_it_reads_on": although_it_reads_on,
        });
        let new = NewProofRow {
            id: proof_id,
            member: name,
            incarnation: *incarnation,
            kind: ProofKind::Person,
            record: None,
            evidence: &evidence,
            recovery_started,
        };
        let mut tx = FencingTx::without_lease(conn, now);
        proof::store(&mut tx, &new, before.proof.as_ref()).await?;
        if let Some(row) = model.members.get(name) {
            member::set_boot(&mut tx, name, row.boot).await?;
            member::clear_double_run(&mut tx, name, row.checked_return).await?;
        }

        let mut entry = None;
        if before.fault.incarnation != Some(*incarnation) {
            let reference = proof_id.to_string();
            let task =
                FaultEntryTask::Assert { reference, incarnation: *incarnation, kind: ProofKind::Person };
            let stamp = Stamp { change: row_id(stamp, "node"), ..stamp.clone() };
            entry = Some(PlannedFaultEntry::plan(&mut tx, name, &before, &task, stamp).await?);
        }
        let warnings = entry.as_mut().and_then(|entry| entry.warning.take()).into_iter().collect();
        let (node_uuid, node_name) = entry.as_ref().map(PlannedFaultEntry::node_names).unwrap_or_default();
        let rows = events.iter().map(|event| {
            let summary = match event.action {
                AuditAction::Fenced => fenced_summary(name, ProofKind::Person),
                AuditAction::DoubleRunEnded => audit_rows::summary(event),
                _ => format!("{} confirms that {name} is off.", actor.label()),
            };
            let mut evidence = evidence.clone();
            evidence["proof"] = proof_id.to_string().into();
            evidence["kind"] = ProofKind::Person.as_str().into();
            NewAuditRow {
                node_uuid: node_uuid.clone(),
                node_name: node_name.clone(),
                summary,
                evidence: evidence.to_string(),
                ..audit_row(stamp, actor, event.action.as_str(), name)
            }
        });
        audit::insert_rows(tx.conn(), rows.collect()).await?;
        if let Some(entry) = entry {
            entry.store(&mut tx, name).await?;
        }
        change_feed::insert(tx.conn(), stamp.change, change_feed::MEMBER, name.as_str(), stamp.at).await?;
        Ok(ConfirmedOff { audit: events, warnings })
    }
}

/// A state of a member that an operator can clear.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemberFlag {
    /// The member's BMC is distrusted.
    Distrusted,
    /// The member may be booting, or has a shutdown lock. Once that is cleared, it may be switched off.
    Booting,
    /// The member may run instances a second time.
    DoubleRun,
}

impl MemberFlag {
    fn is_set(self, member: &MemberWithProof) -> bool {
        match self {
            Self::Distrusted => member.model.distrusted,
            Self::DoubleRun => member.model.double_run.is_some(),
            Self::Booting => matches!(member.model.boot, Boot::Awaited | Boot::Since(_) | Boot::Paused(_)),
        }
    }

    /// Returns the audit action to record when an operator clears this block.
    const fn action(self) -> &'static str {
        match self {
            Self::Distrusted => "cluster.bmc.trusted",
            Self::Booting => "cluster.member.boot_ended",
            Self::DoubleRun => "cluster.member.double_run_dismissed",
        }
    }
}

/// The transaction that clears a [`MemberFlag`].
struct ClearBlock<'a> {
    block: MemberFlag,
    member: &'a MemberName,
    actor: &'a Authority,
    reason: &'a str,
    stamp: &'a Stamp,
    clock_offset: i64,
}

impl RetryableWrite for ClearBlock<'_> {
    type Locked = LockedMember;
    type Output = bool;
    type Refusal = ReasonCode;

    fn change_id(&self) -> Uuid {
        self.stamp.change
    }

    async fn lock(&mut self, conn: &mut Conn) -> Result<LockedMember, DbError> {
        lock_member(conn, self.member, false, self.clock_offset).await
    }

    async fn write(&mut self, conn: &mut Conn, locked: LockedMember) -> Result<bool, Abort<ReasonCode>> {
        let Self { block, member: name, actor, reason, stamp, .. } = self;
        let LockedMember { now, members } = locked;
        let Some(stored) = members.get(*name) else { return Ok(false) };
        let mut tx = FencingTx::without_lease(conn, now);
        let was_shutting_down = *block == MemberFlag::Booting
            && shutdown_lock::end(&mut tx, name, stored, actor, stamp, false).await?;
        if !block.is_set(stored) && !was_shutting_down {
            return Ok(false);
        }
        // Not even an operator can trust a BMC while its latest check contradicts the cluster.
        if *block == MemberFlag::Distrusted
            && let Some(last_check) = status_tables::checks(tx.conn(), now).await?.remove(*name)
            && last_check.finding == Some(CheckFinding::Contradiction)
        {
            return Err(Abort::Refused(ReasonCode::Distrusted));
        }
        let summary = match block {
            MemberFlag::Distrusted => {
                member::clear_distrust(&mut tx, name).await?;
                format!("{} trusts the BMC map's entry of {name} again.", actor.label())
            }
            MemberFlag::DoubleRun => {
                member::clear_double_run(&mut tx, name, stored.model.checked_return).await?;
                format!("{} says that {name} runs none of the instances that were moved away.", actor.label())
            }
            MemberFlag::Booting => {
                if block.is_set(stored) || !stored.model.online {
                    member::set_boot(&mut tx, name, Boot::Over).await?;
                }
                format!("{} says that {name} hangs and does not boot: it may be powered off.", actor.label())
            }
        };
        let evidence = json!({ "reason": reason }).to_string();
        let row = NewAuditRow { summary, evidence, ..audit_row(stamp, actor, block.action(), name) };
        audit::insert_rows(tx.conn(), vec![row]).await?;
        change_feed::insert(tx.conn(), stamp.change, change_feed::MEMBER, name.as_str(), stamp.at).await?;
        Ok(true)
    }
}

/// The transaction that invalidates the leader lease and all proofs after a backup was restored.
struct RecordRestore<'a> {
    stamp: &'a Stamp,
    clock_offset: i64,
    disables_ha: bool,
}

impl RetryableWrite for RecordRestore<'_> {
    type Locked = ();
    type Output = u64;
    type Refusal = !;

    fn change_id(&self) -> Uuid {
        self.stamp.change
    }

    /// Revokes the leader lease. Its row must be locked before any member row, so this step comes first.
    async fn lock(&mut self, conn: &mut Conn) -> Result<(), DbError> {
        lease::revoke(conn).await
    }

    async fn write(&mut self, conn: &mut Conn, (): ()) -> Result<u64, Abort<Self::Refusal>> {
        const ACTION: &str = "database.restored";
        let Stamp { change, at, host, .. } = self.stamp;
        let proven = member::proven_off(conn).await?;
        let members = member::end_incarnations(conn).await?;
        status_tables::set_history_gap(conn, self.clock_offset).await?;
        let mut summary =
            "The database was restored: what happened after its backup is missing here.".to_owned();
        if !proven.is_empty() {
            summary.push_str(&format!(" No longer proven off: {}.", proven.join(", ")));
        }
        let actor = Authority::service(RESTORE_USER);
        let row = NewAuditRow {
            summary,
            evidence: json!({ "host": host, "members": members, "proofs_ended": proven }).to_string(),
            ..NewAuditRow::new(row_id(self.stamp, ACTION), *at, &actor, ACTION)
        };
        audit::insert_rows(conn, vec![row]).await?;
        if self.disables_ha {
            let was_enabled = lease::read(conn, 0).await?.enabled;
            let reason = Some("The database was restored");
            SetSwitch { enabled: false, actor: &actor, reason, stamp: self.stamp }
                .store(conn, was_enabled)
                .await?;
        }
        change_feed::insert(conn, *change, change_feed::RESTORE, "", *at).await?;
        Ok(members)
    }
}
