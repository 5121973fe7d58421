//! The connection to a BMC: one at a time, always to the same peer.

use apelora_http::header::{self, HeaderName, HeaderValue};
use apelora_http::{
    Answer, Cause, CertificateSummary, Connection, HttpError, Method, Peer, Request, TlsRefusal, Uri,
};
use bytes::Bytes;
use tokio::time::Instant;

use crate::{RedfishError, factory_key, sanitise};

/// The `OData-Version` header, which Redfish recommends on every request (DSP0266 section 6.5).
const ODATA_VERSION: HeaderName = HeaderName::from_static("odata-version");

/// The traffic of a conversation so far.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Traffic {
    /// The number of connections. Each has one TLS handshake.
    pub connections: u32,
    /// The number of requests, including those that were not sent completely.
    pub requests: u32,
    /// The number of plaintext bytes received.
    pub received: u64,
}

/// Opens, verifies and reopens the connection, and adds the headers.
///
/// A `ConnectionPool` is not used, because every connection must go to the BMC whose identity was read.
pub(crate) struct BmcConnection {
    peer: Peer,
    authorization: HeaderValue,
    connection: Option<Connection>,
    leaf: Option<Vec<u8>>,
    /// Whether this BMC uses paths with a trailing slash, as learnt from a redirect.
    slash: bool,
    past: Traffic,
}

impl BmcConnection {
    pub(crate) fn new(peer: Peer, authorization: HeaderValue) -> Self {
        Self { peer, authorization, connection: None, leaf: None, slash: false, past: Traffic::default() }
    }

    pub(crate) fn traffic(&self) -> Traffic {
        let now = self.connection.as_ref().map_or(0, Connection::received);
        Traffic { received: self.past.received + now, ..self.past }
    }

    /// The peer's certificate in DER form.
    pub(crate) fn leaf(&self) -> Option<&[u8]> {
        self.leaf.as_deref()
    }

    /// Connects to the BMC if there is no usable connection. Returns true if the existing one is reused.
    ///
    /// A new connection always goes to the same peer as the first one.
    pub(crate) async fn ready(&mut self, by: Instant) -> Result<bool, HttpError> {
        if let Some(connection) = &mut self.connection
            && connection.ready(by).await
        {
            return Ok(true);
        }
        self.drop_connection();
        let fresh = self.peer.connect(by).await?;
        self.past.connections += 1;
        self.same_peer(&fresh)?;
        self.connection = Some(fresh);
        Ok(false)
    }

    /// Checks that a new connection goes to the same peer as the first one.
    ///
    /// Later connections use the same address and must present the same certificate. Otherwise, after a DNS
    /// or address change, a command could reach a BMC whose identity was never checked.
    fn same_peer(&mut self, fresh: &Connection) -> Result<(), HttpError> {
        match (&self.leaf, fresh.leaf()) {
            (None, leaf) => {
                // Later connections must present the same certificate, so one check for a factory key is
                // enough.
                has_own_key(leaf)?;
                self.leaf = leaf.map(<[u8]>::to_vec);
                if let Some(address) = fresh.peer() {
                    self.peer.endpoint = self.peer.endpoint.only_at(address);
                }
                Ok(())
            }
            (Some(first), Some(now)) if first == now => Ok(()),
            (Some(_), _) => Err(HttpError::Tls(TlsRefusal::Changed)),
        }
    }

    fn drop_connection(&mut self) {
        if let Some(old) = self.connection.take() {
            self.past.received += old.received();
        }
    }

    /// Reads a resource and returns the body of a 200 answer.
    ///
    /// One redirect is followed if it only adds or removes the trailing slash.
    pub(crate) async fn read(&mut self, path: &str, by: Instant) -> Result<Bytes, RedfishError> {
        let mut answer = self.get(&self.slashed(path), by).await?;
        if is_redirect(answer.status) && self.toggles_slash(path, &answer) {
            self.slash = !self.slash;
            answer = self.get(&self.slashed(path), by).await?;
        }
        match answer.status {
            200 => Ok(answer.body),
            status @ (401 | 403) => Err(RedfishError::Auth { status, message: self.message(&answer.body) }),
            status if is_redirect(status) => Err(RedfishError::Redirect { status, path: path.to_owned() }),
            status => Err(RedfishError::Status {
                status,
                path: path.to_owned(),
                message: self.message(&answer.body),
            }),
        }
    }

    /// Extracts and sanitises the message of an error answer.
    pub(crate) fn message(&self, body: &[u8]) -> Option<String> {
        sanitise::message(body, &self.authorization)
    }

    /// Sanitises text from the BMC for logging and storage.
    pub(crate) fn quote(&self, said: &str) -> String {
        sanitise::quote(said, &self.authorization)
    }

    fn slashed(&self, path: &str) -> String {
        if self.slash { format!("{path}/") } else { path.to_owned() }
    }

    /// Whether a redirect only adds or removes the trailing slash, with the same origin and path.
    fn toggles_slash(&self, path: &str, answer: &Answer) -> bool {
        let location = answer.headers.get(header::LOCATION).and_then(|value| value.to_str().ok());
        let Some(to) = location.and_then(|text| text.parse::<Uri>().ok()) else { return false };
        let same_origin = to.authority().is_none() || self.peer.endpoint.is_origin_of(&to);
        let wanted = if self.slash { path.to_owned() } else { format!("{path}/") };
        same_origin && to.query().is_none() && to.path() == wanted
    }

    /// Sends a GET. Retries once on a new connection if the peer closed the idle one.
    ///
    /// BMCs close idle connections without notice.
    async fn get(&mut self, path: &str, by: Instant) -> Result<Answer, HttpError> {
        let kept = self.ready(by).await?;
        let request = self.request(Method::Get, path);
        match self.send(request.clone(), by).await {
            Err(why) if kept && why.allows_repeat(&request) => {
                self.drop_connection();
                self.ready(by).await?;
                self.send(request, by).await
            }
            answer => answer,
        }
    }

    /// Creates a request with all Redfish headers.
    pub(crate) fn request(&self, method: Method, path: &str) -> Request {
        Request::new(method, path)
            .header(header::AUTHORIZATION, self.authorization.clone())
            .header(header::ACCEPT, HeaderValue::from_static("application/json"))
            .header(header::ACCEPT_ENCODING, HeaderValue::from_static("identity"))
            .header(header::CACHE_CONTROL, HeaderValue::from_static("no-cache"))
            .header(ODATA_VERSION, HeaderValue::from_static("4.0"))
    }

    /// Sends a request on the connection prepared by [`ready`](Self::ready). Writing starts as soon as the
    /// future is polled.
    pub(crate) async fn send(&mut self, request: Request, by: Instant) -> Result<Answer, HttpError> {
        self.past.requests += 1;
        match &mut self.connection {
            Some(connection) => connection.send_now(request, by).await,
            None => Err(HttpError::NotSent(Cause::Closed)),
        }
    }

    /// Closes the connection cleanly before the deadline `by`.
    pub(crate) async fn close(mut self, by: Instant) {
        if let Some(connection) = self.connection.take() {
            connection.close(by).await;
        }
    }
}

/// Checks that the certificate's key is not a factory key that many devices share.
pub(crate) fn has_own_key(leaf: Option<&[u8]>) -> Result<(), HttpError> {
    let key = leaf.and_then(|leaf| CertificateSummary::of(leaf).key_sha256);
    let Some(key) = key else {
        return Err(HttpError::Tls(TlsRefusal::Unusable("the certificate has no readable key".to_owned())));
    };
    factory_key::owner(&key)
        .map_or(Ok(()), |owner| Err(HttpError::Tls(TlsRefusal::SharedKey(owner.to_owned()))))
}

fn is_redirect(status: u16) -> bool {
    (300..400).contains(&status)
}
