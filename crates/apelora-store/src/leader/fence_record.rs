//! Fence records, table `apelora_fence_record`.

use std::time::Duration;

use apelora_fencing::bmc_map::MapSha;
use apelora_fencing::identity::SystemUuid;
use apelora_fencing::ids::{Epoch, HolderId, Incarnation, MemberName, RecordId};
use apelora_fencing::memory_store::RecordRow;
use apelora_fencing::stored_rows::RecordStatus;
use apelora_fencing::write::Intent;
use apelora_fencing::{ReasonCode, Way};
use sea_query::{Cond, Expr, ExprTrait, Order, Query, SelectStatement, SimpleExpr};

use super::transaction::{LeaderTx, LockLevel, insert_row, to_i64, update};
use super::{FenceRecord, RecordQuery};
use crate::CellKind;
use crate::engine::clock::micros;
use crate::engine::{Conn, DbError, DbTime};
use crate::table::RowReader;

pub(super) const TABLE: &str = "apelora_fence_record";

const COLUMNS: [(&str, CellKind); 31] = [
    ("seq", CellKind::Int),
    ("id", CellKind::Text),
    ("member", CellKind::Text),
    ("hardware_uuid", CellKind::Text),
    ("incarnation", CellKind::Int),
    ("status", CellKind::Text),
    ("reason_code", CellKind::Text),
    ("sent", CellKind::Bool),
    ("provider", CellKind::Text),
    ("target", CellKind::Text),
    ("mapping_sha256", CellKind::Text),
    ("offline_ms", CellKind::Int),
    ("members_total", CellKind::Int),
    ("members_offline", CellKind::Int),
    ("lease_remaining_ms", CellKind::Int),
    ("incus_responder", CellKind::Text),
    ("incus_second", CellKind::Text),
    ("last_online_at", CellKind::Int),
    ("last_power_off_at", CellKind::Int),
    ("epoch", CellKind::Int),
    ("holder", CellKind::Text),
    ("adopted_epoch", CellKind::Int),
    ("adopted_holder", CellKind::Text),
    ("intent_at", CellKind::Int),
    ("adopted_at", CellKind::Int),
    ("permit_at", CellKind::Int),
    ("send_at", CellKind::Int),
    ("first_off_at", CellKind::Int),
    ("final_at", CellKind::Int),
    ("off_readings", CellKind::Int),
    ("other_readings", CellKind::Int),
];

/// A row of `apelora_fence_record`: a [`FenceRecord`], plus parsed values that the leader needs.
#[derive(Debug, Clone)]
pub(super) struct StoredRecord {
    /// The record as queries return it to callers.
    pub(super) row: FenceRecord,
    pub(super) times: RecordTimes,
    map: Option<MapSha>,
}

/// The record's times on the database's clock.
#[derive(Debug, Clone, Copy)]
pub(super) struct RecordTimes {
    pub(super) last_online: Option<DbTime>,
    pub(super) last_power_off: Option<DbTime>,
    pub(super) intent: DbTime,
    pub(super) adopted: Option<DbTime>,
    pub(super) permit: Option<DbTime>,
    pub(super) send: Option<DbTime>,
}

impl StoredRecord {
    /// Converts to the row type of the in-memory store.
    pub(super) fn to_model(&self) -> RecordRow {
        let FenceRecord { id, member, incarnation, status, created_by: made_by, adopted_by, .. } = &self.row;
        let (epoch, holder) = adopted_by.unwrap_or(*made_by);
        RecordRow {
            id: *id,
            member: member.clone(),
            uuid: self.row.hardware_uuid.as_deref().and_then(|text| text.parse().ok()),
            incarnation: *incarnation,
            status: *status,
            way: self.row.way,
            map: self.map,
            epoch,
            holder,
            send_at: self.times.send.map(DbTime::as_duration),
            is_refused: self
                .row
                .reason
                .as_ref()
                .is_some_and(|code| code.parse().is_ok_and(ReasonCode::is_refused_request)),
        }
    }
}

fn parse_status(text: &str) -> Result<RecordStatus, DbError> {
    text.parse().map_err(|_| DbError::corrupt(format!("{TABLE}: '{text}' is not a status")))
}

fn parse_digest(hex: &str) -> Result<MapSha, DbError> {
    let corrupt = || DbError::corrupt(format!("{TABLE}: '{hex}' is not a SHA-256"));
    let mut bytes = [0; 32];
    if hex.len() != 2 * bytes.len() || !hex.is_ascii() {
        return Err(corrupt());
    }
    for (i, byte) in bytes.iter_mut().enumerate() {
        *byte = u8::from_str_radix(&hex[2 * i..2 * i + 2], 16).map_err(|_| corrupt())?;
    }
    Ok(MapSha::from_bytes(bytes))
}

fn to_u32(n: u64) -> u32 {
    u32::try_from(n).unwrap_or(u32::MAX)
}

fn parse_record(mut row: RowReader) -> Result<StoredRecord, DbError> {
    let seq = row.int()?;
    let id = RecordId(row.uuid()?);
    let member = MemberName::from(row.text()?.as_str());
    let hardware_uuid = row.opt_text();
    let incarnation = Incarnation(row.count()?);
    let status = parse_status(&row.text()?)?;
    let reason = row.opt_text();
    let sent = row.opt_bool();
    let (provider, target, mapping_sha256) = (row.text()?, row.text()?, row.text()?);
    let offline_for = Duration::from_millis(row.count()?);
    let (members_total, members_offline) = (to_u32(row.count()?), to_u32(row.count()?));
    let lease_remaining = Duration::from_millis(row.count()?);
    let responder = MemberName::from(row.text()?.as_str());
    let second = row.opt_text().as_deref().map(MemberName::from);
    let (last_online, last_power_off) = (row.opt_int().map(DbTime), row.opt_int().map(DbTime));
    let made_by = (Epoch(row.count()?), HolderId(row.uuid()?));
    let adopted_by = row.opt_count().map(Epoch).zip(row.opt_uuid()?.map(HolderId));
    let intent = DbTime(row.int()?);
    let mut time = || row.opt_int().map(DbTime);
    let (adopted, permit, send, first_off, closed) = (time(), time(), time(), time(), time());
    let readings = (to_u32(row.count()?), to_u32(row.count()?));
    let utc = |at: Option<DbTime>| at.map(DbTime::utc);
    let way = Way::of_provider(&provider);
    Ok(StoredRecord {
        map: match way {
            Way::PowerOff => Some(parse_digest(&mapping_sha256)?),
            Way::Bar => None,
        },
        times: RecordTimes { last_online, last_power_off, intent, adopted, permit, send },
        row: FenceRecord {
            seq,
            id,
            member,
            hardware_uuid,
            incarnation,
            status,
            reason,
            sent,
            way,
            provider,
            target,
            mapping_sha256,
            offline_for,
            members_total,
            members_offline,
            lease_remaining,
            responder,
            second_responder: second,
            last_online_at: utc(last_online),
            last_power_off_at: utc(last_power_off),
            created_by: made_by,
            adopted_by,
            intent_at: intent.utc(),
            permit_at: utc(permit),
            adopted_at: utc(adopted),
            first_off_at: utc(first_off),
            final_at: utc(closed),
            readings,
        },
    })
}

fn select() -> SelectStatement {
    Query::select().columns(COLUMNS.map(|(name, _)| name)).from(TABLE).take()
}

async fn fetch(conn: &mut Conn, select: &SelectStatement) -> Result<Vec<StoredRecord>, DbError> {
    conn.fetch_rows(TABLE, select, &COLUMNS.map(|(_, kind)| kind)).await?.map(parse_record).collect()
}

/// Reads a record.
pub(super) async fn read(conn: &mut Conn, id: RecordId) -> Result<Option<StoredRecord>, DbError> {
    Ok(fetch(conn, &select().and_where(Expr::col("id").eq(id.0.to_string())).take()).await?.pop())
}

/// Reads the open record.
pub(super) async fn read_open(conn: &mut Conn) -> Result<Option<StoredRecord>, DbError> {
    Ok(fetch(conn, &select().and_where(Expr::col("open_slot").eq(1)).take()).await?.pop())
}

/// Reads the records of power-offs and bars that were or may have been sent after the time `after`, oldest first.
async fn sent_after(conn: &mut Conn, after: DbTime) -> Result<Vec<StoredRecord>, DbError> {
    let select = select().and_where(Expr::col("send_at").gt(after.0)).order_by("seq", Order::Asc).take();
    fetch(conn, &select).await
}

/// Reads the open record, and those that were or may have been sent within `period` before `now`.
pub(super) async fn open_or_recent(
    conn: &mut Conn,
    now: DbTime,
    period: Duration,
) -> Result<Vec<RecordRow>, DbError> {
    let sent = sent_after(conn, DbTime::from_duration(now.as_duration().saturating_sub(period))).await?;
    let open = read_open(conn).await?;
    let unsent = open.iter().filter(|open| sent.iter().all(|sent| sent.row.id != open.row.id));
    Ok(sent.iter().chain(unsent).map(StoredRecord::to_model).collect())
}

/// Reads the record of the latest power-off that may have been sent to a server.
///
/// A record matches if it has the name `member` or the hardware UUID `uuid`. Bars, and requests that the BMC
/// refused, are no power-offs.
pub(super) async fn last_sent(
    conn: &mut Conn,
    member: &MemberName,
    uuid: Option<SystemUuid>,
) -> Result<Option<StoredRecord>, DbError> {
    let same_server = Cond::any()
        .add(Expr::col("member").eq(member.as_str()))
        .add_option(uuid.map(|uuid| Expr::col("hardware_uuid").eq(uuid.to_string())));
    let refusals = ReasonCode::ALL.iter().filter(|reason| reason.is_refused_request());
    let is_power_off = Cond::any()
        .add(Expr::col("reason_code").is_null())
        .add(Expr::col("reason_code").is_not_in(refusals.map(|reason| reason.as_str())));
    let select = select()
        .and_where(Expr::col("send_at").is_not_null())
        .and_where(Expr::col("provider").is_not_in(Way::ALL.iter().filter_map(|way| way.provider())))
        .cond_where(same_server)
        .cond_where(is_power_off)
        .order_by("send_at", Order::Desc)
        .limit(1)
        .take();
    Ok(fetch(conn, &select).await?.pop())
}

/// Reads a page of records, newest first.
pub(super) async fn list(conn: &mut Conn, query: &RecordQuery) -> Result<Vec<StoredRecord>, DbError> {
    let mut select = select();
    select.and_where_option(query.member.as_ref().map(|m| Expr::col("member").eq(m.as_str())));
    select.and_where_option(query.open.then(|| Expr::col("open_slot").eq(1)));
    select.and_where_option(query.before.map(|seq| Expr::col("seq").lt(seq)));
    select.order_by("seq", Order::Desc).limit(u64::from(query.limit));
    fetch(conn, &select).await
}

/// Reads the oldest record of one incarnation of a member.
pub(super) async fn first_of_incarnation(
    conn: &mut Conn,
    member: &MemberName,
    incarnation: Incarnation,
) -> Result<Option<StoredRecord>, DbError> {
    let mut select = select();
    select.and_where(Expr::col("member").eq(member.as_str()));
    select.and_where(Expr::col("incarnation").eq(to_i64(incarnation.0)));
    select.order_by("seq", Order::Asc).limit(1);
    Ok(fetch(conn, &select).await?.pop())
}

/// Locks a record by updating its row, then reads the record.
pub(super) async fn lock(tx: &mut LeaderTx<'_>, id: RecordId) -> Result<Option<StoredRecord>, DbError> {
    let conn = tx.lock(LockLevel::Record);
    update(conn, TABLE, has_id(id), [("touched", Expr::col("touched").add(1))]).await?;
    read(conn, id).await
}

fn has_id(id: RecordId) -> (&'static str, SimpleExpr) {
    ("id", id.0.to_string().into())
}

/// Inserts a new open record for an intended power-off or bar.
pub(super) async fn insert(
    tx: &mut LeaderTx<'_>,
    intent: &Intent,
    (epoch, holder): (Epoch, HolderId),
    last_online: Option<DbTime>,
    last_power_off: Option<DbTime>,
) -> Result<(), DbError> {
    let Intent { record, member, incarnation, uuid, means, target, guard_values: numbers, witnesses, .. } =
        intent;
    // A bar has no map, and the column takes no null.
    let map = means.way_and_map().1.unwrap_or(MapSha::from_bytes([0; 32]));
    let millis = |d: Duration| micros(d) / 1_000;
    let count = |n: usize| i64::try_from(n).unwrap_or(i64::MAX);
    let cells = [
        ("id", record.0.to_string().into()),
        ("member", member.as_str().into()),
        ("hardware_uuid", uuid.map(|uuid| uuid.to_string()).into()),
        ("incarnation", to_i64(incarnation.0).into()),
        ("status", RecordStatus::Intent.as_str().into()),
        ("provider", means.as_str().into()),
        ("target", target.as_str().into()),
        ("mapping_sha256", map.to_string().into()),
        ("offline_ms", millis(numbers.offline_for).into()),
        ("members_total", count(numbers.members_total).into()),
        ("members_offline", count(numbers.members_offline).into()),
        ("lease_remaining_ms", millis(numbers.lease_remaining).into()),
        ("incus_responder", witnesses.0.as_str().into()),
        ("incus_second", witnesses.1.as_ref().map(|m| m.as_str().to_owned()).into()),
        ("last_online_at", last_online.map(|at| at.0).into()),
        ("last_power_off_at", last_power_off.map(|at| at.0).into()),
        ("epoch", to_i64(epoch.0).into()),
        ("holder", holder.0.to_string().into()),
        ("intent_at", tx.now().0.into()),
        ("off_readings", 0_i64.into()),
        ("other_readings", 0_i64.into()),
        ("open_slot", 1_i64.into()),
        ("touched", 1_i64.into()),
    ];
    tx.conn().execute(&insert_row(TABLE, cells)?).await.map(drop)
}

/// Stores the permit, after which the power-off may be sent. The record's row must already be locked.
pub(super) async fn permit(tx: &mut LeaderTx<'_>, id: RecordId) -> Result<(), DbError> {
    let now = tx.now().0;
    let status = RecordStatus::Sent.as_str();
    let values = [("status", status.into()), ("permit_at", now.into()), ("send_at", now.into())];
    update(tx.conn(), TABLE, has_id(id), values).await
}

/// Records which leader took over a fence record. The record must already be locked.
pub(super) async fn adopt(
    tx: &mut LeaderTx<'_>,
    id: RecordId,
    (epoch, holder): (Epoch, HolderId),
) -> Result<(), DbError> {
    let values = [
        ("adopted_epoch", to_i64(epoch.0).into()),
        ("adopted_holder", holder.0.to_string().into()),
        ("adopted_at", tx.now().0.into()),
    ];
    update(tx.conn(), TABLE, has_id(id), values).await
}

/// The values to store when a fence record is closed.
#[derive(Debug, Clone, Copy)]
pub(super) struct RecordEnd<'a> {
    pub(super) status: RecordStatus,
    pub(super) reason: &'a str,
    pub(super) sent: bool,
    pub(super) first_off: Option<DbTime>,
    pub(super) readings: (u32, u32),
}

/// Closes a fence record, so that another can be opened. Its row must already be locked.
pub(super) async fn close(tx: &mut LeaderTx<'_>, id: RecordId, end: &RecordEnd<'_>) -> Result<(), DbError> {
    let values = [
        ("status", end.status.as_str().into()),
        ("reason_code", end.reason.into()),
        ("sent", end.sent.into()),
        ("first_off_at", end.first_off.map(|at| at.0).into()),
        ("final_at", tx.now().0.into()),
        ("off_readings", i64::from(end.readings.0).into()),
        ("other_readings", i64::from(end.readings.1).into()),
        ("open_slot", None::<i64>.into()),
    ];
    let not_sent = (!end.sent).then(|| ("send_at", None::<i64>.into()));
    update(tx.conn(), TABLE, has_id(id), values.into_iter().chain(not_sent)).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_and_digests_are_read_back() {
        for status in ["intent", "sent", "fenced", "failed", "refused", "superseded"] {
            assert_eq!(parse_status(status).unwrap().as_str(), status);
        }
        assert!(parse_status("reading").is_err());
        let map = MapSha::from_bytes(std::array::from_fn(|i| u8::try_from(i * 7 % 256).unwrap()));
        assert_eq!(parse_digest(&map.to_string()).unwrap(), map);
        for wrong in ["", "00", &"é".repeat(32), &"g".repeat(64)] {
            assert!(parse_digest(wrong).is_err(), "{wrong}");
        }
    }
}
