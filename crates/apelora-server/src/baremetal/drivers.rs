//! Handlers for hardware types. Source: tests/data/ironic/README.md section 6.

use serde_json::{Value, json};

use super::routed_request::RoutedRequest;
use crate::Microversion;
use crate::authorise::authorise;
use crate::error::ApiError;
use crate::node::drivers::{self, DRIVERS, Driver};
use crate::response::{Success, json_text};

/// The first version with the field `type` and the argument `detail`.
const KIND_SINCE: Microversion = Microversion::new(30);
/// The first version with links to a driver's properties.
const PROPERTIES_SINCE: Microversion = Microversion::new(14);

/// Handles `GET /v1/drivers`.
pub(super) fn list(call: &RoutedRequest<'_>) -> Result<Success, ApiError> {
    authorise(call.cx.caller, call.cx.rule, None)?;
    let args = call.request.query();
    args.deny_unknown(&["detail", "type"])?;
    let kind = args.text("type")?;
    let detail = args.bool("detail")?;
    if (kind.is_some() || detail.is_some()) && call.cx.version < KIND_SINCE {
        return Err(ApiError::needs_version(KIND_SINCE));
    }
    let detail = detail.unwrap_or(false);
    let drivers: Vec<_> = match kind {
        None | Some("dynamic") => DRIVERS.iter().map(|d| document(call, d, detail)).collect(),
        Some("classic") => Vec::new(),
        Some(_) => {
            return Err(ApiError::bad_request(
                "\"type\" filter must be one of \"classic\" or \"dynamic\", if specified.",
            ));
        }
    };
    json_text(&json!({"drivers": drivers})).map(Success::json)
}

/// Handles `GET /v1/drivers/{name}`.
pub(super) fn show(call: &RoutedRequest<'_>) -> Result<Success, ApiError> {
    authorise(call.cx.caller, call.cx.rule, None)?;
    call.request.query().deny_unknown(&[])?;
    let name = call.last_parameter();
    let driver = drivers::find(name).ok_or_else(|| {
        ApiError::not_found(format!("Could not find the following driver(s) or hardware type(s): {name}."))
    })?;
    json_text(&document(call, driver, true)).map(Success::json)
}

fn document(call: &RoutedRequest<'_>, driver: &Driver, detail: bool) -> Value {
    let path = format!("drivers/{}", driver.name);
    let mut document = json!({"name": driver.name, "hosts": [call.app.host()], "links": call.links(&path)});
    if call.cx.version >= PROPERTIES_SINCE {
        document["properties"] = call.links(&format!("{path}/properties"));
    }
    if call.cx.version >= KIND_SINCE {
        document["type"] = json!("dynamic");
        if detail {
            for interface in driver.interfaces {
                let kind = interface.kind;
                document[format!("default_{kind}_interface")] = json!(interface.implementations.first());
                document[format!("enabled_{kind}_interfaces")] = json!(interface.implementations);
            }
        }
    }
    document
}
