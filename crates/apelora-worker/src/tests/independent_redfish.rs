//! Tests with the Redfish emulator of sushy-tools, started by `scripts/suites/redfish`.

use std::path::Path;
use std::time::Duration;

use apelora_fencing::proof::PowerState;
use apelora_fencing::write::{EvidenceKind, RecordOutcome};
use apelora_fencing::{ReasonCode, Ticket};
use serde_json::{Value, json};
use time::OffsetDateTime;

use super::checks::check;
use super::harness::{PowerOffEvent, fence_in_real_time, fence_with_events};
use super::simulated_bmcs::{SECRET, map_of, providers_with, soon, target, with_key, without_key};
use crate::Providers;
use crate::bmc_check::{check_unmapped, record, unmapped_target};

/// The emulators that the suite has started.
struct Emulators(Value);

impl Emulators {
    fn from_env() -> Self {
        #[expect(clippy::disallowed_methods, reason = "where the suite tells what it has started")]
        let map = std::env::var_os("APELORA_REDFISH_MAP").expect("run scripts/suites/redfish");
        Self(serde_json::from_slice(&std::fs::read(map).unwrap()).unwrap())
    }

    fn text(&self, key: &str) -> &str {
        self.0[key].as_str().unwrap()
    }

    /// Returns the BMC map entry of an emulated system.
    fn entry(&self, bmc: &str, system: usize) -> Value {
        let bmc = &self.0["bmcs"][bmc];
        let uuid = bmc["systems"][system].as_str().unwrap();
        json!({"provider": "redfish", "address": bmc["address"], "user": self.0["user"], "secret": SECRET,
            "system": format!("/redfish/v1/Systems/{uuid}"), "ca_file": self.0["ca"], "uuid": uuid})
    }

    fn providers(&self) -> Providers {
        let wrong = format!("not-{}", self.text("password"));
        providers_with(&[(SECRET, self.text("password")), ("APELORA_BMC_SECRET_WRONG", &wrong)])
    }
}

/// Runs the BMC check on one correctly configured BMC, and on one BMC for each common configuration mistake.
#[tokio::test]
#[ignore = "needs sushy-emulator: scripts/suites/redfish"]
async fn good_and_bad_bmcs_are_told_apart_by_the_check() {
    let lab = Emulators::from_env();
    let bad = |name: &str| lab.entry(&format!("bad-{name}"), 0);
    let neighbour = lab.0["bmcs"]["5"]["systems"][1].clone();
    let pem = |name: &str| Path::new(lab.text("pki")).join(name).display().to_string();
    let cases = [
        ("good", lab.entry("2", 0), None),
        ("two-systems", without_key(&lab.entry("5", 0), "system"), None),
        ("own-certificate", with_key(&bad("selfsigned"), "ca_file", pem("selfsigned.pem")), None),
        ("neighbour", with_key(&lab.entry("5", 0), "uuid", neighbour), Some(ReasonCode::UuidMismatch)),
        (
            "password",
            with_key(&bad("unknownca"), "secret", "APELORA_BMC_SECRET_NONE"),
            Some(ReasonCode::SecretMissing),
        ),
        ("expired", bad("expired"), Some(ReasonCode::TlsExpired)),
        ("not-yet", bad("notyet"), Some(ReasonCode::TlsNotYetValid)),
        ("other-host", bad("wronghost"), Some(ReasonCode::TlsName)),
        ("common-name", bad("cnonly"), Some(ReasonCode::TlsName)),
        ("address-as-name", bad("ipasdns"), Some(ReasonCode::TlsName)),
        (
            "factory",
            with_key(&bad("vendorself"), "ca_file", pem("vendorself.pem")),
            Some(ReasonCode::TlsIssuer),
        ),
    ];
    let providers = lab.providers();
    let now = OffsetDateTime::UNIX_EPOCH;
    for (name, entry, reason) in &cases {
        let map = map_of([(*name, entry.clone())]);
        let rows = check(&providers, &map, &[], Duration::from_secs(20), now).await.unwrap();
        println!("{}", serde_json::to_string(&rows[0]).unwrap());
        assert_eq!(rows[0].failure.as_ref().map(|failure| failure.reason), *reason, "{rows:?}");
        assert!(reason.is_some() || rows[0].certificate.as_ref().is_some_and(|c| c.not_after.is_some()));
    }
    let wrong = with_key(&lab.entry("2", 0), "secret", "APELORA_BMC_SECRET_WRONG");
    let rows =
        check(&providers, &map_of([("wrong", wrong)]), &[], Duration::from_secs(20), now).await.unwrap();
    assert_eq!(rows[0].failure.as_ref().unwrap().reason, ReasonCode::Credential, "{rows:?}");
}

/// Switches off a server whose BMC takes a while to cut the power.
#[tokio::test]
#[ignore = "needs sushy-emulator: scripts/suites/redfish"]
async fn a_server_is_fenced_through_the_provider() {
    let lab = Emulators::from_env();
    let entry = lab.entry("7", 0);
    let pace = Duration::from_millis(100);
    let ended = fence_in_real_time(&lab.providers(), &map_of([("s1", entry)]), pace).await;
    let last = &ended.record;
    assert_eq!(
        (last.outcome, last.reason, last.sent),
        (RecordOutcome::Success, ReasonCode::PoweredOff, true)
    );
    let evidence_kinds: Vec<_> = last.evidence.iter().map(|e| e.kind).collect();
    assert_eq!(evidence_kinds[..2], [EvidenceKind::Opened, EvidenceKind::Power(PowerState::On)]);
    assert_eq!(evidence_kinds.last(), Some(&EvidenceKind::Power(PowerState::Off)));
    assert!(last.proof.is_some());
}

impl Emulators {
    async fn switch_off(&self, entry: &Value) -> (RecordOutcome, &'static str) {
        let map = map_of([("s1", entry.clone())]);
        let last = fence_in_real_time(&self.providers(), &map, Duration::from_millis(100)).await.record;
        assert_eq!(last.proof.is_some(), last.outcome == RecordOutcome::Success);
        (last.outcome, last.reason.as_str())
    }

    async fn power(&self, bmc: &str, system: usize) -> PowerState {
        let mut session =
            self.providers().open(Ticket(0), &target(&self.entry(bmc, system)), soon()).await.unwrap();
        session.read(soon()).await.unwrap().power
    }
}

#[tokio::test]
#[ignore = "needs sushy-emulator: scripts/suites/redfish"]
async fn a_system_that_is_off_is_switched_off_all_the_same() {
    let lab = Emulators::from_env();
    assert_eq!(lab.switch_off(&lab.entry("2", 0)).await, (RecordOutcome::Success, "already_off"));
}

#[tokio::test]
#[ignore = "needs sushy-emulator: scripts/suites/redfish"]
async fn the_wrong_server_is_refused() {
    let lab = Emulators::from_env();
    let (entry, other) = (lab.entry("3", 0), lab.entry("4", 0));
    let wrong_uuid = with_key(&entry, "uuid", other["uuid"].clone());
    for (entry, reason) in [
        (without_key(&wrong_uuid, "system"), "uuid_mismatch"),
        (with_key(&wrong_uuid, "system", other["system"].clone()), "http_status"),
        (wrong_uuid, "uuid_mismatch"),
        // The emulator redirects a system's name to its id. That changes the path, so the client does not follow.
        (with_key(&entry, "system", "/redfish/v1/Systems/bmc3-system1"), "redirect"),
    ] {
        assert_eq!(lab.switch_off(&entry).await, (RecordOutcome::Refused, reason));
    }
    assert_eq!((lab.power("3", 0).await, lab.power("4", 0).await), (PowerState::On, PowerState::On));
}

#[tokio::test]
#[ignore = "needs sushy-emulator: scripts/suites/redfish"]
async fn of_two_systems_behind_one_bmc_the_right_one_goes_off() {
    let lab = Emulators::from_env();
    let entry = without_key(&lab.entry("5", 1), "system");
    assert_eq!(lab.switch_off(&entry).await, (RecordOutcome::Success, "powered_off"));
    assert_eq!((lab.power("5", 0).await, lab.power("5", 1).await), (PowerState::On, PowerState::Off));
}

#[tokio::test]
#[ignore = "needs sushy-emulator: scripts/suites/redfish"]
async fn a_bmc_that_dies_mid_way_proves_nothing() {
    let lab = Emulators::from_env();
    let pid = lab.0["bmcs"]["6"]["pid"].to_string();
    let kill = |event| {
        if event == PowerOffEvent::Sent {
            assert!(std::process::Command::new("kill").args(["-KILL", &pid]).status().unwrap().success());
        }
    };
    let last = fence_with_events(&lab.providers(), &map_of([("s1", lab.entry("6", 0))]), kill).await.record;
    assert_eq!((last.outcome, last.reason), (RecordOutcome::Failed, ReasonCode::ReadbackTimeout));
    assert!(last.proof.is_none());
}

#[tokio::test]
#[ignore = "needs sushy-emulator: scripts/suites/redfish"]
async fn a_check_by_address_finds_each_system_and_only_reads() {
    let lab = Emulators::from_env();
    let (providers, timeout) = (lab.providers(), Duration::from_secs(20));
    let entry = without_key(&lab.entry("8", 0), "system");
    let unmapped = unmapped_target("bmc", target(&entry).entry.access.clone());
    let rows = check_unmapped(&providers, &unmapped, timeout, OffsetDateTime::UNIX_EPOCH).await;
    assert!(rows.iter().all(|row| row.passed() && row.power == Some(PowerState::On)), "{rows:?}");
    let uuids: Vec<_> = rows.iter().map(|row| row.reported.clone().unwrap()).collect();
    let systems = lab.0["bmcs"]["8"]["systems"].as_array().unwrap();
    assert!(uuids.len() == 2 && systems.iter().all(|uuid| uuids.iter().any(|it| uuid == it)), "{uuids:?}");
    assert_eq!(rows[0].manufacturer.as_deref(), Some("Sushy Emulator"));

    let recording = record(&providers, &unmapped, &rows, timeout).await;
    assert_eq!(recording.failure, None);
    let text = recording.document.to_string();
    assert!(!text.contains(lab.text("password")) && !text.contains(&uuids[0]), "{text}");

    let log =
        std::fs::read_to_string(Path::new(lab.text("pki")).with_file_name("bmc-8").join("log")).unwrap();
    let requests: Vec<_> = log.lines().filter(|line| line.contains(" HTTP/1.1")).collect();
    assert!(!requests.is_empty() && requests.iter().all(|line| line.contains("GET /redfish/")), "{log}");
}
