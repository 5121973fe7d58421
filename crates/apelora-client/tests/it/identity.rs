//! Tests how the client authenticates.

use apelora_client::{
    Auth, Client, ClientConfig, ClientError, Domain, EndpointInterface, IdOrName, Login, LoginCredentials,
    RequestedScope,
};
use apelora_lab::keystone::{Keystone, KeystoneCall};
use apelora_lab::redfish::{FullResponse, HttpReply, HttpsServer, ListenerHandle};
use apelora_server::AuthStrategy;
use serde_json::json;

use crate::lab::{StubServer, TestServer, config, expect_refusal, fault, https, node};

const PASSWORD: &str = "S3cr3t-\"marker\"";

#[tokio::test]
async fn a_basic_user_is_who_asserts() {
    // The password is `secret`.
    let users = "admin:$2b$05$s2cUKv74ee1mKpoU3kRiqOKUQScwfzR13pSOplP0F3119A0G..Pbq\n";
    let server = TestServer::start_with(|config, folder| {
        let user_file = folder.join("users");
        std::fs::write(&user_file, users).unwrap();
        config.auth = AuthStrategy::HttpBasic { user_file };
    })
    .await;
    assert!(server.folder.path().join("users").exists());
    let basic = |password: &str| Auth::HttpBasic { user: "admin".into(), password: password.into() };
    let client = server.client_as(basic("secret"));
    node(&client, "n1").await;
    let hold =
        apelora_client::api::NewMaintenanceEntry { entry_type: "operator_hold".into(), ..Default::default() };
    assert_eq!(client.add_entry("n1", &hold).await.unwrap().asserted_by.as_deref(), Some("admin"));
    for wrong in [basic("wrong"), Auth::None, Auth::Token("secret".into())] {
        assert_eq!(expect_refusal(server.client_as(wrong).node("n1").await).status, 401);
    }
}

/// A simulated Keystone with one user and one project. Its catalogue points to the API under test.
struct TestKeystone {
    keystone: std::sync::Arc<HttpsServer<Keystone>>,
    listener: ListenerHandle,
}

impl TestKeystone {
    async fn start(api: &str) -> Self {
        let keystone = https(Keystone::new(Keystone::account("alice", PASSWORD, "rack", "Default")));
        let listener = keystone.listen("127.0.0.1:0".parse().unwrap()).await.unwrap();
        let cloud = Self { keystone, listener };
        cloud.set_login_answer(api, "token-1");
        cloud
    }

    fn set_login_answer(&self, api: &str, token: &str) {
        let body = json!({"token": {"catalog": [{"type": "baremetal", "endpoints": [
            {"interface": "public", "region": "RegionOne", "url": format!("{api}/v1")}]}]}});
        let reply = HttpReply::Full(FullResponse::json(201, &body).with_header("X-Subject-Token", token));
        self.keystone.handler().override_reply(KeystoneCall::LogIn, Some(reply));
    }

    fn log_in(&self) -> Login {
        let name = |name: &str| IdOrName::Name { name: name.into(), domain: Domain::Name("Default".into()) };
        Login {
            url: format!("https://{}/v3", self.listener.address()),
            credentials: LoginCredentials::Password { user: name("alice"), password: PASSWORD.into() },
            scope: RequestedScope::Project(name("rack")),
            interface: EndpointInterface::Public,
            region: None,
        }
    }

    fn client(&self, endpoint: Option<String>) -> Client {
        Client::new(ClientConfig { endpoint, auth: Auth::Keystone(Box::new(self.log_in())), ..config() })
            .unwrap()
    }
}

#[tokio::test]
async fn a_log_in_gives_token_and_address() {
    let api = StubServer::start([HttpReply::Full(FullResponse::json(200, &json!({"uuid": "u1"})))]).await;
    let cloud = TestKeystone::start(&api.url()).await;
    let client = cloud.client(None);
    client.node("n1").await.unwrap();
    client.node("n2").await.unwrap();
    let tokens: Vec<_> =
        api.requests().iter().map(|request| request.header("x-auth-token").unwrap().to_owned()).collect();
    assert_eq!(tokens, ["token-1", "token-1"]);
    assert_eq!(api.requests()[0].path, "/v1/nodes/n1");
    assert_eq!(cloud.keystone.handler().count(KeystoneCall::LogIn), 1, "once for all requests");
    let body: serde_json::Value =
        serde_json::from_slice(&cloud.keystone.handler().last(KeystoneCall::LogIn).unwrap().body).unwrap();
    assert_eq!(body["auth"], Keystone::account("alice", PASSWORD, "rack", "Default"));
    assert!(!format!("{client:?}").contains("S3cr3t") && !format!("{client:?}").contains("token-1"));

    // A configured address takes precedence over the catalogue.
    let other = StubServer::start([HttpReply::Full(FullResponse::json(200, &json!({"uuid": "u1"})))]).await;
    cloud.client(Some(other.url())).node("n3").await.unwrap();
    assert_eq!((api.requests().len(), other.requests().len()), (2, 1));
}

#[tokio::test]
async fn a_token_that_has_ended_is_replaced_once() {
    let unknown = || HttpReply::Full(fault(401, "who?"));
    let api = StubServer::start([
        unknown(),
        HttpReply::Full(FullResponse::json(200, &json!({"uuid": "u1"}))),
        unknown(),
    ])
    .await;
    let cloud = TestKeystone::start(&api.url()).await;
    let client = cloud.client(None);
    client.node("n1").await.unwrap();
    assert_eq!(cloud.keystone.handler().count(KeystoneCall::LogIn), 2);
    assert_eq!(expect_refusal(client.node("n1").await).status, 401);
    assert_eq!((cloud.keystone.handler().count(KeystoneCall::LogIn), api.requests().len()), (3, 4));
}

#[tokio::test]
async fn a_refused_log_in_says_what_to_check_and_repeats_nothing() {
    let api = StubServer::start([HttpReply::Full(FullResponse::json(200, &json!({"uuid": "u1"})))]).await;
    let cloud = TestKeystone::start(&api.url()).await;
    for (reply, wanted) in [
        (
            HttpReply::Full(FullResponse::json(401, &json!({"error": {"code": 401, "message": PASSWORD}}))),
            "OS_PASSWORD",
        ),
        (
            HttpReply::Full(FullResponse::json(400, &json!({"error": {"code": 400, "message": PASSWORD}}))),
            "OS_ variables",
        ),
        (HttpReply::Full(FullResponse::empty(503)), "not available"),
        (HttpReply::Full(FullResponse::json(200, &json!({}))), "OS_AUTH_URL"),
        (HttpReply::Full(FullResponse::json(201, &json!({"token": {}}))), "OS_AUTH_URL"),
        (
            HttpReply::Full(
                FullResponse::json(201, &json!({"token": {"catalog": []}}))
                    .with_header("X-Subject-Token", "t"),
            ),
            "no public address",
        ),
    ] {
        cloud.keystone.handler().override_reply(KeystoneCall::LogIn, Some(reply));
        let outcome = cloud.client(None).node("n1").await;
        let Err(error @ ClientError::Login(_)) = outcome else { panic!("{wanted}: {outcome:?}") };
        assert!(error.to_string().contains(wanted) && !error.to_string().contains("S3cr3t"), "{error}");
    }
    assert!(api.requests().is_empty(), "nobody is told anything without a token");
}

#[tokio::test]
async fn a_catalogue_that_leads_away_from_tls_is_not_followed() {
    let api = StubServer::start([HttpReply::Full(FullResponse::empty(200))]).await;
    let cloud = TestKeystone::start(&api.url()).await;
    cloud.set_login_answer("http://ironic.example.org:6385", "token-1");
    let outcome = cloud.client(None).node("n1").await;
    assert!(
        matches!(&outcome, Err(ClientError::Setting(error)) if error.contains("catalogue")),
        "{outcome:?}"
    );
}
