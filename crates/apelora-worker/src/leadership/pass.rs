//! Reads the input of one pass: cluster, storage leases, database, roster, and BMC map.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use apelora_explain::status_builder::PassNotes;
use apelora_fencing::ids::RecordId;
use apelora_fencing::{MemberName, Ticket};
use apelora_leader::event::Pass;
use apelora_lease::{Phase, Roster};
use tokio::time::{Instant, timeout};

use super::cluster::read_cluster;
use super::context::WorkerContext;
use super::member_reports::ReportRequest;
use super::messages::{LoopMessage, LoopSender};
use crate::bmc_map::LoadedMap;
use crate::shared_state::lock;

/// Time limit for reading the storage leases.
const LEASES_TIMEOUT: Duration = Duration::from_secs(1);
/// Time limit for one query of the database.
const DATABASE_TIMEOUT: Duration = Duration::from_secs(3);
/// Time limit for loading the BMC map file.
const MAP_TIMEOUT: Duration = Duration::from_millis(3_400);

/// Everything read for one pass: the state machine's input, plus details that are only used for reporting.
pub(crate) struct PassReading {
    /// The supervisor's input for this pass.
    pub(crate) pass: Pass,
    /// Why the database could not be read.
    pub(crate) database_problem: Option<String>,
    pub(crate) notes: PassNotes,
    /// From [`active_roster`].
    pub(crate) roster: Result<Option<Roster>, String>,
    /// The member that this worker runs on, if it runs on one.
    pub(crate) own_host: Option<MemberName>,
}

/// Reads the input for the pass identified by `ticket`, and sends that input to the leader loop.
pub(super) async fn read_pass(
    context: Arc<WorkerContext>,
    ticket: Ticket,
    request: ReportRequest,
    leader_loop: LoopSender,
) {
    let seen = read_cluster(&context).await;
    let reports = match &seen.view {
        Ok(view) => context.cluster.member_reports(&context.clock, view, &request).await,
        Err(_) => {
            context.cluster.clear_member_reports();
            BTreeMap::new()
        }
    };
    let deadline = Instant::now() + LEASES_TIMEOUT;
    let storage_leases = context.storage_leases.read(&*context.clock, deadline).await.readings;
    let (stored, roster) =
        tokio::join!(timeout(DATABASE_TIMEOUT, context.database.persisted()), active_roster(&context));
    let (stored, database_problem) = match stored {
        Ok(Ok(stored)) => (Some(stored), None),
        Ok(Err(problem)) => (None, Some(problem)),
        Err(_) => (None, Some(format!("it did not answer within {} s", DATABASE_TIMEOUT.as_secs()))),
    };
    let loaded = timeout(MAP_TIMEOUT, context.bmc_map.load())
        .await
        .unwrap_or_else(|_| LoadedMap::invalid("the file could not be read in time".into()));
    let LoadedMap { state: map, problem: map_problem, warnings: map_warnings } = loaded;
    let fresh_id = RecordId((context.new_id)());
    let pass = Pass {
        ticket,
        view: seen.view,
        second: seen.second,
        healing: seen.healing,
        shutdown_timeout: seen.shutdown_timeout,
        cluster: seen.cluster,
        reports,
        storage_leases,
        network_lease: None,
        outage: lock(&context.network).outage(),
        stored,
        map,
        former_ids: seen.former_ids,
        connection: seen.connection,
        stranded: BTreeMap::new(),
        fresh_id,
    };
    let notes = PassNotes { map_problem, map_warnings, product: seen.product };
    let reading = PassReading { pass, database_problem, notes, roster, own_host: seen.own_host };
    leader_loop.send(LoopMessage::PassRead(Box::new(reading)));
}

/// Reads the roster. Returns `None` while the network lease is off.
pub(crate) async fn active_roster(context: &WorkerContext) -> Result<Option<Roster>, String> {
    let Some(agents) = &context.config.agents else { return Ok(None) };
    Ok(agents.roster().await?.filter(|roster| roster.phase != Phase::Off))
}
