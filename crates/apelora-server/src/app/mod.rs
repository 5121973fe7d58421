//! The application layer: executes requests using the policy rules, the store and the maintenance planner.
//!
//! Its only HTTP-specific part is the errors that it returns.

mod all_entries;
mod flag_permission;
mod gate;
mod history;
mod maintenance;
mod member_nodes;
mod nodes;

use std::sync::Arc;
use std::time::Duration;

use apelora_maintenance::{NodeFacts, RefusedRequest, Stamp};
use apelora_status::document::SettingStatus;
use apelora_status::upkeep::Upkeep;
use apelora_store::{
    ChangeError, ChangedNode, Conflict, LockedRow, NodeChange, NodeColumn, NodeKey, NodeRow, Store,
    StoreError,
};
use tracing::error;

pub(crate) use all_entries::{EntrySelection, VisibleEntry};
pub(crate) use history::RedactedRecord;
pub(crate) use maintenance::{NodeEntries, PermittedChanges, RedactedEntry};
pub(crate) use member_nodes::binding_remedy;

use crate::auth::Caller;
use crate::authorise::{self, RequiredRules, RuleName};
use crate::baremetal_route::Ident;
use crate::config::{ClockAndIds, ServerConfig};
use crate::error::ApiError;
use crate::refusals::Repeats;
use crate::{Microversion, node_ident};

/// `Retry-After` while the database is unavailable, in seconds.
pub(crate) const RETRY_AFTER: u16 = 2;

/// The columns that policy and authority checks need.
const FACT_COLUMNS: [NodeColumn; 4] =
    [NodeColumn::Uuid, NodeColumn::Name, NodeColumn::Owner, NodeColumn::Lessee];

/// Implements the API's operations on top of the store.
#[derive(Debug, Clone)]
pub(crate) struct App {
    store: Store,
    clock_and_ids: ClockAndIds,
    host: String,
    settings: Vec<SettingStatus>,
    upkeep: Option<tokio::sync::watch::Receiver<Upkeep>>,
    /// How long audit rows are kept; `None` if for ever.
    audit_retention: Option<Duration>,
    /// Whether a new notification target may get its secrets over plain HTTP.
    pub(crate) plain_http: bool,
    /// See [`ServerConfig::confirmation_socket`].
    pub(crate) confirmation_socket: Option<std::path::PathBuf>,
    has_majority: bool,
    refusals: Arc<Repeats<RefusedRequest>>,
    history_turn: Arc<tokio::sync::Mutex<()>>,
    pub(crate) last_status: crate::cluster::LastStatus,
}

/// The caller of a request, the negotiated version and the policy rule of the endpoint.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RequestContext<'a> {
    pub(crate) caller: &'a Caller,
    pub(crate) rule: RuleName,
    pub(crate) version: Microversion,
}

impl App {
    pub(crate) fn new(store: Store, clock_and_ids: ClockAndIds, config: &ServerConfig) -> Self {
        Self {
            store,
            clock_and_ids,
            host: config.host.clone(),
            settings: config.settings.clone(),
            upkeep: config.upkeep.clone(),
            audit_retention: config.audit_retention,
            plain_http: config.plain_http,
            confirmation_socket: config.confirmation_socket.clone(),
            has_majority: true,
            refusals: Arc::default(),
            history_turn: Arc::default(),
            last_status: Default::default(),
        }
    }

    /// Waits until no other request reads the outages of all members. Several would take all processors, and much memory.
    pub(crate) async fn history_turn(&self) -> tokio::sync::MutexGuard<'_, ()> {
        self.history_turn.lock().await
    }

    pub(crate) const fn audit_retention(&self) -> Option<Duration> {
        self.audit_retention
    }

    /// Returns a read-only `App` with the last known data, if the database has lost quorum.
    pub(crate) async fn last_known(&self) -> Option<Self> {
        let store = self.store.last_known().await.ok()??;
        Some(Self { store, has_majority: false, ..self.clone() })
    }

    /// Whether the database has quorum. Without quorum, it rejects writes and its data may be stale.
    pub(crate) const fn has_majority(&self) -> bool {
        self.has_majority
    }

    pub(crate) fn store(&self) -> &Store {
        &self.store
    }

    pub(crate) fn refusals(&self) -> &Repeats<RefusedRequest> {
        &self.refusals
    }

    /// Returns the current time in UTC.
    pub(crate) fn now(&self) -> time::PrimitiveDateTime {
        self.clock_and_ids.now()
    }

    /// Returns the host name of this Apelora server.
    pub(crate) fn host(&self) -> &str {
        &self.host
    }

    pub(crate) fn upkeep(&self) -> Upkeep {
        self.upkeep.as_ref().map(|upkeep| upkeep.borrow().clone()).unwrap_or_default()
    }

    /// Returns the effective settings. They do not contain the values of secrets.
    pub(crate) fn settings(&self) -> &[SettingStatus] {
        &self.settings
    }

    /// Generates a UUID.
    pub(crate) fn new_id(&self) -> uuid::Uuid {
        self.clock_and_ids.new_id()
    }

    /// Generates the timestamp and the ids for one change.
    ///
    /// These are generated before the node is locked, so that a retried transaction writes identical rows.
    pub(crate) fn stamp(&self) -> Stamp {
        Stamp::new(self.new_id(), self.new_id(), self.now(), self.host.clone())
    }

    /// Reads columns of a node, after checking visibility and policy.
    pub(crate) async fn node(
        &self,
        cx: RequestContext<'_>,
        ident: &Ident,
        rules: impl Into<RequiredRules<'_>>,
        columns: &[NodeColumn],
    ) -> Result<NodeRow, ApiError> {
        let rules = rules.into();
        let mut all_columns = FACT_COLUMNS.to_vec();
        all_columns.extend_from_slice(columns);
        let mut found = self.look_up(&ident.text, cx.version, &all_columns).await?;
        let mut tried_ident = ident.text.clone();
        if found.is_none() && ident.json_suffix {
            tried_ident.push_str(".json");
            found = self.look_up(&tried_ident, cx.version, &all_columns).await?;
        }
        let Some(row) = found else { return Err(ApiError::node_not_found(&tried_ident)) };
        check_access(cx, &tried_ident, rules, &row.facts())?;
        Ok(row)
    }

    async fn look_up(
        &self,
        ident: &str,
        version: Microversion,
        columns: &[NodeColumn],
    ) -> Result<Option<NodeRow>, ApiError> {
        let Some(key) = key(ident, version)? else { return Ok(None) };
        self.store.node(&key, columns).await.map_err(store_error)
    }

    /// Locks a node's row, rechecks the caller's access, and applies the change that `decide` returns.
    async fn change(
        &self,
        cx: RequestContext<'_>,
        ident: &str,
        uuid: &str,
        rules: RequiredRules<'_>,
        stamp: &Stamp,
        mut decide: impl FnMut(&LockedRow) -> Result<NodeChange, ApiError> + Send,
    ) -> Result<ChangedNode, ApiError> {
        let key = NodeKey::Uuid(uuid.to_owned());
        let outcome = self
            .store
            .change_node(&key, stamp, |locked| {
                check_access(cx, ident, rules, &locked.node.node)?;
                decide(locked)
            })
            .await;
        outcome.map_err(|error| refused_change(error, ident, uuid))
    }
}

/// Checks the policy rules for a node. Callers who may not see the node get a 404.
fn check_access(
    cx: RequestContext<'_>,
    ident: &str,
    rules: RequiredRules<'_>,
    node: &NodeFacts,
) -> Result<(), ApiError> {
    authorise::authorise(cx.caller, authorise::NODE_GET, Some(node))
        .map_err(|_| ApiError::node_not_found(ident))?;
    rules.check(cx.caller, node)
}

/// Converts a node's UUID or name to a lookup key. `None` if `ident` cannot match any node.
///
/// # Errors
/// Returns 400 for a name that is invalid in `version`.
fn key(ident: &str, version: Microversion) -> Result<Option<NodeKey>, ApiError> {
    if let Some(uuid) = node_ident::canonical_uuid(ident) {
        return Ok(Some(NodeKey::Uuid(uuid)));
    }
    // Another spelling finds only a node that was created with that spelling.
    if node_ident::is_uuid_like(ident) {
        return Ok(Some(NodeKey::Uuid(ident.to_owned())));
    }
    if !node_ident::supports_names(version) {
        return Ok(None);
    }
    if !node_ident::is_valid_name(ident, version) {
        return Err(ApiError::bad_request(format!("Expected a logical name or UUID but received {ident}.")));
    }
    Ok(Some(NodeKey::Name(ident.to_owned())))
}

/// Converts the error from a failed database read to an API error.
#[expect(clippy::needless_pass_by_value, reason = "handed to map_err")]
pub(crate) fn store_error(failure: StoreError) -> ApiError {
    match &failure {
        StoreError::UnknownMarker(marker) => ApiError::node_not_found(marker),
        StoreError::Unavailable(cause) => {
            error!(?cause, "the database is not available");
            ApiError::unavailable(failure.to_string(), RETRY_AFTER)
        }
        StoreError::Failed(cause) => {
            error!(?cause, "the database could not answer");
            ApiError::internal()
        }
    }
}

/// Converts the failure to change an existing node, which the caller has named `ident`.
fn refused_change(error: ChangeError<ApiError>, ident: &str, uuid: &str) -> ApiError {
    match error {
        ChangeError::NotFound => ApiError::node_not_found(ident),
        ChangeError::Refused(refusal) => refusal,
        ChangeError::Reserved { host } => ApiError::Reserved { uuid: uuid.to_owned(), host },
        other => change_error(other, uuid),
    }
}

/// Converts the error from a failed update of node `uuid` to an API error.
fn change_error<E>(failure: ChangeError<E>, uuid: &str) -> ApiError {
    match failure {
        ChangeError::Conflict(conflict) => conflict_error(&conflict, uuid),
        ChangeError::Unstorable(problem) => ApiError::bad_request(capitalised(&problem.to_string())),
        ChangeError::Unavailable(cause) => {
            error!(?cause, "the database is not available");
            ApiError::unavailable(cause.unavailable_text(), RETRY_AFTER)
        }
        ChangeError::Unknown(cause) => {
            error!(?cause, node = uuid, "the database did not confirm a change");
            ApiError::resource(
                http::StatusCode::SERVICE_UNAVAILABLE,
                format!(
                    "The database did not confirm the change. It was made completely or not at all: read node \
                     {uuid} back before you retry"
                ),
            )
        }
        ChangeError::Failed(cause) => {
            error!(?cause, "the database could not make a change");
            ApiError::internal()
        }
        ChangeError::NotFound | ChangeError::Reserved { .. } | ChangeError::Refused(_) => {
            error!("the store returned an unexpected result for this change");
            ApiError::internal()
        }
    }
}

/// Converts a uniqueness conflict to a 409 with Ironic's message.
fn conflict_error(conflict: &Conflict, uuid: &str) -> ApiError {
    let Conflict { column, value } = conflict;
    ApiError::conflict(match column {
        NodeColumn::Uuid => format!("A node with UUID {value} already exists."),
        NodeColumn::InstanceUuid => format!(
            "Instance {value} is already associated with a node, it cannot be associated with this other node {uuid}"
        ),
        _ => format!("A node with {column} {value} already exists."),
    })
}

fn capitalised(text: &str) -> String {
    let mut chars = text.chars();
    chars.next().map(|first| first.to_uppercase().chain(chars).collect()).unwrap_or_default()
}
