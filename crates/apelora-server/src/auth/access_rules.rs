//! Finds the requests against which the access rules of an application credential are matched.
//!
//! People write such rules for the requests that their clients send to Ironic's address. Apelora may get another
//! path: without the prefix of that address, or that of a check which the plugin or the gateway makes.

use http::{HeaderName, Method, request};

use crate::baremetal_route::{self, decode_path};

/// The header in which the plugin and the gateway name the client's request, as `METHOD PATH`.
pub(crate) const CLIENT_REQUEST: HeaderName = HeaderName::from_static("apelora-client-request");

/// Returns the methods and decoded paths of which the rules must allow one.
///
/// `prefix` is the path prefix that a proxy has named, possibly empty. It is `None` if proxies are not trusted.
pub(super) fn requests(parts: &request::Parts, prefix: Option<&str>) -> Vec<(String, String)> {
    // Use the path that the router sees. Otherwise percent-encoding could bypass the rules.
    let path = decode_path(parts.uri.path()).into_owned();
    let claim = parts.headers.get(CLIENT_REQUEST).and_then(|value| value.to_str().ok());
    let original = client_request(&parts.method, &path, claim, prefix.is_some());
    let mut requests: Vec<_> = [(parts.method.to_string(), path)].into_iter().chain(original).collect();
    if let Some(prefix) = prefix.filter(|prefix| !prefix.is_empty() && is_outside_api(prefix)) {
        for (method, path) in requests.clone() {
            requests.push((method, format!("{prefix}{path}")));
        }
    }
    requests
}

/// Returns the client's request that a request to Apelora stands for.
///
/// Any client can send `claim`. So it counts only for the same node, and only if the claimed request would have
/// the same effect or more.
fn client_request(
    method: &Method,
    path: &str,
    claim: Option<&str>,
    allows_prefix: bool,
) -> Option<(String, String)> {
    if let Some((_, ident)) =
        path.strip_prefix("/apelora/v1/change-checks/").and_then(|rest| rest.split_once('/'))
    {
        // The check changes no node, and tells no more about the resource than its refusal does.
        let (claimed_method, claimed_path) = claim?.split_once(' ')?;
        let claimed_path = decode_path(claimed_path).into_owned();
        return claimed_path
            .split('/')
            .any(|part| part == ident)
            .then(|| (claimed_method.to_owned(), claimed_path));
    }
    let (base, node, rest) = split_at_node(path)?;
    let Some((claimed_method, claimed_path)) = claim.and_then(|claim| claim.split_once(' ')) else {
        // Older plugins and gateways send no claim with their only check.
        let is_check = (base, rest) == ("/apelora/v1", "release-check");
        return is_check.then(|| ("DELETE".to_owned(), format!("/v1/nodes/{node}")));
    };
    let claimed_path = decode_path(claimed_path);
    let (claimed_base, _, claimed_rest) = split_at_node(&claimed_path)?;
    let prefix = claimed_base.strip_suffix("/v1").unwrap_or(claimed_base);
    let has_valid_prefix = prefix.is_empty() || (allows_prefix && is_outside_api(prefix));
    let claimed = (claimed_method, claimed_rest);
    let fits = match (base, rest) {
        ("/apelora/v1", "gate-check" | "release-check") => true,
        ("/apelora/v1", "deletion-begin" | "deletion-end") => claimed == ("DELETE", ""),
        ("/v1", "maintenance") if claimed == ("PATCH", "") => [Method::PUT, Method::DELETE].contains(method),
        ("/v1", _) => claimed == (method.as_str(), rest),
        _ => false,
    };
    let slash = if claimed_rest.is_empty() { "" } else { "/" };
    (fits && has_valid_prefix)
        .then(|| (claimed_method.to_owned(), format!("{claimed_base}/nodes/{node}{slash}{claimed_rest}")))
}

/// Splits `BASE/nodes/NODE/REST` into its three parts.
fn split_at_node(path: &str) -> Option<(&str, &str, &str)> {
    let (base, behind) = path.split_once("/nodes/")?;
    let (node, rest) = behind.split_once('/').unwrap_or((behind, ""));
    Some((base, node, rest.trim_end_matches('/')))
}

/// Whether a prefix contains no part of the API. With the prefix `/v1/ports`, every request would match the rule
/// `/v1/ports/**`.
fn is_outside_api(prefix: &str) -> bool {
    prefix
        .split('/')
        .filter(|part| !part.is_empty())
        .all(|part| part != "apelora" && baremetal_route::parse(&format!("/{part}"), false).is_err())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the requests besides the one that was sent.
    fn others(request: &str, claim: Option<&str>, prefix: Option<&str>) -> Vec<String> {
        let (method, path) = request.split_once(' ').unwrap();
        let mut builder = http::Request::builder().method(method).uri(path);
        if let Some(claim) = claim {
            builder = builder.header(CLIENT_REQUEST, claim);
        }
        let (parts, ()) = builder.body(()).unwrap().into_parts();
        let mut all: Vec<_> = requests(&parts, prefix).iter().map(|(m, p)| format!("{m} {p}")).collect();
        assert_eq!(all.remove(0), request);
        all
    }

    #[test]
    fn a_check_stands_for_the_request_of_the_client() {
        for (request, claim) in [
            ("GET /apelora/v1/nodes/n1/gate-check", "PUT /v1/nodes/n1/states/power"),
            ("POST /apelora/v1/nodes/n1/deletion-begin", "DELETE /v1/nodes/n1"),
            ("DELETE /v1/nodes/n1/maintenance", "PATCH /v1/nodes/n1"),
            ("DELETE /v1/nodes/n1/maintenance/e1", "DELETE /nodes/n1/maintenance/e1"),
            ("PUT /v1/nodes/n1/maintenance", "PUT /baremetal/v1/nodes/n1/maintenance"),
        ] {
            assert_eq!(others(request, Some(claim), Some("")), [claim]);
        }
        assert_eq!(others("GET /apelora/v1/nodes/n1/release-check", None, None), ["DELETE /v1/nodes/n1"]);
        assert_eq!(others("GET /v1/nodes", None, Some("/baremetal")), ["GET /baremetal/v1/nodes"]);
    }

    #[test]
    fn a_claim_gives_no_other_node_and_no_other_change() {
        let other_node = others("PUT /v1/nodes/n2/maintenance", Some("PATCH /v1/nodes/n1"), None);
        assert_eq!(other_node, ["PATCH /v1/nodes/n2"]);
        for (request, claim) in [
            ("DELETE /v1/nodes/n1", "GET /v1/nodes/n1"),
            ("DELETE /v1/nodes/n1/maintenance", "DELETE /v1/nodes/n1/vifs/x"),
            ("POST /v1/nodes/n1/maintenance", "PATCH /v1/nodes/n1"),
            ("POST /apelora/v1/nodes/n1/deletion-begin", "GET /v1/nodes/n1"),
            ("POST /apelora/v1/members/s1/confirm-off", "POST /v1/nodes/n1"),
            ("PUT /v1/nodes/n1/maintenance", "PUT /v1/ports/v1/nodes/n1/maintenance"),
        ] {
            assert_eq!(others(request, Some(claim), Some("")), [""; 0], "{request} as {claim}");
        }
    }

    #[test]
    fn a_prefix_counts_only_if_it_is_trusted_and_outside_the_api() {
        let request = "PUT /v1/nodes/n1/maintenance";
        assert_eq!(others(request, Some("PUT /baremetal/v1/nodes/n1/maintenance"), None), [""; 0]);
        for prefix in ["/v1/nodes/mine", "/baremetal/v1", "/ports", "/apelora"] {
            assert_eq!(others(request, None, Some(prefix)), [""; 0], "{prefix}");
        }
    }
}
