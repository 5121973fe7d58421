//! The command line of `apelora-galera`, which is a link to this binary.

use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;

use clap::Parser;

/// Operate and repair the MariaDB Galera cluster that `apelora setup` has created.
#[derive(Debug, Parser)]
#[command(
    name = "apelora-galera",
    version,
    after_help = "/usr/share/doc/apelora/three-servers.md describes all steps."
)]
pub(crate) enum GaleraCommand {
    /// Show whether this host's database is healthy, and what to do if it is not.
    Status,
    /// Write a backup to /var/backups/apelora. A timer does so each day.
    Backup,
    /// Recover the database if `status` says that the agents cannot. Run it on one host.
    Recover {
        /// Accept that the lost hosts' last changes may be lost
        #[arg(long, required = true)]
        force: bool,
        /// A host to recover without, which must be powered off
        #[arg(long, value_name = "ADDRESS")]
        lost: Vec<IpAddr>,
        /// Do not ask for a confirmation
        #[arg(long, short)]
        yes: bool,
    },
    /// Back up this host's data and replace them, if it has been through a different recovery.
    Rejoin,
    /// Change this host's list of all hosts, without a restart.
    SetHosts {
        #[arg(required = true, num_args = 1..=7, value_name = "ADDRESS", action = clap::ArgAction::Set)]
        hosts: Vec<Ipv4Addr>,
    },
    /// Take this host out of the cluster. Its data stay, in a plain MariaDB.
    Leave,
    /// Restart MariaDB if it leaves the cluster, or stalls while catching up. This runs as a service.
    Watchdog,
    /// Create the database, for `apelora setup`.
    #[command(hide = true)]
    CreateCluster {
        /// Replace the database that `leave` has left
        #[arg(long)]
        replace: bool,
        hosts: Vec<Ipv4Addr>,
    },
    /// Join the database, for `apelora setup`.
    #[command(hide = true)]
    JoinCluster,
    /// Write a dump, for the agent.
    #[command(hide = true)]
    Dump { file: PathBuf },
    /// Write the drop-in of MariaDB's unit, for the package.
    #[command(hide = true)]
    WriteUnit,
    /// Wait until MariaDB may start. The package's postrm looks for the alias.
    #[command(hide = true, alias = "gate")]
    BeforeStart,
    /// Isolate MariaDB and shut it down.
    #[command(hide = true)]
    BeforeStop,
}
