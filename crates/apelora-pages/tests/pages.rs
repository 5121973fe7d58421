//! Renders every page from sample data.
//!
//! To view the generated files, run `python3 -m http.server -d target/tmp/pages` and open
//! `http://localhost:8000/ui/`.

// This file has only tests and their helpers, which may panic.
#![allow(clippy::unwrap_used)]

use std::path::Path;

use apelora_api::{
    AuditTrail, LeaderState, MaintenanceEntries, Member, MemberDetail, Members, NodeEntryPage, OpenEnum,
    PastState, Settings,
};
use apelora_pages::{
    AuditFilter, FlashMessage, Form, HoldFilter, HoldPermissions, ICON, Node, NodeHistory, SCRIPT, STYLE,
    Section, ServerPermissions, Tone, Viewer, audit, failures, headline, holds, message, node, release,
    server, servers, settings,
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

#[test]
fn the_servers_page_tells_a_failure() {
    let detail = failed_server();
    let members = cluster(vec![
        member("s1", "healthy", "healthy"),
        member("s2", "healthy", "healthy"),
        detail.member.clone(),
        member(
            "s4",
            "locked",
            "running; it stays on: locked by hardware-team for \"new disk\" since 05:48 UTC",
        ),
    ]);
    assert_eq!(failures(&members), ["s3"]);
    let trail: AuditTrail = recorded("audit.json");
    let page = servers(&viewer(), &members, &[detail], &past_states(), &trail.audit, &[]);
    save_and_check("index.html", &page);
    for text in [
        "s3 failed and was switched off. Nothing is needed from you.",
        "The other 3 servers run.",
        "Still silent after 30 s",
        "2 of 3 done",
        "s3: silent, for 100 s, until 60 min ago",
        "s3: proven off, for 60 min",
        "Evidence: its Redfish controller answered for hardware",
        "2 of 4 servers would be silent, so a person decides.",
        "Power lock by hardware-team.",
    ] {
        assert!(page.contains(text), "{text}");
    }
}

#[test]
fn the_first_sentence_says_what_is_asked_of_the_reader() {
    let healthy = || member("s1", "healthy", "healthy");
    let with_third =
        |state: &str| cluster(vec![healthy(), healthy(), member("s3", state, "silent for 5 s; why")]);
    let nobody = "Nothing is needed from you.";
    for (members, tone, title) in [
        (cluster(vec![healthy(), healthy()]), Tone::Fine, format!("All 2 servers run. {nobody}")),
        (cluster(vec![healthy()]), Tone::Fine, format!("The server runs. {nobody}")),
        (with_third("silent"), Tone::Wait, format!("s3 is silent. {nobody}")),
        (with_third("booting"), Tone::Wait, format!("s3 is booting. {nobody}")),
        (
            with_third("being_switched_off"),
            Tone::Wait,
            format!("s3 failed and is being switched off. {nobody}"),
        ),
        (with_third("restarting_elsewhere"), Tone::Wait, format!("s3 failed and was switched off. {nobody}")),
        (with_third("proven_off"), Tone::Wait, format!("s3 failed and was switched off. {nobody}")),
        (
            with_third("not_proven_off"),
            Tone::Wrong,
            "s3 is silent and was not switched off. You are needed.".to_owned(),
        ),
        (
            with_third("unprotected"),
            Tone::Wait,
            "All 3 servers run, but s3 could not be replaced if it failed. Look at it today.".to_owned(),
        ),
        (with_third("locked"), Tone::Fine, "No server has failed. s3 is in planned work.".to_owned()),
        (
            cluster(vec![
                member("s1", "not_proven_off", "x"),
                member("s2", "not_proven_off", "x"),
                member("s3", "restarting_elsewhere", "x"),
            ]),
            Tone::Wrong,
            "s1 and s2 are silent and were not switched off. You are needed.".to_owned(),
        ),
        (cluster(Vec::new()), Tone::Wait, "No server is known yet.".to_owned()),
    ] {
        let headline = headline(&members);
        assert_eq!((headline.tone, headline.title), (tone, title));
    }
    let mut members = with_third("silent");
    members.leader.current = false;
    members.leader.pass_age_secs = Some(300.0);
    let old = headline(&members);
    assert_eq!(old.title, "Nobody watches the servers. They were last checked 5 min ago.");
    assert_eq!(old.tone, Tone::Wrong);
    members.leader.state = OpenEnum::Known(LeaderState::Unknown);
    assert_eq!(headline(&members).title, "This host is cut off and does not know how the servers are.");
    members.leader.state = OpenEnum::Known(LeaderState::Leading);
    members.leader.current = true;
    members.leader.problem = Some("no endpoint answers".to_owned());
    assert_eq!(
        headline(&members).title,
        "The cluster does not answer. Nothing is switched off until it does."
    );
    let mut members = cluster(vec![healthy(), healthy()]);
    members.leader.dry_run = Some(true);
    assert!(headline(&members).details.concat().contains("--dry-run"));
    members.map = None;
    assert!(headline(&members).details.concat().contains("no BMC map"));
}

#[test]
fn many_servers_are_small_and_problems_come_first() {
    let mut all: Vec<_> =
        (1..=200).map(|i| member(&format!("rack{}-n{i}", i / 20), "healthy", "healthy")).collect();
    all[150] = failed_server().member;
    let page = servers(&viewer(), &cluster(all), &[failed_server()], &[], &[], &[]);
    save_and_check("many.html", &page);
    assert!(page.contains("199 servers without problems"));
    assert!(page.find("Switched off</span>").unwrap() < page.find("rack0-n1<").unwrap());
    assert!(page.len() < 150_000, "{} bytes", page.len());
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
    let page = server(&viewer(), &detail, &[], &all_permissions());
    save_and_check("server.html", &page);
    for text in [
        "s4 is silent and was not switched off. You are needed.",
        "Half or more of the members are Offline",
        "21 conditions for a power-off are met",
        "they run twice, and their <b>data can be destroyed</b>",
        "Type the name of the server",
    ] {
        assert!(page.contains(text), "{text}");
    }
    save_and_check("failed-server.html", &server(&viewer(), &failed_server(), &[], &all_permissions()));
    detail.member = member("s1", "healthy", "healthy");
    let page = server(&viewer(), &detail, &[], &all_permissions());
    save_and_check("running-server.html", &page);
    assert!(page.contains("<h1>s1 runs.</h1>") && !page.contains("confirm-off"));
    let page = server(&viewer(), &detail, &[], &ServerPermissions::default());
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
    ] {
        assert!(page.contains(text), "{text}");
    }
}

#[test]
fn the_settings_page_names_secrets_and_sources() {
    let response: Settings = recorded("settings.json");
    let page = settings(&viewer(), &response);
    save_and_check("settings.html", &page);
    for text in
        ["APELORA_BMC_SECRET_X", "APELORA_LISTEN", "command line", "names the controllers of 3 servers"]
    {
        assert!(page.contains(text), "{text}");
    }
}

/// JSON fields that contain an enum value rather than free text.
const ENUM_FIELDS: [&str; 10] =
    ["state", "status", "kind", "step", "plan", "scope", "type", "code", "action", "outcome"];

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
            servers(&viewer, &members, std::slice::from_ref(&detail), &poisoned_past, &trail.audit, &[]),
        ),
        ("hostile-server.html", server(&viewer, &detail, &[], &all_permissions())),
        ("hostile-refused.html", server(&refused, &poisoned(&silent), &[], &all_permissions())),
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
    let member_with = |state: &str, status: &str, reason: Option<&str>, needs_person: bool| {
        let mut member = member("s2", state, "why");
        member.status = from_json(json!(status));
        (member.condition.reason, member.condition.needs_person) = (reason.map(str::to_owned), needs_person);
        member.condition.will_be_switched_off = false;
        member
    };
    let shutting_down = |state, status| Member {
        held: true,
        power_locks: Vec::new(),
        shutdown_lock_secs: Some(40.0),
        ..member_with(state, status, None, false)
    };
    let silent_evacuated = member_with("silent", "Evacuated", Some("not_offline"), false);
    for (second, tone, title) in [
        (
            member_with("silent", "Offline", Some("still_runs"), true),
            Tone::Wrong,
            "s2 is Offline in the cluster, but still runs. You are needed.",
        ),
        (
            silent_evacuated.clone(),
            Tone::Wait,
            "s2 is evacuated and silent. Look at it unless that is planned.",
        ),
        (
            Member { held: true, ..silent_evacuated },
            Tone::Wait,
            "s2 is silent during planned work. Nothing is needed from you.",
        ),
        (
            member_with("booting", "Offline", Some("booting"), true),
            Tone::Wrong,
            "s2 may be booting, and its instances are down. You are needed.",
        ),
        (
            member_with("unprotected", "Online", Some("disable_power_off"), false),
            Tone::Fine,
            "All 3 servers run. s2 would not be switched off after a failure.",
        ),
        (
            member_with("proven_off", "Evacuated", None, false),
            Tone::Wait,
            "s2 is off. Nothing is needed from you.",
        ),
        (shutting_down("locked", "Offline"), Tone::Fine, "No server has failed. s2 is in planned work."),
        (shutting_down("proven_off", "Offline"), Tone::Wait, "s2 is off. Nothing is needed from you."),
        (
            member_with("healthy", "Blocked", None, false),
            Tone::Fine,
            "All 3 servers run. Nothing is needed from you.",
        ),
    ] {
        let members =
            cluster(vec![member("s1", "healthy", "healthy"), second, member("s3", "healthy", "healthy")]);
        let headline = headline(&members);
        assert_eq!((headline.tone, headline.title.as_str()), (tone, title));
    }
}
