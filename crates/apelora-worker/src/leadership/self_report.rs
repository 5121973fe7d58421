//! Stores the worker's report about itself, so that the verdict knows who would lead after a failure.

use std::sync::Arc;
use std::time::Duration;

use apelora_fencing::bmc_map::MapState;
use apelora_fencing::cluster_view::{Healing, NewConnection};
use apelora_fencing::{HolderId, MemberName};
use apelora_lease::Orders;
use apelora_status::upkeep::{Certificate, Purpose};
use apelora_status::worker_report::{Host, REPORT_INTERVAL, WorkerReport};
use tokio::sync::watch;
use tokio::time::sleep;
use tracing::{debug, info, warn};

use super::cluster::{is_own_address, read_cluster};
use super::context::WorkerContext;
use super::database::timed_read;
use super::pass::active_roster;

/// The value of `APELORA_DATABASE_RUNS_ON` for a database that no member's failure ends.
const NO_HOST: &str = "none";
/// Time limit for one statement.
const DATABASE_TIMEOUT: Duration = Duration::from_secs(4);
/// Time limit for deleting the report when the worker stops.
const DELETE_TIMEOUT: Duration = Duration::from_secs(1);

/// The worker's part in the leader election.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ElectionState {
    /// The member that the worker runs on.
    pub(super) own_host: Option<MemberName>,
    /// Whether the worker tries to take the leader lease.
    pub(super) competes: bool,
    pub(super) is_leading: bool,
}

/// Reports at a fixed interval, and whenever `state` changes. Deletes the report when `stop` becomes true.
pub(super) async fn run(
    context: Arc<WorkerContext>,
    holder: HolderId,
    mut state: watch::Receiver<ElectionState>,
    mut stop: watch::Receiver<bool>,
) {
    let reports = async {
        // This also deletes the old rows of workers that were killed.
        let _ = timed_read(DATABASE_TIMEOUT, context.database.report(holder, None)).await;
        let mut enabled = None;
        loop {
            tokio::select! {
                Ok(()) = state.changed() => {}
                () = sleep(REPORT_INTERVAL) => {}
            }
            let state = state.borrow_and_update().clone();
            if let Ok(read) = timed_read(DATABASE_TIMEOUT, context.database.enabled()).await
                && std::mem::replace(&mut enabled, read) != read
            {
                log_switch(context.config.dry_run, enabled);
            }
            // The election and the passes already tell operators that the database is away.
            if let Err(problem) = report(&context, holder, state, enabled).await {
                debug!(problem, "the worker's report about itself was not stored");
            }
        }
    };
    tokio::select! {
        biased;
        _ = stop.wait_for(|stop| *stop) => {}
        () = reports => {}
    }
    let _ = timed_read(DELETE_TIMEOUT, context.database.report(holder, None)).await;
}

/// Says what a new value of the switch means for this worker.
fn log_switch(never_acts: bool, enabled: Option<bool>) {
    if enabled == Some(false) {
        warn!("HA is disabled until `apelora enable`");
    } else if never_acts {
        warn!("HA is enabled, but this worker runs with --dry-run and never acts");
    } else {
        info!("HA is enabled");
    }
}

async fn report(
    context: &WorkerContext,
    holder: HolderId,
    state: ElectionState,
    enabled: Option<bool>,
) -> Result<(), String> {
    let config = &context.config;
    // The leader's passes find the same out, and its status document says so.
    let (has_lists, connection) =
        if state.is_leading { (true, NewConnection::Works) } else { check_cluster(context).await };
    let map = context.bmc_map.load().await.state;
    let entries: Vec<_> = match &map {
        MapState::Valid(map) => map.iter().collect(),
        MapState::Absent | MapState::Invalid => Vec::new(),
    };
    let access = context.bmcs.have_access(&entries.iter().map(|&(_, entry)| &**entry).collect::<Vec<_>>());
    let usable = entries.iter().zip(access).filter(|(_, has_access)| *has_access);
    let bmcs = usable.map(|(&(member, _), _)| member.clone()).collect();
    let bmc_entries = entries.iter().map(|&(member, entry)| (member.clone(), entry.digest())).collect();
    let host = Host { name: config.host.clone(), member: state.own_host };
    let site = timed_read(DATABASE_TIMEOUT, context.database.site()).await?;
    let is_local =
        |name: &String| config.host_names().contains(name) || name.parse().is_ok_and(is_own_address);
    let database = match (&config.database_runs_on, site.host.filter(|name| !is_local(name))) {
        (Some(name), _) if name == NO_HOST => Host::default(),
        (Some(name), _) => Host { member: context.cluster.member_at(name), name: name.clone() },
        (None, Some(name)) => Host { member: context.cluster.member_at(&name), name },
        (None, None) => host.clone(),
    };
    let mut upkeep = config.upkeep.as_ref().map(|upkeep| upkeep.borrow().clone()).unwrap_or_default();
    upkeep.certificates.extend(entries.iter().filter_map(|(member, _)| {
        let until = context.metrics.certificate_expiry(member)?;
        Some(Certificate { purpose: Purpose::Bmc, name: member.to_string(), from: None, until })
    }));
    let report = WorkerReport {
        upkeep,
        host,
        instance: context.cluster.own_instance(),
        dry_run: config.dry_run || enabled == Some(false),
        never_acts: config.dry_run,
        competes: state.competes,
        reads_cluster: has_lists && connection == NewConnection::Works,
        refuses_certificate: connection == NewConnection::Certificate,
        bmcs,
        bmc_entries,
        database,
        database_copies: site.copies,
        is_database_donor: site.is_donor,
        is_database_attested: config.database_runs_on.is_some(),
        agents: answering_agents(context).await,
    };
    timed_read(DATABASE_TIMEOUT, context.database.report(holder, Some(&report))).await
}

/// Asks the agents of the network lease, without orders. Returns `None` if the worker has no roster that is in use.
async fn answering_agents(context: &WorkerContext) -> Option<Vec<MemberName>> {
    let (agents, roster) = (context.config.agents.as_ref()?, active_roster(context).await.ok()??);
    let Ok(round) = agents.ask(&roster, &Orders::default()).await else { return Some(Vec::new()) };
    Some(round.members().filter(|(_, report)| report.is_some()).map(|(name, _)| name.into()).collect())
}

/// Whether the worker gets the member lists and the setting that the guards ask for, and whether a new connection works.
async fn check_cluster(context: &WorkerContext) -> (bool, NewConnection) {
    let reading = read_cluster(context).await;
    let is_confirmed = |view| context.config.incus.single_view || reading.second.witness(view).is_some();
    (reading.view.as_ref().is_ok_and(is_confirmed) && reading.healing != Healing::Unknown, reading.connection)
}
