//! A simulated Keystone for the validation of tokens.
//!
//! One service account and any registered users can log in. Token validation returns the response body that
//! the test registered for the token. The simulator runs on [`HttpsServer`](crate::https::HttpsServer).

use std::collections::{HashMap, HashSet};
use std::sync::{Mutex, MutexGuard, PoisonError};

use serde_json::{Value, json};

use crate::https::{FullResponse, Handler, HttpReply, ReceivedRequest};

/// A request to Keystone.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum KeystoneCall {
    /// `POST /v3/auth/tokens`.
    LogIn,
    /// `GET /v3/auth/tokens`.
    Validate,
    /// `DELETE /v3/auth/tokens`.
    Revoke,
}

/// A Keystone with one service account and the registered tokens.
#[derive(Debug)]
pub struct Keystone {
    state: Mutex<KeystoneState>,
}

#[derive(Debug, Default)]
struct KeystoneState {
    /// The `auth` object with which the service account logs in.
    account: Value,
    /// The registered users: each user's `auth` object, and the token issued on login.
    users: Vec<(Value, String)>,
    issued_at: String,
    expires_at: String,
    /// For each registered token: the body that its validation returns, and whether it has expired.
    tokens: HashMap<String, (Value, bool)>,
    service_tokens: HashSet<String>,
    overrides: HashMap<KeystoneCall, HttpReply>,
    calls: Vec<(KeystoneCall, ReceivedRequest)>,
    login_count: usize,
}

impl Keystone {
    /// Creates a simulated Keystone that issues tokens valid for one hour.
    ///
    /// `auth` is the exact JSON object that the service account must send to log in.
    #[must_use]
    pub fn new(auth: Value) -> Self {
        Self {
            state: Mutex::new(KeystoneState {
                account: auth,
                issued_at: "2026-11-30T00:00:00.000000Z".to_owned(),
                expires_at: "2026-11-30T01:00:00.000000Z".to_owned(),
                ..KeystoneState::default()
            }),
        }
    }

    /// Builds the `auth` object of a service account. `domain` names both the user's and the project's
    /// domain.
    #[must_use]
    pub fn account(user: &str, password: &str, project: &str, domain: &str) -> Value {
        json!({
            "identity": {"methods": ["password"], "password": {"user": {
                "name": user, "domain": {"name": domain}, "password": password}}},
            "scope": {"project": {"name": project, "domain": {"name": domain}}}})
    }

    /// Registers a token, and the response body returned when it is validated.
    pub fn add_token(&self, token: &str, body: Value) {
        self.state().tokens.insert(token.to_owned(), (body, false));
    }

    /// Registers a user. Logging in with `auth` returns `token`, and validating the token returns `body`.
    pub fn add_user(&self, auth: Value, token: &str, body: Value) {
        self.state().users.push((auth, token.to_owned()));
        self.add_token(token, body);
    }

    /// Registers an expired token. Validation finds the token only if the request allows expired tokens.
    pub fn add_expired_token(&self, token: &str, body: Value) {
        self.state().tokens.insert(token.to_owned(), (body, true));
    }

    /// Removes a token, as if it was revoked.
    pub fn revoke_token(&self, token: &str) {
        self.state().tokens.remove(token);
    }

    /// Revokes all tokens of the service account.
    pub fn revoke_service_tokens(&self) {
        self.state().service_tokens.clear();
    }

    /// Sets the credentials that the service account must log in with.
    pub fn set_account(&self, auth: Value) {
        self.state().account = auth;
    }

    /// Sets the issue and expiry times of the service account's new tokens.
    pub fn set_token_lifetime(&self, issued_at: &str, expires_at: &str) {
        let mut state = self.state();
        state.issued_at = issued_at.to_owned();
        state.expires_at = expires_at.to_owned();
    }

    /// Overrides the reply to all requests of the kind `call`. `None` removes the override.
    pub fn override_reply(&self, call: KeystoneCall, reply: Option<HttpReply>) {
        let overrides = &mut self.state().overrides;
        match reply {
            Some(reply) => drop(overrides.insert(call, reply)),
            None => drop(overrides.remove(&call)),
        }
    }

    /// The number of received requests of the kind `call`.
    #[must_use]
    pub fn count(&self, call: KeystoneCall) -> usize {
        self.state().calls.iter().filter(|(kind, _)| *kind == call).count()
    }

    /// The last received request of the kind `call`.
    #[must_use]
    pub fn last(&self, call: KeystoneCall) -> Option<ReceivedRequest> {
        self.state().calls.iter().rev().find(|(kind, _)| *kind == call).map(|(_, request)| request.clone())
    }

    fn state(&self) -> MutexGuard<'_, KeystoneState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Handler for Keystone {
    fn answer(&self, request: &ReceivedRequest) -> HttpReply {
        let (path, query) = request.path.split_once('?').unwrap_or((&request.path, ""));
        let call = match (request.method.as_str(), path) {
            ("POST", "/v3/auth/tokens") => KeystoneCall::LogIn,
            ("GET", "/v3/auth/tokens") => KeystoneCall::Validate,
            ("DELETE", "/v3/auth/tokens") => KeystoneCall::Revoke,
            _ => {
                let page = "<!doctype html>\n<title>404 Not Found</title>\n";
                return HttpReply::Full(FullResponse::text(404, "text/html; charset=utf-8", page));
            }
        };
        let mut state = self.state();
        state.calls.push((call, request.clone()));
        if let Some(reply) = state.overrides.get(&call) {
            return reply.clone();
        }
        HttpReply::Full(match call {
            KeystoneCall::LogIn => state.log_in(&request.body),
            KeystoneCall::Validate => state.validate(request, query),
            KeystoneCall::Revoke => state.revoke(request),
        })
    }
}

impl KeystoneState {
    fn log_in(&mut self, body: &[u8]) -> FullResponse {
        let body: Value = serde_json::from_slice(body).unwrap_or_default();
        let user = self.users.iter().find(|(auth, _)| body["auth"] == *auth);
        let token = match user {
            Some((_, token)) => token.clone(),
            None if body["auth"] == self.account => {
                self.login_count += 1;
                let token = format!("own-token-{}", self.login_count);
                self.service_tokens.insert(token.clone());
                token
            }
            None => return error(401, "The request you have made requires authentication."),
        };
        let body = json!({"token": {"methods": ["password"], "roles": [{"id": "r", "name": "service"}],
            "issued_at": self.issued_at, "expires_at": self.expires_at}});
        FullResponse::json(201, &body).with_header("X-Subject-Token", &token)
    }

    fn revoke(&mut self, request: &ReceivedRequest) -> FullResponse {
        let subject = request.header("x-subject-token").unwrap_or_default();
        if request.header("x-auth-token") != Some(subject) || self.tokens.remove(subject).is_none() {
            return error(401, "The request you have made requires authentication.");
        }
        FullResponse::empty(204)
    }

    fn validate(&self, request: &ReceivedRequest, query: &str) -> FullResponse {
        if !request.header("x-auth-token").is_some_and(|token| self.service_tokens.contains(token)) {
            return error(401, "The request you have made requires authentication.");
        }
        let subject = request.header("x-subject-token").unwrap_or_default();
        let allow_expired = query.split('&').any(|part| part == "allow_expired=1");
        let supports_access_rules = request.header("openstack-identity-access-rules") == Some("1.0");
        match self.tokens.get(subject) {
            Some((_, true)) if !allow_expired => error(404, "Failed to validate token"),
            Some((body, _)) if has_rules(body) && !supports_access_rules => {
                error(404, "Failed to validate token")
            }
            Some((body, _)) => FullResponse::json(200, body).with_header("X-Subject-Token", subject),
            // The real Keystone also echoes the token in this error.
            None => error(404, &format!("Could not find token: {subject}.")),
        }
    }
}

fn has_rules(body: &Value) -> bool {
    !body["token"]["application_credential"]["access_rules"].is_null()
}

fn error(code: u16, message: &str) -> FullResponse {
    FullResponse::json(code, &json!({"error": {"code": code, "message": message, "title": "-"}}))
}
