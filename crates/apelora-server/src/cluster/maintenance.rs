//! Handlers for listing the entries of all nodes, and for checking permission to release entries.

use std::collections::HashSet;

use apelora_api::{EntryFilter, MaintainedNode, NodeEntry, NodeEntryPage};
use apelora_maintenance::entry_types;
use apelora_store::EntryNode;
use axum::extract::Path;
use http::{Method, StatusCode};

use super::extractors::AllowedRequest;
use super::routes::ALL_ENTRIES;
use crate::Microversion;
use crate::app::{App, EntrySelection, RequestContext, VisibleEntry};
use crate::args::{Args, PAGE_MAX};
use crate::authorise::VisibleNodes;
use crate::baremetal::entry_to_response;
use crate::baremetal_route::Ident;
use crate::durability::confirm_existing;
use crate::error::ApiError;
use crate::maintenance_version::TypedVersion;
use crate::request::AuthenticatedRequest;
use crate::response::{Success, json_text};

const ENTRIES: &str = "/apelora/v1/maintenance";

const NO_QUORUM: &str = "The database on this host has no quorum, so these holds may be outdated.";

/// Lists the active maintenance entries of all nodes that the caller may see.
#[utoipa::path(
    get,
    path = ENTRIES,
    operation_id = "ListAllEntries",
    params(
        ("stale" = Option<String>, Query, description = "`true`: only entries whose project is neither owner nor lessee of the node any more"),
        ("planned" = Option<String>, Query, description = "`true`: windows that have not started, the earliest first, instead of active entries"),
        ("overdue" = Option<String>, Query, description = "`true`: only entries whose `extra.until` has passed"),
        ("type" = Option<String>, Query, description = "Only entries of this type"),
        ("reference" = Option<String>, Query, description = "Only entries with exactly this reference"),
        ("author" = Option<String>, Query, description = "Only entries whose author has this id or name"),
        ("text" = Option<String>, Query, description = "Only entries whose reason, reference or node name contains this text, in any letter case"),
        ("before" = Option<String>, Query, description = "Only entries asserted before this time: ISO 8601 with a zone"),
        ("since" = Option<String>, Query, description = "Only entries asserted at or after this time: ISO 8601 with a zone"),
        ("confirmed" = Option<String>, Query, description = "`true`: a 503 unless most hosts of the replicated database have these entries, and their releases, on disk"),
        ("limit" = Option<String>, Query, description = "Entries on a page, 1 to 1000"),
        ("marker" = Option<String>, Query, description = "The uuid of the last entry of the page before"),
    ),
    responses((status = 200, description = "A page of entries", body = NodeEntryPage))
)]
pub(super) async fn list(call: AllowedRequest) -> Result<Success, ApiError> {
    let page = read_page(&call.app, &call, call.access.visible_nodes.clone(), None, PAGE_MAX).await?;
    if call.request.query().bool("confirmed")? == Some(true) {
        if !call.app.has_majority() {
            return Err(ApiError::resource(StatusCode::SERVICE_UNAVAILABLE, NO_QUORUM));
        }
        confirm_existing(&call.app, "The holds were read").await?;
    }
    let mut success = Success::json(json_text(&page)?);
    success.warning = (!call.app.has_majority()).then_some(NO_QUORUM);
    Ok(success)
}

/// Answers like [`list`] for the user of a web page, but with up to `limit` entries and without the detour through JSON.
///
/// With `nodes`, it returns only the entries of the nodes that have these UUIDs.
pub(crate) async fn list_for_page(
    app: &App,
    page: &AuthenticatedRequest,
    filter: &EntryFilter,
    nodes: Option<HashSet<String>>,
    limit: u32,
) -> Result<NodeEntryPage, ApiError> {
    let query = form_urlencoded::Serializer::new(String::new()).extend_pairs(filter.pairs()).finish();
    let call = page.internal_request(Method::GET, &format!("{ENTRIES}?{query}"), None)?;
    let visible_nodes = ALL_ENTRIES.authorise(&call.caller)?;
    let last_known = app.last_known().await;
    read_page(last_known.as_ref().unwrap_or(app), &call, visible_nodes, nodes, limit).await
}

async fn read_page(
    app: &App,
    call: &AuthenticatedRequest,
    visible_nodes: VisibleNodes,
    nodes: Option<HashSet<String>>,
    limit_max: u32,
) -> Result<NodeEntryPage, ApiError> {
    let args = call.request.query();
    args.deny_unknown(&[
        "confirmed",
        "limit",
        "marker",
        "stale",
        "planned",
        "overdue",
        "type",
        "reference",
        "author",
        "text",
        "before",
        "since",
    ])?;
    let version = TypedVersion::of(&call.request)?;
    let selection = EntrySelection { nodes, ..parse_selection(&args)? };
    let marker = args.uuid("marker")?;
    let limit = args.limit(limit_max)?;
    let page = app.entries_of_all_nodes(&call.caller, visible_nodes, &selection, marker, limit).await?;
    let last = page.entries.last().filter(|_| page.has_more);
    let next = last.map(|last| args.next_page_url(&call.base, ENTRIES, last.redacted.entry.uuid));
    let maintenance =
        page.entries.into_iter().map(|placed| to_response(&call.base, placed, version)).collect();
    Ok(NodeEntryPage { maintenance, next })
}

fn parse_selection(args: &Args) -> Result<EntrySelection, ApiError> {
    // An empty filter is most likely an unset variable. It must not select entries that are then released.
    let text = |name: &str| match args.text(name)?.map(str::trim) {
        Some("") => {
            Err(ApiError::bad_request(format!("The filter {name} is empty. Give a value, or leave it out")))
        }
        value => Ok(value.map(str::to_owned)),
    };
    let entry_type = text("type")?;
    if let Some(name) = entry_type.as_deref().filter(|name| entry_types::find(name).is_none()) {
        let known: Vec<_> = entry_types::TYPES.iter().map(|known| known.name).collect();
        return Err(ApiError::bad_request(format!(
            "Unknown maintenance type '{name}'. Known types are: {}",
            known.join(", ")
        )));
    }
    Ok(EntrySelection {
        stale: args.bool("stale")?.unwrap_or(false),
        planned: args.bool("planned")?.unwrap_or(false),
        overdue: args.bool("overdue")?.unwrap_or(false),
        entry_type,
        reference: text("reference")?,
        author: text("author")?,
        text: text("text")?.map(|text| text.to_lowercase()),
        before: args.zoned_time("before")?,
        since: args.zoned_time("since")?,
        nodes: None,
    })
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

fn to_response(base: &str, placed: VisibleEntry, version: TypedVersion) -> NodeEntry {
    let VisibleEntry { node, redacted, stale, releasable } = placed;
    let entry = entry_to_response(base, &node.uuid, redacted, version);
    let EntryNode { uuid, name, owner, lessee } = node;
    NodeEntry { node: MaintainedNode { uuid, name, owner, lessee }, entry, stale, releasable }
}
