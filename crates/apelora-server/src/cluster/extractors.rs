//! Extractors and response types for the handlers of the cluster API.

use std::ops::Deref;
use std::sync::Arc;

use apelora_fencing::ids::MemberName;
use axum::extract::FromRequestParts;
use axum::response::{IntoResponse, Response};
use http::request::Parts;
use serde::Serialize;
use tracing::error;

use super::snapshot::{ClusterSnapshot, SharedSnapshot};
use crate::app::App;
use crate::authorise::{RuleName, VisibleNodes};
use crate::durability::Unconfirmed;
use crate::error::ApiError;
use crate::request::AuthenticatedRequest;
use crate::response::{Success, json_text};

/// Maximum length of a member's name in characters.
const NAME_MAX: usize = 255;

/// What the policy check of a route passes on to the handler.
#[derive(Clone)]
pub(super) struct RouteAccess {
    /// The route's policy rule, for handlers that check it against a node.
    pub(super) rule: RuleName,
    /// The nodes whose data the response may contain.
    pub(super) visible_nodes: VisibleNodes,
}

/// A request that has passed the policy check for its route.
pub(super) struct AllowedRequest {
    /// The application layer. It serves the last known data while the database has no quorum.
    pub(super) app: Arc<App>,
    pub(super) access: RouteAccess,
    authenticated: Arc<AuthenticatedRequest>,
    snapshot: SharedSnapshot,
}

impl AllowedRequest {
    /// Returns the request's one snapshot of the cluster.
    pub(super) async fn snapshot(&self) -> Result<&ClusterSnapshot, ApiError> {
        self.snapshot.get(&self.app).await
    }
}

impl Deref for AllowedRequest {
    type Target = AuthenticatedRequest;

    fn deref(&self) -> &AuthenticatedRequest {
        &self.authenticated
    }
}

impl FromRequestParts<Arc<App>> for AllowedRequest {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, app: &Arc<App>) -> Result<Self, ApiError> {
        let authenticated = parts.extensions.get().cloned();
        // Only the policy check of the route adds this extension. Without the check, no handler runs.
        let access = parts.extensions.get().cloned();
        let (Some(authenticated), Some(access)) = (authenticated, access) else {
            error!(path = parts.uri.path(), "the route has no policy check");
            return Err(ApiError::internal());
        };
        let snapshot: SharedSnapshot = parts.extensions.get().cloned().unwrap_or_default();
        let app = if parts.method.is_safe() { snapshot.reader(app).await } else { Arc::clone(app) };
        Ok(Self { app, access, authenticated, snapshot })
    }
}

/// A 200 response with the wrapped value as its JSON body.
pub(super) struct Json<T>(pub(super) T);

impl<T: Serialize> Json<T> {
    /// See [`Success::if_unconfirmed`].
    pub(super) fn if_unconfirmed(self, unconfirmed: Unconfirmed) -> Result<Success, ApiError> {
        Ok(Success::json(json_text(&self.0)?).if_unconfirmed(unconfirmed))
    }
}

impl<T: Serialize> IntoResponse for Json<T> {
    fn into_response(self) -> Response {
        json_text(&self.0).map(Success::json).into_response()
    }
}

/// Parses the name of a member.
///
/// # Errors
/// Returns 400 for an invalid name.
pub(super) fn member_name(text: &str) -> Result<MemberName, ApiError> {
    if (1..=NAME_MAX).contains(&text.chars().count()) && !text.chars().any(char::is_control) {
        return Ok(MemberName::from(text));
    }
    Err(ApiError::bad_request(format!(
        "The name of a member has 1 to {NAME_MAX} characters and no control characters"
    )))
}
