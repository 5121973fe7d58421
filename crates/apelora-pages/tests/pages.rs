//! Renders every page from sample data.
//!
//! To view the generated files, run `python3 -m http.server -d target/tmp/pages` and open
//! `http://localhost:8000/ui/`.

// This file has only tests and their helpers, which may panic.
#![allow(clippy::unwrap_used)]

use std::path::Path;

use apelora_api::{
    AuditTrail, Instances, MaintenanceEntries, MaintenanceEntry, Member, MemberDetail, Members,
    NodeEntryPage, OpenEnum, PastState, Settings, Status,
};
use apelora_pages::{
    AuditFilter, FlashMessage, Form, HoldFilter, HoldPermissions, ICON, InstanceFilter, Node, NodeHistory,
    SCRIPT, STYLE, Section, ServerPage, ServerPermissions, ServersPage, TimelineSpan, Viewer, audit,
    failures, holds, instances, message, node, refused_audit_filter, release, server, servers, settings,
};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use time::macros::datetime;

/// Text that would run as a script if a page did not escape it.
const HOSTILE: &str = "<script>alert(1)</script>\"'&<img src=x onerror=alert(1)>\u{202e}";

fn viewer() -> Viewer {
    Viewer::new("dc-operator", Section::ALL.to_vec(), datetime!(2026-12-17 06:08:10))
}

fn from_json<T: DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).unwrap()
}

/// Writes a page below the target directory and checks the invariants of all pages.
fn save_and_check(name: &str, page: &str) {
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join("pages/ui");
    std::fs::create_dir_all(&folder).unwrap();
    for (name, text) in [(name, page), ("style.css", STYLE), ("live.js", SCRIPT), ("icon.svg", ICON)] {
        std::fs::write(folder.join(name), text).unwrap();
    }
    assert!(page.starts_with("<!DOCTYPE html>") && page.contains("<h1>"), "{name}");
    // The content security policy forbids inline scripts and styles, and other hosts.
    for forbidden in ["<script>", " style=", " onerror=alert(1)>", "<img", "src=\"http", "The guard `"] {
        assert!(!page.contains(forbidden), "{name}: {forbidden}");
    }
}

fn recorded<T: DeserializeOwned>(name: &str) -> T {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/data/cluster-api").join(name);
    serde_json::from_str(&std::fs::read_to_string(path).unwrap()).unwrap()
}

/// Builds a sample member in the given `state`.
fn member(name: &str, state: &str, sentence: &str) -> Member {
    let (status, off) = match state {
        "healthy" | "unprotected" | "locked" => ("Online", false),
        "proven_off" | "restarting_elsewhere" => ("Offline", true),
        _ => ("Offline", false),
    };
    from_json(json!({
        "name": name,
        "condition": {
            "state": state,
            "needs_person": matches!(state, "not_proven_off" | "unprotected"),
            "will_be_switched_off": matches!(state, "silent" | "being_switched_off"),
            "reason": null,
            "sentence": sentence,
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

fn cluster(members: Vec<Member>) -> Members {
    Members { members, ..recorded("members.json") }
}

/// Sample data for a server that was switched off and whose instances are restarting elsewhere.
fn failed_server() -> MemberDetail {
    let sentence = "proven off 47 s ago, 2 of 3 instances run elsewhere, 1 more cannot";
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
    record.status = "fenced".into();
    record.reason = Some(OpenEnum::from("powered_off").into());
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
fn status(members: &[Member], level: &str, headline: &str, findings: &[Value]) -> Status {
    let server = |member: &Member| {
        let protected = member.condition.state.as_str() == "healthy";
        json!({
            "name": member.name, "state": member.condition.state, "protected": protected,
            "cause": (!protected).then_some("its BMC is not in the map"), "planned_work": member.held,
            "instances": 7, "immovable": [], "health": null,
        })
    };
    from_json(json!({
        "level": level, "needs_person": false, "headline": headline, "protected": 0,
        "servers": members.iter().map(server).collect::<Vec<_>>(), "findings": findings, "instances": 10, "down": [],
    }))
}

fn finding(code: &str, level: &str, needs_person: bool, member: &str) -> Value {
    json!({
        "code": code, "level": level, "needs_person": needs_person, "members": [member],
        "sentence": format!("The finding {code} about {member}."), "command": format!("apelora member show {member}"),
    })
}

/// Builds `number` instances on s1 and s2. The first one cannot move, and the second one is down.
fn placed_instances(number: usize) -> Instances {
    let instance = |i: usize| {
        json!({
            "project": "shop", "name": format!("vm{i:04}"), "member": format!("s{}", i % 2 + 1),
            "activity": if i == 1 { "down" } else { "running" }, "protected": i > 1, "target": (i > 1).then_some("s4"),
            "sentence": "A volume is on a local pool.",
        })
    };
    from_json(json!({"current": true, "instances": (0..number).map(instance).collect::<Vec<_>>()}))
}

/// The Servers page of a cluster without failures or history.
fn servers_page<'a>(status: &'a Status, members: &'a Members) -> ServersPage<'a> {
    let span = TimelineSpan::parse("");
    ServersPage { status, members, failures: &[], past_states: &[], span, audit_rows: &[], simulated: &[] }
}

fn render_server(
    viewer: &Viewer,
    status: &Status,
    detail: &MemberDetail,
    holds: &[MaintenanceEntry],
    permissions: &ServerPermissions,
) -> String {
    let (instances, span) = (&placed_instances(4), TimelineSpan::parse(""));
    server(viewer, &ServerPage { status, detail, instances, holds, past_states: &[], span }, permissions)
}

/// Renders the page of a server about which the verdict has no finding.
fn server_page(viewer: &Viewer, detail: &MemberDetail, permissions: &ServerPermissions) -> String {
    let status = status(std::slice::from_ref(&detail.member), "at_risk", "", &[]);
    render_server(viewer, &status, detail, &[], permissions)
}

#[track_caller]
fn assert_shows(page: &str, texts: &[&str]) {
    for text in texts {
        assert!(page.contains(text), "{text} in {page}");
    }
}

#[test]
fn the_servers_page_tells_a_failure() {
    let detail = failed_server();
    let members = cluster(vec![
        member("s1", "healthy", "healthy"),
        member("s2", "unprotected", "running, but"),
        detail.member.clone(),
        member("s4", "locked", "running"),
    ]);
    assert_eq!(failures(&members), ["s3"]);
    let headline = "s3 is off. licence is down until you switch s3 on.";
    let mut findings =
        [finding("proven_off", "down", true, "s3"), finding("not_mapped", "at_risk", true, "s2")];
    findings[1]["command"] = "apelora bmc check s2".into();
    let mut status = status(&members.members, "down", headline, &findings);
    status.servers[2].instances = 1;
    status.servers[2].immovable = vec!["shop/licence".to_owned()];
    let trail: AuditTrail = recorded("audit.json");
    let content = ServersPage {
        failures: &[detail],
        past_states: &past_states(),
        audit_rows: &trail.audit,
        ..servers_page(&status, &members)
    };
    let page = servers(&viewer().with_verdict(Some(&status)), &content);
    save_and_check("index.html", &page);
    assert_shows(
        &page,
        &[
            &format!("<title>{headline} · Servers · Apelora</title>"),
            &format!("<h1>{headline}</h1>"),
            "The finding proven_off about s3. <a href=\"/ui/docs/runbooks/night#bring-a-failed-server-back\">",
            "<a href=\"/ui/servers/s3\">Open s3</a>",
            "<code>apelora bmc check s2</code>",
            "<b>Not protected</b>: its BMC is not in the map",
            "1 instance; shop/licence cannot move",
            "Still silent after 30 s",
            "2 of 3 running again",
            "You repair it and switch it on<span class=\"unseen\"> (needs a person)",
            "s3: silent, for 100 s, until 60 min ago",
            "s3: off, for 60 min",
            "Evidence: its Redfish BMC answered for hardware",
            " · <bdi>Apelora</bdi>",
        ],
    );
    assert_eq!(page.matches(">Protected<").count(), 1);
}

#[test]
fn the_headline_is_red_only_if_a_person_is_needed_now() {
    let members = cluster(vec![member("s1", "healthy", "healthy")]);
    for (level, needs_person, class, title) in [
        ("protected", false, "fine", "Worth knowing"),
        ("at_risk", false, "wait", "What is going on"),
        ("at_risk", true, "wait", "What to do"),
        ("down", false, "wait", "What is going on"),
        ("down", true, "wrong", "What to do"),
        ("unknown", true, "wrong", "What to do"),
        ("of_a_newer_version", true, "wrong", "What to do"),
    ] {
        let status =
            status(&members.members, level, "The verdict.", &[finding("x", level, needs_person, "s1")]);
        let page = servers(&viewer(), &servers_page(&status, &members));
        assert_shows(&page, &[&format!("class=\"now {class}\""), &format!("<h2>{title}</h2>")]);
    }
}

#[test]
fn the_timeline_zooms() {
    let members = cluster(vec![member("s3", "healthy", "healthy")]);
    let status = status(&members.members, "protected", "", &[]);
    let page = |query| {
        let span = TimelineSpan::parse(query);
        servers(
            &viewer(),
            &ServersPage { past_states: &past_states(), span, ..servers_page(&status, &members) },
        )
    };
    for query in ["", "minutes=7", "minutes=-1"] {
        assert_shows(&page(query), &["<h2>Last 24 hours</h2>", "s3: silent", "href=\"?minutes=12#lanes\""]);
    }
    assert_shows(&page("minutes=480"), &["<h2>Last 8 hours</h2>", "x=\"25100\" width=\"100\""]);
    let close = page("minutes=12");
    assert_shows(&close, &["s3: off, for 60 min", "x=\"0\" width=\"720\""]);
    assert!(!close.contains("s3: silent"));
}

#[test]
fn many_servers_are_small_and_problems_come_first() {
    let mut all: Vec<_> =
        (1..=200).map(|i| member(&format!("rack{}-n{i}", i / 20), "healthy", "healthy")).collect();
    all[150] = failed_server().member;
    let mut status = status(&all, "down", "s3 is off.", &vec![finding("x", "at_risk", true, "s3"); 9]);
    status.servers[7].immovable = vec!["cache".to_owned()];
    let members = cluster(all);
    let page =
        servers(&viewer(), &ServersPage { failures: &[failed_server()], ..servers_page(&status, &members) });
    save_and_check("many.html", &page);
    assert_shows(
        &page,
        &["199 protected servers", "rack0-n8</a>: cache cannot move", "<summary>3 more</summary>"],
    );
    assert!(page.find("Off</span>").unwrap() < page.find("rack0-n1<").unwrap());
    assert!(page.len() < 150_000, "{} bytes", page.len());
}

#[test]
fn five_thousand_instances_are_paged_and_searched() {
    let (all, status) = (placed_instances(5_000), status(&[], "down", "", &[]));
    let page = |query| instances(&viewer(), &status, &all, &InstanceFilter::parse(query));
    let names = |query| -> Vec<String> {
        page(query).split("<th scope=\"row\">").skip(1).map(|row| row[..6].to_owned()).collect()
    };
    let first = page("");
    save_and_check("instances.html", &first);
    assert_shows(
        &first,
        &[
            "<h1>1 of 5000 instances is down.</h1>",
            "page 1 of 50",
            "Moves to <a href=\"/ui/servers/s4\">",
            "?page=2\"",
        ],
    );
    assert!(first.len() < 50_000, "{} bytes", first.len());
    assert_eq!(names("text=SHOP/vm4711"), ["vm4711"]);
    assert_eq!(names("show=unprotected"), ["vm0000", "vm0001"]);
    assert_eq!(names("show=down"), ["vm0001"]);
    assert_eq!(names("member=s2&page=2")[0], "vm0201");
    assert_shows(&page("member=s2&page=2"), &["?member=s2&amp;page=3\"", "?member=s2\">Previous"]);
    assert_eq!(names("page=18446744073709551615").last().unwrap(), "vm4999");
    assert_shows(&page("text=nowhere"), &["No instance matches."]);
    let outdated = Instances { current: false, ..placed_instances(1) };
    assert_shows(
        &instances(&viewer(), &status, &outdated, &InstanceFilter::default()),
        &["<h1>This is the last known"],
    );
}

#[test]
fn the_page_of_a_server_leads_with_state_protection_and_instances() {
    let detail =
        MemberDetail { member: member("s1", "unprotected", "running, but"), ..recorded("member.json") };
    let findings = [finding("not_mapped", "at_risk", true, "s1"), finding("no_room", "at_risk", true, "s2")];
    let status = status(std::slice::from_ref(&detail.member), "at_risk", "", &findings);
    let page = render_server(&viewer(), &status, &detail, &[], &all_permissions());
    let order = [
        "<h1>s1 runs, but is not protected.</h1>",
        "its BMC is not in the map",
        "<dt>Instances</dt><dd>7</dd>",
        "The finding not_mapped",
        "vm0002",
        "Safety checks",
    ];
    assert!(order.map(|text| page.find(text).expect(text)).is_sorted(), "{page}");
    assert!(!page.contains("no_room") && !page.contains("vm0001"), "only what is about s1: {page}");
}

#[test]
fn bad_health_offers_a_hold() {
    let detail = MemberDetail { member: member("s1", "healthy", "healthy"), ..recorded("member.json") };
    let mut status = status(std::slice::from_ref(&detail.member), "protected", "", &[]);
    let offer = "value=\"The BMC of s1 reports the health Critical\"";
    status.servers[0].health = Some("ok".into());
    let page = render_server(&viewer(), &status, &detail, &[], &all_permissions());
    assert!(page.contains(">OK<") && !page.contains("hardware_failure"), "{page}");

    status.servers[0].health = Some("critical".into());
    let page = render_server(&viewer(), &status, &detail, &[], &all_permissions());
    save_and_check("critical-server.html", &page);
    assert_shows(&page, &["<h1>s1 runs and is protected.</h1>", offer, "value=\"hardware_failure\""]);
    let held = [entries().maintenance.remove(0).entry];
    let page = render_server(&viewer(), &status, &detail, &held, &all_permissions());
    assert!(page.contains("a hold for a hardware failure") && !page.contains(offer), "{page}");
    let page = render_server(&viewer(), &status, &detail, &[], &ServerPermissions::default());
    assert!(page.contains(">Critical<") && !page.contains("<form"), "{page}");
    let members = cluster(vec![detail.member]);
    assert_shows(&servers(&viewer(), &servers_page(&status, &members)), &[">Critical<"]);
}

#[test]
fn a_locked_server_that_reboots_is_planned_work() {
    let reason = "see `ticket 7`; disk \u{2069}\u{202e}3 yab";
    let sentence = format!("silent for 48 s; it stays on: locked by noauth for \"{reason}\" since 19:21 UTC");
    let mut locked =
        Member { status: from_json(json!("Offline")), online: false, ..member("s2", "locked", &sentence) };
    locked.power_locks[0].reason = Some(reason.to_owned());
    locked.power_locks[0].asserted_by = "noauth".to_owned();
    let members = cluster(vec![locked.clone()]);
    let status = status(
        &members.members,
        "at_risk",
        "s2 is in planned work.",
        &[finding("planned_work", "at_risk", false, "s2")],
    );
    let detail = MemberDetail { member: locked, ..recorded("member.json") };
    assert!(failures(&members).is_empty());
    let mut trail: AuditTrail = recorded("audit.json");
    let hold = trail.audit.iter_mut().find(|row| row.member.is_none()).unwrap();
    hold.evidence = Some(json!({"entry": {"type": "power_lock", "reason": reason}}));
    let overview = servers(
        &viewer(),
        &ServersPage { audit_rows: std::slice::from_ref(hold), ..servers_page(&status, &members) },
    );
    let page = render_server(&viewer(), &status, &detail, &[], &all_permissions());
    save_and_check("rebooting-server.html", &page);
    assert_shows(
        &page,
        &["<h1>s2 is silent during planned work.</h1>", "<p>Silent for 48 s.</p>", "anonymous"],
    );
    // The button that confirms a power-off is folded away, below the work and the instances.
    let order = ["<h2>Planned work", "<h2>Its instances", "<details id=\"stays-off\">", "s2 is off…"];
    assert!(order.map(|text| page.find(text).expect(text)).is_sorted(), "{page}");
    for page in [overview, page, audit(&viewer(), &trail, &AuditFilter::default())] {
        assert_shows(&page, &["see `ticket 7`; disk 3 yab"]);
        // The audit page also shows the evidence as it is stored.
        let text = page.split("<pre>").map(|part| part.rsplit("</pre>").next().unwrap()).collect::<String>();
        for wrong in ["\u{202e}", "\u{2069}", "<code>ticket", "now wrong", "What was done"] {
            assert!(!text.contains(wrong), "{wrong} in {text}");
        }
    }
}

#[test]
fn the_page_of_a_server_says_why_it_is_not_switched_off() {
    let mut detail: MemberDetail = recorded("member.json");
    detail.records.clear();
    detail.member = member(
        "s4",
        "not_proven_off",
        "NOT PROVEN OFF, silent for 4 min: half of the members or more are silent, so this side may be the one that is \
         cut off. Look at network and power first; if it is off: `apelora member confirm-off s4`",
    );
    let minority = detail.guards.iter_mut().find(|guard| guard.guard.as_str() == "minority").unwrap();
    minority.holds = false;
    minority.reason = Some("not_minority".into());
    minority.sentence =
        "Half or more of the members are Offline (2 of 4 members count as Offline).".to_owned();
    minority.remedy = Some("Check the network, then confirm by hand what is off.".to_owned());
    let page = server_page(&viewer(), &detail, &all_permissions());
    save_and_check("server.html", &page);
    for text in [
        "<h1>s4 is silent and was not switched off.</h1>",
        "Half or more of the members are Offline",
        "Safety checks that pass: 21",
        "they run twice, and their <b>data can be destroyed</b>",
        "Type the name of the server",
    ] {
        assert!(page.contains(text), "{text}");
    }
    let page = server_page(&viewer(), &failed_server(), &all_permissions());
    save_and_check("failed-server.html", &page);
    assert_shows(&page, &["Moved: web to <a href=\"/ui/servers/s1\">s1</a>, mail to "]);
    detail.member = member("s1", "healthy", "healthy");
    let page = server_page(&viewer(), &detail, &all_permissions());
    save_and_check("running-server.html", &page);
    assert!(page.contains("<h1>s1 runs and is protected.</h1>") && !page.contains("confirm-off"));
    let page = server_page(&viewer(), &detail, &ServerPermissions::default());
    assert!(!page.contains("<form"), "a reader who may change nothing: {page}");
    assert!(page.contains("It runs, so it is not switched off."));
}

/// A day in which `s3` was silent, then off, and `s4` was under planned maintenance.
fn past_states() -> Vec<PastState> {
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

fn all_permissions() -> ServerPermissions {
    ServerPermissions { confirm_off: true, trust: true, end_boot: true, holds: all_hold_permissions() }
}

/// Permissions to add three types of holds, and to release the sample entries 1 to 5.
fn all_hold_permissions() -> HoldPermissions {
    let uuid = |number| format!("8f5bd07e-f66c-40e1-ad6a-{number:012}");
    HoldPermissions {
        add: vec!["hardware_failure", "operator_hold", "power_lock"],
        release: (1..=5).map(uuid).collect(),
    }
}

fn entries() -> NodeEntryPage {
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
        placed(5, "s3", "fault", "Switched off after it fell silent", Some("system:worker"), "system", "2026-12-17T06:07:23+00:00", false),
    ]}))
}

#[test]
fn holds_are_found_by_type_person_age_and_text() {
    let entries = entries();
    let page = holds(&viewer(), &entries, &HoldFilter::default());
    save_and_check("holds.html", &page);
    assert!(page.contains("5 nodes are out of service. 2 holds have no owner any more."));
    let matching_nodes = |query: &str| {
        let page = holds(&viewer(), &entries, &HoldFilter::parse(query));
        let nodes = ["rack6-n8", "rack4-n1", "rack2-n2", "s4", "s3"];
        nodes.into_iter().filter(|node| page.contains(&format!(">{node}</a>"))).collect::<Vec<_>>()
    };
    assert_eq!(matching_nodes("type=power_lock"), ["s4"]);
    assert_eq!(matching_nodes("user=dc-operator&type="), ["rack2-n2"]);
    assert_eq!(matching_nodes("days=30"), ["rack6-n8", "rack4-n1"]);
    assert_eq!(matching_nodes("text=GPU"), ["rack2-n2"]);
    assert_eq!(matching_nodes("text=hw-"), ["rack6-n8", "rack2-n2"]);
    assert!(matching_nodes("text=nowhere").is_empty());
    assert_eq!(matching_nodes("days=soon&other=1").len(), 5);
    let mut many = entries.clone();
    many.maintenance[0].entry.reason = Some("x".repeat(60_000));
    many.next = Some("more".to_owned());
    let page = holds(&viewer(), &many, &HoldFilter::default());
    assert!(page.contains("At least 5 nodes") && page.contains("Only the oldest 6 were searched."));
    assert!(page.contains(&format!("{}…", "x".repeat(300))) && !page.contains(&"x".repeat(301)));
    let none = NodeEntryPage { maintenance: Vec::new(), next: None };
    assert!(holds(&viewer(), &none, &HoldFilter::default()).contains("All nodes are in service."));
}

#[test]
fn the_page_of_a_node_says_who_can_release_it() {
    let node_entries = |name: &str| MaintenanceEntries {
        maintenance: entries()
            .maintenance
            .into_iter()
            .filter(|placed| placed.node.name.as_deref() == Some(name))
            .map(|placed| placed.entry)
            .collect(),
    };
    let sample_node: Node = from_json(json!({
        "uuid": "fafefd26-2db0-484a-adab-994c4caaeab2", "name": "rack2-n2", "owner": "research", "lessee": null,
        "provision_state": "active", "power_state": "power on", "driver": "redfish", "reservation": null,
    }));
    let history: NodeHistory = from_json(json!({"history": [
        {"uuid": "a", "created_at": "2026-12-17T02:06:00+00:00", "user": null,
         "event": "Maintenance asserted: hardware_failure (scope system, entry 5d): GPU 5 falls off the bus under load"},
        {"uuid": "b", "created_at": "2026-12-16T00:06:00+00:00", "user": "dc-operator",
         "event": "Maintenance asserted: operator_hold (scope system, entry 5e): waiting for the licence server"},
    ]}));
    let page =
        node(&viewer(), &sample_node, &node_entries("rack2-n2"), &all_hold_permissions(), Some(&history));
    save_and_check("node.html", &page);
    for text in [
        "rack2-n2 is out of service for 2 reasons. You can release 1 of them.",
        "only an operator releases it",
        "name=\"hold\" value=\"8f5bd07e-f66c-40e1-ad6a-000000000003\"",
        "Add a hold",
        "Hardware failure added: GPU 5",
        "ticket: HW-3801",
    ] {
        assert!(page.contains(text), "{text}");
    }
    // Another person's power lock is only released with a note.
    let mut author = viewer();
    for (name, needs_note) in [("hardware-team", false), ("dc-operator", true)] {
        author.name = name.to_owned();
        let page = node(&author, &sample_node, &node_entries("s4"), &all_hold_permissions(), None);
        assert!(page.contains("Release the power lock"), "{name}: {page}");
        assert_eq!(page.contains("name=\"note\""), needs_note, "{name}: {page}");
    }
    let none = MaintenanceEntries { maintenance: Vec::new() };
    let page = node(&viewer(), &sample_node, &none, &HoldPermissions::default(), None);
    assert!(page.contains("rack2-n2 is in service.") && !page.contains("History") && !page.contains("<form"));
}

#[test]
fn the_release_page_says_what_stays_out_of_service() {
    let chosen = |numbers: &[u32]| {
        let hold = |number| format!("hold=8f5bd07e-f66c-40e1-ad6a-{number:012}");
        numbers.iter().map(hold).collect::<Vec<_>>().join("&")
    };
    for (numbers, title) in [
        (&[][..], "There is nothing to release."),
        (&[5], "There is nothing to release."),
        (&[2], "Release 1 hold? Its node returns to service."),
        (&[3], "Release 1 hold? Its node stays out of service."),
        (&[1, 2], "Release 2 holds? All 2 nodes return to service."),
        (&[1, 2, 3], "Release 3 holds? 2 nodes return to service, 1 stays out."),
    ] {
        let page = release(&viewer(), &entries(), &chosen(numbers));
        assert!(page.contains(&format!("<h1>{title}</h1>")), "{title} in {page}");
    }
    let page = release(&viewer(), &entries(), &chosen(&[1, 3, 4]));
    save_and_check("release.html", &page);
    assert!(
        page.contains("GPU 5 falls off the bus") && page.contains("How do you know that nobody works there?")
    );
}

#[test]
fn the_audit_page_keeps_its_filters() {
    let filter = AuditFilter::parse("member=s2&node=&outcome=refused&evil=1&member=s3&marker=9");
    assert_eq!(
        filter.api_url(),
        "/apelora/v1/audit?member=s2&outcome=refused&marker=9&sort_dir=desc&limit=50"
    );
    let trail = AuditTrail { next: Some("more".to_owned()), ..recorded("audit.json") };
    let page = audit(&viewer(), &trail, &filter);
    save_and_check("audit.html", &page);
    for text in [
        "/ui/audit?member=s2&amp;outcome=refused&amp;marker=6\"",
        "/apelora/v1/audit?member=s2&amp;outcome=refused&amp;sort_dir=desc&amp;format=csv\"",
        "/apelora/v1/audit?member=s2&amp;outcome=refused&amp;sort_dir=desc&amp;format=json\"",
        "s2 was not switched off. The BMC could not be reached",
        "Hold added.",
        "<input type=\"date\" name=\"from\"",
    ] {
        assert!(page.contains(text), "{text}");
    }
    let page =
        refused_audit_filter(&viewer(), &AuditFilter::parse("from=yesterday&member=s2"), "Invalid from.");
    assert_shows(
        &page,
        &["Invalid from.", "type=\"text\" name=\"from\" value=\"yesterday\"", "value=\"s2\""],
    );
}

#[test]
fn the_settings_page_names_secrets_and_sources() {
    let response: Settings = recorded("settings.json");
    let page = settings(&viewer(), &response);
    save_and_check("settings.html", &page);
    for text in [
        "APELORA_BMC_SECRET_X",
        "APELORA_LISTEN",
        "command line",
        "names the BMCs of 3 servers",
        ">listen</code>",
        "Address and port of the API.",
    ] {
        assert!(page.contains(text), "{text}");
    }
}

/// JSON fields that contain an enum value rather than free text.
const ENUM_FIELDS: [&str; 11] =
    ["level", "state", "status", "kind", "step", "plan", "scope", "type", "code", "action", "outcome"];

/// Appends an HTML injection payload to every string in a response, except in [`ENUM_FIELDS`].
fn poison(value: &mut Value) {
    match value {
        Value::String(text) => text.push_str(HOSTILE),
        Value::Array(items) => items.iter_mut().for_each(poison),
        Value::Object(fields) => {
            fields
                .iter_mut()
                .filter(|(name, _)| !ENUM_FIELDS.contains(&name.as_str()))
                .for_each(|(_, value)| poison(value));
        }
        _ => {}
    }
}

fn poisoned<T: serde::Serialize + DeserializeOwned>(value: &T) -> T {
    let mut value = serde_json::to_value(value).unwrap();
    poison(&mut value);
    from_json(value)
}

#[test]
fn hostile_text_is_escaped_on_every_page() {
    let mut viewer = viewer();
    viewer.name.push_str(HOSTILE);
    let form_body = form_urlencoded::Serializer::new(String::new())
        .extend_pairs([("action", "confirm-off"), ("reason", HOSTILE), ("member", HOSTILE)])
        .finish();
    let mut refused = viewer.clone();
    refused.form = Form::parse(form_body.as_bytes());
    refused.notice = Some(FlashMessage::warning(HOSTILE));
    let silent = MemberDetail { member: member("s4", "not_proven_off", "x"), ..recorded("member.json") };
    let mut poisoned_past = past_states();
    poisoned_past.iter_mut().for_each(|past| past.member.push_str(HOSTILE));
    let detail = poisoned(&failed_server());
    let members = poisoned(&cluster(vec![
        failed_server().member,
        member("s4", "locked", "running"),
        member("s1", "healthy", "healthy"),
    ]));
    let mut status = status(&members.members, "down", HOSTILE, &[finding(HOSTILE, "down", true, HOSTILE)]);
    (status.servers[0].immovable, status.servers[1].cause) =
        (vec![HOSTILE.to_owned()], Some(HOSTILE.to_owned()));
    let viewer = viewer.with_verdict(Some(&status));
    let entries = poisoned(&entries());
    let node_entries = MaintenanceEntries {
        maintenance: entries.maintenance.iter().map(|placed| placed.entry.clone()).collect(),
    };
    let sample_node = Node { uuid: HOSTILE.to_owned(), name: Some(HOSTILE.to_owned()), ..Node::default() };
    let history = from_json(json!({"history": [{"created_at": HOSTILE, "event": HOSTILE, "user": HOSTILE}]}));
    let trail: AuditTrail = poisoned(&recorded("audit.json"));
    let query = form_urlencoded::Serializer::new(String::new())
        .extend_pairs(["text", "user", "type", "member", "from"].map(|name| (name, HOSTILE)))
        .finish();
    for (name, page) in [
        (
            "hostile-servers.html",
            servers(
                &viewer,
                &ServersPage {
                    failures: std::slice::from_ref(&detail),
                    past_states: &poisoned_past,
                    audit_rows: &trail.audit,
                    ..servers_page(&status, &members)
                },
            ),
        ),
        (
            "hostile-instances.html",
            instances(&viewer, &status, &poisoned(&placed_instances(3)), &InstanceFilter::default()),
        ),
        (
            "hostile-search.html",
            instances(&viewer, &status, &placed_instances(3), &InstanceFilter::parse(&query)),
        ),
        ("hostile-server.html", server_page(&viewer, &detail, &all_permissions())),
        ("hostile-refused.html", server_page(&refused, &poisoned(&silent), &all_permissions())),
        (
            "hostile-release.html",
            release(&viewer, &entries, &format!("hold={}", entries.maintenance[0].entry.uuid)),
        ),
        ("hostile-holds.html", holds(&viewer, &entries, &HoldFilter::default())),
        ("hostile-filter.html", holds(&viewer, &entries, &HoldFilter::parse(&query))),
        (
            "hostile-node.html",
            node(&viewer, &sample_node, &node_entries, &all_hold_permissions(), Some(&history)),
        ),
        ("hostile-audit.html", audit(&viewer, &trail, &AuditFilter::parse(&query))),
        ("hostile-settings.html", settings(&viewer, &poisoned(&recorded("settings.json")))),
        ("hostile-message.html", message(&viewer, HOSTILE, HOSTILE)),
    ] {
        save_and_check(name, &page);
        assert!(page.contains("&lt;script&gt;"), "{name}");
    }
}

#[test]
fn a_headline_calls_only_a_failure_a_failure() {
    let member_with =
        |state: &str, status: &str| Member { status: from_json(json!(status)), ..member("s2", state, "why") };
    let shutting_down = |state, status| Member {
        held: true,
        power_locks: Vec::new(),
        shutdown_lock_secs: Some(40.0),
        ..member_with(state, status)
    };
    let silent_evacuated = member_with("silent", "Evacuated");
    for (member, title) in [
        (silent_evacuated.clone(), "s2 is silent."),
        (Member { held: true, ..silent_evacuated }, "s2 is silent during planned work."),
        (member_with("locked", "Online"), "s2 runs. It is in planned work."),
        (member_with("booting", "Offline"), "s2 may be booting."),
        (member_with("being_switched_off", "Offline"), "s2 failed and is being switched off."),
        (member_with("proven_off", "Evacuated"), "s2 is off."),
        (shutting_down("locked", "Offline"), "s2 shuts down or restarts."),
        (shutting_down("proven_off", "Offline"), "s2 is off."),
        (member_with("healthy", "Blocked"), "s2 runs and is protected."),
    ] {
        let page =
            server_page(&viewer(), &MemberDetail { member, ..recorded("member.json") }, &all_permissions());
        assert_shows(&page, &[&format!("<h1>{title}</h1>")]);
    }
}
