//! Tests Keystone login in the web UI: starting and ending sessions, rejected logins, and rate limiting.

use apelora_lab::keystone::{Keystone, KeystoneCall};
use apelora_lab::redfish::{FullResponse, HttpReply};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;

use crate::client::{self, HttpResponse};
use crate::cloud::{Cloud, recorded};
use crate::goldens::user_line;
use crate::lab::Lab;

const OWN_PAGE: (&str, &str) = ("Sec-Fetch-Site", "same-origin");
const TOKEN: &str = "gAAAAAB-person_token==";

/// Starts a server whose Keystone has one user, a system-scoped operator.
async fn start_with_operator() -> Cloud {
    let cloud = Cloud::start().await;
    allow_login(&cloud, " s3cret&+", TOKEN);
    cloud
}

/// Makes Keystone issue `token` for a login with `password`.
fn allow_login(cloud: &Cloud, password: &str, token: &str) {
    let mut auth = Keystone::account("ada", password, "", "Default");
    auth["scope"] = json!({"system": {"all": true}});
    cloud.keystone.handler().add_user(auth, token, recorded("system-admin"));
}

async fn log_in(cloud: &Cloud, password: &str, next: &str, extra_headers: &[(&str, &str)]) -> HttpResponse {
    let fields = [("user", "ada"), ("password", password), ("next", next)];
    let form = form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish();
    let headers = [&[OWN_PAGE], extra_headers].concat();
    client::send(cloud.lab.address, "POST", "/ui/login", &headers, Some(form.as_bytes())).await
}

async fn open(cloud: &Cloud, path: &str, headers: &[(&str, &str)]) -> HttpResponse {
    client::send(cloud.lab.address, "GET", path, headers, None).await
}

#[tokio::test]
async fn a_session_begins_with_the_form_and_ends_with_the_token() {
    let cloud = start_with_operator().await;
    let asked = open(&cloud, "/ui/holds?type=x", &[]).await.expect(401);
    assert!(asked.body.contains("name=\"next\" value=\"/ui/holds?type=x\""), "{}", asked.body);
    assert_eq!(asked.header("refresh"), None);
    // Browsers omit the session cookie after a link from another site. The page then reloads itself.
    let from_chat = open(&cloud, "/ui/holds", &[("Sec-Fetch-Site", "cross-site")]).await.expect(401);
    assert_eq!(from_chat.header("refresh"), Some("0"));

    let refused = log_in(&cloud, "s3cret&+", "/ui/nodes", &[]).await.expect(401);
    assert!(refused.body.contains("Keystone refused it.") && refused.body.contains("value=\"ada\""));
    assert!(!refused.body.contains("s3cret") && refused.header("set-cookie").is_none());

    let entered = log_in(&cloud, " s3cret&+", "/ui/nodes?x=1", &[]).await.expect(303);
    assert_eq!(entered.header("location"), Some("/ui/nodes?x=1"));
    let cookie = format!("apelora_session={TOKEN}");
    let attributes = "; Path=/ui/; HttpOnly; SameSite=Strict";
    assert_eq!(entered.header("set-cookie"), Some(format!("{cookie}{attributes}").as_str()));
    for next in ["https://site.example", "//site.example", "/v1", ""] {
        assert_eq!(log_in(&cloud, " s3cret&+", next, &[]).await.header("location"), Some("/ui/"), "{next}");
    }

    let session = [("Cookie", cookie.as_str())];
    let page = open(&cloud, "/ui/nodes", &[("Cookie", &format!("a=b; {cookie}; c=d"))]).await.expect(200);
    assert!(page.body.contains("Log out") && page.body.contains("system-admin"), "{}", page.body);
    // The API ignores the session cookie, because another site could make the browser send it.
    open(&cloud, "/v1/nodes", &session).await.expect(401);
    let foreign = [("Cookie", cookie.as_str()), ("Sec-Fetch-Site", "cross-site")];
    client::send(cloud.lab.address, "POST", "/ui/logout", &foreign, None).await.expect(403);
    open(&cloud, "/ui/nodes", &session).await.expect(200);

    let left = client::send(cloud.lab.address, "POST", "/ui/logout", &[session[0], OWN_PAGE], None).await;
    assert!(left.expect(303).header("set-cookie").unwrap().starts_with("apelora_session=; Max-Age=0;"));
    assert_eq!(cloud.keystone.handler().count(KeystoneCall::Revoke), 1);
    open(&cloud, "/ui/nodes", &session).await.expect(401);
    let late = [session[0], OWN_PAGE];
    let late = client::send(cloud.lab.address, "POST", "/ui/nodes/n1", &late, None).await.expect(401);
    assert!(late.body.contains("You are no longer logged in. Nothing was changed."), "{}", late.body);
}

#[tokio::test]
async fn a_new_login_ends_the_session_before_it() {
    const NEXT: &str = "gAAAAAB-next_token==";
    let cloud = start_with_operator().await;
    log_in(&cloud, " s3cret&+", "", &[]).await.expect(303);
    allow_login(&cloud, "other", NEXT);
    let old = format!("apelora_session={TOKEN}");
    let next = log_in(&cloud, "other", "", &[("Cookie", &old)]).await.expect(303);
    assert!(next.header("set-cookie").unwrap().starts_with(&format!("apelora_session={NEXT};")));
    assert_eq!(cloud.keystone.handler().count(KeystoneCall::Revoke), 1);
    open(&cloud, "/ui/nodes", &[("Cookie", &old)]).await.expect(401);
    open(&cloud, "/ui/nodes", &[("Cookie", &format!("apelora_session={NEXT}"))]).await.expect(200);
}

#[tokio::test]
async fn the_session_is_for_encrypted_connections_where_there_are_some() {
    let cloud = start_with_operator().await;
    assert!(!log_in(&cloud, " s3cret&+", "", &[]).await.header("set-cookie").unwrap().contains("Secure"));
    let cloud = Cloud::configured(|_| {}, |config| config.proxy_headers = true).await;
    allow_login(&cloud, "p", TOKEN);
    let through_proxy = log_in(&cloud, "p", "", &[("X-Forwarded-Proto", "https")]).await.expect(303);
    assert!(through_proxy.header("set-cookie").unwrap().ends_with("; Secure"));
}

#[tokio::test]
async fn nobody_can_try_passwords_quickly() {
    let cloud = start_with_operator().await;
    for _ in 0..10 {
        log_in(&cloud, "wrong", "", &[]).await.expect(401);
    }
    let limited = log_in(&cloud, " s3cret&+", "", &[]).await.expect(429);
    assert!(limited.header("retry-after").is_some() && limited.body.contains("Too many wrong passwords."));

    // With Basic authentication, the limit holds also while the right password is cached.
    let folder = tempfile::tempdir().unwrap();
    let user_file = folder.path().join("users");
    std::fs::write(&user_file, [user_line("ada", "p"), user_line("bob", "q")].concat()).unwrap();
    let lab =
        Lab::configured(|config| config.auth = apelora_server::AuthStrategy::HttpBasic { user_file }).await;
    let get = async |who: &str| {
        let credentials = format!("Basic {}", STANDARD.encode(who));
        client::send(lab.address, "GET", "/v1/nodes", &[("Authorization", &credentials)], None).await
    };
    get("ada:p").await.expect(200);
    for _ in 0..10 {
        get("ada:wrong").await.expect(401);
        get("bob:wrong").await.expect(401);
    }
    assert!(get("ada:guess").await.expect(429).fault().contains("Too many wrong passwords"));
    get("ada:p").await.expect(429);
    get("bob:q").await.expect(429);
}

#[tokio::test]
async fn a_keystone_that_does_not_answer_is_not_a_wrong_password() {
    let cloud = start_with_operator().await;
    cloud
        .keystone
        .handler()
        .override_reply(KeystoneCall::LogIn, Some(HttpReply::Full(FullResponse::empty(500))));
    let failed = log_in(&cloud, " s3cret&+", "", &[]).await.expect(503);
    assert!(failed.body.contains("Keystone does not answer."), "{}", failed.body);
}
