//! Finds and reconciles nodes whose maintenance columns were changed by another service, such as Ironic.
//!
//! Each change also reconciles its node first, under the same lock. Otherwise it could set a flag that
//! somebody had cleared, or lose a reason. A repair never takes the id meant for the caller's new entry, or
//! the caller might later release somebody else's.
//!
//! Servers poll for mismatches, because Ironic keeps no log of changes. The query reads only the active
//! entries and one index, and skips nodes that another server has locked. The flag guard cannot replace this:
//! its trigger needs a privilege that some sites do not grant, and cannot write history and audit rows as the
//! planner does.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};

use apelora_maintenance::{LEGACY_REASON_MAX_CHARS, Plan, entry_types};
use time::{Duration, PrimitiveDateTime};

use crate::Engine;
use crate::engine::{Conn, DbError, Sql};

/// Maximum number of nodes that are repaired in one transaction.
pub(crate) const BATCH_SIZE: usize = 100;

/// Builds the query for the next batch of nodes to repair, ordered by primary key.
///
/// A node needs repair if its flag, reason or fault does not match its entries. Only the start of each reason
/// is compared, because `nodes.maintenance_reason` may be truncated.
///
/// To stay fast, the query scans only the active entries and the index on `nodes.maintenance`.
fn select_contradictions(conn: &Conn, after: i64) -> Sql {
    let engine = conn.engine();
    // As in `combined_reason`.
    let reason = format!("CASE WHEN type <> '{}' THEN reason END", entry_types::LEGAL_HOLD);
    let reasons = match engine {
        Engine::Sqlite => {
            format!("group_concat(type || coalesce(': ' || {reason}, ''), '; ' ORDER BY asserted_at, id)")
        }
        Engine::Postgres => {
            format!("string_agg(type || coalesce(': ' || {reason}, ''), '; ' ORDER BY asserted_at, id)")
        }
        Engine::MariaDb => format!(
            "group_concat(concat(type, coalesce(concat(': ', {reason}), '')) ORDER BY asserted_at, id SEPARATOR '; ')"
        ),
    };
    // The tables of an adopted database have another collation, which may ignore case and trailing spaces.
    let exact = |text: &str| match engine {
        Engine::MariaDb => format!("CONVERT({text} USING utf8mb4) COLLATE {}", conn.exact_collation()),
        Engine::Sqlite | Engine::Postgres => text.to_owned(),
    };
    let prefix = |text: &str| format!("substr(coalesce({}, ''), 1, {LEGACY_REASON_MAX_CHARS})", exact(text));
    let (legacy, fault) = (entry_types::LEGACY, entry_types::FAULT);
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
         ORDER BY id LIMIT {BATCH_SIZE}",
        entry_fault = exact("e.fault"),
        node_fault = exact("n.fault"),
        reason = prefix("n.maintenance_reason"),
        only = prefix("e.first_reason"),
        all = prefix("e.reasons"),
    ))
}

/// Returns the ids of the next batch of nodes to reconcile.
///
/// These are nodes whose flag, reason or fault does not match their entries.
pub(crate) async fn next_batch(conn: &mut Conn, after: i64) -> Result<Vec<i64>, DbError> {
    let select = select_contradictions(conn, after);
    conn.fetch_ints("nodes", select).await
}

/// Returns the query plan of [`next_batch`].
pub(crate) async fn explain(conn: &mut Conn) -> Result<String, DbError> {
    let query = select_contradictions(conn, 0);
    crate::table::explain(conn, query).await
}

/// How many identical repairs of a node are recorded in history and audit trail per [`PERIOD`].
const MAX_RECORDED: u32 = 10;
const PERIOD: Duration = Duration::DAY;

/// Counts identical repairs of each node, to limit how many are recorded.
///
/// Otherwise a service that keeps undoing a repair would flood the history and the audit trail. The map key
/// is the repair's description, which names the node.
#[derive(Debug, Default)]
pub(crate) struct RepairCounts(Mutex<HashMap<String, RepairCount>>);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct RepairCount {
    since: PrimitiveDateTime,
    /// The number of repairs in the current period.
    count: u32,
    /// The number of repairs in the previous period that got no history or audit row.
    unrecorded_before: u32,
}

impl RepairCounts {
    /// Returns the updated count after `repair` has occurred once more, at the time `at`.
    fn incremented(
        repair_counts: &HashMap<String, RepairCount>,
        repair: &str,
        at: PrimitiveDateTime,
    ) -> RepairCount {
        match repair_counts.get(repair) {
            Some(tally) if at < tally.since + PERIOD => {
                RepairCount { count: tally.count.saturating_add(1), ..*tally }
            }
            before => {
                let unrecorded_before = before.map_or(0, |tally| tally.count.saturating_sub(MAX_RECORDED));
                RepairCount { since: at, count: 1, unrecorded_before }
            }
        }
    }

    /// Removes the history and audit rows from a plan if the same repair was recorded too often.
    pub(crate) fn throttle_records(&self, plan: Plan, at: PrimitiveDateTime) -> Plan {
        let Some(repair) = plan.repair_summary() else { return plan };
        let repair_counts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        match Self::incremented(&repair_counts, repair, at) {
            RepairCount { count: 1, unrecorded_before, .. } => plan.with_unrecorded_count(unrecorded_before),
            RepairCount { count: ..=MAX_RECORDED, .. } => plan,
            _ => plan.without_records(),
        }
    }

    /// Counts a committed repair and logs it.
    pub(crate) fn count(&self, repair: String, at: PrimitiveDateTime) {
        let mut repair_counts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let tally = Self::incremented(&repair_counts, &repair, at);
        match tally.count {
            ..=MAX_RECORDED => tracing::info!("{repair}"),
            count if count == MAX_RECORDED + 1 => tracing::warn!(
                "{repair}. Another service keeps undoing this repair: it was made {MAX_RECORDED} times since {}. It is \
                 still made each time, but not recorded in history and audit trail until a day after that time",
                tally.since
            ),
            _ => {}
        }
        repair_counts.retain(|_, tally| at < tally.since + PERIOD * 2);
        repair_counts.insert(repair, tally);
    }
}

#[cfg(test)]
mod tests {
    use time::macros::datetime;

    use super::*;

    #[test]
    fn equal_repairs_are_recorded_ten_times_a_day_and_counted() {
        let repair_counts = RepairCounts::default();
        let mut at = datetime!(2026-11-30 04:00:00);
        let recorded = |at| {
            let tally = RepairCounts::incremented(&repair_counts.0.lock().unwrap(), "a", at);
            (tally.count <= MAX_RECORDED).then_some(tally.unrecorded_before)
        };
        for _ in 0..10 {
            assert_eq!(recorded(at), Some(0));
            repair_counts.count("a".to_owned(), at);
            at += Duration::SECOND;
        }
        for _ in 0..90 {
            assert_eq!(recorded(at), None);
            repair_counts.count("a".to_owned(), at);
            at += Duration::SECOND;
        }
        assert_eq!(recorded(at + PERIOD), Some(90), "the next day tells what has no row");
        repair_counts.count("b".to_owned(), at + PERIOD * 2);
        assert_eq!(repair_counts.0.lock().unwrap().len(), 1, "what has ended is forgotten");
    }
}
