//! Tests of BMC map entries with a second provider, which is used if the first is silent, slow or refuses.

use std::time::Duration;

use apelora_fencing::proof::{PowerState, Reported};
use apelora_fencing::{ReasonCode, Ticket};
use apelora_lab::{ipmi, redfish};
use apelora_leader::event::{BmcError, SessionMode};
use serde_json::Value;
use tokio::time::Instant;

use super::checks::check;
use super::simulated_bmcs::{
    BmcFactory, Ipmi, OTHER_UUID, PASSWORD, Redfish, SECRET, providers, target, target_in, with_key,
    without_key,
};
use crate::Providers;
use crate::bmc_check::targets;

/// Starts a Redfish and an IPMI BMC for one server.
///
/// Also returns a BMC map entry for both. `redfish_first` selects the primary BMC; the other is the fallback.
async fn bmcs_with_fallback(factory: &BmcFactory, redfish_first: bool) -> (Redfish, Ipmi, Value) {
    let (redfish, ipmi) = (factory.redfish().await, super::simulated_bmcs::ipmi().await);
    let (first, second) =
        if redfish_first { (&redfish.entry, &ipmi.entry) } else { (&ipmi.entry, &redfish.entry) };
    let entry = with_key(first, "second", without_key(second, "uuid"));
    (redfish, ipmi, entry)
}

async fn read(entry: &Value) -> Result<Reported, BmcError> {
    let target = target(entry);
    let by = Instant::now() + Duration::from_secs(8);
    let mut session = providers().open(Ticket(1), &target, by).await?;
    let reported = session.read(by).await?;
    // Check the identity, as the state machine does for every reading.
    target.entry.identity.check(&reported.identity).unwrap();
    session.close().await;
    Ok(reported)
}

#[tokio::test]
async fn the_second_is_used_if_the_first_does_not_answer() {
    let factory = BmcFactory::new();
    for redfish_first in [true, false] {
        let (redfish, ipmi, entry) = bmcs_with_fallback(&factory, redfish_first).await;
        let reported = read(&entry).await.unwrap();
        assert_eq!(reported.power, PowerState::On);
        let requests = |redfish: &Redfish, ipmi: &Ipmi| {
            if redfish_first { u64::from(ipmi.bmc.received()) } else { redfish.server.stats().requests() }
        };
        assert_eq!(requests(&redfish, &ipmi), 0, "the second one was asked");

        // The first BMC either accepts connections and hangs, or is unreachable.
        for hangs in [true, false] {
            if redfish_first {
                let fault = if hangs {
                    redfish::RedfishFault::Slow(Duration::from_secs(600))
                } else {
                    redfish::RedfishFault::Unreachable
                };
                redfish.bmc().set_fault(Some(fault));
            } else {
                ipmi.bmc.set_fault(Some(ipmi::IpmiFault::Silent));
            }
            let reported = read(&entry).await.unwrap();
            assert_eq!(reported.power, PowerState::On);
            assert!(reported.detail.contains("did not answer"), "{}", reported.detail);
        }
        assert!(requests(&redfish, &ipmi) > 0);
    }
}

/// Opens a session and reads once. Returns whether the second provider answered.
async fn uses_second(providers: &Providers, mode: SessionMode, entry: &Value) -> Result<bool, ReasonCode> {
    let soon = super::simulated_bmcs::soon;
    let mut session =
        providers.open(Ticket(1), &target_in(mode, entry), soon()).await.map_err(|err| err.reason)?;
    Ok(session.read(soon()).await.map_err(|err| err.reason)?.detail.contains(", because "))
}

#[tokio::test]
async fn after_refused_requests_the_second_is_asked_first() {
    let factory = BmcFactory::new();
    let (redfish, ipmi, entry) = bmcs_with_fallback(&factory, false).await;
    assert_eq!(uses_second(&providers(), SessionMode::SecondFirst, &entry).await, Ok(true));
    assert_eq!(ipmi.bmc.received(), 0);
    for fault in [redfish::RedfishFault::Unreachable, redfish::RedfishFault::Impostor(OTHER_UUID.to_owned())]
    {
        redfish.bmc().set_fault(Some(fault));
        assert_eq!(uses_second(&providers(), SessionMode::SecondFirst, &entry).await, Ok(false));
    }
}

#[tokio::test]
async fn a_slow_first_provider_is_used_if_the_second_fails() {
    let factory = BmcFactory::new();
    let (redfish, ipmi, entry) = bmcs_with_fallback(&factory, true).await;
    redfish.bmc().set_fault(Some(redfish::RedfishFault::Slow(Duration::from_millis(200))));
    let mut providers = providers();
    providers.fallback_after = Duration::from_millis(50);
    assert_eq!(uses_second(&providers, SessionMode::Normal, &entry).await, Ok(true));
    // The first provider is not asked again soon: its late answers might be refused logins.
    providers.fallback_after = Duration::from_secs(10);
    assert_eq!(uses_second(&providers, SessionMode::Normal, &entry).await, Ok(true));
    providers.fallback_after = Duration::from_millis(50);
    ipmi.bmc.set_fault(Some(ipmi::IpmiFault::NoGuid));
    assert_eq!(uses_second(&providers, SessionMode::Normal, &entry).await, Ok(false));

    // A refused login ends the session. Later sessions do not repeat it while the first provider works.
    let entry = with_key(&entry, "second", with_key(&entry["second"], "user", "nobody"));
    assert_eq!(uses_second(&providers, SessionMode::Normal, &entry).await, Err(ReasonCode::IpmiAuth));
    let received = ipmi.bmc.received();
    for mode in [SessionMode::Normal, SessionMode::SecondFirst] {
        assert_eq!(uses_second(&providers, mode, &entry).await, Ok(false));
    }
    assert_eq!(ipmi.bmc.received(), received);
}

#[tokio::test]
async fn a_refusal_of_the_first_is_final() {
    let factory = BmcFactory::new();
    let (_redfish, ipmi, entry) = bmcs_with_fallback(&factory, true).await;
    for (entry, reason) in [
        (with_key(&entry, "user", "nobody"), ReasonCode::Credential),
        (with_key(&entry, "ca_file", "/nowhere/ca.pem"), ReasonCode::TlsCaFile),
        (
            with_key(&without_key(&entry, "ca_file"), "certificate_sha256", "00".repeat(32)),
            ReasonCode::TlsPin,
        ),
    ] {
        assert_eq!(read(&entry).await.unwrap_err().reason, reason);
    }
    assert_eq!(ipmi.bmc.received(), 0);
}

#[tokio::test]
async fn the_second_must_be_the_same_server() {
    let factory = BmcFactory::new();
    for redfish_first in [true, false] {
        let (redfish, ipmi, entry) = bmcs_with_fallback(&factory, redfish_first).await;
        if redfish_first {
            redfish.bmc().set_fault(Some(redfish::RedfishFault::Unreachable));
            ipmi.bmc.set_fault(Some(ipmi::IpmiFault::Impostor(*b"0123456789abcdef")));
        } else {
            ipmi.bmc.set_fault(Some(ipmi::IpmiFault::Silent));
            redfish.bmc().set_fault(Some(redfish::RedfishFault::Impostor(OTHER_UUID.to_owned())));
        }
        let err = read(&entry).await.unwrap_err();
        assert_eq!((err.reason, err.transient), (ReasonCode::UuidMismatch, false), "{err:?}");
    }
}

#[tokio::test]
async fn each_provider_is_checked_on_its_own() {
    let factory = BmcFactory::new();
    let (redfish, _ipmi, entry) = bmcs_with_fallback(&factory, true).await;
    redfish.bmc().set_fault(Some(redfish::RedfishFault::Unreachable));
    let map = super::simulated_bmcs::map_of([("s1", entry)]);
    assert_eq!(targets(&map, &[]).unwrap().len(), 2);
    let providers = super::simulated_bmcs::providers_with(&[(SECRET, PASSWORD)]);
    let now = time::macros::datetime!(2026-11-30 9:00 UTC);
    let rows = check(&providers, &map, &[], Duration::from_secs(20), now).await.unwrap();
    let found: Vec<_> = rows.iter().map(|row| (row.provider.as_str(), row.passed())).collect();
    assert_eq!(found, [("redfish", false), ("ipmi", true)]);
}
