//! The configuration of `apelora worker`, and of the check commands that read the same files.

use std::fmt::Display;
use std::net::SocketAddr;
use std::path::PathBuf;

use apelora_fencing::Limits;
use apelora_http::{ClientIdentity, Endpoint, Trust};
use apelora_status::text::Describe as _;
use apelora_worker::{IncusConfig, incus_endpoint};

use super::database::{DatabaseSettings, LogSettings};
use super::error::UsageError;
use super::parse::number;
use super::resolve::{Configuration, RawValues};
use super::setting::{SettingSpec, settings};
use crate::local::daemon::Daemon;

settings! {
    /// Settings that only the worker reads.
    struct WorkerSettings {
        /// Address and port for the worker's metrics and health checks, served without authentication. Port 0
        /// picks a free port
        worker_listen: SocketAddr = Default("127.0.0.1:9642"), "ADDRESS:PORT", RawValues::address;
        /// Seconds for which a member must be Offline without interruption before it is powered off (20 to 3600)
        bmc_fence_after_secs: u32 = Default("30"), "SECONDS", number(SHORTEST_FENCE_AFTER..=3_600);
        /// Longest boot time of a server in seconds. A server that was powered on or restarted is not powered off before
        /// that time has passed (60 to 3600)
        bmc_boot_secs: u32 = Default("1200"), "SECONDS", number(60..=3_600);
        /// If 1, a member is powered off only if it has reported a hardware UUID that matches the BMC map. With
        /// 0, swapped entries of members without a UUID of their own get the wrong server powered off
        bmc_require_verified: bool = Default("1"), "0|1", RawValues::flag;
        /// The member, or the instance as PROJECT/NAME, whose failure ends the database. `none` if it is outside
        /// the cluster or fails over by itself. By default, the database server is asked where it runs
        database_runs_on: Option<String> = Example("none"), "NAME", RawValues::optional;
        /// If 1, a member is not powered off while its whole failure domain is Offline. Does not apply to domains with
        /// only one member
        failure_domain_rule: bool = Default("0"), "0|1", RawValues::flag;
        /// Roster of the network lease, if it is not /etc/apelora/network-lease.json, which `apelora network-lease
        /// enable` writes. For test labs. While the file does not exist, the network lease is off
        network_lease_roster: Option<PathBuf> = Example("/etc/apelora/network-lease.json"), "FILE", optional_path;
        /// Seconds between two polls of the cluster (1 to 10). After a gap of more than two intervals, the
        /// grace period of an Offline member restarts from zero
        pass_interval_secs: u32 = Default("5"), "SECONDS", number(1..=10);
        /// How many instances a failover starts at the same time on each surviving server (1 to 64). By default, a
        /// quarter of that server's CPU threads, at least 4 and at most 32. A start that takes over 20 s no longer counts
        starts_per_server: Option<u32> = Example("8"), "COUNT", optional_start_limit;
    }
}

settings! {
    /// The connection to the cluster.
    struct IncusSettings {
        /// Incus cluster: unix:///PATH or https://HOST (default port 8443). Give several URLs, separated by
        /// commas, to cross-check the member list
        incus_url: Vec<String> = Default("unix:///var/lib/incus/unix.socket"), "URL,...", incus_urls;
        /// PEM file with the worker's certificate for Incus over HTTPS
        incus_client_cert: Option<PathBuf> = Example("/etc/apelora/incus-client.crt"), "FILE", RawValues::readable_file;
        /// Private key of incus_client_cert, as PEM
        incus_client_key: Option<PathBuf> = Example("/etc/apelora/incus-client.key"), "FILE", RawValues::readable_file;
        /// PEM file with the Incus server certificate to trust (`cluster.crt`). During a rotation, include
        /// the old and the new certificate. The value `system` trusts the system's CAs instead
        incus_server_cert: Option<PathBuf> = Example("/etc/apelora/incus-cluster.crt"), "FILE", server_cert;
    }
}

settings! {
    /// Facts about the cluster that the operator vouches for.
    struct IncusAttestations {
        /// Set to 1 to trust one member's view of the cluster. Failures are then not cross-checked with a
        /// second member
        incus_single_view: bool = Default("0"), "0|1", RawValues::flag;
        /// Set to 1 to confirm that cluster.healing_threshold is 0 in Incus. Used only if the worker is not
        /// allowed to read that Incus setting
        incus_healing_off: bool = Default("0"), "0|1", RawValues::flag;
        /// Storage pools that you guarantee are accessible to all members. Used only if Incus does not let
        /// the worker read the pools' drivers
        incus_shared_pools: Vec<String> = Example("shared"), "POOL,...", RawValues::list;
    }
}

settings! {
    /// Settings for the BMC map and for `lima`, the power provider for test labs.
    struct BmcSettings {
        /// BMC map (JSON): which members may be powered off, and through which BMC. Without it, nothing is ever powered
        /// off
        bmc_map: Option<PathBuf> = Example("/etc/apelora/bmc.json"), "FILE", RawValues::readable_file;
        /// Set to 1 to allow the power provider `lima`, which stops virtual machines on this host, and to let
        /// the network lease cover any shared pool, `raw.lxc` and `raw.qemu`. For test labs only
        bmc_allow_lab: bool = Default("0"), "0|1", RawValues::flag;
        /// Virtual machines that the provider `lima` never stops, separated by commas
        lab_san_vms: Vec<String> = Default("apelora-san"), "NAME,...", RawValues::list;
    }
}

settings! {
    /// Settings for reading the members' storage leases.
    struct StorageLeaseSettings {
        /// JSON file that lists the sanlock lockspaces and each member's host ids, and says which members
        /// have a watchdog. If unset, storage leases are not read
        sanlock_hosts: Option<PathBuf> = Example("/etc/apelora/sanlock-hosts.json"), "FILE", RawValues::readable_file;
        /// If 1, sanlock is told that a powered-off member is dead, so that its instances need not wait for its locks
        /// to expire. Needs sanlock_hosts
        sanlock_takeover: bool = Default("0"), "0|1", RawValues::flag;
    }
}

settings! {
    /// The connection to sanlock.
    struct SanlockSettings {
        /// Socket of the sanlock daemon on this host
        sanlock_socket: PathBuf = Default("/run/sanlock/sanlock.sock"), "PATH", path;
    }
}

fn path(values: &RawValues, setting: &SettingSpec) -> Result<PathBuf, UsageError> {
    values.text(setting).map(PathBuf::from)
}

fn optional_start_limit(values: &RawValues, setting: &SettingSpec) -> Result<Option<u32>, UsageError> {
    values.optional(setting)?.map(|_| number(1..=64)(values, setting)).transpose()
}

fn optional_path(values: &RawValues, setting: &SettingSpec) -> Result<Option<PathBuf>, UsageError> {
    Ok(values.optional(setting)?.map(PathBuf::from))
}

/// The shortest `bmc_fence_after_secs`, in seconds.
const SHORTEST_FENCE_AFTER: u32 = Limits::PRODUCTION.fence_after_min.as_secs() as u32;

/// Configuration of `apelora worker`.
#[derive(Debug, Clone)]
pub struct WorkerOptions {
    pub database: DatabaseSettings,
    pub worker: WorkerSettings,
    /// The timing limits of the fencing protocol.
    pub limits: Limits,
    pub incus: IncusConfig,
    pub bmcs: BmcSettings,
    pub storage_leases: StorageLeaseSettings,
    pub sanlock: SanlockSettings,
    pub log: LogSettings,
    /// The name and source of the former setting `dry_run`, if it is still there.
    dry_run: Option<String>,
}

impl WorkerOptions {
    /// Fails while the former setting `dry_run` is there. Loading does not, so that a worker can wait for its removal.
    pub fn check_dry_run(&self) -> Result<(), UsageError> {
        self.dry_run.as_deref().map_or(Ok(()), |label| Err(crate::upgrade::dry_run::refusal(label)))
    }
}

impl Configuration for WorkerOptions {
    fn settings() -> Vec<&'static SettingSpec> {
        let files = [
            BmcSettings::settings(),
            StorageLeaseSettings::settings(),
            SanlockSettings::settings(),
            LogSettings::settings(),
        ]
        .concat();
        let incus = [IncusSettings::settings(), IncusAttestations::settings()].concat();
        [DatabaseSettings::settings(), WorkerSettings::settings(), incus, files].concat()
    }

    fn build(values: &RawValues) -> Result<Self, UsageError> {
        let worker = WorkerSettings::build(values)?;
        let storage_leases = StorageLeaseSettings::build(values)?;
        if storage_leases.sanlock_takeover && storage_leases.sanlock_hosts.is_none() {
            return Err(values.invalid(
                StorageLeaseSettings::sanlock_takeover(),
                "no locks can be taken over without the members' host ids",
                "set sanlock_hosts (APELORA_SANLOCK_HOSTS); `apelora lease hosts` prints its file",
            ));
        }
        let [fence_after, pass_interval, boot_time] =
            [worker.bmc_fence_after_secs, worker.pass_interval_secs, worker.bmc_boot_secs].map(Into::into);
        Ok(Self {
            dry_run: values.dry_run.clone(),
            database: DatabaseSettings::build(values)?,
            worker,
            limits: Limits::configured(fence_after, pass_interval, boot_time)
                .map_err(|error| UsageError::new(error.describe()))?,
            incus: IncusConfig::build(values)?,
            bmcs: BmcSettings::build(values)?,
            storage_leases,
            sanlock: SanlockSettings::build(values)?,
            log: LogSettings::build(values)?,
        })
    }
}

/// The Incus settings of commands such as `member work` and `bmc check`.
///
/// Only the connection settings have command-line flags. The `IncusAttestations` come from the
/// configuration file or the environment.
impl Configuration for IncusConfig {
    fn settings() -> Vec<&'static SettingSpec> {
        IncusSettings::settings()
    }

    fn build(values: &RawValues) -> Result<Self, UsageError> {
        let settings = IncusSettings::build(values)?;
        let attested = IncusAttestations::build(values)?;
        if attested.incus_single_view && settings.incus_url.len() > 1 {
            return Err(values.invalid(
                IncusAttestations::incus_single_view(),
                "has no effect with several endpoints in incus_url, because they confirm each other",
                "remove this setting, or all endpoints but one",
            ));
        }
        let is_https = |url: &String| matches!(incus_endpoint(url), Ok(Endpoint::Https(_)));
        check_certificates(values, &settings, settings.incus_url.iter().any(is_https))?;
        let pinned = settings.incus_server_cert.as_deref();
        let daemons =
            values.installation.iter().flat_map(|installation| Daemon::candidates(installation, pinned));
        // The worker must not take over the certificate of another cluster.
        let daemon = <[Daemon; 1]>::try_from(Vec::from_iter(daemons)).ok();
        Ok(Self {
            urls: settings.incus_url,
            client_cert: settings.incus_client_cert,
            client_key: settings.incus_client_key,
            server_cert: settings.incus_server_cert,
            daemon_folder: daemon.map(|[daemon]| daemon.folder),
            state_folder: values.installation.as_ref().map(super::Installation::worker_folder),
            single_view: attested.incus_single_view,
            healing_off: attested.incus_healing_off,
            shared_pools: attested.incus_shared_pools,
        })
    }
}

/// Parses the list of Incus URLs. Fails if one is invalid, or if two name the same endpoint.
fn incus_urls(values: &RawValues, setting: &SettingSpec) -> Result<Vec<String>, UsageError> {
    let urls = values.list(setting)?;
    let mut endpoints = Vec::new();
    for url in &urls {
        let endpoint = incus_endpoint(url).map_err(|error| {
            values.invalid(setting, &error.to_string(), "separate several endpoints with commas")
        })?;
        if endpoints.contains(&endpoint) {
            return Err(values.invalid(
                setting,
                &format!("{endpoint} is given twice, but a member cannot confirm its own view"),
                "give each member once",
            ));
        }
        endpoints.push(endpoint);
    }
    Ok(urls)
}

/// Returns the file of trusted certificates, or `None` if the value `system` selects the system's CAs.
fn server_cert(values: &RawValues, setting: &SettingSpec) -> Result<Option<PathBuf>, UsageError> {
    if values.optional(setting)?.as_deref() == Some("system") {
        Ok(None)
    } else {
        values.readable_file(setting)
    }
}

/// Validates the certificate settings. HTTPS needs both a client and a server certificate; other connections
/// use neither.
fn check_certificates(values: &RawValues, settings: &IncusSettings, https: bool) -> Result<(), UsageError> {
    type Names = IncusSettings;
    let (cert, key) = (Names::incus_client_cert(), Names::incus_client_key());
    let all = [cert, key, Names::incus_server_cert()];
    if !https {
        return match all.into_iter().find(|setting| values.is_explicit(setting)) {
            None => Ok(()),
            Some(setting) => Err(values.invalid(
                setting,
                "has no effect without an https endpoint in incus_url",
                "use https in incus_url, or remove this setting",
            )),
        };
    }
    let (client_cert, client_key) = match (&settings.incus_client_cert, &settings.incus_client_key) {
        (Some(_), None) => {
            return Err(values.invalid(cert, "has no private key", "set incus_client_key too"));
        }
        (None, Some(_)) => {
            return Err(values.invalid(key, "has no certificate", "set incus_client_cert too"));
        }
        (Some(client_cert), Some(client_key)) if values.is_explicit(all[2]) => (client_cert, client_key),
        (client_cert, _) => {
            let (setting, hint) = match client_cert {
                None => (cert, "without it, Incus does not show the cluster"),
                Some(_) => (all[2], "its cluster.crt, or the word `system` for the system's authorities"),
            };
            return Err(values.invalid(
                Names::incus_url(),
                &format!("an https Incus needs {setting}: {hint}"),
                &format!("set {setting} ({})", setting.env()),
            ));
        }
    };
    let file_error =
        |setting, error: &dyn Display| UsageError::new(format_args!("{}: {error}", values.label(setting)));
    ClientIdentity::from_files(client_cert, client_key).map_err(|error| file_error(cert, &error))?;
    if let Some(path) = &settings.incus_server_cert {
        Trust::pinned_leaf_file(path).map_err(|error| file_error(all[2], &error))?;
    }
    Ok(())
}

/// Configuration of `apelora bmc check`.
#[derive(Debug, Clone)]
pub struct BmcCheckOptions {
    /// The BMC settings. This command requires a BMC map.
    pub bmcs: BmcSettings,
    /// The Incus connection settings, or the error from loading them. The command uses the connection to ask
    /// members for their hardware UUIDs.
    pub incus: Result<IncusConfig, UsageError>,
    pub log: LogSettings,
}

impl Configuration for BmcCheckOptions {
    fn settings() -> Vec<&'static SettingSpec> {
        [BmcSettings::settings(), IncusConfig::settings(), LogSettings::settings()].concat()
    }

    fn build(values: &RawValues) -> Result<Self, UsageError> {
        values.text(BmcSettings::bmc_map()).map_err(|error| {
            UsageError::new(format_args!(
                "{error}, or run `apelora setup` as root. `apelora bmc check --address ADDRESS --user NAME` needs no \
                 BMC map"
            ))
        })?;
        let bmcs = BmcSettings::build(values)?;
        Ok(Self { bmcs, incus: IncusConfig::build(values), log: LogSettings::build(values)? })
    }
}

/// Configuration of `apelora lease check`.
#[derive(Debug, Clone)]
pub struct StorageLeaseCheckOptions {
    pub storage_leases: StorageLeaseSettings,
    pub sanlock: SanlockSettings,
    /// The database in which the worker recorded live storage leases, or `None` if the user named no
    /// database.
    pub database: Option<DatabaseSettings>,
    pub log: LogSettings,
}

impl Configuration for StorageLeaseCheckOptions {
    fn settings() -> Vec<&'static SettingSpec> {
        [
            StorageLeaseSettings::settings(),
            SanlockSettings::settings(),
            DatabaseSettings::settings(),
            LogSettings::settings(),
        ]
        .concat()
    }

    fn build(values: &RawValues) -> Result<Self, UsageError> {
        values.text(StorageLeaseSettings::sanlock_hosts())?;
        let database = DatabaseSettings::build(values)?;
        Ok(Self {
            storage_leases: StorageLeaseSettings::build(values)?,
            sanlock: SanlockSettings::build(values)?,
            database: values.is_explicit(DatabaseSettings::database_url()).then_some(database),
            log: LogSettings::build(values)?,
        })
    }
}

/// Configuration of `apelora lease hosts`.
#[derive(Debug, Clone)]
pub struct StorageLeaseHostsOptions {
    pub sanlock: SanlockSettings,
    pub incus: IncusConfig,
}

impl Configuration for StorageLeaseHostsOptions {
    fn settings() -> Vec<&'static SettingSpec> {
        [SanlockSettings::settings(), IncusConfig::settings()].concat()
    }

    fn build(values: &RawValues) -> Result<Self, UsageError> {
        Ok(Self { sanlock: SanlockSettings::build(values)?, incus: IncusConfig::build(values)? })
    }
}

#[cfg(test)]
mod tests;
