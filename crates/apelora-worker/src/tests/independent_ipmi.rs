//! Tests with IPMI simulators of other projects: pyghmi, and OpenIPMI's `ipmi_sim`.
//!
//! `scripts/suites/ipmi` installs them, and each test starts its own.

use std::time::Duration;

use apelora_fencing::ReasonCode;
use apelora_fencing::proof::PowerState;
use apelora_fencing::write::RecordOutcome;
use serde_json::{Value, json};
use time::OffsetDateTime;

use super::checks::check;
use super::harness::fence_in_real_time;
use super::simulated_bmcs::{OTHER_UUID, SECRET, map_of, providers_with, target, with_key};
use crate::Providers;
use crate::bmc_check::{CheckRow, check_unmapped, record, unmapped_target};

#[path = "../../../apelora-ipmi/tests/it/peers.rs"]
#[expect(clippy::disallowed_methods, reason = "it has a client of its own for the IPMI client's tests")]
#[allow(dead_code, reason = "shared with the tests of the IPMI client, which use all of it")]
mod peers;

use peers::{ALL, Bmc, Kind, OPERATOR, USER, UUID};

fn entry(bmc: &Bmc) -> Value {
    json!({"provider": "ipmi", "address": bmc.address().to_string(), "user": OPERATOR.0, "secret": SECRET,
        "uuid": UUID})
}

fn providers() -> Providers {
    providers_with(&[
        (SECRET, OPERATOR.1),
        ("APELORA_BMC_SECRET_USER", USER.1),
        ("APELORA_BMC_SECRET_WRONG", "not-the-password"),
    ])
}

async fn check_entry(entry: Value) -> CheckRow {
    let map = map_of([("s1", entry)]);
    let now = OffsetDateTime::UNIX_EPOCH;
    check(&providers(), &map, &[], Duration::from_secs(20), now).await.unwrap().remove(0)
}

#[tokio::test]
#[ignore = "needs ipmi_sim and pyghmi: scripts/test ipmi"]
async fn a_server_is_checked_and_fenced_through_the_provider() {
    for (kind, suite) in ALL.into_iter().zip([3, 3, 17]) {
        let bmc = Bmc::start(kind).await;
        let row = check_entry(entry(&bmc)).await;
        assert!(row.passed(), "{kind:?}: {row:?}");
        assert_eq!((row.suite, row.privilege.as_deref()), (Some(suite), Some("operator")), "{kind:?}");
        assert_eq!(row.power, Some(PowerState::On));
        assert!(row.byte_order.is_some());
        println!("{kind:?}: {}", serde_json::to_string(&row).unwrap());
        assert_eq!(bmc.power_offs(), 0, "{kind:?}: the check switches nothing");

        let map = map_of([("s1", entry(&bmc))]);
        let ended = fence_in_real_time(&providers(), &map, Duration::from_millis(20)).await;
        let last = &ended.record;
        assert_eq!((last.outcome, last.reason), (RecordOutcome::Success, ReasonCode::PoweredOff), "{kind:?}");
        assert_eq!((bmc.power_offs(), bmc.is_on()), (1, false), "{kind:?}");
    }
}

#[tokio::test]
#[ignore = "needs ipmi_sim and pyghmi: scripts/test ipmi"]
async fn common_mistakes_are_told_apart_by_the_check() {
    let bmc = Bmc::start(Kind::Suite17).await;
    let good = entry(&bmc);
    let user = with_key(&with_key(&good, "user", USER.0), "secret", "APELORA_BMC_SECRET_USER");
    for (entry, reason) in [
        (with_key(&good, "uuid", OTHER_UUID), ReasonCode::UuidMismatch),
        (with_key(&good, "secret", "APELORA_BMC_SECRET_WRONG"), ReasonCode::IpmiAuth),
        (with_key(&good, "secret", "APELORA_BMC_SECRET_NONE"), ReasonCode::SecretMissing),
        (with_key(&good, "user", "nobody"), ReasonCode::IpmiAuth),
        (user, ReasonCode::IpmiPrivilege),
    ] {
        let row = check_entry(entry).await;
        assert_eq!(row.failure.as_ref().map(|failure| failure.reason), Some(reason), "{row:?}");
    }
    assert_eq!(bmc.power_offs(), 0);
    let old = Bmc::start(Kind::IpmiSim).await;
    let row = check_entry(with_key(&entry(&old), "cipher_suites", vec![17])).await;
    assert_eq!(row.failure.map(|failure| failure.reason), Some(ReasonCode::CipherSuite));
}

#[tokio::test]
#[ignore = "needs ipmi_sim and pyghmi: scripts/test ipmi"]
async fn a_power_off_that_is_ignored_proves_nothing() {
    let bmc = Bmc::faulty("off_ignored").await;
    let map = map_of([("s1", entry(&bmc))]);
    let ended = fence_in_real_time(&providers(), &map, Duration::ZERO).await;
    assert_eq!((ended.record.outcome, ended.record.reason), (RecordOutcome::Failed, ReasonCode::NeverOff));
    assert!(ended.record.proof.is_none() && bmc.is_on());
}

#[tokio::test]
#[ignore = "needs ipmi_sim and pyghmi: scripts/test ipmi"]
async fn a_check_by_address_finds_the_guid_and_only_reads() {
    let (providers, timeout) = (providers(), Duration::from_secs(20));
    for kind in ALL {
        let bmc = Bmc::start(kind).await;
        let unmapped = unmapped_target("bmc", target(&entry(&bmc)).entry.access.clone());
        let rows = check_unmapped(&providers, &unmapped, timeout, OffsetDateTime::UNIX_EPOCH).await;
        assert!(rows[0].passed() && rows[0].reported.is_some(), "{kind:?}: {rows:?}");
        assert_eq!(rows[0].power, Some(PowerState::On));

        let recording = record(&providers, &unmapped, &rows, timeout).await.document;
        assert_eq!(recording["check"][0]["privilege"], "operator");
        assert!(!recording.to_string().contains(OPERATOR.1), "{recording}");
        assert_eq!((bmc.power_offs(), bmc.is_on()), (0, true), "{kind:?}");
        if kind == Kind::Suite17 {
            // Set Session Privilege Level, Get System GUID, Get Chassis Status and Close Session.
            assert_eq!(bmc.requests(), ["06 3b", "06 37", "06 3c", "06 3b", "06 37", "00 01", "06 3c"]);
        }
    }
}
