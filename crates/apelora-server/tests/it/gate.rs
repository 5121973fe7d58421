//! Tests the routes that the plugin and the gateway call around a request to Ironic.

use apelora_maintenance::Stamp;
use apelora_store::{AuditQuery, NodeColumn, NodeKey};
use serde_json::{Value, json};
use time::macros::datetime;

use crate::client::{self, HttpResponse};
use crate::cloud::{Cloud, project, recorded, user};
use crate::lab::{self, Lab};

async fn ask(lab: &Lab, method: &str, node: &str, question: &str) -> HttpResponse {
    client::send(lab.address, method, &format!("/apelora/v1/nodes/{node}/{question}"), &[], None).await
}

async fn actions(lab: &Lab, uuid: &str) -> Vec<String> {
    let query = AuditQuery { node_uuid: Some(uuid.to_owned()), limit: 10, ..AuditQuery::default() };
    lab.store.audit(&query).await.unwrap().into_iter().map(|row| row.action).collect()
}

on_every_engine!(
    #[tokio::test]
    async fn a_lock_stops_the_nodes_that_ironic_switches_with_it(engine: &str, lab: Lab) {
        let names = ["top", "host", "dpu", "nic", "blade", "other"];
        let mut uuids = Vec::new();
        for name in names {
            uuids.push(lab.node(name).await);
        }
        for (child, parent) in [("host", 0), ("dpu", 1), ("nic", 1), ("blade", 0)] {
            lab.sql(&format!("UPDATE nodes SET parent_node = '{}' WHERE name = '{child}'", uuids[parent]))
                .await;
        }
        let own_power = r#"{"has_dedicated_power_supply": true}"#;
        lab.sql(&format!("UPDATE nodes SET driver_info = '{own_power}' WHERE name = 'blade'")).await;
        let lock = lab.entry("dpu", "power_lock", "RAM").await;
        ask(&lab, "GET", "dpu", "gate-check?action=power").await.expect(204);
        lab.sql("UPDATE node_maintenance SET asserted_by = 'anna'").await;
        for circle in [false, true] {
            for (name, status) in names.into_iter().zip([403, 403, 403, 403, 204, 204]) {
                let answer = ask(&lab, "GET", name, "gate-check?action=power").await;
                assert_eq!(answer.status, status, "{engine}, {name}, circle {circle}: {}", answer.body);
                assert_eq!(answer.header("apelora-gate").is_some(), status == 403);
                assert!(status == 204 || answer.fault().contains(&lock), "{}", answer.body);
            }
            lab.sql(&format!("UPDATE nodes SET parent_node = '{}' WHERE name = 'top'", uuids[2])).await;
        }
        for (node, question, status) in [("nobody", "gate-check", 404), ("dpu", "gate-check?action=x", 400)] {
            assert_eq!(ask(&lab, "GET", node, question).await.expect(status).header("apelora-gate"), None);
        }
    }
);

#[tokio::test]
async fn a_hold_does_not_make_a_running_node_deletable_but_the_flag_does() {
    let lab = Lab::sqlite().await;
    lab.node("n1").await;
    lab.entry("n1", "hardware_failure", "RMA-77").await;
    for (change, cause) in [
        ("provision_state = 'active'", "provision state \"active\""),
        ("instance_uuid = '1be26c0b-03f2-4d2e-ae87-c02d7f33c781'", "is associated with instance"),
    ] {
        lab.sql(&format!("UPDATE nodes SET {change}")).await;
        let standalone = lab.call("DELETE", "/v1/nodes/n1", None).await.expect(409).fault();
        assert!(standalone.contains(cause) && standalone.contains("undeploy it first"), "{standalone}");
        let beside = ask(&lab, "POST", "n1", "deletion-begin").await.expect(409);
        assert_eq!((beside.fault(), beside.header("apelora-gate")), (standalone, Some("refused")));
    }
    lab.call("PUT", "/v1/nodes/n1/maintenance", Some(json!({}))).await.expect(202);
    ask(&lab, "POST", "n1", "deletion-begin").await.expect(200);
    lab.call("DELETE", "/v1/nodes/n1", None).await.expect(204);
}

on_every_engine!(
    #[tokio::test]
    async fn a_deletion_by_ironic_is_recorded_once_even_if_nobody_reports_it(engine: &str, lab: Lab) {
        let mut stamp =
            || Stamp::new(lab::new_id(), lab::new_id(), datetime!(2026-07-01 09:30:00), "h".into());
        for (name, is_reported) in [("reported", true), ("silent", false)] {
            let uuid = lab.node(name).await;
            ask(&lab, "POST", name, "deletion-begin").await.expect(204);
            ask(&lab, "POST", &uuid, "deletion-end").await.expect(404);
            let hold = lab.entry(name, "hardware_failure", "RMA-77").await;
            let begun = ask(&lab, "POST", name, "deletion-begin").await.expect(200).json();
            assert_eq!(begun, json!({"node_uuid": uuid}));
            ask(&lab, "POST", &uuid, "deletion-end").await.expect(409);
            lab.store.complete_deletions(&mut stamp).await.unwrap();
            assert_eq!(actions(&lab, &uuid).await, ["maintenance.asserted", "node.deletion_requested"]);

            lab.delete_as_ironic(&uuid).await;
            for _ in 0..2 {
                if is_reported {
                    ask(&lab, "POST", &uuid, "deletion-end").await.expect(204);
                } else {
                    lab.store.complete_deletions(&mut stamp).await.unwrap();
                }
                assert_eq!(actions(&lab, &uuid).await[2..], ["node.deleted"], "{engine}, {name}");
            }
            let query = AuditQuery { node_uuid: Some(uuid), limit: 10, ..AuditQuery::default() };
            let row = lab.store.audit(&query).await.unwrap().pop().unwrap();
            assert!(row.user == "noauth" && row.evidence.contains(&hold), "{row:?}");
        }
    }
);

#[tokio::test]
async fn a_tenant_is_stopped_without_learning_by_whom_or_why() {
    let cloud = Cloud::start().await;
    let (operator, owner) = (cloud.persona("system-admin"), cloud.persona("owner-a-admin"));
    let version =
        [("X-Auth-Token", operator.as_str()), ("OpenStack-API-Version", "baremetal-maintenance 1.1")];
    for entry_type in ["power_lock", "legal_hold"] {
        let node = cloud.node(&operator, entry_type, Some(&project("owner-a-admin")), None).await;
        let hold = json!({"type": entry_type, "reason": "secret", "reference": "CASE-7"});
        cloud.send(&version, "POST", &format!("/v1/nodes/{node}/maintenance"), Some(&hold)).await.expect(201);
        for (method, question) in [("GET", "gate-check"), ("POST", "deletion-begin")] {
            let path = format!("/apelora/v1/nodes/{node}/{question}");
            let text = cloud.call(&owner, method, &path, None).await.expect(403).fault();
            assert!(text.contains(entry_type), "{text}");
            for hidden in [user("system-admin").as_str(), "secret", "CASE-7"] {
                assert!(!text.contains(hidden), "{hidden}: {text}");
            }
        }
    }
}

#[tokio::test]
async fn access_rules_judge_a_check_as_the_request_of_the_client() {
    let cloud = Cloud::configured(|_| {}, |config| config.proxy_headers = true).await;
    let owner = project("owner-a-member");
    cloud.node(&cloud.persona("system-admin"), "n1", Some(&owner), None).await;
    let token = |method: &str, path: &str| {
        let mut body = recorded("owner-a-appcred");
        body["token"]["project"]["id"] = Value::from(owner.as_str());
        body["token"]["application_credential"]["access_rules"] =
            json!([{"service": "baremetal", "method": method, "path": path}]);
        cloud.issue_token(body)
    };
    let power = token("PUT", "/baremetal/v1/nodes/n1/states/power");
    let deletion = token("DELETE", "/v1/nodes/*");
    for (token, claim, prefix, method, question, status) in [
        (&power, "PUT /v1/nodes/n1/states/power", "/baremetal", "GET", "gate-check", 204),
        (&power, "PUT /baremetal/v1/nodes/n1/states/power", "", "GET", "gate-check", 204),
        (&power, "PUT /v1/nodes/n1/states/power", "", "GET", "gate-check", 401),
        (&power, "PUT /v1/nodes/n1/states/power", "/baremetal", "POST", "deletion-begin", 401),
        (&deletion, "DELETE /v1/nodes/n1", "", "POST", "deletion-begin", 204),
        (&deletion, "", "", "GET", "release-check", 204),
    ] {
        let headers = [
            ("X-Auth-Token", token.as_str()),
            ("Apelora-Client-Request", claim),
            ("X-Forwarded-Prefix", prefix),
        ];
        let answer = cloud.send(&headers, method, &format!("/apelora/v1/nodes/n1/{question}"), None).await;
        assert_eq!(answer.status, status, "{question} as {claim} below {prefix}: {}", answer.body);
    }
}

#[tokio::test]
async fn a_change_check_gives_no_decision_to_a_caller_who_may_not_see_the_node() {
    let cloud = Cloud::start().await;
    let [operator, owner, other] =
        ["system-admin", "owner-a-admin", "outsider-member"].map(|name| cloud.persona(name));
    cloud.node(&operator, "n1", Some(&project("owner-a-admin")), None).await;
    cloud
        .call(&operator, "POST", "/v1/nodes/n1/maintenance", Some(json!({"type": "operator_hold"})))
        .await
        .expect(201);
    cloud.lab.sql("UPDATE nodes SET provision_state = 'active'").await;
    let patch = json!([{"op": "replace", "path": "/boot_interface", "value": "ipxe"}]);
    let check = async |token: &str, node: &str| {
        let path = format!("/apelora/v1/change-checks/update_node/{node}");
        let answer = cloud.send(&[("X-Auth-Token", token)], "POST", &path, Some(&patch)).await;
        (answer.status, answer.header("apelora-gate").is_some(), answer.body)
    };
    assert!(matches!(check(&owner, "n1").await, (409, true, _)));
    assert!(matches!(check(&other, "n1").await, (403, false, _)));
    assert_eq!(check(&other, "n1").await, check(&other, "n2").await);
    assert_eq!(check(&operator, "n2").await.0, 204);
}

on_every_engine!(
    #[tokio::test]
    async fn only_a_node_that_no_hold_can_concern_is_free(engine: &str, lab: Lab) {
        let names = ["free", "parent", "child", "cleared", "flagged", "booked"];
        let mut uuids = Vec::new();
        for name in names {
            uuids.push(lab.node(name).await);
        }
        lab.entry("cleared", "power_lock", "RAM").await;
        let window = json!({"type": "scheduled_window", "from": "2099-01-01T00:00:00Z", "until": "2099-01-02T00:00:00Z"});
        let (latest, body) = (
            [("OpenStack-API-Version", "baremetal-maintenance 1.1"), ("Content-Type", "application/json")],
            window.to_string(),
        );
        client::send(lab.address, "POST", "/v1/nodes/booked/maintenance", &latest, Some(body.as_bytes()))
            .await
            .expect(201);
        lab.sql(&format!("UPDATE nodes SET parent_node = '{}' WHERE name = 'child'", uuids[1])).await;
        lab.sql("UPDATE nodes SET maintenance = (name = 'flagged')").await;
        for name in names {
            let found =
                lab.store.free_node(&NodeKey::Name(name.to_owned()), &[NodeColumn::Uuid]).await.unwrap();
            assert_eq!(found.is_some(), name == "free", "{engine}: {name}");
        }
    }
);
