//! Proofs that a member is off, table `apelora_proof`. Rows are never deleted.

use apelora_fencing::ids::{Incarnation, MemberName, RecordId};
use apelora_fencing::proof_kind::ProofKind;
use apelora_fencing::stored_rows::VoidReason;
use sea_query::{Expr, ExprTrait, Order, Query, SelectStatement};
use serde_json::{Map, Value};
use uuid::Uuid;

use super::transaction::{FencingTx, LeaderTx, insert_row, to_i64, update};
use super::{ProofDetails, ProofQuery};
use crate::CellKind;
use crate::engine::{Conn, DbError, DbTime};

pub(super) const TABLE: &str = "apelora_proof";

const COLUMNS: [(&str, CellKind); 10] = [
    ("seq", CellKind::Int),
    ("id", CellKind::Text),
    ("member", CellKind::Text),
    ("incarnation", CellKind::Int),
    ("kind", CellKind::Text),
    ("record_id", CellKind::Text),
    ("evidence", CellKind::Json),
    ("at", CellKind::Int),
    ("recovery_started", CellKind::Bool),
    ("voided", CellKind::Text),
];

/// A row of `apelora_proof`.
#[derive(Debug, Clone)]
pub(super) struct StoredProofRow {
    pub(super) seq: i64,
    pub(super) id: Uuid,
    pub(super) member: MemberName,
    pub(super) incarnation: Incarnation,
    pub(super) kind: ProofKind,
    pub(super) record: Option<RecordId>,
    pub(super) evidence: String,
    pub(super) at: DbTime,
    pub(super) recovery_started: bool,
    voided: Option<VoidReason>,
}

/// The key in a proof's JSON evidence that is set if the member was seen alive while the proof was valid.
const SEEN_ALIVE: &str = "seen_alive";

impl StoredProofRow {
    /// Whether the member was seen alive although the proof was valid.
    pub(super) fn was_seen_alive(&self) -> Result<bool, DbError> {
        Ok(self.parse_evidence()?.get(SEEN_ALIVE) == Some(&Value::Bool(true)))
    }

    fn parse_evidence(&self) -> Result<Map<String, Value>, DbError> {
        serde_json::from_str(&self.evidence)
            .map_err(|error| DbError::corrupt(format!("{TABLE}: evidence of {}: {error}", self.id)))
    }

    /// Converts the row to the type that queries return.
    pub(super) fn into_details(self, now: DbTime) -> ProofDetails {
        ProofDetails {
            seq: self.seq,
            id: self.id,
            member: self.member,
            incarnation: self.incarnation,
            kind: self.kind,
            record: self.record,
            evidence: self.evidence,
            at: self.at.utc(),
            age: now.since(self.at),
            recovery_started: self.recovery_started,
            voided: self.voided,
        }
    }
}

/// A proof to insert.
#[derive(Debug, Clone)]
pub(super) struct NewProofRow<'a> {
    pub(super) id: Uuid,
    pub(super) member: &'a MemberName,
    pub(super) incarnation: Incarnation,
    pub(super) kind: ProofKind,
    pub(super) record: Option<RecordId>,
    pub(super) evidence: &'a Value,
    pub(super) recovery_started: bool,
}

fn select() -> SelectStatement {
    Query::select().columns(COLUMNS.map(|(name, _)| name)).from(TABLE).take()
}

async fn fetch(conn: &mut Conn, select: &SelectStatement) -> Result<Vec<StoredProofRow>, DbError> {
    let rows = conn.fetch_rows(TABLE, select, &COLUMNS.map(|(_, kind)| kind)).await?;
    rows.map(|mut row| {
        Ok(StoredProofRow {
            seq: row.int()?,
            id: row.uuid()?,
            member: row.text()?.as_str().into(),
            incarnation: Incarnation(row.count()?),
            kind: row.name()?,
            record: row.opt_uuid()?.map(RecordId),
            evidence: row.text()?,
            at: DbTime(row.int()?),
            recovery_started: row.bool(),
            voided: row.opt_name()?,
        })
    })
    .collect()
}

/// Reads the latest proofs of the members in `names`, or of all members if `names` is `None`.
pub(super) async fn latest(
    conn: &mut Conn,
    names: Option<&[&MemberName]>,
) -> Result<Vec<StoredProofRow>, DbError> {
    let mut select = select();
    select.and_where(Expr::col("latest").eq(1));
    if let Some(names) = names {
        select.and_where(Expr::col("member").is_in(names.iter().map(|name| name.as_str())));
    }
    fetch(conn, &select).await
}

/// Reads a page of all proofs, newest first.
pub(super) async fn list(conn: &mut Conn, query: &ProofQuery) -> Result<Vec<StoredProofRow>, DbError> {
    let mut select = select();
    select.and_where_option(query.member.as_ref().map(|m| Expr::col("member").eq(m.as_str())));
    select.and_where_option(query.before.map(|seq| Expr::col("seq").lt(seq)));
    select.order_by("seq", Order::Desc).limit(u64::from(query.limit));
    fetch(conn, &select).await
}

/// Stores a proof and makes it the member's latest. The member's row must already be locked.
///
/// Clears the `latest` column of `previous`. If both proofs are for the same incarnation, also marks
/// `previous` as void.
pub(super) async fn store(
    tx: &mut FencingTx<'_>,
    new: &NewProofRow<'_>,
    previous: Option<&StoredProofRow>,
) -> Result<(), DbError> {
    if let Some(previous) = previous {
        let replaced = previous.incarnation == new.incarnation;
        retire(tx, previous, replaced.then_some(VoidReason::Replaced)).await?;
    }
    let cells = [
        ("id", new.id.to_string().into()),
        ("member", new.member.as_str().into()),
        ("incarnation", to_i64(new.incarnation.0).into()),
        ("kind", new.kind.as_str().into()),
        ("record_id", new.record.map(|r| r.0.to_string()).into()),
        ("evidence", new.evidence.to_string().into()),
        ("at", tx.now().0.into()),
        ("recovery_started", new.recovery_started.into()),
        ("latest", 1_i64.into()),
    ];
    tx.conn().execute(&insert_row(TABLE, cells)?).await.map(drop)
}

/// Withdraws a member's latest proof. The member's row must already be locked.
pub(super) async fn withdraw(tx: &mut LeaderTx<'_>, proof: &StoredProofRow) -> Result<(), DbError> {
    retire(tx, proof, Some(VoidReason::Withdrawn)).await
}

async fn retire(
    tx: &mut FencingTx<'_>,
    proof: &StoredProofRow,
    void_reason: Option<VoidReason>,
) -> Result<(), DbError> {
    let mut values = vec![("latest", None::<i64>.into())];
    if let Some(void_reason) = void_reason {
        values.extend([("voided", <&str>::from(void_reason).into()), ("voided_at", tx.now().0.into())]);
    }
    update(tx.conn(), TABLE, ("seq", proof.seq.into()), values).await
}

/// Records that an instance restart relies on `proof`. The member's row must already be locked.
pub(super) async fn start_recovery(tx: &mut LeaderTx<'_>, proof: &StoredProofRow) -> Result<(), DbError> {
    update(tx.conn(), TABLE, ("seq", proof.seq.into()), [("recovery_started", true.into())]).await
}

/// Adds a "member was seen alive" mark to the evidence of a valid proof.
pub(super) async fn set_seen_alive(tx: &mut LeaderTx<'_>, proof: &StoredProofRow) -> Result<(), DbError> {
    let mut evidence = proof.parse_evidence()?;
    evidence.insert(SEEN_ALIVE.to_owned(), true.into());
    let values = [("evidence", Value::Object(evidence).to_string().into())];
    update(tx.conn(), TABLE, ("seq", proof.seq.into()), values).await
}
