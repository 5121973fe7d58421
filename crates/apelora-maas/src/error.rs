//! Errors from connecting to MAAS or reading a machine, with advice for the operator.

use apelora_http::{HttpError, in_brackets};

use crate::Unusable;

/// Why a machine could not be read through MAAS.
#[derive(Debug, thiserror::Error)]
pub enum MaasError {
    /// There is no complete answer: MAAS was unreachable, the TLS handshake failed, or a limit was exceeded.
    #[error("MAAS: {error}{}", hint(.0), error = .0)]
    Http(#[from] HttpError),
    /// The API key is malformed.
    #[error(
        "this is not a MAAS API key: copy it whole, three parts of letters and digits with colons between them"
    )]
    Key,
    /// The service at the configured address does not respond like MAAS, so the client did not send the API
    /// key.
    #[error(
        "no MAAS answers at this address: name the host and the port of its HTTPS, usually 5443; the API key was not sent"
    )]
    NotMaas,
    /// MAAS answered 401.
    #[error(
        "MAAS refuses the API key (HTTP 401): it was deleted or is incomplete; make a new one, and wait a minute before \
         the next attempt"
    )]
    Denied,
    /// MAAS answered a read request with 403.
    #[error(
        "MAAS does not let the user of this API key see the machine (HTTP 403): give the user the right to see it"
    )]
    Forbidden,
    /// MAAS answered 404.
    #[error(
        "MAAS has no machine with this system id: correct `system`; the id changes if a machine is deleted and added again"
    )]
    NotFound,
    /// MAAS answered with a redirect.
    #[error("MAAS redirects the request (HTTP {0}), which is never followed: configure the final address")]
    Redirect(u16),
    /// MAAS answered with an unexpected HTTP status that no other variant covers.
    #[error("MAAS answers with HTTP {status}{}: {}", in_brackets(.message), status_remedy(*.status))]
    Status {
        /// The HTTP status code.
        status: u16,
        /// The error message from MAAS, truncated to one line.
        message: Option<String>,
    },
    /// The body is not the expected JSON.
    #[error("MAAS's answer about {0} is not the expected JSON: check its version, 2.9 to 3.8 are known")]
    BadJson(&'static str),
    /// The answer describes a machine other than the one requested.
    #[error("MAAS answered about another machine than the one asked for: look for a cache in front of MAAS")]
    OtherMachine,
    /// The machine cannot be switched off through MAAS.
    #[error("MAAS cannot be used for this machine: {0}")]
    Unusable(#[from] Unusable),
    /// The operating system gave no random number.
    #[error("this host gives no random numbers")]
    NoRandom,
}

impl MaasError {
    /// Whether a retry may soon succeed.
    ///
    /// Returns true if the connection failed, the answer was incomplete, MAAS is busy (409, 429), or MAAS
    /// could not reach the BMC (5xx).
    #[must_use]
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Http(HttpError::NotSent(_) | HttpError::MaybeSent { .. } | HttpError::Deadline { .. }) => {
                true
            }
            Self::Status { status, .. } => *status >= 500 || matches!(status, 409 | 429),
            _ => false,
        }
    }
}

/// Returns a troubleshooting hint for a request that got no answer.
fn hint(error: &HttpError) -> &'static str {
    match error {
        HttpError::Deadline { sent: true, .. } => {
            "; MAAS, its rack controller or the BMC is too slow for powering off the server through MAAS"
        }
        HttpError::NotSent(_) | HttpError::MaybeSent { .. } | HttpError::Deadline { .. } => {
            "; if MAAS runs on this cluster, it may have failed together with the server"
        }
        HttpError::TooLarge { .. } | HttpError::Tls(_) => "",
    }
}

fn status_remedy(status: u16) -> &'static str {
    match status {
        409 | 429 => "it is busy",
        500 => "it could not ask the BMC; check the machine's power settings in MAAS",
        502..=504 => {
            "no rack controller reaches the BMC, or the BMC does not answer; check the controllers in MAAS"
        }
        _ => "check the address and the version of MAAS",
    }
}
