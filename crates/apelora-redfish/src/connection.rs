//! Maintains a single HTTP connection to one BMC.

use std::net::IpAddr;

use apelora_http::header::{self, HeaderName, HeaderValue};
use apelora_http::{
    Answer, CertificateSummary, Endpoint, HttpError, Method, Peer, PersistentConnection, Request, TlsRefusal,
    Uri,
};
use bytes::Bytes;
use serde::de::IgnoredAny;
use tokio::time::Instant;

use crate::{RedfishError, factory_key, sanitise};

/// The `OData-Version` header, which Redfish recommends on every request (DSP0266 section 6.5).
const ODATA_VERSION: HeaderName = HeaderName::from_static("odata-version");

/// A connection to a BMC that adds the Redfish headers and follows trailing-slash redirects.
pub(crate) struct BmcConnection {
    pub(crate) http: PersistentConnection,
    authorization: HeaderValue,
    /// Whether this BMC uses paths with a trailing slash, as learnt from a redirect.
    trailing_slash: bool,
}

impl BmcConnection {
    pub(crate) fn new(peer: Peer, authorization: HeaderValue) -> Self {
        // The connection must be sticky. Otherwise, after a DNS or address change, a command could reach a
        // BMC whose identity was never checked.
        Self {
            http: PersistentConnection::sticky(peer, reject_factory_key),
            authorization,
            trailing_slash: false,
        }
    }

    /// Reads a resource and returns the body of a 200 answer.
    ///
    /// One redirect is followed if it only adds or removes the trailing slash.
    pub(crate) async fn read(&mut self, path: &str, deadline: Instant) -> Result<Bytes, RedfishError> {
        let mut answer = self.get(path, deadline).await?;
        if is_redirect(answer.status) && self.toggles_slash(path, &answer) {
            self.trailing_slash = !self.trailing_slash;
            answer = self.get(path, deadline).await?;
        }
        match answer.status {
            200 if is_compressed(&answer) => Err(RedfishError::Compressed { path: path.to_owned() }),
            200 => Ok(answer.body),
            400 if self.uses_host_name() => {
                Err(RedfishError::HostName { message: self.message(&answer.body) })
            }
            status @ (401 | 403) if demands_new_password(&answer.body) => {
                Err(RedfishError::PasswordChange { status, message: self.message(&answer.body) })
            }
            status @ (401 | 403) => Err(RedfishError::Auth {
                status,
                message: self.message(&answer.body),
                offers_basic: status == 403 || offers_basic(&answer),
            }),
            status if is_redirect(status) => Err(RedfishError::Redirect { status, path: path.to_owned() }),
            status => Err(RedfishError::Status {
                status,
                path: path.to_owned(),
                message: self.message(&answer.body),
            }),
        }
    }

    fn uses_host_name(&self) -> bool {
        matches!(&self.http.peer().endpoint, Endpoint::Https(to) if to.host().parse::<IpAddr>().is_err())
    }

    /// Extracts and sanitises the message of an error answer.
    pub(crate) fn message(&self, body: &[u8]) -> Option<String> {
        sanitise::message(body, &self.authorization)
    }

    /// Sanitises text from the BMC for logging and storage.
    pub(crate) fn quote(&self, text: &str) -> String {
        sanitise::quote(text, &self.authorization)
    }

    /// Whether a redirect only adds or removes the trailing slash, with the same origin and path.
    fn toggles_slash(&self, path: &str, answer: &Answer) -> bool {
        let location = answer.headers.get(header::LOCATION).and_then(|value| value.to_str().ok());
        let Some(uri) = location.and_then(|text| text.parse::<Uri>().ok()) else { return false };
        let same_origin = uri.authority().is_none() || self.http.peer().endpoint.is_origin_of(&uri);
        same_origin && uri.query().is_none() && uri.path() == with_slash(path, !self.trailing_slash)
    }

    /// Sends a GET. Retries once on a new connection if the peer closed the idle one.
    ///
    /// BMCs close idle connections without notice.
    async fn get(&mut self, path: &str, deadline: Instant) -> Result<Answer, HttpError> {
        let request = self.request(Method::Get, &with_slash(path, self.trailing_slash));
        self.http.send(|| Ok(request.clone()), deadline).await
    }

    /// Creates a request with all Redfish headers.
    ///
    /// A cached answer could show an old power state, so the request forbids one and is never conditional.
    pub(crate) fn request(&self, method: Method, path: &str) -> Request {
        Request::new(method, path)
            .header(header::AUTHORIZATION, self.authorization.clone())
            .header(header::ACCEPT, HeaderValue::from_static("application/json"))
            .header(header::ACCEPT_ENCODING, HeaderValue::from_static("identity"))
            .header(header::CACHE_CONTROL, HeaderValue::from_static("no-cache"))
            .header(ODATA_VERSION, HeaderValue::from_static("4.0"))
            .complete_if(is_json_object)
    }
}

/// Rejects a certificate whose key is a factory default shared by many devices.
pub(crate) fn reject_factory_key(leaf: Option<&[u8]>) -> Result<(), HttpError> {
    let key = leaf.and_then(|leaf| CertificateSummary::from_der(leaf).key_sha256);
    let Some(key) = key else {
        return Err(HttpError::Tls(TlsRefusal::Unusable("the certificate has no readable key".to_owned())));
    };
    factory_key::origin(&key)
        .map_or(Ok(()), |origin| Err(HttpError::Tls(TlsRefusal::SharedKey(origin.to_owned()))))
}

/// Whether an error has the message `PasswordChangeRequired` of Redfish's Base registry.
fn demands_new_password(body: &[u8]) -> bool {
    let Ok(body) = serde_json::from_slice::<serde_json::Value>(body) else { return false };
    let messages = body["error"]["@Message.ExtendedInfo"].as_array().into_iter().flatten();
    let ids = messages.map(|message| &message["MessageId"]).chain([&body["error"]["code"]]);
    ids.filter_map(serde_json::Value::as_str).any(|id| id.ends_with(".PasswordChangeRequired"))
}

fn offers_basic(answer: &Answer) -> bool {
    let mut challenges = answer.headers.get_all(header::WWW_AUTHENTICATE).iter();
    challenges.any(|value| value.to_str().is_ok_and(|text| text.to_ascii_lowercase().contains("basic")))
}

fn is_json_object(body: &[u8]) -> bool {
    body.trim_ascii_start().starts_with(b"{") && serde_json::from_slice::<IgnoredAny>(body).is_ok()
}

/// Whether the body is compressed. A JSON body is read whatever its header says.
fn is_compressed(answer: &Answer) -> bool {
    answer.headers.get(header::CONTENT_ENCODING).is_some_and(|coding| coding != "identity")
        && !is_json_object(&answer.body)
}

fn with_slash(path: &str, trailing_slash: bool) -> String {
    if trailing_slash { format!("{path}/") } else { path.to_owned() }
}

fn is_redirect(status: u16) -> bool {
    (300..400).contains(&status)
}
