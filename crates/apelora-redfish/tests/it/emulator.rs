//! Tests the client with the emulator of sushy-tools, which `scripts/suites/redfish` starts.

use std::path::Path;

use std::time::Duration;

use apelora_redfish::{
    Conversation, Endpoint, PowerState, RedfishError, ResetAnswer, SendReport, SystemChoice, Target, Trust,
};
use secrecy::SecretString;
use serde_json::Value;
use tokio::time::sleep;

use crate::support::{json as read_json, path, soon, within};

struct Lab(Value);

struct Emulated<'a> {
    lab: &'a Lab,
    name: &'a str,
}

impl Lab {
    fn started() -> Self {
        #[expect(clippy::disallowed_methods, reason = "where the suite tells what it has started")]
        let map = std::env::var_os("APELORA_REDFISH_MAP").expect("run scripts/suites/redfish");
        Self(read_json(Path::new(&map)))
    }

    fn bmc<'a>(&'a self, name: &'a str) -> Emulated<'a> {
        Emulated { lab: self, name }
    }

    fn password(&self) -> SecretString {
        self.0["password"].as_str().unwrap().into()
    }
}

impl Emulated<'_> {
    fn entry(&self) -> &Value {
        &self.lab.0["bmcs"][self.name]
    }

    fn uuid(&self, system: usize) -> &str {
        self.entry()["systems"][system].as_str().unwrap()
    }

    fn target(&self, system: SystemChoice) -> Target {
        Target {
            endpoint: Endpoint::https(self.entry()["address"].as_str().unwrap()).unwrap(),
            trust: Trust::CaFile(self.lab.0["ca"].as_str().unwrap().into()),
            user: self.lab.0["user"].as_str().unwrap().to_owned(),
            system,
        }
    }

    fn at(&self, system: usize) -> Target {
        self.target(path(&format!("/redfish/v1/Systems/{}", self.uuid(system))))
    }
}

#[tokio::test]
#[ignore = "needs sushy-emulator: scripts/suites/redfish"]
async fn a_kept_connection_costs_one_handshake() {
    let lab = Lab::started();
    let bmc = lab.bmc("ka-1");
    let mut conversation = Conversation::open(&bmc.at(0), &lab.password(), soon()).await.unwrap();
    let reported = conversation.read(soon()).await.unwrap();
    let report = conversation.force_off(&reported, &mut || true, soon()).await;
    assert!(matches!(report, SendReport::MaybeSent(ResetAnswer::Accepted { status: 204 })), "{report:?}");
    let deadline = within(Duration::from_secs(20));
    while conversation.read(deadline).await.unwrap().power != PowerState::Off {
        sleep(Duration::from_millis(250)).await;
    }
    assert_eq!(conversation.traffic().connections, 1);
    conversation.close(soon()).await;
}

#[tokio::test]
#[ignore = "needs sushy-emulator: scripts/suites/redfish"]
async fn a_wrong_password_is_refused_once() {
    let lab = Lab::started();
    let bmc = lab.bmc("3");
    let mut conversation = Conversation::open(&bmc.at(0), &"wrong".into(), soon()).await.unwrap();
    let error = conversation.read(soon()).await.unwrap_err();
    assert!(matches!(error, RedfishError::Auth { status: 401, .. }) && !error.is_transient(), "{error}");
    assert_eq!(conversation.traffic().requests, 1);
}

#[tokio::test]
#[ignore = "needs sushy-emulator: scripts/suites/redfish"]
async fn bad_certificates_are_refused() {
    let lab = Lab::started();
    let expected = [
        ("bad-expired", "expired on"),
        ("bad-notyet", "not valid before"),
        ("bad-wronghost", "is not for 127.0.0.1 but for"),
        ("bad-cnonly", "no subject alternative name"),
        ("bad-ipasdns", "as a DNS name, not as an IP address"),
        ("bad-unknownca", "not issued by a trusted authority"),
        ("bad-selfsigned", "not issued by a trusted authority"),
        ("bad-vendorself", "authority's certificate as its own"),
    ];
    for (name, defect) in expected {
        let bmc = lab.bmc(name);
        let mut target = bmc.at(0);
        if name == "bad-vendorself" {
            target.trust = Trust::CaFile(Path::new(lab.0["pki"].as_str().unwrap()).join("vendorself.pem"));
        }
        let error = Conversation::open(&target, &lab.password(), soon()).await.expect_err(name);
        assert!(error.to_string().contains(defect) && !error.is_transient(), "{name}: {error}");
        println!("{name}: {error}");
    }
    let own = lab.bmc("bad-selfsigned");
    let trust = Trust::CaFile(Path::new(lab.0["pki"].as_str().unwrap()).join("selfsigned.pem"));
    let trusted = Target { trust, ..own.at(0) };
    assert!(Conversation::open(&trusted, &lab.password(), soon()).await.is_ok());
}
