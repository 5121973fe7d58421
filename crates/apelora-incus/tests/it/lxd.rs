//! Tests where LXD differs from Incus. The answers of 5.21 and 6.x are written from their source.

#![expect(clippy::disallowed_methods, reason = "these tests stand for a person's commands")]

use apelora_incus::{PlacementPolicy, RefusalKind};
use serde_json::{Value, json};

use crate::bodies::{instance, server};
use crate::far_deadline;
use crate::peer::{Peer, error, pipe_client, sync};

#[tokio::test]
async fn only_lxd_is_taken_for_lxd() {
    for (name, is_lxd) in [(json!("lxd"), true), (json!("incus"), false), (Value::Null, false)] {
        let mut body = server(true, &json!({}));
        body["environment"]["server"] = name;
        let peer = Peer::new(move |_| sync(&body));
        assert_eq!(pipe_client(&peer).server(far_deadline()).await.unwrap().is_lxd, is_lxd);
    }
}

#[tokio::test]
async fn a_token_goes_into_the_one_field_that_the_server_knows() {
    for (field, requests) in [("trust_token", 1), ("password", 2)] {
        let wanted = json!({"type": "client", field: "T"});
        let peer =
            Peer::new(move |request| match serde_json::from_str::<Value>(&request.body).unwrap() == wanted {
                true => sync(&json!({})),
                false => error(403, &format!("refused: {}", request.body)),
            });
        pipe_client(&peer).redeem_token("T", far_deadline()).await.unwrap();
        assert_eq!(peer.lines(), vec!["POST /1.0/certificates"; requests]);
        let refused = pipe_client(&peer).redeem_token("used", far_deadline()).await.unwrap_err();
        assert!(refused.to_string().contains("trust_token"), "the first refusal is reported: {refused}");
    }
}

#[tokio::test]
async fn the_token_of_an_identity_has_its_own_route() {
    let peer = Peer::new(|_| sync(&json!({})));
    pipe_client(&peer).redeem_identity_token("T", far_deadline()).await.unwrap();
    assert_eq!(peer.lines(), ["POST /1.0/auth/identities/tls"]);
    assert_eq!(peer.requests()[0].body, r#"{"trust_token":"T"}"#);
}

#[tokio::test]
async fn the_refusals_of_lxd_are_understood() {
    let refusal = async |code: u16, text: &'static str| {
        pipe_client(&Peer::new(move |_| error(code, text))).members(far_deadline()).await.unwrap_err()
    };
    assert!(refusal(503, "LXD daemon setup in progress").await.is_daemon_away());
    assert!(refusal(503, "LXD is shutting down").await.is_daemon_away());
    assert!(
        refusal(403, "Forbidden")
            .await
            .remedy()
            .unwrap()
            .starts_with("the server does not trust this client, or")
    );
    let blocked = refusal(403, "This project does not allow cluster member targeting").await;
    assert_eq!(blocked.refusal(), Some(RefusalKind::Restricted));
    assert!(blocked.remedy().unwrap().contains("restricted.cluster.target=allow"));
}

#[tokio::test]
async fn a_placement_group_is_read_in_its_project() {
    let config = json!({"policy": "spread", "rigor": "strict", "user.note": "x"});
    let peer = Peer::new(move |_| sync(&json!({"name": "a b", "config": config, "used_by": null})));
    let policy = pipe_client(&peer).placement_group("shop", "a b", far_deadline()).await.unwrap();
    assert_eq!(policy, PlacementPolicy { policy: "spread".into(), rigor: "strict".into() });
    assert_eq!(peer.lines(), ["GET /1.0/placement-groups/a%20b?project=shop"]);
}

#[tokio::test]
async fn setting_a_key_keeps_the_description() {
    let mut entry = instance("web");
    entry["description"] = "The \"shop\"".into();
    let peer = Peer::new(move |_| sync(&entry));
    pipe_client(&peer).keep_wanted("default", "web", far_deadline()).await.unwrap();
    pipe_client(&peer).set_cluster_group("default", "web", "gpu", far_deadline()).await.unwrap();
    let patches = peer.requests().into_iter().filter(|request| request.method == "PATCH");
    assert_eq!(
        Vec::from_iter(patches.map(|request| serde_json::from_str::<Value>(&request.body).unwrap())),
        [
            json!({"description": "The \"shop\"", "config": {"volatile.last_state.power": "RUNNING"}}),
            json!({"description": "The \"shop\"", "config": {"volatile.cluster.group": "gpu"}}),
        ]
    );
}
