//! What users write stays text on every page.

use apelora_api::{AuditTrail, MemberDetail};
use apelora_pages::{
    AuditFilter, FlashMessage, Form, InstanceFilter, Node, ServersPage, Viewer, audit, instances, message,
    node, servers, settings,
};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::samples::{
    HOSTILE, all_hold_permissions, all_permissions, cluster, entries, failed_server, finding, from_json,
    holds_page, member, past_states, placed, placed_instances, recorded, release_page, save_and_check,
    server_page, servers_page, status, viewer, window,
};

/// JSON fields that contain an enum value rather than free text.
const ENUM_FIELDS: [&str; 11] =
    ["level", "state", "status", "kind", "step", "plan", "scope", "type", "code", "action", "outcome"];

/// Whether this is an enum value in a field that has another type elsewhere.
fn is_enum(name: &str, value: &Value) -> bool {
    let names =
        ["guard", "provider", "source", "shown_state", "activity", "health", "voided", "condition", "valve"];
    let is_reason =
        name == "reason" && serde_json::from_value::<apelora_fencing::ReasonCode>(value.clone()).is_ok();
    value.is_string() && (names.contains(&name) || is_reason)
}

/// Appends an HTML injection payload to every string in a response, except in [`ENUM_FIELDS`].
fn poison(value: &mut Value) {
    match value {
        Value::String(text) => text.push_str(HOSTILE),
        Value::Array(items) => items.iter_mut().for_each(poison),
        Value::Object(fields) => {
            fields
                .iter_mut()
                .filter(|(name, value)| !ENUM_FIELDS.contains(&name.as_str()) && !is_enum(name, value))
                .for_each(|(_, value)| poison(value));
        }
        _ => {}
    }
}

fn poisoned<T: serde::Serialize + DeserializeOwned>(value: &T) -> T {
    let mut value = serde_json::to_value(value).unwrap();
    poison(&mut value);
    from_json(value)
}

#[test]
fn hostile_text_is_escaped_on_every_page() {
    let mut viewer = viewer();
    viewer.name.push_str(HOSTILE);
    let form_body = form_urlencoded::Serializer::new(String::new())
        .extend_pairs([("action", "confirm-off"), ("reason", HOSTILE), ("member", HOSTILE)])
        .finish();
    let mut refused = viewer.clone();
    refused.form = Form::parse(form_body.as_bytes());
    refused.notice = Some(FlashMessage::warning(HOSTILE));
    let silent = MemberDetail { member: member("s4", "not_proven_off", "x"), ..recorded("member.json") };
    let mut poisoned_past = past_states();
    poisoned_past.iter_mut().for_each(|past| past.member.push_str(HOSTILE));
    let detail = poisoned(&failed_server());
    let members = poisoned(&cluster(vec![
        failed_server().member,
        member("s4", "locked", "running"),
        member("s1", "healthy", "healthy"),
    ]));
    let mut status = status(&members.members, "down", HOSTILE, &[finding(HOSTILE, "down", true, HOSTILE)]);
    (status.servers[0].immovable, status.servers[1].why_unprotected) =
        (vec![HOSTILE.to_owned()], Some(HOSTILE.to_owned()));
    let viewer = viewer.with_verdict(Some(&status));
    let mut entries = entries();
    entries
        .maintenance
        .extend([placed(1, &json!({"reference": "CHG-1", "extra": {"a": "b"}})), window(2, "CHG-2", 19)]);
    let entries = poisoned(&entries).maintenance;
    let node_entries: Vec<_> = entries.iter().map(|placed| placed.entry.clone()).collect();
    let sample_node = Node { uuid: HOSTILE.to_owned(), name: Some(HOSTILE.to_owned()), ..Node::default() };
    let history = from_json(json!({"history": [{"created_at": HOSTILE, "event": HOSTILE, "user": HOSTILE}]}));
    let trail: AuditTrail = poisoned(&recorded("audit.json"));
    let query = form_urlencoded::Serializer::new(String::new())
        .extend_pairs(["text", "reference", "user", "type", "member", "from"].map(|name| (name, HOSTILE)))
        .finish();
    for (name, page) in [
        (
            "hostile-servers.html",
            servers(
                &viewer,
                &ServersPage {
                    failures: &[apelora_pages::FailedServer { detail: detail.clone(), may_lock: true }],
                    past_states: &poisoned_past,
                    audit_rows: &trail.audit,
                    ..servers_page(&status, &members)
                },
            ),
        ),
        (
            "hostile-instances.html",
            instances(&viewer, &status, &poisoned(&placed_instances(3)), &InstanceFilter::default()),
        ),
        (
            "hostile-search.html",
            instances(&viewer, &status, &placed_instances(3), &InstanceFilter::parse(&query)),
        ),
        ("hostile-server.html", server_page(&viewer, &detail, &all_permissions())),
        ("hostile-refused.html", server_page(&refused, &poisoned(&silent), &all_permissions())),
        ("hostile-release.html", release_page(&viewer, "all=true", &entries)),
        ("hostile-holds.html", holds_page(&viewer, "", &entries, &[])),
        ("hostile-filter.html", holds_page(&viewer, &query, &entries, &[])),
        (
            "hostile-node.html",
            node(&viewer, &sample_node, &node_entries, &all_hold_permissions(), Some(&history)),
        ),
        ("hostile-audit.html", audit(&viewer, &trail, &AuditFilter::parse(&query))),
        (
            "hostile-settings.html",
            settings(&viewer, &poisoned(&recorded("settings.json")), None, Default::default()),
        ),
        ("hostile-message.html", message(&viewer, HOSTILE, HOSTILE)),
    ] {
        save_and_check(name, &page);
        assert!(page.contains("&lt;script&gt;"), "{name}");
    }
}

#[test]
fn the_text_of_a_hold_cannot_reverse_a_line() {
    let text = "a\u{2069}\u{202e}b";
    let hold =
        placed(1, &json!({"reference": text, "reason": text, "asserted_by": text, "extra": {text: text}}));
    let viewer = Viewer { notice: Some(FlashMessage::warning(text)), ..viewer() };
    let all = [hold];
    for page in [
        holds_page(&viewer, "", &all, &[]),
        holds_page(&viewer, &format!("reference={text}"), &all, &[]),
        release_page(&viewer, "all=true", &all),
        node(&viewer, &Node::default(), &[all[0].entry.clone()], &all_hold_permissions(), None),
    ] {
        // The values of attributes stay as they are.
        let shown: String = page.split('<').filter_map(|part| Some(part.split_once('>')?.1)).collect();
        assert!(shown.contains("ab") && !shown.contains(['\u{2069}', '\u{202e}']), "{shown}");
    }
}
