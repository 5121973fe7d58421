//! Sample responses, and helpers that render pages from them.

use std::path::Path;

use apelora_api::{
    Instances, MaintenanceEntry, Member, MemberDetail, Members, NodeEntry, NodeEntryPage, PastState, Status,
};
use apelora_fencing::stored_rows::RecordStatus;
use apelora_pages::{
    HoldFilter, HoldPermissions, HoldSelection, HoldsPage, ICON, ReleasePage, SCRIPT, STYLE, Section,
    ServerPage, ServerPermissions, ServersPage, TimelineSpan, Viewer, holds, release, server,
};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use time::macros::datetime;

/// Text that would run as a script if a page did not escape it.
pub(crate) const HOSTILE: &str = "<script>alert(1)</script>\"'&<img src=x onerror=alert(1)>\u{202e}";

pub(crate) fn viewer() -> Viewer {
    Viewer::new("dc-operator", Section::ALL.to_vec(), datetime!(2026-12-17 06:08:10))
}

pub(crate) fn from_json<T: DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).unwrap()
}

/// Writes a page below the target directory and checks the invariants of all pages.
pub(crate) fn save_and_check(name: &str, page: &str) {
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join("pages/ui");
    std::fs::create_dir_all(&folder).unwrap();
    for (name, text) in [(name, page), ("style.css", STYLE), ("live.js", SCRIPT), ("icon.svg", ICON)] {
        std::fs::write(folder.join(name), text).unwrap();
    }
    assert!(page.starts_with("<!DOCTYPE html>") && page.contains("<h1>"), "{name}");
    for form in page.split("<form").filter_map(|rest| Some(rest.split_once("</form>")?.0)) {
        assert_eq!(form.contains("method=\"post\""), form.contains("name=\"page-id\""), "{name}: {form}");
    }
    // The content security policy forbids inline scripts and styles, and other hosts.
    for forbidden in ["<script>", " style=", " onerror=alert(1)>", "<img", "src=\"http", "The guard `"] {
        assert!(!page.contains(forbidden), "{name}: {forbidden}");
    }
}

pub(crate) fn recorded<T: DeserializeOwned>(name: &str) -> T {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/data/cluster-api").join(name);
    serde_json::from_str(&std::fs::read_to_string(path).unwrap()).unwrap()
}

/// Builds a sample member in the given `state`.
pub(crate) fn member(name: &str, state: &str, sentence: &str) -> Member {
    let (status, off) = match state {
        "healthy" | "unprotected" | "locked" => ("Online", false),
        "proven_off" | "restarting_elsewhere" => ("Offline", true),
        _ => ("Offline", false),
    };
    from_json(json!({
        "name": name,
        "condition": {
            "state": state,
            "shown_state": match state {
                "healthy" | "unprotected" => "online",
                "silent" => "offline",
                "being_switched_off" => "being_fenced",
                "not_proven_off" => "not_fenced",
                _ if off => "fenced",
                same => same,
            },
            "needs_person": matches!(state, "not_proven_off" | "unprotected"),
            "will_be_switched_off": matches!(state, "silent" | "being_switched_off"),
            "reason": null,
            "sentence": sentence,
            "brief": sentence,
        },
        "status": status,
        "action": "refuse",
        "last_judged": null,
        "incarnation": 3,
        "online": status == "Online",
        "last_online_secs": 90_000.0,
        "fenced": off,
        "proof": off.then(|| json!({
            "kind": "power-off", "incarnation": 3, "age_secs": 47.0, "stands": true, "recovery_started": true,
        })),
        "in_progress": null,
        "provider": "redfish",
        "check": {"age_secs": 125.0, "good": true, "reason": null, "detail": "PowerState On"},
        "power": {"age_secs": 125.0, "state": if off { "Off" } else { "On" }},
        "distrusted": false,
        "held": state == "locked",
        "power_locks": if state == "locked" { json!([{
            "entry_uuid": "6b2d419d-7efa-4ca1-abc4-590b4fa4b582",
            "node_uuid": "4bd05378-0252-47cc-826f-88f7fdf2ba2c",
            "reason": "new disk", "asserted_by": "hardware-team",
            "asserted_at": "2026-12-17T05:48:00+00:00", "until": "2026-12-17T09:00:00+00:00",
            "overdue": false, "evacuated": false,
        }]) } else { json!([]) },
        "node_uuid": "4bd05378-0252-47cc-826f-88f7fdf2ba2c",
        "instances": {"restart": 3, "move": 0, "stay": 1},
    }))
}

pub(crate) fn cluster(members: Vec<Member>) -> Members {
    Members { members, ..recorded("members.json") }
}

/// Sample data for a server that was switched off and whose instances are restarting elsewhere.
pub(crate) fn failed_server() -> MemberDetail {
    let sentence = "fenced 47 s ago, 2 of 3 instances run on other servers, 1 more cannot";
    let instance = |name: &str, plan: &str, target: Option<&str>, step: &str, sentence: &str| {
        json!({
            "project": "shop", "name": name, "plan": plan, "target": target, "sentence": sentence,
            "recovery": {"incarnation": 3, "step": step, "attempts": 0, "target": target, "detail": ""},
        })
    };
    let evidence = |at: &str, kind: &str, outcome: &str, detail: &str| json!({"at": at, "offset_secs": 1.0, "kind": kind, "outcome": outcome, "reason": null, "detail": detail});
    let mut detail = recorded::<MemberDetail>("member.json");
    detail.member = member("s3", "restarting_elsewhere", sentence);
    detail.mapped = Some(from_json(json!({
        "member": "s3", "provider": "redfish", "target": "https://10.0.0.13",
        "uuid": "88195826-02ab-4a39-8c71-d1e0c2f635fa", "secrets": ["APELORA_BMC_SECRET_S3"],
    })));
    detail.proofs = from_json(json!([{
        "id": "9f7f6ac3-a623-48b7-8154-67e8ec9fa44f", "kind": "power-off", "incarnation": 3,
        "at": "2026-12-17T06:07:23+00:00", "age_secs": 47.0, "record": "2b44cba9-173c-43a4-8f4f-6013fa5bf50a",
        "evidence": {}, "recovery_started": true, "voided": null,
    }]));
    let record = detail.records.first_mut().unwrap();
    record.incarnation = 3;
    record.status = RecordStatus::Fenced;
    record.reason = Some(apelora_api::Reason::of("powered_off"));
    record.sent = Some(true);
    record.hardware_uuid = Some("88195826-02ab-4a39-8c71-d1e0c2f635fa".to_owned());
    record.offline_for_secs = 30.0;
    record.intent_at = "2026-12-17T06:06:52+00:00".to_owned();
    record.permit_at = Some("2026-12-17T06:07:20+00:00".to_owned());
    record.first_off_at = Some("2026-12-17T06:07:22+00:00".to_owned());
    record.final_at = Some("2026-12-17T06:07:23+00:00".to_owned());
    record.off_readings = 2;
    record.evidence = from_json(json!([
        evidence(
            "2026-12-17T06:06:52Z",
            "incus",
            "offline",
            "Offline for 30 s; 1 of 4 members Offline; s1 answered, s2 confirmed"
        ),
        evidence("2026-12-17T06:07:19Z", "identity", "opened", "redfish, TLS 1.3"),
        evidence("2026-12-17T06:07:20Z", "send", "accepted", "ForceOff"),
        evidence("2026-12-17T06:07:22Z", "power", "Off", "PowerState Off"),
        evidence("2026-12-17T06:07:23Z", "power", "Off", "PowerState Off"),
    ]));
    detail.instances = from_json(json!([
        instance("web", "restart", Some("s1"), "done", "It runs on s1."),
        instance("mail", "restart", Some("s2"), "done", "It runs on s2."),
        instance("db2", "restart", Some("s1"), "starting", "It is on s1 and is being started."),
        instance("licence", "stay", None, "stays", "It is tied to a USB device of its server."),
    ]));
    detail
}

/// Builds a verdict on `members`, in which only the healthy ones are protected.
pub(crate) fn status(members: &[Member], level: &str, headline: &str, findings: &[Value]) -> Status {
    let server = |member: &Member| {
        let protected = member.condition.code == "healthy";
        json!({
            "name": member.name, "state": member.condition.code, "protected": protected,
            "why_unprotected": (!protected).then_some("its BMC is not in the map"), "planned_work": member.held,
            "instances": 7, "immovable": [], "health": null, "sentence": "", "left_stopped": [], "stalled": false,
            "shown_state": member.condition.state,
        })
    };
    from_json(json!({
        "level": level, "needs_person": false, "headline": headline, "protected": 0, "brief": apelora_api::Brief::default(),
        "servers": members.iter().map(server).collect::<Vec<_>>(), "findings": findings, "instances": 10, "down": [],
    }))
}

pub(crate) fn finding(code: &str, level: &str, needs_person: bool, member: &str) -> Value {
    json!({
        "code": code, "level": level, "needs_person": needs_person, "members": [member],
        "sentence": format!("The finding {code} about {member}."), "command": format!("apelora member show {member}"),
    })
}

/// Builds `number` instances on s1 and s2. The first one cannot move, and the second one is down.
pub(crate) fn placed_instances(number: usize) -> Instances {
    let instance = |i: usize| {
        json!({
            "project": "shop", "name": format!("vm{i:04}"), "member": format!("s{}", i % 2 + 1),
            "activity": if i == 1 { "down" } else { "running" }, "protected": i > 1, "target": (i > 1).then_some("s4"),
            "sentence": "A volume is on a local pool.", "left_stopped": false,
        })
    };
    from_json(json!({"current": true, "instances": (0..number).map(instance).collect::<Vec<_>>()}))
}

/// The Servers page of a cluster without failures or history.
pub(crate) fn servers_page<'a>(status: &'a Status, members: &'a Members) -> ServersPage<'a> {
    let span = TimelineSpan::parse("");
    ServersPage {
        status,
        members,
        failures: &[],
        incidents: &[],
        past_states: &[],
        span,
        audit_rows: &[],
        simulated: &[],
    }
}

pub(crate) fn render_server(
    viewer: &Viewer,
    status: &Status,
    detail: &MemberDetail,
    holds: &[MaintenanceEntry],
    permissions: &ServerPermissions,
) -> String {
    let (instances, span) = (&placed_instances(4), TimelineSpan::parse(""));
    server(
        viewer,
        &ServerPage { status, detail, instances, holds, past_states: &[], span, incidents: &[] },
        permissions,
    )
}

/// Renders the page of a server about which the verdict has no finding.
pub(crate) fn server_page(viewer: &Viewer, detail: &MemberDetail, permissions: &ServerPermissions) -> String {
    let status = status(std::slice::from_ref(&detail.member), "at_risk", "", &[]);
    render_server(viewer, &status, detail, &[], permissions)
}

#[track_caller]
pub(crate) fn assert_shows(page: &str, texts: &[&str]) {
    for text in texts {
        assert!(page.contains(text), "{text} in {page}");
    }
}

/// A day in which `s3` was silent, then off, and `s4` was under planned maintenance.
pub(crate) fn past_states() -> Vec<PastState> {
    let state = |member: &str, state: &str, began: f64, ended: Option<f64>| {
        from_json(json!({"member": member, "state": state, "began_secs": began, "ended_secs": ended}))
    };
    vec![
        state("s1", "healthy", 1e6, None),
        state("s3", "healthy", 1e6, Some(3_700.0)),
        state("s3", "silent", 3_700.0, Some(3_650.0)),
        state("s3", "being_switched_off", 3_650.0, Some(3_600.0)),
        state("s3", "proven_off", 3_600.0, None),
        state("s4", "locked", 1_320.0, None),
    ]
}

pub(crate) fn all_permissions() -> ServerPermissions {
    ServerPermissions {
        confirm_off: true,
        trust: true,
        end_boot: true,
        dismiss: true,
        holds: all_hold_permissions(),
    }
}

/// Permissions to add three types of holds, and to release the sample entries 1 to 5.
pub(crate) fn all_hold_permissions() -> HoldPermissions {
    let uuid = |number| format!("8f5bd07e-f66c-40e1-ad6a-{number:012}");
    HoldPermissions {
        add: vec!["hardware_failure", "operator_hold", "power_lock"],
        release: (1..=5).map(uuid).collect(),
    }
}

pub(crate) fn entries() -> NodeEntryPage {
    let placed = |number: u32,
                  node: &str,
                  kind: &str,
                  reason: &str,
                  author: Option<&str>,
                  scope: &str,
                  at: &str,
                  stale: bool| {
        json!({
            "node": {
                "uuid": format!("319bbff6-1ddd-43dd-85d4-{:0>12}", node.replace('-', "")), "name": node, "owner": "research", "lessee": "vision",
            },
            "entry": {
                "uuid": format!("8f5bd07e-f66c-40e1-ad6a-{number:012}"), "type": kind, "reason": reason, "scope": scope,
                "asserted_by": author, "asserted_by_project": author.map(|_| "research"), "asserted_at": at,
                "extra": if kind == "hardware_failure" { json!({"ticket": "HW-3801"}) } else { json!({}) }, "links": [],
            },
            "stale": stale,
            "releasable": author.is_some(),
        })
    };
    from_json(json!({"maintenance": [
        placed(1, "rack6-n8", "hardware_failure", "fan 2 noisy, HW-2915", Some("research-admin"), "owner", "2026-10-02T08:00:00+00:00", true),
        placed(2, "rack4-n1", "operator_hold", "benchmark, do not touch", Some("vision-member"), "lessee", "2026-11-06T08:00:00+00:00", true),
        placed(3, "rack2-n2", "operator_hold", "waiting for the licence server", Some("dc-operator"), "system", "2026-12-16T00:06:00+00:00", false),
        placed(6, "rack2-n2", "hardware_failure", "GPU 5 falls off the bus under load", None, "system", "2026-12-17T02:06:00+00:00", false),
        placed(4, "s4", "power_lock", "new disk, back at nine", Some("hardware-team"), "system", "2026-12-17T05:48:00+00:00", false),
        placed(5, "s3", "fault", "Powered off after it became unreachable", Some("system:worker"), "system", "2026-12-17T06:07:23+00:00", false),
    ]}))
}

/// Builds a hold of the viewer on the node `n{number}`. `fields` replace those of the entry.
pub(crate) fn placed(number: usize, fields: &Value) -> NodeEntry {
    let mut entry = json!({
        "uuid": format!("{}-{number}", fields["type"].as_str().unwrap_or("hold")), "type": "operator_hold",
        "reason": "row C power", "scope": "system", "asserted_by": "dc-operator", "asserted_by_project": "",
        "asserted_at": "2026-12-17T05:00:00+00:00", "reference": "", "planned": false, "overdue": false,
    });
    entry.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    let node = json!({"uuid": format!("node-{number}"), "name": format!("n{number}"), "owner": null, "lessee": null});
    from_json(json!({"node": node, "entry": entry, "stale": false, "releasable": true}))
}

/// Builds a planned window of the viewer, from 22:00 to 23:30 on the given day of December.
pub(crate) fn window(number: usize, reference: &str, day: u8) -> NodeEntry {
    let extra = json!({"from": format!("2026-12-{day}T22:00:00+00:00"), "until": format!("2026-12-{day}T23:30:00+00:00")});
    placed(
        number,
        &json!({"type": "scheduled_window", "planned": true, "reference": reference, "extra": extra}),
    )
}

/// Renders the Holds page for what the API has answered.
pub(crate) fn holds_page(
    viewer: &Viewer,
    query: &str,
    active: &[NodeEntry],
    planned: &[NodeEntry],
) -> String {
    let [active, planned] =
        [active, planned].map(|list| NodeEntryPage { maintenance: list.to_vec(), next: None });
    holds(
        viewer,
        &HoldsPage { filter: &HoldFilter::parse(query), active: &active, planned: &planned, may_add: true },
    )
}

/// Renders the release page. All of `entries` match the filter.
pub(crate) fn release_page(viewer: &Viewer, query: &str, entries: &[NodeEntry]) -> String {
    let (filter, selection) = (&HoldFilter::parse(query), &HoldSelection::parse(query));
    release(viewer, &ReleasePage { filter, selection, matching: entries, active: entries, refused: &[] })
}
