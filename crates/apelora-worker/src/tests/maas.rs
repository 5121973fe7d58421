//! Power-offs and checks through a simulated MAAS.

use std::time::Duration;

use apelora_fencing::ReasonCode;
use apelora_fencing::proof::{PowerState, SendAnswer};
use apelora_fencing::write::{EvidenceKind, RecordOutcome};
use apelora_lab::https::{CertificatePlan, Handler, HttpReply, ReceivedRequest};
use apelora_lab::maas::{Maas, MaasFault};
use apelora_leader::event::SessionMode;
use apelora_status::text::Describe as _;
use serde_json::{Value, json};
use time::OffsetDateTime;
use tokio::time::Instant;

use super::harness::{PowerOffEvent, PowerOffResult, fence, fence_with_events, outcome_of};
use super::simulated_bmcs::{
    API_KEY, BmcFactory, OTHER_UUID, SECRET, SYSTEM_ID, UUID, map_of, providers_with, soon, target,
    target_in, with_key, without_key,
};
use crate::Providers;
use crate::bmc_check::{CheckRow, Unverified, check_target};

fn providers() -> Providers {
    providers_with(&[(SECRET, API_KEY)])
}

async fn fence_entry(entry: &Value) -> PowerOffResult {
    let ended = fence(&providers(), &map_of([("s1", entry.clone())])).await;
    let text = format!("{:?} {:?}", ended.record, ended.sends);
    assert!(!text.contains("tokensecret") && !text.contains("tokenkey"), "{text}");
    ended
}

#[tokio::test]
async fn a_server_is_switched_off_and_read_back() {
    let factory = BmcFactory::new();
    let lab = factory.maas().await;
    lab.maas().set_delay(Duration::from_millis(20));
    let ended = fence_entry(&lab.entry).await;
    assert_eq!(outcome_of(&ended), (RecordOutcome::Success, ReasonCode::PoweredOff, true));
    assert!(!lab.power.is_on(Instant::now()) && ended.record.proof.is_some());
    let evidence_kinds: Vec<_> = ended.record.evidence.iter().map(|e| e.kind).collect();
    assert_eq!(
        evidence_kinds[..3],
        [EvidenceKind::Opened, EvidenceKind::Power(PowerState::On), EvidenceKind::Sent(SendAnswer::Accepted)]
    );
    assert_eq!(evidence_kinds.last(), Some(&EvidenceKind::Power(PowerState::Off)));
    let detail = &ended.record.evidence.last().unwrap().detail.describe();
    assert!(detail.starts_with("MAAS 3.5.4, power state off, certificate sha256 "), "{detail}");
    // MAAS shows who switched the machine off, and why.
    assert_eq!(lab.maas().comments().len(), 1);
    assert!(lab.maas().comments()[0].starts_with("Apelora 0000"), "{:?}", lab.maas().comments());
}

#[tokio::test]
async fn a_server_that_is_off_gets_the_power_off_too() {
    let factory = BmcFactory::new();
    let lab = factory.maas().await;
    lab.power.power_off(Instant::now(), Duration::ZERO);
    assert_eq!(
        outcome_of(&fence_entry(&lab.entry).await),
        (RecordOutcome::Success, ReasonCode::AlreadyOff, true)
    );
    assert_eq!(lab.maas().power_off_requests(), 1);
}

#[tokio::test]
async fn each_reading_is_one_query_of_the_bmc() {
    let factory = BmcFactory::new();
    let lab = factory.maas().await;
    let target = target_in(SessionMode::Check, &lab.entry);
    let mut session = providers().open(apelora_fencing::Ticket(1), &target, soon()).await.unwrap();
    assert_eq!(session.read(soon()).await.unwrap().power, PowerState::On);
    lab.power.power_off(Instant::now(), Duration::ZERO);
    assert_eq!(session.read(soon()).await.unwrap().power, PowerState::Off);
    assert_eq!(lab.maas().queries(), 2);
}

#[tokio::test]
async fn no_answer_of_maas_is_evidence() {
    let refuses = |status, message: &str| MaasFault::Refuses(status, message.to_owned());
    for (fault, expected) in [
        (MaasFault::Ignores, (RecordOutcome::Failed, ReasonCode::NeverOff, true)),
        (
            refuses(500, "BMC is in the wrong power state"),
            (RecordOutcome::Failed, ReasonCode::ResetRejected, true),
        ),
        (refuses(504, ""), (RecordOutcome::Failed, ReasonCode::NeverOff, true)),
        (refuses(403, ""), (RecordOutcome::Failed, ReasonCode::Credential, true)),
        (refuses(503, API_KEY), (RecordOutcome::Failed, ReasonCode::ResetRejected, true)),
        (MaasFault::LosesAnswer, (RecordOutcome::Success, ReasonCode::PoweredOff, true)),
        (
            MaasFault::Says("unknown".to_owned()),
            (RecordOutcome::Refused, ReasonCode::PowerStateUnknown, false),
        ),
        (MaasFault::Says("error".to_owned()), (RecordOutcome::Refused, ReasonCode::PowerStateUnknown, false)),
        (
            MaasFault::BmcUnreachable(503, "No rack controllers".to_owned()),
            (RecordOutcome::Refused, ReasonCode::HttpStatus, false),
        ),
        (MaasFault::Unreachable, (RecordOutcome::Refused, ReasonCode::BmcUnreachable, false)),
        (MaasFault::Neighbour, (RecordOutcome::Refused, ReasonCode::SystemPathMismatch, false)),
        (
            MaasFault::Impostor(OTHER_UUID.to_owned()),
            (RecordOutcome::Refused, ReasonCode::UuidMismatch, false),
        ),
    ] {
        let factory = BmcFactory::new();
        let lab = factory.maas().await;
        lab.maas().add_machine(
            "000000",
            OTHER_UUID,
            std::sync::Arc::new(apelora_lab::power::Switch::new(true)),
        );
        lab.maas().set_fault(Some(fault.clone()));
        let ended = fence_entry(&lab.entry).await;
        assert_eq!(outcome_of(&ended), expected, "{fault:?}");
        assert_eq!(ended.record.proof.is_some(), expected.0 == RecordOutcome::Success, "{fault:?}");
        assert_eq!(lab.maas().power_off_requests() > 0, expected.2, "{fault:?}");
    }
}

#[tokio::test]
async fn a_machine_that_turns_into_another_is_an_alarm() {
    let factory = BmcFactory::new();
    let lab = factory.maas().await;
    lab.maas().set_fault(Some(MaasFault::Ignores));
    let (providers, map) = (providers(), map_of([("s1", lab.entry.clone())]));
    let ended = fence_with_events(&providers, &map, |happened| {
        assert_eq!(happened, PowerOffEvent::Sent);
        lab.maas().set_fault(Some(MaasFault::Impostor(OTHER_UUID.to_owned())));
    });
    assert_eq!(outcome_of(&ended.await), (RecordOutcome::Failed, ReasonCode::UuidChanged, true));
}

async fn row(entry: &Value, key: &str) -> CheckRow {
    let providers = providers_with(&[(SECRET, key)]);
    let row =
        check_target(&providers, &target_in(SessionMode::Check, entry), soon(), OffsetDateTime::UNIX_EPOCH)
            .await;
    assert!(!format!("{row:?}").contains("tokensecret"), "{row:?}");
    row
}

#[tokio::test]
async fn a_check_says_in_its_own_words_what_would_prevent_a_power_off() {
    let factory = BmcFactory::new();
    let lab = factory.maas().await;
    let good = row(&lab.entry, API_KEY).await;
    assert!(good.passed() && good.advice.is_empty(), "{good:?}");
    assert_eq!((good.provider.as_str(), good.power), ("maas", Some(PowerState::On)));
    assert_eq!(good.reported.as_deref(), Some(UUID));

    let failed = |row: CheckRow, reason, found: &str| {
        let failure = row.failure.unwrap();
        assert_eq!(failure.reason, reason, "{failure:?}");
        assert!(failure.detail.contains(found), "{failure:?}");
        // A fault of MAAS must be reported as such, not blamed on the BMC.
        assert!(
            format!("{} {}", failure.sentence, failure.remedy).contains("MAAS")
                || reason == ReasonCode::UuidMismatch
        );
    };
    let (uuid, system) = (with_key(&lab.entry, "uuid", OTHER_UUID), with_key(&lab.entry, "system", "zzzzzz"));
    failed(row(&lab.entry, "consumerkey:tokenkey:wrong").await, ReasonCode::Credential, "HTTP 401");
    failed(row(&lab.entry, "not-a-key").await, ReasonCode::SecretMissing, "not a MAAS API key");
    failed(row(&uuid, API_KEY).await, ReasonCode::UuidMismatch, UUID);
    failed(row(&system, API_KEY).await, ReasonCode::NoSystem, "no machine with this system id");
    for (field, value, usual, found) in [
        ("locked", json!(true), json!(false), "unlock it"),
        ("power_type", json!("redfish"), json!("ipmi"), "only `ipmi` is accepted"),
    ] {
        lab.maas().set_field(SYSTEM_ID, field, value);
        failed(row(&lab.entry, API_KEY).await, ReasonCode::ResetNotOffered, found);
        lab.maas().set_field(SYSTEM_ID, field, usual);
    }
    lab.maas().set_field(SYSTEM_ID, "hardware_uuid", Value::Null);
    failed(row(&lab.entry, API_KEY).await, ReasonCode::UuidMissing, "no system UUID");
    lab.maas().set_field(SYSTEM_ID, "hardware_uuid", UUID.into());
    lab.maas().set_fault(Some(MaasFault::Says("error".to_owned())));
    failed(row(&lab.entry, API_KEY).await, ReasonCode::PowerStateUnknown, "power state error");
    assert_eq!(lab.maas().power_off_requests(), 0);
}

#[tokio::test]
async fn the_key_of_another_user_passes_with_a_warning() {
    let factory = BmcFactory::new();
    let lab = factory.maas().await;
    lab.maas().set_field(SYSTEM_ID, "owner", json!("ann"));
    let row = row(&lab.entry, API_KEY).await;
    assert!(row.passed() && row.advice[0].contains("belongs to the MAAS user `ann`"), "{row:?}");
    assert_eq!(row.unverified, [Unverified::Role]);
}

/// A MAAS that delays every answer by more than a second.
struct SlowMaas(Maas);

impl Handler for SlowMaas {
    fn answer(&self, request: &ReceivedRequest) -> HttpReply {
        HttpReply::Delayed(Duration::from_millis(1100), Box::new(self.0.answer(request)))
    }
}

#[tokio::test]
async fn a_slow_maas_gets_both_requests_of_a_reading_at_once_and_is_found_by_day() {
    let (factory, maas) = (BmcFactory::new(), Maas::new(API_KEY));
    maas.add_machine(SYSTEM_ID, UUID, std::sync::Arc::new(apelora_lab::power::Switch::new(true)));
    let lab =
        factory.serve(SlowMaas(maas), SYSTEM_ID, &CertificatePlan::for_address([127, 0, 0, 1].into())).await;
    let target = target(&without_key(&with_key(&lab.entry, "provider", "maas"), "user"));
    let mut providers = providers();
    providers.limits.read_deadline = Duration::from_secs(7);
    let slow = check_target(&providers, &target, soon(), OffsetDateTime::UNIX_EPOCH).await;
    assert!(slow.passed() && slow.advice[0].contains("a reading took"), "{slow:?}");
    assert_eq!(lab.server.stats().connections(), 2);
    providers.limits.read_deadline = Duration::from_millis(50);
    let late = check_target(&providers, &target, soon(), OffsetDateTime::UNIX_EPOCH).await;
    assert_eq!(late.failure.unwrap().reason, ReasonCode::Deadline);
}
