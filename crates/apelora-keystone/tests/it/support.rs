//! Shared test helpers: recorded data, a simulated Keystone, and connections in memory.

use std::fs;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use apelora_http::{Cause, Dial, Dialed, Dialing, Endpoint};
use apelora_keystone::{
    AuthError, AuthRequest, Config, Credentials, Identity, Token, Trust, Validator, ValidatorLimits,
};
use apelora_lab::keystone::{Keystone, KeystoneCall};
use apelora_lab::redfish::{CertificateAuthority, CertificatePlan, HttpsServer, TlsVersion};
use serde_json::Value;
use time::OffsetDateTime;
use time::macros::datetime;
use tokio::io::duplex;
use tokio::time::Instant;

/// A time at which the recorded tokens are valid.
pub(crate) const NOW: OffsetDateTime = datetime!(2026-11-30 00:10 UTC);

pub(crate) const PASSWORD: &str = "S3cr3t-\"marker\"";

/// The path of recorded data: under `APELORA_TEST_DATA` if that is set, otherwise in the workspace.
pub(crate) fn data(name: &str) -> PathBuf {
    let from_env = env("APELORA_TEST_DATA").map(PathBuf::from);
    let candidates =
        || Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().map(|folder| folder.join("tests/data"));
    let root = from_env.or_else(|| candidates().find(|folder| folder.join("policy/keystone").is_dir()));
    root.expect("tests/data/policy, or a folder that APELORA_TEST_DATA names")
        .join("policy/keystone")
        .join(name)
}

#[expect(clippy::disallowed_methods, reason = "the one place where these tests read the environment")]
pub(crate) fn env(name: &str) -> Option<String> {
    std::env::var(name).ok()
}

pub(crate) fn json(path: &Path) -> Value {
    serde_json::from_slice(&fs::read(path).unwrap()).unwrap()
}

/// Keystone's recorded validation response for the token of the test user `persona`.
pub(crate) fn body(persona: &str) -> Value {
    json(&data(&format!("token-{persona}.json")))["validate"]["response"]["body"].clone()
}

/// The CA that the tests trust.
pub(crate) fn authority() -> &'static CertificateAuthority {
    static AUTHORITY: OnceLock<CertificateAuthority> = OnceLock::new();
    AUTHORITY.get_or_init(|| CertificateAuthority::new("Test authority").unwrap())
}

/// Writes `pem` to a new CA file and returns its path.
pub(crate) fn ca_file(pem: &str) -> PathBuf {
    static NUMBER: AtomicU32 = AtomicU32::new(0);
    let number = NUMBER.fetch_add(1, Ordering::Relaxed);
    let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("ca-{}-{number}.pem", std::process::id()));
    fs::write(&path, pem).unwrap();
    path
}

pub(crate) fn server(address: IpAddr) -> Arc<HttpsServer<Keystone>> {
    let identity = authority().issue(&CertificatePlan::for_address(address)).unwrap();
    let account = Keystone::account("apelora", PASSWORD, "service", "Default");
    HttpsServer::new(Keystone::new(account), identity.server(TlsVersion::V13).unwrap())
}

pub(crate) fn config(url: &str) -> Config {
    Config {
        url: url.to_owned(),
        trust: Trust::CaFile(ca_file(authority().pem())),
        allow_plain_http: false,
        credentials: Credentials {
            username: "apelora".to_owned(),
            password: PASSWORD.into(),
            user_domain_name: "Default".to_owned(),
            project_name: "service".to_owned(),
            project_domain_name: "Default".to_owned(),
        },
        service_type: "baremetal".to_owned(),
        service_token_roles: vec!["service".to_owned()],
        limits: ValidatorLimits::default(),
    }
}

/// Connects to an in-process server through an in-memory pipe.
///
/// Unlike a socket, the pipe ensures that Tokio's paused clock advances only when both ends are idle.
struct PipeDial {
    server: Arc<HttpsServer<Keystone>>,
    refuse: Arc<AtomicU32>,
}

impl Dial for PipeDial {
    fn dial<'a>(&'a self, _to: &'a Endpoint, _deadline: Instant) -> Dialing<'a> {
        Box::pin(async move {
            match self.refuse.load(Ordering::Relaxed) {
                0 => {}
                u32::MAX => std::future::pending().await,
                remaining => {
                    self.refuse.store(remaining - 1, Ordering::Relaxed);
                    let refused = std::io::ErrorKind::ConnectionRefused.into();
                    return Err(Cause::Connect { to: "keystone".to_owned(), error: refused });
                }
            }
            let (near, far) = duplex(64 * 1024);
            let server = Arc::clone(&self.server);
            tokio::spawn(async move { drop(server.serve(far).await) });
            Ok(Dialed { io: Box::new(near), peer: None })
        })
    }
}

/// A simulated Keystone and a validator that asks it.
#[derive(Clone)]
pub(crate) struct Lab {
    server: Arc<HttpsServer<Keystone>>,
    pub(crate) validator: Validator,
    refuse: Arc<AtomicU32>,
}

impl Lab {
    pub(crate) fn new() -> Self {
        Self::with_limits(|_| ())
    }

    pub(crate) fn with_limits(change: impl FnOnce(&mut ValidatorLimits)) -> Self {
        let address = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 20));
        let server = server(address);
        let refuse = Arc::new(AtomicU32::new(0));
        let mut config = config(&format!("https://{address}:5000"));
        change(&mut config.limits);
        let dial = PipeDial { server: Arc::clone(&server), refuse: Arc::clone(&refuse) };
        let validator = Validator::with_dialer(Arc::new(dial), config).unwrap();
        Self { server, validator, refuse }
    }

    pub(crate) fn keystone(&self) -> &Keystone {
        self.server.handler()
    }

    pub(crate) fn connections(&self) -> u64 {
        self.server.stats().connections()
    }

    /// Refuses the next `connects` connection attempts. With `u32::MAX`, all attempts hang instead.
    pub(crate) fn refuse(&self, connects: u32) {
        self.refuse.store(connects, Ordering::Relaxed);
    }

    /// The numbers of validation requests and of login requests that Keystone has received.
    pub(crate) fn request_counts(&self) -> (usize, usize) {
        (self.keystone().count(KeystoneCall::Validate), self.keystone().count(KeystoneCall::LogIn))
    }

    pub(crate) async fn validate(&self, raw: &str) -> Result<Identity, AuthError> {
        self.validate_at(raw, NOW).await
    }

    pub(crate) async fn validate_at(&self, raw: &str, now: OffsetDateTime) -> Result<Identity, AuthError> {
        let token = token(raw);
        let request = AuthRequest { token: &token, service_token: None, method: "GET", path: "/v1/nodes" };
        self.validator.validate(&request, now, far_deadline()).await
    }

    pub(crate) async fn validate_with_service(
        &self,
        raw: &str,
        service: &str,
    ) -> Result<Identity, AuthError> {
        let (token, service) = (token(raw), token(service));
        let request =
            AuthRequest { token: &token, service_token: Some(&service), method: "GET", path: "/v1/nodes" };
        self.validator.validate(&request, NOW, far_deadline()).await
    }
}

pub(crate) fn token(raw: &str) -> Token {
    Token::parse(raw.as_bytes()).unwrap()
}

/// A deadline so distant that the validator's own timeout always expires first.
pub(crate) fn far_deadline() -> Instant {
    Instant::now() + Duration::from_secs(3600)
}
