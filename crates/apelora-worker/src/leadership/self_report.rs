//! Stores the worker's report about itself, so that the verdict knows who would lead after a failure.

use std::sync::Arc;
use std::time::Duration;

use apelora_fencing::bmc_map::MapState;
use apelora_fencing::worker_report::{Host, REPORT_INTERVAL, WorkerReport};
use apelora_fencing::{HolderId, MemberName};
use tokio::sync::watch;
use tokio::time::sleep;
use tracing::debug;

use super::cluster::read_cluster;
use super::context::WorkerContext;
use super::database::timed_read;

/// Time limit for one statement.
const DATABASE_TIMEOUT: Duration = Duration::from_secs(4);
/// Time limit for deleting the report when the worker stops.
const DELETE_TIMEOUT: Duration = Duration::from_secs(1);

/// The worker's part in the leader election.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Standing {
    /// The member that the worker runs on.
    pub(super) own_host: Option<MemberName>,
    /// Whether the worker tries to take the leader lease.
    pub(super) competes: bool,
    pub(super) is_leading: bool,
}

/// Reports at a fixed interval, and whenever `standing` changes. Deletes the report when `stop` becomes true.
pub(super) async fn run(
    context: Arc<WorkerContext>,
    holder: HolderId,
    mut standing: watch::Receiver<Standing>,
    mut stop: watch::Receiver<bool>,
) {
    let reports = async {
        // This also deletes the old rows of workers that were killed.
        let _ = timed_read(DATABASE_TIMEOUT, context.database.report(holder, None)).await;
        loop {
            tokio::select! {
                Ok(()) = standing.changed() => {}
                () = sleep(REPORT_INTERVAL) => {}
            }
            let standing = standing.borrow_and_update().clone();
            // The election and the passes already tell operators that the database is away.
            if let Err(problem) = report(&context, holder, standing).await {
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

async fn report(context: &WorkerContext, holder: HolderId, standing: Standing) -> Result<(), String> {
    let config = &context.config;
    let may_lead = standing.is_leading || (standing.competes && reads_cluster(context).await);
    let bmcs = match context.bmc_map.load().await.state {
        MapState::Valid(map) => {
            let usable = map.iter().filter(|(_, entry)| context.bmcs.has_access(entry));
            usable.map(|(member, _)| member.clone()).collect()
        }
        MapState::Absent | MapState::Invalid => Vec::new(),
    };
    let host = Host { name: config.host.clone(), member: standing.own_host };
    let site = timed_read(DATABASE_TIMEOUT, context.database.site()).await?;
    let database = match site.host.filter(|name| !config.host_names().contains(name)) {
        Some(name) => Host { member: context.cluster.member_at(&name), name },
        None => host.clone(),
    };
    let report = WorkerReport {
        host,
        dry_run: config.dry_run,
        may_lead,
        bmcs,
        database,
        database_copies: site.copies,
        database_fails_over: config.database_fails_over,
    };
    timed_read(DATABASE_TIMEOUT, context.database.report(holder, Some(&report))).await
}

/// Whether the worker gets the member lists that the guards ask for.
async fn reads_cluster(context: &WorkerContext) -> bool {
    let reading = read_cluster(&*context.cluster, &context.clock).await;
    reading.view.is_ok_and(|view| context.config.incus.single_view || reading.second.witness(&view).is_some())
}
