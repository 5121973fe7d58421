//! The routes that the plugin and the gateway call around a request to Ironic.
//!
//! If the node's entries forbid the request, the error has the header `Apelora-Gate: refused`. Any other error
//! says nothing about the node.

use apelora_api::BegunDeletion;
use apelora_maintenance::flag_permission::Request;
use apelora_maintenance::gate::Action;
use axum::extract::Path;
use http::StatusCode;
use serde_json::Value;

use super::extractors::AllowedRequest;
use crate::Microversion;
use crate::app::RequestContext;
use crate::baremetal_route::Ident;
use crate::error::ApiError;
use crate::gateway::TARGET_HEADER;
use crate::response::{Success, json_text};

/// Checks whether a power lock or a legal hold forbids the caller a request to Ironic.
#[utoipa::path(
    get,
    path = "/apelora/v1/nodes/{node_ident}/gate-check",
    operation_id = "CheckGate",
    params(
        ("action" = Option<String>, Query, description = "`power`, or `provision` (the default)"),
    ),
    responses((status = 204, description = "Nothing on the node or its relatives forbids it"))
)]
pub(super) async fn check(Path(node): Path<String>, call: AllowedRequest) -> Result<Success, ApiError> {
    let args = call.request.query();
    args.deny_unknown(&["action"])?;
    let action = args.text("action")?.map_or(Ok(Action::Provision), str::parse);
    let action = action.map_err(|_| ApiError::bad_request("The action must be power or provision"))?;
    let target = call.request.headers.get(TARGET_HEADER).and_then(|target| target.to_str().ok());
    call.app.check_gate(context(&call), &Ident { text: node, json_suffix: false }, action, target).await?;
    Ok(Success::empty(StatusCode::NO_CONTENT))
}

/// Checks whether Ironic would allow a request only because a typed hold has set a node's flag.
///
/// The body is the request's JSON Patch, if it has one.
#[utoipa::path(
    post,
    path = "/apelora/v1/change-checks/{request}/{ident}",
    operation_id = "CheckChange",
    responses(
        (status = 204, description = "The request needs no flag, or the flag is not set for typed holds alone"),
        (status = 409, description = "Ironic would refuse the request without the node's holds"),
    )
)]
pub(super) async fn check_change(
    Path((request, ident)): Path<(String, String)>,
    call: AllowedRequest,
) -> Result<Success, ApiError> {
    call.request.query().deny_unknown(&[])?;
    let request: Request = request.parse().map_err(|_| {
        ApiError::bad_request(
            "The request must be update_node, update_port, update_portgroup, delete_port, delete_allocation, \
             delete_node_allocation or boot_into_iso",
        )
    })?;
    let patch = match request.has_patch().then(|| call.request.json()).transpose()? {
        None => Vec::new(),
        Some(Value::Array(patch)) => patch,
        Some(_) => return Err(ApiError::bad_request("The body must be a JSON Patch")),
    };
    call.app.check_change(&call.caller, request, &ident, &patch).await?;
    Ok(Success::empty(StatusCode::NO_CONTENT))
}

/// Checks whether Ironic may delete a node for the caller, and writes its entries into the audit trail.
#[utoipa::path(
    post,
    path = "/apelora/v1/nodes/{node_ident}/deletion-begin",
    operation_id = "BeginDeletion",
    responses(
        (status = 200, description = "It may, and the entries are recorded", body = BegunDeletion),
        (status = 204, description = "The node has no entries"),
        (status = 409, description = "The node is in use, and a hold does not make it deletable"),
    )
)]
pub(super) async fn begin_deletion(
    Path(node): Path<String>,
    call: AllowedRequest,
) -> Result<Success, ApiError> {
    call.request.query().deny_unknown(&[])?;
    match call.app.begin_deletion(context(&call), &Ident { text: node, json_suffix: false }).await? {
        Some(node_uuid) => json_text(&BegunDeletion { node_uuid }).map(Success::json),
        None => Ok(Success::empty(StatusCode::NO_CONTENT)),
    }
}

/// Records that Ironic has deleted the node with this UUID.
#[utoipa::path(
    post,
    path = "/apelora/v1/nodes/{node_ident}/deletion-end",
    operation_id = "EndDeletion",
    responses(
        (status = 204, description = "The node is gone"),
        (status = 409, description = "The node still exists"),
    )
)]
pub(super) async fn end_deletion(
    Path(node): Path<String>,
    call: AllowedRequest,
) -> Result<Success, ApiError> {
    call.request.query().deny_unknown(&[])?;
    call.app.end_deletion(context(&call), &node).await?;
    Ok(Success::empty(StatusCode::NO_CONTENT))
}

/// Uses a microversion in which nodes can be addressed by name.
fn context(call: &AllowedRequest) -> RequestContext<'_> {
    RequestContext { caller: &call.caller, rule: call.access.rule, version: Microversion::MAX }
}
