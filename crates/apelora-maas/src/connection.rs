//! The connection to a MAAS, with a new OAuth header for each request.

use std::sync::Arc;

use apelora_http::header::{self, HeaderValue};
use apelora_http::{Answer, Connection, Method, Peer, PersistentConnection, Request, one_line};
use tokio::time::Instant;

use crate::MaasError;
use crate::api_key::ApiKey;

/// Maximum length of text quoted from MAAS, in characters.
const MAX_QUOTE_LEN: usize = 160;

/// A connection to MAAS. Requests are authenticated with the API key.
pub(crate) struct MaasConnection {
    pub(crate) http: PersistentConnection,
    pub(crate) signer: RequestSigner,
    /// Connections on which a power-off request got no answer. They are kept open, because MAAS may abort a
    /// request when the client disconnects.
    unanswered: Vec<Connection>,
}

/// Builds requests with an OAuth header.
#[derive(Clone)]
pub(crate) struct RequestSigner {
    key: Arc<ApiKey>,
    /// The time that MAAS reported, in seconds since 1970, and the local instant when it was received.
    ///
    /// MAAS rejects OAuth timestamps that are five minutes old. The client therefore derives its timestamps
    /// from MAAS's clock, not from the local one.
    clock: Option<(i64, Instant)>,
}

impl RequestSigner {
    /// Reads MAAS's current time from `answer`, for use in OAuth timestamps. Requests carry the OAuth header
    /// only after this call.
    pub(crate) fn set_clock(&mut self, answer: &Answer) -> Result<(), MaasError> {
        let date = answer.date().ok_or(MaasError::NotMaas)?;
        self.clock = Some((date.unix_timestamp(), Instant::now()));
        Ok(())
    }

    /// Creates a request. Every request gets a new nonce, even a retry.
    pub(crate) fn request(&self, method: Method, path: &str) -> Result<Request, MaasError> {
        let request = Request::new(method, path)
            .header(header::ACCEPT, HeaderValue::from_static("application/json"))
            .header(header::ACCEPT_ENCODING, HeaderValue::from_static("identity"));
        let Some((seconds, read_at)) = self.clock else { return Ok(request) };
        let mut nonce = [0; 16];
        getrandom::fill(&mut nonce).map_err(|_| MaasError::NoRandom)?;
        let now = seconds.saturating_add(i64::try_from(read_at.elapsed().as_secs()).unwrap_or(i64::MAX));
        Ok(request.header(header::AUTHORIZATION, self.key.header(u128::from_be_bytes(nonce), now)?))
    }
}

impl MaasConnection {
    pub(crate) fn new(peer: Peer, key: ApiKey) -> Self {
        let signer = RequestSigner { key: Arc::new(key), clock: None };
        Self { http: PersistentConnection::new(peer), signer, unanswered: Vec::new() }
    }

    /// Creates another connection to the same MAAS.
    pub(crate) fn duplicate(&self) -> Self {
        let http = PersistentConnection::new(self.http.peer().clone());
        Self { http, signer: self.signer.clone(), unanswered: Vec::new() }
    }

    /// Reads a resource. Any status other than 200 is an error.
    ///
    /// Retries once on a new connection if the peer closed the idle one.
    pub(crate) async fn get(
        &mut self,
        path: &str,
        body_limit: usize,
        deadline: Instant,
    ) -> Result<Answer, MaasError> {
        let build =
            || self.signer.request(Method::Get, path).map(|request| request.response_limit(body_limit));
        let answer = self.http.send(build, deadline).await?;
        match answer.status {
            200 => Ok(answer),
            // Ignore the body: MAAS may reveal the correct token secret in it.
            401 => Err(MaasError::Denied),
            403 => Err(MaasError::Forbidden),
            404 => Err(MaasError::NotFound),
            status @ 300..=399 => Err(MaasError::Redirect(status)),
            status => Err(MaasError::Status { status, message: self.message(&answer.body) }),
        }
    }

    /// Returns the sanitised body of an error answer, or `None` if it is empty or HTML.
    pub(crate) fn message(&self, body: &[u8]) -> Option<String> {
        let text = String::from_utf8_lossy(body);
        let text = text.trim();
        // Skip HTML error pages, which come from proxies.
        (!text.is_empty() && !text.starts_with('<')).then(|| self.quote(text))
    }

    /// Makes a text from MAAS safe to store: one line of limited length, without the API key.
    pub(crate) fn quote(&self, text: &str) -> String {
        if self.signer.key.appears_in(text) {
            return "(left out: it repeats the API key)".to_owned();
        }
        one_line(text, MAX_QUOTE_LEN)
    }

    /// Stops using the current connection, but keeps it open so that MAAS can finish an unanswered power-off.
    /// The next request opens a new connection.
    pub(crate) fn park_unanswered(&mut self) {
        self.unanswered.extend(self.http.detach());
    }
}
