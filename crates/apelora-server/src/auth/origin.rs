//! Protects against cross-site request forgery (CSRF).

use std::net::IpAddr;

use http::header::{HOST, ORIGIN};
use http::uri::Authority;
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
    // Another site can make its name resolve to 127.0.0.1 (DNS rebinding), and could then read all responses.
    if caller.kind == CallerKind::NoAuth && !has_safe_host(&parts.headers) {
        return Err(ApiError::forbidden(
            "Without authentication, this server answers only at localhost or an IP address, for example \
             http://127.0.0.1:6385",
        ));
    }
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

/// Whether the `Host` header is safe from DNS rebinding.
///
/// True for `localhost` and IP addresses. Also true if the header is missing, because such a request cannot
/// come from a browser.
fn has_safe_host(headers: &HeaderMap) -> bool {
    let Some(host) = headers.get(HOST) else { return true };
    let host = host.to_str().ok().and_then(|host| host.parse::<Authority>().ok());
    host.is_some_and(|host| {
        let name = host.host().to_ascii_lowercase();
        name == "localhost"
            || name.ends_with(".localhost")
            || name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
    })
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    #[test]
    fn names_that_a_foreign_site_can_own_are_not_safe() {
        let is_safe =
            |host: &str| has_safe_host(&HeaderMap::from_iter([(HOST, HeaderValue::from_str(host).unwrap())]));
        for host in
            ["localhost", "LOCALHOST:6385", "127.0.0.1:6385", "10.0.0.1", "[::1]:6385", "a.localhost:1"]
        {
            assert!(is_safe(host), "{host}");
        }
        for host in
            ["", "evil.example", "localhost.evil.example", "127.0.0.1.evil.example", "intranet", "a b"]
        {
            assert!(!is_safe(host), "{host}");
        }
        assert!(has_safe_host(&HeaderMap::new()));
    }
}
