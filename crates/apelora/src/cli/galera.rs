//! The command line through which the script `apelora-galera` asks for its decisions.

use std::path::PathBuf;

use clap::Subcommand;

/// The decisions. None of these commands changes anything.
#[derive(Debug, Subcommand)]
pub(crate) enum GaleraCommand {
    /// Print `keep-view` or `forget-view`, then `wait` or `alone POSITION`.
    Start {
        /// MariaDB's data folder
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
        /// MariaDB's data folder
        #[arg(long)]
        data: PathBuf,
        /// The seconds until the next poll
        #[arg(long)]
        interval: u64,
        /// The second line of the previous answer
        #[arg(long, default_value = "")]
        memory: String,
    },
    /// Print `refuse REASON`, `go-on` without `--position`, `newer ADDRESS`, `start` or `start-with-new-id`.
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
        /// The arguments of `apelora-galera recover`
        #[arg(last = true)]
        arguments: Vec<String>,
    },
}
