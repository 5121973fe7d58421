//! Tests the simulated BMC with a client in another language: `fence_redfish`.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::process::{Command, Output};
use std::sync::Arc;

use apelora_lab::redfish::{
    CertificatePlan, FullResponse, Handler, HttpReply, HttpsServer, ListenerHandle, Personality,
    ReceivedRequest, RedfishBmc, RedfishFault, RedfishPower, TlsVersion,
};
use apelora_redfish::{Conversation, Endpoint};
use serde_json::json;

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
