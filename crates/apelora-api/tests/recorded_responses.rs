//! Round-trip tests: recorded cluster API responses must deserialize and serialize back to the same bytes.

// This crate contains only tests and their helpers, which may panic.
#![allow(clippy::unwrap_used, clippy::panic)]

use std::path::PathBuf;

use apelora_api::{
    AuditTrail, BootEnded, ConfirmedOff, Explanation, FenceRecord, FenceRecords, MemberDetail, Members,
    NodeEntryPage, Service, Settings, Trusted,
};
use apelora_maintenance::json;
use serde::Serialize;
use serde::de::DeserializeOwned;

fn assert_round_trip<T: DeserializeOwned + Serialize>(name: &str) {
    let path = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../../tests/data/cluster-api").join(name);
    let recorded = std::fs::read_to_string(path).unwrap();
    let parsed: T = serde_json::from_str(&recorded).unwrap_or_else(|error| panic!("{name}: {error}"));
    assert_eq!(json::to_string(&parsed).unwrap(), recorded, "{name}");
}

#[test]
fn types_read_and_write_the_recorded_responses() {
    assert_round_trip::<AuditTrail>("audit.json");
    assert_round_trip::<ConfirmedOff>("confirm-off.json");
    assert_round_trip::<BootEnded>("end-boot.json");
    assert_round_trip::<Explanation>("explain.json");
    assert_round_trip::<FenceRecord>("fence-record.json");
    assert_round_trip::<FenceRecords>("fence-records.json");
    assert_round_trip::<NodeEntryPage>("maintenance.json");
    assert_round_trip::<MemberDetail>("member.json");
    assert_round_trip::<Members>("members.json");
    assert_round_trip::<Service>("service.json");
    assert_round_trip::<Settings>("settings.json");
    assert_round_trip::<Trusted>("trust.json");
}
