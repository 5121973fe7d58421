//! Runs the fencing state machine against every fault that the simulated BMC can inject.

use std::time::Duration;

use apelora_fencing::write::RecordOutcome;
use apelora_lab::redfish::{Personality, RedfishBmc, RedfishFault, RedfishPower, TlsVersion};

use super::harness::fence_in_virtual_time;
use super::simulated_bmcs::{BmcFactory, PASSWORD, USER, map_of, with_key};

use RecordOutcome::{Failed, Refused, Success};

/// The injected fault, the expected outcome and reason of the power-off, and the expected number of resets.
type Case = (Option<RedfishFault>, RecordOutcome, &'static str, u32);

fn cases() -> Vec<Case> {
    let seconds = Duration::from_secs;
    let elsewhere = || "https://attacker.example/redfish/v1/Systems/System.Embedded.1".to_owned();
    let neighbour = || "7f9e2a10-88c4-4f5d-b3d6-51a0c2e4f788".to_owned();
    vec![
        (None, Success, "powered_off", 1),
        (Some(RedfishFault::Slow(seconds(3))), Success, "powered_off", 1),
        (Some(RedfishFault::Slow(seconds(11))), Success, "powered_off", 1),
        (Some(RedfishFault::Slow(seconds(30))), Success, "powered_off", 1),
        (Some(RedfishFault::Slow(seconds(36))), Refused, "deadline", 0),
        (Some(RedfishFault::Drip(seconds(1))), Refused, "deadline", 0),
        (Some(RedfishFault::Bomb), Refused, "body_too_large", 0),
        (Some(RedfishFault::HeaderBomb), Refused, "body_too_large", 0),
        (Some(RedfishFault::Redirect(elsewhere())), Refused, "redirect", 0),
        (Some(RedfishFault::Target(elsewhere())), Refused, "target_foreign", 0),
        (Some(RedfishFault::Impostor(neighbour())), Refused, "uuid_mismatch", 0),
        (Some(RedfishFault::Unreachable), Refused, "bmc_unreachable", 0),
        (Some(RedfishFault::Lying(RedfishPower::On)), Failed, "never_off", 1),
        // The BMC always reports Off. `ForceOff` is sent anyway.
        (Some(RedfishFault::Lying(RedfishPower::Off)), Success, "already_off", 1),
        (Some(RedfishFault::Rejects(400)), Failed, "reset_rejected", 1),
        (Some(RedfishFault::Rejects(409)), Failed, "reset_rejected", 1),
        (Some(RedfishFault::Rejects(503)), Failed, "reset_rejected", 1),
        (Some(RedfishFault::Rejects(401)), Failed, "http_auth", 1),
        (Some(RedfishFault::Rejects(307)), Failed, "redirect", 1),
        (Some(RedfishFault::Ignores), Failed, "never_off", 1),
        (Some(RedfishFault::Tasks), Success, "powered_off", 1),
        (Some(RedfishFault::LosesAnswer), Success, "powered_off", 1),
        (Some(RedfishFault::Restarts(seconds(20))), Success, "powered_off", 1),
        (Some(RedfishFault::Restarts(seconds(90))), Failed, "readback_timeout", 1),
    ]
}

#[tokio::test(start_paused = true)]
async fn each_fault_has_its_outcome() {
    let factory = BmcFactory::new();
    for (fault, outcome, reason, resets) in cases() {
        let (server, entry, providers) =
            factory.serve_in_memory(RedfishBmc::new(Personality::Dell, USER, PASSWORD), TlsVersion::V13);
        let bmc = server.handler();
        bmc.set_fault(fault.clone());
        bmc.set_delay(if fault == Some(RedfishFault::LosesAnswer) {
            Duration::ZERO
        } else {
            Duration::from_secs(3)
        });
        let entry = with_key(&entry, "uuid", "1ab00001-7e57-4000-8000-00000000000a");
        let entry = with_key(&entry, "system", "/redfish/v1/Systems/System.Embedded.1");
        let last = fence_in_virtual_time(&providers, &map_of([("s1", entry)])).await.record;
        let actual = (last.outcome, last.reason.as_str(), bmc.resets());
        assert_eq!(actual, (outcome, reason, resets), "{fault:?}: {:?}", last.evidence);
        assert_eq!((last.proof.is_some(), last.sent), (outcome == Success, resets > 0), "{fault:?}");
    }
    println!("{} faults", cases().len());
}
