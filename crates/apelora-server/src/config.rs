//! The server's configuration.

use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use apelora_status::document::SettingStatus;
use time::PrimitiveDateTime;
use uuid::Uuid;

use crate::Microversion;
use crate::policy::PolicyFiles;
use crate::simulation::Simulation;

/// How callers are authenticated.
#[derive(Debug, Clone)]
pub enum AuthStrategy {
    /// No authentication: every caller has system authority. Allowed on loopback addresses only.
    NoAuth,
    /// User name and password.
    HttpBasic {
        /// An htpasswd file with bcrypt hashes. It is read again when it changes.
        user_file: PathBuf,
    },
    /// Keystone tokens.
    Keystone(Box<KeystoneAuth>),
}

/// How tokens are validated with Keystone, and the Keystone address for clients.
#[derive(Debug, Clone)]
pub struct KeystoneAuth {
    /// The settings for validating tokens with Keystone.
    pub validation: apelora_keystone::Config,
    /// The Keystone URL advertised to clients without a token. Defaults to the URL that this service uses.
    pub public_url: Option<String>,
}

/// Certificate and key for HTTPS. They are read again when they change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsFiles {
    /// PEM file with the server's certificate, followed by those of its issuers.
    pub cert: PathBuf,
    /// PEM file with the private key.
    pub key: PathBuf,
}

/// The server's resource limits and timeouts, and how often it checks files for changes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerLimits {
    /// Maximum number of open connections. When the limit is reached, an idle one is closed.
    pub connections: usize,
    /// Maximum number of API requests that run at the same time.
    pub in_flight: usize,
    /// Maximum number of queued requests. Further ones get a 503.
    pub queued: usize,
    /// Maximum time in the queue. After it, a request gets a 503.
    pub queue_wait: Duration,
    /// Timeout for receiving the request line and headers. It also limits the idle time between two requests.
    pub head_timeout: Duration,
    /// Timeout for the body of a request.
    pub body_timeout: Duration,
    /// How long the server waits for a client that has stopped reading a response.
    pub write_timeout: Duration,
    /// How long running requests may take to finish when the server stops.
    pub stop_timeout: Duration,
    /// How often the user, policy and certificate files are checked for changes.
    pub reload_interval: Duration,
}

impl Default for ServerLimits {
    fn default() -> Self {
        Self {
            connections: 512,
            in_flight: 64,
            queued: 256,
            queue_wait: Duration::from_secs(5),
            head_timeout: Duration::from_secs(30),
            body_timeout: Duration::from_secs(30),
            write_timeout: Duration::from_secs(30),
            stop_timeout: Duration::from_secs(30),
            reload_interval: Duration::from_secs(1),
        }
    }
}

/// The server's configuration.
#[derive(Debug, Clone)]
pub struct ServerConfig {
    /// The address to listen on. Port 0 selects any free port.
    pub listen: SocketAddr,
    /// How callers are authenticated.
    pub auth: AuthStrategy,
    /// What authenticated callers may do.
    pub policy: PolicyFiles,
    /// Certificate and key for HTTPS. If `None`, the server uses plain HTTP.
    pub tls: Option<TlsFiles>,
    /// Whether a new notification target may get its secrets over plain HTTP.
    pub plain_http: bool,
    /// This service's host name, reported in the `conductor` field of nodes and history records.
    pub host: String,
    /// The highest version of the Bare Metal API to offer.
    ///
    /// It is lower than [`Microversion::MAX`] if the database is shared with Ironic or an older service.
    pub max_microversion: Microversion,
    /// Whether to offer the typed maintenance API. It is versioned independently of `max_microversion`.
    pub typed_maintenance: bool,
    /// The URL for links in responses, without a trailing slash. If `None`, links contain the address that
    /// the client used.
    pub public_endpoint: Option<String>,
    /// Whether links in responses are built from a proxy's forwarding headers instead of `public_endpoint`.
    pub proxy_headers: bool,
    /// How long audit rows are kept; `None` if for ever. Older downtime counts as unknown.
    pub audit_retention: Option<Duration>,
    /// Resource limits and timeouts.
    pub limits: ServerLimits,
    /// The simulated cluster of the demo, or `None` if the cluster is real.
    pub simulation: Option<Arc<dyn Simulation>>,
    /// The effective settings for `/apelora/v1/settings`. They do not contain the values of secrets.
    pub settings: Vec<SettingStatus>,
    /// Is false while this host's accounts are older than those of the other hosts. Logins wait for it.
    pub has_caught_up: Option<tokio::sync::watch::Receiver<bool>>,
    /// With Apelora's replicated database: the Unix socket on which this host's agent confirms changes.
    pub confirmation_socket: Option<PathBuf>,
    /// The backups and certificates of this host, for the verdict.
    pub upkeep: Option<tokio::sync::watch::Receiver<apelora_status::upkeep::Upkeep>>,
}

impl ServerConfig {
    /// Creates the default configuration for the address `listen` and the host name `host`.
    pub fn new(listen: SocketAddr, host: impl Into<String>) -> Self {
        Self {
            listen,
            auth: AuthStrategy::NoAuth,
            policy: PolicyFiles::default(),
            tls: None,
            plain_http: false,
            host: host.into(),
            max_microversion: Microversion::MAX,
            typed_maintenance: true,
            public_endpoint: None,
            proxy_headers: false,
            audit_retention: None,
            limits: ServerLimits::default(),
            simulation: None,
            settings: Vec::new(),
            has_caught_up: None,
            confirmation_socket: None,
            upkeep: None,
        }
    }

    pub(crate) fn check(&self) -> Result<(), StartError> {
        if matches!(self.auth, AuthStrategy::NoAuth) && !self.listen.ip().is_loopback() {
            return Err(StartError::OpenToEverybody(self.listen));
        }
        if !(1..=255).contains(&self.host.chars().count()) || self.host.chars().any(char::is_control) {
            return Err(StartError::Host);
        }
        Ok(())
    }
}

/// Why the HTTP server cannot start. The message names the setting and says what to do.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// `noauth` is configured, but the listen address is not a loopback address.
    #[error(
        "listen: {0} is not a loopback address, and auth_strategy noauth lets everybody in; listen on 127.0.0.1 or ::1, or set auth_strategy to http_basic or keystone"
    )]
    OpenToEverybody(SocketAddr),
    /// The `host` setting is not a name of 1 to 255 printable characters.
    #[error("host: give a name of 1 to 255 printable characters")]
    Host,
    /// Listening on the address failed.
    #[error(
        "listen: cannot listen on {address}: {cause}; choose another address or stop the service that has it"
    )]
    Listen {
        /// The address that could not be bound.
        address: SocketAddr,
        /// The operating system's error.
        #[source]
        cause: std::io::Error,
    },
    /// The user file is unreadable or invalid.
    #[error("http_basic_user_file: {0}")]
    Users(String),
    /// The Keystone configuration is invalid.
    #[error("keystone: {0}")]
    Keystone(#[from] apelora_keystone::ConfigError),
    /// The policy is invalid.
    #[error("policy_file: {0}")]
    Policy(String),
    /// The certificate or the key is invalid.
    #[error("{0}")]
    Tls(String),
}

/// The clock and the id generator. Tests supply their own.
#[derive(Clone)]
pub struct ClockAndIds {
    now: Arc<dyn Fn() -> PrimitiveDateTime + Send + Sync>,
    new_id: Arc<dyn Fn() -> Uuid + Send + Sync>,
}

impl ClockAndIds {
    /// Wraps two functions: `now` must return the time in UTC, and `new_id` a new unguessable id.
    pub fn new(
        now: impl Fn() -> PrimitiveDateTime + Send + Sync + 'static,
        new_id: impl Fn() -> Uuid + Send + Sync + 'static,
    ) -> Self {
        Self { now: Arc::new(now), new_id: Arc::new(new_id) }
    }

    /// Returns the current time in UTC.
    pub(crate) fn now(&self) -> PrimitiveDateTime {
        (self.now)()
    }

    /// Returns a new id.
    pub(crate) fn new_id(&self) -> Uuid {
        (self.new_id)()
    }
}

impl fmt::Debug for ClockAndIds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClockAndIds")
    }
}
