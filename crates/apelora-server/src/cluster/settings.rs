//! The effective settings: `GET /apelora/v1/settings`.

use apelora_api::{MapEntry, Setting, Settings};

use super::extractors::{AllowedRequest, Json};
use crate::error::ApiError;

/// Shows the effective settings and the BMC map.
#[utoipa::path(
    get,
    path = "/apelora/v1/settings",
    operation_id = "ShowSettings",
    responses((status = 200, description = "The settings", body = Settings))
)]
pub(super) async fn show(call: AllowedRequest) -> Result<Json<Settings>, ApiError> {
    call.request.query().deny_unknown(&[])?;
    let snapshot = call.snapshot().await?;
    let report = snapshot.cluster.report();
    Ok(Json(Settings {
        leader: snapshot.cluster.leader(),
        next_dry_run: snapshot.cluster.leading_worker().map(|worker| worker.dry_run),
        worker: report.iter().flat_map(|report| report.settings.iter().map(Setting::from)).collect(),
        server: call.app.settings().iter().map(Setting::from).collect(),
        map: snapshot.cluster.map(),
        map_entries: report.iter().flat_map(|report| report.map.members.iter().map(MapEntry::from)).collect(),
    }))
}
