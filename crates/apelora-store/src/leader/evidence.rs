//! Evidence of a power-off or a bar, table `apelora_fence_evidence`. Rows are never changed.

use std::time::Duration;

use apelora_fencing::ReasonCode;
use apelora_fencing::ids::RecordId;
use apelora_fencing::proof::{PowerOffProof, PowerState, SendAnswer};
use apelora_fencing::stored_rows::EvidenceTopic;
use apelora_fencing::write::{Evidence, EvidenceKind, Intent};
use apelora_status::text::Describe as _;
use sea_query::{Expr, ExprTrait, Order, Query};

use super::EvidenceRow;
use super::transaction::LeaderTx;
use crate::CellKind;
use crate::engine::clock::micros;
use crate::engine::{Conn, DbError, DbTime};
use crate::table::CHUNK_SIZE;

pub(super) const TABLE: &str = "apelora_fence_evidence";

const COLUMNS: [(&str, CellKind); 5] = [
    ("at", CellKind::Int),
    ("offset_ms", CellKind::Int),
    ("kind", CellKind::Text),
    ("outcome", CellKind::Text),
    ("detail", CellKind::Text),
];

/// Maximum length of an evidence row's detail text, in bytes. This limit applies in addition to the BMC
/// adapters' own limits.
const DETAIL_MAX_BYTES: usize = 2_000;

/// An evidence row to insert.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct NewEvidence {
    pub(super) offset: Duration,
    pub(super) kind: EvidenceTopic,
    pub(super) outcome: String,
    pub(super) detail: String,
}

impl NewEvidence {
    /// Creates the evidence row that holds the cluster state behind a power-off decision.
    pub(super) fn from_intent(intent: &Intent) -> Self {
        let guards = &intent.guard_values;
        let second = intent.witnesses.1.as_ref().map_or("nobody", |second| second.as_str());
        Self {
            offset: Duration::ZERO,
            kind: EvidenceTopic::Incus,
            outcome: "offline".to_owned(),
            detail: format!(
                "Offline for {} s; {} of {} members Offline; {} answered, {second} confirmed",
                guards.offline_for.as_secs(),
                guards.members_offline,
                guards.members_total,
                intent.witnesses.0,
            ),
        }
    }

    /// Creates the evidence row for one observation of the BMC, or one step of a bar.
    pub(super) fn new(item: &Evidence) -> Self {
        let (kind, outcome) = match item.kind {
            EvidenceKind::Opened => (EvidenceTopic::Identity, "opened".to_owned()),
            EvidenceKind::Power(power) => (EvidenceTopic::Power, power.as_str().to_owned()),
            EvidenceKind::Error(reason) => (error_kind(reason), reason.as_str().to_owned()),
            EvidenceKind::Sent(answer) => (EvidenceTopic::Send, answer_str(answer)),
            EvidenceKind::Lease => (EvidenceTopic::Lease, "reported".to_owned()),
        };
        Self { offset: item.offset, kind, outcome, detail: truncate(&item.detail.describe()).to_owned() }
    }
}

/// Returns the evidence kind of an error: `identity` for a wrong hardware UUID, otherwise `power`.
fn error_kind(reason: ReasonCode) -> EvidenceTopic {
    match reason {
        ReasonCode::UuidMissing
        | ReasonCode::UuidInvalid
        | ReasonCode::UuidMismatch
        | ReasonCode::UuidAmbiguous
        | ReasonCode::UuidChanged => EvidenceTopic::Identity,
        _ => EvidenceTopic::Power,
    }
}

fn answer_str(answer: SendAnswer) -> String {
    match answer {
        SendAnswer::Accepted => "accepted".to_owned(),
        SendAnswer::Declined => "declined".to_owned(),
        SendAnswer::Rejected(reason) => format!("rejected: {reason}"),
        SendAnswer::Unanswered => "unanswered".to_owned(),
        SendAnswer::NotSent(reason) => format!("not sent: {reason}"),
    }
}

fn truncate(detail: &str) -> &str {
    detail.get(..detail.floor_char_boundary(DETAIL_MAX_BYTES)).unwrap_or(detail)
}

/// Returns the times of a proof's first and second Off reading, measured like [`Evidence::offset`].
pub(super) fn off_readings(proof: &PowerOffProof, evidence: &[Evidence]) -> Option<(Duration, Duration)> {
    let second = evidence.iter().rev().find(|item| item.kind == EvidenceKind::Power(PowerState::Off))?.offset;
    let (first_off, second_off) = proof.readings();
    Some((second.saturating_sub(second_off.since(first_off)), second))
}

/// Returns two counts: the Off readings, and the readings that failed or showed another power state.
pub(super) fn count_readings(evidence: &[Evidence]) -> (u32, u32) {
    let count =
        |predicate: fn(&EvidenceKind) -> bool| evidence.iter().filter(|item| predicate(&item.kind)).count();
    let off = count(|kind| *kind == EvidenceKind::Power(PowerState::Off));
    let total = count(|kind| matches!(kind, EvidenceKind::Power(_) | EvidenceKind::Error(_)));
    let to_u32 = |n| u32::try_from(n).unwrap_or(u32::MAX);
    (to_u32(off), to_u32(total - off))
}

/// Inserts evidence rows, numbered from `first_number`. Their time offsets are relative to `base`.
pub(super) async fn insert(
    tx: &mut LeaderTx<'_>,
    record: RecordId,
    provider: &str,
    base: DbTime,
    first_number: usize,
    items: &[NewEvidence],
) -> Result<(), DbError> {
    for (chunk, items) in items.chunks(CHUNK_SIZE).enumerate() {
        let mut insert = Query::insert();
        insert
            .into_table(TABLE)
            .columns(["record_id", "number", "provider"].into_iter().chain(COLUMNS.map(|(name, _)| name)));
        for (i, item) in items.iter().enumerate() {
            let number = i64::try_from(first_number + chunk * CHUNK_SIZE + i).unwrap_or(i64::MAX);
            insert.values([
                record.0.to_string().into(),
                number.into(),
                provider.into(),
                base.after(item.offset).0.into(),
                (micros(item.offset) / 1_000).into(),
                <&str>::from(item.kind).into(),
                item.outcome.clone().into(),
                item.detail.clone().into(),
            ])?;
        }
        tx.conn().execute(&insert).await?;
    }
    Ok(())
}

/// Counts the evidence rows of a record.
pub(super) async fn count_rows(tx: &mut LeaderTx<'_>, record: RecordId) -> Result<usize, DbError> {
    let select = Query::select()
        .expr(Expr::col("seq").count())
        .from(TABLE)
        .and_where(Expr::col("record_id").eq(record.0.to_string()))
        .take();
    let count = tx.conn().fetch_ints(TABLE, &select).await?.pop().unwrap_or(0);
    Ok(usize::try_from(count).unwrap_or(usize::MAX))
}

/// Reads the evidence of a record, in order.
pub(super) async fn list(conn: &mut Conn, record: RecordId) -> Result<Vec<EvidenceRow>, DbError> {
    let select = Query::select()
        .columns(COLUMNS.map(|(name, _)| name))
        .from(TABLE)
        .and_where(Expr::col("record_id").eq(record.0.to_string()))
        .order_by("number", Order::Asc)
        .take();
    let rows = conn.fetch_rows(TABLE, &select, &COLUMNS.map(|(_, kind)| kind)).await?;
    rows.map(|mut row| {
        Ok(EvidenceRow {
            at: DbTime(row.int()?).utc(),
            offset: Duration::from_millis(row.count()?),
            kind: row.name()?,
            outcome: row.text()?,
            detail: row.text()?,
        })
    })
    .collect()
}

#[cfg(test)]
mod tests {
    use apelora_fencing::write::EvidenceDetail;

    use super::*;

    fn observation(kind: EvidenceKind) -> Evidence {
        Evidence { offset: Duration::ZERO, kind, detail: EvidenceDetail::Reported(String::new()) }
    }

    #[test]
    fn readings_are_counted_and_details_are_bounded() {
        let evidence = [
            observation(EvidenceKind::Opened),
            observation(EvidenceKind::Power(PowerState::On)),
            observation(EvidenceKind::Sent(SendAnswer::Accepted)),
            observation(EvidenceKind::Power(PowerState::Off)),
            observation(EvidenceKind::Error(ReasonCode::Deadline)),
            observation(EvidenceKind::Power(PowerState::Off)),
        ];
        assert_eq!(count_readings(&evidence), (2, 2));
        let long = Evidence {
            detail: EvidenceDetail::Reported("é".repeat(DETAIL_MAX_BYTES)),
            ..observation(EvidenceKind::Error(ReasonCode::UuidMismatch))
        };
        let item = NewEvidence::new(&long);
        assert_eq!(
            (item.kind, item.outcome.as_str(), item.detail.len()),
            (EvidenceTopic::Identity, "uuid_mismatch", DETAIL_MAX_BYTES)
        );
        assert!(answer_str(SendAnswer::Rejected(ReasonCode::SystemPathMismatch)).len() <= 64);
        for reason in ReasonCode::ALL {
            assert!(answer_str(SendAnswer::NotSent(*reason)).len() <= 64, "{reason}");
        }
    }
}
