//! The table of the Bare Metal API's endpoints: method, path, first version and policy rule.
//!
//! Every request is looked up in this table. The table is also the source for `/openapi.json` and for the
//! test that covers every endpoint.

use http::Method;

use crate::Microversion;
use crate::authorise::{self, RuleName};
use crate::baremetal_route::Route;
use crate::error::ApiError;
use crate::response;

/// What an endpoint does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum ApiOperation {
    ShowRoot,
    ShowVersion,
    ListNodes,
    ListNodesInDetail,
    CreateNode,
    ShowNode,
    UpdateNode,
    DeleteNode,
    SetMaintenance,
    ClearMaintenance,
    ListEntries,
    AddEntry,
    ShowEntry,
    ReleaseEntry,
    ListHistory,
    ShowHistoryRecord,
    ShowStates,
    ChangeState,
    ListDrivers,
    ShowDriver,
}

/// An endpoint of the Bare Metal API: one row of the endpoint table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ApiEndpoint {
    pub(crate) operation: ApiOperation,
    pub(crate) method: &'static str,
    /// The path template, with placeholders in braces.
    pub(crate) template: &'static str,
    /// The first version that has the endpoint.
    pub(crate) since: Microversion,
    /// The policy rule that callers must pass. `None` for a public endpoint.
    pub(crate) rule: Option<RuleName>,
    /// A one-line summary for the OpenAPI document.
    pub(crate) summary: &'static str,
}

const ROOT: &str = "/";
const V1: &str = "/v1";
const NODES: &str = "/v1/nodes";
const NODES_DETAIL: &str = "/v1/nodes/detail";
const NODE: &str = "/v1/nodes/{node_ident}";
const MAINTENANCE: &str = "/v1/nodes/{node_ident}/maintenance";
const MAINTENANCE_ENTRY: &str = "/v1/nodes/{node_ident}/maintenance/{entry_uuid}";
const HISTORY: &str = "/v1/nodes/{node_ident}/history";
const HISTORY_RECORD: &str = "/v1/nodes/{node_ident}/history/{record_uuid}";
const STATES: &str = "/v1/nodes/{node_ident}/states";
const STATE: &str = "/v1/nodes/{node_ident}/states/{state}";
const DRIVERS: &str = "/v1/drivers";
const DRIVER: &str = "/v1/drivers/{driver_name}";

const fn endpoint(
    method: &'static str,
    template: &'static str,
    since: Microversion,
    operation: ApiOperation,
    rule: Option<RuleName>,
    summary: &'static str,
) -> ApiEndpoint {
    ApiEndpoint { operation, method, template, since, rule, summary }
}

const MIN: Microversion = Microversion::MIN;
const HISTORY_SINCE: Microversion = Microversion::new(78);
const TYPED: Microversion = Microversion::TYPED_MAINTENANCE;

use ApiOperation as Op;

/// All endpoints.
pub(crate) static ENDPOINTS: &[ApiEndpoint] = &[
    endpoint("GET", ROOT, MIN, Op::ShowRoot, None, "The versions of the API"),
    endpoint("GET", V1, MIN, Op::ShowVersion, None, "The resources of version 1"),
    endpoint("GET", NODES, MIN, Op::ListNodes, Some(authorise::NODE_LIST_ALL), "List nodes"),
    endpoint("POST", NODES, MIN, Op::CreateNode, Some(authorise::NODE_CREATE), "Create a node"),
    endpoint(
        "GET",
        NODES_DETAIL,
        MIN,
        Op::ListNodesInDetail,
        Some(authorise::NODE_LIST_ALL),
        "List nodes with all their fields",
    ),
    endpoint("GET", NODE, MIN, Op::ShowNode, Some(authorise::NODE_GET), "Show a node"),
    endpoint("PATCH", NODE, MIN, Op::UpdateNode, Some(authorise::NODE_UPDATE), "Change fields of a node"),
    endpoint("DELETE", NODE, MIN, Op::DeleteNode, Some(authorise::NODE_DELETE), "Delete a node"),
    endpoint(
        "PUT",
        MAINTENANCE,
        MIN,
        Op::SetMaintenance,
        Some(authorise::MAINTENANCE_SET),
        "Set the maintenance flag: make the node's legacy entry, or replace its reason",
    ),
    endpoint(
        "DELETE",
        MAINTENANCE,
        MIN,
        Op::ClearMaintenance,
        Some(authorise::MAINTENANCE_CLEAR),
        "Release every maintenance entry of the node, or none",
    ),
    endpoint(
        "GET",
        MAINTENANCE,
        TYPED,
        Op::ListEntries,
        Some(authorise::ENTRY_GET),
        "List the node's active maintenance entries",
    ),
    endpoint(
        "POST",
        MAINTENANCE,
        TYPED,
        Op::AddEntry,
        Some(authorise::ENTRY_ADD),
        "Assert a maintenance entry",
    ),
    endpoint(
        "GET",
        MAINTENANCE_ENTRY,
        TYPED,
        Op::ShowEntry,
        Some(authorise::ENTRY_GET),
        "Show one active maintenance entry",
    ),
    endpoint(
        "DELETE",
        MAINTENANCE_ENTRY,
        TYPED,
        Op::ReleaseEntry,
        Some(authorise::ENTRY_REMOVE),
        "Release one maintenance entry",
    ),
    endpoint(
        "GET",
        HISTORY,
        HISTORY_SINCE,
        Op::ListHistory,
        Some(authorise::HISTORY_GET),
        "List a node's history",
    ),
    endpoint(
        "GET",
        HISTORY_RECORD,
        HISTORY_SINCE,
        Op::ShowHistoryRecord,
        Some(authorise::HISTORY_GET),
        "Show one record of a node's history",
    ),
    endpoint(
        "GET",
        STATES,
        MIN,
        Op::ShowStates,
        Some(authorise::NODE_STATES_GET),
        "Show the states of a node",
    ),
    endpoint(
        "PUT",
        STATE,
        MIN,
        Op::ChangeState,
        Some(authorise::NODE_SET_POWER),
        "Refused: this service changes no power or provision state",
    ),
    endpoint(
        "GET",
        DRIVERS,
        MIN,
        Op::ListDrivers,
        Some(authorise::DRIVER_GET),
        "List the known hardware types",
    ),
    endpoint("GET", DRIVER, MIN, Op::ShowDriver, Some(authorise::DRIVER_GET), "Show a known hardware type"),
];

/// Returns a route's path template, for logs and metrics.
pub(crate) fn template(route: &Route) -> &'static str {
    match route {
        Route::Root => ROOT,
        Route::V1 => V1,
        Route::Nodes | Route::MissingIdent => NODES,
        Route::NodesDetail => NODES_DETAIL,
        Route::Node(_) => NODE,
        Route::Maintenance(_) | Route::MaintenanceWithoutIdent => MAINTENANCE,
        Route::MaintenanceEntry(..) => MAINTENANCE_ENTRY,
        Route::History(_) => HISTORY,
        Route::HistoryRecord(..) => HISTORY_RECORD,
        Route::States(_) => STATES,
        Route::StateChange(..) => STATE,
        Route::NodeSubresource(..) | Route::TooDeep(_) | Route::UnknownSubresource(_) => {
            "/v1/nodes/{node_ident}/{other}"
        }
        Route::Drivers => DRIVERS,
        Route::Driver(_) => DRIVER,
        Route::Unsupported(_) => "/v1/{other}",
    }
}

/// Finds the endpoint of a request. `None` for routes that are always refused.
///
/// # Errors
/// Returns 404 for an unknown path and 405 for an unsupported method, in Ironic's formats.
pub(crate) fn find(
    route: &Route,
    method: &Method,
    version: Microversion,
) -> Result<Option<&'static ApiEndpoint>, ApiError> {
    let typed = version >= TYPED;
    let template = template(route);
    let method_name = match route {
        // The root accepts every method.
        Route::Root => "GET",
        Route::V1 if method == Method::HEAD => "GET",
        _ => method.as_str(),
    };
    let found = ENDPOINTS.iter().find(|e| e.template == template && e.method == method_name);
    match route {
        Route::Root => Ok(found),
        Route::V1 => found.map(Some).ok_or_else(response::v1_method_not_allowed),
        Route::History(_) | Route::HistoryRecord(..) if version < HISTORY_SINCE => {
            Err(ApiError::route_not_found())
        }
        Route::History(_)
        | Route::HistoryRecord(..)
        | Route::States(_)
        | Route::NodesDetail
        | Route::Drivers
        | Route::Driver(_) => found.map(Some).ok_or_else(|| ApiError::method_not_allowed("GET")),
        Route::StateChange(..) => match method.as_str() {
            "PUT" => Ok(found),
            "GET" => Err(ApiError::resource_not_found()),
            _ => Err(ApiError::method_not_allowed("GET")),
        },
        Route::Maintenance(_) => match found {
            Some(endpoint) if endpoint.since <= version => Ok(Some(endpoint)),
            // Routes for typed entries do not exist in earlier microversions.
            _ if !typed && ["GET", "HEAD", "POST"].contains(&method_name) => {
                Err(ApiError::resource_not_found())
            }
            _ if typed => Err(ApiError::method_not_allowed("DELETE, GET, POST, PUT")),
            _ => Err(ApiError::method_not_allowed("DELETE, PUT")),
        },
        Route::MaintenanceWithoutIdent => match method_name {
            "PUT" | "DELETE" => Ok(None),
            _ => Err(ApiError::method_not_allowed("DELETE, PUT")),
        },
        Route::MaintenanceEntry(..) => match found {
            Some(endpoint) if typed => Ok(Some(endpoint)),
            _ if !typed || method_name == "PUT" => Err(ApiError::resource_not_found()),
            _ => Err(ApiError::method_not_allowed("DELETE, GET")),
        },
        // In Ironic, one controller serves both the list and the node. It does not check which method fits which path.
        Route::Nodes | Route::Node(_) | Route::NodeSubresource(..) | Route::UnknownSubresource(_) => {
            match method_name {
                "GET" | "POST" | "PATCH" | "DELETE" => Ok(found),
                _ if matches!(route, Route::NodeSubresource(..)) => Ok(None),
                _ => Err(ApiError::method_not_allowed("DELETE, GET, PATCH, POST")),
            }
        }
        Route::MissingIdent | Route::TooDeep(_) | Route::Unsupported(_) => Ok(None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::baremetal_route;

    fn outcome(method: &str, path: &str, minor: u16) -> Result<Option<ApiOperation>, u16> {
        let route = baremetal_route::parse(path, false).unwrap();
        let method = Method::from_bytes(method.as_bytes()).unwrap();
        find(&route, &method, Microversion::new(minor))
            .map(|e| e.map(|e| e.operation))
            .map_err(|e| e.status().as_u16())
    }

    #[test]
    fn typed_routes_exist_from_their_version_on() {
        for (method, path, operation) in [
            ("GET", "/v1/nodes/n/maintenance", Op::ListEntries),
            ("POST", "/v1/nodes/n/maintenance", Op::AddEntry),
            ("GET", "/v1/nodes/n/maintenance/e", Op::ShowEntry),
            ("DELETE", "/v1/nodes/n/maintenance/e", Op::ReleaseEntry),
        ] {
            assert_eq!(outcome(method, path, 115), Err(404), "{method} {path}");
            assert_eq!(outcome(method, path, 116), Ok(Some(operation)), "{method} {path}");
        }
        assert_eq!(outcome("PUT", "/v1/nodes/n/maintenance/e", 1), Err(404));
        assert_eq!(outcome("PUT", "/v1/nodes/n/maintenance/e", 116), Err(404));
        assert_eq!(outcome("PATCH", "/v1/nodes/n/maintenance", 115), Err(405));
        assert_eq!(outcome("PATCH", "/v1/nodes/n/maintenance", 116), Err(405));
        assert_eq!(outcome("PUT", "/v1/nodes/n/maintenance", 1), Ok(Some(Op::SetMaintenance)));
    }

    #[test]
    fn recorded_methods() {
        assert_eq!(outcome("POST", "/", 1), Ok(Some(Op::ShowRoot)));
        assert_eq!(outcome("HEAD", "/v1", 1), Ok(Some(Op::ShowVersion)));
        assert_eq!(outcome("PUT", "/v1", 1), Err(405));
        assert_eq!(outcome("HEAD", "/v1/nodes", 1), Err(405));
        assert_eq!(outcome("FOO", "/v1/nodes/x", 115), Err(405));
        assert_eq!(outcome("DELETE", "/v1/nodes", 115), Ok(None));
        assert_eq!(outcome("GET", "/v1/nodes/x/history", 77), Err(404));
        assert_eq!(outcome("POST", "/v1/nodes/x/history", 115), Err(405));
        assert_eq!(outcome("POST", "/v1/nodes/x/states/power", 115), Err(405));
        assert_eq!(outcome("PUT", "/v1/nodes/a.b.c/maintenance.json", 91), Err(405));
    }

    #[test]
    fn every_endpoint_is_found_and_only_the_documents_are_open_to_all() {
        for endpoint in ENDPOINTS {
            let path = endpoint.template.replace(['{', '}'], "");
            let path = path.replace("states/state", "states/power");
            let found = outcome(endpoint.method, &path, Microversion::MAX.minor());
            assert_eq!(found, Ok(Some(endpoint.operation)), "{path}");
            assert_eq!(endpoint.rule.is_none(), matches!(endpoint.template, ROOT | V1), "{path}");
        }
    }
}
