//! Tests with real Redfish BMCs; see [`super::real_hardware`].

use super::real_hardware::Hardware;

#[tokio::test]
#[ignore = "needs real hardware: scripts/suites/real-bmc"]
async fn every_mapped_bmc_could_be_used() {
    let rows = Hardware::from_env().read_all("redfish").await;
    println!("{} BMCs can be used", rows.len());
}

/// Switches off the physical server whose UUID is in `APELORA_REAL_BMC_OFF`.
#[tokio::test]
#[ignore = "needs real hardware, of which one server may be powered off: scripts/suites/real-bmc"]
async fn the_server_whose_uuid_is_repeated_is_switched_off() {
    Hardware::from_env().switch_off("redfish").await;
}
