//! The client, which handles authentication, version negotiation and retries.

use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use apelora_api::{NOAUTH_USER, Service, ShortRefusal};
use apelora_http::header::{ACCEPT, CONTENT_TYPE, HeaderName, HeaderValue, USER_AGENT};
use apelora_http::{
    Answer, ConnectionLimits, ConnectionPool, HttpError, Method, Network, Peer, Request, Trust,
};
use bytes::Bytes;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use secrecy::ExposeSecret as _;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::{Mutex, OnceCell};
use tokio::time::{Instant, sleep};

use crate::auth::{Login, basic_header, token_header};
use crate::base_url::BaseUrl;
use crate::error::OWN_VERSION;
use crate::{Account, Auth, ClientError, Refusal, RetryPolicy, Version, keystone};

/// The name of the generic OpenStack microversion header, used to request the typed maintenance API.
const OPENSTACK_API_VERSION: HeaderName = HeaderName::from_static("openstack-api-version");
const VERSION: HeaderName = HeaderName::from_static("x-openstack-ironic-api-version");
const MIN_VERSION: HeaderName = HeaderName::from_static("x-openstack-ironic-api-minimum-version");
const MAX_VERSION: HeaderName = HeaderName::from_static("x-openstack-ironic-api-maximum-version");
const AGENT: HeaderValue = HeaderValue::from_static(concat!("apelora/", env!("CARGO_PKG_VERSION")));
const JSON: HeaderValue = HeaderValue::from_static("application/json");

/// The default address of `apelora server`.
pub const DEFAULT_ENDPOINT: &str = "http://127.0.0.1:6385";

/// The characters to percent-encode: all except the unreserved characters of RFC 3986.
const SEGMENT: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// Connection timeout and response size limits. A page of a thousand detailed nodes takes a few MiB.
const LIMITS: ConnectionLimits =
    ConnectionLimits { connect: Duration::from_secs(10), head: 64 << 10, body: 64 << 20 };

/// Maximum number of items in a page. The server's own limit may be lower.
const PAGE_SIZE: usize = 1000;

/// The configuration of a client.
#[derive(Debug, Clone)]
pub struct ClientConfig {
    /// The address of the API.
    ///
    /// If `None`, the address comes from Keystone's catalogue. If Keystone is not used either, the client
    /// connects to the default address on the local host.
    pub endpoint: Option<String>,
    /// How the client authenticates.
    pub auth: Auth,
    /// The trusted certificates for the API and Keystone.
    pub trust: Trust,
    /// Whether unencrypted `http` is allowed to remote hosts.
    pub plain_http: bool,
    /// The timeout of a request, including authentication and version negotiation.
    pub timeout: Duration,
    /// The retry policy for requests that the server refuses temporarily.
    pub retry: RetryPolicy,
    /// Receives the server's warning about a request that has succeeded. The text is untrusted.
    pub on_warning: fn(&str),
}

impl Default for ClientConfig {
    /// Returns a configuration with the default address on this host, no authentication, and a timeout of one
    /// minute.
    fn default() -> Self {
        Self {
            endpoint: None,
            auth: Auth::None,
            trust: Trust::SystemRoots,
            plain_http: false,
            timeout: Duration::from_secs(60),
            retry: RetryPolicy::default(),
            on_warning: |_| {},
        }
    }
}

/// A client for one server.
#[derive(Debug)]
pub struct Client {
    config: ClientConfig,
    /// The API's address, or `None` if it comes from Keystone's catalogue.
    configured_address: Option<BaseUrl>,
    session: Mutex<Option<Arc<ResolvedServer>>>,
    /// The minor number of the API version in requests.
    version: AtomicU16,
    /// The answer to discovery, which the client requests once.
    service: OnceCell<Option<Service>>,
}

/// The API's address and the credentials, which the client determines before its first request.
#[derive(Debug)]
struct ResolvedServer {
    address: BaseUrl,
    pool: ConnectionPool,
    credential: Option<(HeaderName, HeaderValue)>,
    account: Option<Account>,
}

/// An API request, before the client adds the address, version and credentials.
#[derive(Debug)]
pub(crate) struct ApiCall {
    method: Method,
    /// The path and query, relative to the API's base URL.
    path: String,
    body: Bytes,
    /// The feature to name in the error if the server lacks typed maintenance. `None` if the request does not
    /// need typed maintenance.
    typed_feature: Option<&'static str>,
}

impl ApiCall {
    pub(crate) fn new(method: Method, path: String) -> Self {
        Self { method, path, body: Bytes::new(), typed_feature: None }
    }

    /// Sets a JSON body.
    pub(crate) fn json(mut self, body: &impl Serialize) -> Result<Self, ClientError> {
        self.body = serde_json::to_vec(body)
            .map_err(|error| ClientError::Input(format!("the request cannot be written: {error}")))?
            .into();
        Ok(self)
    }

    /// Marks the request as requiring typed maintenance. `feature` appears in the error message.
    pub(crate) fn requires_typed_maintenance(mut self, feature: &'static str) -> Self {
        self.typed_feature = Some(feature);
        self
    }

    /// Whether the request names an item of `collection`, and no item below that.
    fn is_about_one(&self, collection: &str) -> bool {
        self.path.strip_prefix(collection).is_some_and(|rest| rest.matches('/').count() <= 1)
    }

    fn is_read(&self) -> bool {
        self.method == Method::Get
    }
}

/// The URL query string of a list request.
#[derive(Debug, Clone, Default)]
pub(crate) struct Query(String);

impl Query {
    /// Creates a query from the parameters that have a value.
    pub(crate) fn new<const N: usize>(parameters: [(&str, Option<&str>); N]) -> Self {
        let mut query = Self::default();
        for (name, value) in parameters {
            if let Some(value) = value {
                query.push(name, value);
            }
        }
        query
    }

    pub(crate) fn push(&mut self, name: &str, value: &str) {
        self.0.push(if self.0.is_empty() { '?' } else { '&' });
        self.0.push_str(name);
        self.0.push('=');
        self.0.extend(utf8_percent_encode(value, SEGMENT));
    }

    /// Returns the query string including its leading `?`, or an empty string if there are no parameters.
    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }
}

/// A page of a list.
pub(crate) trait Page: DeserializeOwned {
    /// The type of the items.
    type Item;

    /// Whether the form of the items depends on the version of the typed maintenance API.
    const HAS_ENTRIES: bool = false;

    /// Returns the items, and whether there may be more.
    fn into_parts(self) -> (Vec<Self::Item>, bool);

    /// Returns the pagination marker that requests the page after `item`.
    fn marker(item: &Self::Item) -> Option<&str>;
}

impl Client {
    /// Creates a client. No connection is opened until the first request.
    ///
    /// # Errors
    /// Fails if an address is invalid.
    pub fn new(config: ClientConfig) -> Result<Self, ClientError> {
        if let Auth::Keystone(login) = &config.auth {
            // Report an invalid address now, not at the first request.
            keystone::address(login, config.plain_http)?;
        }
        let configured_address = match (config.endpoint.as_deref(), &config.auth) {
            (Some(url), _) => Some(api_address("endpoint", url, config.plain_http)?),
            (None, Auth::Keystone(_)) => None,
            (None, _) => Some(api_address("endpoint", DEFAULT_ENDPOINT, false)?),
        };
        Ok(Self {
            config,
            configured_address,
            session: Mutex::new(None),
            version: AtomicU16::new(Version::MAX.minor()),
            service: OnceCell::new(),
        })
    }

    /// Returns the account under which the server records this client's changes. Logs in if necessary.
    ///
    /// The result is `None` for a token that is sent as it is, because only the server can read it.
    pub async fn account(&self) -> Result<Option<Account>, ClientError> {
        Ok(self.session().await?.account.clone())
    }

    /// Returns the address of the server's web pages, which ends with `/ui/`. Logs in if necessary.
    pub async fn pages_url(&self) -> Result<String, ClientError> {
        Ok(format!("{}/ui/", self.session().await?.address))
    }

    /// Whether discovery offers the typed maintenance API under its own service type. A plain Ironic does not.
    async fn has_typed_api(&self) -> Result<bool, ClientError> {
        Ok(self.service().await?.is_some_and(|service| service.maintenance.is_some()))
    }

    /// Returns the answer to discovery, or `None` if the server is not Apelora.
    async fn service(&self) -> Result<Option<&Service>, ClientError> {
        let discover = async || {
            match self.send(&ApiCall::new(Method::Get, "/apelora/v1".to_owned()), false).await {
                Ok(answer) => Ok(decode::<Service>(&answer).ok()),
                // A wrong password or an outage says nothing about the version.
                Err(ClientError::Refused(refusal)) if !matches!(refusal.status, 401 | 500..) => Ok(None),
                Err(error) => Err(error),
            }
        };
        self.service.get_or_try_init(discover).await.map(Option::as_ref)
    }

    /// Reads all pages of a list.
    pub(crate) async fn pages<P: Page>(
        &self,
        path: &str,
        query: &Query,
    ) -> Result<Vec<P::Item>, ClientError> {
        let (mut items, mut marker) = self.page::<P>(path, query, None).await?;
        while let Some(last) = marker {
            let (page, next) = self.page::<P>(path, query, Some(&last)).await?;
            items.extend(page);
            marker = next;
        }
        Ok(items)
    }

    /// Reads the page of a list that follows `marker`. Also returns the next marker, if there may be more items.
    ///
    /// The client builds each page's URL from `query` instead of following the server's `next` link.
    pub(crate) async fn page<P: Page>(
        &self,
        path: &str,
        query: &Query,
        marker: Option<&str>,
    ) -> Result<(Vec<P::Item>, Option<String>), ClientError> {
        let is_typed = P::HAS_ENTRIES && self.has_typed_api().await?;
        let mut query = query.clone();
        query.push("limit", &PAGE_SIZE.to_string());
        if let Some(marker) = marker {
            query.push("marker", marker);
        }
        let call = ApiCall::new(Method::Get, format!("{path}{}", query.as_str()));
        let (items, has_next) = match self.send(&call, is_typed).await.and_then(|answer| decode::<P>(&answer))
        {
            Ok(page) => page.into_parts(),
            Err(error) => return Err(self.explain_error(&call, error).await),
        };
        let Some(last) = items.last().map(P::marker) else { return Ok((items, None)) };
        // A server that ignores the marker would make the list endless.
        if marker.is_some() && last == marker {
            return Err(ClientError::Answer("the same page twice".to_owned()));
        }
        let without_uuid = || ClientError::Answer("an item without uuid".to_owned());
        let next = has_next.then(|| last.map(str::to_owned).ok_or_else(without_uuid)).transpose()?;
        Ok((items, next))
    }

    /// Sends a GET request and parses the JSON answer.
    pub(crate) async fn get_json<T: DeserializeOwned>(&self, path: String) -> Result<T, ClientError> {
        self.call_json(&ApiCall::new(Method::Get, path)).await
    }

    /// Like [`call`](Self::call), but parses the answer as JSON.
    pub(crate) async fn call_json<T: DeserializeOwned>(&self, call: &ApiCall) -> Result<T, ClientError> {
        match decode(&self.call(call).await?) {
            Ok(value) => Ok(value),
            Err(error) if call.is_read() => Err(self.explain_error(call, error).await),
            Err(error) => {
                Err(self.explain_error(call, ClientError::UnreadableOutcome(Box::new(error))).await)
            }
        }
    }

    /// Sends a request and retries it where appropriate. Any status except 2xx is an error.
    pub(crate) async fn call(&self, call: &ApiCall) -> Result<Answer, ClientError> {
        let is_typed = call.typed_feature.is_some() && self.has_typed_api().await?;
        match self.send(call, is_typed).await {
            Ok(answer) => {
                let warning =
                    answer.headers.get(apelora_api::WARNING_HEADER).and_then(|value| value.to_str().ok());
                warning.into_iter().for_each(self.config.on_warning);
                Ok(answer)
            }
            Err(error) => Err(self.explain_error(call, error).await),
        }
    }

    /// Names the cause if a request that only Apelora serves has failed at another service, or at another version.
    async fn explain_error(&self, call: &ApiCall, error: ClientError) -> ClientError {
        let is_own_api = call.path.starts_with("/apelora/") || call.typed_feature.is_some();
        if !is_own_api || !error.may_be_of_other_version() {
            return error;
        }
        match (self.service().await, error) {
            (Ok(Some(service)), error) if service.version != OWN_VERSION => {
                ClientError::OtherVersion { server: service.version.clone(), cause: Box::new(error) }
            }
            (_, ClientError::Refused(refusal)) if refusal.is_unknown_route() => {
                ClientError::NotServed(call.path.split('?').next().unwrap_or_default().to_owned())
            }
            (_, error) => error,
        }
    }

    /// Like [`call`](Self::call), with the header of the typed maintenance API if `is_typed`.
    async fn send(&self, call: &ApiCall, is_typed: bool) -> Result<Answer, ClientError> {
        let started = Instant::now();
        let mut attempts = 0;
        let mut renewed = false;
        loop {
            let session = self.session().await?;
            let version = Version::new(self.version.load(Ordering::Relaxed));
            if let Some(feature) = call.typed_feature
                && version < Version::TYPED_MAINTENANCE
                && !is_typed
            {
                return Err(ClientError::Version {
                    feature,
                    needed: Version::TYPED_MAINTENANCE,
                    server_max: version,
                });
            }
            let answer = self.exchange(&session, call, version, is_typed).await?;
            attempts += 1;
            match answer.status {
                200..=299 => return Ok(answer),
                406 if self.downgrade_version(&answer, version)? => continue,
                // The token has expired or was revoked.
                401 if matches!(self.config.auth, Auth::Keystone(_)) && !renewed => {
                    renewed = true;
                    *self.session.lock().await = None;
                    continue;
                }
                _ => {}
            }
            let mut refusal =
                if call.is_read() { Refusal::from_answer(&answer) } else { Refusal::of_write(&answer) };
            self.advise(call, &mut refusal);
            let pause = self
                .config
                .retry
                .next_pause(attempts, started.elapsed(), refusal.retry_after)
                .filter(|_| refusal.is_retryable());
            let Some(pause) = pause else { return Err(ClientError::Refused(refusal)) };
            sleep(pause).await;
        }
    }

    /// Adds the advice that depends on the credentials, or on what the request has named.
    fn advise(&self, call: &ApiCall, refusal: &mut Refusal) {
        let login = |cause: String| ShortRefusal::new(cause).advising("apelora login");
        let list = |command: &str| ShortRefusal::default().advising(command);
        *refusal.short = match (refusal.status, &self.config.auth) {
            _ if *refusal.short != ShortRefusal::default() || refusal.is_unknown_route() => return,
            (401, Auth::None) => {
                login("the server needs a login; set the OS_* variables, or run:".to_owned())
            }
            (401, Auth::HttpBasic { user, .. }) => login(format!(
                "the server does not accept {user} with this password; check the OS_* variables if you use them, or run:"
            )),
            (401, _) => ShortRefusal::new("the server does not accept your token; check the OS_* variables"),
            (404, _) if call.is_about_one("/v1/nodes/") => list("apelora node list"),
            (404, _) if call.is_about_one("/apelora/v1/members/") => list("apelora member list"),
            _ => return,
        };
    }

    async fn exchange(
        &self,
        session: &ResolvedServer,
        call: &ApiCall,
        version: Version,
        is_typed: bool,
    ) -> Result<Answer, ClientError> {
        let path = format!("{}{}", session.address.prefix, call.path);
        let mut request = Request::new(call.method, &path)
            .header(ACCEPT, JSON)
            .header(USER_AGENT, AGENT)
            .header(VERSION, version.header()?)
            .body(call.body.clone());
        if is_typed {
            request =
                request.header(OPENSTACK_API_VERSION, HeaderValue::from_static("baremetal-maintenance 1.1"));
        }
        if !call.body.is_empty() {
            request = request.header(CONTENT_TYPE, JSON);
        }
        if let Some((name, value)) = &session.credential {
            request = request.header(name.clone(), value.clone());
        }
        let deadline = Instant::now() + self.config.timeout;
        let answer = session.pool.send(request, deadline).await;
        answer.map_err(|error| transport_error(&session.address, call.is_read(), error))
    }

    /// Falls back to the highest API version that a 406 answer names.
    ///
    /// Returns false if the answer names no version below `requested`.
    fn downgrade_version(&self, answer: &Answer, requested: Version) -> Result<bool, ClientError> {
        let header_version = |name| {
            answer.headers.get(name).and_then(|value: &HeaderValue| Version::parse(value.to_str().ok()?))
        };
        if let Some(lowest) = header_version(MIN_VERSION).filter(|lowest| *lowest > Version::MAX) {
            return Err(ClientError::ServerTooNew { lowest });
        }
        let Some(highest) = header_version(MAX_VERSION).filter(|highest| *highest < requested) else {
            return Ok(false);
        };
        self.version.store(highest.minor(), Ordering::Relaxed);
        Ok(true)
    }

    /// Returns the API server's address and the credentials for it. Logs in if necessary.
    async fn session(&self) -> Result<Arc<ResolvedServer>, ClientError> {
        let mut session = self.session.lock().await;
        if let Some(session) = &*session {
            return Ok(Arc::clone(session));
        }
        let mut address = self.configured_address.clone();
        let without_project = |user: &str| Some(Account { user: user.to_owned(), project: String::new() });
        let (credential, account) = match &self.config.auth {
            Auth::None => (None, without_project(NOAUTH_USER)),
            Auth::HttpBasic { user, password } => {
                (Some(basic_header(user, password)?), without_project(user))
            }
            Auth::Token(token) => (Some(token_header(token.expose_secret().as_bytes())?), None),
            Auth::Keystone(login) => {
                let result = self.log_in(login).await?;
                if address.is_none() {
                    let source = "the address of `baremetal` in Keystone's catalogue";
                    address = Some(api_address(source, result.endpoint(login)?, self.config.plain_http)?);
                }
                (Some(result.credential), result.account)
            }
        };
        let address =
            address.ok_or_else(|| ClientError::Setting("endpoint: not set; give --endpoint".to_owned()))?;
        let pool = self.new_pool(&address);
        let new = Arc::new(ResolvedServer { address, pool, credential, account });
        *session = Some(Arc::clone(&new));
        Ok(new)
    }

    fn new_pool(&self, address: &BaseUrl) -> ConnectionPool {
        let peer = Peer {
            dial: Arc::new(Network),
            endpoint: address.endpoint.clone(),
            trust: self.config.trust.clone(),
            identity: None,
            limits: LIMITS,
        };
        ConnectionPool::new(peer, 1)
    }

    async fn log_in(&self, login: &Login) -> Result<keystone::LoginResult, ClientError> {
        let address = keystone::address(login, self.config.plain_http)?;
        let request = keystone::login_request(&address, login)?.header(USER_AGENT, AGENT).repeatable();
        let deadline = Instant::now() + self.config.timeout;
        let answer = self.new_pool(&address).send(request, deadline).await;
        // Treat the login as a read: repeating it only creates a second token, which is harmless.
        let answer = answer.map_err(|error| transport_error(&address, true, error))?;
        keystone::parse_login_answer(&answer, &address)
    }
}

/// Parses the address of the API. `setting` names where it came from.
///
/// # Errors
/// Fails as [`BaseUrl::parse`] does.
pub fn api_address(setting: &str, url: &str, plain_http: bool) -> Result<BaseUrl, ClientError> {
    // People also copy the address of the pages.
    Ok(BaseUrl::parse(setting, url, plain_http)?.without_version("v1").without_version("ui"))
}

fn transport_error(address: &BaseUrl, is_read: bool, error: HttpError) -> ClientError {
    let url = address.to_string();
    match is_read {
        _ if !error.may_have_been_sent() => ClientError::Unreachable { url, error },
        true => ClientError::Unanswered { url, error },
        false => ClientError::OutcomeUnknown { url, error },
    }
}

/// Parses the body of an answer.
pub(crate) fn decode<T: DeserializeOwned>(answer: &Answer) -> Result<T, ClientError> {
    serde_json::from_slice(&answer.body).map_err(|error| ClientError::Answer(error.to_string()))
}

/// Returns the path of a node by its name or uuid.
pub(crate) fn node_path(node: &str) -> Result<String, ClientError> {
    Ok(format!("/v1/nodes/{}", segment("the node", node)?))
}

/// Percent-encodes `text` as one path segment. Rejects values that would change the meaning of the path.
pub(crate) fn segment(label: &str, text: &str) -> Result<String, ClientError> {
    match text {
        "" | "." | ".." => Err(ClientError::Input(format!("{label}: `{text}` is neither a name nor a uuid"))),
        _ => Ok(utf8_percent_encode(text, SEGMENT).to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_stays_one_segment() {
        assert_eq!(node_path("rack1-n1").unwrap(), "/v1/nodes/rack1-n1");
        assert_eq!(node_path("a/../b?x#é ").unwrap(), "/v1/nodes/a%2F..%2Fb%3Fx%23%C3%A9%20");
        for none in ["", ".", ".."] {
            assert!(node_path(none).is_err(), "{none}");
        }
    }

    #[test]
    fn arguments_are_escaped() {
        let mut query = Query::default();
        query.push("owner", "a&b=c");
        query.push("limit", "2");
        assert_eq!(query.0, "?owner=a%26b%3Dc&limit=2");
    }
}
