//! Tests two rules of the client: each reset request needs a new reading, and `may_have_sent` reports whether
//! a reset may have reached the BMC.

use std::future::{Future, poll_fn};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::Poll;
use std::time::Duration;

use apelora_lab::redfish::{
    AfterResponse, FullResponse, Handler, HttpReply, HttpsServer, Personality, ReceivedRequest, RedfishBmc,
    RedfishFault, RedfishPower, TlsVersion,
};
use apelora_redfish::{Conversation, NotSent, PowerState, ResetAnswer, SendReport, SystemChoice};
use serde_json::{Value, json};

use crate::support::{PASSWORD, USER, Wire, open, path, server, soon, target, within};

const DELL: &str = "/redfish/v1/Systems/System.Embedded.1";

fn bmc(personality: Personality) -> Arc<HttpsServer<RedfishBmc>> {
    server(RedfishBmc::new(personality, USER, PASSWORD), TlsVersion::V13)
}

#[tokio::test(start_paused = true)]
async fn each_personality_is_switched_off_and_read_back() {
    for personality in Personality::ALL {
        let server = bmc(personality);
        let bmc = server.handler();
        let mut conversation = open(&server, &target(path(&bmc.path(0).unwrap()))).await.unwrap();
        bmc.set_power(0, RedfishPower::On);
        bmc.set_delay(Duration::from_secs(3));
        let reported = conversation.read(soon()).await.unwrap();
        assert_eq!(reported.power, PowerState::On, "{personality:?}");
        let report = conversation.force_off(&reported, &mut || true, soon()).await;
        assert!(
            matches!(report, SendReport::MaybeSent(ResetAnswer::Accepted { .. })),
            "{personality:?}: {report:?}"
        );
        assert_eq!(conversation.read(soon()).await.unwrap().power, PowerState::On, "{personality:?}");
        tokio::time::sleep(Duration::from_secs(3)).await;
        assert_eq!(conversation.read(soon()).await.unwrap().power, PowerState::Off, "{personality:?}");
        assert_eq!((bmc.power(0), bmc.resets()), (Some(RedfishPower::Off), 1), "{personality:?}");
        let traffic = conversation.traffic();
        // A BMC that requires a trailing slash causes only one redirect per conversation.
        let redirects = u32::from(personality == Personality::Hpe);
        assert_eq!((traffic.connections, traffic.requests), (1, 4 + redirects), "{personality:?}");
        conversation.close(soon()).await;
    }
}

#[tokio::test]
async fn a_reading_allows_one_send_and_only_the_latest_does() {
    let server = bmc(Personality::Dell);
    server.handler().set_fault(Some(RedfishFault::Ignores));
    let mut conversation = open(&server, &target(path(DELL))).await.unwrap();
    let old = conversation.read(soon()).await.unwrap();
    let latest = conversation.read(soon()).await.unwrap();
    let refused = |report| matches!(report, SendReport::NotSent(NotSent::NotFresh));
    assert!(refused(conversation.force_off(&old, &mut || true, soon()).await));
    // The attempt with a stale reading also invalidated the latest one, so the caller has to read again.
    assert!(refused(conversation.force_off(&latest, &mut || true, soon()).await));

    let latest = conversation.read(soon()).await.unwrap();
    let mut other = open(&server, &target(path(DELL))).await.unwrap();
    let foreign = other.read(soon()).await.unwrap();
    assert!(refused(conversation.force_off(&foreign, &mut || true, soon()).await));
    assert!(!conversation.may_have_sent() && server.handler().resets() == 0);

    assert!(refused(conversation.force_off(&latest, &mut || true, soon()).await));
    let latest = conversation.read(soon()).await.unwrap();
    assert!(conversation.force_off(&latest, &mut || true, soon()).await.may_have_been_sent());
    assert!(refused(conversation.force_off(&latest, &mut || true, soon()).await));
    assert_eq!(server.handler().resets(), 1);
}

#[tokio::test]
async fn a_failed_reading_takes_the_permission_of_the_one_before() {
    let server = bmc(Personality::Dell);
    let mut conversation = open(&server, &target(path(DELL))).await.unwrap();
    let reported = conversation.read(soon()).await.unwrap();
    server.handler().set_fault(Some(RedfishFault::Redirect("/elsewhere".to_owned())));
    conversation.read(soon()).await.unwrap_err();
    let report = conversation.force_off(&reported, &mut || true, soon()).await;
    assert!(matches!(report, SendReport::NotSent(NotSent::NotFresh)), "{report:?}");
    assert_eq!(server.handler().resets(), 0);
}

#[tokio::test]
async fn the_caller_has_the_last_word() {
    let server = bmc(Personality::Dell);
    let mut conversation = open(&server, &target(path(DELL))).await.unwrap();
    let reported = conversation.read(soon()).await.unwrap();
    let mut gate_calls = 0;
    let mut no = || {
        gate_calls += 1;
        false
    };
    let report = conversation.force_off(&reported, &mut no, soon()).await;
    assert!(matches!(report, SendReport::NotSent(NotSent::Withdrawn)), "{report:?}");
    assert_eq!((gate_calls, server.handler().resets(), conversation.may_have_sent()), (1, 0, false));
}

#[tokio::test]
async fn a_system_that_reads_off_is_switched_off_all_the_same() {
    let server = bmc(Personality::Dell);
    server.handler().set_power(0, RedfishPower::Off);
    let mut conversation = open(&server, &target(path(DELL))).await.unwrap();
    let reported = conversation.read(soon()).await.unwrap();
    let report = conversation.force_off(&reported, &mut || true, soon()).await;
    assert!(report.may_have_been_sent(), "{report:?}");
    assert_eq!(server.handler().resets(), 1);
}

/// When the BMC refuses a reset because the system is already off, the report quotes the BMC's error message.
#[tokio::test]
async fn a_refusal_is_told_with_the_bmc_s_own_words() {
    let server = bmc(Personality::Dell);
    server.handler().set_power(0, RedfishPower::Off);
    server.handler().set_fault(Some(RedfishFault::Rejects(409)));
    let mut conversation = open(&server, &target(path(DELL))).await.unwrap();
    let reported = conversation.read(soon()).await.unwrap();
    let report = conversation.force_off(&reported, &mut || true, soon()).await;
    assert!(matches!(report, SendReport::MaybeSent(ResetAnswer::Rejected { status: 409, .. })), "{report:?}");
    assert_eq!(report.to_string(), "HTTP 409 (Base.1.0.GeneralError)");
}

#[tokio::test]
async fn a_system_without_a_known_power_state_is_never_sent_anything() {
    for (state, said) in
        [(json!("Error"), "Error"), (json!(null), "null"), (json!("a\u{1b}[31m\nb"), "a [31m b")]
    {
        let server = server(FixedPowerState(state), TlsVersion::V13);
        let mut conversation = open(&server, &target(path(DELL))).await.unwrap();
        let reported = conversation.read(soon()).await.unwrap();
        assert_eq!((reported.power, reported.power_state.as_str()), (PowerState::Unknown, said));
        let report = conversation.force_off(&reported, &mut || true, soon()).await;
        assert!(matches!(&report, SendReport::NotSent(NotSent::UnknownPower(state)) if state == said));
        assert!(report.to_string().contains(&format!("PowerState is {said},")), "{report}");
        assert_eq!(server.stats().requests(), 1);
    }
}

/// A stub BMC that reports the given `PowerState`.
struct FixedPowerState(Value);

impl Handler for FixedPowerState {
    fn answer(&self, _request: &ReceivedRequest) -> HttpReply {
        let target = format!("{DELL}/Actions/ComputerSystem.Reset");
        HttpReply::Full(FullResponse::json(
            200,
            &json!({"@odata.id": DELL, "PowerState": self.0, "Actions": {"#ComputerSystem.Reset": {"target": target}}}),
        ))
    }
}

/// The request is written right after `may_start` returns true. If the call is cancelled after that point,
/// `may_have_sent` must remain true.
#[tokio::test]
async fn giving_up_half_way_leaves_the_flag_up() {
    let server = bmc(Personality::Dell);
    let mut conversation = open(&server, &target(path(DELL))).await.unwrap();
    let reported = conversation.read(soon()).await.unwrap();
    let gate_calls = AtomicU32::new(0);
    let mut polls = 0;
    {
        let mut may_start = || gate_calls.fetch_add(1, Ordering::Relaxed) == 0;
        let mut sending = pin!(conversation.force_off(&reported, &mut may_start, soon()));
        // Polls until the request was given to the connection, then drops the call.
        poll_fn(|cx| {
            polls += 1;
            match sending.as_mut().poll(cx) {
                Poll::Pending if gate_calls.load(Ordering::Relaxed) == 0 => Poll::Pending,
                Poll::Pending => Poll::Ready(()),
                Poll::Ready(report) => panic!("{report:?}"),
            }
        })
        .await;
    }
    assert!(conversation.may_have_sent());
    // The cancelled call's connection is discarded. The next read opens a new one.
    let again = conversation.read(soon()).await.unwrap();
    assert_eq!(conversation.traffic().connections, 2);
    assert!(again.power == PowerState::On || again.power == PowerState::Off);
    assert!(conversation.may_have_sent());
}

#[tokio::test(start_paused = true)]
async fn no_answer_to_a_reset_is_maybe_sent() {
    for (fault, label) in [
        (RedfishFault::LosesAnswer, "closed"),
        (RedfishFault::Bomb, "bomb"),
        (RedfishFault::HeaderBomb, "headers"),
    ] {
        let server = bmc(Personality::Dell);
        let mut conversation = open(&server, &target(path(DELL))).await.unwrap();
        let reported = conversation.read(soon()).await.unwrap();
        server.handler().set_fault(Some(fault));
        let report = conversation.force_off(&reported, &mut || true, soon()).await;
        match (label, &report) {
            // The status arrived before the body exceeded the limit.
            ("bomb", SendReport::MaybeSent(ResetAnswer::Accepted { status: 200 })) => {}
            ("closed" | "headers", SendReport::MaybeSent(ResetAnswer::None(_))) => {}
            _ => panic!("{label}: {report:?}"),
        }
        assert!(conversation.may_have_sent(), "{label}");
        server.handler().set_fault(None);
        assert!(conversation.read(soon()).await.is_ok(), "{label}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_bmc_that_is_gone_is_proven_to_have_been_sent_nothing() {
    let server = bmc(Personality::Dell);
    let mut conversation = open(&server, &target(path(DELL))).await.unwrap();
    server.handler().set_fault(Some(RedfishFault::Restarts(Duration::from_secs(60))));
    let reported = conversation.read(soon()).await.unwrap();
    assert!(conversation.force_off(&reported, &mut || true, soon()).await.may_have_been_sent());
    // The BMC is now restarting.
    let error = conversation.read(soon()).await.unwrap_err();
    assert!(error.reason().as_str() == "bmc_unreachable" && error.is_transient(), "{error}");
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(conversation.read(soon()).await.unwrap().power, PowerState::Off);
}

#[tokio::test]
async fn several_systems_behind_one_bmc() {
    let server = bmc(Personality::Cray);
    let bmc = server.handler();
    let (left, right) = ("5d1c0f6e-3b7a-4c02-9a41-0c4de99a1b27", "7f9e2a10-88c4-4f5d-b3d6-51a0c2e4f788");
    bmc.set_uuid(0, left);
    bmc.set_uuid(1, &right.to_uppercase());
    let choice = SystemChoice::ByUuid(right.parse().unwrap());
    let mut conversation = open(&server, &target(choice)).await.unwrap();
    let reported = conversation.read(soon()).await.unwrap();
    assert_eq!(reported.uuid.text(), Some(right.to_uppercase().as_str()));
    conversation.force_off(&reported, &mut || true, soon()).await;
    assert_eq!((bmc.power(0), bmc.power(1)), (Some(RedfishPower::On), Some(RedfishPower::Off)));

    bmc.set_uuid(0, right);
    let error = open(&server, &target(SystemChoice::ByUuid(right.parse().unwrap()))).await.unwrap_err();
    assert_eq!(error.reason().as_str(), "uuid_ambiguous");
}

/// A BMC that closes its connections: with `Connection: close`, silently, or HTTP/1.0 style.
pub(crate) struct Closing(pub(crate) RedfishBmc, pub(crate) AfterResponse);

impl Handler for Closing {
    fn answer(&self, request: &ReceivedRequest) -> HttpReply {
        match self.0.answer(request) {
            HttpReply::Full(whole) => HttpReply::Full(FullResponse { after: self.1, ..whole }),
            other => other,
        }
    }
}

#[tokio::test]
async fn a_bmc_that_closes_each_connection_works() {
    for after in [AfterResponse::Close, AfterResponse::CloseSilently] {
        let bmc = RedfishBmc::new(Personality::Dell, USER, PASSWORD);
        let server = server(Closing(bmc, after), TlsVersion::V12);
        let mut conversation = open(&server, &target(path(DELL))).await.unwrap();
        let reported = conversation.read(soon()).await.unwrap();
        let report = conversation.force_off(&reported, &mut || true, soon()).await;
        assert!(report.may_have_been_sent(), "{after:?}: {report:?}");
        assert_eq!(conversation.read(soon()).await.unwrap().power, PowerState::Off, "{after:?}");
        assert_eq!(server.handler().0.resets(), 1, "{after:?}");
        assert_eq!(conversation.traffic().connections, 3, "{after:?}");
    }
}

#[tokio::test]
async fn a_wrong_password_is_one_request() {
    let server = bmc(Personality::Dell);
    let wire = Wire::to(&server);
    let mut conversation =
        Conversation::open_with(wire, &target(path(DELL)), &"wrong".into(), soon()).await.unwrap();
    let error = conversation.read(soon()).await.unwrap_err();
    assert!(error.reason().as_str() == "http_auth" && !error.is_transient(), "{error}");
    assert!(error.to_string().contains("Operator role") && error.to_string().contains("lock"), "{error}");
    assert_eq!(server.stats().requests(), 1);
}

/// A stub BMC that answers every request with the given HTTP status.
struct Always(u16);

impl Handler for Always {
    fn answer(&self, _request: &ReceivedRequest) -> HttpReply {
        HttpReply::Full(FullResponse::empty(self.0))
    }
}

#[tokio::test]
async fn a_refused_account_ends_the_reading_at_once() {
    for status in [401, 403] {
        let server = server(Always(status), TlsVersion::V13);
        let mut conversation = open(&server, &target(path(DELL))).await.unwrap();
        let error = conversation.read(soon()).await.unwrap_err();
        assert!(error.reason().as_str() == "http_auth" && !error.is_transient(), "{status}: {error}");
        assert_eq!(server.stats().requests(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_bmc_is_waited_for_until_the_deadline() {
    let server = bmc(Personality::Dell);
    let mut conversation = open(&server, &target(path(DELL))).await.unwrap();
    server.handler().set_fault(Some(RedfishFault::Slow(Duration::from_secs(9))));
    assert!(conversation.read(within(Duration::from_secs(10))).await.is_ok());
    let error = conversation.read(within(Duration::from_secs(8))).await.unwrap_err();
    assert!(error.reason().as_str() == "deadline" && error.is_transient(), "{error}");
}
