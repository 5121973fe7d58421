//! Logs in to Keystone, and reads the address of the Bare Metal API from the response.
//!
//! Source: Identity API v3, *Authentication and token management* and *Service catalog*.

use std::collections::BTreeMap;

use apelora_http::header::{ACCEPT, CONTENT_TYPE, HeaderName, HeaderValue};
use apelora_http::{Answer, Method, Request};
use bytes::Bytes;
use secrecy::ExposeSecret as _;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use crate::ClientError;
use crate::auth::{Account, Domain, IdOrName, Login, LoginCredentials, RequestedScope, token_header};
use crate::base_url::BaseUrl;
use crate::error::request_id;

const X_SUBJECT_TOKEN: HeaderName = HeaderName::from_static("x-subject-token");
const JSON: HeaderValue = HeaderValue::from_static("application/json");
/// The service types of the Bare Metal API in catalogues.
const SERVICE_TYPES: [&str; 2] = ["baremetal", "bare-metal"];

/// The result of a login.
pub(crate) struct LoginResult {
    /// The header that authenticates requests.
    pub(crate) credential: (HeaderName, HeaderValue),
    /// Whose token it is, if Keystone says so.
    pub(crate) account: Option<Account>,
    catalogue: Vec<CatalogueService>,
}

/// Parses Keystone's address.
pub(crate) fn address(login: &Login, plain_http: bool) -> Result<BaseUrl, ClientError> {
    Ok(BaseUrl::parse("OS_AUTH_URL", &login.url, plain_http)?.without_version("v3"))
}

/// Creates the login request. Its body is zeroized when it is dropped.
pub(crate) fn login_request(address: &BaseUrl, login: &Login) -> Result<Request, ClientError> {
    let body = login_body(&login.credentials, &login.scope);
    let secret = match &login.credentials {
        LoginCredentials::Password { password, .. } => password.expose_secret(),
        LoginCredentials::Token(token) => token.expose_secret(),
        LoginCredentials::ApplicationCredential { secret, .. }
        | LoginCredentials::NamedApplicationCredential { secret, .. } => secret.expose_secret(),
    };
    // Reserve room for the worst-case escaping. Reallocating would leave a copy of the secret in memory.
    let mut buffer = Zeroizing::new(Vec::with_capacity(6 * secret.len() + 16 * 1024));
    serde_json::to_writer(&mut *buffer, &body)
        .map_err(|_| ClientError::Login("the login request cannot be encoded".to_owned()))?;
    let path = format!("{}/v3/auth/tokens", address.prefix);
    Ok(Request::new(Method::Post, &path)
        .header(CONTENT_TYPE, JSON)
        .header(ACCEPT, JSON)
        .body(Bytes::from_owner(buffer)))
}

/// Parses Keystone's response to a login.
///
/// Keystone's error messages are discarded, because they may echo the credentials.
pub(crate) fn parse_login_answer(answer: &Answer, address: &BaseUrl) -> Result<LoginResult, ClientError> {
    let id = request_id(&answer.headers).map(|id| format!(" (request {id})")).unwrap_or_default();
    let status = answer.status;
    let not_keystone = format!("{address} does not answer like Keystone; check OS_AUTH_URL");
    let refused = |reason: &str| Err(ClientError::Login(format!("{reason} (HTTP {status}){id}")));
    match status {
        201 => {}
        401 => {
            return refused(
                "Keystone does not accept user, password or scope; check OS_USERNAME, OS_PASSWORD, the domains, and that \
                 the user has a role in OS_PROJECT_NAME or OS_SYSTEM_SCOPE",
            );
        }
        404 if is_keystone_error(answer) => {
            return refused(
                "Keystone does not know the application credential; check OS_APPLICATION_CREDENTIAL_ID or _NAME",
            );
        }
        400 | 403 => return refused("Keystone rejects the login request; check the OS_ variables"),
        500..=599 => return refused("Keystone is not available; try again later"),
        _ => return refused(&not_keystone),
    }
    let invalid = || ClientError::Login(not_keystone.clone());
    let token = answer.headers.get(X_SUBJECT_TOKEN).ok_or_else(invalid)?;
    let credential = token_header(token.as_bytes()).map_err(|_| invalid())?;
    let body: LoginAnswer = serde_json::from_slice(&answer.body).map_err(|_| invalid())?;
    let TokenAnswer { catalog, user, project } = body.token;
    let project = project.map(|project| project.id).unwrap_or_default();
    let account = user.map(|user| Account { user: user.id, project });
    Ok(LoginResult { credential, account, catalogue: catalog })
}

/// Whether an error response really comes from Keystone, rather than from some other kind of server.
fn is_keystone_error(answer: &Answer) -> bool {
    let body = serde_json::from_slice::<serde_json::Value>(&answer.body).unwrap_or_default();
    body["error"]["code"] == u64::from(answer.status)
}

impl LoginResult {
    /// Finds the address of the Bare Metal API in the catalogue.
    pub(crate) fn endpoint(&self, login: &Login) -> Result<&str, ClientError> {
        let interface: &str = login.interface.into();
        let endpoints = self
            .catalogue
            .iter()
            .filter(|service| SERVICE_TYPES.contains(&service.service_type.as_str()))
            .flat_map(|service| &service.endpoints);
        let in_region = |endpoint: &&CatalogueEndpoint| {
            login.region.as_deref().is_none_or(|wanted| {
                [&endpoint.region, &endpoint.region_id]
                    .into_iter()
                    .any(|region| region.as_deref() == Some(wanted))
            })
        };
        let found = endpoints.filter(in_region).find(|endpoint| endpoint.interface == interface);
        found.map(|endpoint| endpoint.url.as_str()).ok_or_else(|| {
            let region = login.region.as_ref().map(|region| format!(" in region {region}")).unwrap_or_default();
            ClientError::Login(format!(
                "Keystone's catalogue has no {interface} address of the service `baremetal`{region}; give it with \
                 --endpoint, or correct OS_INTERFACE or OS_REGION_NAME"
            ))
        })
    }
}

#[derive(Deserialize)]
struct LoginAnswer {
    token: TokenAnswer,
}

#[derive(Deserialize)]
struct TokenAnswer {
    #[serde(default)]
    catalog: Vec<CatalogueService>,
    user: Option<WithId>,
    project: Option<WithId>,
}

#[derive(Deserialize)]
struct WithId {
    id: String,
}

#[derive(Deserialize)]
struct CatalogueService {
    #[serde(rename = "type")]
    service_type: String,
    endpoints: Vec<CatalogueEndpoint>,
}

#[derive(Deserialize)]
struct CatalogueEndpoint {
    interface: String,
    url: String,
    region: Option<String>,
    region_id: Option<String>,
}

/// JSON that borrows its strings, so that no copy of a secret stays in memory.
#[derive(Serialize)]
#[serde(untagged)]
enum BorrowedJson<'a> {
    Text(&'a str),
    Flag(bool),
    List([&'a str; 1]),
    Object(BTreeMap<&'static str, BorrowedJson<'a>>),
}

fn object<'a, const N: usize>(members: [(&'static str, BorrowedJson<'a>); N]) -> BorrowedJson<'a> {
    BorrowedJson::Object(members.into())
}

/// The body of the login request.
fn login_body<'a>(credentials: &'a LoginCredentials, scope: &'a RequestedScope) -> BorrowedJson<'a> {
    let (method, details) = match credentials {
        LoginCredentials::Password { user, password } => {
            let mut user = id_or_name_json(user);
            user.insert("password", BorrowedJson::Text(password.expose_secret()));
            ("password", object([("user", BorrowedJson::Object(user))]))
        }
        LoginCredentials::Token(token) => {
            ("token", object([("id", BorrowedJson::Text(token.expose_secret()))]))
        }
        LoginCredentials::ApplicationCredential { id, secret } => (
            "application_credential",
            object([("id", BorrowedJson::Text(id)), ("secret", BorrowedJson::Text(secret.expose_secret()))]),
        ),
        LoginCredentials::NamedApplicationCredential { user, name, secret } => (
            "application_credential",
            object([
                ("user", BorrowedJson::Object(id_or_name_json(user))),
                ("name", BorrowedJson::Text(name)),
                ("secret", BorrowedJson::Text(secret.expose_secret())),
            ]),
        ),
    };
    let identity = object([("methods", BorrowedJson::List([method])), (method, details)]);
    let scope = match scope {
        RequestedScope::Project(project) => {
            object([("project", BorrowedJson::Object(id_or_name_json(project)))])
        }
        RequestedScope::System => object([("system", object([("all", BorrowedJson::Flag(true))]))]),
        RequestedScope::Implicit => return object([("auth", object([("identity", identity)]))]),
    };
    object([("auth", object([("identity", identity), ("scope", scope)]))])
}

/// Builds the JSON that identifies a user or project in a login request.
fn id_or_name_json(target: &IdOrName) -> BTreeMap<&'static str, BorrowedJson<'_>> {
    match target {
        IdOrName::Id(id) => BTreeMap::from([("id", BorrowedJson::Text(id))]),
        IdOrName::Name { name, domain } => {
            let domain = match domain {
                Domain::Id(id) => ("id", BorrowedJson::Text(id)),
                Domain::Name(name) => ("name", BorrowedJson::Text(name)),
            };
            BTreeMap::from([("name", BorrowedJson::Text(name)), ("domain", object([domain]))])
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::EndpointInterface;

    fn body(credentials: &LoginCredentials, target: &RequestedScope) -> Value {
        serde_json::to_value(login_body(credentials, target)).unwrap()
    }

    #[test]
    fn every_form_of_log_in_is_as_the_api_wants_it() {
        let user = IdOrName::Name { name: "alice".into(), domain: Domain::Name("Default".into()) };
        let by_password = LoginCredentials::Password { user, password: "s\"cret".into() };
        assert_eq!(
            body(&by_password, &RequestedScope::System),
            json!({"auth": {
                "identity": {"methods": ["password"], "password": {"user": {
                    "name": "alice", "domain": {"name": "Default"}, "password": "s\"cret"}}},
                "scope": {"system": {"all": true}}}})
        );
        let by_id = LoginCredentials::Password { user: IdOrName::Id("u1".into()), password: "p".into() };
        let project = IdOrName::Name { name: "rack".into(), domain: Domain::Id("default".into()) };
        assert_eq!(
            body(&by_id, &RequestedScope::Project(project)),
            json!({"auth": {
                "identity": {"methods": ["password"], "password": {"user": {"id": "u1", "password": "p"}}},
                "scope": {"project": {"name": "rack", "domain": {"id": "default"}}}}})
        );
        assert_eq!(
            body(&LoginCredentials::Token("t1".into()), &RequestedScope::Project(IdOrName::Id("p1".into()))),
            json!({"auth": {
                "identity": {"methods": ["token"], "token": {"id": "t1"}},
                "scope": {"project": {"id": "p1"}}}})
        );
    }

    #[test]
    fn the_catalogue_is_searched_by_type_interface_and_region() {
        let answer: TokenAnswer = serde_json::from_value(json!({"catalog": [
            {"type": "compute", "endpoints": [{"interface": "public", "url": "http://nova", "region": "a"}]},
            {"type": "baremetal", "endpoints": [
                {"interface": "internal", "url": "http://inner", "region": "a", "region_id": "a"},
                {"interface": "public", "url": "http://outer-a", "region": "a", "region_id": "a"},
                {"interface": "public", "url": "http://outer-b", "region_id": "b"}]}]}))
        .unwrap();
        let found =
            LoginResult { account: None, credential: token_header(b"t").unwrap(), catalogue: answer.catalog };
        let login = |interface, region: Option<&str>| Login {
            url: "https://k".into(),
            credentials: LoginCredentials::Token("t".into()),
            scope: RequestedScope::System,
            interface,
            region: region.map(str::to_owned),
        };
        let endpoint =
            |interface, region| found.endpoint(&login(interface, region)).map_err(|error| error.to_string());
        assert_eq!(endpoint(EndpointInterface::Public, None), Ok("http://outer-a"));
        assert_eq!(endpoint(EndpointInterface::Public, Some("b")), Ok("http://outer-b"));
        assert_eq!(endpoint(EndpointInterface::Internal, None), Ok("http://inner"));
        for (interface, region) in [(EndpointInterface::Admin, None), (EndpointInterface::Public, Some("c"))]
        {
            assert!(endpoint(interface, region).unwrap_err().contains("--endpoint"));
        }
    }
}
