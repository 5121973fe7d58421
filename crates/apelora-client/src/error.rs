//! Errors of the client.

use std::fmt;
use std::time::Duration;

use apelora_api::{REFUSAL_HEADER, ShortRefusal};
use apelora_http::header::{HeaderMap, HeaderName, RETRY_AFTER};
use apelora_http::{Answer, HttpError};
use serde_json::Value;

use crate::Version;

pub(crate) const OWN_VERSION: &str = env!("CARGO_PKG_VERSION");

const REQUEST_ID: HeaderName = HeaderName::from_static("openstack-request-id");
const OLD_REQUEST_ID: HeaderName = HeaderName::from_static("x-openstack-request-id");

/// The length, in characters, to which the client truncates a server's error message.
///
/// A 403 error may name many maintenance entries, and a broken proxy may send a whole HTML page.
const MESSAGE_MAX: usize = 16 * 1024;

/// Why a request failed. After some errors, the server may nevertheless have made the change.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The server refused the request.
    #[error("{0}")]
    Refused(Refusal),
    /// The server was not reached. No request was sent.
    #[error("{url} was not reached: {error}")]
    Unreachable {
        /// The server's address.
        url: String,
        /// The transport error.
        #[source]
        error: HttpError,
    },
    /// A read request got no complete answer. Nothing was changed.
    #[error("{url} did not answer: {error}")]
    Unanswered {
        /// The server's address.
        url: String,
        /// The transport error.
        #[source]
        error: HttpError,
    },
    /// A write request got no complete answer. The server may or may not have made the change.
    #[error("{url} did not confirm the change, which may have been made: check before you retry ({error})")]
    OutcomeUnknown {
        /// The server's address.
        url: String,
        /// The transport error.
        #[source]
        error: HttpError,
    },
    /// A write request got a successful status, but its answer cannot be read.
    #[error("the change may have been made, but {0}")]
    UnreadableOutcome(Box<Self>),
    /// The client did not send the request, because it needs a newer API version than the server offers.
    #[error(
        "{feature} needs version {needed} of the Bare Metal API, and this server has {server_max} at most; upgrade it, or remove \
         its APELORA_PIN_MAX_MICROVERSION"
    )]
    Version {
        /// The requested feature.
        feature: &'static str,
        /// The first version that has the feature.
        needed: Version,
        /// The highest API version that the server supports.
        server_max: Version,
    },
    /// Client and server have no common API version.
    #[error(
        "this client supports the Bare Metal API up to version {max}, and the server only from {lowest} on",
        max = Version::MAX
    )]
    ServerTooNew {
        /// The lowest API version that the server supports.
        lowest: Version,
    },
    /// The address has no such route.
    #[error(
        "this address does not serve {0}; give the address of the Apelora server itself, not that of Ironic or a gateway, \
         such as --endpoint http://127.0.0.1:6386"
    )]
    NotServed(String),
    /// A server of another version does not understand the request, or the client its answer.
    #[error(
        "the server has version {server} and this command {OWN_VERSION}; use the same version of both ({cause})"
    )]
    OtherVersion {
        /// The server's version of Apelora.
        server: String,
        /// What has failed.
        cause: Box<Self>,
    },
    /// The answer does not match the Bare Metal API.
    #[error("the answer is not as expected ({0}); check that the endpoint is a Bare Metal API")]
    Answer(String),
    /// The login at Keystone failed.
    #[error("{0}")]
    Login(String),
    /// An argument is invalid, so no request could be created.
    #[error("{0}")]
    Input(String),
    /// A setting is invalid. The message names the setting and says how to fix it.
    #[error("{0}")]
    Setting(String),
}

impl ClientError {
    /// Whether the server may have made the requested change in spite of this error.
    #[must_use]
    pub fn is_outcome_unknown(&self) -> bool {
        match self {
            Self::OutcomeUnknown { .. } | Self::UnreadableOutcome(_) => true,
            Self::Refused(refusal) => refusal.is_outcome_unknown,
            Self::OtherVersion { cause, .. } => cause.is_outcome_unknown(),
            _ => false,
        }
    }

    /// Whether a server of another version would fail like this.
    pub(crate) fn may_be_of_other_version(&self) -> bool {
        match self {
            Self::Refused(refusal) => {
                refusal.status == 406 || refusal.is_unknown_route() || refusal.is_unknown_argument()
            }
            other => matches!(other, Self::Answer(_) | Self::UnreadableOutcome(_)),
        }
    }
}

/// The server's refusal of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal {
    /// The HTTP status.
    pub status: u16,
    /// The server's message (`faultstring`).
    pub message: String,
    /// The sentence and the command to print, and the facts to act on. All of them may be missing.
    pub short: Box<ShortRefusal>,
    /// The id of the request in the server's log.
    pub request_id: Option<String>,
    /// The delay that the server requests before a retry. If the server gave a delay, the refused request had
    /// no effect.
    pub retry_after: Option<Duration>,
    /// Whether a write may have been made nevertheless.
    is_outcome_unknown: bool,
}

impl Refusal {
    /// Reads the refusal of a write request.
    ///
    /// A 5xx may come from a proxy after the server has made the change, or report an unconfirmed commit. Only a 503
    /// with `Retry-After` says that nothing was changed.
    pub(crate) fn of_write(answer: &Answer) -> Self {
        let mut refusal = Self::from_answer(answer);
        if matches!(refusal.status, 502 | 504) {
            let cause =
                format!("The change may have been made: check before you retry ({})", refusal.message);
            refusal.short.cause = Some(cause);
        }
        let had_no_effect = refusal.status < 500 || (refusal.status == 503 && refusal.retry_after.is_some());
        Self { is_outcome_unknown: !had_no_effect, ..refusal }
    }

    pub(crate) fn from_answer(answer: &Answer) -> Self {
        Self {
            status: answer.status,
            message: extract_message(answer),
            short: answer
                .headers
                .get(REFUSAL_HEADER)
                .and_then(|value| serde_json::from_slice(value.as_bytes()).ok())
                .unwrap_or_default(),
            request_id: request_id(&answer.headers),
            retry_after: answer
                .headers
                .get(RETRY_AFTER)
                .and_then(|value| value.to_str().ok()?.trim().parse().ok())
                .map(Duration::from_secs),
            is_outcome_unknown: false,
        }
    }

    /// Returns the sentence that says why the request was refused.
    #[must_use]
    pub fn cause(&self) -> &str {
        self.short.cause.as_deref().unwrap_or(&self.message)
    }

    /// Whether the refusal has this reason code.
    #[must_use]
    pub fn has_code(&self, code: &str) -> bool {
        self.short.code.as_deref() == Some(code)
    }

    /// Returns the codes and ids with which an error message ends.
    #[must_use]
    pub fn ids(&self) -> String {
        let ids = [
            self.short.code.clone(),
            self.short.entry.as_ref().map(|uuid| format!("entry {uuid}")),
            Some(format!("HTTP {}", self.status)),
            self.request_id.as_ref().map(|id| format!("request {id}")),
        ];
        Vec::from_iter(ids.into_iter().flatten().map(|id| format!("({id})"))).join(" ")
    }

    /// Whether the request had no effect, and may succeed if it is repeated.
    pub(crate) fn is_retryable(&self) -> bool {
        self.is_node_locked() || (self.status == 503 && !self.is_outcome_unknown)
    }

    /// Whether the node is locked by another operation, so that a retry may succeed.
    ///
    /// This case is recognized by its error message, which is the same in all Bare Metal services. Other
    /// conflicts, such as a duplicate, are permanent.
    #[must_use]
    pub fn is_node_locked(&self) -> bool {
        self.status == 409 && self.message.contains(" is locked by host ")
    }

    /// Whether the server knows no such path. A 404 for a missing member or record has a message that names it.
    pub(crate) fn is_unknown_route(&self) -> bool {
        self.status == 404 && ["Not Found", default_message(404)].contains(&self.message.as_str())
    }

    /// Whether the server does not know a query parameter or a field of the body.
    fn is_unknown_argument(&self) -> bool {
        let starts = ["Unexpected arguments", "Unexpected field in the body"];
        self.status == 400 && starts.iter().any(|start| self.message.starts_with(start))
    }

    /// Whether a new node was refused because its owner is not the caller's project.
    #[must_use]
    pub fn is_foreign_owner(&self) -> bool {
        self.status == 400 && self.message.contains("with an owner other than your own project")
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.short.in_one_line(&self.message), self.ids())
    }
}

/// Reads the header that identifies the request in the server's log.
pub(crate) fn request_id(headers: &HeaderMap) -> Option<String> {
    let value = headers.get(REQUEST_ID).or_else(|| headers.get(OLD_REQUEST_ID))?.to_str().ok()?;
    Some(value.chars().filter(char::is_ascii_graphic).take(64).collect())
}

/// Extracts the server's message.
///
/// `error_message` can be a JSON object, a string that encodes such an object, or plain text. Authentication
/// middleware and proxies use other formats. Source: tests/data/ironic/README.md section 1.3.
fn extract_message(answer: &Answer) -> String {
    let text = match serde_json::from_slice::<Value>(&answer.body) {
        Ok(body) => json_message(&body),
        Err(_) if is_text(&answer.headers) => Some(String::from_utf8_lossy(&answer.body).trim().to_owned()),
        Err(_) => None,
    };
    let text =
        text.filter(|text| !text.is_empty()).unwrap_or_else(|| default_message(answer.status).to_owned());
    match text.char_indices().nth(MESSAGE_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    }
}

fn json_message(body: &Value) -> Option<String> {
    let found =
        [&body["error_message"], &body["error"], body].into_iter().find_map(|candidate| match candidate {
            Value::String(text) => Some(match serde_json::from_str::<Value>(text) {
                Ok(inner) if inner.is_object() => fault_text(&inner).unwrap_or_default(),
                _ => text.clone(),
            }),
            Value::Object(_) => fault_text(candidate),
            _ => None,
        });
    found.map(|text| text.trim().to_owned())
}

fn fault_text(value: &Value) -> Option<String> {
    ["faultstring", "message", "description", "title"]
        .iter()
        .filter_map(|name| value[name].as_str())
        .find(|text| !text.trim().is_empty())
        .map(str::to_owned)
}

fn is_text(headers: &HeaderMap) -> bool {
    let value = headers.get(apelora_http::header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
    value.is_some_and(|value| value.starts_with("text/plain"))
}

/// Returns a fallback message for `status`, for responses that contain no message.
const fn default_message(status: u16) -> &'static str {
    match status {
        401 => "The server could not authenticate you; check user, password or token",
        403 => "The server does not allow this",
        404 => "The server has nothing at this address; check the endpoint",
        406 => "The server does not have the version of the API that was asked for",
        502..=504 => "The server is not available",
        300..=399 => "The server redirects to another address, which is not followed; correct the endpoint",
        _ => "The server refused this without a reason",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(status: u16, content_type: &str, body: &str) -> Refusal {
        let mut headers = HeaderMap::new();
        headers.insert(apelora_http::header::CONTENT_TYPE, content_type.parse().unwrap());
        headers.insert(REQUEST_ID, "req-1".parse().unwrap());
        let connection = apelora_http::ConnectionId::default();
        Refusal::from_answer(&Answer { status, headers, body: body.to_owned().into(), connection })
    }

    #[test]
    fn the_servers_words_are_found_in_every_shape() {
        for (body, expected) in [
            (
                r#"{"error_message": "{\"faultcode\": \"Client\", \"faultstring\": \"Node x is bad.\", \"debuginfo\": null}"}"#,
                "Node x is bad.",
            ),
            (r#"{"error_message": {"faultstring": "Node x is bad."}}"#, "Node x is bad."),
            (r#"{"error_message": "Node x is bad."}"#, "Node x is bad."),
            (
                r#"{"error_message": "{\"code\": 404, \"title\": \"Not Found\", \"description\": \"\"}"}"#,
                "Not Found",
            ),
            (r#"{"error": {"code": 401, "message": "Who?", "title": "Unauthorized"}}"#, "Who?"),
            (r#"{"message": "Who?", "code": 503}"#, "Who?"),
            (r#"{"error_message": ""}"#, "The server refused this without a reason"),
            ("{}", "The server refused this without a reason"),
            ("[1]", "The server refused this without a reason"),
            ("", "The server refused this without a reason"),
        ] {
            assert_eq!(refusal(400, "application/json", body).message, expected, "{body}");
        }
        assert_eq!(refusal(503, "text/plain", "busy\n").message, "busy");
        assert_eq!(refusal(502, "text/html", "<html>bad gateway").message, "The server is not available");
        assert_eq!(refusal(403, "text/plain", "no").to_string(), "no (HTTP 403) (request req-1)");
        assert!(refusal(400, "text/plain", &"ä".repeat(20_000)).message.chars().count() <= MESSAGE_MAX + 1);
    }

    #[test]
    fn a_lock_is_not_a_duplicate() {
        let lock = "Node 1 is locked by host c1, please retry after the current operation is completed.";
        assert!(refusal(409, "text/plain", lock).is_node_locked());
        assert!(!refusal(400, "text/plain", lock).is_node_locked());
        assert!(!refusal(409, "text/plain", "A node with name n1 already exists.").is_node_locked());
    }
}
