//! Tests a server that shares its database with Ironic. Also tests the setting `machine_accounts`.

use apelora_store::AuditQuery;
use serde_json::json;

use crate::client;
use crate::lab::{Lab, sqlite_store};

#[tokio::test]
async fn nodes_are_created_through_the_ironic_that_manages_them() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("a.db");
    let store = sqlite_store(&path).await;
    store.set_ironic_url("http://ironic:6385").await.unwrap();
    store.close().await;
    let lab = Lab::start("127.0.0.1:0".parse().unwrap(), sqlite_store(&path).await, |_| {}).await;
    let refused = lab.call("POST", "/v1/nodes", Some(json!({"driver": "ipmi"}))).await.expect(409).fault();
    assert!(refused.contains("POST http://ironic:6385/v1/nodes"), "{refused}");
}

#[tokio::test]
async fn a_program_releases_only_legacy_entries_and_its_own_holds() {
    // With `noauth`, every caller has this user name.
    let account = vec!["noauth".to_owned()];
    let lab = Lab::configured(|config| config.policy.authority.machine_accounts = account).await;
    lab.node("n1").await;
    let path = "/v1/nodes/n1/maintenance";
    lab.call("PUT", path, Some(json!({"reason": "x"}))).await.expect(202);
    lab.call("DELETE", path, None).await.expect(204);

    let own = lab.entry("n1", "operator_hold", "mine").await;
    lab.call("DELETE", &format!("{path}/{own}"), None).await.expect(204);

    let hold = lab.entry("n1", "operator_hold", "not mine").await;
    lab.sql("UPDATE node_maintenance SET asserted_by = 'anna'").await;
    assert_eq!(lab.get("/apelora/v1/maintenance").await["maintenance"][0]["releasable"], false);
    lab.call("PUT", path, Some(json!({"reason": "x"}))).await.expect(202);
    let flag = json!([{"op": "replace", "path": "/maintenance", "value": false}]);
    for (method, path, body) in [
        ("DELETE", path.to_owned(), None),
        ("DELETE", format!("{path}/{hold}"), None),
        ("PATCH", "/v1/nodes/n1".to_owned(), Some(flag)),
        ("DELETE", "/v1/nodes/n1".to_owned(), None),
    ] {
        let refused = lab.call(method, &path, body).await.expect(403).fault();
        assert!(
            refused.contains(&hold) && refused.contains("of node n1: the user noauth is in machine_accounts"),
            "{refused}"
        );
    }
    assert_eq!(lab.get(path).await["maintenance"].as_array().unwrap().len(), 2, "all or none");

    let metrics = client::send(lab.address, "GET", "/metrics", &[], None).await.expect(200).body;
    assert!(metrics.contains("apelora_machine_accounts_refused_total 4\n"), "{metrics}");
    assert!(metrics.contains("apelora_maintenance_holds_without_flag 0\n"), "{metrics}");
    // Refusals are recorded in the audit trail, at most once an hour.
    let query = AuditQuery { outcome: Some("refused".to_owned()), limit: 10, ..AuditQuery::default() };
    let (requests, rows) = loop {
        let all = lab.store.audit(&query).await.unwrap().into_iter();
        let (requests, rows): (Vec<_>, Vec<_>) = all.partition(|row| row.action == "node.request_refused");
        if !rows.is_empty() {
            break (requests, rows);
        }
        tokio::task::yield_now().await;
    };
    assert_eq!(requests.len(), 3, "one for each kind of request: {requests:?}");
    assert_eq!((rows.len(), rows[0].user.as_str()), (1, "noauth"));
    assert!(rows[0].summary.contains("of node n1"), "{}", rows[0].summary);
}
