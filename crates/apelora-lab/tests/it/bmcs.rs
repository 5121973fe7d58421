//! Tests the simulated faults of BMCs with the real Redfish and IPMI clients.

use std::time::Duration;

use apelora_lab::https::{Handler as _, HttpReply, ReceivedRequest};
use apelora_lab::site::{BmcFault, BmcKind, MemberPlan, Site, SitePlan};
use apelora_redfish::{PowerState, ResetAnswer, SendReport};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use tokio::time::sleep;

use crate::site::{deadline, entry, open_ipmi, open_redfish, read_ipmi_power};

/// Starts a site in which members `r` and `r2` use Redfish, and `i` uses IPMI.
async fn site(folder: &tempfile::TempDir) -> Site {
    let mut plan = SitePlan::new(&["r", "i"], folder.path());
    plan.members.push(MemberPlan::new("r2", BmcKind::Redfish));
    Site::start(plan).await.unwrap()
}

/// Whether a member's BMC reports On. Returns `None` if it reports neither On nor Off.
async fn reads_on(site: &Site, member: &str) -> Option<bool> {
    if member == "i" {
        let mut conversation = open_ipmi(site, member).await.unwrap();
        let power = read_ipmi_power(site, member, &mut conversation).await;
        conversation.close(deadline()).await;
        return match power.unwrap() {
            apelora_ipmi::PowerState::On => Some(true),
            apelora_ipmi::PowerState::Off => Some(false),
            apelora_ipmi::PowerState::OffWithControlFault => None,
        };
    }
    let mut conversation = open_redfish(site, member).await.unwrap();
    let power = conversation.read(deadline()).await.unwrap().power;
    conversation.close(deadline()).await;
    match power {
        PowerState::On => Some(true),
        PowerState::Off => Some(false),
        _ => None,
    }
}

/// Asks for a power-off, and says whether it was accepted.
async fn switch_off(site: &Site, member: &str) -> bool {
    if member == "i" {
        let mut conversation = open_ipmi(site, member).await.unwrap();
        read_ipmi_power(site, member, &mut conversation).await.unwrap();
        let report = conversation.force_off(deadline(), deadline()).await;
        conversation.close(deadline()).await;
        return report == apelora_ipmi::SendReport::Answered(apelora_ipmi::Completion::SUCCESS);
    }
    let mut conversation = open_redfish(site, member).await.unwrap();
    let before = conversation.read(deadline()).await.unwrap();
    let report = conversation.force_off(&before, &mut || true, deadline()).await;
    conversation.close(deadline()).await;
    matches!(report, SendReport::MaybeSent(ResetAnswer::Accepted { .. }))
}

fn set_fault(site: &Site, member: &str, fault: &BmcFault) {
    site.bmc(member).unwrap().set_fault(Some(fault));
}

#[tokio::test]
async fn a_bmc_that_has_just_restarted_reads_off_for_a_while() {
    let folder = tempfile::tempdir().unwrap();
    let site = site(&folder).await;
    for member in ["r", "i"] {
        set_fault(&site, member, &BmcFault::ReadsOffFor(Duration::from_secs(2)));
        assert_eq!(reads_on(&site, member).await, Some(false), "{member}");
        sleep(Duration::from_secs(2)).await;
        assert_eq!(reads_on(&site, member).await, Some(true), "{member}");
        assert!(site.cluster().has_power(member).unwrap());
    }
}

#[tokio::test]
async fn an_early_bmc_reads_off_while_the_server_still_runs() {
    let folder = tempfile::tempdir().unwrap();
    let site = site(&folder).await;
    for member in ["r", "i"] {
        set_fault(&site, member, &BmcFault::OffEarly(Duration::from_secs(2)));
        assert_eq!(reads_on(&site, member).await, Some(true), "{member}");
        assert!(switch_off(&site, member).await);
        assert_eq!(reads_on(&site, member).await, Some(false), "{member}");
        assert!(site.cluster().has_power(member).unwrap(), "{member}");
        sleep(Duration::from_secs(2)).await;
        assert!(!site.cluster().has_power(member).unwrap(), "{member}");
    }
}

#[tokio::test]
async fn a_bmc_switches_on_again_or_switches_another_server() {
    let folder = tempfile::tempdir().unwrap();
    let site = site(&folder).await;
    site.cluster().switch("r").unwrap().set_restore_delay(Some(Duration::from_secs(1)));
    assert!(switch_off(&site, "r").await);
    assert!(!site.cluster().has_power("r").unwrap());
    sleep(Duration::from_secs(1)).await;
    assert!(site.cluster().has_power("r").unwrap());

    for member in ["i", "r2"] {
        site.wire_bmc(member, "r").unwrap();
        assert!(switch_off(&site, member).await);
        assert_eq!(reads_on(&site, member).await, Some(false), "{member}");
        assert!(
            !site.cluster().has_power("r").unwrap() && site.cluster().has_power(member).unwrap(),
            "{member}"
        );
        site.restore_power("r").unwrap();
    }
}

#[tokio::test]
async fn a_power_state_may_be_no_state_and_a_refusal_has_words() {
    let folder = tempfile::tempdir().unwrap();
    let site = site(&folder).await;
    for state in [Some("Error".to_owned()), Some("Unknown".to_owned()), None] {
        for member in ["r", "i"] {
            set_fault(&site, member, &BmcFault::Says(state.clone()));
            assert_eq!(reads_on(&site, member).await, None, "{member} {state:?}");
        }
    }
    for member in ["r", "i"] {
        set_fault(&site, member, &BmcFault::Refuses(400, "A firmware update is in progress.".to_owned()));
        assert!(!switch_off(&site, member).await, "{member}");
        assert!(site.cluster().has_power(member).unwrap());
        set_fault(&site, member, &BmcFault::RefusesWhenOff);
        assert!(switch_off(&site, member).await, "{member}");
        assert!(!site.cluster().has_power(member).unwrap());
    }
    assert!(!switch_off(&site, "i").await);
    let (status, body) = force_off(&site, "r");
    let info = &body["error"]["@Message.ExtendedInfo"][0];
    assert_eq!((status, info["Message"].as_str()), (409, Some("The server is off already.")));
    // The response is the same without the fault, because the Dell personality behaves this way too.
    site.bmc("r").unwrap().set_fault(None);
    assert_eq!(force_off(&site, "r"), (409, body));
    set_fault(&site, "r", &BmcFault::Refuses(400, "A firmware update is in progress.".to_owned()));
    let (status, body) = force_off(&site, "r");
    let info = &body["error"]["@Message.ExtendedInfo"][0];
    assert_eq!((status, info["Message"].as_str()), (400, Some("A firmware update is in progress.")));
}

/// Sends a power-off to a Redfish BMC regardless of the power state. Returns the status and body.
fn force_off(site: &Site, member: &str) -> (u16, Value) {
    let bmc = site.bmc(member).unwrap().redfish().unwrap();
    let password = &site.secrets()[&format!("APELORA_BMC_SECRET_{}", member.to_uppercase())];
    let account = STANDARD.encode(format!("apelora:{password}"));
    let reply = bmc.answer(&ReceivedRequest {
        method: "POST".to_owned(),
        path: format!("{}/Actions/ComputerSystem.Reset", bmc.path(0).unwrap()),
        headers: vec![
            ("authorization".to_owned(), format!("Basic {account}")),
            ("content-type".to_owned(), "application/json".to_owned()),
        ],
        body: br#"{"ResetType": "ForceOff"}"#.to_vec(),
        connection: 0,
    });
    let HttpReply::Full(response) = reply else { panic!("no whole answer") };
    (response.status, serde_json::from_slice(&response.body).unwrap())
}

#[tokio::test]
async fn a_map_can_have_the_entries_of_members_mixed_up() {
    let folder = tempfile::tempdir().unwrap();
    let mut plan = SitePlan::new(&["a", "b", "c", "d"], folder.path());
    plan.rotated = ["a", "b", "c"].map(str::to_owned).into();
    let site = Site::start(plan).await.unwrap();
    for (member, other) in [("a", "b"), ("b", "c"), ("c", "a"), ("d", "d")] {
        let (entry, bmc) = (entry(&site, member), site.bmc(other).unwrap());
        assert_eq!(entry["uuid"], bmc.uuid());
        assert_eq!(entry["address"], bmc.address().to_string());
    }
    let (_, hardware) = crate::support::get(site.cluster(), "a", "/1.0/resources?target=b").await;
    assert_eq!(hardware["metadata"]["system"]["uuid"], site.bmc("b").unwrap().uuid());

    let mut unknown = SitePlan::new(&["a"], folder.path());
    unknown.rotated = vec!["x".to_owned()];
    assert!(Site::start(unknown).await.is_err());
}
