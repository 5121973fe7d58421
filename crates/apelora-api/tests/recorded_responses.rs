//! Round-trip tests: recorded cluster API responses must deserialize and serialize back to the same bytes.

// This crate contains only tests and their helpers, which may panic.
#![allow(clippy::unwrap_used, clippy::panic)]

use std::path::PathBuf;

use apelora_api::{
    AuditTrail, BootEnded, ConfirmedOff, Explanation, FenceRecord, FenceRecords, MemberDetail, Members,
    PlacedMaintenanceEntries, Service, Settings, Trusted,
};
use apelora_maintenance::json;
use serde::Serialize;
use serde::de::DeserializeOwned;

fn check<T: DeserializeOwned + Serialize>(name: &str) {
    let path = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../../tests/data/cluster-api").join(name);
    let recorded = std::fs::read_to_string(path).unwrap();
    let read: T = serde_json::from_str(&recorded).unwrap_or_else(|why| panic!("{name}: {why}"));
    assert_eq!(json::to_string(&read).unwrap(), recorded, "{name}");
}

#[test]
fn types_read_and_write_the_recorded_responses() {
    check::<AuditTrail>("audit.json");
    check::<ConfirmedOff>("confirm-off.json");
    check::<BootEnded>("end-boot.json");
    check::<Explanation>("explain.json");
    check::<FenceRecord>("fence-record.json");
    check::<FenceRecords>("fence-records.json");
    check::<PlacedMaintenanceEntries>("maintenance.json");
    check::<MemberDetail>("member.json");
    check::<Members>("members.json");
    check::<Service>("service.json");
    check::<Settings>("settings.json");
    check::<Trusted>("trust.json");
}
