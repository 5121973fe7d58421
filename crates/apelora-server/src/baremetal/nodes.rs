//! Handlers for single nodes, and the errors for operations that this service does not support.

use apelora_store::NodeColumn;
use http::{Method, StatusCode};
use serde_json::Value;

use super::node_list;
use super::routed_request::RoutedRequest;
use crate::authorise::RuleName;
use crate::baremetal_route::Route;
use crate::error::ApiError;
use crate::node::render::{self, RenderContext, Selection};
use crate::node::{create as creation, patch};
use crate::python_format;
use crate::response::Success;

/// Handles `POST /v1/nodes`.
pub(super) async fn create(call: &RoutedRequest<'_>) -> Result<Success, ApiError> {
    let body = call.request.json()?;
    call.request.form_arguments().deny_unknown(&[])?;
    let new = creation::parse(&body, call.cx.version)?;
    let row = call.app.create_node(call.cx, &new).await?;
    let uuid = row.text(NodeColumn::Uuid).unwrap_or_default();
    let location = format!("{}/v1/nodes/{uuid}", call.base);
    Ok(Success::created(
        location,
        render::node(&row, &Selection::all(call.cx.version), &call.render_context()),
    ))
}

/// Handles `GET /v1/nodes/{ident}`.
pub(super) async fn show(call: &RoutedRequest<'_>) -> Result<Success, ApiError> {
    let args = call.request.query();
    args.deny_unknown(&["fields"])?;
    let selection = match args.names("fields")? {
        Some(names) => {
            Selection::from_fields(&node_list::select_fields(&names, call.cx.version)?, call.cx.version)
        }
        None => Selection::all(call.cx.version),
    };
    let row = call.app.node(call.cx, call.ident()?, call.cx.rule, &selection.columns()).await?;
    Ok(Success::json(render::node(&row, &selection, &call.render_context())))
}

/// Handles `PATCH /v1/nodes/{ident}`.
pub(super) async fn update(call: &RoutedRequest<'_>) -> Result<Success, ApiError> {
    let body = call.request.json()?;
    let args = call.request.query();
    args.deny_unknown(&["reset_interfaces"])?;
    let patch = patch::parse(&body, args.bool("reset_interfaces")?, call.cx.version)?;
    let row = call.app.update_node(call.cx, call.ident()?, &patch).await?;
    let render_context = RenderContext { show_own_reservation: true, ..call.render_context() };
    Ok(Success::json(render::node(&row, &Selection::all(call.cx.version), &render_context)))
}

/// Handles `DELETE /v1/nodes/{ident}`.
pub(super) async fn delete(call: &RoutedRequest<'_>) -> Result<Success, ApiError> {
    call.request.arguments()?.deny_unknown(&[])?;
    call.app.delete_node(call.cx, call.ident()?).await?;
    Ok(Success::empty(StatusCode::NO_CONTENT))
}

/// Handles `GET /v1/nodes/{ident}/states`.
pub(super) async fn states(call: &RoutedRequest<'_>) -> Result<Success, ApiError> {
    call.request.query().deny_unknown(&[])?;
    let selection = Selection::states(call.cx.version);
    let row = call.app.node(call.cx, call.ident()?, call.cx.rule, &selection.columns()).await?;
    Ok(Success::json(render::node(&row, &selection, &call.render_context())))
}

/// Handles `PUT /v1/nodes/{ident}/states/{state}`.
pub(super) async fn refuse_state_change(call: &RoutedRequest<'_>) -> Result<Success, ApiError> {
    call.app
        .node(call.cx, call.ident()?, state_change_rule(call.last_parameter()).unwrap_or(call.cx.rule), &[])
        .await?;
    Err(ApiError::bad_request(format!(
        "This service, Apelora, keeps nodes, their maintenance and their history. It does not change the {} state of \
         nodes through this API: ask the service that provisions them.",
        call.last_parameter()
    )))
}

/// Returns the policy rule for `PUT …/states/{state}`. `None` if `state` has no rule of its own.
fn state_change_rule(state: &str) -> Option<RuleName> {
    Some(match state {
        "provision" | "service" => "baremetal:node:set_provision_state",
        "raid" => "baremetal:node:set_raid_state",
        "console" => "baremetal:node:set_console_state",
        "boot_mode" => "baremetal:node:set_boot_mode",
        "secure_boot" => "baremetal:node:set_secure_boot",
        "indicators" => "baremetal:node:set_indicator_state",
        _ => return None,
    })
}

/// Handles an unsupported operation by returning an error, with Ironic's message if Ironic has one.
pub(super) async fn refuse_unsupported(call: &RoutedRequest<'_>) -> Result<Success, ApiError> {
    match call.route {
        Route::Nodes | Route::MissingIdent | Route::MaintenanceWithoutIdent => {
            Err(ApiError::bad_request("Missing mandatory parameter: node_ident"))
        }
        // For a POST to a node, Ironic mistakes the node's name or UUID for the request body.
        Route::Node(ident) if call.request.method == Method::POST => Err(ApiError::bad_request(format!(
            "Schema error for node: {} is not of type 'object'",
            python_format::repr(&Value::from(ident.text.as_str()))
        ))),
        Route::NodeSubresource(ident, part) => {
            call.app.node(call.cx, ident, call.cx.rule, &[]).await?;
            Err(unsupported_resource(part))
        }
        Route::TooDeep(ident) | Route::UnknownSubresource(ident) => {
            call.app.node(call.cx, ident, call.cx.rule, &[]).await?;
            Err(ApiError::resource_not_found())
        }
        Route::Unsupported(resource) => Err(unsupported_resource(resource)),
        _ => Err(ApiError::resource_not_found()),
    }
}

/// Returns a 404 that tells the client to ask the provisioning service for `resource`.
fn unsupported_resource(resource: &str) -> ApiError {
    ApiError::not_found(format!(
        "This service, Apelora, keeps nodes, their maintenance and their history, and no {resource}: ask the service \
         that provisions the nodes."
    ))
}
