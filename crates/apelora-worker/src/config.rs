//! The configuration of a worker.

use std::fmt::Display;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use apelora_fencing::Limits;
use apelora_fencing::limits::LimitError;
use apelora_fencing::storage_lease::LeaseConfig;
use apelora_http::{ClientIdentity, Endpoint, Trust};
use apelora_incus::Client;
use apelora_status::document::SettingStatus;
use apelora_status::text::Describe as _;

use crate::cluster_trust::ClusterTrust;
use crate::network_lease::Agents;
use crate::provider::ProviderSettings;

/// Configuration of a worker.
#[derive(Clone, Debug)]
pub struct WorkerConfig {
    /// Address of the HTTP endpoints for metrics and health (`APELORA_WORKER_LISTEN`).
    pub listen: SocketAddr,
    /// The worker's host name (`APELORA_HOST`).
    ///
    /// If it equals a member's name, the worker assumes that it runs on that member.
    pub host: String,
    /// The host name that the operating system reports. It may differ from `host`.
    pub node_name: Option<String>,
    /// The host's MAC addresses, in lower case. They show whether the host is an instance of the cluster.
    pub mac_addresses: Vec<String>,
    /// Time limits of the fencing protocol, as returned by [`Limits::configured`].
    pub limits: Limits,
    /// Connection to the cluster.
    pub incus: IncusConfig,
    /// File with the BMC map (`APELORA_BMC_MAP`). Without it, no server is ever switched off.
    pub bmc_map: Option<PathBuf>,
    /// Settings of the BMC providers.
    pub providers: ProviderSettings,
    /// Whether to switch off only members whose hardware UUID matches the BMC map (`APELORA_BMC_REQUIRE_VERIFIED`).
    pub verified_only: bool,
    /// Whether to refuse power-offs while a whole failure domain is Offline (`APELORA_FAILURE_DOMAIN_RULE`).
    pub failure_domain_rule: bool,
    /// The member or instance that runs the database, if the operator names it (`APELORA_DATABASE_RUNS_ON`).
    pub database_runs_on: Option<String>,
    /// The storage lease configuration (`APELORA_SANLOCK_HOSTS`), from [`crate::storage_leases::load_hosts`].
    pub leases: LeaseConfig,
    /// The socket of the sanlock daemon (`APELORA_SANLOCK_SOCKET`).
    pub sanlock_socket: PathBuf,
    /// Whether to tell sanlock that a switched-off member is dead (`APELORA_SANLOCK_TAKEOVER`).
    pub take_over_locks: bool,
    /// How many instances may be starting on one member (`APELORA_STARTS_PER_SERVER`). By default, its CPU
    /// threads decide that.
    pub starts_per_server: Option<usize>,
    /// The agents of the network lease (`APELORA_NETWORK_LEASE_ROSTER`). Without them, the lease counts as off.
    pub agents: Option<Arc<dyn Agents>>,
    /// Whether to decide and audit without switching anything off (`--dry-run`).
    pub dry_run: bool,
    /// The settings in effect, to be shown in the status document. Secrets are listed by name only.
    pub effective_settings: Vec<SettingStatus>,
    /// Intervals that are not part of the fencing protocol.
    pub intervals: Intervals,
    /// Is false while this host's configuration is older than that of the other hosts. The worker then takes no lead.
    pub has_caught_up: Option<tokio::sync::watch::Receiver<bool>>,
    /// The backups and certificates of this host, for the worker's report.
    pub upkeep: Option<tokio::sync::watch::Receiver<apelora_status::upkeep::Upkeep>>,
}

/// Connection to the Incus cluster, and facts about it that the operator attests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IncusConfig {
    /// Endpoints, such as `https://host:8443` or `unix:///path`; at least one (`APELORA_INCUS_URL`).
    pub urls: Vec<String>,
    /// File with the client certificate, PEM (`APELORA_INCUS_CLIENT_CERT`).
    pub client_cert: Option<PathBuf>,
    /// File with the client certificate's key, PEM (`APELORA_INCUS_CLIENT_KEY`).
    pub client_key: Option<PathBuf>,
    /// File with the cluster's certificate, PEM (`APELORA_INCUS_SERVER_CERT`).
    ///
    /// To prepare a certificate rotation, the file may also contain the new certificate. The worker reads it
    /// again in every pass. If no file is set, the system's root certificates are used.
    pub server_cert: Option<PathBuf>,
    /// The folder of this host's Incus or LXD daemon, such as `/var/lib/incus`. It need not exist.
    pub daemon_folder: Option<PathBuf>,
    /// The folder in which the worker remembers the certificates that it has followed.
    pub state_folder: Option<PathBuf>,
    /// Whether the operator accepts a member list from one endpoint instead of two
    /// (`APELORA_INCUS_SINGLE_VIEW`).
    pub single_view: bool,
    /// The operator's assurance that Incus' own healing is off (`APELORA_INCUS_HEALING_OFF`). The worker
    /// relies on it only if the Incus setting cannot be read.
    pub healing_off: bool,
    /// Storage pools that every member can access (`APELORA_INCUS_SHARED_POOLS`). The worker uses this list
    /// only if it cannot read the pools' drivers.
    pub shared_pools: Vec<String>,
}

impl Default for IncusConfig {
    fn default() -> Self {
        Self {
            urls: vec!["unix:///var/lib/incus/unix.socket".into()],
            client_cert: None,
            client_key: None,
            server_cert: None,
            daemon_folder: None,
            state_folder: None,
            single_view: false,
            healing_off: false,
            shared_pools: Vec::new(),
        }
    }
}

/// Intervals that do not affect safety.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Intervals {
    /// Time between two attempts to acquire the leader lease.
    pub campaign: Duration,
    /// Maximum random delay added to the `campaign` interval, so that workers do not all try to become leader
    /// at once.
    pub jitter: Duration,
}

impl Default for Intervals {
    fn default() -> Self {
        Self { campaign: Duration::from_secs(3), jitter: Duration::from_secs(1) }
    }
}

/// Why a worker cannot start.
#[derive(Debug, thiserror::Error)]
pub enum WorkerError {
    /// A time limit is out of range.
    #[error("{}", .0.describe())]
    Limits(LimitError),
    /// A setting is invalid.
    #[error("{setting}: {problem}")]
    Setting {
        /// The name of the setting.
        setting: &'static str,
        /// What is wrong, with the remedy.
        problem: String,
    },
    /// The worker cannot listen on the configured address.
    #[error("APELORA_WORKER_LISTEN: {address} cannot be listened on ({cause}); set another address or port")]
    Listen {
        /// The address that the worker tried to listen on.
        address: SocketAddr,
        /// The I/O error.
        cause: io::Error,
    },
}

fn invalid(setting: &'static str, problem: impl Display) -> WorkerError {
    WorkerError::Setting { setting, problem: problem.to_string() }
}

/// Endpoints and certificates for the cluster, loaded from [`IncusConfig`].
#[derive(Debug)]
pub(crate) struct ClusterAccess {
    pub(crate) endpoints: Vec<Endpoint>,
    pub(crate) trust: Arc<ClusterTrust>,
    pub(crate) identity: Option<Arc<ClientIdentity>>,
}

impl ClusterAccess {
    /// Creates a client for each endpoint, which accepts the certificates of `trust`.
    pub(crate) fn clients_with(&self, trust: &Trust) -> Vec<Client> {
        let client =
            |endpoint: &Endpoint| Client::new(endpoint.clone(), trust.clone(), self.identity.clone());
        self.endpoints.iter().map(client).collect()
    }

    /// Takes over a renewed certificate from this host's Incus daemon.
    pub(crate) async fn follow_local_daemon(&self) {
        let connect = |endpoint, trust| Client::new(endpoint, trust, self.identity.clone());
        self.trust.follow_local_daemon(&self.endpoints, connect).await;
    }

    /// Creates a command's client for each endpoint.
    pub(crate) async fn clients(&self) -> Vec<Client> {
        self.follow_local_daemon().await;
        self.clients_with(&self.trust.for_clients())
    }
}

impl WorkerConfig {
    /// Returns the default configuration for a worker named `host`.
    #[must_use]
    pub fn new(host: impl Into<String>) -> Self {
        Self {
            listen: (Ipv4Addr::LOCALHOST, 9642).into(),
            host: host.into(),
            node_name: None,
            mac_addresses: Vec::new(),
            limits: Limits::PRODUCTION,
            incus: IncusConfig::default(),
            bmc_map: None,
            providers: ProviderSettings::default(),
            verified_only: true,
            database_runs_on: None,
            failure_domain_rule: false,
            leases: LeaseConfig::default(),
            sanlock_socket: apelora_sanlock::DEFAULT_SOCKET.into(),
            take_over_locks: false,
            starts_per_server: None,
            agents: None,
            dry_run: false,
            effective_settings: Vec::new(),
            intervals: Intervals::default(),
            has_caught_up: None,
            upkeep: None,
        }
    }

    /// Checks the settings without any I/O.
    ///
    /// # Errors
    /// Fails at the first invalid setting. The error says how to fix it.
    pub(crate) fn check(&self) -> Result<(), WorkerError> {
        let Limits { fence_after, pass_interval, boot_time, .. } = &self.limits;
        let configured =
            Limits::configured(fence_after.as_secs(), pass_interval.as_secs(), boot_time.as_secs())
                .map_err(WorkerError::Limits)?;
        if configured != self.limits {
            // `fence_after`, `pass_interval` and `boot_time` are the only configurable limits.
            let rule = self
                .limits
                .violated_constraint()
                .unwrap_or("whole seconds, and the built-in values for all other limits");
            return Err(WorkerError::Limits(LimitError::Relation { rule }));
        }
        if self.host.is_empty() || self.host.len() > 255 || self.host.chars().any(char::is_control) {
            return Err(invalid("APELORA_HOST", "give the service a name of 1 to 255 printable characters"));
        }
        if self.intervals.campaign.is_zero() {
            return Err(invalid("the worker's intervals", "`campaign` must be more than zero"));
        }
        Ok(())
    }

    /// Returns the names under which the cluster might list this host.
    pub(crate) fn host_names(&self) -> Vec<String> {
        std::iter::once(&self.host).chain(&self.node_name).filter(|name| !name.is_empty()).cloned().collect()
    }
}

impl IncusConfig {
    /// Parses the endpoints and loads the certificates.
    ///
    /// # Errors
    /// Fails at the first invalid setting. The error says how to fix it.
    pub(crate) fn access(&self) -> Result<ClusterAccess, WorkerError> {
        let endpoint =
            |url: &String| apelora_incus::endpoint(url).map_err(|e| invalid("APELORA_INCUS_URL", e));
        let endpoints = self.urls.iter().map(endpoint).collect::<Result<Vec<_>, _>>()?;
        if endpoints.is_empty() {
            let problem = "name at least one endpoint, such as unix:///var/lib/incus/unix.socket";
            return Err(invalid("APELORA_INCUS_URL", problem));
        }
        let identity = match (&self.client_cert, &self.client_key) {
            (Some(cert), Some(key)) => {
                let read = ClientIdentity::from_files(cert, key);
                Some(Arc::new(read.map_err(|e| invalid("APELORA_INCUS_CLIENT_CERT", e))?))
            }
            (None, None) => None,
            (Some(_), None) => {
                return Err(invalid("APELORA_INCUS_CLIENT_KEY", "name the certificate's key too"));
            }
            (None, Some(_)) => {
                return Err(invalid("APELORA_INCUS_CLIENT_CERT", "name the key's certificate too"));
            }
        };
        if identity.is_none() && endpoints.iter().any(|e| !matches!(e, Endpoint::Unix(_))) {
            let problem = "an https endpoint needs a client certificate and its key; trust it with `incus config trust add-certificate` (LXD: `lxc config trust add`)";
            return Err(invalid("APELORA_INCUS_CLIENT_CERT", problem));
        }
        let trust = ClusterTrust::load(self).map_err(|e| invalid("APELORA_INCUS_SERVER_CERT", e))?;
        Ok(ClusterAccess { endpoints, trust, identity })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_grace_below_twenty_does_not_start() {
        let mut config = WorkerConfig::new("w1");
        assert!(config.check().is_ok());
        config.limits.fence_after = Duration::from_secs(19);
        let refused = config.check().unwrap_err().to_string();
        assert!(refused.contains("APELORA_BMC_FENCE_AFTER_SECS") && refused.contains("20"), "{refused}");
    }

    #[test]
    fn no_other_figure_can_be_chosen() {
        let changes: [fn(&mut Limits); 4] = [
            |l| l.fence_after = Duration::from_millis(20_500),
            |l| l.loop_guard = Duration::from_secs(1),
            |l| l.fence_after_min = Duration::ZERO,
            |l| l.off_gap_sent = Duration::ZERO,
        ];
        for change in changes {
            let mut config = WorkerConfig::new("w1");
            change(&mut config.limits);
            assert!(matches!(config.check(), Err(WorkerError::Limits(_))));
        }
    }

    #[test]
    fn endpoints_and_certificates_belong_together() {
        let incus = IncusConfig::default();
        assert_eq!(incus.access().unwrap().endpoints.len(), 1);
        let none = IncusConfig { urls: vec![], ..incus.clone() };
        let no_certificate = IncusConfig { urls: vec!["https://10.0.0.1".into()], ..incus.clone() };
        let no_key = IncusConfig { client_cert: Some("c.pem".into()), ..incus.clone() };
        let no_scheme = IncusConfig { urls: vec!["incus1:8443".into()], ..incus };
        for (config, setting) in [
            (none, "APELORA_INCUS_URL"),
            (no_certificate, "APELORA_INCUS_CLIENT_CERT"),
            (no_key, "APELORA_INCUS_CLIENT_KEY"),
            (no_scheme, "APELORA_INCUS_URL"),
        ] {
            let refused = config.access().err().unwrap().to_string();
            assert!(refused.starts_with(setting), "{refused}");
        }
    }

    #[test]
    fn a_pipe_holds_no_certificate_and_is_not_waited_for() {
        let folder = tempfile::tempdir().unwrap();
        let pipe = folder.path().join("pipe");
        assert!(std::process::Command::new("mkfifo").arg(&pipe).status().unwrap().success());
        let config = IncusConfig { server_cert: Some(pipe.clone()), ..IncusConfig::default() };
        let refused = config.access().err().unwrap().to_string();
        assert!(
            refused.contains("it is a pipe") && refused.contains("APELORA_INCUS_SERVER_CERT"),
            "{refused}"
        );
    }
}
