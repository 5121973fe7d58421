//! Members, table `apelora_member`: their last known state, and the state of their `fault` entries.

use apelora_status::text::INVALID_UUID;
use std::collections::{BTreeMap, BTreeSet};

use apelora_fencing::cluster_view::HeartbeatTime;
use apelora_fencing::identity::SystemUuid;
use apelora_fencing::ids::{Incarnation, MemberName};
use apelora_fencing::memory_store::{self, StoredMember};
use apelora_fencing::storage_lease::RecordedLease;
use apelora_fencing::stored_rows::{Boot, DoubleRun, ValveSign};
use sea_query::{Expr, ExprTrait, Query, SelectStatement, SimpleExpr};
use serde_json::{Value, json};
use strum::{EnumString, IntoStaticStr};

use super::proof::{self, StoredProofRow};
use super::transaction::{self, FencingTx, LeaderTx, LockLevel, insert_row, to_i64};
use crate::CellKind;
use crate::engine::{Conn, DbError, DbTime, Sql};
use crate::table::CHUNK_SIZE;

const TABLE: &str = "apelora_member";

const COLUMNS: [(&str, CellKind); 21] = [
    ("member", CellKind::Text),
    ("incarnation", CellKind::Int),
    ("online", CellKind::Bool),
    ("last_online_at", CellKind::Int),
    ("leases", CellKind::Json),
    ("distrusted", CellKind::Bool),
    ("hardware_uuid", CellKind::Text),
    ("heartbeat_at", CellKind::Int),
    ("boot", CellKind::Text),
    ("boot_at", CellKind::Int),
    ("node_uuid", CellKind::Text),
    ("shutdown_at", CellKind::Int),
    ("hardware_answered", CellKind::Bool),
    ("checked_return", CellKind::Int),
    ("double_run", CellKind::Json),
    ("valve_sign_at", CellKind::Int),
    ("valve_missing", CellKind::Bool),
    ("fault_incarnation", CellKind::Int),
    ("fault_ref", CellKind::Text),
    ("fault_state", CellKind::Text),
    ("kept_node_uuid", CellKind::Text),
];

/// Members by name.
pub(super) type MemberMap = BTreeMap<MemberName, MemberWithProof>;

/// A member's row with its latest proof.
#[derive(Debug, Clone, Default)]
pub(super) struct MemberWithProof {
    /// The member's stored state. [`super::member_node::load_guards`] adds what its nodes contribute.
    pub(super) model: StoredMember,
    /// The member's latest proof.
    pub(super) proof: Option<StoredProofRow>,
    /// The state of the `fault` entry on the member's node.
    pub(super) fault: FaultProgress,
    /// The `uuid` of the node that the leader created or found for the member, as the node's row spells it.
    pub(super) kept_node: Option<String>,
}

/// The stored state of the `fault` entry on a member's node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct FaultProgress {
    /// The member's incarnation that the latest `fault` entry belongs to. The entry may still be pending.
    ///
    /// Apelora asserts the entry only once per incarnation, even if an operator releases it.
    pub(super) incarnation: Option<Incarnation>,
    /// The `fault` entry's `extra.fence_record`. It is the id of the fence record, or of the proof if there
    /// is no record.
    pub(super) reference: Option<String>,
    /// The state of the `fault` entry; `None` if it is neither active nor waiting to be created.
    pub(super) state: Option<FaultState>,
}

/// Whether a member's `fault` entry is active, or must still be asserted or released.
#[derive(Debug, Clone, Copy, PartialEq, Eq, EnumString, IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub(super) enum FaultState {
    /// The `fault` entry must still be asserted, because the node could not be locked earlier.
    Due,
    /// The member's `fault` entry has been created.
    Asserted,
    /// The `fault` entry must still be released, because the node could not be locked earlier.
    ReleaseDue,
}

impl FaultState {
    fn as_str(self) -> &'static str {
        self.into()
    }
}

fn select() -> SelectStatement {
    Query::select().columns(COLUMNS.map(|(name, _)| name)).from(TABLE).take()
}

async fn fetch(conn: &mut Conn, select: &SelectStatement) -> Result<MemberMap, DbError> {
    let rows = conn.fetch_rows(TABLE, select, &COLUMNS.map(|(_, kind)| kind)).await?;
    rows.map(|mut row| {
        let name = MemberName::from(row.text()?.as_str());
        let incarnation = Incarnation(row.count()?);
        let model = StoredMember {
            incarnation,
            online: row.bool(),
            last_online: row.opt_int().map(|at| DbTime(at).as_duration()),
            leases: row.opt_text().map_or(Ok(Vec::new()), |text| parse_leases(&text))?,
            distrusted: row.bool(),
            hardware: row.opt_text().as_deref().map(parse_hardware).transpose()?,
            heartbeat: row.opt_int().map(HeartbeatTime),
            boot: parse_boot(row.opt_text().as_deref(), row.opt_int())?,
            node: row.opt_uuid()?,
            shutdown_lock: row.opt_int().map(|at| DbTime(at).as_duration()),
            has_hardware_answer: row.bool(),
            checked_return: Incarnation(row.opt_count().unwrap_or_default()),
            double_run: row.opt_text().as_deref().map(parse_double_run).transpose()?,
            valve_sign: (row.opt_int().zip(row.opt_bool()))
                .map(|(at, is_missing)| ValveSign { time: DbTime(at).as_duration(), is_missing }),
            ..StoredMember::default()
        };
        let fault = FaultProgress {
            incarnation: row.opt_count().map(Incarnation),
            reference: row.opt_text(),
            state: row.opt_text().and_then(|text| text.parse().ok()),
        };
        Ok((name, MemberWithProof { model, proof: None, fault, kept_node: row.opt_text() }))
    })
    .collect()
}

fn attach_proofs(members: &mut MemberMap, proofs: Vec<StoredProofRow>) -> Result<(), DbError> {
    for proof in proofs {
        if let Some(member) = members.get_mut(&proof.member) {
            member.model.proof = Some(memory_store::StoredProof {
                kind: proof.kind,
                incarnation: proof.incarnation,
                at: proof.at.as_duration(),
                recovery_started: proof.recovery_started,
                seen_alive: proof.was_seen_alive()?,
            });
            member.proof = Some(proof);
        }
    }
    Ok(())
}

/// Reads all members without their proofs.
pub(super) async fn read_rows(conn: &mut Conn) -> Result<MemberMap, DbError> {
    fetch(conn, &select()).await
}

/// Reads all members.
pub(super) async fn read_all(conn: &mut Conn) -> Result<MemberMap, DbError> {
    let mut members = read_rows(conn).await?;
    attach_proofs(&mut members, proof::latest(conn, None).await?)?;
    Ok(members)
}

/// Locks members by updating their rows, then reads them. Unknown members are omitted.
pub(super) async fn lock(tx: &mut FencingTx<'_>, names: &BTreeSet<MemberName>) -> Result<MemberMap, DbError> {
    let names: Vec<&MemberName> = names.iter().collect();
    let mut members = BTreeMap::new();
    for names in names.chunks(CHUNK_SIZE) {
        let conn = tx.lock(LockLevel::Member);
        members.append(&mut lock_rows(conn, names).await?);
        attach_proofs(&mut members, proof::latest(conn, Some(names)).await?)?;
    }
    Ok(members)
}

/// Like [`lock`], without the proofs, for at most [`CHUNK_SIZE`] members.
pub(super) async fn lock_rows(conn: &mut Conn, names: &[&MemberName]) -> Result<MemberMap, DbError> {
    let has_name = || Expr::col("member").is_in(names.iter().map(|name| name.as_str()));
    let update = Query::update()
        .table(TABLE)
        .value("touched", Expr::col("touched").add(1))
        .and_where(has_name())
        .take();
    conn.execute(&update).await?;
    fetch(conn, &select().and_where(has_name()).take()).await
}

/// Lists the members whose latest proof is valid, whatever its kind.
pub(super) async fn proven_off(conn: &mut Conn) -> Result<Vec<String>, DbError> {
    let select = "SELECT m.member FROM apelora_member m JOIN apelora_proof p ON p.member = m.member \
                  WHERE p.latest = 1 AND p.incarnation = m.incarnation AND NOT m.online ORDER BY m.member";
    conn.fetch_texts(Sql::plain(select)).await
}

/// Finds up to `limit` members whose `fault` entry has a pending change.
pub(super) async fn with_pending_fault_entry(
    conn: &mut Conn,
    limit: u64,
) -> Result<Vec<MemberName>, DbError> {
    let due = [FaultState::Due, FaultState::ReleaseDue].map(FaultState::as_str);
    let select = select()
        .and_where(Expr::col("fault_state").is_in(due))
        .order_by("member", sea_query::Order::Asc)
        .limit(limit)
        .take();
    Ok(fetch(conn, &select).await?.into_keys().collect())
}

/// Converts a member of the in-memory store to column names and values of `apelora_member`.
fn values(member: &StoredMember) -> [(&'static str, SimpleExpr); 15] {
    [
        ("incarnation", to_i64(member.incarnation.0).into()),
        ("online", member.online.into()),
        ("last_online_at", member.last_online.map(|at| DbTime::from_duration(at).0).into()),
        ("leases", leases_text(&member.leases).into()),
        ("distrusted", member.distrusted.into()),
        ("hardware_uuid", member.hardware.map(|uuid| uuid.to_string()).into()),
        ("heartbeat_at", member.heartbeat.map(|heartbeat| heartbeat.0).into()),
        ("boot", member.boot.as_str().into()),
        ("boot_at", boot_at(member.boot).into()),
        ("node_uuid", member.node.map(|node| node.to_string()).into()),
        ("hardware_answered", member.has_hardware_answer.into()),
        ("checked_return", to_i64(member.checked_return.0).into()),
        ("double_run", member.double_run.as_ref().map(double_run_text).into()),
        ("valve_sign_at", member.valve_sign.map(|sign| DbTime::from_duration(sign.time).0).into()),
        ("valve_missing", member.valve_sign.map(|sign| sign.is_missing).into()),
    ]
}

/// Inserts a member.
pub(super) async fn insert(
    tx: &mut FencingTx<'_>,
    name: &MemberName,
    member: &StoredMember,
) -> Result<(), DbError> {
    let cells = [has_name(name)].into_iter().chain(values(member)).chain([("touched", 1_i64.into())]);
    let insert = insert_row(TABLE, cells)?;
    tx.lock(LockLevel::Member).execute(&insert).await.map(drop)
}

/// Increments every member's incarnation and clears `online`. Returns the number of members.
///
/// With `online` cleared, a running member is recorded as newly Online the next time a leader sees it.
pub(super) async fn end_incarnations(conn: &mut Conn) -> Result<u64, DbError> {
    let update = Query::update()
        .table(TABLE)
        .value("incarnation", Expr::col("incarnation").add(1))
        .value("online", false)
        .value("touched", Expr::col("touched").add(1))
        .take();
    conn.execute(&update).await
}

fn has_name(name: &MemberName) -> (&'static str, SimpleExpr) {
    ("member", name.as_str().into())
}

/// Updates a member's row, which must already be locked.
pub(super) async fn update(
    tx: &mut LeaderTx<'_>,
    name: &MemberName,
    member: &StoredMember,
) -> Result<(), DbError> {
    transaction::update(tx.conn(), TABLE, has_name(name), values(member)).await
}

/// Stores a member's boot state. The member's row must already be locked.
pub(super) async fn set_boot(
    tx: &mut FencingTx<'_>,
    name: &MemberName,
    boot: Boot<memory_store::DbTime>,
) -> Result<(), DbError> {
    let values = [("boot", boot.as_str().into()), ("boot_at", boot_at(boot).into())];
    transaction::update(tx.conn(), TABLE, has_name(name), values).await
}

/// Stores the time of a shutdown lock that is no entry of a node. The member's row must already be locked.
pub(super) async fn set_shutdown_lock(
    tx: &mut FencingTx<'_>,
    name: &MemberName,
    at: Option<DbTime>,
) -> Result<(), DbError> {
    transaction::update(tx.conn(), TABLE, has_name(name), [("shutdown_at", at.map(|at| at.0).into())]).await
}

/// Removes the shutdown lock from a member's locked row. Returns whether the row had one.
pub(super) async fn clear_shutdown_lock(tx: &mut FencingTx<'_>, name: &MemberName) -> Result<bool, DbError> {
    let update = Query::update()
        .table(TABLE)
        .value("shutdown_at", None::<i64>)
        .and_where(Expr::col("member").eq(name.as_str()))
        .and_where(Expr::col("shutdown_at").is_not_null())
        .take();
    Ok(tx.conn().execute(&update).await? > 0)
}

/// Stores the node that a member keeps. This locks the member's row.
pub(super) async fn set_kept_node(
    tx: &mut LeaderTx<'_>,
    name: &MemberName,
    node_uuid: &str,
) -> Result<(), DbError> {
    let conn = tx.lock(LockLevel::Member);
    transaction::update(conn, TABLE, has_name(name), [("kept_node_uuid", node_uuid.into())]).await
}

/// Marks a member's BMC as trusted again. The member's row must already be locked.
pub(super) async fn clear_distrust(tx: &mut FencingTx<'_>, name: &MemberName) -> Result<(), DbError> {
    transaction::update(tx.conn(), TABLE, has_name(name), [("distrusted", false.into())]).await
}

/// Removes the finding that instances may run twice. The member's row must already be locked.
pub(super) async fn clear_double_run(
    tx: &mut FencingTx<'_>,
    name: &MemberName,
    checked_return: Incarnation,
) -> Result<(), DbError> {
    let values = [("double_run", None::<String>.into()), ("checked_return", to_i64(checked_return.0).into())];
    transaction::update(tx.conn(), TABLE, has_name(name), values).await
}

/// Stores the state of a member's `fault` entry. The member's row must already be locked.
pub(super) async fn set_fault_progress(
    tx: &mut FencingTx<'_>,
    name: &MemberName,
    progress: &FaultProgress,
) -> Result<(), DbError> {
    let values = [
        ("fault_incarnation", progress.incarnation.map(|i| to_i64(i.0)).into()),
        ("fault_ref", progress.reference.clone().into()),
        ("fault_state", progress.state.map(FaultState::as_str).into()),
    ];
    transaction::update(tx.conn(), TABLE, has_name(name), values).await
}

fn parse_hardware(text: &str) -> Result<SystemUuid, DbError> {
    text.parse().map_err(|_| DbError::corrupt(format!("{TABLE}: hardware_uuid '{text}': {INVALID_UUID}")))
}

fn parse_boot(text: Option<&str>, at: Option<i64>) -> Result<Boot<memory_store::DbTime>, DbError> {
    let at = DbTime(at.unwrap_or_default()).as_duration();
    let all = [Boot::No, Boot::WasOff, Boot::Awaited, Boot::Since(at), Boot::Paused(at), Boot::Over];
    all.into_iter()
        .find(|boot| boot.as_str() == text)
        .ok_or_else(|| DbError::corrupt(format!("{TABLE}: boot '{}' is not known", text.unwrap_or_default())))
}

fn boot_at(boot: Boot<memory_store::DbTime>) -> Option<i64> {
    match boot {
        Boot::Since(at) | Boot::Paused(at) => Some(DbTime::from_duration(at).0),
        Boot::No | Boot::WasOff | Boot::Awaited | Boot::Over => None,
    }
}

fn double_run_text(DoubleRun { instances, has_kept_running, since }: &DoubleRun) -> String {
    let since = DbTime::from_duration(*since).0;
    json!({ "instances": instances, "has_kept_running": has_kept_running, "since": since }).to_string()
}

fn parse_double_run(text: &str) -> Result<DoubleRun, DbError> {
    let parse = |value: Value| {
        let names = value["instances"].as_array()?.iter().map(|name| Some(name.as_str()?.to_owned()));
        Some(DoubleRun {
            instances: names.collect::<Option<_>>()?,
            has_kept_running: value["has_kept_running"].as_bool()?,
            since: DbTime(value["since"].as_i64()?).as_duration(),
        })
    };
    let found = serde_json::from_str(text).ok().and_then(parse);
    found.ok_or_else(|| DbError::corrupt(format!("{TABLE}: double_run is not a finding")))
}

fn leases_text(leases: &[RecordedLease]) -> Option<String> {
    let leases: Vec<Value> = leases.iter().map(lease_json).collect();
    (!leases.is_empty()).then(|| Value::from(leases).to_string())
}

/// Converts a storage lease to JSON, for database rows and audit evidence.
pub(super) fn lease_json(lease: &RecordedLease) -> Value {
    let RecordedLease { lockspace, host_id, generation, owner_name } = lease;
    json!({ "lockspace": lockspace, "host_id": host_id, "generation": generation, "owner_name": owner_name })
}

fn parse_leases(text: &str) -> Result<Vec<RecordedLease>, DbError> {
    let corrupt = |problem: &str| DbError::corrupt(format!("{TABLE}: leases: {problem}"));
    let leases: Vec<Value> = serde_json::from_str(text).map_err(|e| corrupt(&e.to_string()))?;
    let lease = |value: &Value| {
        Some(RecordedLease {
            lockspace: value["lockspace"].as_str()?.to_owned(),
            host_id: value["host_id"].as_u64()?,
            generation: value["generation"].as_u64()?,
            owner_name: value["owner_name"].as_str()?.to_owned(),
        })
    };
    leases.iter().map(|value| lease(value).ok_or_else(|| corrupt("a part is missing"))).collect()
}
