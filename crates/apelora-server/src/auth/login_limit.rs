//! Slows down the guessing of passwords.

use std::hash::{BuildHasher as _, RandomState};
use std::net::IpAddr;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use http::request::Parts;
use tokio::time::Instant;

use crate::listener::ConnectionInfo;

/// Number of wrong passwords that a client may send for one user before it is throttled.
const BURST: u32 = 10;
/// How long a throttled client must wait between login attempts.
const ATTEMPT_INTERVAL: Duration = Duration::from_secs(6);
/// Number of wrong-password counters. Clients whose hashes collide share a counter and are throttled sooner.
const COUNTERS: usize = 4_096;

/// Counts wrong passwords for each pair of user name and client address.
///
/// Counting per address keeps an attacker on another host from locking a user out. Memory use is constant.
#[derive(Debug)]
pub(crate) struct LoginLimit {
    /// Whether to take the client's address from the `X-Forwarded-For` header set by a proxy.
    proxy_headers: bool,
    hasher: RandomState,
    /// The wrong-password counters. They decrease over time, so each is stored as the time when it reaches
    /// zero.
    expires_at: Mutex<Vec<Option<Instant>>>,
}

/// The header in which a proxy passes on the client's address.
const FORWARDED_FOR: &str = "x-forwarded-for";

impl LoginLimit {
    /// Creates a rate limiter with all counters at zero.
    pub(crate) fn new(proxy_headers: bool) -> Self {
        Self { proxy_headers, hasher: RandomState::new(), expires_at: Mutex::new(vec![None; COUNTERS]) }
    }

    /// Returns the address of the client that sent a request.
    pub(crate) fn client_address(&self, parts: &Parts) -> Option<IpAddr> {
        let peer = || parts.extensions.get::<ConnectionInfo>().map(|connection| connection.peer);
        if !self.proxy_headers {
            return peer();
        }
        // Use the last address, which the nearest proxy added. The client may have forged the others.
        let last = parts.headers.get_all(FORWARDED_FOR).iter().next_back();
        let last = last.and_then(|value| value.to_str().ok()?.rsplit(',').next()?.trim().parse().ok());
        last.or_else(peer)
    }

    /// Checks whether a password may be tried now.
    ///
    /// # Errors
    /// If the client is throttled, returns how long it must wait.
    pub(crate) fn check(&self, client: Option<IpAddr>, user: &str) -> Result<(), Duration> {
        let now = Instant::now();
        let remaining = self.with_counter(client, user, |at| at.map_or(Duration::ZERO, |at| at - now));
        match remaining.checked_sub(ATTEMPT_INTERVAL * (BURST - 1)) {
            Some(wait) if !wait.is_zero() => Err(wait),
            _ => Ok(()),
        }
    }

    /// Counts a wrong password.
    pub(crate) fn record_failure(&self, client: Option<IpAddr>, user: &str) {
        let now = Instant::now();
        self.with_counter(client, user, |at| *at = Some(at.map_or(now, |at| at.max(now)) + ATTEMPT_INTERVAL));
    }

    fn with_counter<T>(
        &self,
        client: Option<IpAddr>,
        user: &str,
        action: impl FnOnce(&mut Option<Instant>) -> T,
    ) -> T {
        let hash = usize::try_from(self.hasher.hash_one((client, user)) % COUNTERS as u64).unwrap_or(0);
        let mut counters = self.expires_at.lock().unwrap_or_else(PoisonError::into_inner);
        action(&mut counters[hash])
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn ten_quick_attempts_then_one_in_six_seconds() {
        let limit = LoginLimit::new(false);
        let client = Some(IpAddr::V4(Ipv4Addr::LOCALHOST));
        for _ in 0..BURST {
            limit.check(client, "ada").unwrap();
            limit.record_failure(client, "ada");
        }
        assert_eq!(limit.check(client, "ada"), Err(ATTEMPT_INTERVAL));
        assert_eq!(
            limit.check(Some(IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1))), "ada"),
            Ok(()),
            "from elsewhere"
        );
        advance(ATTEMPT_INTERVAL).await;
        limit.check(client, "ada").unwrap();
        limit.record_failure(client, "ada");
        assert_eq!(limit.check(client, "ada"), Err(ATTEMPT_INTERVAL));
        advance(ATTEMPT_INTERVAL * BURST).await;
        for _ in 0..BURST {
            limit.check(client, "ada").unwrap();
            limit.record_failure(client, "ada");
        }
        limit.check(client, "ada").unwrap_err();
    }

    #[test]
    fn a_proxy_names_the_client_if_it_is_believed() {
        let request = http::Request::builder().header(FORWARDED_FOR, "10.0.0.1, 10.0.0.2");
        let (parts, ()) = request.header(FORWARDED_FOR, "10.0.0.3, 10.0.0.4").body(()).unwrap().into_parts();
        assert_eq!(
            LoginLimit::new(true).client_address(&parts),
            Some(IpAddr::V4(Ipv4Addr::new(10, 0, 0, 4)))
        );
        assert_eq!(LoginLimit::new(false).client_address(&parts), None);
    }
}
