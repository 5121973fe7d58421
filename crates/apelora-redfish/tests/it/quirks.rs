//! Tests healthy BMCs that are slow, busy, or speak unusual HTTP.

use std::sync::Arc;
use std::time::Duration;

use apelora_lab::redfish::{
    AfterResponse, CertificatePlan, FullResponse, Handler, HttpReply, HttpsServer, Personality,
    ReceivedRequest, RedfishBmc, RedfishFault, TlsVersion,
};
use apelora_redfish::{
    Conversation, Dial, Dialed, Dialing, Endpoint, PowerState, ResetAnswer, SendReport, SystemChoice, Target,
};
use tokio::io::{copy_bidirectional, duplex};
use tokio::time::{Instant, sleep};

use crate::support::{ADDRESS, PASSWORD, USER, Wire, authority, open, path, server, soon, target, within};

const SYSTEM: &str = "/redfish/v1/Systems/System.Embedded.1";

fn dell() -> RedfishBmc {
    RedfishBmc::new(Personality::Dell, USER, PASSWORD)
}

/// A simulated BMC whose replies pass through a function.
struct Altered<F>(RedfishBmc, F);

impl<F: Fn(FullResponse) -> HttpReply + Send + Sync + 'static> Handler for Altered<F> {
    fn answer(&self, request: &ReceivedRequest) -> HttpReply {
        match self.0.answer(request) {
            HttpReply::Full(response) => self.1(response),
            other => other,
        }
    }
}

#[tokio::test(start_paused = true)]
async fn answers_may_take_thirty_seconds_each() {
    let limits = apelora_fencing::Limits::PRODUCTION;
    let slow = |response| HttpReply::Delayed(Duration::from_secs(30), Box::new(HttpReply::Full(response)));
    let by_uuid = SystemChoice::ByUuid("1ab00001-7e57-4000-8000-00000000000a".parse().unwrap());
    for system in [path(SYSTEM), by_uuid] {
        let wire = Wire::to(&server(Altered(dell(), slow), TlsVersion::V13));
        let opened =
            Conversation::open_with(wire, &target(system), &PASSWORD.into(), within(limits.open_deadline))
                .await;
        let mut bmc = opened.unwrap();
        let reading = bmc.read(within(limits.read_deadline)).await.unwrap();
        sleep(limits.reading_valid()).await;
        let deadline = within(limits.answer_deadline(Duration::from_secs(30)));
        let report = bmc.force_off(&reading, &mut || true, deadline).await;
        assert!(matches!(report, SendReport::MaybeSent(ResetAnswer::Accepted { .. })), "{report}");
        assert_eq!(bmc.read(within(limits.read_deadline)).await.unwrap().power, PowerState::Off);
    }
}

/// Opens connections that stall for eight seconds before the TLS handshake.
struct SlowHandshake(Arc<dyn Dial>);

impl Dial for SlowHandshake {
    fn dial<'a>(&'a self, to: &'a Endpoint, deadline: Instant) -> Dialing<'a> {
        Box::pin(async move {
            let mut bmc = self.0.dial(to, deadline).await?.io;
            let (ours, mut relay) = duplex(16 * 1024);
            tokio::spawn(async move {
                sleep(Duration::from_secs(8)).await;
                drop(copy_bidirectional(&mut relay, &mut bmc).await);
            });
            Ok(Dialed { io: Box::new(ours), peer: None })
        })
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_handshake_is_done_before_the_permit() {
    for after in [AfterResponse::Close, AfterResponse::CloseSilently] {
        let closing = Altered(dell(), move |response| HttpReply::Full(FullResponse { after, ..response }));
        let dial = Arc::new(SlowHandshake(Wire::to(&server(closing, TlsVersion::V13))));
        let mut bmc =
            Conversation::open_with(dial, &target(path(SYSTEM)), &PASSWORD.into(), soon()).await.unwrap();
        let reading = bmc.read(soon()).await.unwrap();
        bmc.prepare_force_off(soon()).await;
        let permit_ends = within(Duration::from_secs(5));
        let report = bmc.force_off(&reading, &mut || Instant::now() < permit_ends, soon()).await;
        assert!(report.may_have_been_sent(), "{after:?}: {report}");
    }
}

#[tokio::test]
async fn retry_after_is_read_as_seconds_or_as_a_date() {
    for (value, seconds) in [
        ("5", Some(5)),
        ("Thu, 01 Jan 2015 00:00:42 GMT", Some(42)),
        ("Wed, 31 Dec 2014 23:00:00 GMT", Some(0)),
        ("-1", None),
        ("soon", None),
    ] {
        let dated = |response: FullResponse| {
            HttpReply::Full(response.with_header("Date", "Thu, 01 Jan 2015 00:00:00 GMT"))
        };
        let server = server(Altered(dell(), dated), TlsVersion::V13);
        server.handler().0.set_fault(Some(RedfishFault::Busy(value.to_owned())));
        let mut bmc = open(&server, &target(path(SYSTEM))).await.unwrap();
        let reading = bmc.read(soon()).await.unwrap();
        let report = bmc.force_off(&reading, &mut || true, soon()).await;
        let SendReport::MaybeSent(ResetAnswer::Rejected { status: 503, retry_after, .. }) = report else {
            panic!("{report}")
        };
        assert_eq!(retry_after, seconds.map(Duration::from_secs), "{value}");
    }
}

#[tokio::test]
async fn unusual_framing_is_read_if_the_body_is_complete() {
    for (headers, missing, is_read) in [
        ("X-Remark: one\r\n two\r\nContent-Length: LENGTH\r\n", 0, true),
        ("Connection: close\r\n", 0, true),
        ("Connection: close\r\n", 1, false),
        ("Content-Length: 1LENGTH\r\n", 0, false),
    ] {
        let raw = move |FullResponse { body, .. }| {
            let head = format!("HTTP/1.1 200 OK\r\n{headers}\r\n").replace("LENGTH", &body.len().to_string());
            HttpReply::Cut([head.as_bytes(), &body[..body.len() - missing]].concat())
        };
        let mut bmc =
            open(&server(Altered(dell(), raw), TlsVersion::V13), &target(path(SYSTEM))).await.unwrap();
        let read = bmc.read(soon()).await;
        assert_eq!(read.is_ok(), is_read, "{headers}: {read:?}");
        assert!(read.err().is_none_or(|error| error.is_transient()), "{headers}");
    }
}

#[tokio::test]
async fn a_bad_request_to_a_name_advises_the_ip_address() {
    let plan = CertificatePlan {
        dns_names: vec!["bmc.example".to_owned()],
        ..CertificatePlan::for_address(ADDRESS)
    };
    let tls = authority().issue(&plan).unwrap().server(TlsVersion::V13).unwrap();
    let server = HttpsServer::new(Altered(dell(), |_| HttpReply::Full(FullResponse::empty(400))), tls);
    for (address, is_advised) in [("bmc.example".to_owned(), true), (ADDRESS.to_string(), false)] {
        let target = Target { endpoint: Endpoint::https(&address).unwrap(), ..target(path(SYSTEM)) };
        let error = open(&server, &target).await.unwrap().read(soon()).await.unwrap_err();
        assert_eq!(error.to_string().contains("ManualDNSEntry"), is_advised, "{error}");
    }
}
