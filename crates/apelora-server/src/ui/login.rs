//! Logs people in with their Keystone account.
//!
//! The session is the Keystone token itself, in a cookie that scripts cannot read. The server stores nothing.
//! The session therefore works on every Apelora server behind a load balancer, and ends when the token
//! expires or is revoked.

use std::sync::Arc;
use std::time::Duration;

use apelora_keystone::{Credentials, Token};
use apelora_pages::{Form, LoginForm, Viewer};
use axum::Router;
use axum::body::to_bytes;
use axum::extract::{Request, State};
use axum::response::{Html, IntoResponse as _, Response};
use axum::routing::post;
use http::header::{COOKIE, LOCATION, RETRY_AFTER, SET_COOKIE};
use http::{HeaderMap, HeaderValue, StatusCode};
use tokio::time::timeout;

use super::pages::START_PAGE;
use crate::auth::{TOKEN, TokenAuth};
use crate::request_pipeline::Api;

/// The name of the session cookie.
const SESSION_COOKIE: &str = "apelora_session";
/// The cookie's attributes. Its path makes browsers send it only to the web UI, not to the API.
const COOKIE_ATTRIBUTES: &str = "Path=/ui/; HttpOnly; SameSite=Strict";
/// Maximum size of a cookie in bytes. Browsers drop larger ones.
const COOKIE_MAX: usize = 4_000;
/// Maximum size of the login form in bytes.
const FORM_MAX: usize = 16 << 10;

/// Returns the routes for logging in and out.
pub(super) fn routes(api: &Arc<Api>) -> Router {
    let to_start = async || see_other(START_PAGE);
    Router::new()
        .route("/ui/login", post(log_in).get(to_start))
        .route("/ui/logout", post(log_out).get(to_start))
        .with_state(Arc::clone(api))
}

/// Copies the token from the session cookie into `X-Auth-Token`, unless that header is already present.
pub(super) fn add_token(headers: &mut HeaderMap) {
    if !headers.contains_key(TOKEN)
        && let Some(token) = session_token(headers)
    {
        headers.insert(TOKEN, token.header());
    }
}

fn session_token(headers: &HeaderMap) -> Option<Token> {
    let cookies = headers.get_all(COOKIE).iter().filter_map(|cookies| cookies.to_str().ok());
    let mut pairs =
        cookies.flat_map(|cookies| cookies.split(';')).filter_map(|cookie| cookie.split_once('='));
    let (_, token) = pairs.find(|(name, _)| name.trim() == SESSION_COOKIE)?;
    Token::parse(token.as_bytes()).ok()
}

/// Renders the login page. `next` is the URL to open after a successful login.
pub(super) fn page(api: &Api, status: StatusCode, problem: &str, next: &str, typed: &Form) -> Response {
    let viewer = Viewer::new("", Vec::new(), api.app.now());
    let page = apelora_pages::login(&viewer, &LoginForm { error: problem, next, submitted: typed });
    (status, Html(page)).into_response()
}

async fn log_in(State(api): State<Arc<Api>>, request: Request) -> Response {
    let Some(tokens) = api.authenticator.keystone() else { return see_other(START_PAGE) };
    let (parts, body) = request.into_parts();
    let body = timeout(api.body_timeout, to_bytes(body, FORM_MAX)).await;
    let Ok(Ok(body)) = body else {
        let problem = format!("The form did not arrive whole, or is larger than {} KiB.", FORM_MAX >> 10);
        return page(&api, StatusCode::BAD_REQUEST, &problem, START_PAGE, &Form::default());
    };
    let form = Form::parse(&body);
    let next = Some(form.get("next")).filter(|next| next.starts_with(START_PAGE)).unwrap_or(START_PAGE);
    let refuse = |status, problem: &str| page(&api, status, problem, next, &form);

    let domain = Some(form.get("domain")).filter(|domain| !domain.is_empty()).unwrap_or("Default");
    let account = Credentials {
        username: form.get("user").to_owned(),
        password: form.password().into(),
        user_domain_name: domain.to_owned(),
        project_name: form.get("project").to_owned(),
        project_domain_name: domain.to_owned(),
    };
    let attempt = match api.login_limit.attempt(&parts, &account.username).await {
        Ok(attempt) => attempt,
        Err(wait) => {
            let problem = format!("Too many wrong passwords. Try again in {} s.", whole_secs(wait));
            let mut response = refuse(StatusCode::TOO_MANY_REQUESTS, &problem);
            response.headers_mut().insert(RETRY_AFTER, HeaderValue::from(whole_secs(wait)));
            return response;
        }
    };
    match tokens.log_in_as(&account).await {
        Ok(Some(token)) if token.header().len() > COOKIE_MAX => refuse(
            StatusCode::BAD_REQUEST,
            "Your token is too long for a browser. Use the command line, or Fernet tokens in Keystone.",
        ),
        Ok(Some(token)) => {
            end_session(tokens, &parts.headers).await;
            let is_encrypted = api.address.base(&parts.uri, &parts.headers).starts_with("https:");
            let secure = if is_encrypted { "; Secure" } else { "" };
            let cookie = [format!("{SESSION_COOKIE}=").as_bytes(), token.header().as_bytes()].concat();
            let cookie = [&cookie, format!("; {COOKIE_ATTRIBUTES}{secure}").as_bytes()].concat();
            with_cookie(see_other(next), &cookie)
        }
        Ok(None) => {
            attempt.failed();
            let problem = if account.project_name.is_empty() {
                "Keystone refused it. Check user name and password. If you have no role on the whole system, name your \
                 project."
            } else {
                "Keystone refused it. Check user name, password, project and domain."
            };
            refuse(StatusCode::UNAUTHORIZED, problem)
        }
        Err(_) => refuse(StatusCode::SERVICE_UNAVAILABLE, "Keystone does not answer. Please try again."),
    }
}

/// Logs out and revokes the token, so that a copy of the cookie cannot be used.
async fn log_out(State(api): State<Arc<Api>>, request: Request) -> Response {
    if let Some(tokens) = api.authenticator.keystone() {
        end_session(tokens, request.headers()).await;
    }
    with_cookie(
        see_other(START_PAGE),
        format!("{SESSION_COOKIE}=; Max-Age=0; {COOKIE_ATTRIBUTES}").as_bytes(),
    )
}

async fn end_session(tokens: &TokenAuth, headers: &HeaderMap) {
    if let Some(token) = session_token(headers) {
        tokens.revoke(&token).await;
    }
}

fn see_other(address: &str) -> Response {
    let address = HeaderValue::from_str(address).unwrap_or(HeaderValue::from_static(START_PAGE));
    (StatusCode::SEE_OTHER, [(LOCATION, address)]).into_response()
}

fn with_cookie(mut response: Response, cookie: &[u8]) -> Response {
    if let Ok(mut cookie) = HeaderValue::from_bytes(cookie) {
        cookie.set_sensitive(true);
        response.headers_mut().insert(SET_COOKIE, cookie);
    }
    response
}

/// Returns the whole seconds in `wait`, plus one.
fn whole_secs(wait: Duration) -> u64 {
    wait.as_secs() + 1
}
