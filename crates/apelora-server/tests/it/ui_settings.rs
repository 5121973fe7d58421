//! Tests the forms of the Settings page: protection, and the targets of messages.

use apelora_status::worker_report::WorkerReport;
use serde_json::json;

use crate::fake_worker::{FakeWorker, report};
use crate::lab::Lab;
use crate::ui_changes::{assert_contains, assert_redirect, open, send};

const PAGE: &str = "/ui/settings";

#[tokio::test]
async fn protection_is_disabled_and_enabled_with_a_reason() {
    let lab = Lab::sqlite().await;
    let worker = FakeWorker::start(&lab.store).await;
    worker.publish(&report(&[("s1", "Online")])).await;
    let page = open(&lab, PAGE).await;
    assert!(page.contains(r#"value="disable""#) && !page.contains(r#"value="enable""#), "{page}");
    send(&lab, PAGE, &[("action", "disable"), ("reason", " ")]).await.expect(400);
    assert_eq!(lab.store.lease().await.unwrap().enabled, None);

    let answer = send(&lab, PAGE, &[("action", "disable"), ("reason", "new switches")]).await;
    assert_redirect(&answer, "/ui/settings?done=disable");
    assert_eq!(lab.store.lease().await.unwrap().enabled, Some(false));
    assert_redirect(
        &send(&lab, PAGE, &[("action", "enable"), ("reason", "done")]).await,
        "/ui/settings?done=enable",
    );
    assert_eq!(lab.store.lease().await.unwrap().enabled, Some(true));
}

#[tokio::test]
async fn the_page_shows_the_switch_before_the_leader_has_reported_again() {
    let lab = Lab::sqlite().await;
    let worker = FakeWorker::start(&lab.store).await;
    worker.publish(&report(&[("s1", "Online")])).await;
    let holder = lab.store.lease().await.unwrap().holder.unwrap();
    let own = WorkerReport::default();
    lab.store.set_worker_report(holder, Some(&own)).await.unwrap();
    for (action, badge) in [("disable", ">Dry run<"), ("enable", ">Enabled<")] {
        send(&lab, PAGE, &[("action", action), ("reason", "new switches")]).await.expect(303);
        assert_contains(&open(&lab, PAGE).await, &[badge]);
    }
}

#[tokio::test]
async fn a_target_is_added_tested_and_removed_and_its_secrets_never_show() {
    let lab = Lab::sqlite().await;
    let closed = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let address = format!("https://{closed}/hook/s3cret");
    let add = |name, password| {
        [
            ("action", "add-target"),
            ("kind", "slack"),
            ("name", name),
            ("address", &*address),
            ("password", password),
        ]
    };
    for fields in [add("no name", ""), add("chat", "s3cret")] {
        let refused = send(&lab, PAGE, &fields).await.expect(400);
        assert!(!refused.body.contains("s3cret") && refused.body.contains(fields[2].1), "{}", refused.body);
    }
    assert_redirect(&send(&lab, PAGE, &add("chat", "")).await, "/ui/settings?done=add-target");
    let tested = send(&lab, PAGE, &[("action", "test-target"), ("target", "chat")]).await.expect(200);
    assert_contains(&tested.body, &["chat has not accepted the test notification", "slack at 127.0.0.1"]);
    assert!(!tested.body.contains("s3cret"));
    let remove = [("action", "remove-target"), ("target", "chat")];
    assert_redirect(&send(&lab, PAGE, &remove).await, "/ui/settings?done=remove-target");
    send(&lab, PAGE, &remove).await.expect(404);
    assert_eq!(lab.get("/apelora/v1/targets").await["targets"], json!([]));
}
