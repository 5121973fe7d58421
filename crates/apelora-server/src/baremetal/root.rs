//! Handlers for the version discovery documents at `/` and `/v1`.
//!
//! Source: tests/data/ironic/README.md section 1.7.

use serde_json::{Value, json};

use super::routed_request::RoutedRequest;
use crate::Microversion;
use crate::error::ApiError;
use crate::response::{Success, json_text};

/// The resources that later versions added to `/v1`, each with the first version that lists it.
const LATER_RESOURCES: [(&str, u16); 12] = [
    ("portgroups", 23),
    ("volume", 32),
    ("lookup", 22),
    ("heartbeat", 22),
    ("conductors", 49),
    ("allocations", 52),
    ("events", 54),
    ("deploy_templates", 55),
    ("shards", 82),
    ("runbooks", 92),
    ("inspection_rules", 96),
    ("continue_inspection", 84),
];

/// Returns the root document at `/`.
pub(super) fn root(call: &RoutedRequest<'_>) -> Result<Success, ApiError> {
    let version = version_entry(call);
    let document = json!({
        "name": "OpenStack Ironic API",
        "description": "Ironic is an OpenStack project which enables the provision and management of baremetal \
                        machines.",
        "default_version": version,
        "versions": [version],
    });
    json_text(&document).map(Success::json)
}

/// Returns the version document at `/v1`.
pub(super) fn version(call: &RoutedRequest<'_>) -> Result<Success, ApiError> {
    call.request.query().deny_unknown(&[]).map_err(|_| ApiError::resource_not_found())?;
    let mut document = json!({
        "id": "v1",
        "links": [
            {"href": format!("{}/v1/", call.base), "rel": "self"},
            {
                "href": "https://docs.openstack.org//ironic/latest/contributor//webapi.html",
                "rel": "describedby",
                "type": "text/html",
            },
        ],
        "media_types": {"base": "application/json", "type": "application/vnd.openstack.ironic.v1+json"},
        "chassis": call.links("chassis/"),
        "nodes": call.links("nodes/"),
        "ports": call.links("ports/"),
        "drivers": call.links("drivers/"),
        "version": version_entry(call),
    });
    for (name, since) in LATER_RESOURCES {
        if call.cx.version >= Microversion::new(since) {
            document[name] = call.links(&format!("{name}/"));
        }
    }
    json_text(&document).map(Success::json)
}

fn version_entry(call: &RoutedRequest<'_>) -> Value {
    json!({
        "id": "v1",
        "links": [{"href": format!("{}/v1/", call.base), "rel": "self"}],
        "status": "CURRENT",
        "min_version": Microversion::MIN.to_string(),
        "version": call.max.to_string(),
    })
}
