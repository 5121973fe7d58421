//! The handlers of the pages about incidents and availability.

use apelora_api::{Incident, Incidents, Status};
use apelora_pages::{IncidentFilter, incident_url};
use apelora_status::outage::CLUSTER;
use axum::http::StatusCode;
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use tokio::time::timeout;

use super::pages::{PageRequest, STATUS_URL};
use super::viewer::OPTIONAL_TIMEOUT;
use crate::error::ApiError;
use crate::messages::DOUBT_SECS;
use crate::response::Success;

const INCIDENTS_URL: &str = "/apelora/v1/incidents";

impl PageRequest {
    /// Returns the incidents that `query` selects, or none if that fails. A page about a failure must not wait for them.
    pub(super) async fn optional_incidents(&self, query: &str) -> Vec<Incident> {
        let page =
            timeout(OPTIONAL_TIMEOUT, self.get::<Incidents>(&format!("{INCIDENTS_URL}?{query}"))).await;
        page.ok().and_then(Result::ok).unwrap_or_default().incidents
    }
}

pub(super) async fn list(page: PageRequest) -> Result<Success, ApiError> {
    let filter = IncidentFilter::parse(page.query());
    let incidents = page.get(&filter.api_url()).await?;
    Ok(Success::html(apelora_pages::incidents(&page.viewer().await, &incidents, &filter)))
}

/// Shows an incident. The name of a server leads to its latest one.
pub(super) async fn show(page: PageRequest) -> Result<Success, ApiError> {
    let name = percent_decode_str(page.last_segment()).decode_utf8_lossy();
    let Some((noticed_at, member)) = apelora_incidents::parse_id(&name) else {
        let member = utf8_percent_encode(&name, NON_ALPHANUMERIC);
        let latest: Incidents = page.get(&format!("{INCIDENTS_URL}?member={member}&limit=1")).await?;
        let latest = latest
            .incidents
            .first()
            .ok_or_else(|| ApiError::not_found("No incident has this id or this server."))?;
        return Ok(Success::see_other(&incident_url(&latest.id)));
    };
    let detail = page.get(&format!("{INCIDENTS_URL}/{}", page.last_segment())).await;
    let status: Option<Status> = page.get(STATUS_URL).await.ok();
    let viewer = page.plain_viewer().with_verdict(status.as_ref());
    let is_new = apelora_incidents::unix_time(viewer.now).abs_diff(noticed_at) <= DOUBT_SECS;
    Ok(Success::html(match detail {
        // The link of the first alarm is opened before its incident has begun.
        Err(error) if error.status() == StatusCode::NOT_FOUND && is_new => apelora_pages::message(
            &viewer,
            &format!(
                "No incident of {} has begun yet.",
                if member == CLUSTER { "the cluster" } else { member }
            ),
            "It appears here within half a minute, unless the server is back first.",
        ),
        detail => apelora_pages::incident(&viewer, &detail?, status.as_ref()),
    }))
}

pub(super) async fn availability(page: PageRequest) -> Result<Success, ApiError> {
    let availability = page.get("/apelora/v1/availability").await?;
    Ok(Success::html(apelora_pages::availability(&page.viewer().await, &availability, page.query())))
}
