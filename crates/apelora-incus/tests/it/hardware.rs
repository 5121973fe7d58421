//! Tests reading a member's hardware UUID and the time of its last heartbeat.

use apelora_incus::{IncusError, LastHeartbeat, Member};
use serde_json::{Value, json};

use crate::bodies::envelope;
use crate::peer::{Peer, answer, pipe_client};
use crate::recordings::data;
use crate::{far_deadline, summary};

async fn parse_uuid(body: Value) -> Result<Option<String>, IncusError> {
    let peer = Peer::new(move |_| answer(200, &body));
    pipe_client(&peer).hardware_uuid("m2", far_deadline()).await
}

#[tokio::test]
async fn the_uuid_is_found_in_the_answer_of_a_large_server() {
    let file = std::fs::read(data().join("by-hand/resources.json")).unwrap();
    let mut body: Value = serde_json::from_slice(&file).unwrap();
    let cores = &mut body["metadata"]["cpu"]["sockets"][0]["cores"];
    *cores = vec![cores[0].clone(); 512].into();
    assert!(body.to_string().len() > 256 << 10, "as large as real ones");
    assert_eq!(parse_uuid(body).await.unwrap().as_deref(), Some("4c4c4544-0042-3510-8047-b3c04f4e4d32"));
}

#[tokio::test]
async fn hardware_without_a_uuid_has_none() {
    for none in [json!({"system": {"uuid": ""}}), json!({"system": {}}), json!({"system": null}), json!({})] {
        assert_eq!(parse_uuid(envelope(&none)).await.unwrap(), None, "{none}");
    }
    for (wrong, field) in [
        (json!({"system": {"uuid": 7}}), "metadata.system.uuid"),
        (json!({"system": ["4c4c4544-0042-3510-8047-b3c04f4e4d32"]}), "metadata.system"),
        (json!([]), "metadata"),
    ] {
        let actual = summary::error(&parse_uuid(envelope(&wrong)).await.unwrap_err());
        assert!(actual.starts_with(&format!("not understood: {field}: invalid type")), "{actual}");
    }
}

#[tokio::test]
async fn only_an_offline_member_has_a_last_heartbeat() {
    let file = std::fs::read(data().join("recordings/one-offline-members.json")).unwrap();
    let recorded: Value = serde_json::from_slice(&file).unwrap();
    let peer = Peer::new(move |_| answer(200, &recorded["body"]));
    let mut members = pipe_client(&peer).members(far_deadline()).await.unwrap();
    let heartbeats: Vec<_> = members.iter().map(Member::last_heartbeat).collect();
    let [None, None, Some(LastHeartbeat { at, age: ago })] = heartbeats[..] else { panic!("{heartbeats:?}") };
    assert_eq!((at, ago.as_millis()), (1_795_996_757, 11_296));
    members[2].status = "Evacuated".to_owned();
    assert_eq!(members[2].last_heartbeat(), None);
}
