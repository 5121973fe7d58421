//! Tests references, windows and legal holds on the pages, and changes to many holds at once.

use apelora_fencing::write::{ObservedMember, OnlineDetails};
use serde_json::Value;

use crate::client::{self, HttpResponse};
use crate::cloud::{Cloud, custom_token_body, project};
use crate::fake_worker::{FakeWorker, report};
use crate::lab::Lab;
use crate::ui_changes::{FORM, OWN_PAGE, assert_contains, assert_redirect, encoded, open, send};

/// Returns the entries that the API lists for `query`.
pub(crate) async fn listed(lab: &Lab, query: &str) -> Vec<Value> {
    let version = [("OpenStack-API-Version", "baremetal-maintenance 1.1")];
    let path = format!("/apelora/v1/maintenance?{query}");
    let page = client::send(lab.address, "GET", &path, &version, None).await.expect(200).json();
    page["maintenance"].as_array().unwrap().iter().map(|placed| placed["entry"].clone()).collect()
}

/// Returns the value of the first field called `name`.
pub(crate) fn field<'a>(page: &'a str, name: &str) -> &'a str {
    let start = format!("name=\"{name}\" value=\"");
    page.split_once(&start).and_then(|(_, rest)| rest.split_once('"')).expect(page).0
}

/// Opens a page with a token, or sends its form if there are `fields`.
pub(crate) async fn visit(cloud: &Cloud, token: &str, path: &str, fields: &[(&str, &str)]) -> HttpResponse {
    let (headers, body) = ([("X-Auth-Token", token), OWN_PAGE, FORM], encoded(fields));
    let (method, body) = if fields.is_empty() { ("GET", None) } else { ("POST", Some(body.as_bytes())) };
    client::send(cloud.lab.address, method, path, &headers, body).await
}

pub(crate) fn window<'a>(from: &'a str, until: &'a str) -> [(&'a str, &'a str); 6] {
    [
        ("action", "add"),
        ("type", "scheduled_window"),
        ("reason", "row C <power>"),
        ("reference", "CHG-1"),
        ("from", from),
        ("until", until),
    ]
}

#[tokio::test]
async fn a_change_of_a_thousand_nodes_is_released_as_it_was_shown() {
    let lab = Lab::sqlite().await;
    lab.sql(
        "WITH RECURSIVE s(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM s WHERE i < 1001) \
         INSERT INTO nodes (uuid, name, driver, provision_state, conductor_group, maintenance, maintenance_reason, \
         protected, version) SELECT printf('%08x-0000-4000-8000-000000000000', i), 'n' || i, 'fake-hardware', 'enroll', \
         '', 1, 'operator_hold', 0, '1.44' FROM s; \
         INSERT INTO node_maintenance (uuid, node_id, type, reference, scope, asserted_by, asserted_by_project, asserted_at) \
         SELECT uuid, id, 'operator_hold', 'CHG-1', 'system', 'ada', '', '2026-01-01 00:00:00.000000' FROM nodes ORDER BY id",
    )
    .await;
    lab.entry("n7", "hardware_failure", "fan 2").await;
    assert_contains(&open(&lab, "/ui/holds").await, &["1001 holds under 1 reference", "Release all 1002…"]);
    assert_contains(&open(&lab, "/ui/holds?user=ada&days=1").await, &["1001 holds on 1001 nodes match."]);
    assert_contains(&open(&lab, "/ui/holds?overdue=true").await, &["No hold matches."]);
    let question = "Release 1001 holds? 1000 nodes return to service, 1 stays out.";
    assert_contains(&open(&lab, "/ui/holds/release?user=ada&all=true").await, &[question]);
    let path = "/ui/holds/release?group=CHG-1";
    let preview = open(&lab, path).await;
    assert_contains(&preview, &[question, "fan 2"]);

    lab.node("late").await;
    let add = [("action", "add"), ("type", "operator_hold"), ("reason", "r"), ("reference", "CHG-1")];
    send(&lab, "/ui/nodes/late", &add).await.expect(303);
    let release = [("action", "release"), ("shown", field(&preview, "shown")), ("confirmed", "true")];
    let result = send(&lab, path, &release).await.expect(200);
    assert_contains(
        &result.body,
        &["Released 1001 holds. 1000 nodes returned to service. 1 node stayed out of service."],
    );
    assert_eq!(listed(&lab, "reference=CHG-1").await.len(), 1, "the late hold was never shown");
    // The page of the servers, which only a cluster has, lists the latest events.
    let _worker = FakeWorker::start(&lab.store).await;
    assert_contains(&open(&lab, "/ui/").await, &["<b>1001 nodes</b>: <bdi>Hold released (CHG-1).", "fan 2"]);
}

#[tokio::test]
async fn a_window_is_planned_moved_and_cancelled_on_the_page_of_its_node() {
    let lab = Lab::sqlite().await;
    lab.node("n1").await;
    let path = "/ui/nodes/n1";
    for (from, until, problem, kept) in [
        (
            "2099-01-02T22:00",
            "2099-01-02T21:00",
            "Check “Until”: the end must be later than the start.",
            "name=\"until\" value=\"2099-01-02T21:00\"",
        ),
        (
            "2099-01-02T22:00",
            "",
            "Check “Until”: a window needs an end.",
            "name=\"from\" value=\"2099-01-02T22:00\"",
        ),
        ("", "Sunday", "Check “Until”: this is not a time.", "name=\"until\" value=\"Sunday\""),
    ] {
        let refused = send(&lab, path, &window(from, until)).await.expect(400);
        let typed =
            ["value=\"row C &lt;power&gt;\"", "value=\"CHG-1\"", "value=\"scheduled_window\" selected"];
        assert_contains(&refused.body, &[&[problem, kept], &typed[..]].concat());
    }
    assert_redirect(
        &send(&lab, path, &window("2099-01-02T22:00+01:00", "2099-01-03T02:00")).await,
        "/ui/nodes/n1?done=add",
    );
    assert_contains(
        &open(&lab, path).await,
        &["n1 is in service.", ">2 Jan 2099 21:00<", ">3 Jan 2099 02:00<"],
    );
    send(&lab, path, &window("2099-03-01T00:00", "2099-03-02T00:00")).await.expect(303);

    let first = async || listed(&lab, "planned=true").await[0].clone();
    let amend = async |from: &str, until: &str| {
        let hold = first().await;
        let hold = ("hold", hold["uuid"].as_str().unwrap());
        send(&lab, path, &[("action", "amend"), hold, ("reason", "later"), ("from", from), ("until", until)])
            .await
    };
    for (from, until) in [("2099-01-02T23:00", "2099-01-03T03:00"), ("2099-02-01T22:00", "2099-02-02T02:00")]
    {
        assert_redirect(&amend(from, until).await, "/ui/nodes/n1?done=amend");
        assert_eq!(first().await["extra"]["from"], format!("{from}:00+00:00"));
        assert_eq!(listed(&lab, "planned=true").await.len(), 2);
    }
    let refused = amend("2099-03-01T10:00", "2099-03-01T11:00").await.expect(409);
    assert_contains(&refused.body, &["overlap another of your windows", "value=\"2099-03-01T10:00\""]);

    let hold = first().await;
    let cancel = [("action", "cancel"), ("hold", hold["uuid"].as_str().unwrap())];
    assert_redirect(&send(&lab, path, &cancel).await, "/ui/nodes/n1?done=cancel");
    assert_contains(&send(&lab, path, &cancel).await.expect(404).body, &["has ended in the meantime"]);
    assert_eq!(first().await["extra"]["from"], "2099-03-01T00:00:00+00:00");
}

#[tokio::test]
async fn a_window_on_several_nodes_is_planned_and_cancelled() {
    let lab = Lab::sqlite().await;
    lab.node("n1").await;
    lab.node("n2").await;
    let added =
        send(&lab, "/ui/holds/add?node=n1&node=n2", &window("2099-01-02T22:00", "2099-01-03T02:00")).await;
    assert_contains(&added.expect(200).body, &["<h1>2 nodes got the window.</h1>", "/ui/holds?planned=true"]);
    assert_contains(&open(&lab, "/ui/holds?planned=true").await, &["2 planned windows on 2 nodes."]);
    let path = "/ui/holds/release?planned=true&all=true";
    let preview = open(&lab, path).await;
    let result =
        send(&lab, path, &[("action", "cancel"), ("shown", field(&preview, "shown"))]).await.expect(200);
    assert_contains(&result.body, &["<h1>Cancelled 2 planned windows.</h1>"]);
    assert!(listed(&lab, "planned=true").await.is_empty());
}

#[tokio::test]
async fn a_legal_hold_shows_tenants_no_text_and_ends_with_a_note() {
    let cloud = Cloud::start().await;
    let (admin, tenant) = (cloud.persona("system-admin"), cloud.persona("owner-a-member"));
    cloud.node(&admin, "n1", Some(&project("owner-a-member")), None).await;
    let add =
        [("action", "add"), ("type", "legal_hold"), ("reason", "secret reason"), ("reference", "secret-7")];
    visit(&cloud, &admin, "/ui/nodes/n1", &add).await.expect(303);
    for path in ["/ui/holds", "/ui/nodes", "/ui/nodes/n1", "/ui/holds/release?all=true"] {
        let page = visit(&cloud, &tenant, path, &[]).await.expect(200).body;
        assert!(!page.contains("secret"), "{path}: {page}");
    }
    assert_contains(&visit(&cloud, &tenant, "/ui/holds", &[]).await.body, &["only operators see the reason"]);
    assert_contains(&visit(&cloud, &tenant, "/ui/holds?text=secret", &[]).await.body, &["No hold matches."]);

    let path = "/ui/holds/release?group=secret-7";
    let preview = visit(&cloud, &admin, path, &[]).await.expect(200).body;
    let release = |note| [("action", "release"), ("shown", field(&preview, "shown")), ("note", note)];
    let refused = visit(&cloud, &admin, path, &release("--")).await.expect(403);
    assert_contains(
        &refused.body,
        &[
            "Nothing was changed.",
            ">refused<",
            "A legal hold ends only with a note",
            "Who has lifted the legal hold",
            "value=\"--\"",
        ],
    );
    let result = visit(&cloud, &admin, path, &release("secret ruling")).await.expect(200);
    assert_contains(&result.body, &["Released 1 hold. 1 node returned to service."]);
    let history = visit(&cloud, &tenant, "/ui/nodes/n1", &[]).await.expect(200).body;
    assert!(!history.contains("secret"), "{history}");
}

#[tokio::test]
async fn the_hold_of_somebody_else_is_not_taken_for_ones_own() {
    let cloud = Cloud::start().await;
    let anna = cloud.persona("system-admin");
    let ben =
        cloud.issue_token(custom_token_body("system-admin", "ben", None, &["admin", "member", "reader"]));
    for name in ["n1", "n2"] {
        cloud.node(&anna, name, None, None).await;
    }
    let add = [("action", "add"), ("type", "operator_hold"), ("reason", "row C")];
    visit(&cloud, &anna, "/ui/nodes/n1", &add).await.expect(303);
    let refused = visit(&cloud, &ben, "/ui/holds/add?node=n1&node=n2", &add).await.expect(409);
    assert_contains(&refused.body, &["1 of 2 nodes got the hold. 1 refused."]);
}

#[tokio::test]
async fn a_second_technician_gets_a_lock_that_outlasts_the_first() {
    let cloud = Cloud::start().await;
    let worker = FakeWorker::start(&cloud.lab.store).await;
    worker.observe(&["s1", "s2", "s3"], &ObservedMember::Online(OnlineDetails::default())).await;
    worker.publish(&report(&[("s1", "Online"), ("s2", "Online"), ("s3", "Online")])).await;
    let anna = cloud.persona("system-admin");
    let ben =
        cloud.issue_token(custom_token_body("system-admin", "ben", None, &["admin", "member", "reader"]));
    cloud.lab.bind("s2", &cloud.node(&anna, "n2", None, None).await).await;
    let path = "/ui/servers/s2";
    let first = [("action", "start-work"), ("reason", "new disk")];
    worker.with_passes(&["s1", "s2", "s3"], visit(&cloud, &anna, path, &first)).await.expect(303);
    assert_contains(&visit(&cloud, &ben, path, &[]).await.body, &["Begin work on s2"]);
    let second = [("action", "start-work"), ("reason", "new fan"), ("despite", "true")];
    assert_contains(&visit(&cloud, &ben, path, &second[..2]).await.expect(409).body, &["name=\"despite\""]);
    visit(&cloud, &ben, path, &second).await.expect(303);
    assert_contains(&visit(&cloud, &anna, path, &[]).await.body, &["new disk", "new fan"]);
    let locks = cloud.call(&anna, "GET", "/v1/nodes/n2/maintenance", None).await.json();
    let first = locks["maintenance"][0]["uuid"].as_str().unwrap();
    visit(&cloud, &anna, path, &[("action", "end-work"), ("hold", first)]).await.expect(303);
    let page = visit(&cloud, &ben, path, &[]).await.body;
    assert!(page.contains("new fan") && !page.contains("new disk"), "{page}");
}

#[tokio::test]
async fn the_audit_page_finds_a_reference_and_suggests_an_action() {
    let lab = Lab::sqlite().await;
    lab.node("n1").await;
    lab.entry("n1", "hardware_failure", "fan 2").await;
    send(&lab, "/ui/nodes/n1", &window("2099-01-02T22:00", "2099-01-03T02:00")).await.expect(303);
    let page = open(&lab, "/ui/audit?reference=CHG-1").await;
    assert_contains(&page, &["Scheduled window planned (CHG-1): row C &lt;power&gt;.", ">2 Jan 2099 22:00<"]);
    assert!(!page.contains("fan 2"), "{page}");
    let refused = client::send(lab.address, "GET", "/ui/audit?action=planned&node=n1", &[], None).await;
    assert_contains(
        &refused.expect(400).body,
        &[
            "Did you mean maintenance.planned?",
            "name=\"action\" value=\"planned\"",
            "name=\"node\" value=\"n1\"",
        ],
    );
}

#[tokio::test]
async fn a_refused_hold_names_its_field_by_its_label_and_quotes_no_time() {
    let lab = Lab::sqlite().await;
    lab.node("n1").await;
    lab.node("n2").await;
    let with = |field| [&[field], &window("2099-01-02T22:00", "2099-01-03T02:00")[..]].concat();
    for path in ["/ui/nodes/n1", "/ui/holds/add?node=n1&node=n2"] {
        for (field, notice) in [
            (("until", "2099-01-02T21:00"), "“Until”: the end must be later than the start."),
            (
                ("from", "2025-01-02T22:00"),
                "“From, for a window”: the start has passed, so the node would leave",
            ),
            (("type", "operator_hold"), "“From, for a window”: only a scheduled window has a start."),
            (("reason", "   "), "“Reason”: enter a reason"),
            (("reference", "CHG\u{200b}1"), "“Reference”: the reference has an invisible character."),
        ] {
            let page = send(&lab, path, &with(field)).await.expect(400).body;
            assert_contains(&page, &[&format!("data-keep><p>Check {notice}")]);
            assert_eq!(page.matches("aria-invalid=\"true\" autofocus").count(), 1, "{page}");
        }
    }
    assert!(listed(&lab, "").await.is_empty() && listed(&lab, "planned=true").await.is_empty());

    send(&lab, "/ui/nodes/n1", &with(("reason", "row C"))).await.expect(303);
    let planned = listed(&lab, "planned=true").await;
    for (field, label) in [
        (("reason", " "), "“New reason”"),
        (("from", "2025-01-02T22:00"), "“New start”"),
        (("until", "2099-01-01T00:00"), "“New end”"),
    ] {
        let amend =
            [vec![("action", "amend"), ("hold", planned[0]["uuid"].as_str().unwrap())], with(field)].concat();
        assert_contains(&send(&lab, "/ui/nodes/n1", &amend).await.expect(400).body, &[label]);
    }
    assert_eq!(listed(&lab, "planned=true").await, planned);
    // The clock of the test began at that time.
    send(&lab, "/ui/nodes/n2", &with(("from", "2026-07-01T09:00"))).await.expect(303);
}
