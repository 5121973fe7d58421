//! The command line through which the script `apelora-galera` asks for its decisions.

use std::net::IpAddr;
use std::path::PathBuf;

use clap::Subcommand;

/// `watch` only decides. The others are steps on this host's node, and need root.
#[derive(Debug, Subcommand)]
pub(crate) enum GaleraCommand {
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
    /// Wait until MariaDB may start. Print `bootstrap` or `join`.
    Gate {
        /// This start creates the cluster
        #[arg(long)]
        new_cluster: bool,
    },
    /// Record that a clean stop begins.
    BeforeStop,
    /// Finish a start once the node has joined a primary component.
    Settle,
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
