//! Tests version 1.1 of the typed API: references, legal holds, windows and the filters of the fleet's list.

use serde_json::{Value, json};

use crate::client::{self, HttpResponse};
use crate::cloud::{Cloud, custom_token_body, project};

const N1: &str = "/v1/nodes/n1/maintenance";
const FLEET: &str = "/apelora/v1/maintenance";

/// A cloud with two operators, and the nodes `n1` and `n2` of one owner.
struct Site {
    cloud: Cloud,
    anna: String,
    ben: String,
    owner: String,
}

impl Site {
    async fn start() -> Self {
        let cloud = Cloud::start().await;
        let operator = |name| {
            cloud.issue_token(custom_token_body("system-admin", name, None, &["admin", "member", "reader"]))
        };
        let (anna, ben, owner) = (operator("anna"), operator("ben"), cloud.persona("owner-a-admin"));
        for name in ["n1", "n2"] {
            cloud.node(&anna, name, Some(&project("owner-a-admin")), None).await;
        }
        Self { cloud, anna, ben, owner }
    }

    async fn call(&self, token: &str, method: &str, path: &str, body: Option<Value>) -> HttpResponse {
        let headers = [("X-Auth-Token", token), ("OpenStack-API-Version", "baremetal-maintenance 1.1")];
        self.cloud.send(&headers, method, path, body.as_ref()).await
    }

    async fn add(&self, token: &str, path: &str, body: Value) -> Value {
        self.call(token, "POST", path, Some(body)).await.expect(201).json()
    }

    async fn list(&self, token: &str, path: &str) -> Vec<Value> {
        self.call(token, "GET", path, None).await.expect(200).json()["maintenance"]
            .as_array()
            .unwrap()
            .clone()
    }

    /// Returns the reasons of the fleet's entries that pass the filters in `query`.
    async fn reasons(&self, token: &str, query: &str) -> Vec<Value> {
        self.list(token, &format!("{FLEET}?{query}"))
            .await
            .iter()
            .map(|row| row["entry"]["reason"].clone())
            .collect()
    }
}

#[tokio::test]
async fn version_1_0_keeps_its_form_and_cannot_end_a_referenced_hold_by_accident() {
    let site = Site::start().await;
    let hold = json!({"type": "operator_hold", "reference": "CHG-1"});
    let made = site.add(&site.anna, N1, hold.clone()).await;
    assert_eq!(
        (&made["reference"], &made["planned"], &made["overdue"]),
        (&json!("CHG-1"), &json!(false), &json!(false))
    );

    assert_eq!((&made["own"], &site.list(&site.ben, N1).await[0]["own"]), (&json!(true), &json!(false)));

    let old = async |method, path: &str, body| site.cloud.call(&site.ben, method, path, body).await;
    for (path, pointer) in [(N1, "/maintenance/0"), (FLEET, "/maintenance/0/entry")] {
        let listed = old("GET", path, None).await.expect(200).json();
        let fields: Vec<_> = listed.pointer(pointer).unwrap().as_object().unwrap().keys().cloned().collect();
        assert_eq!(
            fields.join(" "),
            "uuid type reason scope asserted_by asserted_by_project asserted_at extra links"
        );
    }
    for body in [hold, json!({"type": "legal_hold"}), json!({"type": "scheduled_window"})] {
        let fault = old("POST", N1, Some(body)).await.expect(400).fault();
        assert!(fault.contains("baremetal-maintenance 1.1"), "{fault}");
    }
    old("GET", &format!("{N1}?planned=true"), None).await.expect(400);
    let flag = json!([{"op": "replace", "path": "/maintenance", "value": false}]);
    for (method, path, body) in
        [("DELETE", N1, None), ("PATCH", "/v1/nodes/n1", Some(flag)), ("DELETE", "/v1/nodes/n1", None)]
    {
        let fault = old(method, path, body).await.expect(403).fault();
        assert!(fault.contains("anna holds the node for CHG-1"), "{fault}");
    }
    old("DELETE", &format!("{N1}/{}", made["uuid"].as_str().unwrap()), None).await.expect(204);
}

#[tokio::test]
async fn bad_input_names_the_field_and_changes_nothing() {
    let site = Site::start().await;
    let window = |from: &str, until: &str| json!({"type": "scheduled_window", "from": from, "until": until});
    for (body, part) in [
        (
            window("2099-01-02T00:00:00Z", "2099-01-01T00:00:00Z"),
            "until (2099-01-01T00:00:00+00:00) is not after its from",
        ),
        (
            window("2099-10-25T02:30:00", "2099-10-26T00:00:00Z"),
            "Invalid from: '2099-10-25T02:30:00' has no time zone",
        ),
        (window("2099-10-25T02:30:00Z", "2099-10-26"), "Invalid until: '2099-10-26' has no time zone"),
        (window("Saturday", "2099-10-26T00:00:00Z"), "Invalid from: 'Saturday' is not a time"),
        (
            json!({"type": "operator_hold", "reference": "CHG\t1"}),
            "reference must not contain the control character U+0009",
        ),
        (json!({"type": "operator_hold", "reference": 7}), "Expected string for reference"),
    ] {
        let fault = site.call(&site.anna, "POST", N1, Some(body)).await.expect(400).fault();
        assert!(fault.contains(part), "{fault}");
    }
    for query in ["reference=", "author=%20", "type=hold", "before=yesterday", "since=2026-01-01"] {
        site.call(&site.anna, "GET", &format!("{FLEET}?{query}"), None).await.expect(400);
    }
    assert_eq!(site.list(&site.anna, "/apelora/v1/maintenance?planned=true").await.len(), 0);
    assert_eq!(site.list(&site.anna, N1).await.len(), 0);
}

#[tokio::test]
async fn a_planned_window_is_listed_apart_and_can_be_cancelled() {
    let site = Site::start().await;
    let body = json!({"type": "scheduled_window", "from": "2099-01-01T23:00:00+01:00", "until": "2099-01-02T02:00:00Z"});
    let made = site.add(&site.anna, N1, body.clone()).await;
    assert_eq!(made["planned"], true);
    assert_eq!(
        made["extra"],
        json!({"from": "2099-01-01T22:00:00+00:00", "until": "2099-01-02T02:00:00+00:00"})
    );
    assert_eq!(site.call(&site.anna, "POST", N1, Some(body.clone())).await.expect(200).json(), made);
    site.call(&site.ben, "POST", N1, Some(body)).await.expect(409);
    assert_eq!(site.list(&site.anna, N1).await.len(), 0);
    assert_eq!(site.call(&site.anna, "GET", "/v1/nodes/n1", None).await.json()["maintenance"], false);
    assert_eq!(site.list(&site.anna, &format!("{N1}?planned=true")).await, std::slice::from_ref(&made));
    assert_eq!(site.list(&site.anna, &format!("{FLEET}?planned=true")).await[0]["entry"], made);

    let path = format!("{N1}/{}", made["uuid"].as_str().unwrap());
    assert_eq!(
        site.call(&site.owner, "GET", &path, None).await.expect(200).json()["asserted_by"],
        Value::Null
    );
    site.call(&site.owner, "DELETE", &path, None).await.expect(403);
    site.call(&site.ben, "DELETE", &path, None).await.expect(204);
    site.call(&site.ben, "DELETE", &path, None).await.expect(404);
}

#[tokio::test]
async fn filters_find_holds_but_reveal_nothing_hidden() {
    let site = Site::start().await;
    let late = json!({"type": "operator_hold", "reason": "Row C", "reference": "CHG-1", "until": "2020-01-01T00:00:00Z"});
    site.add(&site.anna, N1, late).await;
    let second = site
        .add(&site.ben, "/v1/nodes/n2/maintenance", json!({"type": "hardware_failure", "reason": "Lüfter"}))
        .await;
    site.add(&site.ben, N1, json!({"type": "legal_hold", "reason": "secret", "reference": "secret-7"})).await;
    let at = second["asserted_at"].as_str().unwrap().replace("+00:00", "Z");
    for (query, reasons) in [
        ("author=ben", vec!["Lüfter", "secret"]),
        ("type=operator_hold", vec!["Row C"]),
        ("reference=CHG-1", vec!["Row C"]),
        ("reference=CHG", vec![]),
        ("text=chg", vec!["Row C"]),
        ("text=L%C3%9CF", vec!["Lüfter"]),
        ("text=n1&author=ben", vec!["secret"]),
        ("overdue=true", vec!["Row C"]),
        (&format!("before={at}"), vec!["Row C"]),
        (&format!("since={at}"), vec!["Lüfter", "secret"]),
    ] {
        assert_eq!(site.reasons(&site.anna, query).await, reasons, "{query}");
    }
    let page = site.call(&site.anna, "GET", &format!("{FLEET}?author=ben&limit=1"), None).await.json();
    assert_eq!(
        site.reasons(&site.anna, page["next"].as_str().unwrap().split_once('?').unwrap().1).await,
        ["secret"]
    );

    for query in ["author=ben", "text=secret", "reference=secret-7"] {
        assert_eq!(site.reasons(&site.owner, query).await.len(), 0, "{query}");
    }
    for path in [FLEET, N1, "/v1/nodes/n1", "/v1/nodes/detail", "/v1/nodes/n1/history?detail=true"] {
        let body = site.call(&site.owner, "GET", path, None).await.expect(200).body;
        assert!(
            body.contains("legal_hold") && !body.contains("secret\"") && !body.contains("secret-7"),
            "{path}: {body}"
        );
    }

    let metrics = client::send(site.cloud.lab.address, "GET", "/metrics", &[], None).await.expect(200).body;
    let value = |name: &str, entry_type: &str| {
        let series = format!("apelora_maintenance_{name}{{type=\"{entry_type}\",scope=\"system\"}} ");
        metrics.lines().find_map(|line| line.strip_prefix(&series)).unwrap().parse::<u64>().unwrap()
    };
    assert_eq!((value("entries_overdue", "operator_hold"), value("entries_overdue", "legal_hold")), (1, 0));
    let age = |entry_type| value("oldest_entry_age_seconds", entry_type);
    assert!(
        age("operator_hold") > age("legal_hold") && age("legal_hold") > 0 && age("power_lock") == 0,
        "{metrics}"
    );
}
