//! Handlers that enable and disable protection for the whole cluster.

use apelora_api::{ContraryWorker, SetSwitch, Switch};
use apelora_status::worker_report::WorkerReport;
use tracing::warn;

use super::confirmations::{authority, parse_body, parse_reason, write_error};
use super::extractors::{AllowedRequest, Json};
use crate::app::store_error;
use crate::durability::Unconfirmed;
use crate::error::ApiError;
use crate::response::Success;

/// Ends the dry run of all workers, except those that run with `--dry-run`. The leader follows with its next pass.
#[utoipa::path(
    post,
    path = "/apelora/v1/enable",
    operation_id = "EnableProtection",
    request_body = SetSwitch,
    responses((status = 200, description = "HA is enabled", body = Switch))
)]
pub(super) async fn enable(call: AllowedRequest) -> Result<Json<Switch>, ApiError> {
    set(&call, true).await.map(Json)
}

/// Puts all workers into a dry run. After the answer, no power-off is permitted and no move or start begins.
#[utoipa::path(
    post,
    path = "/apelora/v1/disable",
    operation_id = "DisableProtection",
    request_body = SetSwitch,
    responses((status = 200, description = "HA is disabled", body = Switch))
)]
pub(super) async fn disable(call: AllowedRequest) -> Result<Success, ApiError> {
    Json(set(&call, false).await?).if_unconfirmed(Unconfirmed::Warns)
}

async fn set(call: &AllowedRequest, enabled: bool) -> Result<Switch, ApiError> {
    call.request.query().deny_unknown(&[])?;
    let body = parse_body(call, &["reason"])?;
    let reason =
        body.get("reason").filter(|reason| !reason.is_null()).map(|_| parse_reason(&body)).transpose()?;
    let (store, operator) = (call.app.store(), authority(call));
    // These come first, so that no error follows a change.
    let lease = store.lease().await.map_err(store_error)?;
    let workers = store.worker_reports().await.map_err(store_error)?;
    let changed = store.set_enabled(enabled, &operator, reason.as_deref(), &call.app.stamp()).await;
    let changed = changed.map_err(|error| write_error(&error, None))?;
    if changed {
        warn!(user = ?operator.user, "HA is {}", if enabled { "enabled" } else { "disabled" });
    }
    let leader = lease.holder.filter(|_| lease.expires_in.is_some());
    let contrary = workers.iter().filter(|(_, report)| enabled && report.never_acts);
    let not_following = contrary.map(|(holder, report)| describe(report, leader == Some(*holder))).collect();
    let has_network_lease = workers.iter().any(|(_, report)| report.agents.is_some());
    Ok(Switch { enabled, changed, not_following, has_network_lease })
}

/// Describes a worker that `enable` does not reach.
fn describe(report: &WorkerReport, leads: bool) -> ContraryWorker {
    let worker = report.host.name.clone();
    let when = if leads { "It leads, and" } else { "If it leads, it" };
    let sentence = format!(
        "Worker {worker} runs with --dry-run. {when} powers nothing off: start it without that flag."
    );
    ContraryWorker { worker, leads, cause: "flag".to_owned(), sentence }
}
