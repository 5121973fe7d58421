//! `apelora lease check`: prints the members' storage leases.

use std::collections::BTreeMap;
use std::time::Duration;

use apelora_fencing::lease::{LeaseConfig, LeaseReportRow, LeaseWatch, ProofProgress, RecordedLease};
use apelora_fencing::{Limits, MemberName};
use apelora_store::{LeaderConfig, Store, StoreConfig};
use apelora_worker::leases::LeaseSource;
use tokio::time::Instant;

use super::{server, worker};
use crate::cli::Lease;
use crate::config::{DatabaseSettings, EnvVars};
use crate::failure::Failure;
use crate::output::{columns, print};
use crate::printable::printable;
use crate::table::{Fit, Table};
use crate::{logging, system};

/// Overall timeout for reading the storage leases. Each sanlock request also has its own, shorter timeout.
const READ_TIMEOUT: Duration = Duration::from_secs(15);

pub(super) fn run(verb: Lease, environment: EnvVars) -> Result<(), Failure> {
    let Lease::Check(options) = verb;
    let format = options.output.format;
    let (config, _) = options.process.load(environment)?;
    logging::start(&config.log);
    let hosts = worker::lease_hosts(config.leases.sanlock_hosts.as_deref())?;
    let runtime = system::single_thread_runtime()?;
    let (rows, problems) = runtime.block_on(read_leases(&hosts, config.database))?;
    print(format, &text(&rows), &rows)?;
    if problems.is_empty() { Ok(()) } else { Err(Failure::Shown) }
}

/// Reads the storage leases from the local sanlock daemon. Also returns the lockspaces that could not be
/// read.
async fn read_leases(
    hosts: &LeaseConfig,
    database: Option<DatabaseSettings>,
) -> Result<(Vec<LeaseReportRow>, BTreeMap<String, String>), Failure> {
    let source = LeaseSource::Sanlock(apelora_sanlock::DEFAULT_SOCKET.into());
    let look = source.read_with_problems(&system::BootClock, Instant::now() + READ_TIMEOUT).await;
    let problems = look.problems_of(hosts);
    let seen = match database {
        Some(database) => Some(stored_leases(database).await?),
        None => None,
    };
    let mut watch = LeaseWatch::default();
    watch.see(look.readings);
    Ok((watch.rows(hosts, seen.as_ref(), &problems), problems))
}

/// Returns each member's storage leases, as the worker recorded them in the database while the member was
/// Online.
async fn stored_leases(
    database: DatabaseSettings,
) -> Result<BTreeMap<MemberName, Vec<RecordedLease>>, Failure> {
    let store = Store::connect(&StoreConfig::new(database.database_url)).await?;
    let host = database.host.unwrap_or_else(system::host_name);
    let stored = store.persisted(&LeaderConfig::new(Limits::PRODUCTION, host)).await;
    server::close(&store).await;
    let stored = stored?;
    Ok(stored.members.into_iter().map(|(member, row)| (member, row.leases)).collect())
}

fn text(rows: &[LeaseReportRow]) -> String {
    let mut text = Table::new(rows)
        .column("Lockspace", Fit::Whole, |row| row.lockspace.as_str())
        .optional("Host", Fit::Whole, |row| row.host_id)
        .optional("Member", Fit::Whole, |row| row.member.as_ref().map(MemberName::as_str))
        .optional("State", Fit::Whole, |row| Some(format!("{:?}", row.state.as_ref()?).to_uppercase()))
        .optional("Looked", Fit::Whole, |row| Some(format!("{} s ago", row.checked_s?)))
        .optional("Unchanged", Fit::Whole, |row| {
            Some(format!("{} of {} s", row.unchanged_s?, row.dead_after_s?))
        })
        .column("Prepared", Fit::Whole, |row| if row.prepared { "yes" } else { "no" })
        .column("Proves", Fit::Whole, |row| proves(row.proves))
        .column("Reasons", Fit::Cut, |row| {
            row.reasons.iter().map(|reason| reason.code).collect::<Vec<_>>().join(", ")
        })
        .render(columns());
    for row in rows {
        let whose = row.member.as_ref().map_or_else(
            || format!("host {} of {}", row.host_id.unwrap_or_default(), row.lockspace),
            |member| format!("{member} in {}", row.lockspace),
        );
        for reason in &row.reasons {
            let Some(remedy) = reason.remedy else { continue };
            let line = format!("{whose}, {}: {}", reason.code, reason.sentence);
            text.push_str(&format!("\n\n{}\n    to do: {}", printable(&line), printable(remedy)));
        }
    }
    text
}

const fn proves(what: ProofProgress) -> &'static str {
    match what {
        ProofProgress::Nothing => "nothing",
        ProofProgress::OneOfTwo => "one_of_two",
        ProofProgress::ThisLockspace => "this_lockspace",
        ProofProgress::Dead => "dead",
    }
}
