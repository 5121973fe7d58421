//! Tests the routes that enable and disable protection.

use apelora_fencing::HolderId;
use apelora_status::worker_report::{Host, WorkerReport};
use serde_json::{Value, json};

use crate::lab::{Lab, new_id};

#[tokio::test]
async fn the_answer_names_the_workers_that_do_the_opposite() {
    let lab = Lab::sqlite().await;
    for (name, never_acts) in [("live", false), ("flag", true)] {
        let host = Host { name: name.to_owned(), member: None };
        let report = WorkerReport { host, never_acts, ..WorkerReport::default() };
        lab.store.set_worker_report(HolderId(new_id()), Some(&report)).await.unwrap();
    }
    for (verb, changed, expected) in
        [("enable", true, &["flag: flag"][..]), ("disable", true, &[]), ("disable", false, &[])]
    {
        let answer =
            lab.call("POST", &format!("/apelora/v1/{verb}"), Some(json!({}))).await.expect(200).json();
        assert_eq!((&answer["enabled"], &answer["changed"]), (&json!(verb == "enable"), &json!(changed)));
        let line =
            |it: &Value| format!("{}: {}", it["worker"].as_str().unwrap(), it["cause"].as_str().unwrap());
        let mut named: Vec<_> = answer["not_following"].as_array().unwrap().iter().map(line).collect();
        named.sort();
        assert_eq!(named, expected);
    }
    for body in [json!({"reason": " "}), json!({"reason": 1}), json!({"enabled": true})] {
        lab.call("POST", "/apelora/v1/enable", Some(body)).await.expect(400);
    }
    assert_eq!(lab.store.lease().await.unwrap().enabled, Some(false));
}
