//! Tests the forms of the Settings page: HA, and the notification targets.

use apelora_status::worker_report::WorkerReport;
use serde_json::json;

use crate::fake_worker::{FakeWorker, report};
use crate::lab::Lab;
use crate::ui_changes::{assert_contains, assert_redirect, open, send};
use crate::ui_holds::field;

const PAGE: &str = "/ui/settings";

#[tokio::test]
async fn protection_is_disabled_and_enabled_with_a_reason() {
    let lab = Lab::sqlite().await;
    let worker = FakeWorker::start(&lab.store).await;
    worker.publish(&report(&[("s1", "Online")])).await;
    let page = open(&lab, PAGE).await;
    assert!(page.contains(r#"value="disable""#) && !page.contains(r#"value="enable""#), "{page}");
    let refused = send(&lab, PAGE, &[("action", "disable"), ("reason", " ")]).await.expect(400);
    assert_contains(&refused.body, &["Check “Why?”: enter a reason"]);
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
    for (action, badge) in [("disable", ">Disabled<"), ("enable", ">Enabled<")] {
        send(&lab, PAGE, &[("action", action), ("reason", "new switches")]).await.expect(303);
        let page = open(&lab, &format!("{PAGE}?done={action}")).await;
        assert_contains(&page, &[badge, &format!("<p>You {action}d HA.</p>")]);
        for retired in ["Dry run", "switch", ">mail", " mail"] {
            assert!(!page.contains(retired), "{retired} in {page}");
        }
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

/// Returns the form that adds a target of the given kind.
fn form_of<'a>(page: &'a str, kind: &str) -> &'a str {
    page.split_once(&format!("id=\"add-{kind}\""))
        .and_then(|(_, rest)| rest.split_once("</form>"))
        .expect(page)
        .0
}

#[tokio::test]
async fn each_kind_of_target_has_only_its_own_fields() {
    let page = open(&Lab::sqlite().await, PAGE).await;
    for (kind, fields) in [
        ("email", "address password to from name only_needs_person"),
        ("slack", "address proxy name only_needs_person"),
        ("json", "address password proxy name only_needs_person"),
        ("heartbeat", "address password proxy name"),
        ("pagerduty", "address password proxy name"),
    ] {
        let names =
            form_of(&page, kind).split(" name=\"").skip(1).filter_map(|rest| Some(rest.split_once('"')?.0));
        assert_eq!(names.collect::<Vec<_>>().join(" "), format!("kind page-id {fields} action"), "{kind}");
    }
}

#[tokio::test]
async fn a_refused_target_names_its_field_and_keeps_what_is_no_secret() {
    let lab = Lab::sqlite().await;
    let email = [
        ("action", "add-target"),
        ("kind", "mail"),
        ("address", "smtps://ops@127.0.0.1:9"),
        ("password", "s3cret"),
        ("to", "ops@example.org"),
        ("from", "ha@example.org"),
        ("only_needs_person", "true"),
    ];
    for (wrong, notice) in [
        (("name", "Ops Team"), "Check “Name (optional)”: give 1 to 64 letters, digits, - and _."),
        (("address", ""), "Check “Address”: enter the target"),
        (("password", ""), "Check “Password, if the address has a user”: a login needs"),
        (("to", "nobody"), "Check “Recipients”: "),
    ] {
        let page = send(&lab, PAGE, &[&[wrong], &email[..]].concat()).await.expect(400).body;
        assert_contains(&page, &[notice]);
        let form = form_of(&page, "email");
        assert_contains(form, &[" open", "aria-invalid", "value=\"ha@example.org\"", "checked"]);
        assert_eq!(field(form, wrong.0), wrong.1);
        assert!(!page.contains("s3cret") && !form_of(&page, "ntfy").contains("checked"), "{page}");
    }
}

#[tokio::test]
async fn a_reload_repeats_the_warning_about_a_new_target() {
    let lab = Lab::sqlite().await;
    let page = open(&lab, PAGE).await;
    let address = ("address", "http://127.0.0.1:9/hook");
    let add = [("action", "add-target"), ("kind", "slack"), address, ("page-id", field(&page, "page-id"))];
    for _ in 0..2 {
        assert_contains(&send(&lab, PAGE, &add).await.expect(200).body, &["The target was added."]);
    }
}
