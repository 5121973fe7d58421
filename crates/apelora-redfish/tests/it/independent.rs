//! Tests the simulated BMC with clients in other languages: `fence_redfish` and `scripts/record-bmc`.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::process::{Command, Output};
use std::sync::Arc;

use apelora_lab::redfish::{
    CertificatePlan, FullResponse, Handler, HttpReply, HttpsServer, ListenerHandle, Personality,
    ReceivedRequest, RedfishBmc, RedfishFault, RedfishPower, TlsVersion,
};
use apelora_redfish::{Conversation, Endpoint, fetch_certificate};
use serde_json::json;

use crate::recordings::replay;
use crate::support::{PASSWORD, USER, authority, ca_file, path, soon, target};

const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

fn bmc(personality: Personality) -> RedfishBmc {
    RedfishBmc::new(personality, USER, PASSWORD)
}

async fn listening<S: Handler>(service: S) -> (Arc<HttpsServer<S>>, ListenerHandle) {
    let identity = authority().issue(&CertificatePlan::for_address(LOOPBACK)).unwrap();
    let server = HttpsServer::new(service, identity.server(TlsVersion::V12).unwrap());
    let listening = server.listen(SocketAddr::new(LOOPBACK, 0)).await.unwrap();
    (server, listening)
}

async fn fence_redfish(at: SocketAddr, system: String, action: &'static str, ca: PathBuf) -> Output {
    let run = move || {
        Command::new("fence_redfish")
            .args([
                "-a",
                &at.ip().to_string(),
                &format!("--ipport={}", at.port()),
                "-l",
                USER,
                "-p",
                PASSWORD,
            ])
            .args(["--ssl-secure", &format!("--systems-uri={system}"), "-o", action])
            .env("REQUESTS_CA_BUNDLE", ca)
            .output()
            .expect("fence_redfish, of Debian's package fence-agents")
    };
    tokio::task::spawn_blocking(run).await.unwrap()
}

#[tokio::test]
#[ignore = "needs fence-agents: scripts/suites/redfish"]
async fn each_personality_is_a_redfish_service() {
    let ca = ca_file(authority().pem());
    for personality in Personality::ALL {
        let (server, listening) = listening(bmc(personality)).await;
        let bmc = server.handler();
        bmc.set_power(0, RedfishPower::On);
        let system = bmc.path(0).unwrap();
        let status = fence_redfish(listening.address(), system.clone(), "status", ca.clone()).await;
        assert!(
            String::from_utf8_lossy(&status.stdout).contains("Status: ON"),
            "{personality:?}: {status:?}"
        );
        let off = fence_redfish(listening.address(), system, "off", ca.clone()).await;
        assert!(off.status.success(), "{personality:?}: {off:?}");
        assert_eq!(bmc.power(0), Some(RedfishPower::Off), "{personality:?}");
    }
}

/// A server that reports Off in answer to every request.
struct Liar;

impl Handler for Liar {
    fn answer(&self, _request: &ReceivedRequest) -> HttpReply {
        HttpReply::Full(FullResponse::json(200, &json!({"PowerState": "Off"})))
    }
}

/// A redirect to another host can trick `fence_redfish` into reporting a running server as off. Our client
/// refuses the redirect.
#[tokio::test]
#[ignore = "needs fence-agents: scripts/suites/redfish"]
async fn a_redirect_elsewhere_fools_fence_redfish_and_not_this_client() {
    let ca = ca_file(authority().pem());
    let ((mapped, here), (liar, there)) = (listening(bmc(Personality::Dell)).await, listening(Liar).await);
    let system = mapped.handler().path(0).unwrap();
    mapped.handler().set_fault(Some(RedfishFault::Redirect(format!("https://{}{system}", there.address()))));

    let status = fence_redfish(here.address(), system.clone(), "status", ca).await;
    assert!(String::from_utf8_lossy(&status.stdout).contains("Status: OFF"), "{status:?}");
    assert_eq!(liar.stats().requests(), 1);

    let mut target = target(path(&system));
    target.endpoint = Endpoint::https(&here.address().to_string()).unwrap();
    let mut conversation = Conversation::open(&target, &PASSWORD.into(), soon()).await.unwrap();
    assert_eq!(conversation.read(soon()).await.unwrap_err().reason().as_str(), "redirect");
    assert_eq!(liar.stats().connections(), 1);
    assert_eq!(mapped.handler().power(0), Some(RedfishPower::On));
}

/// A recording made by `scripts/record-bmc` can be replayed and contains no private data.
#[tokio::test]
#[ignore = "needs python3: scripts/suites/redfish"]
async fn a_bmc_is_recorded_anonymised_and_replayed() {
    let folder = PathBuf::from(env!("CARGO_TARGET_TMPDIR"));
    let uuid = "5d1c0f6e-3b7a-4c02-9a41-0c4de99a1b27";
    for personality in Personality::ALL {
        let (server, listening) = listening(bmc(personality)).await;
        server.handler().set_uuid(0, uuid);
        let (map, ca) = (folder.join(format!("record-{personality:?}.json")), ca_file(authority().pem()));
        let endpoint = Endpoint::https(&listening.address().to_string()).unwrap();
        let pin = fetch_certificate(&endpoint, soon()).await.unwrap().fingerprint();
        for trust in [json!({"ca_file": ca}), json!({"certificate_sha256": pin})] {
            let mut entry = json!({"provider": "redfish", "address": listening.address().to_string(), "user": USER,
                "secret": "APELORA_BMC_SECRET_S1", "uuid": uuid});
            entry.as_object_mut().unwrap().extend(trust.as_object().unwrap().clone());
            std::fs::write(&map, json!({"members": {"s1": entry}}).to_string()).unwrap();
            let recorded = record(&map).await;
            let text = String::from_utf8(recorded.stdout).unwrap();
            assert!(
                recorded.status.success(),
                "{personality:?}: {}",
                String::from_utf8_lossy(&recorded.stderr)
            );
            assert!(
                !text.contains(uuid) && !text.contains(PASSWORD) && !text.contains("127.0.0.1"),
                "{text}"
            );
            let body = serde_json::from_str(&text).unwrap();
            assert!(!text.contains("LAB4711X"), "the serial number is also part of paths: {text}");
            replay(&body).await.unwrap();
            let links_chassis = personality != Personality::Cray;
            assert_eq!(body["chassis"][0]["PowerState"].is_string(), links_chassis, "{text}");
            assert_eq!(body["managers"][0].is_object(), links_chassis, "{text}");
            assert_eq!(
                body["reset_action_info"].to_string().contains("ForceOff"),
                personality == Personality::Supermicro
            );
        }
        assert_eq!(server.handler().resets(), 0);

        // The script sends no request if the BMC's certificate does not match the pin.
        let other = format!(r#""certificate_sha256":"{}""#, "00".repeat(32));
        let text = std::fs::read_to_string(&map).unwrap();
        std::fs::write(&map, text.replace(&format!(r#""certificate_sha256":"{pin}""#), &other)).unwrap();
        let before = server.stats().requests();
        let refused = record(&map).await;
        assert!(String::from_utf8_lossy(&refused.stderr).contains("nothing was sent"), "{refused:?}");
        assert_eq!(server.stats().requests(), before);
    }
}

async fn record(map: &std::path::Path) -> Output {
    let mut command = Command::new("python3");
    command.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/../../scripts/record-bmc")).arg(map).arg("s1");
    command.env("APELORA_BMC_SECRET_S1", PASSWORD);
    tokio::task::spawn_blocking(move || command.output().expect("python3")).await.unwrap()
}
