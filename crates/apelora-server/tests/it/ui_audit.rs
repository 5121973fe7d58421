//! Tests the filters and the exports of the Audit page, and the times of its rows.

use apelora_store::AuditQuery;

use crate::client;
use crate::fake_worker::FakeWorker;
use crate::lab::{Lab, sqlite_store};
use crate::ui_changes::{assert_contains, open, send};
use crate::ui_holds::window;

/// Returns the target of the first link that begins with `start` and contains `part`.
fn link(page: &str, start: &str, part: &str) -> String {
    let mut links = page.split("href=\"").filter_map(|rest| Some(rest.split_once('"')?.0));
    links.find(|link| link.starts_with(start) && link.contains(part)).expect(page).replace("&amp;", "&")
}

fn rows(page: &str) -> Vec<i64> {
    page.split("<li id=\"row-").filter_map(|rest| rest.split_once('"')?.0.parse().ok()).collect()
}

on_every_engine!(
    #[tokio::test]
    async fn filters_find_the_words_that_the_rows_show(engine: &str, lab: Lab) {
        lab.node("n1").await;
        send(&lab, "/ui/nodes/n1", &window("2099-01-02T22:00", "2099-01-03T02:00")).await.expect(303);
        let worker = FakeWorker::start(&lab.store).await;
        worker.fail_members(&["s1"]).await;
        worker.record_refusal("s1", apelora_fencing::ReasonCode::OfflineTooShort).await;
        for (query, shown, hidden) in [
            ("reference=chg-1", "(CHG-1)", "<bdi>Apelora<"),
            ("actor=anonymous", "<bdi>anonymous<", "<bdi>Apelora<"),
            ("actor=Apelora", "<bdi>Apelora<", "<bdi>anonymous<"),
            ("actor=apelora", "<bdi>Apelora<", "<bdi>anonymous<"),
        ] {
            let page = open(&lab, &format!("/ui/audit?{query}")).await;
            assert!(page.contains(shown) && !page.contains(hidden), "{engine}, {query}: {page}");
            let exported = lab.get(&link(&page, "/ui/export/", "json")).await;
            assert_eq!(exported["audit"].as_array().unwrap().len(), rows(&page).len(), "{engine}, {query}");
            let exact = lab.get(&format!("/apelora/v1/audit?{query}")).await;
            assert_eq!(exact["audit"], serde_json::json!([]), "{engine}, {query}");
        }
        let page = open(&lab, "/ui/audit?reference=chg").await;
        assert_contains(&page, &["Nothing matches.", "Each filter needs a whole name or reference."]);
    }
);

#[tokio::test]
async fn an_export_is_a_file_that_begins_with_the_rows_in_view() {
    let lab = Lab::sqlite().await;
    for name in (0..55).map(|i| format!("n{i}")) {
        lab.node(&name).await;
        lab.entry(&name, "operator_hold", "row C").await;
    }
    let older = open(&lab, &link(&open(&lab, "/ui/audit").await, "/ui/audit?", "marker")).await;
    for format in ["csv", "json"] {
        let file = client::send(lab.address, "GET", &link(&older, "/ui/export/", format), &[], None).await;
        assert_eq!(file.expect(200).header("content-disposition"), Some("attachment"));
    }
    let exported = lab.get(&link(&older, "/ui/export/", "json")).await;
    let exported: Vec<_> =
        exported["audit"].as_array().unwrap().iter().map(|row| row["seq"].as_i64().unwrap()).collect();
    assert_eq!((exported.len(), exported), (5, rows(&older)));
    let error = client::send(lab.address, "GET", "/ui/export/audit?format=xml", &[], None).await;
    assert_eq!(error.expect(400).header("content-disposition"), None);
}

#[tokio::test]
async fn invalid_times_are_named_by_their_labels() {
    let lab = Lab::sqlite().await;
    for (query, problem) in [
        ("until=soon", "Check “Before”: this is not a time."),
        ("from=2026-01-02T10:00&until=2026-01-02T09:00", "Check “Before”: it must be later than “From”."),
    ] {
        let page = client::send(lab.address, "GET", &format!("/ui/audit?{query}"), &[], None).await;
        assert_contains(&page.expect(400).body, &[problem]);
    }
}

#[tokio::test]
async fn repeated_refusals_are_dated_when_they_happened() {
    let folder = tempfile::tempdir().unwrap();
    let store = sqlite_store(&folder.path().join("a.db")).await;
    let lab = Lab::start("127.0.0.1:0".parse().unwrap(), store.clone(), |_| {}).await;
    lab.node("n1").await;
    lab.entry("n1", "power_lock", "new disk").await;
    for _ in 0..3 {
        lab.call("DELETE", "/v1/nodes/n1/maintenance", None).await.expect(403);
    }
    lab.entry("n1", "hardware_failure", "fan").await;
    let page = open(&lab, "/ui/audit?outcome=refused").await;
    assert_contains(&page, &["of anonymous on node n1 refused: power_lock of anonymous."]);
    lab.stop().await;
    let rows = store.audit(&AuditQuery { limit: 10, ..AuditQuery::default() }).await.unwrap();
    let [.., first, hold, repeats] = &rows[..] else { panic!("{rows:?}") };
    assert!(repeats.summary.contains("refused 2 times"), "{rows:?}");
    assert!(first.at < repeats.at && repeats.at < hold.at, "{rows:?}");
}
