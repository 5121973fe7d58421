//! Tests which requests are retried.

use apelora_client::api::NewMaintenanceEntry;
use apelora_client::{Client, ClientConfig, ClientError, RetryPolicy};
use apelora_lab::redfish::{AfterResponse, FullResponse, HttpReply};
use serde_json::json;

use crate::lab::{StubServer, config, expect_refusal, fault};

const LOCKED: &str = "Node n1 is locked by host c1, please retry after the current operation is completed.";

fn reply(whole: FullResponse) -> HttpReply {
    HttpReply::Full(whole)
}

fn hold() -> NewMaintenanceEntry {
    NewMaintenanceEntry { entry_type: "operator_hold".into(), ..NewMaintenanceEntry::default() }
}

#[tokio::test]
async fn a_locked_node_is_tried_again_until_it_is_free() {
    let server = StubServer::start([
        reply(fault(409, LOCKED)),
        reply(fault(409, LOCKED)),
        reply(FullResponse::empty(204)),
    ])
    .await;
    server.client().clear_maintenance("n1").await.unwrap();
    assert_eq!(server.requests().len(), 3);
}

#[tokio::test]
async fn tries_come_to_an_end() {
    let server = StubServer::start([reply(fault(409, LOCKED))]).await;
    let refusal = expect_refusal(server.client().clear_maintenance("n1").await);
    assert!(refusal.is_node_locked(), "{refusal}");
    assert_eq!(server.requests().len(), 5);

    let patient = ClientConfig {
        endpoint: Some(server.url()),
        retry: RetryPolicy { max_elapsed: std::time::Duration::ZERO, ..config().retry },
        ..config()
    };
    expect_refusal(Client::new(patient).unwrap().clear_maintenance("n1").await);
    assert!((6..=7).contains(&server.requests().len()), "no time, at most one more try");
}

#[tokio::test]
async fn a_duplicate_and_other_refusals_are_not_tried_again() {
    for (status, text) in [
        (409, "A maintenance entry of type operator_hold at owner scope already exists: 8d8d9a25"),
        (409, "A node with name n1 already exists."),
        (403, "no"),
        (400, "no"),
        (404, "no"),
        (500, "no"),
    ] {
        let server = StubServer::start([reply(fault(status, text))]).await;
        let refusal = expect_refusal(server.client().add_entry("n1", &hold()).await);
        assert_eq!((refusal.status, refusal.message.as_str()), (status, text));
        let advice = if status == 404 { " `apelora node list`" } else { "" };
        assert_eq!(refusal.to_string(), format!("{text}{advice} (HTTP {status}) (request req-8d8d9a25)"));
        assert_eq!(server.requests().len(), 1, "{status} {text}");
    }
}

#[tokio::test]
async fn an_unavailable_server_is_tried_again_where_it_did_nothing() {
    let busy = || fault(503, "busy").with_header("Retry-After", "0");
    let entries = || reply(FullResponse::json(200, &json!({"maintenance": []})));
    // Retried: the server says that it changed nothing.
    let server = StubServer::start([reply(busy()), reply(FullResponse::empty(204))]).await;
    server.client().clear_maintenance("n1").await.unwrap();
    // Retried: the request is a read.
    let server = StubServer::start([reply(fault(503, "away")), entries()]).await;
    assert!(server.client().entries("n1").await.unwrap().is_empty());
    // Not retried: the change may have been made.
    let server = StubServer::start([reply(fault(503, "The database did not confirm the change."))]).await;
    assert_eq!(expect_refusal(server.client().clear_maintenance("n1").await).status, 503);
    assert_eq!(server.requests().len(), 1);
    // Not retried: the server asks for a delay beyond the retry deadline.
    let server =
        StubServer::start([reply(fault(503, "later").with_header("Retry-After", "3600")), entries()]).await;
    assert_eq!(expect_refusal(server.client().entries("n1").await).status, 503);
    assert_eq!(server.requests().len(), 1);
}

#[tokio::test]
async fn a_change_without_an_answer_may_have_been_made_and_is_not_sent_twice() {
    let server = StubServer::start([HttpReply::Drop]).await;
    let outcome = server.client().add_entry("n1", &hold()).await;
    let Err(error @ ClientError::OutcomeUnknown { .. }) = outcome else { panic!("{outcome:?}") };
    assert!(error.to_string().contains("may have been made"), "{error}");
    assert_eq!(server.requests().len(), 1);
    let outcome = server.client().entries("n1").await;
    assert!(matches!(outcome, Err(ClientError::Unanswered { .. })), "{outcome:?}");

    let nobody = ClientConfig { endpoint: Some("https://127.0.0.1:1".into()), ..config() };
    let outcome = Client::new(nobody).unwrap().add_entry("n1", &hold()).await;
    assert!(matches!(outcome, Err(ClientError::Unreachable { .. })), "{outcome:?}");
}

#[tokio::test]
async fn only_a_write_without_a_clear_answer_has_an_unknown_outcome() {
    for (answer, is_unknown) in [
        (HttpReply::Drop, true),
        (reply(fault(500, "failed")), true),
        (reply(fault(502, "proxy")), true),
        (reply(fault(503, "not confirmed")), true),
        (reply(fault(504, "proxy").with_header("Retry-After", "0")), true),
        (reply(FullResponse::empty(201)), true),
        (reply(fault(503, "busy").with_header("Retry-After", "0")), false),
        (reply(fault(403, "no")), false),
    ] {
        let server = StubServer::start([answer]).await;
        let write = server.client().add_entry("n1", &hold()).await.unwrap_err();
        assert_eq!(write.is_outcome_unknown(), is_unknown, "{write}");
        let read = server.client().entries("n1").await.unwrap_err();
        assert!(!read.is_outcome_unknown(), "{read}");
    }
}

#[tokio::test]
async fn a_connection_is_used_again_and_replaced_when_it_was_closed() {
    let entries = || FullResponse::json(200, &json!({"maintenance": []}));
    let closing = |after| reply(FullResponse { after, ..entries() });
    let server = StubServer::start([
        closing(AfterResponse::KeepAlive),
        closing(AfterResponse::Close),
        closing(AfterResponse::CloseSilently),
        closing(AfterResponse::KeepAlive),
    ])
    .await;
    let client = server.client();
    for _ in 0..4 {
        client.entries("n1").await.unwrap();
    }
    let connections: Vec<_> = server.requests().iter().map(|request| request.connection).collect();
    assert_eq!(connections, [1, 1, 2, 3]);
}

#[tokio::test]
async fn a_repeated_release_is_confirmed_even_if_policy_forbids_the_list() {
    for (status, is_confirmed) in [(404, true), (503, false)] {
        let server = StubServer::start([reply(fault(403, "no")), reply(fault(status, "no entry"))]).await;
        assert_eq!(server.client().confirm_entries(Some("n1")).await.is_ok(), is_confirmed);
        assert_eq!(
            server.requests()[1].path,
            "/v1/nodes/n1/maintenance/00000000-0000-0000-0000-000000000000"
        );
    }
}
