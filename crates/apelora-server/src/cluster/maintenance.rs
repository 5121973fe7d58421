//! Handlers for listing the entries of all nodes, and for checking permission to release entries.

use apelora_api::{MaintainedNode, NodeEntry, NodeEntryPage};
use apelora_store::EntryNode;
use axum::extract::Path;
use http::StatusCode;

use super::extractors::{AllowedRequest, Json};
use crate::Microversion;
use crate::app::{RequestContext, VisibleEntry};
use crate::args::PAGE_MAX;
use crate::baremetal::entry_to_response;
use crate::baremetal_route::Ident;
use crate::error::ApiError;
use crate::response::Success;

const ENTRIES: &str = "/apelora/v1/maintenance";

/// Lists the active maintenance entries of all nodes that the caller may see.
#[utoipa::path(
    get,
    path = ENTRIES,
    operation_id = "ListAllEntries",
    params(
        ("stale" = Option<String>, Query, description = "`true`: only entries whose project is neither owner nor lessee of the node any more"),
        ("limit" = Option<String>, Query, description = "Entries on a page, 1 to 1000"),
        ("marker" = Option<String>, Query, description = "The uuid of the last entry of the page before"),
    ),
    responses((status = 200, description = "A page of entries", body = NodeEntryPage))
)]
pub(super) async fn list(call: AllowedRequest) -> Result<Json<NodeEntryPage>, ApiError> {
    let args = call.request.query();
    args.deny_unknown(&["limit", "marker", "stale"])?;
    let stale = args.bool("stale")?.unwrap_or(false);
    let marker = args.uuid("marker")?;
    let limit = args.limit(PAGE_MAX)?;
    let nodes = call.access.visible_nodes.clone();
    let page = call.app.entries_of_all_nodes(&call.caller, nodes, stale, marker, limit).await?;
    let next = page.entries.last().filter(|_| page.has_more).map(|last| {
        let stale = if stale { "stale=true&" } else { "" };
        format!("{}{ENTRIES}?{stale}limit={limit}&marker={}", call.base, last.redacted.entry.uuid)
    });
    let maintenance = page.entries.into_iter().map(|placed| to_response(&call.base, placed)).collect();
    Ok(Json(NodeEntryPage { maintenance, next }))
}

/// Checks whether the caller may release all maintenance entries of a node.
///
/// A proxy in front of Ironic calls this before it lets Ironic delete the node or clear its flag.
#[utoipa::path(
    get,
    path = "/apelora/v1/nodes/{node_ident}/release-check",
    operation_id = "CheckRelease",
    responses((status = 204, description = "The caller may release them, or there are none"))
)]
pub(super) async fn check_release(
    Path(node): Path<String>,
    call: AllowedRequest,
) -> Result<Success, ApiError> {
    call.request.query().deny_unknown(&[])?;
    // Use a microversion in which nodes can be addressed by name.
    let cx = RequestContext { caller: &call.caller, rule: call.access.rule, version: Microversion::MAX };
    call.app.check_release(cx, &Ident { text: node, json_suffix: false }).await?;
    Ok(Success::empty(StatusCode::NO_CONTENT))
}

fn to_response(base: &str, placed: VisibleEntry) -> NodeEntry {
    let VisibleEntry { node, redacted, stale, releasable } = placed;
    let entry = entry_to_response(base, &node.uuid, redacted);
    let EntryNode { uuid, name, owner, lessee } = node;
    NodeEntry { node: MaintainedNode { uuid, name, owner, lessee }, entry, stale, releasable }
}
