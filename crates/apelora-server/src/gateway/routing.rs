//! Decides whether a request goes to Ironic or to Apelora.
//!
//! This module also determines how a PATCH would change the maintenance flag. The gateway and the plugin in
//! `clients/ironic-middleware` share these rules, and the test cases in tests/data/beside-ironic:
//!
//! * The path is decoded once. One trailing slash and a leading `v1` are ignored.
//! * Apelora gets `nodes/{node}/maintenance` and everything below it, `/apelora/v1` and
//!   `/apelora/v1/maintenance`.
//! * Before Ironic deletes a node, or gets a request that can start or reset a server, Apelora is asked whether
//!   the entries allow it. An abort of provisioning passes in any case.
//! * Apelora is also asked before a change of a node, port, port group or allocation that can need the flag.
//! * Any other spelling that Ironic might read as one of these requests, or as a PATCH of a node, is refused:
//!   with 400 if it has an empty segment or an encoded slash, and otherwise with 404.
//! * In a PATCH, the last operation on `/maintenance` counts. Apelora sets the flag before Ironic gets the
//!   other operations, and clears it afterwards. If the flag already has the value, Apelora gets no request.
//! * If Apelora does not answer, or answers with a 5xx, requests that set the flag go to Ironic. So do
//!   Ironic's other requests if the node and its relatives are not in maintenance. The rest fail.

use apelora_maintenance::flag_permission::Request;
use apelora_maintenance::gate::Action;
use apelora_maintenance::json::parse_bool;
use http::Method;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};

use crate::baremetal_route::{decode_path, decode_segments, has_encoded_slash};

/// The path segment of the maintenance resource, without and with the `.json` suffix that old clients append.
const MAINTENANCE: [&str; 2] = ["maintenance", "maintenance.json"];
/// The path segments below which Ironic has requests that can start or reset a server.
const SWITCHING: [&str; 3] = ["states", "management", "vendor_passthru"];
/// The methods of Ironic's API. Ironic takes any other as the name of a handler, such as `POWER`.
const METHODS: [&str; 7] = ["GET", "HEAD", "OPTIONS", "POST", "PUT", "PATCH", "DELETE"];
/// The body of a request that aborts provisioning.
pub(super) const ABORT: &str = r#"{"target": "abort"}"#;
/// The characters to encode: all except the unreserved ones of RFC 3986.
const SEGMENT: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// The service that answers a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Destination {
    /// Forward the request to Ironic unchanged.
    Ironic,
    /// Forward the request to the given path on Apelora.
    Apelora(String),
    /// A DELETE or PATCH of this node. It can end the node's maintenance, so the gateway checks it before
    /// forwarding it to Ironic.
    Node(String),
    /// Forward the request to Ironic if no power lock or legal hold forbids it.
    Gate(GatedRequest),
    /// Forward the request to Ironic unless only a typed hold would permit it.
    Change(FlagChange),
    /// Reject the request because no real client uses such a path or method.
    ///
    /// Forwarding it would be unsafe, because Ironic might treat it as a change to a node or its maintenance.
    Reject,
}

/// A request that can start or reset a server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct GatedRequest {
    /// The node's name or UUID.
    pub(super) node: String,
    pub(super) action: Action,
    /// Whether it is the request that aborts provisioning if its arguments say so.
    pub(super) may_abort: bool,
}

/// A request that Ironic may allow only while a node's flag is set.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct FlagChange {
    pub(super) request: Request,
    /// The name or UUID in its path.
    pub(super) ident: String,
}

/// Finds the destination of a request. `path` is as the client wrote it.
pub(super) fn route(method: &Method, path: &str) -> Destination {
    let destination = route_decoded(method, &decode_path(path));
    if !has_encoded_slash(path) {
        return destination;
    }
    // Whether Ironic reads it as a slash depends on its web server, so both readings must be harmless.
    match (destination, route_decoded(method, &decode_segments(path))) {
        (Destination::Ironic, Destination::Ironic) => Destination::Ironic,
        _ => Destination::Reject,
    }
}

fn route_decoded(method: &Method, decoded: &str) -> Destination {
    // Ironic might accept a method name that contains lower-case letters.
    if method.as_str().bytes().any(|letter| letter.is_ascii_lowercase()) {
        return Destination::Reject;
    }
    let mut parts: Vec<&str> = decoded.split('/').skip(1).collect();
    if parts.len() > 1 && parts.last() == Some(&"") {
        parts.pop();
    }
    // These segments change the path: some web servers resolve `.` and `..`, and Ironic strips `.json`.
    if parts.iter().any(|part| [".", "..", ".json"].contains(part)) {
        return Destination::Reject;
    }
    // Of the cluster API, only the discovery document and the list of entries are for Ironic's clients.
    if let ["apelora", "v1"] | ["apelora", "v1", "maintenance"] = parts[..] {
        return Destination::Apelora(format!("/{}", parts.join("/")));
    }
    if parts.first() == Some(&"v1") {
        parts.remove(0);
    }
    // Apelora refuses this as Ironic does, with 405.
    if method == Method::GET && parts == ["nodes", "maintenance"] {
        return Destination::Apelora("/v1/nodes/maintenance".to_owned());
    }
    let has_no_empty_part = parts.iter().all(|part| !part.is_empty());
    if let ["nodes", node, resource, ..] = parts[..]
        && MAINTENANCE.contains(&resource)
        && !MAINTENANCE.contains(&node)
        && has_no_empty_part
    {
        let encoded = parts.iter().map(|part| format!("/{}", encode(part)));
        return Destination::Apelora(format!("/v1{}", encoded.collect::<String>()));
    }
    // Ironic often ignores empty path segments.
    let mut non_empty: Vec<&str> = parts.iter().copied().filter(|part| !part.is_empty()).collect();
    if non_empty.first() == Some(&"v1") {
        non_empty.remove(0);
    }
    if matches!(non_empty.first(), Some(&("nodes" | "chassis")))
        && let Some(nodes) = non_empty.iter().position(|part| *part == "nodes")
    {
        let behind = &non_empty[nodes + 1..];
        if behind.iter().take(2).any(|part| MAINTENANCE.contains(part)) || !METHODS.contains(&method.as_str())
        {
            return Destination::Reject;
        }
        let is_plain = has_no_empty_part && parts.first() == Some(&"nodes");
        if let Some(destination) = route_switching(method, behind, is_plain) {
            return destination;
        }
        // Below `allocation`, Ironic ignores the node and takes any allocation from the path.
        if method == Method::DELETE
            && behind.iter().skip(1).take(1).any(|part| without_suffix(part) == "allocation")
        {
            return plain_change(Request::DeleteNodeAllocation, behind[0], is_plain && behind.len() == 2);
        }
        // Ironic takes a boolean behind the node as the argument `reset_interfaces`.
        if method == Method::PATCH
            && let [_, argument] = behind
            && parse_bool(without_suffix(argument)).is_some()
        {
            return Destination::Reject;
        }
    }
    let may_end_maintenance = [Method::DELETE, Method::PATCH].contains(method);
    if may_end_maintenance && matches!(non_empty[..], ["nodes" | "nodes.json"] | ["nodes", _]) {
        return match parts[..] {
            ["nodes", node] if has_no_empty_part => Destination::Node(node.to_owned()),
            _ => Destination::Reject,
        };
    }
    let request = match (method.as_str(), non_empty.first().copied().map(without_suffix)) {
        ("PATCH", Some("ports")) => Request::UpdatePort,
        ("DELETE", Some("ports")) => Request::DeletePort,
        ("PATCH", Some("portgroups")) => Request::UpdatePortgroup,
        ("DELETE", Some("allocations")) => Request::DeleteAllocation,
        _ => return Destination::Ironic,
    };
    plain_change(
        request,
        parts.last().unwrap_or(&""),
        has_no_empty_part && parts.len() == 2 && non_empty.len() == 2,
    )
}

/// Refuses a path that is not plain, because Ironic could take the resource from the query or the body.
fn plain_change(request: Request, ident: &str, is_plain: bool) -> Destination {
    if is_plain {
        Destination::Change(FlagChange { request, ident: ident.to_owned() })
    } else {
        Destination::Reject
    }
}

fn without_suffix(segment: &str) -> &str {
    segment.strip_suffix(".json").unwrap_or(segment)
}

/// Finds the destination of a request whose path has a segment of [`SWITCHING`].
///
/// `behind` has the segments behind `nodes`. `is_plain` says that the path begins with `nodes` and has no empty
/// segment. Below `states` and `management`, only the requests that are known to be harmless pass unchecked.
fn route_switching(method: &Method, behind: &[&str], is_plain: bool) -> Option<Destination> {
    let mut behind = behind.to_vec();
    let last = behind.pop()?;
    behind.push(without_suffix(last));
    let position = behind.iter().position(|part| SWITCHING.contains(part))?;
    let (action, may_abort) = match behind[position..] {
        ["vendor_passthru", "methods"] if method == Method::GET => return Some(Destination::Ironic),
        // A vendor's method can do anything, also on a GET.
        ["vendor_passthru", ..] => (Action::Power, false),
        _ if method.is_safe() => return Some(Destination::Ironic),
        ["states", "console" | "raid"] | ["management", "boot_device"] | ["management", "indicators", _] => {
            return Some(Destination::Ironic);
        }
        ["states", "power" | "boot_mode" | "secure_boot"] | ["management", ..] => (Action::Power, false),
        ["states", "provision"] => (Action::Provision, method == Method::PUT),
        _ => (Action::Provision, false),
    };
    // In another position, the node may come from another segment, from the query or from the body.
    Some(match position {
        1 if is_plain => Destination::Gate(GatedRequest { node: behind[0].to_owned(), action, may_abort }),
        _ => Destination::Reject,
    })
}

/// Whether the only argument of a request is the target `abort`.
pub(super) fn is_abort(query: Option<&str>, body: &[u8]) -> bool {
    let arguments = if body.is_empty() { Some(json!({})) } else { serde_json::from_slice(body).ok() };
    match query.unwrap_or_default() {
        "" => arguments == Some(json!({"target": "abort"})),
        "target=abort" => arguments == Some(json!({})),
        _ => false,
    }
}

/// Returns the state that a request asks for in its query or its body.
pub(super) fn target(query: Option<&str>, body: &[u8]) -> Option<String> {
    let in_query =
        form_urlencoded::parse(query.unwrap_or_default().as_bytes()).find(|(name, _)| name == "target");
    let in_body = || Some(serde_json::from_slice::<Value>(body).ok()?.get("target")?.as_str()?.to_owned());
    in_query.map(|(_, target)| target.into_owned()).or_else(in_body)
}

/// Returns the node of a path from [`Destination::Apelora`], if the path is that of the node's flag.
pub(super) fn node_of_flag(path: &str) -> Option<String> {
    let (node, resource) = path.strip_prefix("/v1/nodes/")?.split_once('/')?;
    MAINTENANCE.contains(&resource).then(|| decode_path(node).into_owned())
}

/// Encodes one segment of a path.
pub(super) fn encode(segment: &str) -> String {
    utf8_percent_encode(segment, SEGMENT).to_string()
}

/// A node PATCH, split into the maintenance flag and all other changes.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct SplitPatch {
    /// The new value of the maintenance flag, or `None` if the PATCH does not change it.
    pub(super) flag: Option<bool>,
    /// The JSON Patch operations on all fields except `maintenance`.
    pub(super) others: Vec<Value>,
}

/// Separates the maintenance flag from the other changes of a PATCH.
///
/// # Errors
/// Returns the message for a 400 response if `body` is invalid. The gateway validates more strictly than
/// Ironic, so that it never interprets a body differently than Ironic would.
pub(super) fn split(body: &[u8]) -> Result<SplitPatch, String> {
    let body = serde_json::from_slice(body)
        .map_err(|error| format!("The request body is not valid JSON: {error}"))?;
    let mut patch = SplitPatch { flag: None, others: Vec::new() };
    // Ironic itself rejects a body that is not an array.
    let Value::Array(operations) = body else { return Ok(patch) };
    for operation in operations {
        if operation["path"] == "/maintenance" {
            patch.flag = Some(flag(&operation).ok_or(
                "The operations on /maintenance must be add or replace, with the value true or false.",
            )?);
        } else {
            patch.others.push(operation);
        }
    }
    Ok(patch)
}

/// Returns the value to which a patch operation sets the flag. Accepts the same boolean spellings as Ironic.
fn flag(operation: &Value) -> Option<bool> {
    if !["add", "replace"].contains(&operation["op"].as_str()?) {
        return None;
    }
    match &operation["value"] {
        Value::Bool(value) => Some(*value),
        Value::String(text) => parse_bool(text),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_web_servers_resolve_is_refused() {
        for path in ["/v1/x/../nodes/n1", "/v1/nodes/./n1/maintenance", "/%2e%2E/v1/nodes", "/v1/ports/.."] {
            assert_eq!(route(&Method::GET, path), Destination::Reject, "{path}");
        }
        assert_eq!(route(&Method::GET, "/v1/nodes/a..b"), Destination::Ironic);
    }

    #[test]
    fn clients_of_ironic_reach_nothing_of_apelora_but_its_maintenance() {
        for path in ["/apelora/v1", "/apelora/v1/maintenance"] {
            assert_eq!(route(&Method::GET, path), Destination::Apelora(path.to_owned()));
        }
        for path in ["/apelora/v1/members/s1/confirm-off", "/apelora/v1/audit", "/apelora", "/ui/"] {
            assert_eq!(route(&Method::POST, path), Destination::Ironic, "{path}");
        }
    }

    #[test]
    fn what_only_python_reads_as_json_is_refused() {
        let flag = r#"{"op": "replace", "path": "/maintenance", "value": false}"#;
        for other in [r#"{"value": NaN}"#, r#"{"value": "\ud800"}"#] {
            assert!(split(format!("[{flag}, {other}]").as_bytes()).is_err(), "{other}");
        }
        assert!(split(b"\xff\xfe[\0]\0").is_err());
        // If a JSON key is repeated, the last value wins, as in Python.
        let twice = br#"[{"op": "replace", "path": "/name", "path": "/maintenance", "value": false}]"#;
        assert_eq!(split(twice).unwrap().flag, Some(false));
    }

    #[test]
    fn numbers_keep_their_digits() {
        let body = br#"[{"op":"add","path":"/extra/n","value":123456789012345678901234567890.10}]"#;
        let patch = split(body).unwrap();
        assert_eq!(serde_json::to_vec(&patch.others).unwrap(), body);
    }

    proptest::proptest! {
        /// However a power request is written, it does not reach Ironic unchecked.
        #[test]
        fn no_path_to_the_power_reaches_ironic(
            path in "/{1,2}(v1/{1,2})?(chassis/(c1/)?)?nodes/{1,2}(n1/{1,2})?(x/)?states/{1,2}(x/)?power(/n1)?(\\.json)?/{0,2}",
        ) {
            proptest::prop_assert_ne!(route(&Method::PUT, &path), Destination::Ironic, "{}", path);
        }

        /// However a maintenance path is encoded, it must not reach Ironic. Ironic would clear the flag
        /// regardless of holds.
        #[test]
        fn no_path_to_maintenance_reaches_ironic(
            before in "(/|//)(v1(/|//))?", between in "(/|//|///)", after in "(|/|//|/x)", encode in 0_usize..11,
        ) {
            let mut word = "maintenance".to_owned();
            let byte = word.as_bytes()[encode];
            word.replace_range(encode..=encode, &format!("%{byte:02x}"));
            let path = format!("{before}nodes{between}n1{between}{word}{after}");
            proptest::prop_assert_ne!(route(&Method::DELETE, &path), Destination::Ironic, "{}", path);
        }
    }
}
