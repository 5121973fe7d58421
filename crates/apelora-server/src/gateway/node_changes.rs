//! Handles a PATCH of a node, which can change its maintenance flag.

use std::time::Duration;

use apelora_maintenance::flag_permission::Request;
use axum::body::Body;
use http::{Method, Response, StatusCode};
use http_body_util::{BodyExt as _, Collected, Limited};
use serde::Deserialize;
use serde_json::Value;
use tokio::time::timeout;

use super::gate::own_request;
use super::routing::{FlagChange, SplitPatch, split};
use super::{ErrorResponse, GatewayResult, Services, error_response, with_json};
use crate::request::BufferedRequest;

/// Maximum size of a node's JSON in bytes.
const NODE_MAX: usize = 64 << 20;
/// Timeout for reading a response body, counted from the arrival of its headers.
const BODY_TIMEOUT: Duration = Duration::from_secs(30);

/// A node as Ironic shows it to the API caller.
pub(super) struct NodeResponse {
    pub(super) fields: NodeFields,
    /// Ironic's answer.
    response: Response<Body>,
}

#[derive(Deserialize)]
pub(super) struct NodeFields {
    pub(super) uuid: String,
    maintenance: bool,
}

impl Services {
    /// Changes the maintenance flag of a node through Apelora, and its other fields through Ironic.
    pub(super) async fn patch_node(&self, request: &BufferedRequest, node: String) -> GatewayResult {
        let patch = split(request.body()).map_err(|text| error_response(StatusCode::BAD_REQUEST, &text))?;
        self.check_change(request, &FlagChange { request: Request::UpdateNode, ident: node }).await?;
        let Some(flag) = patch.flag else {
            let unchanged =
                with_json(request, Method::PATCH, &request.uri.to_string(), request.body().clone())?;
            return self.send_to_ironic(unchanged).await;
        };
        let node = self.fetch_node(request).await?;
        match flag {
            _ if node.fields.maintenance == flag && patch.others.is_empty() => Ok(node.response),
            _ if node.fields.maintenance == flag => self.patch_other_fields(request, &patch).await,
            true => self.set_flag(request, &node.fields.uuid, &patch).await,
            false => self.clear_flag(request, &node.fields.uuid, &patch).await,
        }
    }

    /// Sets the node's maintenance flag, then applies the rest of the patch.
    async fn set_flag(&self, request: &BufferedRequest, uuid: &str, patch: &SplitPatch) -> GatewayResult {
        match self.change_flag(with_json(request, Method::PUT, &maintenance_path(uuid), "{}")?).await {
            Err(_) => return self.set_flag_in_ironic(request).await,
            Ok(response) if !response.status().is_success() => return Err(Box::new(response)),
            Ok(_) => {}
        }
        let changed = match patch.others.is_empty() {
            true => return self.fetch_node(request).await.map(|node| node.response),
            false => self.patch_other_fields(request, patch).await,
        };
        prefix_error(changed, "The node is in maintenance now, but nothing else was changed").await
    }

    /// Applies the patch to all other fields first, then clears the node's maintenance flag.
    ///
    /// The order matters, because Ironic allows some changes only while the node is in maintenance.
    async fn clear_flag(&self, request: &BufferedRequest, uuid: &str, patch: &SplitPatch) -> GatewayResult {
        let release = with_json(request, Method::DELETE, &maintenance_path(uuid), "")?;
        let released = async {
            let response = self.send_to_apelora(release).await?;
            if response.status().is_success() { Ok(response) } else { Err(Box::new(response)) }
        };
        if patch.others.is_empty() {
            released.await?;
        } else {
            self.check_release(request, uuid).await?;
            let changed = self.patch_other_fields(request, patch).await?;
            if !changed.status().is_success() {
                return Ok(changed);
            }
            prefix_error(released.await, "The other fields were changed, but the release failed").await?;
        }
        self.fetch_node(request).await.map(|node| node.response)
    }

    /// Asks Apelora whether the caller may release all entries of a node.
    pub(super) async fn check_release(
        &self,
        request: &BufferedRequest,
        uuid: &str,
    ) -> Result<(), ErrorResponse> {
        let path = format!("/apelora/v1/nodes/{uuid}/release-check");
        let response = self.send_to_apelora(own_request(request, Method::GET, &path)?).await?;
        if response.status() == StatusCode::NO_CONTENT { Ok(()) } else { Err(Box::new(response)) }
    }

    /// Reads the node from Ironic, which finds it by UUID or name.
    pub(super) async fn fetch_node(&self, request: &BufferedRequest) -> Result<NodeResponse, ErrorResponse> {
        let response = self.send_to_ironic(with_json(request, Method::GET, request.uri.path(), "")?).await?;
        if response.status() != StatusCode::OK {
            return Err(Box::new(response));
        }
        let (parts, body) = response.into_parts();
        let body = read_body(body).await?;
        let fields = serde_json::from_slice(&body)
            .map_err(|_| error_response(StatusCode::BAD_GATEWAY, "Ironic's answer is not a node."))?;
        Ok(NodeResponse { fields, response: Response::from_parts(parts, Body::from(body)) })
    }

    /// Sends the patch to Ironic, without the operations on the maintenance flag.
    async fn patch_other_fields(&self, request: &BufferedRequest, patch: &SplitPatch) -> GatewayResult {
        let body = serde_json::to_vec(&patch.others)
            .map_err(|_| error_response(StatusCode::BAD_REQUEST, "The request body is not valid JSON."))?;
        self.send_to_ironic(with_json(request, Method::PATCH, &request.uri.to_string(), body)?).await
    }
}

fn maintenance_path(uuid: &str) -> String {
    format!("/v1/nodes/{uuid}/maintenance")
}

/// Reads the whole body of an answer.
pub(super) async fn read_body(body: Body) -> Result<bytes::Bytes, ErrorResponse> {
    let broken =
        || error_response(StatusCode::BAD_GATEWAY, "The answer of a service behind the gateway broke off.");
    let collected =
        timeout(BODY_TIMEOUT, Limited::new(body, NODE_MAX).collect()).await.map_err(|_| broken())?;
    collected.map(Collected::to_bytes).map_err(|_| broken())
}

/// Prepends `prefix` to the error message in `outcome`, if any. The prefix tells the client what has already
/// been changed.
async fn prefix_error(outcome: GatewayResult, prefix: &str) -> GatewayResult {
    let refusal = match outcome {
        Ok(response) if response.status().is_success() => return Ok(response),
        Ok(response) => response,
        Err(refusal) => *refusal,
    };
    let status = refusal.status();
    let text = read_body(refusal.into_body()).await.ok().and_then(|body| fault_text(&body));
    Err(error_response(status, &format!("{prefix}: {}", text.unwrap_or_else(|| status.to_string()))))
}

/// Extracts the message from the body of a Bare Metal API error response.
fn fault_text(body: &[u8]) -> Option<String> {
    let body: Value = serde_json::from_slice(body).ok()?;
    let fault: Value = serde_json::from_str(body["error_message"].as_str()?).ok()?;
    let text = fault["faultstring"].as_str().or_else(|| fault["description"].as_str());
    text.filter(|text| !text.is_empty()).map(str::to_owned)
}
