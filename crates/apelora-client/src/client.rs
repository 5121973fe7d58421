//! The client, which handles authentication, version negotiation and retries.

use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use apelora_api::Service;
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

use crate::address::BaseUrl;
use crate::auth::{LogIn, basic_header, token_header};
use crate::{Auth, ClientError, Refusal, Retry, Version, keystone};

/// The name of the generic OpenStack microversion header, used to request the typed maintenance API.
const SHARED_VERSION: HeaderName = HeaderName::from_static("openstack-api-version");
const TYPED_MAINTENANCE: HeaderValue = HeaderValue::from_static("baremetal-maintenance 1.0");
const VERSION: HeaderName = HeaderName::from_static("x-openstack-ironic-api-version");
const MINIMUM: HeaderName = HeaderName::from_static("x-openstack-ironic-api-minimum-version");
const MAXIMUM: HeaderName = HeaderName::from_static("x-openstack-ironic-api-maximum-version");
const AGENT: HeaderValue = HeaderValue::from_static(concat!("apelora/", env!("CARGO_PKG_VERSION")));
const JSON: HeaderValue = HeaderValue::from_static("application/json");

/// The default address of `apelora server`.
const DEFAULT_ENDPOINT: &str = "http://127.0.0.1:6385";

/// The characters to encode: all except the unreserved ones of RFC 3986.
const SEGMENT: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// Connection timeout and response size limits. A page of a thousand detailed nodes takes a few MiB.
const LIMITS: ConnectionLimits =
    ConnectionLimits { connect: Duration::from_secs(10), head: 64 << 10, body: 64 << 20 };

/// Maximum number of items in a page. The server's own limit may be lower.
const PAGE: usize = 1000;

/// The configuration of a client.
#[derive(Debug, Clone)]
pub struct Config {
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
    pub retry: Retry,
}

impl Default for Config {
    /// Returns a configuration with the default address on this host, no authentication, and a timeout of one
    /// minute.
    fn default() -> Self {
        Self {
            endpoint: None,
            auth: Auth::None,
            trust: Trust::SystemRoots,
            plain_http: false,
            timeout: Duration::from_secs(60),
            retry: Retry::default(),
        }
    }
}

/// A client for one server.
#[derive(Debug)]
pub struct Client {
    config: Config,
    /// The configured address.
    configured: Option<BaseUrl>,
    session: Mutex<Option<Arc<ResolvedServer>>>,
    /// The minor number of the API version in requests.
    version: AtomicU16,
    /// Whether the client requests typed maintenance with the `baremetal-maintenance` version header.
    ///
    /// The header replaces the Bare Metal microversion for that feature when Ironic serves the other routes.
    beside_ironic: OnceCell<bool>,
}

/// The API's address and the credentials, which the client determines before its first request.
#[derive(Debug)]
struct ResolvedServer {
    address: BaseUrl,
    connection: ConnectionPool,
    credential: Option<(HeaderName, HeaderValue)>,
}

/// A request.
#[derive(Debug)]
pub(crate) struct Call {
    method: Method,
    /// The path and query, relative to the address.
    path: String,
    body: Bytes,
    needs: Option<&'static str>,
}

impl Call {
    pub(crate) fn new(method: Method, path: String) -> Self {
        Self { method, path, body: Bytes::new(), needs: None }
    }

    /// Sets a JSON body.
    pub(crate) fn json(mut self, body: &impl Serialize) -> Result<Self, ClientError> {
        self.body = serde_json::to_vec(body)
            .map_err(|why| ClientError::Input(format!("the request cannot be written: {why}")))?
            .into();
        Ok(self)
    }

    /// Marks the request as requiring typed maintenance. `what` names the feature in the error message.
    pub(crate) fn needs_entries(mut self, what: &'static str) -> Self {
        self.needs = Some(what);
        self
    }

    fn is_read(&self) -> bool {
        self.method == Method::Get
    }
}

/// The query of a list request.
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

    fn push(&mut self, name: &str, value: &str) {
        self.0.push(if self.0.is_empty() { '?' } else { '&' });
        self.0.push_str(name);
        self.0.push('=');
        self.0.extend(utf8_percent_encode(value, SEGMENT));
    }

    /// Returns the query string including its leading `?`, or an empty string if there are no parameters.
    pub(crate) fn text(&self) -> &str {
        &self.0
    }
}

/// A page of a list.
pub(crate) trait Page: DeserializeOwned {
    /// The type of the items.
    type Item;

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
    pub fn new(config: Config) -> Result<Self, ClientError> {
        if let Auth::Keystone(login) = &config.auth {
            // Report an invalid address now, not at the first request.
            keystone::address(login, config.plain_http)?;
        }
        let configured = match (config.endpoint.as_deref(), &config.auth) {
            (Some(url), _) => Some(api_address("endpoint", url, config.plain_http)?),
            (None, Auth::Keystone(_)) => None,
            (None, _) => Some(api_address("endpoint", DEFAULT_ENDPOINT, false)?),
        };
        Ok(Self {
            config,
            configured,
            session: Mutex::new(None),
            version: AtomicU16::new(Version::MAX.minor()),
            beside_ironic: OnceCell::new(),
        })
    }

    /// Reads all pages of a list.
    ///
    /// The client builds each page's URL from `query` instead of following the server's `next` link.
    pub(crate) async fn pages<P: Page>(
        &self,
        path: &str,
        query: &Query,
    ) -> Result<Vec<P::Item>, ClientError> {
        let mut items: Vec<P::Item> = Vec::new();
        loop {
            let mut query = query.clone();
            query.push("limit", &PAGE.to_string());
            if let Some(last) = items.last() {
                let marker =
                    P::marker(last).ok_or_else(|| ClientError::Answer("an item without uuid".to_owned()))?;
                query.push("marker", marker);
            }
            let (more, follow) = self.get_json::<P>(format!("{path}{}", query.text())).await?.into_parts();
            // Stops if the server ignores the marker. Otherwise the loop would never end.
            if let (Some(before), Some(now)) = (items.last(), more.last())
                && P::marker(before) == P::marker(now)
            {
                return Err(ClientError::Answer("the same page twice".to_owned()));
            }
            let done = more.is_empty() || !follow;
            items.extend(more);
            if done {
                return Ok(items);
            }
        }
    }

    /// Sends a GET request and parses the JSON answer.
    pub(crate) async fn get_json<T: DeserializeOwned>(&self, path: String) -> Result<T, ClientError> {
        self.call_json(&Call::new(Method::Get, path)).await
    }

    /// Like [`call`](Self::call), but parses the answer as JSON.
    pub(crate) async fn call_json<T: DeserializeOwned>(&self, call: &Call) -> Result<T, ClientError> {
        decode(&self.call(call).await?)
    }

    /// Sends a request and retries it where appropriate. Any status except 2xx is an error.
    pub(crate) async fn call(&self, call: &Call) -> Result<Answer, ClientError> {
        let began = Instant::now();
        let mut made = 0;
        let mut renewed = false;
        loop {
            let session = self.session().await?;
            let version = Version::new(self.version.load(Ordering::Relaxed));
            if let Some(what) = call.needs
                && version < Version::TYPED_MAINTENANCE
                && !*self.beside_ironic.get_or_try_init(|| self.offers_own_version(&session, version)).await?
            {
                return Err(ClientError::Version {
                    what,
                    needed: Version::TYPED_MAINTENANCE,
                    served: version,
                });
            }
            let answer = self.exchange(&session, call, version).await?;
            made += 1;
            match answer.status {
                200..=299 => return Ok(answer),
                406 if self.lower(&answer, version)? => continue,
                // The token has expired or was revoked.
                401 if matches!(self.config.auth, Auth::Keystone(_)) && !renewed => {
                    renewed = true;
                    *self.session.lock().await = None;
                    continue;
                }
                _ => {}
            }
            let refusal = Refusal::of(&answer);
            let again = refusal.is_lock() || refusal.status == 503 && nothing_done(call, &refusal);
            let pause = self.config.retry.next(made, began.elapsed(), refusal.retry_after).filter(|_| again);
            let Some(pause) = pause else { return Err(ClientError::Refused(refusal)) };
            sleep(pause).await;
        }
    }

    /// Asks the server whether it offers typed maintenance under a separate API version.
    async fn offers_own_version(
        &self,
        session: &ResolvedServer,
        version: Version,
    ) -> Result<bool, ClientError> {
        let about = Call::new(Method::Get, "/apelora/v1".to_owned());
        let answer = self.exchange(session, &about, version).await?;
        // A plain Ironic does not serve this route.
        let service = serde_json::from_slice::<Service>(&answer.body).ok().filter(|_| answer.status == 200);
        Ok(service.and_then(|service| service.maintenance).is_some())
    }

    async fn exchange(
        &self,
        session: &ResolvedServer,
        call: &Call,
        version: Version,
    ) -> Result<Answer, ClientError> {
        let path = format!("{}{}", session.address.base, call.path);
        let mut request = Request::new(call.method, &path)
            .header(ACCEPT, JSON)
            .header(USER_AGENT, AGENT)
            .header(VERSION, version.header()?)
            .body(call.body.clone());
        if call.needs.is_some() {
            request = request.header(SHARED_VERSION, TYPED_MAINTENANCE);
        }
        if !call.body.is_empty() {
            request = request.header(CONTENT_TYPE, JSON);
        }
        if let Some((name, value)) = &session.credential {
            request = request.header(name.clone(), value.clone());
        }
        let by = Instant::now() + self.config.timeout;
        let answer = session.connection.send(request, by).await;
        answer.map_err(|why| no_answer(&session.address, call.is_read(), why))
    }

    /// Falls back to the server's highest API version. Returns false if the refused request already used that
    /// version.
    fn lower(&self, answer: &Answer, asked: Version) -> Result<bool, ClientError> {
        let told = |name| {
            answer.headers.get(name).and_then(|value: &HeaderValue| Version::read(value.to_str().ok()?))
        };
        if let Some(lowest) = told(MINIMUM).filter(|lowest| *lowest > Version::MAX) {
            return Err(ClientError::TooNew { lowest });
        }
        let Some(highest) = told(MAXIMUM).filter(|highest| *highest < asked) else { return Ok(false) };
        self.version.store(highest.minor(), Ordering::Relaxed);
        Ok(true)
    }

    /// Returns the address and credentials. Logs in if necessary.
    async fn session(&self) -> Result<Arc<ResolvedServer>, ClientError> {
        let mut session = self.session.lock().await;
        if let Some(session) = &*session {
            return Ok(Arc::clone(session));
        }
        let mut address = self.configured.clone();
        let credential = match &self.config.auth {
            Auth::None => None,
            Auth::HttpBasic { user, password } => Some(basic_header(user, password)?),
            Auth::Token(token) => Some(token_header(token.expose_secret().as_bytes())?),
            Auth::Keystone(login) => {
                let logged_in = self.log_in(login).await?;
                if address.is_none() {
                    let source = "the address of `baremetal` in Keystone's catalogue";
                    address = Some(api_address(source, logged_in.endpoint(login)?, self.config.plain_http)?);
                }
                Some(logged_in.credential)
            }
        };
        let address =
            address.ok_or_else(|| ClientError::Setting("endpoint: not set; give --endpoint".to_owned()))?;
        let connection = self.connection(&address);
        let new = Arc::new(ResolvedServer { address, connection, credential });
        *session = Some(Arc::clone(&new));
        Ok(new)
    }

    fn connection(&self, to: &BaseUrl) -> ConnectionPool {
        let peer = Peer {
            dial: Arc::new(Network),
            endpoint: to.endpoint.clone(),
            trust: self.config.trust.clone(),
            identity: None,
            limits: LIMITS,
        };
        ConnectionPool::new(peer, 1)
    }

    async fn log_in(&self, login: &LogIn) -> Result<keystone::LoggedIn, ClientError> {
        let at = keystone::address(login, self.config.plain_http)?;
        let request = keystone::request(&at, login)?.header(USER_AGENT, AGENT).repeatable();
        let by = Instant::now() + self.config.timeout;
        let answer = self.connection(&at).send(request, by).await;
        // Treat the login as a read: repeating it only creates a second token, which is harmless.
        let answer = answer.map_err(|why| no_answer(&at, true, why))?;
        keystone::read(&answer, &at)
    }
}

fn api_address(setting: &str, url: &str, plain_http: bool) -> Result<BaseUrl, ClientError> {
    Ok(BaseUrl::read(setting, url, plain_http)?.without("v1"))
}

/// Whether a temporarily refused request is known to have had no effect.
///
/// A read never has an effect, and neither has a write that the server refused with `Retry-After`. In other
/// cases the error may come from a proxy, after the server has made the change.
fn nothing_done(call: &Call, refusal: &Refusal) -> bool {
    call.is_read() || refusal.retry_after.is_some()
}

fn no_answer(from: &BaseUrl, is_read: bool, why: HttpError) -> ClientError {
    let url = from.to_string();
    match is_read {
        _ if !why.may_have_been_sent() => ClientError::NotReached { url, why },
        true => ClientError::Unanswered { url, why },
        false => ClientError::Unknown { url, why },
    }
}

/// Parses the body of an answer.
pub(crate) fn decode<T: DeserializeOwned>(answer: &Answer) -> Result<T, ClientError> {
    serde_json::from_slice(&answer.body).map_err(|why| ClientError::Answer(why.to_string()))
}

/// Returns the path of a node by its name or uuid.
pub(crate) fn node_path(node: &str) -> Result<String, ClientError> {
    Ok(format!("/v1/nodes/{}", segment("the node", node)?))
}

/// Percent-encodes `text` as one path segment. Rejects values that would change the meaning of the path.
pub(crate) fn segment(what: &str, text: &str) -> Result<String, ClientError> {
    match text {
        "" | "." | ".." => Err(ClientError::Input(format!("{what}: `{text}` is neither a name nor a uuid"))),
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
