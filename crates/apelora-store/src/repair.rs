//! Finds and repairs nodes whose flag, reason or fault was changed by another service running alongside
//! Apelora.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};

use apelora_maintenance::{LEGACY_REASON_MAX_CHARS, Plan, registry};
use time::{Duration, PrimitiveDateTime};

use crate::Engine;
use crate::engine::{Conn, DbError, Sql};

/// Maximum number of nodes that are repaired in one transaction.
pub(crate) const BATCH: usize = 100;

/// Builds the query for the next batch of nodes whose flag, reason or fault does not match their entries.
///
/// The results are ordered by row number.
///
/// It finds the nodes that reconciling would change. The first half of the query scans the few active entries
/// and looks up their nodes by key. The second half uses the index on `nodes.maintenance`. Long reasons are
/// compared by prefix, because the node's column is truncated to a byte limit.
fn contradictions(engine: Engine, after: i64) -> Sql {
    let reasons = match engine {
        Engine::Sqlite => "group_concat(type || coalesce(': ' || reason, ''), '; ' ORDER BY asserted_at, id)",
        Engine::Postgres => "string_agg(type || coalesce(': ' || reason, ''), '; ' ORDER BY asserted_at, id)",
        Engine::MariaDb => {
            "group_concat(concat(type, coalesce(concat(': ', reason), '')) ORDER BY asserted_at, id SEPARATOR '; ')"
        }
    };
    // The tables of an adopted database have another collation, which may ignore case and trailing spaces.
    let exact = |text: &str| match engine {
        Engine::MariaDb => format!("CONVERT({text} USING utf8mb4) COLLATE utf8mb4_nopad_bin"),
        Engine::Sqlite | Engine::Postgres => text.to_owned(),
    };
    let beginning =
        |text: &str| format!("substr(coalesce({}, ''), 1, {LEGACY_REASON_MAX_CHARS})", exact(text));
    let (legacy, fault) = (registry::LEGACY, registry::FAULT);
    Sql::plain(format!(
        "SELECT n.id FROM (\
           SELECT node_id, count(*) AS entries, min(type) AS first_type, min(reason) AS first_reason, \
           {reasons} AS reasons, max(CASE WHEN type = '{fault}' THEN coalesce(extra, '') END) AS fault, \
           max(CASE WHEN flag_cleared THEN 1 ELSE 0 END) AS cleared \
           FROM node_maintenance WHERE node_id > {after} GROUP BY node_id\
         ) e JOIN nodes n ON n.id = e.node_id \
         WHERE e.cleared = 1 OR coalesce(n.maintenance, FALSE) = FALSE \
         OR (n.fault IS NULL AND e.fault IS NOT NULL) OR (n.fault IS NOT NULL AND e.fault IS NULL) \
         OR replace({entry_fault}, {node_fault}, '') = {entry_fault} \
         OR {reason} <> CASE WHEN e.entries = 1 AND e.first_type = '{legacy}' THEN {only} ELSE {all} END \
         UNION ALL \
         SELECT n.id FROM nodes n WHERE n.maintenance = TRUE AND n.id > {after} \
         AND NOT EXISTS (SELECT 1 FROM node_maintenance m WHERE m.node_id = n.id) \
         ORDER BY id LIMIT {BATCH}",
        entry_fault = exact("e.fault"),
        node_fault = exact("n.fault"),
        reason = beginning("n.maintenance_reason"),
        only = beginning("e.first_reason"),
        all = beginning("e.reasons"),
    ))
}

/// Returns the row numbers of the next batch of nodes whose flag, reason or fault does not match their
/// entries.
pub(crate) async fn next(conn: &mut Conn, after: i64) -> Result<Vec<i64>, DbError> {
    conn.fetch_ints("nodes", contradictions(conn.engine(), after)).await
}

/// Returns the query plan of [`next`].
pub(crate) async fn explain(conn: &mut Conn) -> Result<String, DbError> {
    let query = contradictions(conn.engine(), 0);
    crate::table::explain(conn, query).await
}

/// Maximum number of identical repairs of one node that get history and audit rows within [`PERIOD`].
const MAX_RECORDED: u32 = 10;
const PERIOD: Duration = Duration::DAY;

/// Counts identical repairs of a node. This keeps history and audit trail short if another service undoes each repair.
///
/// The map key is the repair's one-sentence description, which identifies the node.
#[derive(Debug, Default)]
pub(crate) struct RepairCounts(Mutex<HashMap<String, RepairCount>>);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct RepairCount {
    since: PrimitiveDateTime,
    /// The number of repairs in the current period.
    made: u32,
    /// The number of repairs in the previous period that got no history or audit row.
    unrecorded_before: u32,
}

impl RepairCounts {
    /// Returns what the counts for `repair` would be if it happened once more, at the time `at`.
    fn after(repeats: &HashMap<String, RepairCount>, repair: &str, at: PrimitiveDateTime) -> RepairCount {
        match repeats.get(repair) {
            Some(repeat) if at < repeat.since + PERIOD => {
                RepairCount { made: repeat.made.saturating_add(1), ..*repeat }
            }
            before => {
                let unrecorded_before = before.map_or(0, |repeat| repeat.made.saturating_sub(MAX_RECORDED));
                RepairCount { since: at, made: 1, unrecorded_before }
            }
        }
    }

    /// Removes the history and audit rows from a plan if the same repair was recorded too often.
    pub(crate) fn limit(&self, plan: Plan, at: PrimitiveDateTime) -> Plan {
        let Some(repair) = plan.repair() else { return plan };
        let repeats = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        match Self::after(&repeats, repair, at) {
            RepairCount { made: 1, unrecorded_before, .. } => plan.after_unrecorded(unrecorded_before),
            RepairCount { made: ..=MAX_RECORDED, .. } => plan,
            _ => plan.without_records(),
        }
    }

    /// Counts a committed repair and logs it.
    pub(crate) fn count(&self, repair: String, at: PrimitiveDateTime) {
        let mut repeats = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let repeat = Self::after(&repeats, &repair, at);
        match repeat.made {
            ..=MAX_RECORDED => tracing::info!("{repair}"),
            made if made == MAX_RECORDED + 1 => tracing::warn!(
                "{repair}. Another service keeps undoing this repair: it was made {MAX_RECORDED} times since {}. It is \
                 still made each time, but not recorded in history and audit trail until a day after that time",
                repeat.since
            ),
            _ => {}
        }
        repeats.retain(|_, repeat| at < repeat.since + PERIOD * 2);
        repeats.insert(repair, repeat);
    }
}

#[cfg(test)]
mod tests {
    use time::macros::datetime;

    use super::*;

    #[test]
    fn equal_repairs_are_recorded_ten_times_a_day_and_counted() {
        let repeats = RepairCounts::default();
        let mut at = datetime!(2026-11-30 04:00:00);
        let recorded = |at| {
            let repeat = RepairCounts::after(&repeats.0.lock().unwrap(), "a", at);
            (repeat.made <= MAX_RECORDED).then_some(repeat.unrecorded_before)
        };
        for _ in 0..10 {
            assert_eq!(recorded(at), Some(0));
            repeats.count("a".to_owned(), at);
            at += Duration::SECOND;
        }
        for _ in 0..90 {
            assert_eq!(recorded(at), None);
            repeats.count("a".to_owned(), at);
            at += Duration::SECOND;
        }
        assert_eq!(recorded(at + PERIOD), Some(90), "the next day tells what has no row");
        repeats.count("b".to_owned(), at + PERIOD * 2);
        assert_eq!(repeats.0.lock().unwrap().len(), 1, "what has ended is forgotten");
    }
}
