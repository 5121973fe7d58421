//! Tests the cases in which the client must refuse a MAAS endpoint, an API key or a machine.

use std::time::Duration;

use apelora_lab::https::{CertificatePlan, FullResponse, HttpReply, Validity};
use apelora_lab::maas::MaasFault;
use apelora_maas::{Conversation, MaasError, PowerState};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::{KEY, Lab, SYSTEM, Target, soon};

fn respond_with(answer: FullResponse) -> MaasFault {
    MaasFault::FixedReply(HttpReply::Full(answer))
}

#[tokio::test]
async fn a_wrong_key_is_refused_and_never_repeated() {
    let lab = Lab::new().await;
    let parts: Vec<&str> = KEY.split(':').collect();
    for wrong in 0..3 {
        let mut key = parts.clone();
        key[wrong] = "another0123456789";
        let refused = Conversation::open(&lab.target, &key.join(":").into(), soon()).await.unwrap_err();
        assert!(matches!(refused, MaasError::Denied) && !refused.is_transient(), "{refused}");
        // MAAS's answer revealed the correct secret. The error must not contain it.
        assert!(!format!("{refused:?} {refused}").contains("tokensecret"));
    }
    let before = lab.server.stats().connections();
    let refused = Conversation::open(&lab.target, &"no key".into(), soon()).await.unwrap_err();
    assert!(matches!(refused, MaasError::Key));
    assert_eq!(lab.server.stats().connections(), before);
}

#[tokio::test]
async fn a_machine_that_maas_would_not_switch_off_is_refused_at_each_reading() {
    let lab = Lab::new().await;
    let mut client = lab.open().await.unwrap();
    for (field, value, expected) in [
        ("locked", json!(true), "locked in MAAS"),
        ("power_type", json!("redfish"), "its power type in MAAS is `redfish`"),
        ("power_type", json!("virsh"), "`virsh`"),
        ("power_type", json!("apc"), "`apc`"),
        ("power_type", json!("manual"), "`manual`"),
        ("power_type", Value::Null, "``"),
        ("node_type", json!(1), "not a machine"),
        ("is_dpu", json!(true), "not a machine"),
        ("system_id", json!("2abcde"), "about another machine"),
        ("locked", json!("no"), "not the expected JSON"),
        ("node_type", Value::Null, "not the expected JSON"),
    ] {
        client.identity(soon()).await.unwrap();
        lab.maas().set_field(SYSTEM, field, value.clone());
        let refused = client.identity(soon()).await.unwrap_err();
        assert!(
            refused.to_string().contains(expected) && !refused.is_transient(),
            "{field} {value}: {refused}"
        );
        let usual = match field {
            "locked" | "is_dpu" => json!(false),
            "power_type" => json!("ipmi"),
            "node_type" => json!(0),
            _ => json!(SYSTEM),
        };
        lab.maas().set_field(SYSTEM, field, usual);
    }
    // An administrator of the pool may switch off another user's machine, and the API does not show who is one.
    lab.maas().set_field(SYSTEM, "owner", json!("somebody"));
    client.identity(soon()).await.unwrap();
    assert!(client.rights_doubt().unwrap().contains("belongs to the MAAS user `somebody`"));
    // Any user may switch off a machine that has no owner.
    lab.maas().set_field(SYSTEM, "owner", Value::Null);
    client.identity(soon()).await.unwrap();
    assert_eq!(client.rights_doubt(), None);
    for missing in [Value::Null, json!("")] {
        lab.maas().set_field(SYSTEM, "hardware_uuid", missing);
        assert_eq!(client.identity(soon()).await.unwrap(), None);
    }
    lab.maas().set_fault(Some(MaasFault::Neighbour));
    assert!(matches!(client.identity(soon()).await.unwrap_err(), MaasError::OtherMachine));
}

#[tokio::test]
async fn an_unknown_machine() {
    let lab = Lab::new().await;
    let target = Target { system: "zzzzzz".to_owned(), ..lab.target.clone() };
    let mut client = Conversation::open(&target, &KEY.into(), soon()).await.unwrap();
    assert!(matches!(client.identity(soon()).await.unwrap_err(), MaasError::NotFound));
    assert!(matches!(client.power(soon()).await.unwrap_err(), MaasError::NotFound));
}

#[tokio::test]
async fn only_on_and_off_are_power_states() {
    let lab = Lab::new().await;
    let mut client = lab.open().await.unwrap();
    for state in ["unknown", "error", "Off", "OFF", "off ", "", "running"] {
        lab.maas().set_fault(Some(MaasFault::Says(state.to_owned())));
        assert_eq!(client.power(soon()).await.unwrap().0, PowerState::Unknown, "{state}");
    }
    for body in [json!("off"), json!({"state": null}), json!({"power": "off"}), json!(["off"]), Value::Null] {
        lab.maas().set_fault(Some(respond_with(FullResponse::json(200, &body))));
        assert!(matches!(client.power(soon()).await.unwrap_err(), MaasError::BadJson(_)), "{body}");
    }
}

#[tokio::test]
async fn a_maas_in_trouble() {
    let lab = Lab::new().await;
    let endless =
        |first: &[u8]| MaasFault::FixedReply(HttpReply::Endless(first.to_vec(), vec![b'['; 16 * 1024]));
    let no_rack = "No rack controllers can access the BMC of node server1";
    for (fault, expected, passing) in [
        (
            MaasFault::BmcUnreachable(503, no_rack.to_owned()),
            "HTTP 503 (No rack controllers can access",
            true,
        ),
        (
            MaasFault::BmcUnreachable(504, "<html>".to_owned()),
            "HTTP 504: no rack controller reaches the BMC",
            true,
        ),
        (
            MaasFault::BmcUnreachable(500, "exit status 1".to_owned()),
            "HTTP 500 (exit status 1): it could not ask the BMC",
            true,
        ),
        (MaasFault::BmcUnreachable(409, String::new()), "HTTP 409: it is busy", true),
        (MaasFault::BmcUnreachable(403, String::new()), "HTTP 403", false),
        (
            respond_with(FullResponse::empty(302).with_header("Location", "https://127.0.0.1/")),
            "never followed",
            false,
        ),
        (endless(b"HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n"), "larger than 65536 bytes", false),
        (endless(b"HTTP/1.1 200 OK\r\nX: "), "head is larger than", false),
        (MaasFault::FixedReply(HttpReply::Drop), "may have failed together with the server", true),
        (
            MaasFault::FixedReply(HttpReply::Raw(
                b"HTTP/1.1 200 OK\r\nContent-Length: 16\r\n\r\n{\"state\": \"off\"".to_vec(),
            )),
            "no complete answer",
            true,
        ),
        (MaasFault::Slow(Duration::from_secs(60)), "too slow for powering off the server", true),
    ] {
        let mut client = lab.open().await.unwrap();
        lab.maas().set_fault(Some(fault.clone()));
        let refused = client.power(Instant::now() + Duration::from_secs(2)).await.unwrap_err();
        assert!(refused.to_string().contains(expected), "{fault:?}: {refused}");
        assert_eq!(refused.is_transient(), passing, "{refused}");
        lab.maas().set_fault(None);
    }
}

/// The API key is sent only after an unauthenticated request shows that the server is a MAAS.
#[tokio::test]
async fn the_key_goes_to_a_maas_only() {
    let lab = Lab::new().await;
    let version = json!({"version": "3.5"});
    for (answer, expected) in [
        (FullResponse::empty(404), "no MAAS answers"),
        (FullResponse::empty(401), "no MAAS answers"),
        (FullResponse::json(200, &json!({"name": "a BMC"})), "no MAAS answers"),
        // Without a valid `Date` header, the client cannot learn MAAS's time.
        (FullResponse::json(200, &version).with_header("Date", "yesterday"), "no MAAS answers"),
        (FullResponse::empty(301).with_header("Location", "https://127.0.0.1/"), "redirects"),
        (FullResponse::empty(502), "HTTP 502"),
    ] {
        lab.maas().set_fault(Some(respond_with(answer)));
        let before = lab.server.stats().requests();
        let refused = lab.open().await.unwrap_err();
        assert!(refused.to_string().contains(expected), "{refused}");
        // The first request has no credentials, and there was no second one.
        assert_eq!(lab.server.stats().requests(), before + 1, "{refused}");
    }
}

#[tokio::test]
async fn a_bad_certificate_is_refused_before_a_request() {
    let valid = CertificatePlan::for_address([127, 0, 0, 1].into());
    let expired = Lab::with(&CertificatePlan { validity: Validity::Expired, ..valid }).await;
    let renamed = Lab::with(&CertificatePlan::for_address([127, 0, 0, 2].into())).await;
    let mut unknown = Lab::new().await;
    unknown.target.ca_file = expired.target.ca_file.clone();
    for (lab, expected) in
        &[(expired, "expired"), (renamed, "not for 127.0.0.1"), (unknown, "trusted authority")]
    {
        let refused = lab.open().await.unwrap_err();
        assert!(refused.to_string().contains(expected), "{refused}");
        assert_eq!(lab.server.stats().requests(), 0);
    }
}
