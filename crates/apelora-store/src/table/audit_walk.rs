//! Walks along the audit trail until a page is full.
//!
//! A filter that no index serves may reject millions of rows. Such a search reads them in slices, and gives its turn
//! back after each. So no statement is long, and a short search does not wait for the end of a long one.

use super::audit::{self, TABLE};
use super::audit_by_time;
use crate::engine::DbError;
use crate::{AuditQuery, AuditRecord, Direction, Store};

/// How many sequence numbers a slice covers.
const SLICE: i64 = 10_000;

/// Reads a page of the audit trail.
pub(crate) async fn list(store: &Store, query: &AuditQuery) -> Result<Vec<AuditRecord>, DbError> {
    match query.from.or(query.until) {
        Some(_) => audit_by_time::list(store, query).await,
        None => walk(store, query, None).await,
    }
}

/// Reads a page, at most up to the sequence number `last`.
pub(super) async fn walk(
    store: &Store,
    query: &AuditQuery,
    last: Option<i64>,
) -> Result<Vec<AuditRecord>, DbError> {
    // One node has few rows, and the gate must not wait for them.
    if query.node_uuid.is_some() && query.evidence_contains.is_none() {
        return audit::read_page(&mut store.reader().await?, query, last).await;
    }
    if query.evidence_contains.is_none() && audit::filters(query).count() <= 1 {
        return audit::read_page(&mut *store.list_reader().await?, query, last).await;
    }
    let (mut rows, mut rest) = (Vec::new(), query.clone());
    while rest.limit > 0 && (last.is_none() || rest.after != last) {
        let mut conn = store.scan_reader().await?;
        let next = audit::select_candidates(conn.engine(), &rest).column("seq").limit(1).take();
        let Some(first) = conn.fetch_ints(TABLE, &next).await?.pop() else { break };
        let end = match query.direction {
            Direction::Ascending => first.saturating_add(SLICE).min(last.unwrap_or(i64::MAX)),
            Direction::Descending => first.saturating_sub(SLICE).max(last.unwrap_or(i64::MIN)),
        };
        let found = audit::read_page(&mut conn, &rest, Some(end)).await?;
        rest.limit -= u32::try_from(found.len()).unwrap_or(rest.limit);
        rest.after = Some(end);
        rows.extend(found);
    }
    Ok(rows)
}
