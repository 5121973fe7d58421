//! The configuration of a BMC connection.

use std::net::SocketAddr;
use std::time::Duration;

use crate::cipher_suite::Suites;
use crate::credentials::Credentials;

/// A BMC to connect to, and the account to log in with.
#[derive(Clone, Debug)]
pub struct Target {
    /// The address and UDP port, usually 623. Answers from other addresses or ports are dropped.
    pub address: SocketAddr,
    /// The credentials of a BMC account with IPMI's Operator privilege level.
    pub credentials: Credentials,
    /// The allowed cipher suites.
    pub suites: Suites,
}

/// Timeouts and retry limits. A call always ends at its deadline, even if these settings would allow more
/// time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timers {
    /// How long the first attempt waits for an answer. The second waits twice as long, later ones five times.
    pub step: Duration,
    /// Maximum number of attempts for a request in a session.
    pub tries: u32,
    /// Maximum number of handshake attempts if the BMC does not answer.
    pub handshakes: u32,
    /// How long to wait for the real answer after a handshake refusal that may be false.
    ///
    /// This applies to cipher suite refusals, which may be forged, and to refusals that a duplicated datagram
    /// may have caused. After any other refusal, the client waits as long as for an answer.
    pub linger: Duration,
}

impl Timers {
    /// The default timers. They wait 1, 2, then 5 s for an answer.
    pub const DEFAULT: Self =
        Self { step: Duration::from_secs(1), tries: 3, handshakes: 3, linger: Duration::from_millis(50) };

    /// How long to wait for an answer after `timeouts` attempts without one.
    pub(crate) fn wait(&self, timeouts: u32) -> Duration {
        self.step.saturating_mul(match timeouts {
            0 => 1,
            1 => 2,
            _ => 5,
        })
    }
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
