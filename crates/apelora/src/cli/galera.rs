//! The command line through which the script `apelora-galera` asks for its decisions.

use std::net::IpAddr;
use std::path::PathBuf;

use clap::Subcommand;

/// The first three commands only decide. The others are steps on this host's node, and need root.
#[derive(Debug, Subcommand)]
pub(crate) enum GaleraCommand {
    /// Print `keep-view` or `forget-view`, then `wait` or `alone POSITION`.
    Start {
        /// MariaDB's data directory
        #[arg(long)]
        data: PathBuf,
        /// The file with the position from which this host last started alone
        #[arg(long)]
        started_alone: PathBuf,
        /// The number of hosts in the list, with this one
        #[arg(long)]
        hosts: usize,
    },
    /// Read MariaDB's status from standard input. Print `wait`, `warn` or `kill REASON`, then the next `--memory`.
    Watch {
        /// MariaDB's data directory
        #[arg(long)]
        data: PathBuf,
        /// The seconds until the next poll
        #[arg(long)]
        interval: u64,
        /// The second line of the previous answer
        #[arg(long, default_value = "")]
        memory: String,
    },
    /// Print `refuse REASON`, `order`, `go-on` without `--position`, `newer ADDRESS`, `start` or `start-with-new-id`.
    Recover {
        /// The addresses of all hosts
        #[arg(long, value_delimiter = ' ', required = true)]
        hosts: Vec<String>,
        /// The address of this host
        #[arg(long)]
        own: String,
        /// Another host whose database answers
        #[arg(long)]
        running: Vec<String>,
        /// The position of this host's data, once its database is stopped
        #[arg(long)]
        position: Option<String>,
        /// Answer `order` if the agents must collect the positions
        #[arg(long)]
        force: bool,
        /// The arguments of `apelora-galera recover`
        #[arg(last = true)]
        arguments: Vec<String>,
    },
    /// Wait until MariaDB may start. Print `bootstrap` or `join`.
    Gate {
        /// `init` or `recover` has prepared a bootstrap
        #[arg(long)]
        manual: bool,
    },
    /// Record that a clean stop begins.
    BeforeStop,
    /// Finish a start once the node has joined a primary component.
    Settle,
    /// Fail if this host has consented to an automatic recovery.
    CheckConsent,
    /// Hand the stopped node over to a manual recovery.
    Withdraw {
        /// Override a consent
        #[arg(long)]
        force: bool,
    },
    /// Prepare the stopped node for a manual bootstrap.
    PrepareBootstrap {
        /// The position of this host's data
        #[arg(long)]
        position: String,
        /// A host that is left out
        #[arg(long)]
        lost: Vec<IpAddr>,
    },
    /// Have the agents recover the database, and wait for the result.
    Order {
        /// A host that is confirmed to be powered off
        #[arg(long)]
        lost: Vec<IpAddr>,
    },
    /// Let this host rejoin a cluster that has been through a different recovery.
    ForgetHistory,
    /// Print why this host has no database, and what to run. Print nothing if that is unknown.
    Explain,
}
