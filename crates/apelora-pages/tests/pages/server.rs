//! The page of one server.

use apelora_api::{AuditTrail, Member, MemberDetail, ServerState};
use apelora_fencing::ReasonCode;
use apelora_fencing::restart_plan::Health;
use apelora_pages::{AuditFilter, ServerPermissions, ServersPage, audit, failures, servers};
use serde_json::json;

use crate::samples::{
    all_permissions, assert_shows, cluster, entries, failed_server, finding, from_json, member, recorded,
    render_server, save_and_check, server_page, servers_page, status, viewer,
};

#[test]
fn the_page_of_a_server_leads_with_state_protection_and_instances() {
    let detail =
        MemberDetail { member: member("s1", "unprotected", "running, but"), ..recorded("member.json") };
    let findings = [finding("not_mapped", "at_risk", true, "s1"), finding("no_room", "at_risk", true, "s2")];
    let status = status(std::slice::from_ref(&detail.member), "at_risk", "", &findings);
    let page = render_server(&viewer(), &status, &detail, &[], &all_permissions());
    let order = [
        "<h1>s1 is online, but not protected.</h1>",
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
    status.servers[0].health = Some(Health::Ok);
    let page = render_server(&viewer(), &status, &detail, &[], &all_permissions());
    assert!(page.contains(">OK<") && !page.contains("hardware_failure"), "{page}");

    status.servers[0].health = Some(Health::Critical);
    let page = render_server(&viewer(), &status, &detail, &[], &all_permissions());
    save_and_check("critical-server.html", &page);
    assert_shows(&page, &["<h1>s1 is online and protected.</h1>", offer, "value=\"hardware_failure\""]);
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
    let sentence =
        format!("offline for 48 s; it stays on: locked by noauth for \"{reason}\" since 19:21 UTC");
    let mut locked =
        Member { status: from_json(json!("Offline")), online: false, ..member("s2", "locked", &sentence) };
    locked.condition.state = ServerState::OfflineLocked;
    locked.condition.brief = "offline for 48 s".to_owned();
    locked.power_locks[0].reason = Some(reason.to_owned());
    locked.power_locks[0].asserted_by = "noauth".to_owned();
    let members = cluster(vec![locked.clone()]);
    let status = status(
        &members.members,
        "at_risk",
        "s2 is in planned maintenance.",
        &[finding("planned_work", "at_risk", false, "s2")],
    );
    let detail = MemberDetail { member: locked, ..recorded("member.json") };
    assert!(failures(&status, &members).is_empty());
    let mut trail: AuditTrail = recorded("audit.json");
    let hold = trail.audit.iter_mut().find(|row| row.member.is_none()).unwrap();
    hold.evidence = Some(json!({"entry": {"type": "power_lock", "reason": reason}}));
    let overview = servers(
        &viewer(),
        &ServersPage { audit_rows: std::slice::from_ref(hold), ..servers_page(&status, &members) },
    );
    let page = render_server(&viewer(), &status, &detail, &[], &all_permissions());
    save_and_check("rebooting-server.html", &page);
    assert_shows(&page, &["<h1>s2 is offline and locked.</h1>", "<p>Offline for 48 s.</p>", "anonymous"]);
    // The button that confirms a power-off is folded away, below the work and the instances.
    let order = ["<h2>Planned maintenance", "<h2>Its instances", "<details id=\"stays-off\">", "s2 is off…"];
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
        "offline and not fenced for 4 min: half or more of the members are offline, so this side may be the isolated \
         one. Check network and power first; if it is off: `apelora member confirm-off s4`",
    );
    let minority = detail.guards.iter_mut().find(|guard| guard.guard.as_str() == "minority").unwrap();
    minority.holds = false;
    minority.reason = Some(ReasonCode::NotMinority);
    minority.sentence =
        "Half or more of the members are Offline (2 of 4 members count as Offline).".to_owned();
    minority.remedy = Some("Check the network, then confirm manually what is off.".to_owned());
    let page = server_page(&viewer(), &detail, &all_permissions());
    save_and_check("server.html", &page);
    for text in [
        "<h1>s4 is offline and not fenced.</h1>",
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
    assert!(page.contains("<h1>s1 is online and protected.</h1>") && !page.contains("confirm-off"));
    let page = server_page(&viewer(), &detail, &ServerPermissions::default());
    assert!(!page.contains("<form"), "a reader who may change nothing: {page}");
    assert!(page.contains("It is online, so it is not fenced."));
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
    let shown = |state, mut member: Member| {
        member.condition.state = state;
        member
    };
    let silent_evacuated = shown(ServerState::Unreachable, member_with("silent", "Evacuated"));
    for (member, title) in [
        (silent_evacuated.clone(), "s2 is evacuated and unreachable."),
        (Member { held: true, ..silent_evacuated }, "s2 is evacuated and unreachable."),
        (member_with("locked", "Online"), "s2 is online and locked."),
        (member_with("booting", "Offline"), "s2 is possibly booting."),
        (member_with("being_switched_off", "Offline"), "s2 is being fenced."),
        (member_with("proven_off", "Evacuated"), "s2 is fenced."),
        (shown(ServerState::OfflineLocked, shutting_down("locked", "Offline")), "s2 is offline and locked."),
        (shutting_down("proven_off", "Offline"), "s2 is fenced."),
        (member_with("healthy", "Blocked"), "s2 is online and protected."),
    ] {
        let page =
            server_page(&viewer(), &MemberDetail { member, ..recorded("member.json") }, &all_permissions());
        assert_shows(&page, &[&format!("<h1>{title}</h1>")]);
    }
}

#[test]
fn each_technician_has_a_lock_of_their_own() {
    let mut locked =
        Member { status: from_json(json!("Offline")), online: false, ..member("s2", "locked", "silent") };
    let page = |member: &Member| {
        let mut permissions = all_permissions();
        permissions.holds.release.extend(member.power_locks.iter().map(|lock| lock.entry_uuid.clone()));
        let detail = MemberDetail { member: member.clone(), ..recorded("member.json") };
        server_page(&viewer(), &detail, &permissions)
    };
    assert_shows(&page(&locked), &["hardware-team", "Begin work on s2", "a lock of your own"]);
    assert!(page(&locked).contains("switch_off"));
    let mut own = locked.power_locks[0].clone();
    (own.entry_uuid, own.asserted_by, own.reason) =
        ("own".to_owned(), viewer().name, Some("new fan".to_owned()));
    locked.power_locks.push(own);
    assert_shows(&page(&locked), &["new disk", "new fan"]);
    assert!(!page(&locked).contains("Begin work") && !page(&locked).contains("switch_off"));
}
