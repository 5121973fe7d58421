//! Tests the read-only survey: the list of systems, the description and the recording.

use std::sync::Arc;

use apelora_lab::redfish::{HttpsServer, Personality, RedfishBmc, TlsVersion};
use apelora_redfish::{Survey, SystemChoice};
use serde_json::{Value, json};
use uuid::Uuid;

use crate::recordings::replay;
use crate::support::{PASSWORD, USER, Wire, path, server, soon, target};

async fn survey(server: &Arc<HttpsServer<RedfishBmc>>) -> Survey {
    let target = target(SystemChoice::ByUuid(Uuid::nil()));
    Survey::open(Wire::to(server), &target, &PASSWORD.into(), soon()).await.unwrap()
}

#[tokio::test]
async fn a_recording_of_every_personality_can_be_replayed() {
    for personality in Personality::ALL {
        let server = server(RedfishBmc::new(personality, USER, PASSWORD), TlsVersion::V12);
        server.handler().set_uuid(0, "5d1c0f6e-3b7a-4c02-9a41-0c4de99a1b27");
        let recording = survey(&server).await.record(soon()).await.unwrap();
        let body = Value::Object(recording.answers);
        replay(&body).await.unwrap();
        let links_chassis = personality != Personality::Cray;
        assert_eq!(body["chassis"][0]["PowerState"].is_string(), links_chassis, "{body}");
        assert_eq!(body["managers"][0]["FirmwareVersion"] == "1.10", links_chassis, "{body}");
        assert_eq!(
            body["reset_action_info"].to_string().contains("ForceOff"),
            personality == Personality::Supermicro
        );
        assert_eq!(recording.private.contains("LAB4711X"), personality == Personality::Cisco);
        assert_eq!(server.handler().resets(), 0);
    }
}

#[tokio::test]
async fn all_systems_are_listed() {
    let server = server(RedfishBmc::new(Personality::Nvidia, USER, PASSWORD), TlsVersion::V12);
    let systems = survey(&server).await.systems(soon()).await.unwrap();
    let paths: Vec<_> = systems.iter().map(|reading| reading.system.as_str()).collect();
    assert_eq!(paths, ["/redfish/v1/Systems/Host", "/redfish/v1/Systems/Board"]);
}

#[tokio::test]
async fn an_unreadable_manager_is_recorded_with_its_status() {
    let server = server(RedfishBmc::new(Personality::Dell, USER, PASSWORD), TlsVersion::V12);
    server.handler().set_resource("/redfish/v1/Managers/bmc", 403, Value::Null);
    let recording = survey(&server).await.record(soon()).await.unwrap();
    assert_eq!(
        recording.answers["managers"],
        json!([{"@odata.id": "/redfish/v1/Managers/bmc", "status": 403}])
    );
}

#[tokio::test]
async fn a_named_system_is_recorded_without_the_collection() {
    let server = server(RedfishBmc::new(Personality::Nvidia, USER, PASSWORD), TlsVersion::V12);
    server.handler().set_resource("/redfish/v1/Systems", 500, Value::Null);
    let target = target(path("/redfish/v1/Systems/Host"));
    let survey = Survey::open(Wire::to(&server), &target, &PASSWORD.into(), soon()).await.unwrap();
    let body = Value::Object(survey.record(soon()).await.unwrap().answers);
    assert_eq!(body["system"].as_array().unwrap().len(), 1);
    replay(&body).await.unwrap();
}
