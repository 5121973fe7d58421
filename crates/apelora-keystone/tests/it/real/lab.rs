//! Starts, stops and changes the real Keystone of the tests.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use apelora_http::header::{CONTENT_TYPE, HeaderName, HeaderValue};
use apelora_http::{Answer, ConnectionLimits, Endpoint, Method, Network, Peer, Request, Trust};
use apelora_keystone::{AuthError, AuthRequest, Config, Credentials, Identity, Validator, ValidatorLimits};
use serde_json::{Value, json};
use time::OffsetDateTime;
use tokio::time::{Instant, sleep};

use crate::support::{env, far_deadline, token};

/// A generous timeout for steps that are normally instant but can be slow on a loaded machine.
const TIMEOUT: Duration = Duration::from_secs(90);

/// The default token lifetime in seconds.
const DEFAULT_LIFETIME: u32 = 3600;

pub(crate) struct RealKeystone {
    folder: PathBuf,
    manifest: Value,
    /// A file lock that serializes the tests across processes. Some tests stop or suspend the shared
    /// Keystone.
    _lock: File,
}

impl RealKeystone {
    /// Waits for exclusive use of the shared Keystone, and starts it if necessary.
    pub(crate) fn acquire() -> Self {
        let folder =
            PathBuf::from(env("APELORA_TEST_KEYSTONE").expect("APELORA_TEST_KEYSTONE, as the suite sets it"));
        let lock = File::create(folder.join("turn")).unwrap();
        lock.lock().unwrap();
        let manifest = crate::support::json(&folder.join("personas.json"));
        let real = Self { folder, manifest, _lock: lock };
        real.start();
        real
    }

    fn run_script(&self, verb: &str, expiration: u32) {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().find(|f| f.join("tests/labs").is_dir());
        let status = Command::new(root.unwrap().join("tests/labs/keystone.sh"))
            .arg(verb)
            .arg(&self.folder)
            .env("KEYSTONE_EXPIRATION", expiration.to_string())
            .status();
        assert!(status.unwrap().success(), "keystone.sh {verb}");
    }

    /// Starts Keystone unless it is already running.
    pub(crate) fn start(&self) {
        self.run_script("start", DEFAULT_LIFETIME);
    }

    pub(crate) fn stop(&self) {
        self.run_script("stop", DEFAULT_LIFETIME);
    }

    /// Restarts Keystone with a token lifetime of `secs` seconds. Dropping the guard restores the default.
    pub(crate) fn with_token_lifetime(&self, secs: u32) -> LifetimeGuard<'_> {
        self.stop();
        self.run_script("start", secs);
        LifetimeGuard(self)
    }

    /// Suspends Keystone until the guard is dropped. Connections still succeed but get no answer.
    pub(crate) fn freeze(&self) -> FreezeGuard {
        let frozen = FreezeGuard(fs::read_to_string(self.folder.join("pid")).unwrap().trim().to_owned());
        frozen.signal("-STOP");
        frozen
    }

    pub(crate) fn personas(&self) -> &[Value] {
        self.manifest["personas"].as_array().unwrap()
    }

    pub(crate) fn persona(&self, name: &str) -> &Value {
        self.personas().iter().find(|account| account["persona"] == name).unwrap()
    }

    pub(crate) fn id<'a>(&'a self, kind: &str, name: &str) -> &'a str {
        self.manifest[kind][name].as_str().unwrap()
    }

    /// Creates a validator that logs in as the test user `persona` and has its cache disabled.
    pub(crate) fn validator(&self, persona: &str) -> Validator {
        let mut config = self.config(persona);
        config.limits.cache = Duration::ZERO;
        config.limits.refusal_cache = Duration::ZERO;
        Validator::new(config).unwrap()
    }

    pub(crate) fn config(&self, persona: &str) -> Config {
        let account = self.persona(persona);
        Config {
            url: self.manifest["url"].as_str().unwrap().to_owned(),
            trust: Trust::SystemRoots,
            allow_plain_http: false,
            credentials: Credentials {
                username: persona.to_owned(),
                password: account["password"].as_str().unwrap().into(),
                user_domain_name: "Default".to_owned(),
                project_name: account["project"].as_str().unwrap().to_owned(),
                project_domain_name: "Default".to_owned(),
            },
            service_type: "baremetal".to_owned(),
            service_token_roles: vec!["service".to_owned()],
            limits: ValidatorLimits::default(),
        }
    }

    /// Gets a new token for the test user `persona`, with that user's scope.
    pub(crate) async fn token(&self, persona: &str) -> String {
        let account = self.persona(persona);
        let mut auth = json!({"identity": {"methods": ["password"], "password": {
            "user": {"id": account["user_id"], "password": account["password"]}}}});
        match account["scope"].as_str().unwrap() {
            "system" => auth["scope"] = json!({"system": {"all": true}}),
            "domain" => auth["scope"] = json!({"domain": {"id": "default"}}),
            "project" => auth["scope"] = json!({"project": {"id": account["project_id"]}}),
            "application_credential" => {
                auth = json!({"identity": {"methods": ["application_credential"], "application_credential": {
                    "id": account["application_credential_id"], "secret": account["secret"]}}});
            }
            _ => {}
        }
        let answer = self.call(Method::Post, "/v3/auth/tokens", &[], &json!({"auth": auth})).await;
        assert_eq!(answer.status, 201, "{persona}");
        answer.headers["x-subject-token"].to_str().unwrap().to_owned()
    }

    /// Sends a request to Keystone as the system administrator.
    pub(crate) async fn admin(&self, method: Method, path: &str, body: &Value) {
        let admin = self.token("system-admin").await;
        let answer = self.call(method, path, &[("x-auth-token", &admin)], body).await;
        assert!((200..300).contains(&answer.status), "{method:?} {path}: {}", answer.status);
    }

    pub(crate) async fn revoke(&self, token: &str) {
        let headers = [("x-auth-token", token), ("x-subject-token", token)];
        let answer = self.call(Method::Delete, "/v3/auth/tokens", &headers, &Value::Null).await;
        assert_eq!(answer.status, 204);
    }

    async fn call(
        &self,
        method: Method,
        path: &str,
        headers: &[(&'static str, &str)],
        body: &Value,
    ) -> Answer {
        let url = self.manifest["url"].as_str().unwrap();
        let address = url.trim_start_matches("http://").trim_end_matches("/v3");
        let limits = ConnectionLimits { connect: TIMEOUT, head: 64 * 1024, body: 1 << 20 };
        let deadline = Instant::now() + TIMEOUT;
        let endpoint = Endpoint::plain_http(address).unwrap();
        let peer =
            Peer { dial: Arc::new(Network), endpoint, trust: Trust::SystemRoots, identity: None, limits };
        let mut connection = peer.connect(deadline).await.unwrap();
        let mut request = Request::new(method, path);
        for &(name, value) in headers {
            request = request.header(HeaderName::from_static(name), HeaderValue::from_str(value).unwrap());
        }
        if !body.is_null() {
            request = request
                .header(CONTENT_TYPE, HeaderValue::from_static("application/json"))
                .body(body.to_string().into_bytes());
        }
        connection.send(request, deadline).await.unwrap()
    }
}

/// Guard for a shortened token lifetime. Dropping it restores the default, even if the test fails.
pub(crate) struct LifetimeGuard<'a>(&'a RealKeystone);

impl Drop for LifetimeGuard<'_> {
    fn drop(&mut self) {
        self.0.stop();
        self.0.start();
    }
}

/// Guard for a suspended Keystone. Dropping it resumes Keystone.
pub(crate) struct FreezeGuard(String);

impl FreezeGuard {
    fn signal(&self, signal: &str) {
        assert!(Command::new("kill").args([signal, &self.0]).status().unwrap().success());
    }
}

impl Drop for FreezeGuard {
    fn drop(&mut self) {
        self.signal("-CONT");
    }
}

#[expect(clippy::disallowed_methods, reason = "the one place where these tests read the clock")]
pub(crate) fn now() -> OffsetDateTime {
    OffsetDateTime::now_utc()
}

pub(crate) async fn validate(validator: &Validator, raw: &str) -> Result<Identity, AuthError> {
    validate_request(validator, raw, None, "GET", "/v1/nodes").await
}

pub(crate) async fn validate_request(
    validator: &Validator,
    raw: &str,
    service: Option<&str>,
    method: &str,
    path: &str,
) -> Result<Identity, AuthError> {
    let (token, service) = (token(raw), service.map(token));
    let request = AuthRequest { token: &token, service_token: service.as_ref(), method, path };
    validator.validate(&request, now(), far_deadline()).await
}

/// Retries until Keystone accepts or rejects the token. That can take a while under load or after a restart.
pub(crate) async fn validate_with_retries(validator: &Validator, raw: &str) -> Result<Identity, AuthError> {
    let until = Instant::now() + TIMEOUT;
    loop {
        match validate(validator, raw).await {
            Err(AuthError::Unavailable { .. }) if Instant::now() < until => {
                sleep(Duration::from_millis(200)).await;
            }
            decided => return decided,
        }
    }
}
