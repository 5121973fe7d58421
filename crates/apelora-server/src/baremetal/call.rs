//! The input that all handlers of the Bare Metal API get.

use serde_json::{Value, json};

use crate::Microversion;
use crate::app::{App, Context};
use crate::error::ApiError;
use crate::node::render::RenderContext;
use crate::request::Request;
use crate::route::{Ident, Route};

/// The input of a handler.
#[derive(Debug)]
pub(super) struct Call<'a> {
    pub(super) app: &'a App,
    pub(super) cx: Context<'a>,
    pub(super) request: &'a Request,
    pub(super) route: &'a Route,
    /// `http://host:port`, as the client addressed the service.
    pub(super) base: &'a str,
    /// The highest version that this service supports.
    pub(super) max: Microversion,
}

impl Call<'_> {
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

    /// Returns the node ident in the path.
    pub(super) fn ident(&self) -> Result<&Ident, ApiError> {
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
    pub(super) fn tail(&self) -> &str {
        match self.route {
            Route::MaintenanceEntry(_, tail)
            | Route::HistoryRecord(_, tail)
            | Route::StateChange(_, tail)
            | Route::NodePart(_, tail)
            | Route::Driver(tail) => tail,
            _ => "",
        }
    }
}
