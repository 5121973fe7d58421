//! The input that all handlers of the Bare Metal API get.

use serde_json::{Value, json};

use crate::Microversion;
use crate::app::{App, RequestContext};
use crate::baremetal_route::{Ident, Route};
use crate::error::ApiError;
use crate::node::render::RenderContext;
use crate::request::BufferedRequest;

/// A request with its route, caller and version: the input of a handler.
#[derive(Debug)]
pub(super) struct RoutedRequest<'a> {
    pub(super) app: &'a App,
    pub(super) cx: RequestContext<'a>,
    pub(super) request: &'a BufferedRequest,
    pub(super) route: &'a Route,
    /// The base URL that the client used, such as `http://host:port`.
    pub(super) base: &'a str,
    /// The highest version that this service supports.
    pub(super) max: Microversion,
}

impl RoutedRequest<'_> {
    /// Returns the settings for rendering nodes.
    pub(super) fn render_context(&self) -> RenderContext<'_> {
        RenderContext {
            version: self.cx.version,
            base: self.base,
            host: self.app.host(),
            show_own_reservation: false,
            caller: self.cx.caller,
        }
    }

    /// Returns the two links to a resource, with and without `/v1`.
    pub(super) fn links(&self, path: &str) -> Value {
        json!([
            {"href": format!("{}/v1/{path}", self.base), "rel": "self"},
            {"href": format!("{}/{path}", self.base), "rel": "bookmark"},
        ])
    }

    /// Returns the node's UUID or name from the request path.
    pub(super) fn ident(&self) -> Result<&Ident, ApiError> {
        match self.route {
            Route::Node(ident)
            | Route::Maintenance(ident)
            | Route::MaintenanceEntry(ident, _)
            | Route::History(ident)
            | Route::HistoryRecord(ident, _)
            | Route::States(ident)
            | Route::StateChange(ident, _)
            | Route::NodeSubresource(ident, _)
            | Route::TooDeep(ident)
            | Route::UnknownSubresource(ident) => Ok(ident),
            _ => Err(ApiError::resource_not_found()),
        }
    }

    /// Returns the last path parameter, such as an entry's UUID or a driver's name.
    ///
    /// Returns an empty string if the path has no parameter apart from the node's name or UUID.
    pub(super) fn last_parameter(&self) -> &str {
        match self.route {
            Route::MaintenanceEntry(_, last_parameter)
            | Route::HistoryRecord(_, last_parameter)
            | Route::StateChange(_, last_parameter)
            | Route::NodeSubresource(_, last_parameter)
            | Route::Driver(last_parameter) => last_parameter,
            _ => "",
        }
    }
}
