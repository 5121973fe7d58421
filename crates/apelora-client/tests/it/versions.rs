//! Tests the negotiation of API versions.

use apelora_client::ReleaseOptions;
use apelora_client::api::{EntryFilter, NewMaintenanceEntry};
use apelora_client::{AuditCursor, AuditSearch, ClientError, Version};
use apelora_lab::redfish::{FullResponse, HttpReply};
use apelora_server::Microversion;
use serde_json::json;

use crate::lab::{StubServer, TestServer, discovery, expect_refusal, fault, node};

#[tokio::test]
async fn an_older_server_is_spoken_to_at_its_version() {
    let server = TestServer::start_with(|config, _| {
        config.max_microversion = Microversion::new(115);
        config.typed_maintenance = false;
    })
    .await;
    let client = server.client();
    node(&client, "n1").await;
    client.set_maintenance("n1", Some("old way")).await.unwrap();
    assert_eq!(client.node("n1").await.unwrap().text("maintenance_reason"), Some("old way"));
    for outcome in [
        client.entries("n1").await.map(drop),
        client
            .add_entry(
                "n1",
                &NewMaintenanceEntry { entry_type: "operator_hold".into(), ..NewMaintenanceEntry::default() },
            )
            .await
            .map(drop),
        client.remove_entry("n1", "8d8d9a25-c1d0-4d4c-93a6-2a4a7e2bf7d8", ReleaseOptions::default()).await,
    ] {
        let Err(error @ ClientError::Version { needed, server_max, .. }) = outcome else {
            panic!("{outcome:?}")
        };
        assert_eq!((needed, server_max), (Version::TYPED_MAINTENANCE, Version::new(115)));
        let text = error.to_string();
        assert!(text.contains("needs version 1.116") && text.contains("has 1.115 at most"), "{text}");
    }
    client.clear_maintenance("n1").await.unwrap();

    // The result is the same if this is the client's first request.
    let outcome = server.client().entries("n1").await;
    assert!(matches!(outcome, Err(ClientError::Version { .. })), "{outcome:?}");
}

#[tokio::test]
async fn beside_an_ironic_entries_are_requested_by_their_own_version() {
    let server = TestServer::start_with(|config, _| config.max_microversion = Microversion::new(115)).await;
    let client = server.client();
    // This lowers the client's version.
    node(&client, "n1").await;
    let new = NewMaintenanceEntry { entry_type: "operator_hold".into(), ..NewMaintenanceEntry::default() };
    let entry = client.add_entry("n1", &new).await.unwrap();
    // This also works as a new client's first request.
    assert_eq!(server.client().entries("n1").await.unwrap()[0].uuid, entry.uuid);
    client.remove_entry("n1", &entry.uuid, ReleaseOptions::default()).await.unwrap();
    assert_eq!(client.entries("n1").await.unwrap(), []);
}

#[tokio::test]
async fn a_refusal_that_lowers_nothing_is_told() {
    let range = |low: &str, high: &str| {
        let whole = fault(406, "no such version")
            .with_header("X-OpenStack-Ironic-API-Minimum-Version", low)
            .with_header("X-OpenStack-Ironic-API-Maximum-Version", high);
        HttpReply::Full(whole)
    };
    let same = StubServer::start([range("1.1", "1.116")]).await;
    assert_eq!(expect_refusal(same.client().node("n1").await).status, 406);
    assert_eq!(same.requests().len(), 1);
    let newer = StubServer::start([range("1.200", "1.300")]).await;
    let outcome = newer.client().node("n1").await;
    assert!(
        matches!(&outcome, Err(ClientError::ServerTooNew { lowest }) if *lowest == Version::new(200)),
        "{outcome:?}"
    );
    let older = StubServer::start([range("1.1", "1.30"), HttpReply::Full(fault(404, "none"))]).await;
    assert_eq!(expect_refusal(older.client().node("n1").await).status, 404);
    let asked: Vec<_> = older
        .requests()
        .iter()
        .map(|s| s.header("x-openstack-ironic-api-version").unwrap().to_owned())
        .collect();
    assert_eq!(asked, ["1.116", "1.30"]);
}

fn no_entries() -> HttpReply {
    HttpReply::Full(FullResponse::json(200, &json!({"maintenance": []})))
}

#[tokio::test]
async fn entries_are_requested_with_typed_version_1_1() {
    let server = StubServer::offering(Some("1.10"), [no_entries()]).await;
    let client = server.client();
    client.entries("n1").await.unwrap();
    client.entries_of_all_nodes(&EntryFilter::default()).await.unwrap();
    let requests = server.requests();
    let sent: Vec<_> = requests.iter().map(|request| request.header("openstack-api-version")).collect();
    assert_eq!(sent, [Some("baremetal-maintenance 1.1"); 2]);
}

#[tokio::test]
async fn a_failed_discovery_is_not_taken_for_an_old_server() {
    let server =
        StubServer::offering(None, [HttpReply::Full(fault(502, "away")), discovery("1.1"), no_entries()])
            .await;
    let client = server.client();
    assert_eq!(expect_refusal(client.planned_windows("n1").await).status, 502);
    for _ in 0..2 {
        assert_eq!(client.planned_windows("n1").await.unwrap(), []);
    }
    assert_eq!(server.requests().iter().filter(|request| request.path == "/apelora/v1").count(), 2);
}

#[tokio::test]
async fn the_audit_trail_at_the_address_of_ironic_points_to_the_port_of_apelora() {
    let server = StubServer::start([HttpReply::Full(fault(404, "Not Found"))]).await;
    let error =
        server.client().audit(&AuditSearch::default(), &AuditCursor::default(), None).await.unwrap_err();
    assert!(error.to_string().contains("--endpoint http://127.0.0.1:6386"), "{error}");
}
