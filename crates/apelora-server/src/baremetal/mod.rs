//! The handlers of the Bare Metal API. Each one reads the request, calls one service and renders the response.

mod drivers;
mod history;
mod maintenance;
mod node_list;
mod nodes;
mod root;

use std::sync::Arc;

use axum::Extension;
use axum::extract::State;
use axum::response::{IntoResponse as _, Response};
use http::StatusCode;
use serde_json::{Value, json};

pub(crate) use maintenance::entry_to_response;

use crate::app::{App, Context};
use crate::endpoints::{self, ApiEndpoint, ApiOperation};
use crate::error::ApiError;
use crate::node::render::RenderContext;
use crate::request::{AuthenticatedRequest, Request};
use crate::response::Success;
use crate::route::{self, Ident, NoRoute, Route};
use crate::{Microversion, authorise, microversion};

/// The path template of the matched route. It is stored in the response's `http::Extensions`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RouteTemplate(pub(crate) &'static str);

/// The fallback handler. It routes a request by Ironic's rules for paths, methods and versions.
pub(crate) async fn dispatch(
    State(app): State<Arc<App>>,
    Extension(sent): Extension<Arc<AuthenticatedRequest>>,
) -> Response {
    let strip_json = microversion::strips_json_suffix(&sent.request.headers);
    let route = match route::parse(sent.request.uri.path(), strip_json) {
        Ok(route) => route,
        Err(NoRoute::Unknown) => return ApiError::no_route().into_response(),
        Err(NoRoute::NoResource) => return ApiError::no_resource().into_response(),
        Err(NoRoute::BadIdent(ident)) => {
            let description = format!("Expected UUID or name for node: {ident}");
            return ApiError::router(StatusCode::BAD_REQUEST, description).into_response();
        }
    };
    let outcome = answer(&app, &sent, &route).await;
    (Extension(RouteTemplate(endpoints::template(&route))), outcome).into_response()
}

async fn answer(app: &App, sent: &AuthenticatedRequest, route: &Route) -> Result<Success, ApiError> {
    let version = sent.versions.version_for(route, &sent.request.headers, sent.version)?;
    let endpoint = endpoints::find(route, &sent.request.method, version)?;
    if !matches!(route, Route::Root) && !sent.accept.json() {
        return Err(ApiError::NotAcceptable);
    }
    // Even a route that is always refused requires permission to see the node.
    let rule = endpoint.and_then(|endpoint| endpoint.rule).unwrap_or(authorise::NODE_GET);
    let cx = Context { caller: &sent.caller, rule, version };
    let call = Call { app, cx, request: &sent.request, route, base: &sent.base, max: sent.versions.max };
    call.answer(endpoint).await
}

/// The input of a handler.
#[derive(Debug)]
pub(crate) struct Call<'a> {
    pub(crate) app: &'a App,
    pub(crate) cx: Context<'a>,
    pub(crate) request: &'a Request,
    pub(crate) route: &'a Route,
    /// `http://host:port`, as the client addressed the service.
    pub(crate) base: &'a str,
    /// The highest version that this service supports.
    pub(crate) max: Microversion,
}

impl Call<'_> {
    /// Returns the settings for rendering nodes.
    fn render_context(&self) -> RenderContext<'_> {
        RenderContext {
            version: self.cx.version,
            base: self.base,
            host: self.app.host(),
            show_own_reservation: false,
            caller: self.cx.caller,
        }
    }

    /// Returns the two links to a resource, with and without `/v1`.
    fn links(&self, path: &str) -> Value {
        json!([
            {"href": format!("{}/v1/{path}", self.base), "rel": "self"},
            {"href": format!("{}/{path}", self.base), "rel": "bookmark"},
        ])
    }

    /// Returns the node ident in the path.
    fn ident(&self) -> Result<&Ident, ApiError> {
        match self.route {
            Route::Node(ident)
            | Route::Maintenance(ident)
            | Route::MaintenanceEntry(ident, _)
            | Route::History(ident)
            | Route::HistoryRecord(ident, _)
            | Route::States(ident)
            | Route::StateChange(ident, _)
            | Route::NodePart(ident, _)
            | Route::TooDeep(ident)
            | Route::NodeRest(ident) => Ok(ident),
            _ => Err(ApiError::no_resource()),
        }
    }

    /// Returns the path parameter that follows the node identifier, such as the UUID of an entry.
    fn tail(&self) -> &str {
        match self.route {
            Route::MaintenanceEntry(_, tail)
            | Route::HistoryRecord(_, tail)
            | Route::StateChange(_, tail)
            | Route::NodePart(_, tail)
            | Route::Driver(tail) => tail,
            _ => "",
        }
    }

    /// Runs the endpoint.
    pub(crate) async fn answer(&self, endpoint: Option<&ApiEndpoint>) -> Result<Success, ApiError> {
        let Some(endpoint) = endpoint else { return nodes::refuse(self).await };
        match endpoint.operation {
            ApiOperation::ShowRoot => root::root(self),
            ApiOperation::ShowVersion => root::version(self),
            ApiOperation::ListNodes => node_list::list(self).await,
            ApiOperation::ListNodesInDetail => node_list::list_in_detail(self).await,
            ApiOperation::CreateNode => nodes::create(self).await,
            ApiOperation::ShowNode => nodes::show(self).await,
            ApiOperation::UpdateNode => nodes::update(self).await,
            ApiOperation::DeleteNode => nodes::delete(self).await,
            ApiOperation::SetMaintenance => maintenance::set(self).await,
            ApiOperation::ClearMaintenance => maintenance::clear(self).await,
            ApiOperation::ListEntries => maintenance::list(self).await,
            ApiOperation::AddEntry => maintenance::add(self).await,
            ApiOperation::ShowEntry => maintenance::show(self).await,
            ApiOperation::ReleaseEntry => maintenance::release(self).await,
            ApiOperation::ListHistory => history::list(self).await,
            ApiOperation::ShowHistoryRecord => history::show(self).await,
            ApiOperation::ShowStates => nodes::states(self).await,
            ApiOperation::ChangeState => nodes::refuse_state(self).await,
            ApiOperation::ListDrivers => drivers::list(self),
            ApiOperation::ShowDriver => drivers::show(self),
        }
    }
}
