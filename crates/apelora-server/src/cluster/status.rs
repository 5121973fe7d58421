//! Handlers for the verdict on the cluster, the list of all instances, and the capacity.

use std::sync::{Arc, Mutex, PoisonError};

use apelora_api::{Capacity, Instances, Status};
use apelora_status::leader_rows::PublishedDocument;
use apelora_verdict::{Facts, Server};

use super::extractors::{AllowedRequest, Json, member_name};
use super::snapshot::ClusterSnapshot;
use crate::app::store_error;
use crate::error::ApiError;
use crate::messages;

/// Says whether anything is down, and whether the cluster would survive the loss of any one server.
#[utoipa::path(
    get,
    path = "/apelora/v1/status",
    operation_id = "ShowStatus",
    responses((status = 200, description = "The status", body = Status))
)]
pub(super) async fn show(call: AllowedRequest) -> Result<Json<Status>, ApiError> {
    call.request.query().deny_unknown(&[])?;
    Ok(Json(call.snapshot().await?.status().clone()))
}

/// Lists all instances: where each is, and where it would go if its server failed.
#[utoipa::path(
    get,
    path = "/apelora/v1/instances",
    operation_id = "ListInstances",
    params(("member" = Option<String>, Query, description = "Only the instances on this member")),
    responses((status = 200, description = "The instances", body = Instances))
)]
pub(super) async fn instances(call: AllowedRequest) -> Result<Json<Instances>, ApiError> {
    let args = call.request.query();
    args.deny_unknown(&["member"])?;
    let member = args.text("member")?.map(member_name).transpose()?;
    Ok(Json(call.snapshot().await?.judge(|facts| apelora_verdict::instances(facts, member.as_ref()))))
}

/// Shows the servers' memory, where the instances of each would go, and how much room is left.
#[utoipa::path(
    get,
    path = "/apelora/v1/capacity",
    operation_id = "ShowCapacity",
    responses((status = 200, description = "The capacity", body = Capacity))
)]
pub(super) async fn capacity(call: AllowedRequest) -> Result<Json<Capacity>, ApiError> {
    call.request.query().deny_unknown(&[])?;
    let snapshot = call.snapshot().await?;
    let inventory = call.app.store().inventory().await.map_err(store_error)?;
    let instances: Vec<_> = inventory.iter().map(|stored| &stored.instance).collect();
    let reading = snapshot.cluster.report().and_then(|report| report.capacity.as_ref());
    Ok(Json(snapshot.judge(|facts| apelora_verdict::capacity(facts, snapshot.status(), reading, &instances))))
}

/// The latest status, with its whole input. It saves the computation, and no read of the database.
#[derive(Clone, Debug, Default)]
pub(crate) struct LastStatus(Arc<Mutex<Option<Judged>>>);

#[derive(Debug)]
struct Judged {
    document: Arc<PublishedDocument>,
    fingerprint: String,
    status: Arc<Status>,
}

impl LastStatus {
    /// Returns the status of `facts`, which were taken from `document`.
    fn get(&self, document: &Arc<PublishedDocument>, facts: &Facts<'_>) -> Arc<Status> {
        let (fingerprint, lock) =
            (facts.fingerprint(), || self.0.lock().unwrap_or_else(PoisonError::into_inner));
        if let Some(last) = &*lock()
            && Arc::ptr_eq(&last.document, document)
            && last.fingerprint == fingerprint
        {
            return Arc::clone(&last.status);
        }
        let status = Arc::new(apelora_verdict::verdict(facts));
        *lock() = Some(Judged { document: Arc::clone(document), fingerprint, status: Arc::clone(&status) });
        status
    }
}

impl ClusterSnapshot {
    /// Returns the verdict on the cluster, or on the holds of a site that has none.
    pub(crate) fn status(&self) -> &Status {
        self.status.get_or_init(|| {
            self.judge(|facts| match (self.holds_without_cluster(), &self.document) {
                (Some(holds), _) => apelora_verdict::verdict_on_holds(facts, holds.clone()).into(),
                (None, Some(document)) => self.last_status.get(document, facts),
                (None, None) => apelora_verdict::verdict(facts).into(),
            })
        })
    }

    /// Calls `judge` with the facts of this snapshot.
    pub(super) fn judge<T>(&self, judge: impl FnOnce(&Facts<'_>) -> T) -> T {
        let mut facts = self.cluster.facts();
        for server in &mut facts.servers {
            self.add_node(server);
        }
        judge(&Facts {
            shared: self.shared(),
            own_upkeep: Some(&self.upkeep),
            now: self.now.map_or(0, |now| now.assume_utc().unix_timestamp()),
            failing_targets: self.targets().iter().filter_map(messages::describe_if_failing).collect(),
            // A heartbeat gets no messages, but its failure must show.
            has_targets: self
                .targets()
                .iter()
                .any(|target| target.failing || !messages::is_heartbeat(target)),
            ..facts
        })
    }

    fn add_node<'a>(&'a self, server: &mut Server<'a>) {
        let name = server.name;
        let Some(node) = self.node(name) else { return };
        server.is_overdue = node.power_locks.iter().any(|lock| self.is_overdue(lock));
        // A tenant can choose a node's name, and commands in findings are not escaped.
        server.node = node
            .node
            .as_ref()
            .map(|node| node.name.as_deref().filter(|own| *own == name.as_str()).unwrap_or(&node.uuid));
        server.is_in_maintenance = node.in_maintenance;
    }
}
