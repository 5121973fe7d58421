//! Replays answers of MAAS through the client. `tests/data/maas/README.md` describes their format.

use std::fs;
use std::path::{Path, PathBuf};

use apelora_lab::https::{FullResponse, HttpReply};
use apelora_lab::maas::{MaasFault, USER};
use apelora_maas::{Conversation, MaasError, PowerOffAnswer, PowerState, SendReport};
use serde_json::Value;
use uuid::Uuid;

use super::{KEY, Lab, Target, soon};

/// Replays the project's own answers, or those in the folder `APELORA_MAAS_RECORDINGS`.
#[tokio::test]
async fn contract_replay_maas() {
    let own = || Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/data/maas/answers");
    let folder = std::env::var_os("APELORA_MAAS_RECORDINGS").map_or_else(own, PathBuf::from);
    let entries = fs::read_dir(&folder).unwrap_or_else(|error| panic!("{}: {error}", folder.display()));
    let mut files: Vec<PathBuf> = entries.map(|entry| entry.unwrap().path()).collect();
    files.retain(|file| file.extension().is_some_and(|extension| extension == "json"));
    files.sort();
    assert!(!files.is_empty(), "{}: the folder has no *.json file", folder.display());
    for file in files {
        // The last name that is printed tells which file has failed.
        println!("{}", file.display());
        let recording: Value = serde_json::from_slice(&fs::read(&file).unwrap()).unwrap();
        let request = &recording["request"];
        let body = &recording["body"];
        match (recording["errors"].as_array(), request["query"].as_str()) {
            (Some(errors), _) => replay_errors(errors).await,
            (_, Some("op=query_power_state")) => replay_power(body).await,
            (_, Some("op=power_off")) => replay_power_off(body).await,
            _ if request["path"] == "/MAAS/api/2.0/version/" => replay_version(body).await,
            _ => replay_machine(body).await,
        }
    }
}

fn answer_with(lab: &Lab, response: FullResponse) {
    lab.maas().set_fault(Some(MaasFault::FixedReply(HttpReply::Full(response))));
}

async fn replay_version(body: &Value) {
    let lab = Lab::new().await;
    answer_with(&lab, FullResponse::json(200, body));
    // The client accepts the version. Its next request gets the same body, which describes no user.
    let error = lab.open().await.unwrap_err();
    assert!(matches!(error, MaasError::BadJson("the user of the API key")), "{error}");
}

async fn replay_machine(machine: &Value) {
    let lab = Lab::new().await;
    let target = Target { system: machine["system_id"].as_str().unwrap().to_owned(), ..lab.target.clone() };
    let mut client = Conversation::open(&target, &KEY.into(), soon()).await.unwrap();
    answer_with(&lab, FullResponse::json(200, machine));
    let refusal = match machine["power_type"].as_str().unwrap() {
        "ipmi" if machine["locked"] == true => Some("locked in MAAS".to_owned()),
        "ipmi" => None,
        other => Some(format!("its power type in MAAS is `{other}`")),
    };
    match (client.identity(soon()).await, refusal) {
        (Ok(uuid), None) => assert_eq!(uuid.as_deref(), machine["hardware_uuid"].as_str()),
        (Err(error), Some(refusal)) => assert!(error.to_string().contains(&refusal), "{error}"),
        other => panic!("{other:?}"),
    }
    assert_eq!(client.rights_doubt().is_some(), machine["owner"].as_str().is_some_and(|owner| owner != USER));
}

async fn replay_power(body: &Value) {
    let lab = Lab::new().await;
    let mut client = lab.open().await.unwrap();
    answer_with(&lab, FullResponse::json(200, body));
    let word = body["state"].as_str().unwrap();
    let expected = match word {
        "on" => PowerState::On,
        "off" => PowerState::Off,
        _ => PowerState::Unknown,
    };
    assert_eq!(client.power(soon()).await.unwrap(), (expected, word.to_owned()));
}

async fn power_off(lab: &Lab, client: &mut Conversation, response: FullResponse) -> PowerOffAnswer {
    lab.maas().set_fault(None);
    client.identity(soon()).await.unwrap();
    answer_with(lab, response);
    match client.power_off(Uuid::nil(), &mut || true, soon()).await {
        SendReport::MaybeSent(answer) => answer,
        SendReport::NotSent(why) => panic!("{why}"),
    }
}

async fn replay_power_off(body: &Value) {
    let lab = Lab::new().await;
    let mut client = lab.open().await.unwrap();
    let answer = power_off(&lab, &mut client, FullResponse::json(200, body)).await;
    assert!(
        matches!(
            (&answer, body),
            (PowerOffAnswer::Nothing, Value::Null) | (PowerOffAnswer::Accepted, Value::Object(_))
        ),
        "{answer:?}"
    );
}

/// No error is taken as a reading or as an accepted power-off, and the text of a 401 is dropped.
async fn replay_errors(errors: &[Value]) {
    let lab = Lab::new().await;
    let mut client = lab.open().await.unwrap();
    for error in errors {
        let status = u16::try_from(error["status"].as_u64().unwrap()).unwrap();
        let response =
            FullResponse { body: error["body"].as_str().unwrap().into(), ..FullResponse::empty(status) };
        let answer = power_off(&lab, &mut client, response).await;
        let reading = client.power(soon()).await.unwrap_err();
        let is_right = match (&answer, &reading) {
            (PowerOffAnswer::Denied(401), MaasError::Denied) => status == 401,
            (PowerOffAnswer::Denied(403), MaasError::Forbidden) => status == 403,
            (PowerOffAnswer::Failed { status: 404, .. }, MaasError::NotFound) => status == 404,
            (PowerOffAnswer::Failed { status: sent, .. }, MaasError::Status { status: read, .. }) => {
                [*sent, *read] == [status; 2] && !matches!(status, 401 | 403 | 404)
            }
            _ => false,
        };
        assert!(is_right, "{error}: {answer:?}, {reading:?}");
    }
}
