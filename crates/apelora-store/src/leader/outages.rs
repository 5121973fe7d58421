//! Stores the outages that have not ended, and writes and reads the audit rows about outages.

use apelora_fencing::ids::MemberName;
use apelora_fencing::write::AuditAction;
use apelora_status::outage;
use apelora_status::outage::{
    CLUSTER_OUTAGE_BEGAN, CLUSTER_OUTAGE_ENDED, Cause, ClusterOutage, DOWNTIME_ENDED, Gap, INCIDENT_ENDED,
    Outage, OutageEvent, OutageTracker, RETURN_SLACK_SECS, Sample, UnixTime, WATCH_RESUMED,
};
use apelora_status::time::format_downtime;
use futures_util::future::BoxFuture;
use sea_query::{Expr, ExprTrait, Query};
use serde::de::DeserializeOwned;
use serde_json::json;
use tokio::time::Instant;

use super::audit_rows::{AuditDetails, LeaderIdentity, time_json};
use super::sharing;
use super::status_tables::STATUS;
use super::transaction::{IdGenerator, LeaderTx, update};
use crate::engine::{Conn, DbError, DbTime, clock};
use crate::table::{audit, change_feed};
use crate::{AuditQuery, CellKind, Direction, Store, StoreError};

/// How many rows of evidence are read and parsed before other tasks get their turn.
const ROWS_AT_ONCE: u64 = 100;

/// A sample, and when it was taken. It may have waited for the database since then.
pub type TimedSample<'a> = (&'a Sample, Instant);

/// The outages that have not ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OpenOutages {
    /// The database's clock.
    pub now: UnixTime,
    /// The leader's latest state.
    pub tracker: OutageTracker,
}

impl Store {
    /// Reads the outages that have not ended.
    pub fn open_outages(&self) -> BoxFuture<'_, Result<OpenOutages, StoreError>> {
        Box::pin(async move {
            let mut conn = self.reader().await?;
            let now = clock::read(&mut conn, self.clock_offset()).await?.as_duration().as_secs();
            Ok(OpenOutages { now, tracker: read_tracker(&mut conn).await? })
        })
    }

    /// Reads the outages after failures that have ended at `since` or later.
    pub fn ended_incidents<'a>(
        &'a self,
        member: Option<&'a MemberName>,
        since: UnixTime,
    ) -> BoxFuture<'a, Result<Vec<Outage>, StoreError>> {
        Box::pin(self.evidence_since(INCIDENT_ENDED, member, since))
    }

    /// Gives `take` each outage that has ended at `since` or later. Only a few are in memory at a time.
    pub fn each_ended_outage<'a>(
        &'a self,
        member: Option<&'a MemberName>,
        since: UnixTime,
        take: &'a mut (dyn FnMut(Outage) + Send),
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(async move {
            self.each_evidence(INCIDENT_ENDED, member, since, take).await?;
            self.each_evidence(DOWNTIME_ENDED, member, since, take).await
        })
    }

    /// Reads the times without a watching leader that have ended at `since` or later.
    pub fn watch_gaps(&self, since: UnixTime) -> BoxFuture<'_, Result<Vec<Gap>, StoreError>> {
        Box::pin(self.evidence_since(WATCH_RESUMED, None, since))
    }

    /// Reads the outages of the cluster that have ended at `since` or later.
    pub fn cluster_outages(&self, since: UnixTime) -> BoxFuture<'_, Result<Vec<ClusterOutage>, StoreError>> {
        Box::pin(self.evidence_since(CLUSTER_OUTAGE_ENDED, None, since))
    }

    async fn evidence_since<T: DeserializeOwned + Send>(
        &self,
        action: &str,
        member: Option<&MemberName>,
        since: UnixTime,
    ) -> Result<Vec<T>, StoreError> {
        let mut all = Vec::new();
        self.each_evidence(action, member, since, &mut |evidence| all.push(evidence)).await?;
        Ok(all)
    }

    /// Reads the evidence of the audit rows of one action. Unreadable rows are left out.
    async fn each_evidence<T: DeserializeOwned>(
        &self,
        action: &str,
        member: Option<&MemberName>,
        since: UnixTime,
        take: &mut (dyn FnMut(T) + Send),
    ) -> Result<(), StoreError> {
        let mut conn = self.list_reader().await?;
        let mut query = AuditQuery { action: Some(action.to_owned()), ..AuditQuery::default() };
        loop {
            let mut select = audit::select_candidates(conn.engine(), &query);
            select
                .columns(["seq", "evidence"])
                .and_where(audit::unindexed(Expr::col("at").gte(db_time(since).utc())))
                .and_where_option(member.map(|name| conn.engine().secondary_filter("member", name.as_str())))
                .limit(ROWS_AT_ONCE);
            let mut count = 0;
            for mut row in conn.fetch_rows(audit::TABLE, &select, &[CellKind::Int, CellKind::Json]).await? {
                (query.after, count) = (Some(row.int()?), count + 1);
                if let Some(evidence) = row.opt_text().and_then(|text| serde_json::from_str(&text).ok()) {
                    take(evidence);
                }
            }
            if count < ROWS_AT_ONCE {
                return Ok(());
            }
            tokio::task::yield_now().await;
        }
    }
}

fn db_time(at: UnixTime) -> DbTime {
    DbTime::from_duration(std::time::Duration::from_secs(at))
}

/// Reads the tracker. One that cannot be read is started anew, because it must not keep the status from being published.
pub(super) async fn read_tracker(conn: &mut Conn) -> Result<OutageTracker, DbError> {
    let select = Query::select().column("outages").from(STATUS).and_where(Expr::col("id").eq(1)).take();
    let text =
        conn.fetch_rows(STATUS, &select, &[CellKind::Text]).await?.next().and_then(|mut row| row.opt_text());
    Ok(text.and_then(|text| serde_json::from_str(&text).ok()).unwrap_or_default())
}

/// Hands `sample` to the stored tracker, and audits what has changed.
pub(super) async fn advance(
    tx: &mut LeaderTx<'_>,
    ids: &mut IdGenerator,
    identity: &LeaderIdentity,
    (sample, taken_at): TimedSample<'_>,
) -> Result<(), DbError> {
    let now = tx.now();
    let sampled_at = now.as_duration().saturating_sub(taken_at.elapsed());
    let mut tracker = read_tracker(tx.conn()).await?;
    let events = tracker.advance(sampled_at, sample);
    mark_unjoined(tx.conn(), &mut tracker, &events).await?;
    update(tx.conn(), STATUS, ("id", 1.into()), [("outages", json!(tracker).to_string().into())]).await?;
    let mut rows = Vec::new();
    for event in events {
        if let OutageEvent::Returned(outage) = &event
            && is_return_audited(tx.conn(), outage).await?
        {
            continue;
        }
        let (action, member, details) = describe(&event, sampled_at.as_secs());
        let name = member.cloned().unwrap_or_else(|| MemberName::from(""));
        let mut row = identity.row_for_action(ids.next(), now.utc_seconds(), action, &name, details);
        row.member = member.map(ToString::to_string);
        // Open pages reload after this.
        change_feed::insert(tx.conn(), ids.next(), change_feed::MEMBER, name.as_str(), now.utc_seconds())
            .await?;
        rows.push(row);
    }
    audit::insert_rows(tx.conn(), rows).await
}

/// Marks the incidents that have just begun on members that have not joined, although others have.
async fn mark_unjoined(
    conn: &mut Conn,
    tracker: &mut OutageTracker,
    events: &[OutageEvent],
) -> Result<(), DbError> {
    let has_begun = |outage: &Outage| {
        outage.is_incident()
            && outage.is_server_away()
            && events
                .iter()
                .any(|event| matches!(event, OutageEvent::Silent(it) if it.member == outage.member))
    };
    if tracker.open.iter().any(has_begun)
        && let Some((head, _)) = sharing::read_head(conn, 0).await?
        && head.hosts.values().any(|host| host.is_member)
    {
        let unjoined = tracker
            .open
            .iter_mut()
            .filter(|it| has_begun(it) && !head.hosts.contains_key(it.member.as_str()));
        unjoined.filter_map(|it| it.server.as_mut()).for_each(|server| server.is_unjoined = true);
    }
    Ok(())
}

/// Whether the end of the member's proof has written the row about this return.
async fn is_return_audited(conn: &mut Conn, outage: &Outage) -> Result<bool, DbError> {
    let back_at = outage.server.as_ref().and_then(|server| server.until).unwrap_or_default();
    let query = AuditQuery {
        action: Some(AuditAction::Returned.as_str().to_owned()),
        direction: Direction::Descending,
        ..AuditQuery::default()
    };
    let since = db_time(Ord::max(back_at.saturating_sub(RETURN_SLACK_SECS), outage.noticed_at + 1));
    let mut select = audit::select_candidates(conn.engine(), &query);
    select
        .column("seq")
        .and_where(conn.engine().secondary_filter("member", outage.member.as_str()))
        .and_where(audit::unindexed(Expr::col("at").gte(since.utc())))
        .limit(1);
    Ok(!conn.fetch_ints(audit::TABLE, &select).await?.is_empty())
}

/// Returns the action, the member and the details of an event's audit row.
fn describe(event: &OutageEvent, now: UnixTime) -> (&'static str, Option<&MemberName>, AuditDetails) {
    let times = |outage: &Outage| {
        let server = outage.server.as_ref();
        json!({
            "last_answer_at": time_json(server.map(|server| db_time(server.from))),
            "is_estimated": server.map(|server| server.is_estimated),
            "planned": !outage.is_incident(),
        })
    };
    let (action, member, summary, evidence) = match event {
        OutageEvent::Resumed(gap) => {
            let time = format_downtime(gap.until - gap.from);
            (WATCH_RESUMED, None, format!("The cluster is monitored again, after {time}."), json!(gap))
        }
        OutageEvent::Cluster(outage) => {
            let action = if outage.until.is_some() { CLUSTER_OUTAGE_ENDED } else { CLUSTER_OUTAGE_BEGAN };
            (action, None, outage.sentence(now), json!(outage))
        }
        OutageEvent::Silent(outage) => {
            let during = if outage.is_incident() { "" } else { " during planned maintenance" };
            let summary = format!("{} has stopped answering the cluster{during}.", outage.member);
            (outage::SILENT, Some(&outage.member), summary, times(outage))
        }
        OutageEvent::Returned(outage) => {
            let summary = format!("{} is back.", outage.member);
            (AuditAction::Returned.as_str(), Some(&outage.member), summary, times(outage))
        }
        OutageEvent::Ended(outage) => {
            let action = if outage.is_incident() { INCIDENT_ENDED } else { DOWNTIME_ENDED };
            (action, Some(&outage.member), end_summary(outage, now), json!(outage))
        }
    };
    (action, member, AuditDetails { summary, evidence, ..AuditDetails::default() })
}

fn end_summary(outage: &Outage, now: UnixTime) -> String {
    let Outage { member, server, cause, .. } = outage;
    let during = if matches!(cause, Cause::Planned(_)) { " in planned maintenance" } else { "" };
    let down = outage.instance_sentences();
    match server {
        Some(server) => format!("{} {down}", server.sentences(member.as_str(), during, now)),
        None => format!("On {member}{during}: {down}"),
    }
}
