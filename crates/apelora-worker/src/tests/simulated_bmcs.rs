//! Simulated BMCs, with their BMC map entries and passwords.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use apelora_fencing::bmc_map::BmcMap;
use apelora_fencing_config::parse_bmc_map;
use apelora_lab::ipmi::{self, Account, Level};
use apelora_lab::maas;
use apelora_lab::power::Switch;
use apelora_lab::redfish::{
    CertificateAuthority, CertificatePlan, Handler, HttpsServer, ListenerHandle, Personality, RedfishBmc,
    TlsIdentity, TlsVersion,
};
use apelora_leader::event::{SessionMode, Target};
use apelora_redfish::{Dial, Dialed, Dialing, Endpoint};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::time::Instant;

use crate::secret::EnvironmentSecrets;
use crate::{ProviderSettings, Providers};

pub(crate) const USER: &str = "apelora";
pub(crate) const PASSWORD: &str = "S3cr3t-\"marker\"";
pub(crate) const UUID: &str = "5d1c0f6e-3b7a-4c02-9a41-0c4de99a1b27";
pub(crate) const OTHER_UUID: &str = "61a39523-78f2-11e5-9862-e6402cfc3223";
pub(crate) const SECRET: &str = "APELORA_BMC_SECRET_S1";

/// The API key of the simulated MAAS. Only its last part is secret.
pub(crate) const API_KEY: &str = "consumerkey0123456:tokenkey0123456789:tokensecret0123456789abcdefghijk";
/// The system id of the machine in the simulated MAAS.
pub(crate) const SYSTEM_ID: &str = "4y3h7n";

/// The bytes of [`UUID`], in the same order as in its string form.
pub(crate) const UUID_BYTES: [u8; 16] =
    [0x5d, 0x1c, 0x0f, 0x6e, 0x3b, 0x7a, 0x4c, 0x02, 0x9a, 0x41, 0x0c, 0x4d, 0xe9, 0x9a, 0x1b, 0x27];

/// Returns a deadline that a healthy simulated BMC always meets.
pub(crate) fn soon() -> Instant {
    Instant::now() + Duration::from_secs(20)
}

/// Starts simulated HTTPS servers whose certificates come from one test authority.
pub(crate) struct BmcFactory {
    folder: TempDir,
    authority: CertificateAuthority,
}

/// A Redfish BMC on loopback.
pub(crate) struct Redfish<S = RedfishBmc> {
    pub(crate) server: Arc<HttpsServer<S>>,
    /// Its entry in the BMC map.
    pub(crate) entry: Value,
    _listening: ListenerHandle,
}

/// An IPMI BMC on loopback.
pub(crate) struct Ipmi {
    pub(crate) bmc: Arc<ipmi::IpmiBmc>,
    /// This BMC's entry in the BMC map.
    pub(crate) entry: Value,
    _listening: ListenerHandle,
}

/// A MAAS on loopback with one running machine.
pub(crate) struct MaasServer {
    pub(crate) server: Arc<HttpsServer<maas::Maas>>,
    pub(crate) power: Arc<Switch>,
    /// The machine's entry in the BMC map.
    pub(crate) entry: Value,
    _listening: ListenerHandle,
}

impl MaasServer {
    pub(crate) fn maas(&self) -> &maas::Maas {
        self.server.handler()
    }
}

impl Redfish {
    pub(crate) fn bmc(&self) -> &RedfishBmc {
        self.server.handler()
    }
}

impl BmcFactory {
    pub(crate) fn new() -> Self {
        Self::with_authority("Test authority")
    }

    pub(crate) fn with_authority(authority: &str) -> Self {
        let authority = CertificateAuthority::new(authority).unwrap();
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("ca.pem"), authority.pem()).unwrap();
        Self { folder, authority }
    }

    fn ca_file(&self) -> PathBuf {
        self.folder.path().join("ca.pem")
    }

    /// Starts the BMC of a running Dell server, with a valid certificate.
    pub(crate) async fn redfish(&self) -> Redfish {
        let bmc = RedfishBmc::new(Personality::Dell, USER, PASSWORD);
        bmc.set_uuid(0, UUID);
        bmc.set_power(0, apelora_lab::redfish::RedfishPower::On);
        let path = bmc.path(0).unwrap();
        self.serve(bmc, &path, &CertificatePlan::for_address([127, 0, 0, 1].into())).await
    }

    /// Starts a MAAS with a running machine and a valid certificate.
    pub(crate) async fn maas(&self) -> MaasServer {
        let (maas, power) = (maas::Maas::new(API_KEY), Arc::new(Switch::new(true)));
        maas.add_machine(SYSTEM_ID, UUID, Arc::clone(&power));
        let plan = CertificatePlan::for_address([127, 0, 0, 1].into());
        let Redfish { server, entry, _listening } = self.serve(maas, SYSTEM_ID, &plan).await;
        let entry = without_key(&with_key(&entry, "provider", "maas"), "user");
        MaasServer { server, power, entry, _listening }
    }

    pub(crate) async fn serve<S: Handler>(
        &self,
        service: S,
        path: &str,
        plan: &CertificatePlan,
    ) -> Redfish<S> {
        self.serve_as(service, path, &self.authority.issue(plan).unwrap()).await
    }

    /// Serves `service` through pipes in memory, which unlike sockets work with tokio's paused clock.
    ///
    /// Returns the server, an entry without `system`, and the providers that reach it.
    pub(crate) fn serve_in_memory<S: Handler>(
        &self,
        service: S,
        version: TlsVersion,
    ) -> (Arc<HttpsServer<S>>, Value, Providers) {
        let identity = self.authority.issue(&CertificatePlan::for_address([192, 0, 2, 10].into())).unwrap();
        let server = HttpsServer::new(service, identity.server(version).unwrap());
        let entry = json!({"provider": "redfish", "address": "192.0.2.10", "user": USER, "secret": SECRET,
            "ca_file": self.ca_file(), "uuid": UUID});
        let mut providers = providers();
        providers.dial = Arc::new(Pipes(Arc::clone(&server)));
        (server, entry, providers)
    }

    pub(crate) async fn serve_as<S: Handler>(
        &self,
        service: S,
        path: &str,
        identity: &TlsIdentity,
    ) -> Redfish<S> {
        let server = HttpsServer::new(service, identity.server(TlsVersion::V13).unwrap());
        let listening = server.listen(([127, 0, 0, 1], 0).into()).await.unwrap();
        let entry = json!({"provider": "redfish", "address": listening.address().to_string(), "system": path,
            "user": USER, "secret": SECRET, "ca_file": self.ca_file(), "uuid": UUID});
        Redfish { server, entry, _listening: listening }
    }
}

struct Pipes<S>(Arc<HttpsServer<S>>);

impl<S: Handler> Dial for Pipes<S> {
    fn dial<'a>(&'a self, to: &'a Endpoint, _: Instant) -> Dialing<'a> {
        Box::pin(async move {
            if !self.0.handler().accepts() {
                let error = std::io::ErrorKind::ConnectionRefused.into();
                return Err(apelora_http::Cause::Connect { to: to.to_string(), error });
            }
            let ((ours, theirs), server) = (tokio::io::duplex(16 * 1024), Arc::clone(&self.0));
            tokio::spawn(async move { drop(server.serve(theirs).await) });
            Ok(Dialed { io: Box::new(ours), peer: None })
        })
    }
}

pub(crate) fn account() -> Account {
    Account { name: USER.to_owned(), password: PASSWORD.to_owned(), level: Level::Operator }
}

/// Starts a simulated IPMI BMC whose server is powered on.
pub(crate) async fn ipmi() -> Ipmi {
    serve_ipmi(ipmi::IpmiBmc::new(UUID_BYTES, account(), [7; 32])).await
}

pub(crate) async fn serve_ipmi(bmc: ipmi::IpmiBmc) -> Ipmi {
    let bmc = Arc::new(bmc);
    let listening = ipmi::IpmiServer::listen(Arc::clone(&bmc), ([127, 0, 0, 1], 0).into()).await.unwrap();
    let entry = json!({"provider": "ipmi", "address": listening.address().to_string(), "user": USER,
        "secret": SECRET, "uuid": UUID});
    Ipmi { bmc, entry, _listening: listening }
}

/// Returns a copy of a BMC map entry with `key` set to `value`.
pub(crate) fn with_key(entry: &Value, key: &str, value: impl Into<Value>) -> Value {
    let mut entry = entry.clone();
    entry[key] = value.into();
    entry
}

/// Returns a copy of a BMC map entry with `key` removed.
pub(crate) fn without_key(entry: &Value, key: &str) -> Value {
    let mut entry = entry.clone();
    entry.as_object_mut().unwrap().shift_remove(key);
    entry
}

/// Creates a BMC map from `entries`, which pairs each member's name with its JSON entry.
pub(crate) fn map_of<'a>(entries: impl IntoIterator<Item = (&'a str, Value)>) -> Arc<BmcMap> {
    let members: BTreeMap<_, _> = entries.into_iter().collect();
    let text = json!({ "members": members }).to_string();
    Arc::new(parse_bmc_map(text.as_bytes(), &["apelora-san".to_owned()]).unwrap())
}

/// Creates a target for the member `s1`, with `entry` as its BMC map entry.
pub(crate) fn target(entry: &Value) -> Target {
    let map = map_of([("s1", entry.clone())]);
    Target {
        member: "s1".into(),
        entry: Arc::clone(map.get(&"s1".into()).unwrap()),
        map: map.sha(),
        mode: SessionMode::Normal,
    }
}

/// Like [`target`], for a session in `mode`.
pub(crate) fn target_in(mode: SessionMode, entry: &Value) -> Target {
    Target { mode, ..target(entry) }
}

pub(crate) fn providers() -> Providers {
    providers_with(&[(SECRET, PASSWORD)])
}

pub(crate) fn providers_with(secrets: &[(&str, &str)]) -> Providers {
    let secrets = EnvironmentSecrets::new(secrets.iter().copied());
    Providers::new(ProviderSettings::default(), Arc::new(secrets))
}
