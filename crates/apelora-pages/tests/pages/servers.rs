//! The Servers page.

use apelora_api::AuditTrail;
use apelora_fencing::recovery::RestartStep;
use apelora_pages::{ServersPage, TimelineSpan, failures, servers};
use serde_json::json;

use crate::samples::{
    assert_shows, cluster, failed_server, finding, from_json, member, past_states, recorded, save_and_check,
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
    let headline = "s3 is fenced (BMC power-off). licence is down until you power on s3.";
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
            ">Not protected<",
            "1 instance; shop/licence cannot move",
            "Still offline after the grace period",
            "2 of 3 running again",
            "You repair it and power it on<span class=\"unseen\"> (to come)",
            "s3: offline, for 100 s, until 60 min ago",
            "s3: fenced, for 60 min",
            "Evidence: its Redfish BMC answered for hardware",
            " · <bdi>Apelora</bdi>",
        ],
    );
    assert_eq!(page.matches(">Protected<").count(), 1);
}

#[test]
fn the_steps_of_a_failure_follow_the_shown_state() {
    let page = |change: fn(&mut apelora_api::MemberDetail)| {
        let mut detail = failed_server();
        detail.member.condition.code = "proven_off".to_owned();
        change(&mut detail);
        let members = cluster(vec![detail.member.clone()]);
        let status = status(&members.members, "down", "", &[finding("not_proven_off", "down", true, "s3")]);
        let failures = &[apelora_pages::FailedServer { detail, may_lock: true }];
        servers(&viewer(), &ServersPage { failures, ..servers_page(&status, &members) })
    };
    let just_confirmed = page(|it| it.instances.iter_mut().for_each(|instance| instance.recovery = None));
    assert_shows(
        &just_confirmed,
        &["now-at\">Instances fail over", "to-come\">You repair it and power it on"],
    );
    let restarted = page(|it| {
        it.instances.retain(|it| it.recovery.as_ref().is_some_and(|it| it.step == RestartStep::Done));
    });
    assert_shows(&restarted, &["yours\">You repair it and power it on"]);
    let just_back = page(|it| (it.member.fenced, it.member.incarnation) = (false, 4));
    assert_shows(&just_back, &["Its BMC reads Off", "2 of 3 running again"]);
    let not_fenced = page(|it| {
        it.member.condition.state = apelora_api::ServerState::NotFenced;
        (it.member.fenced, it.member.online, it.member.status) = (false, false, None);
    });
    assert_shows(&not_fenced, &["stuck\">Offline and not fenced", "href=\"/ui/servers/s3#confirm\""]);
}

#[test]
fn the_headline_is_red_only_if_a_person_is_needed_now() {
    let members = cluster(vec![member("s1", "healthy", "healthy")]);
    for (level, needs_person, class, title) in [
        ("protected", false, "fine", "Notes"),
        ("at_risk", false, "wait", "What is going on"),
        ("at_risk", true, "wait", "What to do"),
        ("down", false, "wait", "What is going on"),
        ("down", true, "wrong", "What to do"),
        ("unknown", true, "wrong", "What to do"),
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
        assert_shows(&page(query), &["<h2>Last 8 hours</h2>", "s3: offline", "href=\"?minutes=12#lanes\""]);
    }
    assert_shows(&page("minutes=1440"), &["<h2>Last 24 hours</h2>"]);
    assert_shows(&page("minutes=480"), &["<h2>Last 8 hours</h2>", "x=\"25100\" width=\"100\""]);
    let close = page("minutes=12");
    assert_shows(&close, &["s3: fenced, for 60 min", "x=\"0\" width=\"720\""]);
    assert!(!close.contains("s3: offline"));
}

#[test]
fn many_servers_are_small_and_problems_come_first() {
    let mut all: Vec<_> =
        (1..=200).map(|i| member(&format!("rack{}-n{i}", i / 20), "healthy", "healthy")).collect();
    all[150] = failed_server().member;
    let mut status =
        status(&all, "down", "s3 is fenced (BMC power-off).", &vec![finding("x", "at_risk", true, "s3"); 9]);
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
    assert!(page.find("Fenced</span>").unwrap() < page.find("rack0-n1<").unwrap());
    assert!(page.len() < 150_000, "{} bytes", page.len());
}

#[test]
fn every_page_has_the_summary_and_is_not_green_while_action_is_required() {
    let mut status = status(&[], "down", "", &[finding("not_proven_off", "down", true, "s3")]);
    status.needs_person = true;
    status.summary = from_json(json!({
        "ha_enabled": true, "leader_state": "leading", "leader": "<s1>", "servers_fenced": 0, "instances_down": 6,
        "incus_quorum": {"has_quorum": true, "online": 2, "total": 3}, "database_quorum": {},
    }));
    let page = |viewer| {
        apelora_pages::audit(&viewer, &recorded("audit.json"), &apelora_pages::AuditFilter::default())
    };
    assert_shows(
        &page(viewer().with_verdict(Some(&status))),
        &[
            "<aside class=\"attention\" id=\"cluster\"",
            ">Action required<",
            "Leader: <b><bdi>&lt;s1&gt;",
            "Incus quorum: <b class=\"wait\"><bdi>OK (2/3)",
            "Database quorum: <b class=\"wait\"><bdi>unknown",
            "Instances down: <b class=\"wrong\"><bdi>6",
        ],
    );
    assert!(page(viewer().with_verdict(None)).contains(">Status unknown<"));
    // A user who may not read the status gets no call of `with_verdict`.
    assert!(!page(viewer()).contains("id=\"cluster\""));
    status.holds = Some(apelora_api::HoldSummary::default());
    assert!(!page(viewer().with_verdict(Some(&status))).contains("id=\"cluster\""));
}
