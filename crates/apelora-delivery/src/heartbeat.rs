//! What the answer to a heartbeat means, beyond its status.

use apelora_notify::{Failure, FailureKind};

/// Whether a POST with this status is repeated as a GET. Uptime Kuma 1 knows no other method.
pub(crate) const fn wants_get(status: u16) -> bool {
    matches!(status, 404 | 405 | 501)
}

/// Fails if the body of a 2xx answer shows that the call has not counted.
///
/// The hosted Healthchecks says so in words. Uptime Kuma answers a GET of any unknown path with its web page.
pub(crate) fn check_body(body: &[u8], was_get: bool) -> Result<(), Failure> {
    let (kind, cause) = match body.trim_ascii() {
        b"OK (not found)" => (FailureKind::Gone, "the service knows no such check; copy its address again"),
        b"OK (rate limited)" => {
            (FailureKind::Transient(None), "the service has ignored the call as too frequent")
        }
        [b'<', ..] if was_get => {
            (FailureKind::Gone, "the address is a web page; copy the check's address again")
        }
        _ => return Ok(()),
    };
    Err(Failure { kind, cause: cause.to_owned() })
}
