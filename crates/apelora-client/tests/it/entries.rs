//! Tests the client's methods for maintenance entries.

use apelora_client::ClientError;
use apelora_client::ReleaseOptions;
use apelora_client::api::{EntryFilter, NewMaintenanceEntry};
use apelora_lab::redfish::{FullResponse, HttpReply};
use apelora_maintenance::Scope;
use serde_json::{Value, json};

use crate::lab::{StubServer, TestServer, expect_refusal, fault, node};

/// JSON with a fraction and an integer that does not fit in 64 bits.
const NUMBERS: &str = r#"{"load":1.5,"big":12345678901234567890123}"#;

fn new(entry_type: &str, reason: Option<&str>) -> NewMaintenanceEntry {
    NewMaintenanceEntry {
        entry_type: entry_type.into(),
        reason: reason.map(str::to_owned),
        ..NewMaintenanceEntry::default()
    }
}

#[tokio::test]
async fn entries_come_and_go_one_at_a_time() {
    let server = TestServer::start().await;
    let client = server.client();
    node(&client, "n1").await;
    assert!(client.entries("n1").await.unwrap().is_empty());

    let disk = NewMaintenanceEntry {
        extra: serde_json::from_str(NUMBERS).unwrap(),
        ..new("hardware_failure", Some("Disk 3 has bad sectors"))
    };
    let disk = client.add_entry("n1", &disk).await.unwrap();
    let row = client.add_entry("n1", &new("operator_hold", None)).await.unwrap();
    assert_eq!((&disk.scope, disk.asserted_by.as_deref()), (&Scope::System, Some("noauth")));
    assert_eq!((disk.asserted_by_project.as_deref(), row.reason.as_deref()), (Some(""), None));
    assert_eq!(Value::from(disk.extra.clone()).to_string(), NUMBERS);
    assert_eq!(client.entries("n1").await.unwrap(), [disk.clone(), row.clone()]);

    client.remove_entry("n1", &row.uuid, ReleaseOptions::default()).await.unwrap();
    assert_eq!(client.entries("n1").await.unwrap(), [disk]);
    let gone = expect_refusal(client.remove_entry("n1", &row.uuid, ReleaseOptions::default()).await);
    assert_eq!(gone.status, 404);
    // Asserting one's own power lock again updates the existing entry.
    let lock = client.add_entry("n1", &new("power_lock", Some("new disk"))).await.unwrap();
    let until = serde_json::from_str(r#"{"until": "2026-12-01T16:00:00Z"}"#).unwrap();
    let longer = client
        .add_entry("n1", &NewMaintenanceEntry { extra: until, ..new("power_lock", None) })
        .await
        .unwrap();
    assert_eq!((&longer.uuid, longer.reason.as_deref()), (&lock.uuid, Some("new disk")));
    let note = "both doors & the lid are closed: 100 % sure";
    client
        .remove_entry("n1", &lock.uuid, ReleaseOptions { note: Some(note), switch_off: false })
        .await
        .unwrap();
    let history = client.history("n1").await.unwrap();
    let told = history.last().unwrap().event.clone().unwrap();
    assert!(told.contains(note), "{told}");
    client.clear_maintenance("n1").await.unwrap();
    assert!(!client.node("n1").await.unwrap().maintenance());
}

#[tokio::test]
async fn the_servers_refusals_are_told_in_its_words() {
    let server = TestServer::start().await;
    let client = server.client();
    node(&client, "n1").await;
    let first = client.add_entry("n1", &new("operator_hold", None)).await.unwrap();
    let again = expect_refusal(client.add_entry("n1", &new("operator_hold", None)).await);
    assert!(again.status == 409 && again.message.contains(&first.uuid), "{again}");
    for reserved in ["legacy", "fault", "no_such_type"] {
        let refusal = expect_refusal(client.add_entry("n1", &new(reserved, None)).await);
        assert!(refusal.status == 400 && refusal.message.contains(reserved), "{refusal}");
    }
    assert_eq!(expect_refusal(client.entries("n2").await).status, 404);
    assert!(matches!(client.entries("").await, Err(ClientError::Input(_))));
    assert!(matches!(
        client.remove_entry("n1", "..", ReleaseOptions::default()).await,
        Err(ClientError::Input(_))
    ));
    assert_eq!(client.entries("n1").await.unwrap(), [first], "nothing else was done");
}

fn stale() -> EntryFilter {
    EntryFilter { stale: true, ..EntryFilter::default() }
}

/// Builds an item of the response that lists the entries of all nodes.
fn entry_with_node(number: usize, stale: bool) -> Value {
    json!({
        "node": {"uuid": format!("node-{number}"), "name": null, "owner": "p1", "lessee": null},
        "entry": {
            "uuid": format!("entry-{number}"), "type": "operator_hold", "reason": "r", "scope": "lessee",
            "asserted_by": null, "asserted_by_project": null, "asserted_at": "2026-06-10T10:30:00+00:00",
            "extra": serde_json::from_str::<Value>(NUMBERS).unwrap(), "links": []
        },
        "stale": stale, "releasable": stale,
    })
}

#[tokio::test]
async fn the_entries_of_all_nodes_come_page_by_page() {
    let first: Vec<_> = (0..1_000).map(|number| entry_with_node(number, true)).collect();
    let pages = [
        json!({"maintenance": first, "next": "https://elsewhere.example.org/never-followed"}),
        json!({"maintenance": [entry_with_node(1_000, false)]}),
    ];
    let server = StubServer::start(pages.map(|page| HttpReply::Full(FullResponse::json(200, &page)))).await;
    let entries = server.client().entries_of_all_nodes(&stale()).await.unwrap();
    assert_eq!(entries.len(), 1_001);
    assert!(entries[0].stale && !entries[1_000].stale);
    assert_eq!(
        (entries[0].entry.asserted_by.as_deref(), entries[0].node.owner.as_deref()),
        (None, Some("p1"))
    );
    assert_eq!(serde_json::to_value(&entries[5]).unwrap(), entry_with_node(5, true));
    let asked: Vec<_> = server.requests().into_iter().map(|request| request.path).collect();
    assert_eq!(
        asked,
        [
            "/apelora/v1/maintenance?stale=true&limit=1000",
            "/apelora/v1/maintenance?stale=true&limit=1000&marker=entry-999"
        ]
    );
}

#[tokio::test]
async fn a_server_that_repeats_a_page_is_not_asked_for_ever() {
    let page = json!({"maintenance": [entry_with_node(1, false)], "next": "x"});
    let server = StubServer::start([HttpReply::Full(FullResponse::json(200, &page))]).await;
    let outcome = server.client().entries_of_all_nodes(&EntryFilter::default()).await;
    assert!(matches!(outcome, Err(ClientError::Answer(_))), "{outcome:?}");
    assert_eq!(server.requests().len(), 2);
}

#[tokio::test]
async fn a_server_without_the_list_of_all_nodes_is_said_to_lack_it() {
    let server = StubServer::start([HttpReply::Full(fault(404, "Not Found"))]).await;
    let outcome = server.client().entries_of_all_nodes(&stale()).await;
    assert!(
        matches!(&outcome, Err(ClientError::NotServed(path)) if path == "/apelora/v1/maintenance"),
        "{outcome:?}"
    );
}

#[tokio::test]
async fn an_error_of_another_version_names_both() {
    let discovery =
        FullResponse::json(200, &json!({"name": "Apelora", "version": "99.0.0", "maintenance": null}));
    for answer in [fault(404, "Not Found"), FullResponse::json(200, &json!({}))] {
        let server = StubServer::offering(None, [answer, discovery.clone()].map(HttpReply::Full)).await;
        let error = server.client().status().await.unwrap_err().to_string();
        assert!(
            error.contains(concat!("version 99.0.0 and this command ", env!("CARGO_PKG_VERSION"))),
            "{error}"
        );
    }
}
