//! Command-line definitions for the worker, and for the BMC and lease commands that run on its host.

use std::path::PathBuf;

use apelora_worker::IncusConfig;
use clap::{Args, Subcommand};

use super::common_args::{CommonArgs, ConfigArgs};
use crate::config::{BmcCheckOptions, StorageLeaseCheckOptions, StorageLeaseHostsOptions, WorkerOptions};

/// Options of `worker`.
#[derive(Debug, Args)]
pub(crate) struct WorkerArgs {
    /// Make decisions and record them in the audit trail, but power nothing off and restart nothing, even after
    /// `apelora enable`. For a dry run that `apelora enable` ends, run `apelora disable`
    #[arg(long)]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) config: ConfigArgs<WorkerOptions>,
}

/// Options of `bmc add`.
#[derive(Debug, Args)]
pub(crate) struct BmcAddArgs {
    /// Members whose BMC is added or replaced. By default, all that have none
    #[arg(value_name = "MEMBER")]
    pub(crate) members: Vec<String>,
    #[command(flatten)]
    pub(crate) answers: BmcAnswerArgs,
    #[command(flatten)]
    pub(crate) config: ConfigArgs<BmcCheckOptions>,
}

/// The flags that answer the questions of `bmc add`.
#[derive(Debug, Args)]
pub(crate) struct BmcAnswerArgs {
    /// Address of the BMC, with ipmi:// before it for IPMI; {member} stands for the member's name
    #[arg(long)]
    pub(crate) address: Option<String>,
    /// Protocol of the BMC, if the address does not say it. By default, Redfish
    #[arg(long, value_enum)]
    pub(crate) provider: Option<MapProvider>,
    /// Trust the certificate with this SHA-256 fingerprint. Repeat it for several members
    #[arg(long, value_name = "SHA256")]
    pub(crate) fingerprint: Vec<String>,
    /// Trust the certificates that this authority has issued. Every worker's host needs the file
    #[arg(long, value_name = "FILE", conflicts_with = "fingerprint")]
    pub(crate) ca_file: Option<PathBuf>,
    /// User name on the BMC
    #[arg(long, value_name = "NAME")]
    pub(crate) user: Option<String>,
    /// File whose only line is the password; - is standard input
    #[arg(long, value_name = "FILE")]
    pub(crate) password_file: Option<PathBuf>,
    /// Hardware UUID of a member that reports none of its own
    #[arg(long)]
    pub(crate) uuid: Option<String>,
    /// Redfish path of the server, such as /redfish/v1/Systems/1, if it cannot be found by its UUID
    #[arg(long, value_name = "PATH")]
    pub(crate) system: Option<String>,
}

/// Options of `bmc check`.
#[derive(Debug, Args)]
pub(crate) struct BmcCheckArgs {
    /// Check only this member
    #[arg(conflicts_with = "address")]
    pub(crate) member: Option<String>,
    #[command(flatten)]
    pub(crate) unmapped: UnmappedBmcArgs,
    #[command(flatten)]
    pub(crate) common: CommonArgs<BmcCheckOptions>,
}

/// Options of `bmc record`.
#[derive(Debug, Args)]
pub(crate) struct BmcRecordArgs {
    /// Record the BMC of this member of the BMC map
    #[arg(conflicts_with = "address", required_unless_present = "address")]
    pub(crate) member: Option<String>,
    /// The file, which must not exist; - is standard output [default: apelora-bmc-TIME.json]
    #[arg(long, value_name = "FILE")]
    pub(crate) output: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) unmapped: UnmappedBmcArgs,
    #[command(flatten)]
    pub(crate) config: ConfigArgs<BmcCheckOptions>,
}

/// The flags that describe a BMC which is in no BMC map.
#[derive(Debug, Args)]
pub(crate) struct UnmappedBmcArgs {
    /// Use the BMC at this address instead of the BMC map; write ipmi:// before it for IPMI
    #[arg(long, requires = "user")]
    pub(crate) address: Option<String>,
    /// User name on that BMC. The password is prompted for, or taken from APELORA_BMC_SECRET_CHECK
    #[arg(long, value_name = "NAME", requires = "address")]
    pub(crate) user: Option<String>,
    /// File whose only line is the password; - is standard input
    #[arg(long, value_name = "FILE", requires = "address")]
    pub(crate) password_file: Option<PathBuf>,
    /// Trust the certificate with this SHA-256 fingerprint. By default, you are asked to confirm it
    #[arg(long, value_name = "SHA256", requires = "address")]
    pub(crate) fingerprint: Option<String>,
    /// Trust the certificates that this authority has issued
    #[arg(long, value_name = "FILE", requires = "address", conflicts_with = "fingerprint")]
    pub(crate) ca_file: Option<PathBuf>,
    /// Redfish path of the server, such as /redfish/v1/Systems/1. By default, all that the BMC lists
    #[arg(long, value_name = "PATH", requires = "address")]
    pub(crate) system: Option<String>,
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

/// The BMC protocols for which `bmc add` and `bmc map` write entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum, strum::Display)]
#[strum(serialize_all = "snake_case")]
pub(crate) enum MapProvider {
    /// Redfish over HTTPS.
    Redfish,
    /// IPMI 2.0 over LAN.
    Ipmi,
}

/// Show storage leases.
#[derive(Debug, Subcommand)]
pub(crate) enum LeaseCommand {
    /// Show the storage leases of all members, and whether they could fence a member. Changes nothing.
    ///
    /// Run it on the worker's host. The exit code is 1 if a lockspace cannot be read.
    Check(CommonArgs<StorageLeaseCheckOptions>),
    /// Print a file for sanlock_hosts, worked out from the cluster and the names in the leases. Changes nothing.
    ///
    /// Run it on the worker's host while all servers are up. Read the file before you use it, and attest the
    /// watchdogs in it. The exit code is 1 if something was left out because it is not certain.
    Hosts(ConfigArgs<StorageLeaseHostsOptions>),
}
