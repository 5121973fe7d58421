//! `apelora lease check`: prints the members' storage leases.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use apelora_fencing::storage_lease::{LeaseWatch, RecordedLease};
use apelora_fencing::{Limits, MemberName};
use apelora_status::storage_lease;
use apelora_status::storage_lease::{LeaseReportRow, report_rows};
use apelora_status::text::Describe as _;
use apelora_store::{LeaderConfig, Store, StoreConfig};
use apelora_worker::storage_leases::{LeaseReadings, LeaseSource};
use tokio::time::Instant;

use super::{server, worker};
use crate::cli::{CommonArgs, LeaseCommand};
use crate::command_error::CommandError;
use crate::config::{DatabaseSettings, EnvVars, Loaded, StorageLeaseCheckOptions};
use crate::output::{print, print_message, terminal_width};
use crate::printable::printable;
use crate::table::{Fit, Table};
use crate::{logging, system};

/// Overall timeout for reading the storage leases. Each sanlock request also has its own, shorter timeout.
const READ_TIMEOUT: Duration = Duration::from_secs(15);

pub(super) fn run(command: LeaseCommand, environment: EnvVars) -> Result<(), CommandError> {
    match command {
        LeaseCommand::Check(args) => check(args, environment),
        LeaseCommand::Hosts(args) => super::lease_hosts::run(args, environment),
    }
}

fn check(args: CommonArgs<StorageLeaseCheckOptions>, environment: EnvVars) -> Result<(), CommandError> {
    let format = args.output.format;
    let Loaded { config, account, .. } = args.config.load_installed(environment)?;
    logging::init(&config.log);
    let hosts = worker::lease_hosts(config.storage_leases.sanlock_hosts.as_deref())?;
    let runtime = system::single_thread_runtime()?;
    let current = runtime.block_on(read_leases(config.sanlock.sanlock_socket));
    let problems = current.problems_by_lockspace(&hosts);
    // Root could read sanlock, whatever the groups of the worker's user are.
    account.map_or(Ok(()), |account| account.enter())?;
    // Threads that were started before would still be root.
    let runtime = system::single_thread_runtime()?;
    let recorded = config.database.map(|database| runtime.block_on(stored_leases(database))).transpose()?;
    let mut watch = LeaseWatch::default();
    watch.observe(current.readings);
    let rows = report_rows(&watch, &hosts, recorded.as_ref(), &problems);
    print(format, &render(&rows), &rows)?;
    // The rows say all else, and only the worker knows which members run.
    if config.storage_leases.sanlock_takeover && problems.is_empty() {
        storage_lease::problems(&watch, &hosts, &[], true)
            .iter()
            .for_each(|problem| print_message(&printable(&problem.describe())));
    }
    if problems.is_empty() { Ok(()) } else { Err(CommandError::AlreadyReported) }
}

/// Reads the storage leases from the sanlock daemon at `socket`.
pub(super) async fn read_leases(socket: PathBuf) -> LeaseReadings {
    LeaseSource::Sanlock(socket).read(&system::BootClock, Instant::now() + READ_TIMEOUT).await
}

/// Returns each member's storage leases, as the worker recorded them in the database while the member was
/// Online.
async fn stored_leases(
    database: DatabaseSettings,
) -> Result<BTreeMap<MemberName, Vec<RecordedLease>>, CommandError> {
    let store = Store::connect(&StoreConfig::new(database.database_url)).await?;
    let host = database.host.unwrap_or_else(system::host_name);
    let stored = store.persisted(&LeaderConfig::new(Limits::PRODUCTION, host)).await;
    server::close_store(&store).await;
    let stored = stored?;
    Ok(stored.members.into_iter().map(|(member, row)| (member, row.leases)).collect())
}

fn render(rows: &[LeaseReportRow]) -> String {
    let mut text = Table::new(rows)
        .column("Lockspace", Fit::Full, |row| row.lockspace.as_str())
        .optional("Host", Fit::Full, |row| row.host_id)
        .optional("Member", Fit::Full, |row| row.member.as_ref().map(MemberName::as_str))
        .optional("State", Fit::Full, |row| Some(format!("{:?}", row.state.as_ref()?).to_uppercase()))
        .optional("Looked", Fit::Full, |row| Some(format!("{} s ago", row.checked_s?)))
        .optional("Unchanged", Fit::Full, |row| {
            Some(format!("{} of {} s", row.unchanged_s?, row.dead_after_s?))
        })
        .column("Prepared", Fit::Full, |row| if row.prepared { "yes" } else { "no" })
        .column("Proves", Fit::Full, |row| row.proves)
        .column("Reasons", Fit::Truncate, |row| {
            row.reasons.iter().map(|reason| reason.code.as_str()).collect::<Vec<_>>().join(", ")
        })
        .render(terminal_width());
    for row in rows {
        let owner = row.member.as_ref().map_or_else(
            || format!("host {} of {}", row.host_id.unwrap_or_default(), row.lockspace),
            |member| format!("{member} in {}", row.lockspace),
        );
        for reason in &row.reasons {
            let Some(remedy) = reason.remedy else { continue };
            let line = format!("{owner}, {}: {}", reason.code.as_str(), reason.sentence);
            text.push_str(&format!("\n\n{}\n    to do: {}", printable(&line), printable(remedy)));
        }
    }
    text
}
