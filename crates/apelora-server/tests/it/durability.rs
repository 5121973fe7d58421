//! Tests the answers to changes that the other database hosts confirm, or fail to.

use serde_json::json;
use tokio::io::AsyncWriteExt as _;
use tokio::net::UnixListener;

use crate::fake_worker::{FakeWorker, report};
use crate::lab::Lab;
use crate::ui_changes::send;

#[tokio::test]
async fn change_is_acknowledged_only_after_its_confirmation() {
    let directory = tempfile::tempdir().unwrap();
    let socket = directory.path().join("confirm.sock");
    let listener = UnixListener::bind(&socket).unwrap();
    let agent = tokio::spawn(async move {
        // The agent gives up on the first attempt.
        drop(listener.accept().await);
        loop {
            listener.accept().await.unwrap().0.write_u8(1).await.unwrap();
        }
    });
    let lab = Lab::configured(|config| config.confirmation_socket = Some(socket)).await;
    let worker = FakeWorker::start(&lab.store).await;
    worker.fail_members(&["s1"]).await;
    worker.publish(&report(&[("s1", "Online")])).await;
    for node in ["a", "b"] {
        lab.node(node).await;
    }
    lab.entry("a", "operator_hold", "made").await;
    // Clients send this release to confirm the entries, if policy forbids the list.
    let release = || lab.call("DELETE", "/v1/nodes/a/maintenance/00000000-0000-0000-0000-000000000000", None);
    release().await.expect(404);
    let list = || lab.call("GET", "/apelora/v1/maintenance?confirmed=true", None);
    list().await.expect(200);
    agent.abort();

    let add = |node: &'static str, kind: &'static str| {
        let (lab, body) = (&lab, json!({"type": kind, "reason": "made"}));
        async move { lab.call("POST", &format!("/v1/nodes/{node}/maintenance"), Some(body)).await }
    };
    let (new, repeated, released, listed, enabled, lock, disabled, page) = tokio::join!(
        add("b", "operator_hold"),
        add("a", "operator_hold"),
        release(),
        list(),
        lab.call("POST", "/apelora/v1/enable", Some(json!({}))),
        add("b", "power_lock"),
        lab.call("POST", "/apelora/v1/disable", Some(json!({}))),
        send(&lab, "/ui/settings", &[("action", "disable"), ("reason", "work")]),
    );
    for (unchanged, finding) in
        [(repeated, "already exists"), (released, "could not be found"), (listed, "were read")]
    {
        let body = unchanged.expect(503).body;
        assert!(body.contains(finding) && body.contains("This request changed nothing"), "{body}");
    }
    for unknown in [new, enabled] {
        let unknown = unknown.expect(503);
        assert!(unknown.body.contains("The outcome is unknown") && unknown.header("retry-after").is_none());
    }
    for warned in [lock.expect(201), disabled.expect(200)] {
        assert!(warned.header("apelora-warning").unwrap().starts_with("The change is in effect"));
    }
    assert!(page.expect(200).body.contains("The change is in effect"));
    let entries = lab.get("/v1/nodes/b/maintenance").await;
    assert_eq!(entries["maintenance"].as_array().unwrap().len(), 2, "nothing is rolled back");

    let shutdown = lab.call("POST", "/apelora/v1/members/s1/shutdown-lock", Some(json!({}))).await;
    assert_eq!(shutdown.expect(200).header("apelora-warning"), None);
}
