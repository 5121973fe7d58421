//! The handlers of the Bare Metal API. Each one reads the request, calls one service and renders the response.

mod drivers;
pub(crate) mod endpoints;
mod history;
mod maintenance;
mod node_list;
mod nodes;
mod root;
mod routed_request;

use std::sync::Arc;

use axum::Extension;
use axum::extract::State;
use axum::response::{IntoResponse as _, Response};
use http::StatusCode;

pub(crate) use maintenance::entry_to_response;

use crate::app::{App, RequestContext};
use crate::baremetal_route::{self, NoRoute, Route};
use crate::error::ApiError;
use crate::request::AuthenticatedRequest;
use crate::response::Success;
use crate::{authorise, microversion};
use endpoints::ApiOperation;
use routed_request::RoutedRequest;

/// The path template of the matched route. It is stored in the response's `http::Extensions`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RouteTemplate(pub(crate) &'static str);

/// The fallback handler. It routes a request by Ironic's rules for paths, methods and versions.
pub(crate) async fn dispatch(
    State(app): State<Arc<App>>,
    Extension(authenticated): Extension<Arc<AuthenticatedRequest>>,
) -> Response {
    let strip_json = microversion::strips_json_suffix(&authenticated.request.headers);
    let route = match baremetal_route::parse(authenticated.request.uri.path(), strip_json) {
        Ok(route) => route,
        Err(NoRoute::Unknown) => return ApiError::route_not_found().into_response(),
        Err(NoRoute::NoResource) => return ApiError::resource_not_found().into_response(),
        Err(NoRoute::Malformed) => return ApiError::bad_request(baremetal_route::MALFORMED).into_response(),
        Err(NoRoute::BadIdent(ident)) => {
            let description = format!("Expected UUID or name for node: {ident}");
            return ApiError::router(StatusCode::BAD_REQUEST, description).into_response();
        }
    };
    let outcome = run_handler(&app, &authenticated, &route).await;
    (Extension(RouteTemplate(endpoints::template(&route))), outcome).into_response()
}

async fn run_handler(
    app: &App,
    authenticated: &AuthenticatedRequest,
    route: &Route,
) -> Result<Success, ApiError> {
    let AuthenticatedRequest { caller, request, accept, version, versions, base } = authenticated;
    let version = versions.version_for(route, &request.headers, *version)?;
    let endpoint = endpoints::find(route, &request.method, version)?;
    if !matches!(route, Route::Root) && !accept.allows_json() {
        return Err(ApiError::NotAcceptable);
    }
    // Even a route that is always refused requires permission to see the node.
    let rule = endpoint.and_then(|endpoint| endpoint.rule).unwrap_or(authorise::NODE_GET);
    let cx = RequestContext { caller, rule, version };
    let call = &RoutedRequest { app, cx, request, route, base, max: versions.max };
    let Some(endpoint) = endpoint else { return nodes::refuse_unsupported(call).await };
    match endpoint.operation {
        ApiOperation::ShowRoot => root::root(call),
        ApiOperation::ShowVersion => root::version(call),
        ApiOperation::ListNodes => node_list::list(call).await,
        ApiOperation::ListNodesInDetail => node_list::list_in_detail(call).await,
        ApiOperation::CreateNode => nodes::create(call).await,
        ApiOperation::ShowNode => nodes::show(call).await,
        ApiOperation::UpdateNode => nodes::update(call).await,
        ApiOperation::DeleteNode => nodes::delete(call).await,
        ApiOperation::SetMaintenance => maintenance::set(call).await,
        ApiOperation::ClearMaintenance => maintenance::clear(call).await,
        ApiOperation::ListEntries => maintenance::list(call).await,
        ApiOperation::AddEntry => maintenance::add(call).await,
        ApiOperation::ShowEntry => maintenance::show(call).await,
        ApiOperation::ReleaseEntry => maintenance::release(call).await,
        ApiOperation::ListHistory => history::list(call).await,
        ApiOperation::ShowHistoryRecord => history::show(call).await,
        ApiOperation::ShowStates => nodes::states(call).await,
        ApiOperation::ChangeState => nodes::refuse_state_change(call).await,
        ApiOperation::ListDrivers => drivers::list(call),
        ApiOperation::ShowDriver => drivers::show(call),
    }
}
