//! The downtime of servers and instances: `GET /apelora/v1/availability`.

use apelora_api::Availability;
use apelora_fencing::condition::MemberState;
use apelora_fencing::status::MemberStatus;
use apelora_incidents::{AvailabilityInput, Spans, YEAR_SECS};
use apelora_store::OpenOutages;

use super::extractors::{AllowedRequest, Json};
use super::incidents::{each_outage, kept_since};
use crate::app::store_error;
use crate::error::ApiError;

/// Shows the downtime of each server and instance in the last 30, 90 and 365 days.
#[utoipa::path(
    get,
    path = "/apelora/v1/availability",
    operation_id = "ShowAvailability",
    responses((status = 200, description = "The downtime", body = Availability))
)]
pub(super) async fn show(call: AllowedRequest) -> Result<Json<Availability>, ApiError> {
    call.request.query().deny_unknown(&[])?;
    let (store, _turn) = (call.app.store(), call.app.history_turn().await);
    let OpenOutages { now, tracker } = store.open_outages().await.map_err(store_error)?;
    let year_ago = now.saturating_sub(YEAR_SECS);
    let mut gaps = store.watch_gaps(year_ago).await.map_err(store_error)?;
    gaps.extend(tracker.present_gap(now));
    let known_since = tracker.watched.map(|(first, _)| first.max(kept_since(&call.app, now)));
    let mut outages = Spans::default();
    each_outage(&call.app, tracker.open, None, year_ago, |outage| outages.add(outage)).await?;
    let snapshot = call.app.snapshot().await?;
    let listed = snapshot.report().into_iter().flat_map(|report| &report.members);
    let is_member =
        |it: &&MemberStatus| it.condition.as_ref().is_none_or(|it| it.state != MemberState::NotAMember);
    let members: Vec<_> = listed.filter(is_member).map(|status| status.member.as_str()).collect();
    let inventory = store.inventory().await.map_err(store_error)?;
    let instances: Vec<_> = inventory.iter().map(|it| (&*it.instance.project, &*it.instance.name)).collect();
    let input = AvailabilityInput {
        now,
        known_since,
        outages: &outages,
        gaps: &gaps,
        members: &members,
        instances: &instances,
    };
    Ok(Json(apelora_incidents::availability(&input)))
}
