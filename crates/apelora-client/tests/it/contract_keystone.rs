//! Replays logins recorded from a real Keystone. The client must send the same request and understand the
//! response.

use std::path::{Path, PathBuf};

use apelora_client::{
    Auth, Client, ClientConfig, ClientError, EndpointInterface, IdOrName, Login, LoginCredentials,
    RequestedScope,
};
use apelora_lab::redfish::{FullResponse, HttpReply};
use serde_json::{Value, json};

use crate::lab::{StubServer, config};

/// Returns the directory of the recordings. `APELORA_TEST_DATA` overrides the location in the workspace.
fn recordings_dir() -> PathBuf {
    let above = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().map(|folder| folder.join("tests/data"));
    let mut places = variable("APELORA_TEST_DATA").map(PathBuf::from).into_iter().chain(above);
    let found = places.find(|folder| folder.join("policy/keystone").is_dir());
    found.expect("tests/data/policy, or a folder that APELORA_TEST_DATA names").join("policy/keystone")
}

#[expect(clippy::disallowed_methods, reason = "the one place where these tests read the environment")]
pub(crate) fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok()
}

/// Converts a recorded request into the equivalent login configuration.
fn log_in(auth: &Value, url: String, region: &str) -> Option<Login> {
    let text = |value: &Value| value.as_str().map(str::to_owned);
    let user = &auth["identity"]["password"]["user"];
    let credential = &auth["identity"]["application_credential"];
    let credentials = if let Some(id) = text(&credential["id"]) {
        let secret = text(&credential["secret"])?.into();
        LoginCredentials::ApplicationCredential { id, secret }
    } else {
        LoginCredentials::Password {
            user: IdOrName::Id(text(&user["id"])?),
            password: text(&user["password"])?.into(),
        }
    };
    let scope = match (&auth["scope"], text(&auth["scope"]["project"]["id"])) {
        (Value::Null, _) => RequestedScope::Implicit,
        (_, Some(project)) => RequestedScope::Project(IdOrName::Id(project)),
        (scope, None) if scope["system"]["all"] == true => RequestedScope::System,
        _ => return None,
    };
    Some(Login { url, credentials, scope, interface: EndpointInterface::Public, region: Some(region.into()) })
}

#[tokio::test]
async fn contract_keystone_log_ins() {
    let mut cases = 0;
    let mut left_out = Vec::new();
    for file in std::fs::read_dir(recordings_dir()).unwrap() {
        let path = file.unwrap().path();
        let name = path.file_name().unwrap().to_string_lossy().into_owned();
        if !name.starts_with("token-") {
            continue;
        }
        let recorded: Value = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
        let (request, response) = (&recorded["issue"]["request"], &recorded["issue"]["response"]);
        let status = u16::try_from(response["status"].as_u64().unwrap()).unwrap();
        let answer =
            FullResponse::json(status, &response["body"]).with_header("X-Subject-Token", "recorded-token");
        let keystone = StubServer::start([HttpReply::Full(answer)]).await;
        let api = StubServer::start([HttpReply::Full(FullResponse::json(200, &json!({"uuid": "u1"})))]).await;
        let client = |region: &str, endpoint: Option<String>| {
            let login = log_in(&request["body"]["auth"], keystone.url(), region)?;
            Some(
                Client::new(ClientConfig { endpoint, auth: Auth::Keystone(Box::new(login)), ..config() })
                    .unwrap(),
            )
        };
        let Some(asking) = client("RegionOne", Some(api.url())) else {
            left_out.push(name);
            continue;
        };
        asking.node("n1").await.unwrap_or_else(|error| panic!("{name}: {error}"));
        assert_eq!(api.requests()[0].header("x-auth-token"), Some("recorded-token"), "{name}");
        let requests = keystone.requests();
        assert_eq!(
            (requests[0].method.as_str(), requests[0].path.as_str()),
            ("POST", "/v3/auth/tokens"),
            "{name}"
        );
        let sent: Value = serde_json::from_slice(&requests[0].body).unwrap();
        assert_eq!(sent, request["body"], "{name}");

        // The error for an unknown region shows that the client read the catalogue.
        let outcome = client("nowhere", None).unwrap().node("n1").await;
        assert!(
            matches!(&outcome, Err(ClientError::Login(error)) if error.contains("in region nowhere")),
            "{name}: {outcome:?}"
        );
        cases += 1;
    }
    println!(
        "{cases} recorded log-ins; left out, because they are of kinds that this client has not: {left_out:?}"
    );
    assert!(cases > 0, "no recorded log-in was found");
}
