//! Handlers for the targets of messages. No response, log line or audit row has more of an address than its host.

use apelora_api::{
    NewTarget, RemovedTarget, ShortRefusal, Target, TargetKind, Targets, TestTarget, TestedTarget,
};
use apelora_delivery::{Destination, InvalidTarget, PAGERDUTY_ADDRESS};
use apelora_maintenance::json;
use apelora_store::{OperatorWriteError, StoredTarget, TargetSettings};
use axum::extract::Path;
use axum::response::{IntoResponse as _, Response};
use http::StatusCode;
use serde_json::Value;
use tracing::{error, info};

use super::confirmations::authority;
use super::extractors::{AllowedRequest, Json};
use crate::app::{RETRY_AFTER, store_error};
use crate::durability::Unconfirmed;
use crate::error::ApiError;
use crate::messages;
use crate::response::{Success, json_text};

/// The path of the list of targets, which has two methods.
pub(super) const TARGETS: &str = "/apelora/v1/targets";
/// Maximum number of targets. Every server reads them all each second.
const TARGETS_MAX: usize = 50;

/// Lists the notification targets.
#[utoipa::path(
    get,
    path = "/apelora/v1/targets",
    operation_id = "ListTargets",
    responses((status = 200, description = "The targets", body = Targets))
)]
pub(super) async fn list(call: AllowedRequest) -> Result<Json<Targets>, ApiError> {
    call.request.query().deny_unknown(&[])?;
    let targets = call.app.store().targets().await.map_err(store_error)?;
    let render = |StoredTarget { settings, waiting, failing, error, delivered_at, .. }| Target {
        waiting,
        failing,
        error,
        delivered_at: delivered_at.map(json::format_iso),
        ..unused_target(settings)
    };
    Ok(Json(Targets { targets: targets.into_iter().map(render).collect() }))
}

/// Adds a target. Its first notification reports the current status.
#[utoipa::path(
    post,
    path = "/apelora/v1/targets",
    operation_id = "AddTarget",
    request_body = NewTarget,
    responses(
        (status = 201, description = "The target", body = Target),
        (status = 409, description = "The name is taken, or there are too many targets"),
    )
)]
pub(super) async fn add(call: AllowedRequest) -> Result<Response, ApiError> {
    call.request.query().deny_unknown(&[])?;
    let mut new = parse_target(&call)?;
    if new.kind == TargetKind::Pagerduty {
        // Two installations may share a routing key, and must not resolve each other's alerts.
        new.dedup_prefix.get_or_insert_with(|| format!("apelora/{}", call.app.new_id().simple()));
        new.only_needs_person = true;
        if new.address.is_empty() {
            PAGERDUTY_ADDRESS.clone_into(&mut new.address);
        }
    }
    let invalid = |error: InvalidTarget| ApiError::coded(StatusCode::BAD_REQUEST, error.field, error.problem);
    let destination = Destination::new(&new).map_err(invalid)?;
    if !call.app.plain_http {
        destination.require_encrypted_secrets().map_err(invalid)?;
    }
    let store = call.app.store();
    if store.targets().await.map_err(store_error)?.len() >= TARGETS_MAX {
        return Err(ApiError::conflict(format!("There are {TARGETS_MAX} targets already; remove one first")));
    }
    let settings = TargetSettings {
        name: new.name.clone(),
        kind: new.kind.as_str().to_owned(),
        host: destination.host().to_owned(),
        everything: !new.only_needs_person && new.kind != TargetKind::Heartbeat,
        secrets: serde_json::to_string(&new).map_err(|_| ApiError::internal())?.into(),
    };
    let operator = authority(&call);
    if !store.add_target(&settings, &operator, &call.app.stamp()).await.map_err(write_error)? {
        return Err(ApiError::conflict(format!(
            "A target with the name {} exists already; choose another name, or remove that target first",
            new.name
        )));
    }
    info!(target = settings.name, host = settings.host, user = ?operator.user, "a target was added");
    Ok(json_text(&unused_target(settings))
        .map(|body| Success::json(body).with_status(StatusCode::CREATED))
        .into_response())
}

/// Removes a target, with the notifications that still wait for it.
#[utoipa::path(
    delete,
    path = "/apelora/v1/targets/{target}",
    operation_id = "RemoveTarget",
    responses((status = 200, description = "The target is removed", body = RemovedTarget))
)]
pub(super) async fn remove(
    call: AllowedRequest,
    Path(name): Path<String>,
) -> Result<Json<RemovedTarget>, ApiError> {
    call.request.query().deny_unknown(&[])?;
    let (target, operator) = (find(&call, &name).await?, authority(&call));
    let removed = call.app.store().remove_target(&target, &operator, &call.app.stamp()).await;
    let dropped = removed.map_err(write_error)?.ok_or_else(not_found)?;
    info!(target = name, dropped, user = ?operator.user, "a target was removed");
    Ok(Json(RemovedTarget { name, dropped }))
}

/// Sends a test notification at once, and waits up to 15 seconds for the answer.
#[utoipa::path(
    post,
    path = "/apelora/v1/targets/{target}/test",
    operation_id = "TestTarget",
    request_body = TestTarget,
    responses((status = 200, description = "Whether the target accepted the message", body = TestedTarget))
)]
pub(super) async fn test(call: AllowedRequest, Path(name): Path<String>) -> Result<Success, ApiError> {
    call.request.query().deny_unknown(&[])?;
    if !call.request.strict_object()?.is_empty() {
        return Err(ApiError::bad_request("The body has no fields; send {}"));
    }
    let (target, operator) = (find(&call, &name).await?, authority(&call));
    call.app.store().audit_target_test(&target, &operator, &call.app.stamp()).await.map_err(write_error)?;
    let outcome = messages::send_test(&call.app, &target, operator.label()).await;
    let delivered = outcome.is_ok();
    Json(TestedTarget { name, delivered, answer: outcome.unwrap_or_else(|failure| failure.cause) })
        .if_unconfirmed(Unconfirmed::Passes)
}

/// Describes a target to which nothing has been sent.
fn unused_target(settings: TargetSettings) -> Target {
    let TargetSettings { name, kind, host, everything, .. } = settings;
    Target {
        name,
        only_needs_person: !everything && kind != TargetKind::Heartbeat.as_str(),
        kind,
        host,
        waiting: 0,
        delivered_at: None,
        error: None,
        failing: false,
    }
}

fn parse_target(call: &AllowedRequest) -> Result<NewTarget, ApiError> {
    // serde's own errors quote values.
    serde_json::from_value(Value::Object(call.request.strict_object()?)).map_err(|_| {
        let kinds: Vec<_> = TargetKind::ALL.iter().map(|kind| kind.as_str()).collect();
        ApiError::bad_request(format!(
            "The body needs the strings name, address and kind ({}). It may have the strings secret, proxy and from, \
             the list to, and the boolean only_needs_person",
            kinds.join(", ")
        ))
    })
}

async fn find(call: &AllowedRequest, name: &str) -> Result<StoredTarget, ApiError> {
    let targets = call.app.store().targets().await.map_err(store_error)?;
    targets.into_iter().find(|target| target.settings.name == name).ok_or_else(not_found)
}

fn not_found() -> ApiError {
    let short = ShortRefusal::new("No target has this name; see the names:");
    ApiError::short(StatusCode::NOT_FOUND, short.advising("apelora notify list"))
}

#[expect(clippy::needless_pass_by_value, reason = "handed to map_err")]
fn write_error(failure: OperatorWriteError) -> ApiError {
    error!(?failure, "a change of a target was not confirmed");
    match failure {
        OperatorWriteError::Unavailable(_) => ApiError::unavailable(failure.to_string(), RETRY_AFTER),
        OperatorWriteError::Unknown(_) => {
            ApiError::resource(StatusCode::SERVICE_UNAVAILABLE, failure.to_string())
        }
        OperatorWriteError::Failed(_) | OperatorWriteError::Refused(_) => ApiError::internal(),
    }
}
