//! End-to-end power-off tests for each provider, from the member going Offline until its record is closed.

use std::time::Duration;

use apelora_fencing::ReasonCode;
use apelora_fencing::proof::{PowerState, SendAnswer};
use apelora_fencing::write::{EvidenceKind, RecordOutcome};
use apelora_lab::{ipmi, redfish};
use apelora_status::text::Describe as _;
use serde_json::Value;
use tokio::time::Instant;

use super::harness::{PowerOffEvent, PowerOffResult, fence, fence_with_events, outcome_of};
use super::simulated_bmcs::{
    BmcFactory, OTHER_UUID, PASSWORD, SECRET, account, ipmi, map_of, providers, providers_with, serve_ipmi,
    with_key, without_key,
};

async fn fence_entry(entry: &Value) -> PowerOffResult {
    fence(&providers(), &map_of([("s1", entry.clone())])).await
}

#[tokio::test]
async fn a_server_is_switched_off_and_read_back_over_redfish() {
    let factory = BmcFactory::new();
    let bmc = factory.redfish().await;
    bmc.bmc().set_delay(Duration::from_millis(20));
    let ended = fence_entry(&bmc.entry).await;
    assert_eq!(outcome_of(&ended), (RecordOutcome::Success, ReasonCode::PoweredOff, true));
    assert_eq!((bmc.bmc().resets(), bmc.bmc().power(0)), (1, Some(redfish::RedfishPower::Off)));
    assert_eq!(ended.sends.len(), 1);
    assert!(ended.record.proof.is_some() && ended.pause.is_none());
    let evidence_kinds: Vec<_> = ended.record.evidence.iter().map(|e| e.kind).collect();
    assert_eq!(
        evidence_kinds[..3],
        [EvidenceKind::Opened, EvidenceKind::Power(PowerState::On), EvidenceKind::Sent(SendAnswer::Accepted)]
    );
    assert_eq!(evidence_kinds.last(), Some(&EvidenceKind::Power(PowerState::Off)));
    let detail = &ended.record.evidence.last().unwrap().detail.describe();
    let expected = "PowerState Off, the chassis /redfish/v1/Chassis/1 reads Off, certificate sha256 ";
    assert!(detail.contains(expected), "{detail}");
    // One session for the whole power-off.
    assert_eq!(evidence_kinds.iter().filter(|kind| **kind == EvidenceKind::Opened).count(), 1);
}

#[tokio::test]
async fn a_server_is_switched_off_and_read_back_over_ipmi() {
    for (suites, order, spoken) in [
        (&[ipmi::Suite::Seventeen, ipmi::Suite::Three][..], ipmi::ByteOrder::Smbios, "cipher suite 17"),
        (&[ipmi::Suite::Three], ipmi::ByteOrder::Ipmi, "cipher suite 3"),
    ] {
        let bmc = ipmi::IpmiBmc::new(super::simulated_bmcs::UUID_BYTES, account(), [7; 32]);
        let bmc = serve_ipmi(bmc.with_suites(suites).with_byte_order(order)).await;
        bmc.bmc.set_delay(Duration::from_millis(20));
        let ended = fence_entry(&bmc.entry).await;
        assert_eq!(outcome_of(&ended), (RecordOutcome::Success, ReasonCode::PoweredOff, true));
        assert_eq!((bmc.bmc.power_offs(), bmc.bmc.power(Instant::now())), (1, ipmi::IpmiPower::Off));
        assert_eq!(bmc.bmc.sessions(), 0, "the session was not closed");
        assert!(ended.record.evidence.last().unwrap().detail.describe().starts_with(spoken));
    }
}

#[tokio::test]
async fn a_server_that_reads_off_is_switched_off_all_the_same() {
    let factory = BmcFactory::new();
    let over_redfish = factory.redfish().await;
    over_redfish.bmc().set_power(0, redfish::RedfishPower::Off);
    let over_ipmi = ipmi().await;
    over_ipmi.bmc.set_power(ipmi::IpmiPower::Off);
    for entry in [&over_redfish.entry, &over_ipmi.entry] {
        let ended = fence_entry(entry).await;
        assert_eq!(outcome_of(&ended), (RecordOutcome::Success, ReasonCode::AlreadyOff, true));
        assert!(ended.sends.len() == 1 && ended.record.proof.is_some());
    }
    assert_eq!((over_redfish.bmc().resets(), over_ipmi.bmc.power_off_requests()), (1, 1));
}

#[tokio::test]
async fn another_server_is_left_alone() {
    let factory = BmcFactory::new();
    let over_redfish = factory.redfish().await;
    let over_ipmi = ipmi().await;
    // Redfish with the system's path, Redfish with a search for the UUID, and IPMI.
    let by_path = with_key(&over_redfish.entry, "uuid", OTHER_UUID);
    for entry in [without_key(&by_path, "system"), by_path, with_key(&over_ipmi.entry, "uuid", OTHER_UUID)] {
        let ended = fence_entry(&entry).await;
        assert_eq!(outcome_of(&ended), (RecordOutcome::Refused, ReasonCode::UuidMismatch, false), "{entry}");
        assert!(ended.sends.is_empty());
    }
    assert_eq!((over_redfish.bmc().resets(), over_ipmi.bmc.power_offs()), (0, 0));
}

#[tokio::test]
async fn a_system_is_found_by_its_uuid() {
    let factory = BmcFactory::new();
    let bmc = factory.redfish().await;
    let ended = fence_entry(&without_key(&bmc.entry, "system")).await;
    assert_eq!(outcome_of(&ended), (RecordOutcome::Success, ReasonCode::PoweredOff, true));
}

#[tokio::test]
async fn a_server_that_turns_into_another_is_an_alarm() {
    let factory = BmcFactory::new();
    let providers = providers();
    let bmc = factory.redfish().await;
    bmc.bmc().set_fault(Some(redfish::RedfishFault::Ignores));
    let map = map_of([("s1", bmc.entry.clone())]);
    let ended = fence_with_events(&providers, &map, |happened| {
        assert_eq!(happened, PowerOffEvent::Sent);
        bmc.bmc().set_fault(Some(redfish::RedfishFault::Impostor(OTHER_UUID.to_owned())));
    });
    assert_eq!(outcome_of(&ended.await), (RecordOutcome::Failed, ReasonCode::UuidChanged, true));

    let bmc = ipmi().await;
    bmc.bmc.set_fault(Some(ipmi::IpmiFault::Ignores));
    let map = map_of([("s1", bmc.entry.clone())]);
    let ended = fence_with_events(&providers, &map, |happened| {
        assert_eq!(happened, PowerOffEvent::Sent);
        bmc.bmc.set_fault(Some(ipmi::IpmiFault::Impostor(*b"0123456789abcdef")));
    });
    assert_eq!(outcome_of(&ended.await), (RecordOutcome::Failed, ReasonCode::UuidChanged, true));
}

#[tokio::test]
async fn a_wrong_password_pauses_longest() {
    let factory = BmcFactory::new();
    let over_redfish = factory.redfish().await;
    let over_ipmi = ipmi().await;
    let user = ipmi::Account { level: ipmi::Level::User, ..account() };
    let low = serve_ipmi(ipmi::IpmiBmc::new(super::simulated_bmcs::UUID_BYTES, user, [8; 32])).await;
    for (entry, password, reason) in [
        (&over_redfish.entry, "not-the-password", ReasonCode::Credential),
        (&over_ipmi.entry, "not-the-password", ReasonCode::IpmiAuth),
        (&low.entry, PASSWORD, ReasonCode::IpmiPrivilege),
    ] {
        let map = map_of([("s1", entry.clone())]);
        let ended = fence(&providers_with(&[(SECRET, password)]), &map).await;
        assert_eq!(outcome_of(&ended), (RecordOutcome::Refused, reason, false));
        let pause = ended.pause.unwrap();
        assert_eq!(pause.reason, reason);
        assert!(pause.left > Duration::from_secs(30), "{pause:?}");
    }
    // One attempt each, so that no account is locked.
    assert_eq!(over_redfish.server.stats().requests(), 1);
}

#[tokio::test]
async fn a_missing_secret_is_known_before_the_bmc_is_asked() {
    let factory = BmcFactory::new();
    let over_redfish = factory.redfish().await;
    let over_ipmi = ipmi().await;
    for (secrets, said_of_it) in [
        (&[][..], "APELORA_BMC_SECRET_S1, which the BMC map names, is not set"),
        (&[(SECRET, "")], "is empty"),
        (&[(SECRET, "line\nfeed-0123456789ab")], ""),
    ] {
        for entry in [&over_redfish.entry, &over_ipmi.entry] {
            let ended = fence(&providers_with(secrets), &map_of([("s1", entry.clone())])).await;
            assert_eq!(
                outcome_of(&ended),
                (RecordOutcome::Refused, ReasonCode::SecretMissing, false),
                "{secrets:?}"
            );
            let detail = &ended.record.evidence[0].detail.describe();
            assert!(detail.contains(said_of_it) && !detail.contains("feed"), "{detail}");
        }
    }
    assert_eq!((over_redfish.server.stats().connections(), over_ipmi.bmc.sessions()), (0, 0));
}

#[tokio::test]
async fn a_bmc_that_is_not_there_says_nothing_about_its_server() {
    let factory = BmcFactory::new();
    let (over_redfish, over_ipmi) = (factory.redfish().await, ipmi().await);
    let closed = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
    let deaf = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let silent = deaf.local_addr().unwrap().to_string();
    for (entry, remedy) in [
        (with_key(&over_redfish.entry, "address", closed), "check address, port, routes"),
        (with_key(&over_ipmi.entry, "address", silent), "UDP port 623"),
    ] {
        let mut providers = providers();
        providers.timers.step = Duration::from_millis(20);
        let ended = fence(&providers, &map_of([("s1", entry.clone())])).await;
        assert_eq!(
            outcome_of(&ended),
            (RecordOutcome::Refused, ReasonCode::BmcUnreachable, false),
            "{entry}"
        );
        assert_eq!(ended.pause.unwrap().reason, ReasonCode::BmcUnreachable);
        assert!(ended.record.evidence[0].detail.describe().contains(remedy), "{:?}", ended.record.evidence);
    }
}

#[tokio::test]
async fn a_bmc_that_restarts_is_read_again_when_it_is_back() {
    let factory = BmcFactory::new();
    let bmc = factory.redfish().await;
    // The BMC stops answering when the power-off is sent, and answers again after three attempts.
    bmc.bmc().set_fault(Some(redfish::RedfishFault::Restarts(Duration::from_secs(3600))));
    let mut troubles = 0;
    let providers = providers();
    let map = map_of([("s1", bmc.entry.clone())]);
    let ended = fence_with_events(&providers, &map, |happened| {
        troubles += u32::from(happened == PowerOffEvent::BmcFailed);
        if troubles == 3 {
            bmc.bmc().set_fault(None);
        }
    });
    let ended = ended.await;
    assert_eq!(outcome_of(&ended), (RecordOutcome::Success, ReasonCode::PoweredOff, true));
    let errors = ended.record.evidence.iter().filter(|e| matches!(e.kind, EvidenceKind::Error(_))).count();
    assert_eq!((errors, bmc.bmc().resets()), (3, 1));
}

#[tokio::test]
async fn a_busy_bmc_is_left_alone_as_long_as_it_asks() {
    let factory = BmcFactory::new();
    let bmc = factory.redfish().await;
    bmc.bmc().set_fault(Some(redfish::RedfishFault::Busy("45".to_owned())));
    let ended = fence_entry(&bmc.entry).await;
    assert_eq!(outcome_of(&ended), (RecordOutcome::Failed, ReasonCode::ResetRejected, true));
    assert_eq!(ended.sends[0].retry_after, Some(Duration::from_secs(45)));
    let pause = ended.pause.unwrap();
    assert!((30..=45).contains(&pause.left.as_secs()), "{pause:?}");
}

#[tokio::test]
async fn an_answer_is_no_evidence() {
    let factory = BmcFactory::new();
    let bmc = factory.redfish().await;
    for (fault, expected) in [
        (redfish::RedfishFault::Ignores, (RecordOutcome::Failed, ReasonCode::NeverOff, true)),
        (redfish::RedfishFault::Rejects(409), (RecordOutcome::Failed, ReasonCode::ResetRejected, true)),
        (redfish::RedfishFault::Rejects(504), (RecordOutcome::Failed, ReasonCode::NeverOff, true)),
        (redfish::RedfishFault::Rejects(403), (RecordOutcome::Failed, ReasonCode::Credential, true)),
        (redfish::RedfishFault::LosesAnswer, (RecordOutcome::Success, ReasonCode::PoweredOff, true)),
        (redfish::RedfishFault::Tasks, (RecordOutcome::Success, ReasonCode::PoweredOff, true)),
        (
            redfish::RedfishFault::Target("/redfish/v1/x".to_owned()),
            (RecordOutcome::Refused, ReasonCode::TargetForeign, false),
        ),
    ] {
        bmc.bmc().set_power(0, redfish::RedfishPower::On);
        bmc.bmc().set_fault(Some(fault.clone()));
        let ended = fence_entry(&bmc.entry).await;
        assert_eq!(outcome_of(&ended), expected, "{fault:?}");
        assert_eq!(ended.record.proof.is_some(), expected.0 == RecordOutcome::Success, "{fault:?}");
    }
    for (fault, expected) in [
        (ipmi::IpmiFault::Ignores, (RecordOutcome::Failed, ReasonCode::NeverOff, true)),
        (ipmi::IpmiFault::Rejects(0xd5), (RecordOutcome::Failed, ReasonCode::ResetRejected, true)),
        (ipmi::IpmiFault::Rejects(0xd4), (RecordOutcome::Failed, ReasonCode::IpmiPrivilege, true)),
        (ipmi::IpmiFault::ControlFault, (RecordOutcome::Refused, ReasonCode::PowerStateUnknown, false)),
        (ipmi::IpmiFault::NoGuid, (RecordOutcome::Refused, ReasonCode::UuidMissing, false)),
        (ipmi::IpmiFault::OffersSuiteZero, (RecordOutcome::Refused, ReasonCode::CipherSuite, false)),
    ] {
        let bmc = ipmi().await;
        bmc.bmc.set_fault(Some(fault.clone()));
        let ended = fence_entry(&bmc.entry).await;
        assert_eq!(outcome_of(&ended), expected, "{fault:?}");
        assert_eq!(ended.record.proof, None, "{fault:?}");
    }
}
