//! Parses the paths of the Bare Metal API into typed routes.
//!
//! No router library is used, because Ironic's routing is unusual. It accepts paths without `v1`, with one
//! trailing slash, or with a `.json` suffix. Its routing errors also differ from its other errors. Source:
//! tests/data/ironic/README.md section 1.5.

use std::borrow::Cow;

use percent_encoding::percent_decode_str;

/// A route of the Bare Metal API. An `Ident` is a node's name or UUID, percent-decoded but otherwise
/// unchanged.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Route {
    /// `/` and `//`
    Root,
    /// `/v1`
    V1,
    /// `/v1/nodes`
    Nodes,
    /// `/v1/nodes/detail`
    NodesDetail,
    /// A path with an empty node name: `/v1/nodes//`.
    MissingIdent,
    /// `/v1/nodes/maintenance`, which Ironic reads as the maintenance flag without a node.
    MaintenanceWithoutIdent,
    /// `/v1/nodes/{ident}`
    Node(Ident),
    /// `/v1/nodes/{ident}/maintenance`
    Maintenance(Ident),
    /// `/v1/nodes/{ident}/maintenance/{entry}`
    MaintenanceEntry(Ident, String),
    /// `/v1/nodes/{ident}/history`
    History(Ident),
    /// `/v1/nodes/{ident}/history/{record}`
    HistoryRecord(Ident, String),
    /// `/v1/nodes/{ident}/states`
    States(Ident),
    /// `/v1/nodes/{ident}/states/{state}`: changes of power, provision state and so on
    StateChange(Ident, String),
    /// A node sub-resource that only Ironic serves, such as ports or traits.
    NodeSubresource(Ident, String),
    /// Extra segments after a route that has no sub-resources. Ironic crashes on these paths.
    TooDeep(Ident),
    /// `/v1/nodes/{ident}/{anything else}`. Ironic treats this path as the node itself. Apelora refuses it.
    UnknownSubresource(Ident),
    /// `/v1/drivers`
    Drivers,
    /// `/v1/drivers/{name}`
    Driver(String),
    /// A resource that only Ironic has: ports, chassis and so on.
    Unsupported(&'static str),
}

/// A node's name or UUID, as given in a URL path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Ident {
    /// The node's name or UUID, without a `.json` suffix.
    pub(crate) text: String,
    /// Whether a `.json` suffix was removed. If so, the name is also looked up with the suffix.
    pub(crate) json_suffix: bool,
}

/// Why a path has no route.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum NoRoute {
    /// 404: the router does not know the path.
    Unknown,
    /// 400: the node name or UUID in the path is invalid.
    BadIdent(String),
    /// 400: the path [is malformed](is_malformed) in another place.
    Malformed,
    /// The path is `/v1/nodes/detail/`, with a trailing slash. It gets the 404 of a missing resource.
    NoResource,
}

/// Ironic's top-level resources that this service does not have.
const UNSUPPORTED_RESOURCES: [&str; 16] = [
    "allocations",
    "chassis",
    "conductors",
    "continue_inspection",
    "deploy_templates",
    "events",
    "heartbeat",
    "inspection_rules",
    "lookup",
    "portgroups",
    "ports",
    "ramdisk",
    "runbooks",
    "shards",
    "volume",
    "volumes",
];

/// The node sub-resources that Ironic serves and this service does not.
const NODE_SUBRESOURCES: [&str; 14] = [
    "allocation",
    "bios",
    "boot_devices",
    "children",
    "firmware",
    "inventory",
    "management",
    "portgroups",
    "ports",
    "traits",
    "validate",
    "vendor_passthru",
    "vifs",
    "vmedia",
];

/// Percent-decodes a path.
pub(crate) fn decode_path(path: &str) -> Cow<'_, str> {
    percent_decode_str(path).decode_utf8_lossy()
}

/// Percent-decodes a path as Ironic's own web server does: an encoded slash stays encoded.
pub(crate) fn decode_segments(path: &str) -> String {
    path.split('/').map(|segment| decode_path(segment).replace('/', "%2F")).collect::<Vec<_>>().join("/")
}

/// The message for a path that [is malformed](is_malformed).
pub(crate) const MALFORMED: &str = "The path has an empty segment or an encoded slash.";

/// Whether a path, as the client wrote it, has an encoded slash.
pub(crate) fn has_encoded_slash(path: &str) -> bool {
    path.contains("%2F") || path.contains("%2f")
}

/// Whether a path has an empty segment or an encoded slash. Web servers disagree about what such a path means.
pub(crate) fn is_malformed(path: &str) -> bool {
    path.contains("//") || has_encoded_slash(path)
}

/// Parses a path. If `strip_json` is true, a `.json` suffix is ignored, as in old API versions.
pub(crate) fn parse(path: &str, strip_json: bool) -> Result<Route, NoRoute> {
    match parse_decoded(&decode_segments(path), strip_json) {
        // Ironic has answers of its own for these.
        outcome @ (Ok(Route::Root | Route::MissingIdent) | Err(NoRoute::BadIdent(_))) => outcome,
        _ if is_malformed(path) => Err(NoRoute::Malformed),
        outcome => outcome,
    }
}

fn parse_decoded(decoded: &str, strip_json: bool) -> Result<Route, NoRoute> {
    let stripped = if strip_json { decoded.strip_suffix(".json") } else { None };
    let json_suffix = stripped.is_some();
    let path = stripped.unwrap_or(decoded);
    let mut segments: Vec<&str> = path.strip_prefix('/').ok_or(NoRoute::Unknown)?.split('/').collect();
    if segments == [""] || segments == ["", ""] {
        return Ok(Route::Root);
    }
    if segments.first() == Some(&"v1") {
        segments.remove(0);
        if segments.is_empty() || segments == [""] {
            return Ok(Route::V1);
        }
    }
    match segments.split_first() {
        Some((&"nodes", rest)) => parse_node_path(rest, json_suffix),
        Some((&"drivers", [] | [""])) => Ok(Route::Drivers),
        Some((&"drivers", [name] | [name, ""])) => Ok(Route::Driver((*name).to_owned())),
        Some((&"drivers", _)) => Ok(Route::Unsupported("drivers")),
        Some((top, _)) => UNSUPPORTED_RESOURCES
            .iter()
            .find(|e| *e == top)
            .map(|e| Route::Unsupported(e))
            .ok_or(NoRoute::Unknown),
        None => Err(NoRoute::Unknown),
    }
}

/// Parses the segments after `nodes`.
fn parse_node_path(segments: &[&str], json_suffix: bool) -> Result<Route, NoRoute> {
    let (ident, rest) = match segments {
        [] | [""] => return Ok(Route::Nodes),
        ["detail"] => return Ok(Route::NodesDetail),
        ["detail", ""] => return Err(NoRoute::NoResource),
        ["validate"] | ["validate", ""] => return Ok(Route::Unsupported("nodes/validate")),
        ["", ""] => return Ok(Route::MissingIdent),
        ["maintenance"] | ["maintenance", ""] => return Ok(Route::MaintenanceWithoutIdent),
        [part] | [part, ""] if is_subresource(part) => return Err(NoRoute::Unknown),
        [ident, rest @ ..] => (*ident, rest),
    };
    if !crate::node_ident::is_path_ident(ident) {
        return Err(NoRoute::BadIdent(ident.to_owned()));
    }
    // One trailing slash is ignored.
    let rest = if let [inner @ .., ""] = rest { inner } else { rest };
    let ident = Ident { text: ident.to_owned(), json_suffix: json_suffix && rest.is_empty() };
    Ok(match *rest {
        [] => Route::Node(ident),
        ["maintenance"] => Route::Maintenance(ident),
        ["maintenance", entry] => Route::MaintenanceEntry(ident, entry.to_owned()),
        ["history"] => Route::History(ident),
        ["history", record] => Route::HistoryRecord(ident, record.to_owned()),
        ["states"] => Route::States(ident),
        ["states", state] if STATE_CHANGES.contains(&state) => Route::StateChange(ident, state.to_owned()),
        ["maintenance" | "history" | "states", ..] => Route::TooDeep(ident),
        [part, ..] if NODE_SUBRESOURCES.contains(&part) || part == "volume" => {
            Route::NodeSubresource(ident, part.to_owned())
        }
        [..] => Route::UnknownSubresource(ident),
    })
}

/// The path segments that Ironic accepts after `/v1/nodes/{ident}/states/`.
const STATE_CHANGES: [&str; 8] =
    ["boot_mode", "console", "indicators", "power", "provision", "raid", "secure_boot", "service"];

/// Whether Ironic reads `/v1/nodes/{segment}` as a sub-resource rather than a node name.
///
/// Not every reserved node name is a sub-resource.
fn is_subresource(segment: &str) -> bool {
    matches!(segment, "history" | "states" | "volume") || NODE_SUBRESOURCES.contains(&segment)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ident(text: &str) -> Ident {
        Ident { text: text.to_owned(), json_suffix: false }
    }

    #[test]
    fn recorded_paths() {
        for (path, route) in [
            ("/", Route::Root),
            ("//", Route::Root),
            ("/v1", Route::V1),
            ("/v1/", Route::V1),
            ("/nodes", Route::Nodes),
            ("/v1/nodes/", Route::Nodes),
            ("/v1/nodes/detail", Route::NodesDetail),
            ("/v1/nodes//", Route::MissingIdent),
            ("/v1/nodes/x/", Route::Node(ident("x"))),
            ("/v1/nodes/n%31", Route::Node(ident("n1"))),
            ("/v1/nodes/x/maintenance/", Route::Maintenance(ident("x"))),
            ("/v1/nodes/x/maintenance/e", Route::MaintenanceEntry(ident("x"), "e".into())),
            ("/v1/nodes/x/maintenance/e/", Route::MaintenanceEntry(ident("x"), "e".into())),
            ("/v1/nodes/x/maintenance/e/f", Route::TooDeep(ident("x"))),
            ("/v1/nodes/x/history/detail", Route::HistoryRecord(ident("x"), "detail".into())),
            ("/v1/nodes/x/states/power", Route::StateChange(ident("x"), "power".into())),
            ("/v1/nodes/x/states/nope", Route::TooDeep(ident("x"))),
            ("/v1/nodes/x/nope", Route::UnknownSubresource(ident("x"))),
            ("/v1/nodes/x/maintenance.json", Route::UnknownSubresource(ident("x"))),
            ("/v1/nodes/srv.json", Route::Node(ident("srv.json"))),
            ("/v1/ports", Route::Unsupported("ports")),
        ] {
            assert_eq!(parse(path, false), Ok(route), "{path}");
        }
        for (path, error) in [
            ("/v2", NoRoute::Unknown),
            ("/nope/", NoRoute::Unknown),
            ("/apelora/v1", NoRoute::Unknown),
            ("/apelora/v1/nope", NoRoute::Unknown),
            ("/v1/apelora/v1/maintenance", NoRoute::Unknown),
            ("/v1/v1/nodes", NoRoute::Unknown),
            ("/v1.json", NoRoute::Unknown),
            ("/v1/nodes.json", NoRoute::Unknown),
            ("///", NoRoute::Malformed),
            ("", NoRoute::Unknown),
            ("/v1/nodes/ports", NoRoute::Unknown),
            ("/v1/nodes/history", NoRoute::Unknown),
            ("/v1/nodes/detail/", NoRoute::NoResource),
            ("/v1/nodes/bad%20name", NoRoute::BadIdent("bad name".into())),
            ("/v1/nodes/%C3%A9", NoRoute::BadIdent("\u{e9}".into())),
            ("/v1/nodes/%FF", NoRoute::BadIdent("\u{fffd}".into())),
        ] {
            assert_eq!(parse(path, false), Err(error), "{path}");
        }
    }

    #[test]
    fn the_suffix_of_old_clients() {
        assert_eq!(parse("/v1.json", true), Ok(Route::V1));
        assert_eq!(parse("/v1/nodes.json", true), Ok(Route::Nodes));
        let cut = |text: &str| Route::Node(Ident { text: text.to_owned(), json_suffix: true });
        assert_eq!(parse("/v1/nodes/a.b.c.json", true), Ok(cut("a.b.c")));
        assert_eq!(parse("/v1/nodes/srv.json.json", true), Ok(cut("srv.json")));
        assert_eq!(parse("/v1/nodes/n/maintenance.json", true), Ok(Route::Maintenance(ident("n"))));
        assert_eq!(parse("/v1/nodes/n.json/maintenance", true), Ok(Route::Maintenance(ident("n.json"))));
    }

    proptest::proptest! {
        #[test]
        fn no_path_panics(path in "[/a-z0-9.%\u{0}-\u{ff}]{0,60}", strip in proptest::bool::ANY) {
            let _ = parse(&path, strip);
            let _ = parse(&format!("/v1/nodes/{path}"), strip);
        }
    }
}
