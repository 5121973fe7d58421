//! The audit trail, table `apelora_audit`. Rows are never updated, and are deleted only when their retention
//! period ends.

use std::collections::BTreeMap;

use apelora_fencing::write::RecordOutcome;
use apelora_maintenance::{AuditEvent, Authority, CONDUCTOR, MaintenanceAction, Scope, json};
use sea_query::{Expr, ExprTrait, Query, SelectStatement};
use time::PrimitiveDateTime;
use uuid::Uuid;

use super::{CHUNK_SIZE, user};
use crate::engine::{Conn, DbError, ErrorClass, after_marker};
use crate::{AuditQuery, AuditRecord, CellKind, Direction, Engine};

pub(crate) const TABLE: &str = "apelora_audit";

/// Every action that this version writes to the audit trail.
pub const AUDIT_ACTIONS: &[&str] = &[
    "cluster.bmc.checked",
    "cluster.bmc.distrusted",
    "cluster.bmc.trusted",
    "cluster.disabled",
    "cluster.downtime.ended",
    "cluster.enabled",
    "cluster.incident.ended",
    "cluster.member.bar",
    "cluster.member.bar_permitted",
    "cluster.member.boot_ended",
    "cluster.member.confirmed_off",
    "cluster.member.double_run_dismissed",
    "cluster.member.double_run_ended",
    "cluster.member.fenced",
    "cluster.member.lock_takeover_permitted",
    "cluster.member.locks_taken_over",
    "cluster.member.may_run_twice",
    "cluster.member.node_created",
    "cluster.member.power_off",
    "cluster.member.proof_lapsed",
    "cluster.member.proof_withdrawn",
    "cluster.member.recovered",
    "cluster.member.restore_began",
    "cluster.member.restore_ended",
    "cluster.member.returned",
    "cluster.member.shutdown_began",
    "cluster.member.shutdown_ended",
    "cluster.member.silent",
    "cluster.outage.began",
    "cluster.outage.ended",
    "cluster.watch.resumed",
    "configuration.changed",
    "database.recovered",
    "database.restored",
    "database.upgraded",
    "maintenance.amended",
    "maintenance.asserted",
    "maintenance.cancelled",
    "maintenance.missed",
    "maintenance.planned",
    "maintenance.reconciled",
    "maintenance.released",
    "node.deleted",
    "node.deletion_requested",
    "node.request_refused",
    "notify.message.delivered",
    "notify.target.added",
    "notify.target.removed",
    "notify.target.tested",
];

/// Every user as which Apelora itself acts in the audit trail.
pub const SYSTEM_USERS: &[&str] = &[
    CONDUCTOR,
    "system:agent",
    "system:recovery",
    "system:restore",
    "system:server",
    "system:shutdown",
    "system:upgrade",
    "system:worker",
];

const COLUMNS: [(&str, CellKind); 16] = [
    ("seq", CellKind::Int),
    ("uuid", CellKind::Text),
    ("at", CellKind::Time),
    ("user", CellKind::Text),
    ("project", CellKind::Text),
    ("scope", CellKind::Text),
    ("epoch", CellKind::Int),
    ("action", CellKind::Text),
    ("outcome", CellKind::Text),
    ("reason_code", CellKind::Text),
    ("node_uuid", CellKind::Text),
    ("node_name", CellKind::Text),
    ("member", CellKind::Text),
    ("hardware_uuid", CellKind::Text),
    ("summary", CellKind::Text),
    ("evidence", CellKind::Json),
];

/// An audit row to insert.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NewAuditRow {
    pub(crate) uuid: Uuid,
    pub(crate) at: PrimitiveDateTime,
    pub(crate) user: String,
    pub(crate) user_name: Option<String>,
    pub(crate) project: String,
    pub(crate) scope: &'static str,
    pub(crate) epoch: Option<i64>,
    pub(crate) action: &'static str,
    pub(crate) outcome: RecordOutcome,
    pub(crate) reason_code: Option<&'static str>,
    pub(crate) node_uuid: Option<String>,
    pub(crate) node_name: Option<String>,
    pub(crate) member: Option<String>,
    pub(crate) hardware_uuid: Option<String>,
    pub(crate) summary: String,
    pub(crate) evidence: String,
}

impl NewAuditRow {
    /// Creates the row of a successful action. It names no node or member; summary and evidence are empty.
    pub(crate) fn new(uuid: Uuid, at: PrimitiveDateTime, actor: &Authority, action: &'static str) -> Self {
        debug_assert!(AUDIT_ACTIONS.contains(&action), "add {action} to AUDIT_ACTIONS");
        Self {
            uuid,
            at,
            user: actor.user.clone(),
            user_name: actor.name.clone(),
            project: actor.project.clone(),
            scope: actor.scope.map_or("", Scope::as_str),
            epoch: None,
            action,
            outcome: RecordOutcome::Success,
            reason_code: None,
            node_uuid: None,
            node_name: None,
            member: None,
            hardware_uuid: None,
            summary: String::new(),
            evidence: String::new(),
        }
    }
}

/// Inserts audit rows for changes of maintenance entries.
pub(crate) async fn insert(conn: &mut Conn, events: &[AuditEvent]) -> Result<(), DbError> {
    let row = |e: &AuditEvent| {
        let is_refusal = e.action == MaintenanceAction::RequestRefused;
        Ok(NewAuditRow {
            outcome: if is_refusal { RecordOutcome::Refused } else { RecordOutcome::Success },
            node_uuid: Some(e.node_uuid.clone()),
            node_name: e.node_name.clone(),
            summary: e.summary.clone(),
            evidence: json::to_string(&e.evidence).map_err(|e| DbError::new(ErrorClass::Other, e))?,
            ..NewAuditRow::new(e.uuid, e.at, &e.actor, e.action.as_str())
        })
    };
    let rows = events.iter().map(row).collect::<Result<Vec<_>, DbError>>()?;
    insert_rows(conn, rows).await
}

/// Inserts audit rows, and stores the names of their users.
pub(crate) async fn insert_rows(conn: &mut Conn, rows: Vec<NewAuditRow>) -> Result<(), DbError> {
    let names: BTreeMap<_, _> =
        rows.iter().filter_map(|row| Some((&row.user, row.user_name.as_ref()?))).collect();
    for (id, name) in names {
        user::remember(conn, id, name).await?;
    }
    let mut rows = rows.into_iter().peekable();
    while rows.peek().is_some() {
        let mut insert = Query::insert();
        insert.into_table(TABLE).columns(COLUMNS.map(|(name, _)| name).into_iter().skip(1));
        for row in rows.by_ref().take(CHUNK_SIZE) {
            debug_assert!(
                !row.user.starts_with("system:") || SYSTEM_USERS.contains(&&*row.user),
                "add it to SYSTEM_USERS"
            );
            insert.values([
                row.uuid.to_string().into(),
                row.at.into(),
                row.user.into(),
                row.project.into(),
                row.scope.into(),
                row.epoch.into(),
                row.action.into(),
                row.outcome.as_str().into(),
                row.reason_code.map(str::to_owned).into(),
                row.node_uuid.into(),
                row.node_name.into(),
                row.member.into(),
                row.hardware_uuid.into(),
                row.summary.into(),
                row.evidence.into(),
            ])?;
        }
        conn.execute(&insert).await?;
    }
    Ok(())
}

/// Returns the columns that the query compares, with their values.
///
/// Each column has an index that ends with the primary key. The first filter selects the index, so the most
/// selective columns come first. Nearly all rows have the outcome `success`, so that column is last.
pub(super) fn filters(query: &AuditQuery) -> impl Iterator<Item = (&'static str, &str)> {
    [
        ("node_uuid", &query.node_uuid),
        ("node_name", &query.node_name),
        ("member", &query.member),
        ("user", &query.user),
        ("action", &query.action),
        ("outcome", &query.outcome),
    ]
    .into_iter()
    .filter_map(|(column, value)| Some((column, value.as_deref()?)))
}

/// Builds the condition for the query's range of time, if it has one.
pub(super) fn time_condition(query: &AuditQuery) -> Option<Expr> {
    let from = query.from.map(|from| Expr::col("at").gte(from));
    let until = query.until.map(|until| Expr::col("at").lt(until));
    from.into_iter().chain(until).reduce(ExprTrait::and)
}

/// Starts a query of the rows after the marker that pass the first filter, in the order of its index.
pub(crate) fn select_candidates(engine: Engine, query: &AuditQuery) -> SelectStatement {
    let AuditQuery { direction, after, .. } = *query;
    let mut select = Query::select().from(TABLE).take();
    if let Some((column, value)) = filters(query).next() {
        engine.primary_filter(&mut select, column, value, direction);
    }
    let after = after.or(engine.first_marker(direction));
    select.and_where_option(after.map(|after| after_marker("seq", direction, after)));
    engine.order(&mut select, "seq", direction, false);
    select
}

/// Returns a condition on `at` in a form for which no engine uses that index, whose rows it would have to sort.
pub(crate) fn unindexed(in_range: Expr) -> Expr {
    let number: Expr = Expr::case(in_range, Expr::cust("1")).finally(Expr::cust("0")).into();
    number.ne(Expr::cust("0"))
}

/// Builds the query for a page of the audit trail. The page ends at the sequence number `last` at the latest.
fn select_page(engine: Engine, query: &AuditQuery, last: Option<i64>) -> SelectStatement {
    let AuditQuery { direction, limit, .. } = query;
    let mut select = select_candidates(engine, query);
    select.columns(COLUMNS.map(|(name, _)| name));
    for (column, value) in filters(query).skip(1) {
        select.and_where(engine.secondary_filter(column, value));
    }
    select.and_where_option(query.evidence_contains.as_deref().map(|text| engine.contains("evidence", text)));
    select.and_where_option(time_condition(query).map(unindexed));
    select.and_where_option(last.map(|last| match direction {
        Direction::Ascending => Expr::col("seq").lte(last),
        Direction::Descending => Expr::col("seq").gte(last),
    }));
    select.limit(u64::from(*limit)).take()
}

/// Returns the query plan for a page.
pub(crate) async fn explain(conn: &mut Conn, query: &AuditQuery) -> Result<String, DbError> {
    let select = select_page(conn.engine(), query, None);
    super::explain(conn, &select).await
}

/// Reads a page with one statement, at most up to the sequence number `last`.
pub(crate) async fn read_page(
    conn: &mut Conn,
    query: &AuditQuery,
    last: Option<i64>,
) -> Result<Vec<AuditRecord>, DbError> {
    let select = select_page(conn.engine(), query, last);
    let rows = conn.fetch_rows(TABLE, &select, &COLUMNS.map(|(_, kind)| kind)).await?;
    let records = rows.map(|mut row| {
        Ok(AuditRecord {
            seq: row.int()?,
            uuid: row.text()?,
            at: row.time()?,
            user: row.text()?,
            user_name: None,
            project: row.text()?,
            scope: row.text()?,
            epoch: row.opt_int(),
            action: row.text()?,
            outcome: row.name()?,
            reason_code: row.opt_text(),
            node_uuid: row.opt_text(),
            node_name: row.opt_text(),
            member: row.opt_text(),
            hardware_uuid: row.opt_text(),
            summary: row.text()?,
            evidence: row.text()?,
        })
    });
    let mut records = records.collect::<Result<Vec<_>, DbError>>()?;
    let names = user::names(conn, records.iter().map(|record| record.user.as_str()).collect()).await?;
    for record in &mut records {
        record.user_name = names.get(&record.user).cloned();
    }
    Ok(records)
}
