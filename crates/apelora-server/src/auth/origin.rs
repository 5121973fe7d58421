//! Protects against cross-site request forgery (CSRF).

use http::header::{HOST, ORIGIN};
use http::{HeaderMap, request};

use super::{Caller, CallerKind};
use crate::error::ApiError;

/// Refuses cross-site requests from browsers.
///
/// Browsers attach Basic credentials to these requests automatically, and `noauth` needs no credentials.
/// Token authentication is not at risk, because browsers never add the token header by themselves. The web UI
/// has its own check for its session cookie.
///
/// # Errors
/// Returns 403 for a cross-site request.
pub(crate) fn check_origin(caller: &Caller, parts: &request::Parts) -> Result<(), ApiError> {
    let is_exposed = matches!(caller.kind, CallerKind::NoAuth | CallerKind::HttpBasic);
    let may_be_foreign = is_exposed && !parts.method.is_safe() && parts.headers.contains_key(ORIGIN);
    if !may_be_foreign || has_own_origin(&parts.headers) {
        return Ok(());
    }
    Err(ApiError::forbidden("A web page of another site may not change anything here."))
}

/// Whether the `Origin` header matches the address that the browser used to reach this server.
pub(crate) fn has_own_origin(headers: &HeaderMap) -> bool {
    let origin = headers.get(ORIGIN).and_then(|origin| origin.to_str().ok());
    origin.and_then(|origin| origin.split_once("://")).is_some_and(|(_, origin)| {
        headers.get(HOST).is_some_and(|host| host.as_bytes().eq_ignore_ascii_case(origin.as_bytes()))
    })
}
