//! Command-line definitions for the worker, and for the BMC and lease commands that run on its host.

use apelora_worker::IncusConfig;
use clap::{Args, Subcommand};

use super::common_args::{CommonArgs, ConfigArgs};
use crate::config::{BmcCheckOptions, LeaseCheckOptions, LeaseHostsOptions, WorkerOptions};

/// Options of `worker`.
#[derive(Debug, Args)]
pub(crate) struct WorkerArgs {
    /// Make decisions and record them in the audit trail, but switch nothing off and restart nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) config: ConfigArgs<WorkerOptions>,
}

/// Options of `bmc check`.
#[derive(Debug, Args)]
pub(crate) struct BmcCheckArgs {
    /// Check only this member
    pub(crate) member: Option<String>,
    #[command(flatten)]
    pub(crate) common: CommonArgs<BmcCheckOptions>,
}

/// Options of `bmc certificate`.
#[derive(Debug, Args)]
pub(crate) struct BmcCertificateArgs {
    /// Name of the member in the cluster
    pub(crate) member: String,
    /// Skip the prompt by giving the expected fingerprint, as shown in the BMC's web interface
    #[arg(long, value_name = "FINGERPRINT")]
    pub(crate) yes: Option<String>,
    /// Replace the certificate that the BMC map pins now
    #[arg(long)]
    pub(crate) replace: bool,
    #[command(flatten)]
    pub(crate) common: CommonArgs<BmcCheckOptions>,
}

/// Options of `bmc map`.
#[derive(Debug, Args)]
pub(crate) struct BmcMapArgs {
    /// Pattern for the BMC addresses; {member} stands for the member's name
    #[arg(long, value_name = "PATTERN", default_value = "bmc-{member}")]
    pub(crate) address: String,
    /// User name on the BMCs
    #[arg(long, value_name = "NAME", default_value = "apelora")]
    pub(crate) user: String,
    /// Protocol of the BMCs
    #[arg(long, value_enum, default_value_t = MapProvider::Redfish)]
    pub(crate) provider: MapProvider,
    #[command(flatten)]
    pub(crate) config: ConfigArgs<IncusConfig>,
}

/// The BMC protocols for which `bmc map` can generate entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum MapProvider {
    /// Redfish over HTTPS.
    Redfish,
    /// IPMI 2.0 over LAN.
    Ipmi,
}

/// Show storage leases.
#[derive(Debug, Subcommand)]
pub(crate) enum LeaseCommand {
    /// Show the storage leases of all members, and whether they could prove a member off. Changes nothing.
    ///
    /// Run it on the worker's host. The exit code is 1 if a lockspace cannot be read.
    Check(CommonArgs<LeaseCheckOptions>),
    /// Print a file for sanlock_hosts, worked out from the cluster and the names in the leases. Changes nothing.
    ///
    /// Run it on the worker's host while all servers are up. Read the file before you use it, and attest the
    /// watchdogs in it. The exit code is 1 if something was left out because it is not certain.
    Hosts(ConfigArgs<LeaseHostsOptions>),
}
