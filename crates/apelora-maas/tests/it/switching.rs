//! Tests reading the power state and switching off.

use std::time::Duration;

use apelora_lab::https::{AfterResponse, FullResponse, HttpReply};
use apelora_lab::maas::MaasFault;
use apelora_maas::{NotSent, PowerOffAnswer, PowerState, SendReport};
use tokio::time::Instant;
use uuid::Uuid;

use super::{Lab, SYSTEM, UUID, soon};

const RECORD: Uuid = Uuid::from_u128(0x5d1c);

#[tokio::test]
async fn a_machine_is_read_and_switched_off() {
    let lab = Lab::new().await;
    let mut client = lab.open().await.unwrap();
    assert_eq!(client.version(), "3.5.4");
    assert_eq!(client.identity(soon()).await.unwrap().as_deref(), Some(UUID));
    assert_eq!(client.power(soon()).await.unwrap(), (PowerState::On, "on".to_owned()));
    let sent = client.power_off(RECORD, &mut || true, soon()).await;
    assert!(matches!(sent, SendReport::MaybeSent(PowerOffAnswer::Accepted)), "{sent}");
    assert!(!lab.power.is_on(Instant::now()));
    assert_eq!(client.power(soon()).await.unwrap().0, PowerState::Off);
    assert_eq!(lab.maas().comments(), [format!("Apelora {RECORD}")]);
    client.close(soon()).await;
    assert_eq!(lab.server.stats().connections(), 1);
}

/// The client ignores the power state that MAAS has stored, because that value may be days old.
#[tokio::test]
async fn the_stored_power_state_is_never_used() {
    let lab = Lab::new().await;
    let mut client = lab.open().await.unwrap();
    for (stored, on, expected) in [("off", true, PowerState::On), ("on", false, PowerState::Off)] {
        lab.maas().set_field(SYSTEM, "power_state", stored.into());
        if !on {
            lab.power.power_off(Instant::now(), Duration::ZERO);
        }
        client.identity(soon()).await.unwrap();
        assert_eq!(client.power(soon()).await.unwrap().0, expected);
    }
    assert_eq!(lab.maas().queries(), 2);
}

#[tokio::test]
async fn a_power_off_needs_a_new_reading_and_the_callers_word() {
    let lab = Lab::new().await;
    let mut client = lab.open().await.unwrap();
    let not_read = client.power_off(RECORD, &mut || panic!("it was asked"), soon()).await;
    assert!(matches!(not_read, SendReport::NotSent(NotSent::NotRead)), "{not_read}");
    client.identity(soon()).await.unwrap();
    let withdrawn = client.power_off(RECORD, &mut || false, soon()).await;
    assert!(matches!(withdrawn, SendReport::NotSent(NotSent::Withdrawn)), "{withdrawn}");
    // The first call consumed the reading, so a second power-off is refused.
    let again = client.power_off(RECORD, &mut || true, soon()).await;
    assert!(matches!(again, SendReport::NotSent(NotSent::NotRead)), "{again}");
    assert_eq!(lab.maas().power_off_requests(), 0);
}

/// If MAAS or a proxy closes an idle connection, the client reconnects and retries with a new nonce.
#[tokio::test]
async fn a_closed_connection_is_replaced() {
    let lab = Lab::new().await;
    let mut client = lab.open().await.unwrap();
    let machine = serde_json::json!({"system_id": SYSTEM, "hardware_uuid": UUID, "power_type": "ipmi", "node_type": 0,
        "locked": false, "owner": null});
    let last = FullResponse { after: AfterResponse::CloseSilently, ..FullResponse::json(200, &machine) };
    lab.maas().set_fault(Some(MaasFault::FixedReply(HttpReply::Full(last))));
    client.identity(soon()).await.unwrap();
    lab.maas().set_fault(None);
    let sent = client.power_off(RECORD, &mut || true, soon()).await;
    assert!(matches!(sent, SendReport::MaybeSent(PowerOffAnswer::Accepted)), "{sent}");
    assert_eq!((lab.server.stats().connections(), lab.maas().power_off_requests()), (2, 1));
}

#[tokio::test]
async fn every_answer_to_a_power_off() {
    let raw = |text: &str| MaasFault::FixedReply(HttpReply::Raw(text.as_bytes().to_vec()));
    for (fault, expected, off) in [
        (MaasFault::LosesAnswer, "MAAS did not answer: the request may have been sent", true),
        (MaasFault::Hangs, "MAAS did not answer: the deadline passed", true),
        (MaasFault::Ignores, "MAAS took the order", false),
        (MaasFault::Refuses(403, String::new()), "HTTP 403): the machine is locked", false),
        (
            MaasFault::Refuses(401, "Expected &tokensecret0123456789abcdefghijk".into()),
            "refuses (HTTP 401)",
            false,
        ),
        (MaasFault::Refuses(500, "exit status 1".into()), "HTTP 500 (exit status 1)", false),
        (MaasFault::Refuses(503, "for tokensecret0123456789abcdefghijk".into()), "left out", false),
        (MaasFault::Refuses(504, "<html>Gateway Time-out</html>".into()), "HTTP 504", false),
        (
            MaasFault::FixedReply(HttpReply::Full(FullResponse::json(200, &serde_json::Value::Null))),
            "it did nothing",
            false,
        ),
        (
            MaasFault::FixedReply(HttpReply::Full(FullResponse::empty(301).with_header("Location", "/"))),
            "HTTP 301",
            false,
        ),
        (raw("HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nnull"), "did not answer", false),
        (raw("HTTP/1.1 403 No\r\nContent-Length: 9\r\n\r\n"), "HTTP 403", false),
    ] {
        let lab = Lab::new().await;
        let mut client = lab.open().await.unwrap();
        client.identity(soon()).await.unwrap();
        lab.maas().set_fault(Some(fault.clone()));
        let sent = client.power_off(RECORD, &mut || true, Instant::now() + Duration::from_secs(2)).await;
        let text = sent.to_string();
        assert!(matches!(sent, SendReport::MaybeSent(_)) && text.contains(expected), "{fault:?}: {text}");
        assert!(!format!("{sent:?} {text}").contains("tokensecret"), "{sent:?}");
        assert_eq!(!lab.power.is_on(Instant::now()), off, "{fault:?}");
        // The conversation remains usable after each of the faults.
        lab.maas().set_fault(None);
        let power = client.power(soon()).await.unwrap().0;
        assert_eq!(power == PowerState::Off, off, "{fault:?}");
    }
}
