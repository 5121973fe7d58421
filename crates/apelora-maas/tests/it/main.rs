//! Tests the client with a simulated MAAS over TLS.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, clippy::print_stdout, reason = "tests")]
#![expect(clippy::disallowed_methods, reason = "the client switches simulated machines")]

mod independent;
mod recordings;
mod refusals;
mod switching;

use std::sync::Arc;
use std::time::Duration;

use apelora_lab::https::{CertificateAuthority, CertificatePlan, HttpsServer, ListenerHandle, TlsVersion};
use apelora_lab::maas::Maas;
use apelora_lab::power::Switch;
use apelora_maas::{Conversation, Endpoint, MaasError, Target};
use tempfile::TempDir;
use tokio::time::Instant;

const KEY: &str = "consumerkey0123456:tokenkey0123456789:tokensecret0123456789abcdefghijk";
const SYSTEM: &str = "4y3h7n";
const OTHER_SYSTEM: &str = "2abcde";
const UUID: &str = "5d1c0f6e-3b7a-4c02-9a41-0c4de99a1b27";

fn soon() -> Instant {
    Instant::now() + Duration::from_secs(20)
}

/// A MAAS on loopback with two running machines.
struct Lab {
    server: Arc<HttpsServer<Maas>>,
    /// The power switch of the machine [`SYSTEM`].
    power: Arc<Switch>,
    target: Target,
    _folder: TempDir,
    _listening: ListenerHandle,
}

impl Lab {
    async fn new() -> Self {
        Self::with(&CertificatePlan::for_address([127, 0, 0, 1].into())).await
    }

    /// Starts a simulated MAAS whose certificate is generated from `plan`.
    async fn with(plan: &CertificatePlan) -> Self {
        let (folder, authority) =
            (tempfile::tempdir().unwrap(), CertificateAuthority::new("Test authority").unwrap());
        let ca_file = folder.path().join("ca.pem");
        std::fs::write(&ca_file, authority.pem()).unwrap();
        let (maas, power) = (Maas::new(KEY), Arc::new(Switch::new(true)));
        maas.add_machine(OTHER_SYSTEM, "61a39523-78f2-11e5-9862-e6402cfc3223", Arc::new(Switch::new(true)));
        maas.add_machine(SYSTEM, UUID, Arc::clone(&power));
        let server = HttpsServer::new(maas, authority.issue(plan).unwrap().server(TlsVersion::V13).unwrap());
        let listening = server.listen(([127, 0, 0, 1], 0).into()).await.unwrap();
        let endpoint = Endpoint::https(&listening.address().to_string()).unwrap();
        let target = Target { endpoint, ca_file: Some(ca_file), system: SYSTEM.to_owned() };
        Self { server, power, target, _folder: folder, _listening: listening }
    }

    fn maas(&self) -> &Maas {
        self.server.handler()
    }

    async fn open(&self) -> Result<Conversation, MaasError> {
        Conversation::open(&self.target, &KEY.into(), soon()).await
    }
}
