//! The handlers of the pages. Each one requests JSON from the API and renders it.

use std::sync::{Arc, OnceLock};

use apelora_api::{
    AuditRow, AuditTrail, MaintenanceEntries, MaintenanceEntry, MemberDetail, Members, PastStates, Status,
};
use apelora_maintenance::entry_types;
use apelora_pages::{
    AuditFilter, FailedServer, FlashMessage, Form, FormAction, HoldPermissions, InstanceFilter, Node,
    NodeHistory, NodeList, NodesQuery, Section, ServerPage, ServerPermissions, ServersPage, TimelineSpan,
    Viewer,
};
use apelora_store::NodeFilter;
use axum::Router;
use axum::extract::{FromRequestParts, Request};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use http::request::Parts;
use http::{Extensions, Method, StatusCode};
use hyper::service::Service as _;
use hyper_util::service::TowerToHyperService;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;
use serde_json::Value;
use time::PrimitiveDateTime;
use tokio::time::timeout;
use tracing::error;

use super::batch::BatchResult;
use super::forms::FormResult;
use super::submissions::Submissions;
use super::{add_holds, forms, holds, incidents, node_search, settings, viewer};
use crate::app::{App, PermittedChanges};
use crate::authorise::{self, authorise};
use crate::cluster::SharedSnapshot;
use crate::error::ApiError;
use crate::request::AuthenticatedRequest;
use crate::request_pipeline::{self, Api};
use crate::response::Success;
use crate::simulation::Simulation;

/// The path of the start page.
pub(super) const START_PAGE: &str = "/ui/";

pub(super) const STATUS_URL: &str = "/apelora/v1/status";
const INSTANCES_URL: &str = "/apelora/v1/instances";
/// The API URL for the servers' state history of the last 24 hours.
const STATES_URL: &str = "/apelora/v1/member-states";

/// Maximum number of nodes to which one form submission can add a hold.
const SELECTED_NODES_MAX: usize = 100;

/// The state shared by all page handlers.
#[derive(Clone)]
pub(super) struct Pages {
    pub(super) app: Arc<App>,
    pub(super) simulation: Option<Arc<dyn Simulation>>,
    /// The results of the latest forms that change one object.
    pub(super) forms: Arc<Submissions<FormResult>>,
    /// The results of the latest forms that change many nodes.
    pub(super) batches: Arc<Submissions<BatchResult>>,
    /// The OpenAPI document.
    document: Arc<Value>,
    /// The routes of the API.
    apis: TowerToHyperService<Router>,
}

/// Returns the routes of the pages. They need an [`AuthenticatedRequest`].
pub(super) fn routes(api: &Api, apis: Router, document: &[u8]) -> Router {
    let pages = Pages {
        app: Arc::clone(&api.app),
        simulation: api.simulation.clone(),
        forms: Arc::default(),
        batches: Arc::default(),
        document: Arc::new(serde_json::from_slice(document).unwrap_or_default()),
        apis: TowerToHyperService::new(apis),
    };
    Router::new()
        .route("/ui/", get(servers).post(forms::servers))
        .route("/ui/servers/{server}", get(server).post(forms::server))
        .route("/ui/instances", get(instances))
        .route("/ui/capacity", get(capacity))
        .route("/ui/incidents", get(incidents::list))
        .route("/ui/incidents/{incident}", get(incidents::show))
        .route("/ui/availability", get(incidents::availability))
        .route("/ui/holds", get(holds::list))
        .route("/ui/holds/release", get(holds::preview).post(holds::release))
        .route("/ui/holds/add", get(add_holds::show).post(add_holds::add))
        .route("/ui/nodes", get(nodes))
        .route("/ui/nodes/{node}", get(node).post(forms::node))
        .route("/ui/audit", get(audit))
        .route("/ui/settings", get(settings::show).post(settings::change))
        .route("/ui/export/audit", get(export))
        .route("/ui/export/availability", get(export))
        .route("/ui/export/incidents/{incident}", get(export))
        .route("/ui/api", get(api_reference))
        .route("/ui", get(async || Success::see_other(START_PAGE)))
        .route("/ui/{*path}", get(async || ApiError::not_found("This page does not exist.")))
        .layer(from_fn_with_state(pages.clone(), show_errors))
        .with_state(pages)
}

/// A request for a page.
pub(super) struct PageRequest {
    pub(super) pages: Pages,
    pub(super) request: Arc<AuthenticatedRequest>,
    /// The message to show about the result of the user's last action.
    pub(super) notice: Option<FlashMessage>,
    /// The refused form, which the page shows again.
    pub(super) form: Form,
    /// The warning of the API about a change that this request has made.
    pub(super) warning: OnceLock<&'static str>,
    /// The snapshot that all parts of the page show. `None` while a form makes its changes.
    pub(super) snapshot: Option<SharedSnapshot>,
}

impl FromRequestParts<Pages> for PageRequest {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, pages: &Pages) -> Result<Self, ApiError> {
        let request: Arc<AuthenticatedRequest> =
            parts.extensions.get().cloned().ok_or_else(ApiError::internal)?;
        let query = Form::parse(request.request.uri.query().unwrap_or_default().as_bytes());
        let notice = FormAction::parse(query.get("done")).map(FlashMessage::success);
        let snapshot = parts.method.is_safe().then(SharedSnapshot::default);
        Ok(Self {
            pages: pages.clone(),
            request,
            notice,
            form: Form::default(),
            warning: OnceLock::new(),
            snapshot,
        })
    }
}

impl PageRequest {
    /// Fetches JSON from the API on behalf of the page's user.
    pub(super) async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, ApiError> {
        self.parse_response(self.call(Method::GET, path, None).await?)
    }

    /// Fetches a node list from the API, narrowed down by `filters`.
    pub(super) async fn get_nodes(&self, path: &str, filters: &[NodeFilter]) -> Result<NodeList, ApiError> {
        let mut internal = self.request.internal_request(Method::GET, path, None)?;
        internal.request.node_filters = filters.to_vec();
        self.parse_response(self.send(internal).await?)
    }

    /// Calls the API on behalf of the page's user.
    pub(super) async fn call(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Success, ApiError> {
        self.send(self.request.internal_request(method, path, body)?).await
    }

    async fn send(&self, request: AuthenticatedRequest) -> Result<Success, ApiError> {
        let mut extensions = Extensions::new();
        extensions.insert(self.snapshot.clone().unwrap_or_default());
        let Ok(response) = self.pages.apis.call(Arc::new(request).into_http(extensions)).await;
        let outcome = request_pipeline::take_outcome(response);
        let error = match outcome {
            Ok(success) => {
                if let Some(warning) = success.warning {
                    self.warning.get_or_init(|| warning);
                }
                return success.buffered().await;
            }
            Err(error) => error,
        };
        self.pages.app.audit_refusal(&error).await;
        Err(error)
    }

    /// Parses a response of the API.
    pub(super) fn parse_response<T: DeserializeOwned>(&self, response: Success) -> Result<T, ApiError> {
        serde_json::from_slice(&response.into_body()).map_err(|error| {
            error!(page = self.path(), why = %error, "a page cannot read a response of the API");
            ApiError::internal()
        })
    }

    /// Returns which hold types the user may add to the node, and which holds they may release.
    async fn hold_changes(&self, node_uuid: &str) -> Result<HoldPermissions, ApiError> {
        let permitted = self.pages.app.permitted_changes(&self.request.caller, node_uuid).await?;
        let PermittedChanges { add, release } = permitted;
        Ok(HoldPermissions { add, release: release.iter().map(ToString::to_string).collect() })
    }

    /// Returns the names and UUIDs of the nodes listed in the page's URL.
    pub(super) fn selected_nodes(&self) -> Result<Vec<String>, ApiError> {
        let query = Form::parse(self.query().as_bytes());
        let nodes: Vec<_> =
            query.get_all("node").filter(|node| !node.is_empty()).map(str::to_owned).collect();
        if nodes.len() > SELECTED_NODES_MAX {
            return Err(ApiError::bad_request(format!("Choose at most {SELECTED_NODES_MAX} nodes at once.")));
        }
        Ok(nodes)
    }

    pub(super) fn now(&self) -> PrimitiveDateTime {
        self.pages.app.now()
    }

    pub(super) fn path(&self) -> &str {
        self.request.request.uri.path()
    }

    pub(super) fn query(&self) -> &str {
        self.request.request.uri.query().unwrap_or_default()
    }

    /// Returns the last segment of the path, still percent-encoded.
    pub(super) fn last_segment(&self) -> &str {
        self.path().rsplit('/').next().unwrap_or_default()
    }

    /// Returns the page's user, without the verdict.
    pub(super) fn plain_viewer(&self) -> Viewer {
        let viewer = viewer::for_caller(&self.pages.app, &self.request.caller);
        let warned =
            self.warning.get().map(|warning| FlashMessage::with_warning(self.notice.as_ref(), warning));
        Viewer { notice: warned.or_else(|| self.notice.clone()), form: self.form.clone(), ..viewer }
    }

    pub(super) async fn viewer(&self) -> Viewer {
        viewer::with_verdict(&self.pages.app, &self.snapshot.clone().unwrap_or_default(), self.plain_viewer())
            .await
    }
}

/// Shows the Servers page at `/ui/`, or without a cluster the holds. Users without access are redirected to their first page.
pub(super) async fn servers(page: PageRequest) -> Result<Success, ApiError> {
    let viewer = page.plain_viewer();
    if let Some(first) = viewer.sections.first().filter(|first| **first != Section::Servers) {
        return Ok(Success::see_other(first.url()));
    }
    let status: Status = page.get(STATUS_URL).await?;
    let viewer = viewer.with_verdict(Some(&status));
    match viewer.sections.first().filter(|_| !status.has_cluster() && page.pages.simulation.is_none()) {
        Some(Section::Holds) => return holds::list(page).await,
        Some(first) => return Ok(Success::see_other(first.url())),
        None => {}
    }
    let members: Members = page.get("/apelora/v1/members").await?;
    let mut failures = Vec::new();
    for name in apelora_pages::failures(&status, &members) {
        let name = utf8_percent_encode(name, NON_ALPHANUMERIC);
        match page.get::<MemberDetail>(&format!("/apelora/v1/members/{name}")).await {
            Ok(detail) => {
                let may_lock = match &detail.member.node_uuid {
                    Some(node) => page.hold_changes(node).await?.add.contains(&entry_types::POWER_LOCK),
                    None => false,
                };
                failures.push(FailedServer { detail, may_lock });
            }
            // It was removed since the list was read.
            Err(error) if error.status() == StatusCode::NOT_FOUND => {}
            Err(error) => return Err(error),
        }
    }
    let past: PastStates = page.get(STATES_URL).await?;
    let simulated = page.pages.simulation.as_ref().map(|cluster| cluster.servers()).unwrap_or_default();
    let latest =
        if viewer.sections.contains(&Section::Audit) { recent_events(&page).await? } else { Vec::new() };
    let open = if failures.is_empty() { Vec::new() } else { page.optional_incidents("open=true").await };
    let content = ServersPage {
        incidents: &open,
        status: &status,
        members: &members,
        failures: &failures,
        past_states: &past.states,
        span: TimelineSpan::parse(page.query()),
        audit_rows: &latest,
        simulated: &simulated,
    };
    Ok(Success::html(apelora_pages::servers(&viewer, &content)))
}

/// Reads as many of the latest audit rows as the Servers page needs.
async fn recent_events(page: &PageRequest) -> Result<Vec<AuditRow>, ApiError> {
    let mut rows = Vec::new();
    while let Some(url) = apelora_pages::recent_events_url(&rows) {
        let older: AuditTrail = page.get(&url).await?;
        rows.extend(older.audit);
        if older.next.is_none() {
            break;
        }
    }
    Ok(rows)
}

pub(super) async fn server(page: PageRequest) -> Result<Success, ApiError> {
    let detail: MemberDetail = page.get(&format!("/apelora/v1/members/{}", page.last_segment())).await?;
    let name = utf8_percent_encode(&detail.member.name, NON_ALPHANUMERIC);
    let past: PastStates = page.get(&format!("{STATES_URL}?member={name}")).await?;
    let is_allowed = |rule| authorise(&page.request.caller, rule, None).is_ok();
    let changes = ServerPermissions {
        confirm_off: is_allowed(authorise::MEMBER_CONFIRM_OFF),
        trust: is_allowed(authorise::MEMBER_TRUST),
        end_boot: is_allowed(authorise::MEMBER_END_BOOT),
        dismiss: is_allowed(authorise::MEMBER_DISMISS),
        holds: match &detail.member.node_uuid {
            Some(node) => page.hold_changes(node).await?,
            None => HoldPermissions::default(),
        },
    };
    let holds = match &detail.member.node_uuid {
        Some(node) => match page.get::<MaintenanceEntries>(&format!("/v1/nodes/{node}/maintenance")).await {
            Ok(entries) => entries.maintenance,
            // The user may not see the node, or this server is pinned to an API without entries.
            Err(error) if error.status().is_client_error() => Vec::new(),
            Err(error) => return Err(error),
        },
        None => Vec::new(),
    };
    let status: Status = page.get(STATUS_URL).await?;
    let instances = page.get(&format!("{INSTANCES_URL}?member={name}")).await?;
    let incidents = page.optional_incidents(&format!("member={name}&limit=3")).await;
    let content = ServerPage {
        incidents: &incidents,
        status: &status,
        detail: &detail,
        instances: &instances,
        holds: &holds,
        past_states: &past.states,
        span: TimelineSpan::parse(page.query()),
    };
    Ok(Success::html(apelora_pages::server(
        &page.plain_viewer().with_verdict(Some(&status)),
        &content,
        &changes,
    )))
}

async fn instances(page: PageRequest) -> Result<Success, ApiError> {
    let status: Status = page.get(STATUS_URL).await?;
    let all = page.get(INSTANCES_URL).await?;
    let viewer = page.plain_viewer().with_verdict(Some(&status));
    Ok(Success::html(apelora_pages::instances(&viewer, &status, &all, &InstanceFilter::parse(page.query()))))
}

async fn capacity(page: PageRequest) -> Result<Success, ApiError> {
    let capacity = page.get("/apelora/v1/capacity").await?;
    Ok(Success::html(apelora_pages::capacity(&page.viewer().await, &capacity, page.query())))
}

async fn nodes(page: PageRequest) -> Result<Success, ApiError> {
    let mut filter = NodesQuery::parse(page.query());
    let found = node_search::find(&page, &mut filter).await?;
    let may_add = |node: &Node| page.may_add_hold(&node.uuid, node.owner.clone(), node.lessee.clone());
    let viewer = page.viewer().await;
    let planned = if viewer.sections.contains(&Section::Holds) {
        page.planned_windows(&found).await?
    } else {
        Vec::new()
    };
    Ok(Success::html(apelora_pages::nodes(&viewer, &found, &planned, &filter, may_add)))
}

pub(super) async fn node(page: PageRequest) -> Result<Success, ApiError> {
    let address = format!("/v1/nodes/{}", page.last_segment());
    let node: Node = page.get(&address).await?;
    let changes = page.hold_changes(&node.uuid).await?;
    let entries = page.holds_and_windows(&node.uuid).await?;
    let history = match page.get(&format!("{address}/history?detail=true&sort_dir=desc&limit=50")).await {
        Ok(history) => Some(with_references(&page, &node.uuid, history, &entries).await),
        Err(error) if error.status() == StatusCode::FORBIDDEN => None,
        Err(error) => return Err(error),
    };
    Ok(Success::html(apelora_pages::node(&page.viewer().await, &node, &entries, &changes, history.as_ref())))
}

/// Completes a node's history. The references of ended holds need the audit trail, and are left out without it.
async fn with_references(
    page: &PageRequest,
    node_uuid: &str,
    history: NodeHistory,
    entries: &[MaintenanceEntry],
) -> NodeHistory {
    let may_read = authorise(&page.request.caller, authorise::AUDIT_GET, None).is_ok();
    let mut rows = Vec::new();
    if may_read && history.has_ended_entries(entries) {
        let url = format!("/apelora/v1/audit?node={node_uuid}&sort_dir=desc&limit=200");
        if let Ok(Ok(trail)) = timeout(viewer::OPTIONAL_TIMEOUT, page.get::<AuditTrail>(&url)).await {
            rows = trail.audit;
        }
    }
    history.with_references(entries, &rows)
}

async fn audit(page: PageRequest) -> Result<Success, ApiError> {
    let filter = AuditFilter::parse(page.query());
    let trail = match filter.problem() {
        Some(problem) => Err(ApiError::bad_request(problem)),
        None => page.get(&filter.api_url()).await,
    };
    match trail {
        Ok(trail) => Ok(Success::html(apelora_pages::audit(&page.viewer().await, &trail, &filter))),
        Err(error) if error.status() == StatusCode::BAD_REQUEST => {
            let problem = error.text().unwrap_or_default();
            let form = apelora_pages::refused_audit_filter(&page.viewer().await, &filter, problem);
            Ok(Success::html(form).with_status(error.status()))
        }
        Err(error) => Err(error),
    }
}

/// Serves a response of the cluster API below `/ui/`, because browsers send the session cookie only there.
async fn export(page: PageRequest) -> Result<Success, ApiError> {
    let resource = page.path().trim_start_matches("/ui/export/");
    page.call(Method::GET, &format!("/apelora/v1/{resource}?{}", page.query()), None).await
}

async fn api_reference(page: PageRequest) -> Success {
    Success::html(apelora_pages::api_reference(&page.viewer().await, &page.pages.document))
}

/// Middleware that renders an error as an HTML page and keeps its HTTP status.
async fn show_errors(page: PageRequest, request: Request, next: Next) -> Response {
    let error = match request_pipeline::take_outcome(next.run(request).await) {
        Ok(success) => return success.into_response(),
        Err(error) => error,
    };
    let status = error.status();
    let text = error.text().unwrap_or(error_advice(status));
    Success::html(apelora_pages::message(&page.viewer().await, title(status), text))
        .with_status(status)
        .into_response()
}

/// The first sentence of an error page.
pub(super) const fn title(status: StatusCode) -> &'static str {
    match status {
        StatusCode::BAD_REQUEST => "The address is not valid.",
        StatusCode::UNAUTHORIZED => "You are not logged in.",
        StatusCode::FORBIDDEN => "You may not see this.",
        StatusCode::NOT_FOUND => "There is nothing here.",
        StatusCode::METHOD_NOT_ALLOWED => "This page has no form.",
        StatusCode::SERVICE_UNAVAILABLE => "The service cannot answer at the moment. Please retry.",
        _ => "The page cannot be shown.",
    }
}

/// Returns generic advice for an error that has no message.
pub(super) const fn error_advice(status: StatusCode) -> &'static str {
    match status {
        StatusCode::UNAUTHORIZED => "Reload the page and enter your user name and password.",
        StatusCode::FORBIDDEN => {
            "Open the pages at the server's own address. Without authentication, that is `localhost` or an IP address, \
             for example `http://127.0.0.1:6385/ui/`."
        }
        StatusCode::METHOD_NOT_ALLOWED => "Open it again.",
        _ => "The server's log says more.",
    }
}
