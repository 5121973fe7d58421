//! Tests the client against the answers of released servers, from tests/released.

use std::path::Path;

use apelora_client::api::{EntryFilter, NewMaintenanceEntry};
use apelora_client::{AuditCursor, AuditSearch, ClientError};
use apelora_lab::redfish::{FullResponse, HttpReply};
use serde_json::{Value, json};

use crate::lab::{StubServer, expect_refusal, fault};

/// Restores the lists of guards and of settings, which the recordings keep as objects.
fn restore_lists(value: &mut Value) {
    let is_item = |(key, item): (&String, &Value)| item["guard"] == *key || item["name"] == *key;
    match value {
        Value::Object(map) if !map.is_empty() && map.iter().all(is_item) => {
            *value = map.values().cloned().collect();
        }
        Value::Object(map) => map.values_mut().for_each(restore_lists),
        Value::Array(items) => items.iter_mut().for_each(restore_lists),
        _ => {}
    }
}

/// Starts a server that always gives the answer of `release` to `request`.
async fn replaying(release: &str, request: &str) -> StubServer {
    let released = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/released");
    let lines = std::fs::read_to_string(released.join(release).join("answers.jsonl")).unwrap();
    let mut lines = lines.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let mut answer = lines.find(|line| line["request"] == request).unwrap()["answer"].take();
    restore_lists(&mut answer);
    let status = answer["status"].as_u64().unwrap().try_into().unwrap();
    StubServer::offering(Some("1.0"), [HttpReply::Full(FullResponse::json(status, &answer["json"]))]).await
}

#[track_caller]
fn assert_says_older(outcome: Result<(), ClientError>) {
    let text = outcome.unwrap_err().to_string();
    assert!(text.contains("older than this command") && text.contains("upgrade"), "{text}");
}

#[tokio::test]
async fn an_old_answer_is_read_or_called_old() {
    for release in ["f7d42e4b", "9cdbbd52", "fe4947ef", "404ce241", "2c5cbf53"] {
        let server = async |path: &str| replaying(release, &format!("GET /apelora/v1/{path}")).await;
        let mut outcomes = vec![server("members").await.client().members().await.map(drop)];
        for member in ["s1", "s3", "s4"] {
            outcomes.push(server(&format!("members/{member}")).await.client().member(member).await.map(drop));
            let explaining = server(&format!("members/{member}/explain")).await;
            outcomes.push(explaining.client().explain(member).await.map(drop));
        }
        for outcome in outcomes {
            match release {
                "f7d42e4b" => assert_says_older(outcome),
                _ => outcome.unwrap(),
            }
        }
        server("settings").await.client().settings().await.unwrap();
        let trail = server("audit").await;
        trail.client().audit(&AuditSearch::default(), &AuditCursor::default(), None).await.unwrap();
        server("maintenance").await.client().entries_of_all_nodes(&EntryFilter::default()).await.unwrap();
        let trusting = replaying(release, "POST /apelora/v1/members/s2/trust").await;
        trusting.client().trust("s2", "checked").await.unwrap();
        // A missing member is not a missing route.
        assert_eq!(expect_refusal(server("members/nope").await.client().member("nope").await).status, 404);
    }
}

#[tokio::test]
async fn a_route_that_the_server_lacks_is_no_bare_404() {
    let inner = json!({"code": 404, "title": "Not Found", "description": ""});
    let no_route = FullResponse::json(404, &json!({"error_message": inner.to_string()}));
    let server = StubServer::start([HttpReply::Full(no_route)]).await;
    let client = server.client();
    assert_says_older(client.status().await.map(drop));
    assert_says_older(client.instances().await.map(drop));
    assert_says_older(client.end_boot("s1", "hung").await.map(drop));
    assert_says_older(client.dismiss("s1", "it was rebooted").await.map(drop));
    assert_says_older(client.take_shutdown_lock("s1").await.map(drop));
    assert_says_older(client.record_world("1").await.map(drop));
    assert_says_older(client.targets().await.map(drop));
    assert_says_older(client.remove_target("chat").await.map(drop));
    assert_says_older(client.test_target("chat").await.map(drop));
}

#[tokio::test]
async fn an_argument_that_the_server_lacks_is_blamed_on_its_age() {
    let refusals = [
        "Unexpected field in the body: although_it_reads_on; it has member, incarnation, reason",
        "Unexpected arguments: note",
        "Unknown maintenance type 'power_lock'. Known types are: operator_hold",
    ];
    let server = StubServer::start(refusals.map(|text| HttpReply::Full(fault(400, text)))).await;
    let client = server.client();
    assert_says_older(client.confirm_off("s1", 1, "unplugged", false).await.map(drop));
    assert_says_older(client.remove_entry("n1", "e1", Some("agreed")).await);
    let lock = NewMaintenanceEntry { entry_type: "power_lock".into(), ..NewMaintenanceEntry::default() };
    assert_says_older(client.add_entry("n1", &lock).await.map(drop));
}

#[tokio::test]
async fn a_change_with_an_old_answer_is_reported_as_made() {
    let server =
        StubServer::start([HttpReply::Full(FullResponse::json(200, &json!({"member": "s1"})))]).await;
    let error = server.client().trust("s1", "checked").await.unwrap_err();
    assert!(error.to_string().contains("the change was made"), "{error}");
}
