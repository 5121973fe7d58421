//! Pages of a cluster with the network lease.

use apelora_api::{MemberDetail, NetworkLease};
use apelora_fencing::ProofKind;
use serde_json::json;

use crate::samples::{
    HOSTILE, all_permissions, failed_server, from_json, member, recorded, render_server, save_and_check,
    status, viewer,
};

fn lease(valve: Option<&str>, unarmed: Option<&str>, is_released: bool) -> Option<NetworkLease> {
    from_json(json!({
        "valve": valve, "unarmed": unarmed, "is_released": is_released, "clause": HOSTILE, "unheard": [HOSTILE],
    }))
}

fn render(detail: &MemberDetail) -> String {
    let mut status = status(std::slice::from_ref(&detail.member), "protected", "", &[]);
    status.servers[0].network_lease.clone_from(&detail.member.network_lease);
    status.servers[0].protected_by = vec![ProofKind::CutOff];
    render_server(&viewer(), &status, detail, &[], &all_permissions())
}

#[test]
fn the_page_shows_the_valve_only_while_the_lease_is_on() {
    let mut detail = MemberDetail { member: member("s1", "healthy", "healthy"), ..recorded("member.json") };
    assert!(!render(&detail).to_lowercase().contains("network lease"));
    detail.member.network_lease = lease(Some("open"), None, false);
    let page = render(&detail);
    save_and_check("armed.html", &page);
    assert!(page.contains("Protected by its network lease") && page.contains(">Open<"), "{page}");
}

#[test]
fn planned_work_waits_for_the_release() {
    let mut detail = MemberDetail { member: member("s1", "locked", "running"), ..recorded("member.json") };
    for (valve, is_released) in [("open", false), ("released", false), ("released", true)] {
        detail.member.network_lease = lease(Some(valve), Some("power_locked"), is_released);
        assert_eq!(render(&detail).contains("Do not pull its cables yet"), !is_released, "{valve}");
    }
}

#[test]
fn a_bar_is_not_shown_as_a_power_off() {
    let mut detail = failed_server();
    detail.member.network_lease = lease(None, Some("barred"), false);
    (detail.member.proof.as_mut().unwrap().kind, detail.proofs[0].kind) =
        (ProofKind::CutOff, ProofKind::CutOff);
    detail.records.truncate(1);
    let record = &mut detail.records[0];
    (record.provider, record.target) = ("network-lease".into(), "boot 4".to_owned());
    (record.reason, record.evidence) = (Some(apelora_api::Reason::of("cut_off")), None);
    let page = render(&detail);
    save_and_check("cut-off.html", &page);
    for text in ["s3 is fenced.", "Its boot was barred", "Its network lease ended", "fenced", ">Barred<"] {
        assert!(page.contains(text), "{text}: {page}");
    }
    for text in ["BMC power-off", "Powered off", "reads Off", "read Off", "power it on", ", BMC "] {
        assert!(!page.contains(text), "{text}: {page}");
    }
}
