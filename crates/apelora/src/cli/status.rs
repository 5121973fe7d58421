//! Options of `status`, `enable`, `disable` and `instance`.

use clap::{Args, Subcommand};

use super::ClientArgs;

/// Options of `status`.
#[derive(Debug, Args)]
pub(crate) struct StatusArgs {
    /// Keep running, and print the status again whenever it changes
    #[arg(long)]
    pub(crate) watch: bool,
    #[command(flatten)]
    pub(crate) common: ClientArgs,
}

/// Options of `enable` and `disable`.
#[derive(Debug, Args)]
pub(crate) struct SwitchArgs {
    /// Why. It is written to the audit trail
    #[arg(long, value_name = "TEXT", allow_hyphen_values = true)]
    pub(crate) reason: Option<String>,
    #[command(flatten)]
    pub(crate) common: ClientArgs,
}

/// Show the cluster's instances.
#[derive(Debug, Subcommand)]
pub(crate) enum InstanceCommand {
    /// List all instances: where each runs, and where it would go if its server failed.
    List(ClientArgs),
}
