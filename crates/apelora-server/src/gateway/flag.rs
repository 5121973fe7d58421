//! Handles the Ironic requests that can end a node's maintenance: deleting the node, and patching its flag.

use std::time::Duration;

use axum::body::Body;
use http::{Method, Response, StatusCode};
use http_body_util::{BodyExt as _, Collected, Limited};
use serde::Deserialize;
use serde_json::Value;
use tokio::time::timeout;

use super::routing::{SplitPatch, split};
use super::{GatewayResult, Refused, Services, failure, with_json, with_path};
use crate::microversion::{LEGACY_HEADER, STANDARD_HEADER};
use crate::request::Request;

/// Maximum size of a node's JSON in bytes.
const NODE_MAX: usize = 64 << 20;
/// Timeout for reading a response body, counted from the arrival of its headers.
const BODY_WAIT: Duration = Duration::from_secs(30);

/// A node as Ironic shows it to the caller.
struct Node {
    shown: ShownNode,
    /// Ironic's answer.
    answer: Response<Body>,
}

#[derive(Deserialize)]
struct ShownNode {
    uuid: String,
    maintenance: bool,
}

impl Services {
    /// Forwards a node deletion to Ironic, provided that the caller may release all of the node's entries.
    pub(super) async fn delete_node(&self, request: &Request) -> GatewayResult {
        let node = self.node(request).await?;
        self.check_release(request, &node.shown.uuid).await?;
        self.ask_ironic(with_path(request, &request.uri.to_string())?).await
    }

    /// Changes the maintenance flag of a node through Apelora, and its other fields through Ironic.
    pub(super) async fn change_node(&self, request: &Request) -> GatewayResult {
        let patch = split(request.body()).map_err(|text| failure(StatusCode::BAD_REQUEST, &text))?;
        let Some(flag) = patch.flag else {
            let same = with_json(request, Method::PATCH, &request.uri.to_string(), request.body().clone())?;
            return self.ask_ironic(same).await;
        };
        let node = self.node(request).await?;
        match flag {
            _ if node.shown.maintenance == flag && patch.others.is_empty() => Ok(node.answer),
            _ if node.shown.maintenance == flag => self.change_others(request, &patch).await,
            true => self.set(request, &node.shown.uuid, &patch).await,
            false => self.release(request, &node.shown.uuid, &patch).await,
        }
    }

    /// Sets the node's maintenance flag, then applies the rest of the patch.
    async fn set(&self, request: &Request, uuid: &str, patch: &SplitPatch) -> GatewayResult {
        match self.ask_apelora(with_json(request, Method::PUT, &maintenance_of(uuid), "{}")?).await {
            Err(_) => return self.set_by_ironic(request).await,
            Ok(answer) if !answer.status().is_success() => return Err(Box::new(answer)),
            Ok(_) => {}
        }
        let changed = match patch.others.is_empty() {
            true => return self.node(request).await.map(|node| node.answer),
            false => self.change_others(request, patch).await,
        };
        explain(changed, "The node is in maintenance now, but nothing else was changed").await
    }

    /// Applies the rest of the patch, then clears the node's maintenance flag.
    ///
    /// The order matters, because Ironic allows some changes only while the node is in maintenance.
    async fn release(&self, request: &Request, uuid: &str, patch: &SplitPatch) -> GatewayResult {
        let release = with_json(request, Method::DELETE, &maintenance_of(uuid), "")?;
        let released = async {
            let answer = self.ask_apelora(release).await?;
            if answer.status().is_success() { Ok(answer) } else { Err(Box::new(answer)) }
        };
        if patch.others.is_empty() {
            released.await?;
        } else {
            self.check_release(request, uuid).await?;
            let changed = self.change_others(request, patch).await?;
            if !changed.status().is_success() {
                return Ok(changed);
            }
            explain(released.await, "The other fields were changed, but the release failed").await?;
        }
        self.node(request).await.map(|node| node.answer)
    }

    /// Asks Apelora whether the caller may release all entries of a node.
    async fn check_release(&self, request: &Request, uuid: &str) -> Result<(), Refused> {
        let path = format!("/apelora/v1/nodes/{uuid}/release-check");
        let mut question = with_json(request, Method::GET, &path, "")?;
        // Send no version, because Apelora would refuse the microversions of a newer Ironic.
        for header in [LEGACY_HEADER, STANDARD_HEADER] {
            question.headers_mut().remove(header);
        }
        let answer = self.ask_apelora(question).await?;
        if answer.status() == StatusCode::NO_CONTENT { Ok(()) } else { Err(Box::new(answer)) }
    }

    /// Reads the node from Ironic, which finds it by UUID or name.
    async fn node(&self, request: &Request) -> Result<Node, Refused> {
        let answer = self.ask_ironic(with_json(request, Method::GET, request.uri.path(), "")?).await?;
        if answer.status() != StatusCode::OK {
            return Err(Box::new(answer));
        }
        let (parts, body) = answer.into_parts();
        let body = read(body).await?;
        let shown = serde_json::from_slice(&body)
            .map_err(|_| failure(StatusCode::BAD_GATEWAY, "Ironic's answer is not a node."))?;
        Ok(Node { shown, answer: Response::from_parts(parts, Body::from(body)) })
    }

    /// Sends the patch to Ironic, without the operations on the maintenance flag.
    async fn change_others(&self, request: &Request, patch: &SplitPatch) -> GatewayResult {
        let body = serde_json::to_vec(&patch.others)
            .map_err(|_| failure(StatusCode::BAD_REQUEST, "The request body is not valid JSON."))?;
        self.ask_ironic(with_json(request, Method::PATCH, &request.uri.to_string(), body)?).await
    }
}

fn maintenance_of(uuid: &str) -> String {
    format!("/v1/nodes/{uuid}/maintenance")
}

/// Reads the whole body of an answer.
async fn read(body: Body) -> Result<bytes::Bytes, Refused> {
    let broken = || failure(StatusCode::BAD_GATEWAY, "The answer of a service behind the gateway broke off.");
    let collected = timeout(BODY_WAIT, Limited::new(body, NODE_MAX).collect()).await.map_err(|_| broken())?;
    collected.map(Collected::to_bytes).map_err(|_| broken())
}

/// Prefixes the error message in `outcome`, if any, with `done`. That text tells the client what has already
/// been changed.
async fn explain(outcome: GatewayResult, done: &str) -> GatewayResult {
    let refused = match outcome {
        Ok(answer) if answer.status().is_success() => return Ok(answer),
        Ok(answer) => answer,
        Err(refused) => *refused,
    };
    let status = refused.status();
    let text = read(refused.into_body()).await.ok().and_then(|body| fault_text(&body));
    Err(failure(status, &format!("{done}: {}", text.unwrap_or_else(|| status.to_string()))))
}

/// Returns the text of an error of the Bare Metal API.
fn fault_text(body: &[u8]) -> Option<String> {
    let body: Value = serde_json::from_slice(body).ok()?;
    let fault: Value = serde_json::from_str(body["error_message"].as_str()?).ok()?;
    let text = fault["faultstring"].as_str().or_else(|| fault["description"].as_str());
    text.filter(|text| !text.is_empty()).map(str::to_owned)
}
