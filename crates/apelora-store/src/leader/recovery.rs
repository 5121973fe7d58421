//! Stores instance restarts (`apelora_recovery`).

use apelora_fencing::ReasonCode;
use apelora_fencing::ids::{Incarnation, MemberName};
use apelora_fencing::recovery::{RecoveryRow, RestartDetail, RestartStep};
use apelora_fencing::write::{CommitError, RecordOutcome};
use apelora_status::text::Describe as _;
use sea_query::{Cond, Expr, ExprTrait, OnConflict, Order, Query, SelectStatement};
use serde_json::json;
use uuid::Uuid;

use super::audit_rows::{AuditDetails, LeaderIdentity};
use super::transaction::{IdGenerator, LeaderAbort, LeaderTx, LeaderWrite, to_i64};
use super::{StoredRecovery, proof};
use crate::CellKind;
use crate::engine::{Conn, DbError, DbTime};
use crate::table::{CHUNK_SIZE, audit, change_feed};

const RECOVERY: &str = "apelora_recovery";

/// Audit action of a finished restart.
const RECOVERED: &str = "cluster.member.recovered";

const COLUMNS: [(&str, CellKind); 14] = [
    ("member", CellKind::Text),
    ("incarnation", CellKind::Int),
    ("project", CellKind::Text),
    ("instance", CellKind::Text),
    ("target", CellKind::Text),
    ("start", CellKind::Bool),
    ("step", CellKind::Text),
    ("attempts", CellKind::Int),
    ("detail", CellKind::Text),
    ("tried", CellKind::Text),
    ("moved_at", CellKind::Int),
    ("settled", CellKind::Bool),
    ("created_at", CellKind::Int),
    ("updated_at", CellKind::Int),
];

/// Derives the id of a restart from member, incarnation, project and instance.
fn recovery_id(row: &RecoveryRow) -> String {
    let name = format!("{}\0{}\0{}\0{}", row.member, row.incarnation.0, row.project, row.instance);
    Uuid::new_v5(&Uuid::NAMESPACE_OID, name.as_bytes()).to_string()
}

fn select() -> SelectStatement {
    Query::select().columns(COLUMNS.map(|(name, _)| name)).from(RECOVERY).take()
}

async fn fetch(
    conn: &mut Conn,
    select: &SelectStatement,
    now: DbTime,
) -> Result<Vec<StoredRecovery>, DbError> {
    let rows = conn.fetch_rows(RECOVERY, select, &COLUMNS.map(|(_, kind)| kind)).await?;
    rows.map(|mut row| {
        let mut recovery = RecoveryRow {
            member: row.text()?.as_str().into(),
            incarnation: Incarnation(row.count()?),
            project: row.text()?,
            instance: row.text()?,
            target: row.opt_text().as_deref().map(MemberName::from),
            start: row.bool(),
            step: parse_step(&row.text()?)?,
            attempts: u32::try_from(row.count()?).unwrap_or(u32::MAX),
            detail: RestartDetail::from_stored(row.text()?),
            tried: parse_members(row.opt_text())?,
            moved: false,
            settled: false,
        };
        let moved_age = row.opt_int().map(|at| now.since(DbTime(at)));
        (recovery.moved, recovery.settled) = (moved_age.is_some(), row.bool());
        let (created, updated) = (DbTime(row.int()?), DbTime(row.int()?));
        Ok(StoredRecovery { row: recovery, created_at: created.utc(), age: now.since(updated), moved_age })
    })
    .collect()
}

fn parse_members(list: Option<String>) -> Result<Vec<MemberName>, DbError> {
    let parsed = list.map(|list| serde_json::from_str(&list)).transpose();
    Ok(parsed.map_err(|error| DbError::corrupt(format!("{RECOVERY}: tried: {error}")))?.unwrap_or_default())
}

fn parse_step(text: &str) -> Result<RestartStep, DbError> {
    text.parse().map_err(|_| DbError::corrupt(format!("{RECOVERY}: '{text}' is not a step")))
}

/// Reads the instance restarts for `member`, oldest first. `None` selects all members.
pub(super) async fn list(
    conn: &mut Conn,
    member: Option<&MemberName>,
    now: DbTime,
) -> Result<Vec<StoredRecovery>, DbError> {
    let mut select = select();
    select.and_where_option(member.map(|member| Expr::col("member").eq(member.as_str())));
    fetch(conn, select.order_by("seq", Order::Asc), now).await
}

/// Stores the state of an instance's restart, plus an audit row if the restart has just ended.
pub(super) struct StoreRecovery<'a> {
    pub(super) row: &'a RecoveryRow,
    pub(super) identity: &'a LeaderIdentity,
}

impl LeaderWrite for StoreRecovery<'_> {
    type Output = ();

    async fn run(&self, tx: &mut LeaderTx<'_>, ids: &mut IdGenerator) -> Result<(), LeaderAbort> {
        let Self { row, identity } = self;
        if !row.may_be_stored(tx.enabled()) {
            return Err(LeaderAbort::Refused(CommitError::Refused(ReasonCode::DryRun)));
        }
        let before = store(tx, row).await?;
        let at = tx.now().utc_seconds();
        if row.step.is_final() && !before.is_some_and(RestartStep::is_final) {
            let row = identity.row_for_action(ids.next(), at, RECOVERED, &row.member, end_details(row));
            audit::insert_rows(tx.conn(), vec![row]).await?;
        }
        let member = row.member.as_str();
        Ok(change_feed::insert(tx.conn(), ids.change_id(), change_feed::MEMBER, member, at).await?)
    }
}

/// Outcome and audit details of a finished restart.
fn end_details(row: &RecoveryRow) -> AuditDetails {
    let detail = row.detail.describe();
    let RecoveryRow { member, project, instance, target, .. } = row;
    let target_name = target.as_ref().map_or("nowhere", |target| target.as_str());
    let (outcome, result) = match row.step {
        RestartStep::Done if row.start => (RecordOutcome::Success, format!("runs again on {target_name}.")),
        RestartStep::Done => (RecordOutcome::Success, format!("{detail}.")),
        RestartStep::Stays => (RecordOutcome::Refused, format!("stays where it is: {detail}")),
        _ => (RecordOutcome::Failed, format!("was not restarted: {detail}.")),
    };
    AuditDetails {
        outcome: Some(outcome),
        summary: format!("{instance} of project {project}, which ran on {member}, {result}"),
        evidence: json!({
            "incarnation": row.incarnation.0,
            "project": project,
            "instance": instance,
            "target": target.as_ref().map(MemberName::as_str),
            "start": row.start,
            "step": row.step.as_str(),
            "attempts": row.attempts,
            "detail": detail,
        }),
        ..AuditDetails::default()
    }
}

/// Stores the state of a restart and returns its previous step.
async fn store(tx: &mut LeaderTx<'_>, row: &RecoveryRow) -> Result<Option<RestartStep>, DbError> {
    let now = tx.now();
    let by_id = select().and_where(Expr::col("id").eq(recovery_id(row))).take();
    let before = fetch(tx.conn(), &by_id, now).await?.pop();
    let moved_age = before.as_ref().and_then(|before| before.moved_age).unwrap_or_default();
    let moved_at = row.moved.then(|| now.0 - i64::try_from(moved_age.as_micros()).unwrap_or(0));
    let mut insert = Query::insert();
    insert.into_table(RECOVERY).columns(["id"].into_iter().chain(COLUMNS.map(|(name, _)| name))).on_conflict(
        OnConflict::column("id")
            .update_columns([
                "target",
                "start",
                "step",
                "attempts",
                "detail",
                "tried",
                "moved_at",
                "settled",
                "updated_at",
            ])
            .to_owned(),
    );
    insert.values([
        recovery_id(row).into(),
        row.member.as_str().into(),
        to_i64(row.incarnation.0).into(),
        row.project.clone().into(),
        row.instance.clone().into(),
        row.target.as_ref().map(|target| target.as_str().to_owned()).into(),
        row.start.into(),
        row.step.as_str().into(),
        i64::from(row.attempts).into(),
        row.detail.describe().into(),
        json!(row.tried).to_string().into(),
        moved_at.into(),
        row.settled.into(),
        now.0.into(),
        now.0.into(),
    ])?;
    tx.conn().execute(&insert).await?;
    Ok(before.map(|before| before.row.step))
}

/// Builds the SQL condition for restart rows that may be deleted.
///
/// A row matches if the restart ended before the given time, and its member has a proof for a later
/// incarnation.
///
/// Until such a proof exists, the worker needs the rows to avoid restarting an instance twice. The rows also
/// show which instances were moved, in case the member turns out to be alive (apelora-leader, `recovery`).
fn is_obsolete(before: DbTime) -> Cond {
    let column = |name: &'static str| Expr::col((RECOVERY, name));
    let later_proof = Query::select()
        .expr(Expr::val(1))
        .from(proof::TABLE)
        .and_where(Expr::col((proof::TABLE, "member")).eq(column("member")))
        .and_where(Expr::col((proof::TABLE, "incarnation")).gt(column("incarnation")))
        .take();
    let final_steps =
        RestartStep::ALL.iter().copied().filter(|step| step.is_final()).map(RestartStep::as_str);
    Cond::all()
        .add(column("step").is_in(final_steps))
        .add(column("updated_at").lt(before.0))
        .add(Expr::exists(later_proof))
}

/// Deletes up to `limit` obsolete restart rows, oldest first. Returns the number deleted.
pub(crate) async fn delete_obsolete(conn: &mut Conn, before: DbTime, limit: u64) -> Result<u64, DbError> {
    let mut select = Query::select();
    select
        .column("seq")
        .from(RECOVERY)
        .cond_where(is_obsolete(before))
        .order_by("seq", Order::Asc)
        .limit(limit);
    let seqs = conn.fetch_ints(RECOVERY, &select).await?;
    let mut deleted = 0;
    for seqs in seqs.chunks(CHUNK_SIZE) {
        let mut delete = Query::delete();
        delete.from_table(RECOVERY).and_where(Expr::col("seq").is_in(seqs.iter().copied()));
        deleted += conn.execute(&*delete.cond_where(is_obsolete(before))).await?;
    }
    Ok(deleted)
}
