//! The configuration of a BMC connection.

use std::net::SocketAddr;
use std::time::Duration;

use crate::cipher_suite::Suites;
use crate::credentials::Credentials;

/// A BMC and its account.
#[derive(Clone, Debug)]
pub struct Target {
    /// The address and UDP port, usually 623. Answers from other addresses or ports are dropped.
    pub address: SocketAddr,
    /// The operator account.
    pub credentials: Credentials,
    /// The allowed cipher suites.
    pub suites: Suites,
}

/// Timeouts and retry limits. A call always ends at its deadline, even if these settings would allow more
/// time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timers {
    /// Maximum time to wait for the answer to a datagram.
    pub step: Duration,
    /// Maximum number of attempts for a request in a session.
    pub tries: u32,
    /// Maximum number of handshakes if the BMC does not answer.
    pub handshakes: u32,
    /// How long to keep listening after the BMC refuses a cipher suite.
    ///
    /// The refusal may be forged, so the real answer may still arrive. This timeout also applies if a
    /// duplicated datagram may have caused a refusal. For all other refusals, `step` applies.
    pub linger: Duration,
}

impl Timers {
    /// The default timers. The timeout per answer is a full second, because BMCs are slow.
    pub const DEFAULT: Self =
        Self { step: Duration::from_secs(1), tries: 3, handshakes: 3, linger: Duration::from_millis(50) };
}

impl Default for Timers {
    fn default() -> Self {
        Self::DEFAULT
    }
}

/// Returns the delay before retry number `retry`, counted from 0. The last delay repeats.
pub(crate) fn backoff_delay(delays: &[Duration; 3], retry: usize) -> Duration {
    let [.., last] = *delays;
    delays.get(retry).copied().unwrap_or(last)
}
