//! Tests with real BMCs.
//!
//! `APELORA_REAL_BMC_MAP` names a BMC map, and the environment contains its passwords. `APELORA_REAL_BMC_OFF`
//! gives the UUID of the one server that may be switched off. `scripts/suites/real-bmc` runs the tests for
//! each provider. Every normal test run also runs them against simulated BMCs.

use std::time::Duration;

use apelora_fencing::ReasonCode;
use apelora_fencing::proof::PowerState;
use apelora_fencing::write::RecordOutcome;
use apelora_fencing_config::parse_bmc_map;
use apelora_status::text::Describe as _;
use serde_json::{Value, json};
use time::OffsetDateTime;

use super::checks::check;
use super::harness::{PowerOffResult, fence_in_real_time};
use super::simulated_bmcs::{BmcFactory, PASSWORD, SECRET, UUID, ipmi, map_of};
use crate::bmc_check::CheckRow;
use crate::secret::EnvironmentSecrets;
use crate::{ProviderSettings, Providers};

/// Time limit for one reading, as in `apelora bmc check`.
const CHECK_TIMEOUT: Duration = Duration::from_secs(30);
/// Real time between two readings after a power-off.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The BMCs under test.
pub(super) struct Hardware {
    map: Value,
    secrets: EnvironmentSecrets,
    power_off_uuid: Option<String>,
    poll_interval: Duration,
}

impl Hardware {
    /// Reads the settings from the environment.
    #[expect(clippy::disallowed_methods, reason = "where an operator names the hardware and its secrets")]
    pub(super) fn from_env() -> Self {
        let map = std::env::var_os("APELORA_REAL_BMC_MAP").expect("set APELORA_REAL_BMC_MAP to a BMC map");
        let map = std::fs::read(&map).unwrap_or_else(|err| panic!("{}: {err}", map.display()));
        let power_off_uuid = std::env::var("APELORA_REAL_BMC_OFF").ok();
        Self {
            poll_interval: POLL_INTERVAL,
            ..Self::new(&map, EnvironmentSecrets::new(std::env::vars_os()), power_off_uuid)
        }
    }

    fn new(map: &[u8], secrets: EnvironmentSecrets, power_off_uuid: Option<String>) -> Self {
        parse_bmc_map(map, &[]).unwrap_or_else(|err| panic!("the map is refused: {err}"));
        Self {
            map: serde_json::from_slice(map).unwrap(),
            secrets,
            power_off_uuid,
            poll_interval: Duration::ZERO,
        }
    }

    /// Returns the map entries of one provider.
    fn entries(&self, provider: &str) -> Vec<(&str, &Value)> {
        let members = self.map["members"].as_object().unwrap();
        let entries: Vec<_> = members
            .iter()
            .filter(|(_, entry)| entry["provider"] == provider)
            .map(|(name, entry)| (name.as_str(), entry))
            .collect();
        assert!(!entries.is_empty(), "the map has no member with the provider {provider}");
        entries
    }

    fn providers(self) -> Providers {
        Providers::new(ProviderSettings::default(), std::sync::Arc::new(self.secrets))
    }

    /// Checks all BMCs twice, because some faults only show the second time. Returns the results of the
    /// second check.
    pub(super) async fn read_all(self, provider: &str) -> Vec<CheckRow> {
        let entries = self.entries(provider);
        let map = map_of(entries.iter().map(|(name, entry)| (*name, (*entry).clone())));
        let providers = self.providers();
        let mut last = Vec::new();
        for _ in 0..2 {
            last = check(&providers, &map, &[], CHECK_TIMEOUT, OffsetDateTime::UNIX_EPOCH).await.unwrap();
            for row in &last {
                println!("{}", serde_json::to_string(row).unwrap());
            }
            assert!(last.iter().all(CheckRow::passed), "a power-off of one of them would be refused");
        }
        last
    }

    /// Switches off only the server whose UUID is given in `APELORA_REAL_BMC_OFF`.
    pub(super) async fn switch_off(self, provider: &str) -> PowerOffResult {
        let power_off_uuid =
            self.power_off_uuid.as_deref().expect("APELORA_REAL_BMC_OFF must repeat the UUID of the server");
        let entries = self.entries(provider);
        let (name, entry) = *entries
            .iter()
            .find(|(_, entry)| {
                entry["uuid"].as_str().is_some_and(|uuid| uuid.eq_ignore_ascii_case(power_off_uuid))
            })
            .unwrap_or_else(|| {
                panic!("no member with the provider {provider} has the UUID {power_off_uuid}")
            });
        println!("{name} ({power_off_uuid}) is powered off");
        let map = map_of([("s1", entry.clone())]);
        let poll_interval = self.poll_interval;
        let ended = fence_in_real_time(&self.providers(), &map, poll_interval).await;
        for evidence in &ended.record.evidence {
            println!(
                "{:>8} ms  {:?}  {}",
                evidence.offset.as_millis(),
                evidence.kind,
                evidence.detail.describe()
            );
        }
        let last = &ended.record;
        assert_eq!(last.outcome, RecordOutcome::Success);
        assert!(matches!(last.reason, ReasonCode::PoweredOff | ReasonCode::AlreadyOff), "{}", last.reason);
        assert!(last.sent && last.proof.is_some());
        ended
    }
}

/// Wraps simulated BMCs so that the tests for real hardware can run against them.
fn simulated(entries: &[(&str, &Value)], power_off_uuid: Option<&str>) -> Hardware {
    let members: serde_json::Map<_, _> =
        entries.iter().map(|(name, entry)| ((*name).to_owned(), (*entry).clone())).collect();
    let secrets = EnvironmentSecrets::new([(SECRET, PASSWORD)]);
    Hardware::new(
        json!({ "members": members }).to_string().as_bytes(),
        secrets,
        power_off_uuid.map(str::to_owned),
    )
}

#[tokio::test]
async fn simulated_bmcs_pass_for_real_ones() {
    let factory = BmcFactory::new();
    let (redfish, ipmi) = (factory.redfish().await, ipmi().await);
    let one = || simulated(&[("rack1", &redfish.entry)], Some(&UUID.to_uppercase()));
    let other = || simulated(&[("rack2", &ipmi.entry)], Some(UUID));
    assert_eq!(one().read_all("redfish").await[0].power, Some(PowerState::On));
    assert_eq!(other().read_all("ipmi").await[0].power, Some(PowerState::On));
    assert_eq!((redfish.bmc().power_offs(), ipmi.bmc.power_offs()), (0, 0), "reading switches nothing");

    for reason in [ReasonCode::PoweredOff, ReasonCode::AlreadyOff] {
        assert_eq!(one().switch_off("redfish").await.record.reason, reason);
        assert_eq!(other().switch_off("ipmi").await.record.reason, reason);
    }
    assert_eq!((redfish.bmc().power_offs() > 0, ipmi.bmc.power_offs() > 0), (true, true));
}

#[tokio::test]
#[should_panic(expected = "has the UUID 61a39523-78f2-11e5-9862-e6402cfc3223")]
async fn a_server_whose_uuid_was_not_repeated_is_left_alone() {
    let factory = BmcFactory::new();
    let redfish = factory.redfish().await;
    let other = simulated(&[("rack1", &redfish.entry)], Some(super::simulated_bmcs::OTHER_UUID));
    other.switch_off("redfish").await;
}

#[tokio::test]
#[should_panic(expected = "a power-off of one of them would be refused")]
async fn hardware_that_cannot_be_used_fails_the_test() {
    let factory = BmcFactory::new();
    let redfish = factory.redfish().await;
    let wrong = super::simulated_bmcs::with_key(&redfish.entry, "uuid", super::simulated_bmcs::OTHER_UUID);
    simulated(&[("rack1", &wrong)], None).read_all("redfish").await;
}
