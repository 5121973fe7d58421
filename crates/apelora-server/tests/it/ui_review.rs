//! Tests that a form acts once, only on what its page showed, and reports what it did.

use std::time::Duration;

use apelora_fencing::write::{ObservedMember, OnlineDetails};
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;

use crate::client;
use crate::cloud::{Cloud, custom_token_body, project};
use crate::fake_worker::{FakeWorker, report};
use crate::lab::Lab;
use crate::ui_changes::{assert_contains, assert_redirect, encoded, open, send};
use crate::ui_holds::{field, listed, visit, window};

const NODE: &str = "/ui/nodes/n1";

fn hold<'a>(entry_type: &'a str, reference: &'a str, reason: &'a str) -> Vec<(&'a str, &'a str)> {
    vec![("action", "add"), ("type", entry_type), ("reference", reference), ("reason", reason)]
}

/// Adds or amends a hold through the API, and returns its UUID.
async fn assert_hold(lab: &Lab, node: &str, entry_type: &str, reference: &str, reason: &str) -> String {
    let headers = [
        ("OpenStack-API-Version", "baremetal-maintenance 1.1"),
        ("X-OpenStack-Ironic-API-Version", "latest"),
        ("Content-Type", "application/json"),
    ];
    let body = json!({"type": entry_type, "reference": reference, "reason": reason}).to_string();
    let path = format!("/v1/nodes/{node}/maintenance");
    let answer = client::send(lab.address, "POST", &path, &headers, Some(body.as_bytes())).await;
    answer.json()["uuid"].as_str().expect(&answer.body).to_owned()
}

async fn reasons(lab: &Lab, query: &str) -> Vec<Value> {
    listed(lab, query).await.iter().map(|entry| entry["reason"].clone()).collect()
}

/// Starts a server with the nodes `n1` to `n{number}`. Each has a hold under CHG-1 if they `are_held`.
async fn lab_with_nodes(number: usize, are_held: bool) -> Lab {
    let lab = Lab::sqlite().await;
    for name in (1..=number).map(|i| format!("n{i}")) {
        lab.node(&name).await;
        if are_held {
            assert_hold(&lab, &name, "operator_hold", "CHG-1", "row C").await;
        }
    }
    lab
}

/// Returns the fields that the form of a release preview sends.
fn release_form(preview: &str) -> [(&str, &str); 3] {
    [("action", "release"), ("shown", field(preview, "shown")), ("page-id", field(preview, "page-id"))]
}

/// Asserts the result in the row of `node` in a report.
#[track_caller]
fn assert_reported(page: &str, node: &str, result: &str) {
    let report = page.split_once("id=\"report\"").expect(page).1;
    let row = report.split("<tr>").find(|row| row.contains(&format!(">{node}<"))).expect(report);
    assert_contains(row, &[&format!(">{result}</span>")]);
}

/// Makes the database fail when the maintenance flag of `node` is written.
async fn fail_writes(lab: &Lab, node: &str) {
    lab.sql(&format!(
        "CREATE TRIGGER failure BEFORE UPDATE OF maintenance ON nodes WHEN OLD.name = '{node}' \
         BEGIN SELECT RAISE(ABORT, 'failure'); END"
    ))
    .await;
}

#[tokio::test]
async fn an_operators_hold_outlasts_a_plain_unset_and_is_never_amended() {
    let lab = lab_with_nodes(2, false).await;
    send(&lab, NODE, &hold("operator_hold", "", "first")).await.expect(303);
    send(&lab, "/ui/holds/add?node=n2", &hold("hardware_failure", " ", "fan")).await.expect(200);
    for node in ["n1", "n2"] {
        lab.call_at("1.1", "DELETE", &format!("/v1/nodes/{node}/maintenance"), None).await;
        lab.call("DELETE", &format!("/v1/nodes/{node}/maintenance"), None).await.expect(403);
    }
    let version = field(&open(&lab, NODE).await, "version").to_owned();
    for (path, reference) in [(NODE, ""), (NODE, "manual"), ("/ui/holds/add?node=n1", "")] {
        let second = [hold("operator_hold", reference, "second"), vec![("replace", &*version)]].concat();
        let refused = send(&lab, path, &second).await.expect(409).body;
        assert!(refused.contains("already exists") && !refused.contains("name=\"replace\""), "{refused}");
    }
    assert_eq!(reasons(&lab, "reference=manual").await, ["first", "fan"]);
    let holds = open(&lab, "/ui/holds").await;
    assert!(!holds.contains("name=\"group\""), "{holds}");

    send(&lab, NODE, &hold("power_lock", "", "lock")).await.expect(303);
    assert_eq!(listed(&lab, "type=power_lock").await[0]["reference"], "");
    send(&lab, NODE, &hold("legal_hold", "", "case")).await.expect(400);
}

#[tokio::test]
async fn a_tenants_hold_gets_no_reference() {
    let cloud = Cloud::start().await;
    let (admin, tenant) = (cloud.persona("system-admin"), cloud.persona("owner-a-member"));
    cloud.node(&admin, "n1", Some(&project("owner-a-member")), None).await;
    visit(&cloud, &tenant, NODE, &hold("operator_hold", "", "mine")).await.expect(303);
    cloud.call(&tenant, "DELETE", "/v1/nodes/n1/maintenance", None).await.expect(204);
    let form = visit(&cloud, &cloud.persona("owner-a-reader"), "/ui/holds/add?node=n1", &[]).await.body;
    assert!(form.contains("You may not add a hold to n1.") && !form.contains("value=\"add\""), "{form}");
}

#[tokio::test]
async fn a_release_leaves_holds_that_were_added_or_amended_since_the_preview() {
    let lab = lab_with_nodes(3, true).await;
    let path = "/ui/holds/release?group=CHG-1";
    let preview = open(&lab, path).await;
    assert_hold(&lab, "n1", "hardware_failure", "CHG-1", "broken").await;
    assert_hold(&lab, "n2", "operator_hold", "CHG-1", "until Friday").await;
    let gone = listed(&lab, "text=n3").await[0]["uuid"].as_str().unwrap().to_owned();
    lab.call("DELETE", &format!("/v1/nodes/n3/maintenance/{gone}"), None).await.expect(204);
    lab.call("DELETE", "/v1/nodes/n3", None).await.expect(204);

    let result = send(&lab, path, &release_form(&preview)).await.expect(409).body;
    assert_contains(
        &result,
        &["Released 1 of 3 holds. 2 refused. 1 node stayed out of service.", "until Friday"],
    );
    assert_reported(&result, "n2", "refused");
    assert_reported(&result, "n3", "refused");
    assert_eq!(reasons(&lab, "").await, ["until Friday", "broken"]);
    // The URL alone chooses nothing.
    let unseen =
        format!("/ui/holds/release?all=true&hold={}", listed(&lab, "").await[0]["uuid"].as_str().unwrap());
    send(&lab, &unseen, &[("action", "release")]).await.expect(400);
    assert_eq!(listed(&lab, "").await.len(), 2);
}

#[tokio::test]
async fn the_forms_of_a_node_refuse_a_hold_that_was_amended() {
    let lab = lab_with_nodes(1, true).await;
    let page = open(&lab, NODE).await;
    let uuid = assert_hold(&lab, "n1", "operator_hold", "CHG-1", "until Friday").await;
    let form =
        |action, version| [("action", action), ("hold", &*uuid), ("version", version), ("reason", "x")];
    for action in ["release", "amend"] {
        let refused = send(&lab, NODE, &form(action, field(&page, "version"))).await.expect(409);
        assert_contains(&refused.body, &["The hold has changed since you opened the form", "until Friday"]);
    }
    assert_eq!(reasons(&lab, "").await, ["until Friday"]);
    let page = open(&lab, NODE).await;
    send(&lab, NODE, &form("release", field(&page, "version"))).await.expect(303);
    assert_contains(
        &open(&lab, NODE).await,
        &["Hold released (CHG-1): until Friday.", "Hold added (CHG-1): row C."],
    );
}

#[tokio::test]
async fn the_forms_of_a_server_neither_replace_a_lock_nor_act_on_another_state() {
    let lab = Lab::sqlite().await;
    let worker = FakeWorker::start(&lab.store).await;
    worker.observe(&["s1", "s2", "s3"], &ObservedMember::Online(OnlineDetails::default())).await;
    worker.publish(&report(&[("s1", "Online"), ("s2", "Online"), ("s3", "Online")])).await;
    lab.bind("s2", &lab.node("n1").await).await;
    let path = "/ui/servers/s2";
    let begin = [("action", "start-work"), ("reason", "new disk")];
    worker.with_passes(&["s1", "s2", "s3"], send(&lab, path, &begin)).await.expect(303);
    let refused = send(&lab, path, &[("action", "start-work"), ("reason", "new fan")]).await.expect(409);
    assert_contains(&refused.body, &["s2 is locked by you already"]);
    assert_eq!(reasons(&lab, "").await, ["new disk"]);

    let page = open(&lab, path).await;
    let amended = json!({"type": "power_lock", "reason": "and a new fan"});
    lab.call("POST", "/v1/nodes/n1/maintenance", Some(amended)).await.expect(200);
    let end = [("action", "end-work"), ("hold", field(&page, "hold")), ("version", field(&page, "version"))];
    assert_contains(&send(&lab, path, &end).await.expect(409).body, &["The power lock has changed"]);
    for action in ["end-boot", "dismiss"] {
        let earlier_boot = [("action", action), ("reason", "I looked"), ("version", "0")];
        let refused = send(&lab, path, &earlier_boot).await.expect(409);
        assert_contains(&refused.body, &["The state of the server has changed"]);
    }
}

#[tokio::test]
async fn a_target_that_was_replaced_is_not_removed() {
    let (lab, path) = (Lab::sqlite().await, "/ui/settings");
    let add = |kind| {
        [("action", "add-target"), ("kind", kind), ("name", "chat"), ("address", "https://127.0.0.1:9/hook")]
    };
    send(&lab, path, &add("slack")).await.expect(303);
    let page = open(&lab, path).await;
    let remove = [("action", "remove-target"), ("target", "chat"), ("version", field(&page, "version"))];
    send(&lab, path, &remove).await.expect(303);
    send(&lab, path, &add("discord")).await.expect(303);
    assert_contains(&send(&lab, path, &remove).await.expect(409).body, &["The target has changed"]);
}

#[tokio::test]
async fn a_form_that_is_sent_twice_acts_once_and_has_one_result() {
    let lab = lab_with_nodes(20, true).await;
    let path = "/ui/holds/release?group=CHG-1";
    let preview = open(&lab, path).await;
    let release = release_form(&preview);
    let (first, second) = tokio::join!(send(&lab, path, &release), send(&lab, path, &release));
    for answer in [first, second, send(&lab, path, &release).await] {
        assert_contains(
            &answer.expect(200).body,
            &["<h1>Released 20 holds. 20 nodes returned to service.</h1>"],
        );
    }

    let page = open(&lab, NODE).await;
    let add = [hold("operator_hold", "", "fan"), vec![("page-id", field(&page, "page-id"))]].concat();
    let (first, second) = tokio::join!(send(&lab, NODE, &add), send(&lab, NODE, &add));
    assert_redirect(&first, "/ui/nodes/n1?done=add");
    assert_redirect(&second, "/ui/nodes/n1?done=add");
    let page = open(&lab, NODE).await;
    let release =
        [("action", "release"), ("hold", field(&page, "hold")), ("page-id", field(&page, "page-id"))];
    for _ in 0..2 {
        assert_redirect(&send(&lab, NODE, &release).await, "/ui/nodes/n1?done=release");
    }
    // The same input on a new page is a new request.
    let again = [hold("operator_hold", "", "fan"), vec![("page-id", field(&page, "page-id"))]].concat();
    send(&lab, NODE, &again).await.expect(303);
    assert_eq!(reasons(&lab, "").await, ["fan"]);

    let page = open(&lab, "/ui/settings").await;
    let target = [
        ("action", "add-target"),
        ("kind", "slack"),
        ("address", "https://127.0.0.1:9/hook"),
        ("page-id", field(&page, "page-id")),
    ];
    for _ in 0..2 {
        assert_redirect(&send(&lab, "/ui/settings", &target).await, "/ui/settings?done=add-target");
    }
}

#[tokio::test]
async fn a_change_is_completed_and_reported_after_its_client_has_disconnected() {
    let lab = lab_with_nodes(30, true).await;
    let path = "/ui/holds/release?group=CHG-1";
    let preview = open(&lab, path).await;
    let body = encoded(&release_form(&preview));
    let head = format!("POST {path} HTTP/1.1\r\nHost: {}\r\nSec-Fetch-Site: same-origin", lab.address);
    let mut stream = TcpStream::connect(lab.address).await.unwrap();
    stream
        .write_all(format!("{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len()).as_bytes())
        .await
        .unwrap();
    let wait_for_at_most = async |holds: usize| {
        let poll = async { while listed(&lab, "").await.len() > holds {} };
        tokio::time::timeout(Duration::from_secs(60), poll).await.unwrap();
    };
    wait_for_at_most(29).await;
    drop(stream);
    wait_for_at_most(0).await;
    assert_contains(
        &send(&lab, path, &release_form(&preview)).await.expect(200).body,
        &["Released 30 holds."],
    );
}

#[tokio::test]
async fn add_asks_before_it_replaces_a_hold_a_lock_or_a_window() {
    let second_window = [
        &window("2099-01-03T01:00", "2099-01-03T05:00")[..2],
        &[("reason", "second")],
        &window("2099-01-03T01:00", "2099-01-03T05:00")[3..],
    ]
    .concat();
    let without_reference = |form: &[(&'static str, &'static str)]| [&form[..3], &form[4..]].concat();
    for (first, second, query) in [
        (
            without_reference(&window("2099-01-02T22:00", "2099-01-03T04:00")),
            without_reference(&second_window),
            "planned=true",
        ),
        (hold("operator_hold", "CHG-8", "first"), hold("operator_hold", "CHG-8", "second"), ""),
        (hold("power_lock", "", "first"), hold("power_lock", "", "second"), ""),
        (window("2099-01-02T22:00", "2099-01-03T04:00").to_vec(), second_window.clone(), "planned=true"),
        (window("", "2099-01-03T04:00").to_vec(), [&second_window[..4], &second_window[5..]].concat(), ""),
    ] {
        for path in [NODE, "/ui/holds/add?node=n1"] {
            let lab = lab_with_nodes(1, false).await;
            send(&lab, NODE, &first).await.expect(303);
            let before = listed(&lab, query).await;
            let question = send(&lab, path, &second).await.expect(409).body;
            let with_tick = |version| [&second[..], &[("replace", version)]].concat();
            send(&lab, path, &with_tick("of-another-version")).await.expect(409);
            assert_eq!(listed(&lab, query).await, before);
            let answer = send(&lab, path, &with_tick(field(&question, "replace"))).await;
            assert!(answer.status < 400, "{}", answer.body);
            assert_eq!(reasons(&lab, query).await, ["second"]);
        }
    }
}

#[tokio::test]
async fn another_users_hold_ends_only_with_a_confirmation() {
    let cloud = Cloud::start().await;
    let anna = cloud.persona("system-admin");
    let ben =
        cloud.issue_token(custom_token_body("system-admin", "ben", None, &["admin", "member", "reader"]));
    cloud.node(&anna, "n1", None, None).await;
    let planned = window("2099-01-02T22:00", "2099-01-03T04:00").to_vec();
    for (add, action, list) in [
        (hold("operator_hold", "", "row C"), "release", "/ui/holds/release?all=true"),
        (planned, "cancel", "/ui/holds/release?all=true&planned=true"),
    ] {
        for (path, name, status) in [(NODE, "hold", 303), (list, "shown", 200)] {
            visit(&cloud, &anna, NODE, &add).await.expect(303);
            assert_contains(
                &visit(&cloud, &ben, NODE, &add).await.expect(409).body,
                &["already exists on the node. For a hold of your own, enter another reference."],
            );
            assert!(!visit(&cloud, &anna, path, &[]).await.body.contains("name=\"confirmed\""));
            let page = visit(&cloud, &ben, path, &[]).await.body;
            assert_contains(&page, &["name=\"confirmed\" value=\"true\" required"]);
            let form = [("action", action), (name, field(&page, name)), ("confirmed", "true")];
            assert_contains(&visit(&cloud, &ben, path, &form[..2]).await.expect(409).body, &["tick the box"]);
            visit(&cloud, &ben, path, &form).await.expect(status);
        }
    }
}

#[tokio::test]
async fn a_hold_for_many_nodes_is_reported_node_by_node() {
    let lab = lab_with_nodes(5, false).await;
    let page = open(&lab, "/ui/holds/add?node=n1&node=n2&node=n3&node=n4&node=n5&node=typo").await;
    assert_contains(&page, &["Take 5 nodes out of service?", "Not found: <b><bdi>typo"]);
    let url =
        page.split_once("method=\"post\" action=\"").and_then(|(_, rest)| rest.split_once('"')).unwrap().0;
    let url = url.replace("&amp;", "&");
    let names: Vec<_> = url.split(['?', '&']).skip(1).map(|pair| pair.replace("node=", "name-")).collect();
    let mut form = hold("operator_hold", "", "row C");
    form.extend(names.iter().map(|name| (name.as_str(), field(&page, name))));
    lab.call("DELETE", "/v1/nodes/n2", None).await.expect(204);
    assert_hold(&lab, "n3", "operator_hold", "manual", "other work").await;
    fail_writes(&lab, "n4").await;

    let result = send(&lab, &url, &form).await.expect(404).body;
    assert_contains(
        &result,
        &["1 of 5 nodes got the hold. 2 refused, 1 unknown, 1 not tried.", "n3, n4 and n5"],
    );
    for (node, outcome) in
        [("n1", "changed"), ("n2", "refused"), ("n3", "refused"), ("n4", "unknown"), ("n5", "not tried")]
    {
        assert_reported(&result, node, outcome);
    }
}

#[tokio::test]
async fn a_release_that_fails_midway_is_reported_node_by_node() {
    let lab = lab_with_nodes(3, true).await;
    let path = "/ui/holds/release?all=true";
    let preview = open(&lab, path).await;
    fail_writes(&lab, "n2").await;
    let result = send(&lab, path, &release_form(&preview)).await.expect(500).body;
    assert_contains(
        &result,
        &["Released 1 of 3 holds. 1 unknown, 1 not tried. 1 node returned to service.", ">n1</a>"],
    );
    assert_reported(&result, "n2", "unknown");
    assert_reported(&result, "n3", "not tried");
}

#[tokio::test]
async fn a_mistyped_node_can_be_corrected() {
    let lab = Lab::sqlite().await;
    for (query, typed) in
        [("n9", "n9"), ("no+such%3Cnode", "no such&lt;node"), ("detail", "detail"), ("a/b", "a/b")]
    {
        let page = client::send(lab.address, "GET", &format!("/ui/holds/add?node={query}"), &[], None).await;
        assert_contains(
            &page.expect(404).body,
            &["There is no such node.", &format!("name=\"node\" value=\"{typed}\"")],
        );
    }
}
