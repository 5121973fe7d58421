//! Tests how answers are classified, and which fields they must have.

use apelora_incus::{HealingSetting, IncusError, Problem, RefusalKind};
use serde_json::{Value, json};

use crate::bodies::{OPERATION, accepted_body, envelope, error_body, instance, member, server};
use crate::peer::{Peer, Reply, answer, http_response, pipe_client, sync};
use crate::{far_deadline, summary};

async fn parse_members(status: u16, body: Value) -> Result<String, IncusError> {
    let peer = Peer::new(move |_| answer(status, &body));
    pipe_client(&peer).members(far_deadline()).await.map(|members| summary::members(&members))
}

#[tokio::test]
async fn the_type_is_judged_and_the_status_must_agree() {
    let list = envelope(&json!([member("m1", "Restoring"), member("m2", "some New word")]));
    assert_eq!(parse_members(200, list.clone()).await.unwrap(), "m1 Restoring, m2 some New word");
    let with_field = |key: &str, value: Value| {
        let mut changed = list.clone();
        changed[key] = value;
        changed
    };
    for (status, body, expected) in [
        (500, list.clone(), "not understood: status: 500 does not go with an answer of type sync"),
        (404, list.clone(), "not understood: status: 404 does not go with an answer of type sync"),
        (200, error_body(500, "no"), "Failed 500: no"),
        (200, error_body(404, "no"), "NotFound 404: no"),
        (500, error_body(400, "no"), "Conflict 400: no"),
        (200, error_body(0, "no"), "not understood: error_code: 0 is not an error code"),
        (202, accepted_body(OPERATION), "not understood: type: async, where sync was expected"),
        (
            202,
            accepted_body("/1.0/instances/s1"),
            "not understood: operation: `/1.0/instances/s1` is no operation",
        ),
        (200, with_field("type", json!("Sync")), "not understood: type: `Sync` is not sync, async or error"),
        (
            200,
            with_field("type", json!(1)),
            "not understood: type: invalid type: integer `1`, expected a string",
        ),
        (200, with_field("error_code", json!(-1)), "not understood: error_code: "),
        (
            200,
            with_field("metadata", Value::Null),
            "not understood: metadata: invalid type: null, expected a sequence",
        ),
        (200, json!({"type": "sync"}), "not understood: body: missing field `operation`"),
        (
            200,
            json!(["sync", "", 0, "", []]),
            "not understood: body: invalid type: sequence, expected an object",
        ),
        (
            200,
            envelope(&json!([["m1", "u", "Offline", "", true, [], "default", "x86_64"]])),
            "not understood: metadata[0]: invalid type: sequence, expected an object",
        ),
        (302, list.clone(), "the server answers with a redirect (302), which is not followed"),
        (403, error_body(403, "Certificate is restricted"), "Restricted 403: Certificate is restricted"),
        (500, error_body(500, "Certificate is restricted"), "Restricted 500: Certificate is restricted"),
        (
            403,
            error_body(403, "User does not have permission for project \"web\""),
            "Restricted 403: User does not have permission",
        ),
        (401, error_body(401, "who"), "Untrusted 401: who"),
        (500, error_body(500, "Server is not clustered"), "NotClustered 500: Server is not clustered"),
        (403, error_body(403, "not authorized"), "Untrusted 403: not authorized"),
        (400, error_body(400, "a\u{1b}[31m\nb"), "Conflict 400: a [31m b"),
    ] {
        let actual = summary::error(&parse_members(status, body.clone()).await.unwrap_err());
        assert!(actual.starts_with(expected), "{status} {body}: {actual}");
    }
}

#[tokio::test]
async fn an_error_names_endpoint_request_field_and_remedy() {
    let mut list = json!([member("m1", "Online"), member("m2", "Online")]);
    list[1]["status"] = json!(103);
    let actual = parse_members(200, envelope(&list)).await.unwrap_err().to_string();
    assert_eq!(
        actual,
        "GET /1.0/cluster/members?recursion=1 at unix:/piped: the answer cannot be used: metadata[1].status: invalid \
         type: integer `103`, expected a string; check that APELORA_INCUS_URL names an Incus server, and its version against \
         the supported ones"
    );
}

#[tokio::test]
async fn an_accepted_change_is_an_operation_and_nothing_else() {
    for (status, body, expected) in [
        (200, envelope(&json!({})), "not understood: type: sync, where async was expected"),
        (202, accepted_body(""), "not understood: operation: `` is no operation"),
        (202, accepted_body("/1.0/operations/../instances/s1"), "not understood: operation"),
        (
            400,
            error_body(400, "Requested target server is the same as current server"),
            "Conflict 400: Requested",
        ),
    ] {
        let peer = Peer::new(move |_| answer(status, &body));
        let actual =
            pipe_client(&peer).move_instance("default", "s1", "m1", far_deadline()).await.unwrap_err();
        assert!(summary::error(&actual).starts_with(expected), "{actual}");
        assert!(actual.may_have_been_sent());
    }
}

#[tokio::test]
async fn every_field_of_a_member_is_needed() {
    let complete_member = member("m1", "Online");
    for field in
        ["server_name", "status", "message", "roles", "url", "database", "failure_domain", "architecture"]
    {
        let mut list = json!([complete_member.clone()]);
        list[0].as_object_mut().unwrap().remove(field).unwrap();
        let actual = summary::error(&parse_members(200, envelope(&list)).await.unwrap_err());
        assert_eq!(actual, format!("not understood: metadata[0]: missing field `{field}`"));
    }
    let mut bare = json!([complete_member]);
    bare[0]["roles"] = Value::Null;
    assert_eq!(parse_members(200, envelope(&bare)).await.unwrap(), "m1 Online");
    bare[0]["server_name"] = json!("");
    let actual = summary::error(&parse_members(200, envelope(&bare)).await.unwrap_err());
    assert_eq!(actual, "not understood: metadata[0].server_name: it is empty");
}

#[tokio::test]
async fn another_instance_than_the_asked_one_is_refused() {
    let peer = Peer::new(|_| sync(&instance("s1")));
    let client = pipe_client(&peer);
    assert!(client.instance("default", "s1", far_deadline()).await.is_ok());
    for (project, name) in [("default", "s2"), ("web", "s1")] {
        let actual = summary::error(&client.instance(project, name, far_deadline()).await.unwrap_err());
        assert_eq!(actual, "not understood: metadata: it is default/s1");
    }
}

#[tokio::test]
async fn the_shutdown_timeout_is_in_minutes() {
    for (text, secs) in [("30", Some(1800)), ("0", Some(0)), ("", None), ("-1", None), ("soon", None)] {
        let peer = Peer::new(move |_| sync(&server(true, &json!({"core.shutdown_timeout": text}))));
        let timeout = pipe_client(&peer).server(far_deadline()).await.unwrap().shutdown_timeout;
        assert_eq!(timeout.map(|timeout| timeout.as_secs()), secs, "{text}");
    }
}

#[test]
fn a_daemon_without_its_database_is_not_away() {
    for (code, text, is_away) in [
        (503, "Daemon is starting up", true),
        (503, "Incus is shutting down", true),
        (503, "Failed to begin transaction: no available cowsql leader server found", false),
        (500, "Incus is shutting down", false),
    ] {
        let problem = Problem::Refused { kind: RefusalKind::Failed, code, text: text.to_owned() };
        let error = IncusError { endpoint: String::new(), request: String::new(), problem };
        assert_eq!(error.is_daemon_away(), is_away, "{code} {text}");
    }
}

#[tokio::test]
async fn the_server_says_who_it_is_and_what_it_shows() {
    let off = json!({"cluster.https_address": "10.0.0.1:8443"});
    for (config, healing) in [
        (off.clone(), HealingSetting::Off),
        (
            json!({"cluster.https_address": "10.0.0.1:8443", "cluster.healing_threshold": "0"}),
            HealingSetting::Off,
        ),
        (json!({"user.ui.title": "Production"}), HealingSetting::Hidden),
        (json!({"cluster.healing_threshold": "30"}), HealingSetting::On("30".to_owned())),
        (json!({"cluster.healing_threshold": "off"}), HealingSetting::On("off".to_owned())),
        (json!({}), HealingSetting::Hidden),
        (Value::Null, HealingSetting::Hidden),
    ] {
        let peer = Peer::new(move |_| sync(&server(true, &config)));
        assert_eq!(pipe_client(&peer).server(far_deadline()).await.unwrap().healing, healing);
    }

    // What Incus returns to a client without a certificate (`tests/data/incus/README.md` section 1).
    let peer = Peer::new(|_| sync(&json!({"auth": "untrusted", "api_version": "1.0"})));
    let refused = pipe_client(&peer).server(far_deadline()).await.unwrap_err();
    assert_eq!(refused.refusal(), Some(RefusalKind::Untrusted));
    assert!(refused.to_string().contains("incus config trust add-certificate"), "{refused}");

    let mut bare = server(true, &off);
    bare["environment"] = Value::Null;
    let peer = Peer::new(move |_| sync(&bare));
    let actual = summary::error(&pipe_client(&peer).server(far_deadline()).await.unwrap_err());
    assert_eq!(actual, "not understood: metadata.environment: it is missing");
}

#[tokio::test]
async fn a_view_is_one_members() {
    let config = json!({"core.https_address": ":8443"});
    let list = json!([member("m1", "Online"), member("m2", "Offline")]);
    let script = |clustered: bool, keep: bool| {
        let (config, list) = (config.clone(), list.clone());
        move |request: &crate::peer::ReceivedRequest| match request.path.as_str() {
            "/1.0" if keep => sync(&server(clustered, &config)),
            "/1.0" => Reply::Close(http_response(
                200,
                "application/json",
                envelope(&server(clustered, &config)).to_string().as_bytes(),
            )),
            _ => sync(&list),
        }
    };
    let peer = Peer::new(script(true, true));
    let view = pipe_client(&peer).view(far_deadline()).await.unwrap();
    assert_eq!(
        (view.server.name.as_str(), summary::members(&view.members).as_str()),
        ("m1", "m1 Online, m2 Offline")
    );
    assert_eq!(peer.connections(), 1);

    let peer = Peer::new(script(true, false));
    let changed = pipe_client(&peer).view(far_deadline()).await.unwrap_err();
    assert!(matches!(changed.problem, Problem::ConnectionChanged), "{changed}");

    let peer = Peer::new(script(false, true));
    let alone = pipe_client(&peer).view(far_deadline()).await.unwrap_err();
    assert_eq!(alone.refusal(), Some(RefusalKind::NotClustered));
    assert!(alone.to_string().contains("fencing needs a cluster"), "{alone}");
    assert_eq!(peer.lines(), ["GET /1.0"]);
}
