//! The Audit page, and the latest events on the Servers page.

use apelora_api::{AuditRow, AuditTrail};
use apelora_pages::{AuditFilter, ServersPage, audit, recent_events_url, refused_audit_filter, servers};
use serde_json::{Value, json};

use crate::samples::{assert_shows, cluster, member, recorded, save_and_check, servers_page, status, viewer};

#[test]
fn the_audit_page_keeps_its_filters() {
    let filter = AuditFilter::parse("member=s2&node=&outcome=refused&evil=1&member=s3&marker=9");
    assert_eq!(
        filter.api_url(),
        "/apelora/v1/audit?member=s2&outcome=refused&marker=9&sort_dir=desc&limit=50"
    );
    let trail = AuditTrail { next: Some("more".to_owned()), ..recorded("audit.json") };
    let page = audit(&viewer(), &trail, &filter);
    save_and_check("audit.html", &page);
    for text in [
        "/ui/audit?member=s2&amp;outcome=refused&amp;marker=6\"",
        "/ui/export/audit?member=s2&amp;outcome=refused&amp;marker=9&amp;sort_dir=desc&amp;format=csv\"",
        "/ui/export/audit?member=s2&amp;outcome=refused&amp;marker=9&amp;sort_dir=desc&amp;format=json\"",
        "s2 was not switched off. The BMC could not be reached",
        "download=\"audit.json\"",
        "Hold added.",
        "<input type=\"datetime-local\" name=\"from\"",
    ] {
        assert!(page.contains(text), "{text}");
    }
    let page =
        refused_audit_filter(&viewer(), &AuditFilter::parse("from=yesterday&member=s2"), "Invalid from.");
    assert_shows(
        &page,
        &["Invalid from.", "type=\"text\" name=\"from\" value=\"yesterday\"", "value=\"s2\""],
    );
}

#[test]
fn the_time_filters_of_the_audit_page_have_a_zone() {
    let filter = AuditFilter::parse("from=2026-12-17T20:20%2B01:00&until=2026-12-17T20:30");
    assert_shows(
        &filter.api_url(),
        &["from=2026-12-17T19%3A20%3A00%2B00%3A00", "until=2026-12-17T20%3A30%3A00%2B00%3A00"],
    );
    let page = audit(&viewer(), &recorded("audit.json"), &filter);
    assert_shows(
        &page,
        &["From (<span class=\"zone\">UTC</span>)", "name=\"from\" value=\"2026-12-17T19:20\""],
    );
}

/// Builds the audit row with the number `seq`, about a window on the node `n{seq}`.
fn window_row(seq: usize, action: &str, user: &str, evidence: &Value) -> AuditRow {
    let mut all = json!({"entry": {"type": "scheduled_window", "reference": "CHG-1", "reason": "row C"}});
    all.as_object_mut().unwrap().extend(evidence.as_object().unwrap().clone());
    let mut trail: AuditTrail = recorded("audit.json");
    trail.audit.retain(|row| row.action == "maintenance.asserted");
    AuditRow {
        seq: seq.try_into().unwrap(),
        action: format!("maintenance.{action}"),
        user: user.to_owned(),
        node_uuid: Some(format!("node-{seq}")),
        node_name: Some(format!("n{seq}")),
        member: None,
        evidence: Some(all),
        ..trail.audit.remove(0)
    }
}

#[test]
fn the_life_of_a_window_is_told_in_words() {
    for (action, user, evidence, words) in [
        ("planned", "anna", json!({}), "Scheduled window planned (CHG-1): row C."),
        (
            "cancelled",
            "anna",
            json!({"note": "too early"}),
            "<dt>Note</dt><dd class=\"reason\"><bdi>too early",
        ),
        ("asserted", "anna", json!({}), "Scheduled window added (CHG-1)"),
        ("asserted", "conductor", json!({}), "Scheduled window began (CHG-1)"),
        ("released", "conductor", json!({}), "Scheduled window ended (CHG-1)"),
        ("released", "conductor", json!({"late_seconds": 240}), ">4 min late<"),
        (
            "missed",
            "conductor",
            json!({"cause": "the node was deleted"}),
            "missed because the node was deleted (CHG-1)",
        ),
    ] {
        let trail =
            AuditTrail { audit: vec![window_row(1, action, user, &evidence)], next: None, warning: None };
        assert_shows(
            &audit(&viewer(), &trail, &AuditFilter::default()),
            &[words, "<dt>Reference</dt>", "<dt>Reason</dt>"],
        );
    }
}

#[test]
fn a_bulk_change_is_one_of_the_latest_events() {
    let members = cluster(vec![member("s1", "healthy", "healthy")]);
    let status = status(&members.members, "protected", "", &[]);
    let page = |audit_rows: &[AuditRow]| {
        servers(&viewer(), &ServersPage { audit_rows, ..servers_page(&status, &members) })
    };
    let planned = window_row(1, "planned", "anna", &json!({}));
    let bulk = |seq: usize| AuditRow {
        seq: seq.try_into().unwrap(),
        node_uuid: Some(format!("node-{seq}")),
        ..planned.clone()
    };
    let mut rows: Vec<_> = (101..=300).rev().map(bulk).collect();
    assert_eq!(
        recent_events_url(&rows[..50]).unwrap(),
        "/apelora/v1/audit?sort_dir=desc&limit=1000&marker=251"
    );
    rows.extend((91..=100).rev().map(|seq| window_row(seq, "cancelled", &format!("user{seq}"), &json!({}))));
    assert_eq!(recent_events_url(&rows), None);
    let latest = page(&rows);
    assert_shows(
        &latest,
        &["<b>200 nodes</b>: <bdi>Scheduled window planned (CHG-1)", ">n100</a>", ">n94</a>"],
    );
    assert!(!latest.contains(">n93</a>"));
    // The same change to the same node, or on another day, is another event.
    let earlier = AuditRow { at: "2020-01-01T00:00:00+00:00".to_owned(), ..bulk(1) };
    assert_eq!(page(&[bulk(2), bulk(2), earlier]).matches("window planned").count(), 3);
    let endless: Vec<_> = (1..=3_050).rev().map(bulk).collect();
    assert_eq!(recent_events_url(&endless), None);
    assert_shows(&page(&endless), &["At least 3050 nodes"]);
}

fn page_with(row: AuditRow) -> String {
    audit(&viewer(), &AuditTrail { audit: vec![row], next: None, warning: None }, &AuditFilter::default())
}

#[test]
fn a_row_names_its_node_although_the_reason_contains_the_name() {
    for reason in ["swap cable with n10", "swap cable with n1"] {
        let entry = json!({"entry": {"type": "operator_hold", "reason": reason}});
        assert_shows(&page_with(window_row(1, "asserted", "anna", &entry)), &["n1: <bdi>Hold added: swap"]);
    }
}

#[test]
fn a_row_has_one_name_for_its_user() {
    let page = page_with(AuditRow {
        action: "cluster.member.confirmed_off".to_owned(),
        member: Some("noauth2".to_owned()),
        summary: "noauth confirms that noauth2 is off.".to_owned(),
        ..window_row(1, "", "noauth", &json!({}))
    });
    assert_shows(&page, &["<bdi>anonymous confirms that noauth2 is off.</bdi>", "<bdi>anonymous</bdi>"]);
}
