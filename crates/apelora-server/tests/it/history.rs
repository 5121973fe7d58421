//! Tests node history over HTTP.

use serde_json::{Value, json};

use crate::cloud::{Cloud, project, user};
use crate::lab::Lab;

on_every_engine!(
    #[tokio::test]
    async fn the_link_to_the_next_page_can_be_followed(engine: &str, lab: Lab) {
        lab.node("n1").await;
        for i in 0..5 {
            lab.call("PUT", "/v1/nodes/n1/maintenance", Some(json!({"reason": format!("r{i}")})))
                .await
                .expect(202);
        }
        for order in ["", "&sort_dir=desc", "&detail=True"] {
            let mut path = format!("/v1/nodes/n1/history?limit=2{order}");
            let mut events: Vec<Value> = Vec::new();
            loop {
                let page = lab.get(&path).await;
                events.extend(page["history"].as_array().unwrap().iter().cloned());
                let Some(next) = page["next"].as_str() else { break };
                path = next.strip_prefix(&format!("http://{}", lab.address)).unwrap().to_owned();
                assert!(events.len() < 20, "{engine} {order}");
            }
            assert_eq!(events.len(), 5, "{engine} {order}");
            let last = events[if order.contains("desc") { 0 } else { 4 }]["event"].as_str().unwrap();
            assert!(last.ends_with("r4"), "{engine} {order} {last}");
            assert_eq!(events[0].get("user").is_some(), order.contains("detail"));
        }
    }
);

#[tokio::test]
async fn a_long_event_is_whole_in_its_record_and_short_in_the_list() {
    let lab = Lab::sqlite().await;
    lab.node("n1").await;
    lab.entry("n1", "operator_hold", &"\u{fc}".repeat(2_000)).await;
    let listed = lab.get("/v1/nodes/n1/history").await["history"][0].clone();
    let short = listed["event"].as_str().unwrap();
    assert_eq!(short.chars().count(), 254);
    assert!(short.ends_with("\u{fc}..."));
    let record = lab.get(&format!("/v1/nodes/n1/history/{}", listed["uuid"].as_str().unwrap())).await;
    assert!(record["event"].as_str().unwrap().ends_with(&"\u{fc}".repeat(2_000)));
}

on_every_engine!(
    #[tokio::test]
    async fn a_record_is_found_under_its_own_node_alone(engine: &str, lab: Lab) {
        lab.node("n1").await;
        lab.node("n2").await;
        lab.entry("n1", "operator_hold", "x").await;
        let uuid = lab.get("/v1/nodes/n1/history").await["history"][0]["uuid"].as_str().unwrap().to_owned();
        lab.call("GET", &format!("/v1/nodes/n1/history/{uuid}"), None).await.expect(200);
        let refused =
            lab.call("GET", &format!("/v1/nodes/n2/history/{uuid}"), None).await.expect(404).fault();
        assert_eq!(refused, format!("Node history record {uuid} could not be found."), "{engine}");
        let refused =
            lab.call("GET", &format!("/v1/nodes/n2/history?marker={uuid}"), None).await.expect(404).fault();
        assert_eq!(refused, format!("Node history record {uuid} could not be found."), "{engine}");
    }
);

#[tokio::test]
async fn a_name_is_shown_and_found_wherever_the_id_is_and_nowhere_else() {
    let cloud = Cloud::start().await;
    let (operator, owner) = (cloud.persona("system-admin"), cloud.persona("owner-a-admin"));
    cloud.node(&operator, "n1", Some(&project("owner-a-admin")), None).await;
    let hold = Some(json!({"type": "power_lock"}));
    cloud.call(&operator, "POST", "/v1/nodes/n1/maintenance", hold).await.expect(201);
    let id = user("system-admin");
    let get = async |token: &str, path: &str| {
        let headers = [
            ("X-Auth-Token", token),
            ("OpenStack-API-Version", "baremetal 1.109, baremetal-maintenance 1.1"),
        ];
        cloud.send(&headers, "GET", path, None).await.body
    };
    let by_name = "/apelora/v1/maintenance?author=system-admin";
    let (history, gate) =
        ("/v1/nodes/n1/history?detail=true", "/apelora/v1/nodes/n1/gate-check?action=power");
    for path in ["/v1/nodes/n1/maintenance", by_name, history, "/apelora/v1/audit?actor=system-admin"] {
        let shown = get(&operator, path).await;
        assert!(
            shown.contains(&id) && shown.replace(' ', "").contains("_name\":\"system-admin\""),
            "{path}: {shown}"
        );
    }
    for path in
        ["/v1/nodes/n1/maintenance", "/apelora/v1/maintenance", history, gate, "/ui/holds", "/ui/nodes/n1"]
    {
        let shown = get(&owner, path).await;
        assert!(
            shown.contains("lock") && !shown.contains(&id) && !shown.contains("system-admin"),
            "{path}: {shown}"
        );
    }
    assert!(!get(&owner, by_name).await.contains("power_lock"), "a search must not reveal the author");
}
