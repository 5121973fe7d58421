//! The downtime of servers and instances: `GET /apelora/v1/availability`.

use apelora_api::{Availability, PERIOD_DAYS};
use apelora_incidents::{AvailabilityInput, Spans, YEAR_SECS};
use apelora_status::condition::ServerState;
use apelora_status::document::MemberStatus;
use apelora_store::OpenOutages;
use axum::http::HeaderValue;
use axum::response::{IntoResponse, Response};

use super::csv;
use super::extractors::{AllowedRequest, Json};
use super::incidents::{each_outage, kept_since};
use crate::app::store_error;
use crate::error::ApiError;
use crate::response::Success;

/// The columns of the CSV format. Their order never changes. New columns are appended.
const COLUMNS: [&str; 11] = [
    "kind",
    "project",
    "name",
    "days",
    "outages",
    "unplanned_secs",
    "planned_secs",
    "still",
    "watched_secs",
    "not_watched_secs",
    "unknown_secs",
];

/// Shows the downtime of each server and instance in the last 30, 90 and 365 days.
#[utoipa::path(
    get,
    path = "/apelora/v1/availability",
    operation_id = "ShowAvailability",
    params(
        ("format" = Option<String>, Query, description = "`json`, the default, or `csv`"),
        ("days" = Option<String>, Query, description = "`30`, `90` or `365`: only this period in CSV. JSON always has all three"),
    ),
    responses((status = 200, description = "The downtime", body = Availability))
)]
pub(super) async fn show(call: AllowedRequest) -> Result<Response, ApiError> {
    let args = call.request.query();
    args.deny_unknown(&["format", "days"])?;
    let invalid = |name: &str, value: &str, choices: &str| {
        ApiError::bad_request(format!("Invalid {name}: {value}, acceptable values are: {choices}"))
    };
    let period = |text: &str| {
        text.parse()
            .ok()
            .filter(|days| PERIOD_DAYS.contains(days))
            .ok_or_else(|| invalid("days", text, "30, 90, 365"))
    };
    let days = args.text("days")?.map(period).transpose()?;
    match args.text("format")? {
        None | Some("json") => Ok(Json(read(&call).await?).into_response()),
        Some("csv") => {
            let rows = to_csv(&read(&call).await?, days);
            Ok(Success::content(HeaderValue::from_static(csv::CONTENT_TYPE), rows).into_response())
        }
        Some(other) => Err(invalid("format", other, "csv, json")),
    }
}

/// Writes a row for each instance or server and period. Each says how much of its period was watched.
fn to_csv(all: &Availability, days: Option<u16>) -> String {
    let mut out = String::new();
    csv::write_row(&mut out, COLUMNS);
    for period in all.periods.iter().filter(|period| days.is_none_or(|days| days == period.days)) {
        for one in all.instances.iter().chain(&all.servers) {
            let downtime = one.within(period.days);
            let cells: [&str; COLUMNS.len()] = [
                if one.project.is_some() { "instance" } else { "server" },
                one.project.as_deref().unwrap_or_default(),
                &one.name,
                &period.days.to_string(),
                &downtime.outages.to_string(),
                &downtime.unplanned_secs.to_string(),
                &downtime.planned_secs.to_string(),
                one.still.map_or("", Into::into),
                &period.watched_secs.to_string(),
                &period.not_watched_secs.to_string(),
                &period.unknown_secs.to_string(),
            ];
            csv::write_row(&mut out, cells);
        }
    }
    out
}

async fn read(call: &AllowedRequest) -> Result<Availability, ApiError> {
    let (store, _turn) = (call.app.store(), call.app.history_turn().await);
    let OpenOutages { now, tracker } = store.open_outages().await.map_err(store_error)?;
    let year_ago = now.saturating_sub(YEAR_SECS);
    let mut gaps = store.watch_gaps(year_ago).await.map_err(store_error)?;
    gaps.extend(tracker.present_gap(now));
    let known_since = tracker.watched.map(|(first, _)| first.max(kept_since(&call.app, now)));
    let mut outages = Spans::default();
    each_outage(&call.app, tracker.open, None, year_ago, |outage| outages.add(outage)).await?;
    let snapshot = call.snapshot().await?;
    let listed = snapshot.cluster.report().into_iter().flat_map(|report| &report.members);
    let is_member = |it: &&MemberStatus| it.condition.state() != ServerState::NotAMember;
    let members: Vec<_> = listed.filter(is_member).map(|status| status.member.as_str()).collect();
    let inventory = store.inventory().await.map_err(store_error)?;
    let instances: Vec<_> = inventory.iter().map(|it| (&*it.instance.project, &*it.instance.name)).collect();
    let interrupted = inventory.iter().map(|it| &it.instance).filter(|it| it.was_running && !it.is_running);
    let interrupted: Vec<_> = interrupted.map(|it| (&*it.project, &*it.name)).collect();
    let input = AvailabilityInput {
        now,
        known_since,
        outages: &outages,
        gaps: &gaps,
        members: &members,
        instances: &instances,
        interrupted: &interrupted,
    };
    Ok(apelora_incidents::availability(&input))
}
