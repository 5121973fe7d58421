//! The failures of servers: `GET /apelora/v1/incidents`.

use std::collections::BTreeSet;
use std::ops::Range;

use apelora_api::{AuditRow, FenceRecord, IncidentDetail, Incidents, ShortRefusal};
use apelora_fencing::MemberName;
use apelora_incidents::{Failure, Newest, PastProof, iso, not_watched_secs, parse_id, unix_time, utc};
use apelora_status::outage::{CLUSTER, DELIVERED, Outage, UnixTime, WATCH_RESUMED};
use apelora_store::{AuditQuery, OpenOutages, ProofQuery, RecordQuery};
use axum::extract::Path;

use super::extractors::{AllowedRequest, Json, member_name};
use super::{audit_search, fence_records};
use crate::app::{App, store_error};
use crate::args::PAGE_MAX;
use crate::error::ApiError;

const INCIDENTS: &str = "/apelora/v1/incidents";
/// The audit actions that name no member, and matter for every failure.
const CLUSTER_ACTIONS: [&str; 3] = ["cluster.enabled", "cluster.disabled", WATCH_RESUMED];
/// Maximum number of audit rows of one kind that are read for an incident.
const ROWS_MAX: u32 = 5_000;
/// Maximum number of fence records of an incident. The latest ones are shown.
const RECORDS_MAX: usize = 20;

/// How far back the list tells of times without watching.
const MONTH_SECS: u64 = 30 * 86_400;

/// Lists the failures of servers and of the cluster, newest first.
#[utoipa::path(
    get,
    path = INCIDENTS,
    operation_id = "ListIncidents",
    params(
        ("member" = Option<String>, Query, description = "Only incidents of this member, or with `@cluster` the outages of the cluster"),
        ("open" = Option<String>, Query, description = "`true`: only incidents that have not ended"),
        ("limit" = Option<String>, Query, description = "Incidents on a page, 1 to 1000"),
        ("marker" = Option<String>, Query, description = "The id of the last incident of the page before"),
    ),
    responses((status = 200, description = "A page of incidents", body = Incidents))
)]
pub(super) async fn list(call: AllowedRequest) -> Result<Json<Incidents>, ApiError> {
    let args = call.request.query();
    args.deny_unknown(&["member", "open", "marker", "limit"])?;
    let member = args.text("member")?.map(member_name).transpose()?;
    let bad_marker =
        || ApiError::bad_request("The marker must be the id of an incident, such as 20270115-032104-s3");
    let marker = args.text("marker")?.map(|id| parse_id(id).ok_or_else(bad_marker)).transpose()?;
    let limit = args.limit(PAGE_MAX)? as usize;
    let only_open = args.bool("open")?.unwrap_or(false);
    let _turn = if member.is_none() && !only_open { Some(call.app.history_turn().await) } else { None };
    let open = call.app.store().open_outages().await.map_err(store_error)?;
    let (now, not_watched_since) = (open.now, open.tracker.present_gap(open.now).map(|gap| iso(gap.from)));
    let (month_ago, mut gaps) = (now.saturating_sub(MONTH_SECS), Vec::new());
    if !only_open {
        gaps = call.app.store().watch_gaps(month_ago).await.map_err(store_error)?;
        gaps.extend(open.tracker.present_gap(now));
    }
    let not_watched_secs = Some(not_watched_secs(&gaps, month_ago, now)).filter(|secs| *secs > 0);
    let newest = Newest::new(limit + 1, |key: (UnixTime, &str)| {
        marker.is_none_or(|marker| key < marker) && member.as_ref().is_none_or(|it| it.as_str() == key.1)
    });
    let all = read_failures(&call.app, open, member.as_ref(), only_open, newest).await?;
    let incidents: Vec<_> = all.iter().take(limit).map(|failure| failure.summary(now)).collect();
    let last = incidents.last().filter(|_| all.len() > limit);
    let next = last.map(|last| args.next_page_url(&call.base, INCIDENTS, &last.id));
    Ok(Json(Incidents { incidents, next, not_watched_since, not_watched_secs }))
}

/// Shows an incident: its steps, the downtime of each instance, and the evidence.
#[utoipa::path(
    get,
    path = "/apelora/v1/incidents/{incident}",
    operation_id = "ShowIncident",
    responses((status = 200, description = "The incident", body = IncidentDetail))
)]
pub(super) async fn show(
    call: AllowedRequest,
    Path(id): Path<String>,
) -> Result<Json<IncidentDetail>, ApiError> {
    call.request.query().deny_unknown(&[])?;
    let not_found = || {
        let cause = "No incident has this id, and an outage of a few seconds leaves none; see the ids:";
        ApiError::short(
            http::StatusCode::NOT_FOUND,
            ShortRefusal::new(cause).advising("apelora incident list"),
        )
    };
    let key = parse_id(&id).ok_or_else(not_found)?;
    let member = member_name(key.1).map_err(|_| not_found())?;
    let open = call.app.store().open_outages().await.map_err(store_error)?;
    let (now, newest) = (open.now, Newest::new(1, |other: (UnixTime, &str)| other == key));
    let is_watched = open.tracker.present_gap(now).is_none();
    let failure =
        read_failures(&call.app, open, Some(&member), false, newest).await?.pop().ok_or_else(not_found)?;
    let window = failure.window(now);
    let rows = audit_rows(&call.app, &member, &window).await?;
    let records = records(&call.app, &member, &window).await?;
    let mut detail = apelora_incidents::detail(&failure, &rows, records, now);
    if !is_watched && !failure.has_ended() {
        detail
            .notes
            .push("The cluster is not monitored now, so this is only the last known state.".to_owned());
    }
    Ok(Json(detail))
}

/// Gives `take` the outages that have ended at `since` or later, and the others that were `open` a moment ago.
pub(super) async fn each_outage(
    app: &App,
    mut open: Vec<Outage>,
    member: Option<&MemberName>,
    since: UnixTime,
    mut take: impl FnMut(Outage) + Send,
) -> Result<(), ApiError> {
    let is_same = |a: &Outage, b: &Outage| {
        (a.noticed_at, &a.member, a.server.is_some()) == (b.noticed_at, &b.member, b.server.is_some())
    };
    let mut take_ended = |ended: Outage| {
        open.retain(|outage| !is_same(outage, &ended));
        take(ended);
    };
    app.store().each_ended_outage(member, since, &mut take_ended).await.map_err(store_error)?;
    open.into_iter().for_each(take);
    Ok(())
}

/// Returns the time before which audit rows may have been deleted.
pub(super) fn kept_since(app: &App, now: UnixTime) -> UnixTime {
    app.audit_retention().map_or(0, |age| now.saturating_sub(age.as_secs()))
}

/// Returns the `newest` failures of `member`, or of all members and the cluster.
async fn read_failures(
    app: &App,
    OpenOutages { now, tracker }: OpenOutages,
    member: Option<&MemberName>,
    only_open: bool,
    mut newest: Newest<impl Fn((UnixTime, &str)) -> bool + Send>,
) -> Result<Vec<Failure>, ApiError> {
    // An outage of the cluster is made of those of all members.
    let member = member.filter(|member| member.as_str() != CLUSTER);
    let (lasting, mut open) = (tracker.cluster_outage(), tracker.open);
    open.retain(|outage| member.is_none_or(|member| outage.member == *member));
    let mut clusters = Vec::new();
    if member.is_none() {
        let first_open = open.iter().filter_map(|outage| Some(outage.server.as_ref()?.from)).min();
        let since = if only_open { first_open.unwrap_or(now) } else { 0 };
        clusters = app.store().cluster_outages(since).await.map_err(store_error)?;
        clusters.extend(lasting);
        clusters.dedup_by_key(|cluster| cluster.from);
    }
    if only_open {
        match newest.set_open_clusters(clusters, &open) {
            Some(since) => each_outage(app, open, None, since, |outage| newest.add_open(outage)).await?,
            None => open.into_iter().for_each(|outage| newest.add_open(outage)),
        }
        return Ok(newest.finish_open());
    }
    newest.set_clusters(clusters);
    each_outage(app, open, member, 0, |outage| newest.add(outage)).await?;
    let query = ProofQuery { member: member.cloned(), before: None, limit: u32::MAX };
    let stored = app.store().proofs(&query).await.map_err(store_error)?.into_iter();
    let proofs =
        stored.map(|it| PastProof { member: it.member, incarnation: it.incarnation, at: unix_time(it.at) });
    // Proofs outlive the audit rows that tell their story.
    Ok(newest.finish(proofs.filter(|proof| proof.at >= kept_since(app, now)).collect()))
}

/// Reads the audit rows in `window` about the member, its nodes and the whole cluster, oldest first.
async fn audit_rows(
    app: &App,
    member: &MemberName,
    window: &Range<UnixTime>,
) -> Result<Vec<AuditRow>, ApiError> {
    let (from, until) = (Some(utc(window.start)), Some(utc(window.end)));
    let in_window = AuditQuery { from, until, limit: ROWS_MAX, ..AuditQuery::default() };
    let own = AuditQuery { member: Some(member.to_string()), ..in_window.clone() };
    let mut rows = app.store().audit(&own).await.map_err(store_error)?;
    // The member may have had another node at that time.
    let mut nodes: BTreeSet<_> = rows.iter().filter_map(|row| row.node_uuid.clone()).collect();
    let mut links = app.store().member_nodes().await.map_err(store_error)?;
    nodes.extend(links.remove(member).and_then(|links| links.node).map(|node| node.uuid));
    let by_node = nodes.into_iter().map(|uuid| AuditQuery { node_uuid: Some(uuid), ..in_window.clone() });
    let actions = CLUSTER_ACTIONS.into_iter().chain((member.as_str() == CLUSTER).then_some(DELIVERED));
    let by_action = actions.map(|action| AuditQuery { action: Some(action.to_owned()), ..in_window.clone() });
    for query in by_node.chain(by_action).collect::<Vec<_>>() {
        rows.extend(app.store().audit(&query).await.map_err(store_error)?);
    }
    rows.sort_by_key(|row| (row.at, row.seq));
    rows.dedup_by_key(|row| row.seq);
    Ok(rows.into_iter().map(audit_search::to_response).collect())
}

/// Reads the member's fence records that began in `window`, with their evidence.
async fn records(
    app: &App,
    member: &MemberName,
    window: &Range<UnixTime>,
) -> Result<Vec<FenceRecord>, ApiError> {
    let query = RecordQuery { member: Some(member.clone()), limit: u32::MAX, ..RecordQuery::default() };
    let mut all = app.store().fence_records(&query).await.map_err(store_error)?;
    all.retain(|record| window.contains(&unix_time(record.intent_at)));
    let mut records = Vec::new();
    for record in all.into_iter().take(RECORDS_MAX) {
        let found = app.store().fence_record(record.id).await.map_err(store_error)?;
        records.extend(found.map(|(row, evidence)| fence_records::to_response(row, Some(evidence))));
    }
    Ok(records)
}
