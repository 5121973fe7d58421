//! A test server with a simulated Keystone that replays responses recorded from a real one.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use apelora_keystone::{Config, Credentials, Trust, ValidatorLimits};
use apelora_lab::keystone::Keystone;
use apelora_lab::redfish::{
    CertificateAuthority, CertificatePlan, HttpsServer as Https, ListenerHandle, TlsVersion,
};
use apelora_server::{AuthStrategy, KeystoneAuth, ServerConfig};
use serde_json::{Value, json};

use crate::client::{self, HttpResponse};
use crate::lab::{self, Lab};

const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
const PASSWORD: &str = "keystone-password-marker";

/// An Apelora server and the Keystone that it authenticates against.
pub(crate) struct Cloud {
    pub(crate) lab: Lab,
    pub(crate) keystone: Arc<Https<Keystone>>,
    pub(crate) url: String,
    _listening: ListenerHandle,
    _folder: tempfile::TempDir,
}

/// Loads a file of the recorded policy data.
pub(crate) fn data(name: &str) -> Value {
    let folder =
        lab::env_var("APELORA_TEST_DATA").map_or_else(|| lab::root().join("tests/data"), PathBuf::from);
    let path = folder.join("policy").join(name);
    let text = std::fs::read_to_string(&path).unwrap_or_else(|e| panic!("{}: {e}", path.display()));
    serde_json::from_str(&text).unwrap_or_else(|e| panic!("{}: {e}", path.display()))
}

/// Returns the recorded Keystone response for the token of a persona (a test user).
pub(crate) fn recorded(persona: &str) -> Value {
    data(&format!("keystone/token-{persona}.json"))["validate"]["response"]["body"].clone()
}

/// Returns the project of a persona (a recorded test user).
pub(crate) fn project(persona: &str) -> String {
    recorded(persona)["token"]["project"]["id"].as_str().expect("a project-scoped persona").to_owned()
}

/// Returns the user id of a persona (a recorded test user).
pub(crate) fn user(persona: &str) -> String {
    recorded(persona)["token"]["user"]["id"].as_str().unwrap().to_owned()
}

/// Returns Keystone's recorded response for the test user `persona`, with modifications.
///
/// The arguments replace the recorded user, project and roles.
pub(crate) fn custom_token_body(
    persona: &str,
    user: &str,
    project: Option<(&str, &str)>,
    roles: &[&str],
) -> Value {
    let mut body = recorded(persona);
    let token = &mut body["token"];
    token["user"]["id"] = user.into();
    token["user"]["name"] = user.into();
    if let Some((id, name)) = project {
        token["project"]["id"] = id.into();
        token["project"]["name"] = name.into();
    }
    token["roles"] = roles.iter().map(|name| json!({"id": format!("role-{name}"), "name": name})).collect();
    body
}

fn authority() -> &'static CertificateAuthority {
    static AUTHORITY: OnceLock<CertificateAuthority> = OnceLock::new();
    AUTHORITY.get_or_init(|| CertificateAuthority::new("Test authority").unwrap())
}

impl Cloud {
    /// Starts the server and Keystone with the default configuration.
    pub(crate) async fn start() -> Self {
        Self::configured(|_| {}, |_| {}).await
    }

    /// Starts the server and Keystone with custom token validation limits and server configuration.
    pub(crate) async fn configured(
        limits: impl FnOnce(&mut ValidatorLimits),
        change: impl FnOnce(&mut ServerConfig),
    ) -> Self {
        let identity = authority().issue(&CertificatePlan::for_address(LOOPBACK)).unwrap();
        let account = Keystone::account("apelora", PASSWORD, "service", "Default");
        let keystone = Https::new(Keystone::new(account), identity.server(TlsVersion::V13).unwrap());
        let listening = keystone.listen(SocketAddr::new(LOOPBACK, 0)).await.unwrap();
        let url = format!("https://{}/v3", listening.address());
        let folder = tempfile::tempdir().unwrap();
        let ca_file = folder.path().join("ca.pem");
        std::fs::write(&ca_file, authority().pem()).unwrap();
        let mut validation = Config {
            url: url.clone(),
            trust: Trust::CaFile(ca_file),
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
        };
        limits(&mut validation.limits);
        let lab = Lab::configured(|config| {
            config.auth = AuthStrategy::Keystone(Box::new(KeystoneAuth { validation, public_url: None }));
            change(config);
        })
        .await;
        Self { lab, keystone, url, _listening: listening, _folder: folder }
    }

    /// Creates and returns a token. The simulated Keystone responds with `body` when asked to validate it.
    pub(crate) fn issue_token(&self, body: Value) -> String {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let token = format!("token-{}", NEXT.fetch_add(1, Ordering::Relaxed));
        self.keystone.handler().add_token(&token, body);
        token
    }

    /// Issues a valid token for the test user `name`, based on a recorded Keystone response.
    pub(crate) fn persona(&self, name: &str) -> String {
        self.issue_token(recorded(name))
    }

    /// Sends a request at microversion 1.116 with the given `headers`.
    pub(crate) async fn send(
        &self,
        headers: &[(&str, &str)],
        method: &str,
        path: &str,
        body: Option<&Value>,
    ) -> HttpResponse {
        self.call_at("1.116", headers, method, path, body).await
    }

    pub(crate) async fn call_at(
        &self,
        version: &str,
        headers: &[(&str, &str)],
        method: &str,
        path: &str,
        body: Option<&Value>,
    ) -> HttpResponse {
        let mut all = vec![("X-OpenStack-Ironic-API-Version", version), ("Content-Type", "application/json")];
        all.extend_from_slice(headers);
        let body = body.map(Value::to_string);
        client::send(self.lab.address, method, path, &all, body.as_deref().map(str::as_bytes)).await
    }

    /// Sends a request at microversion 1.116 that is authenticated with `token`.
    pub(crate) async fn call(
        &self,
        token: &str,
        method: &str,
        path: &str,
        body: Option<Value>,
    ) -> HttpResponse {
        self.send(&[("X-Auth-Token", token)], method, path, body.as_ref()).await
    }

    /// Creates a node as an operator and returns its uuid.
    pub(crate) async fn node(
        &self,
        operator: &str,
        name: &str,
        owner: Option<&str>,
        lessee: Option<&str>,
    ) -> String {
        let body = json!({"driver": "fake-hardware", "name": name, "owner": owner, "lessee": lessee});
        let node = self.call(operator, "POST", "/v1/nodes", Some(body)).await.expect(201).json();
        node["uuid"].as_str().unwrap().to_owned()
    }
}
