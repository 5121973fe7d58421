//! Tests the client's methods for nodes and their history.

use apelora_client::{NodeSearch, PatchOp};
use serde_json::{Value, json};

use crate::lab::{TestServer, expect_refusal, fields, node};

#[tokio::test]
async fn a_node_from_its_making_to_its_end() {
    let server = TestServer::start().await;
    let client = server.client();
    let made = client
        .create_node(&fields(&json!({
            "driver": "fake-hardware", "name": "rack1-n1", "lessee": "p1", "extra": {"height": 2, "tags": ["a"]}
        })))
        .await
        .unwrap();
    assert_eq!(
        (made.text("name"), made.text("lessee"), made.maintenance()),
        (Some("rack1-n1"), Some("p1"), false)
    );
    assert_eq!(made.field("extra").unwrap().to_string(), r#"{"height":2,"tags":["a"]}"#);

    let patch = [
        PatchOp::Add { path: "/owner".into(), value: "p2".into() },
        PatchOp::Add { path: "/extra/row".into(), value: "c".into() },
        PatchOp::Remove { path: "/lessee".into() },
    ];
    client.update_node("rack1-n1", &patch).await.unwrap();
    let shown = client.node("rack1-n1").await.unwrap();
    assert_eq!((shown.text("owner"), shown.field("lessee")), (Some("p2"), None));
    assert_eq!(shown.field("extra").unwrap()["row"], "c");
    assert_eq!(client.node(made.text("uuid").unwrap()).await.unwrap(), shown);

    let taken = expect_refusal(
        client.create_node(&fields(&json!({"driver": "fake-hardware", "name": "rack1-n1"}))).await,
    );
    assert_eq!((taken.status, taken.message.as_str()), (409, "A node with name rack1-n1 already exists."));
    client.delete_node("rack1-n1").await.unwrap();
    let gone = expect_refusal(client.node("rack1-n1").await);
    assert_eq!((gone.status, gone.message.as_str()), (404, "Node rack1-n1 could not be found."));
    assert!(gone.request_id.as_deref().is_some_and(|id| id.starts_with("req-")), "{gone:?}");
}

#[tokio::test]
async fn a_list_keeps_its_filters_over_its_pages() {
    let server = TestServer::start().await;
    let client = server.client();
    // Create more than one page of nodes. As in Ironic, the link to the next page omits the lessee filter.
    for i in 0..1_005 {
        let lessee = if i % 200 == 0 { "p2" } else { "p1" };
        let new = json!({"driver": "fake-hardware", "name": format!("n{i}"), "lessee": lessee});
        client.create_node(&fields(&new)).await.unwrap();
    }
    let leased = |lessee: &str| NodeSearch {
        lessee: Some(lessee.to_owned()),
        fields: vec!["name".to_owned()],
        ..NodeSearch::default()
    };
    let all =
        client.nodes(&NodeSearch { fields: vec!["name".into()], ..NodeSearch::default() }).await.unwrap();
    assert_eq!(all.len(), 1_005);
    assert_eq!(client.nodes(&leased("p1")).await.unwrap().len(), 999);
    let few = client.nodes(&leased("p2")).await.unwrap();
    assert_eq!(
        few.iter().map(|n| n.text("name").unwrap()).collect::<Vec<_>>(),
        ["n0", "n200", "n400", "n600", "n800", "n1000"]
    );
    assert!(client.nodes(&leased("a&lessee=p2")).await.unwrap().is_empty(), "a value is a value");

    client.set_maintenance("n7", Some("disk")).await.unwrap();
    let held = NodeSearch { maintenance: Some(true), ..NodeSearch::default() };
    let held = client.nodes(&held).await.unwrap();
    assert_eq!(held.len(), 1);
    assert_eq!((held[0].text("name"), held[0].text("maintenance_reason")), (Some("n7"), Some("disk")));
    assert!(
        held[0].field("created_at").is_some_and(Value::is_string),
        "every field unless some are asked for"
    );
}

#[tokio::test]
async fn the_history_tells_who_did_what() {
    let server = TestServer::start().await;
    let client = server.client();
    node(&client, "n1").await;
    client.set_maintenance("n1", Some("rebalancing rack")).await.unwrap();
    client.clear_maintenance("n1").await.unwrap();
    let records = client.history("n1").await.unwrap();
    assert_eq!(records.len(), 2, "{records:?}");
    for record in &records {
        assert_eq!(record.event_type.as_deref(), Some("maintenance"));
        assert_eq!(record.user.as_deref(), Some("noauth"));
        assert!(record.event.as_deref().unwrap().contains("rebalancing rack"), "{record:?}");
        assert!(record.created_at.as_deref().unwrap().starts_with("2026-07-01T09:"), "{record:?}");
    }
    assert_eq!(expect_refusal(client.history("n2").await).status, 404);
}
