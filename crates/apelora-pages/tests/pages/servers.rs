//! The Servers page.

use apelora_api::AuditTrail;
use apelora_pages::{ServersPage, TimelineSpan, failures, servers};

use crate::samples::{
    assert_shows, cluster, failed_server, finding, member, past_states, recorded, save_and_check,
    servers_page, status, viewer,
};

#[test]
fn the_servers_page_tells_a_failure() {
    let mut detail = failed_server();
    detail.first_attempt_at = Some(detail.records[0].intent_at.clone());
    let members = cluster(vec![
        member("s1", "healthy", "healthy"),
        member("s2", "unprotected", "running, but"),
        detail.member.clone(),
        member("s4", "locked", "running"),
    ]);
    let headline = "s3 is off. licence is down until you switch s3 on.";
    let mut findings =
        [finding("proven_off", "down", true, "s3"), finding("not_mapped", "at_risk", true, "s2")];
    findings[1]["command"] = "apelora bmc check s2".into();
    let mut status = status(&members.members, "down", headline, &findings);
    assert_eq!(failures(&status, &members), ["s3"]);
    status.servers[2].instances = 1;
    status.servers[2].immovable = vec!["shop/licence".to_owned()];
    let trail: AuditTrail = recorded("audit.json");
    let content = ServersPage {
        failures: &[apelora_pages::FailedServer { detail, may_lock: true }],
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
            "Not protected: its BMC is not in the map",
            "1 instance; shop/licence cannot move",
            "Still silent after the waiting time",
            "2 of 3 running again",
            "You repair it and switch it on<span class=\"unseen\"> (needs a person)",
            "s3: silent, for 100 s, until 60 min ago",
            "s3: off or cut off, for 60 min",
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
    // The latest failure began just over an hour ago.
    for query in ["", "minutes=7", "minutes=-1"] {
        assert_shows(&page(query), &["<h2>Last 8 hours</h2>", "s3: silent", "href=\"?minutes=12#lanes\""]);
    }
    assert_shows(&page("minutes=1440"), &["<h2>Last 24 hours</h2>"]);
    assert_shows(&page("minutes=480"), &["<h2>Last 8 hours</h2>", "x=\"25100\" width=\"100\""]);
    let close = page("minutes=12");
    assert_shows(&close, &["s3: off or cut off, for 60 min", "x=\"0\" width=\"720\""]);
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
    let page = servers(
        &viewer(),
        &ServersPage {
            failures: &[apelora_pages::FailedServer { detail: failed_server(), may_lock: true }],
            ..servers_page(&status, &members)
        },
    );
    save_and_check("many.html", &page);
    assert_shows(
        &page,
        &["199 protected servers", "rack0-n8</a>: cache cannot move", "<summary>3 more</summary>"],
    );
    assert!(page.find("Off</span>").unwrap() < page.find("rack0-n1<").unwrap());
    assert!(page.len() < 150_000, "{} bytes", page.len());
}
