//! Tests what the Redfish provider makes of a chassis, in a power-off and in a check.

use std::time::Duration;

use apelora_fencing::proof::PowerState;
use apelora_fencing::{ReasonCode, Ticket};
use apelora_lab::redfish::{RedfishFault, RedfishPower};
use apelora_leader::event::SessionMode;
use serde_json::{Value, json};

use super::checks::{assert_failure, row};
use super::harness::fence;
use super::simulated_bmcs::{BmcFactory, map_of, providers, soon, target_in, with_key};
use crate::Providers;

const CHASSIS: &str = "/redfish/v1/Chassis/1";
const BOARD: &str = "/redfish/v1/Chassis/Board";
const MANAGER: &str = "/redfish/v1/Managers/bmc";

/// Returns the power state, and whether it is a tentative Off.
async fn read(
    providers: &Providers,
    mode: SessionMode,
    entry: &Value,
) -> Result<(PowerState, bool), ReasonCode> {
    let mut session = providers.open(Ticket(1), &target_in(mode, entry), soon()).await.unwrap();
    session.read(soon()).await.map(|it| (it.power, it.is_tentative)).map_err(|error| error.reason)
}

#[tokio::test]
async fn openbmc_that_keeps_its_power_is_never_proven_off() {
    let factory = BmcFactory::new();
    let bmc = factory.redfish().await;
    bmc.bmc().set_openbmc();
    bmc.bmc().set_fault(Some(RedfishFault::Early(Duration::from_hours(1))));
    let record = fence(&providers(), &map_of([("s1", bmc.entry.clone())])).await.record;
    assert_eq!((record.reason, record.sent, record.proof.is_some()), (ReasonCode::NeverOff, true, false));
}

#[tokio::test]
async fn the_map_can_name_another_chassis_or_none() {
    let factory = BmcFactory::new();
    let bmc = factory.redfish().await;
    bmc.bmc().set_openbmc();
    bmc.bmc().set_power(0, RedfishPower::Off);
    bmc.bmc().set_resource(CHASSIS, 200, json!({"PowerState": "On"}));
    bmc.bmc().set_resource(BOARD, 200, json!({"PowerState": "Off"}));
    for (chassis, expected) in [
        (Value::Null, Ok((PowerState::PoweringOff, false))),
        (BOARD.into(), Ok((PowerState::Off, false))),
        ("none".into(), Ok((PowerState::Off, true))),
        ("/redfish/v1/Chassis/misspelt".into(), Err(ReasonCode::ChassisUnreadable)),
    ] {
        let entry = with_key(&bmc.entry, "chassis", chassis);
        assert_eq!(read(&providers(), SessionMode::Normal, &entry).await, expected, "{entry}");
    }
}

#[tokio::test]
async fn a_manager_that_cannot_be_read_counts_as_openbmc_unless_a_check_has_read_it() {
    let factory = BmcFactory::new();
    let (bmc, checked) = (factory.redfish().await, providers());
    read(&checked, SessionMode::Check, &bmc.entry).await.unwrap();
    bmc.bmc().set_power(0, RedfishPower::Off);
    bmc.bmc().set_resource(CHASSIS, 200, json!({"PowerState": "On"}));
    bmc.bmc().set_resource(MANAGER, 503, json!({}));
    assert_eq!(read(&providers(), SessionMode::Normal, &bmc.entry).await, Err(ReasonCode::ChassisUnreadable));
    assert_eq!(read(&checked, SessionMode::Normal, &bmc.entry).await, Ok((PowerState::Off, true)));
    // The manager's own answer outweighs the earlier one.
    bmc.bmc().set_openbmc();
    assert_eq!(read(&checked, SessionMode::Normal, &bmc.entry).await, Ok((PowerState::PoweringOff, false)));
}

#[tokio::test]
async fn a_faulty_chassis_fails_the_check_of_openbmc_and_is_advice_elsewhere() {
    for (status, body, finding, fails) in [
        (500, json!({}), "cannot be read (HTTP 500)", true),
        (200, json!({"PowerState": "Off"}), "reads Off", true),
        (200, json!({}), "has no power state", false),
    ] {
        let factory = BmcFactory::new();
        let bmc = factory.redfish().await;
        bmc.bmc().set_resource(CHASSIS, status, body);
        let other = row(&bmc.entry).await;
        assert!(other.passed() && other.advice[0].contains(finding), "{other:?}");
        bmc.bmc().set_openbmc();
        let openbmc = row(&bmc.entry).await;
        match fails {
            true => assert_failure(&openbmc, ReasonCode::ChassisUnreadable, finding),
            false => assert!(openbmc.passed() && openbmc.advice[0].contains("30 s"), "{openbmc:?}"),
        }
    }
}

#[tokio::test]
async fn the_chassis_of_a_slow_bmc_has_time_of_its_own() {
    let factory = BmcFactory::new();
    let bmc = factory.redfish().await;
    bmc.bmc().set_openbmc();
    bmc.bmc().set_power(0, RedfishPower::Off);
    let target = target_in(SessionMode::Normal, &bmc.entry);
    let mut session = providers().open(Ticket(1), &target, soon()).await.unwrap();
    bmc.bmc().set_fault(Some(RedfishFault::Slow(Duration::from_secs(4))));
    let reported = session.read(tokio::time::Instant::now() + Duration::from_secs(7)).await.unwrap();
    assert_eq!((reported.power, reported.is_tentative), (PowerState::Off, false));
}
