//! Slows down the guessing of passwords, and logs refused logins.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use http::request::Parts;
use http::{HeaderMap, HeaderValue};
use tokio::sync::OwnedMutexGuard;
use tokio::time::Instant;
use tracing::warn;

use super::user_file::USER_MAX;
use crate::listener::ConnectionInfo;

/// Number of wrong passwords that a client may send for one user before it is throttled.
const BURST: u32 = 10;
/// How long a throttled client must wait between login attempts.
const ATTEMPT_INTERVAL: Duration = Duration::from_secs(6);
/// The header in which a proxy passes on the client's address.
const FORWARDED_FOR: &str = "x-forwarded-for";

/// The cause in the log line of a wrong password.
pub(super) const WRONG_PASSWORD: &str = "wrong user name or password";

/// A count of wrong passwords. It decreases over time, so it is stored as the time when it reaches zero.
type Counter = Arc<tokio::sync::Mutex<Instant>>;

/// Counts wrong passwords for each pair of user name and client address.
///
/// No two pairs share a counter, so nobody at another address can lock a user out. Memory is bounded, because
/// each wrong password keeps its counter for only [`ATTEMPT_INTERVAL`].
#[derive(Debug)]
pub(crate) struct LoginLimit {
    /// Whether to take the client's address from the `X-Forwarded-For` header set by a proxy.
    proxy_headers: bool,
    counters: Mutex<HashMap<(Option<IpAddr>, String), Counter>>,
}

/// The right to have one password judged.
///
/// The attempts of a pair take turns. Otherwise, guesses that are sent at once would all be judged before the
/// first one is counted.
#[derive(Debug)]
pub(crate) struct Attempt {
    user: String,
    client: Option<IpAddr>,
    zero_at: OwnedMutexGuard<Instant>,
}

impl LoginLimit {
    /// Creates a rate limiter with all counters at zero.
    pub(crate) fn new(proxy_headers: bool) -> Self {
        Self { proxy_headers, counters: Mutex::default() }
    }

    /// Returns the address of the client that sent a request.
    fn client_address(&self, parts: &Parts) -> Option<IpAddr> {
        let peer = || parts.extensions.get::<ConnectionInfo>().map(|connection| connection.peer);
        if !self.proxy_headers {
            return peer();
        }
        // Use the last address, which the nearest proxy added. The client may have forged the others.
        let last = parts.headers.get_all(FORWARDED_FOR).iter().next_back();
        let last = last.and_then(|value| value.to_str().ok()?.rsplit(',').next()?.trim().parse().ok());
        last.or_else(peer)
    }

    /// Waits for the turn of this request to try a password for `user`.
    ///
    /// # Errors
    /// If the client is throttled, returns how long it must wait.
    pub(crate) async fn attempt(&self, parts: &Parts, user: &str) -> Result<Attempt, Duration> {
        let client = self.client_address(parts);
        let user: String = user.chars().take(USER_MAX).collect();
        let zero_at = self.counter(client, &user).lock_owned().await;
        let wait = (*zero_at - Instant::now()).saturating_sub(ATTEMPT_INTERVAL * (BURST - 1));
        let attempt = Attempt { user, client, zero_at };
        if wait.is_zero() {
            return Ok(attempt);
        }
        attempt.log_refusal("too many wrong passwords");
        Err(wait)
    }

    fn counter(&self, client: Option<IpAddr>, user: &str) -> Counter {
        let now = Instant::now();
        let mut counters = self.counters.lock().unwrap_or_else(PoisonError::into_inner);
        if counters.len() == counters.capacity() {
            let is_in_use = |counter: &Counter| Arc::strong_count(counter) > 1;
            counters.retain(|_, counter| is_in_use(counter) || counter.try_lock().is_ok_and(|at| now < *at));
            // Leave as much room as is used, so that the next sweep is far away.
            let used = counters.len();
            counters.reserve(used);
        }
        // Keystone's database usually ignores case and trailing spaces in a name.
        let key = (client, user.trim().to_lowercase());
        Arc::clone(counters.entry(key).or_insert_with(|| Arc::new(now.into())))
    }
}

/// Adds the address of `peer` to a request that the gateway passes on.
///
/// Only a proxy on the same host is believed if it names another client. Anybody else could name a new address
/// for each guess, or that of the user whom they want to lock out.
pub(crate) fn name_client(headers: &mut HeaderMap, peer: IpAddr) {
    let is_local_proxy = peer.to_canonical().is_loopback() && headers.contains_key(FORWARDED_FOR);
    if !is_local_proxy && let Ok(address) = HeaderValue::try_from(peer.to_string()) {
        headers.append(FORWARDED_FOR, address);
    }
}

impl Attempt {
    /// Counts and logs a wrong password.
    pub(crate) fn failed(mut self) {
        self.count();
        self.log_refusal(WRONG_PASSWORD);
    }

    /// Counts the password as wrong.
    pub(super) fn count(&mut self) {
        *self.zero_at = Instant::now().max(*self.zero_at) + ATTEMPT_INTERVAL;
    }

    /// Takes back [`Self::count`], because the password is right.
    pub(super) fn take_back(mut self) {
        *self.zero_at -= ATTEMPT_INTERVAL;
    }

    /// Logs a refusal without counting it.
    pub(super) fn log_refusal(&self, why: &'static str) {
        warn!(user = ?self.user, address = self.client.map(tracing::field::display), why, "login refused");
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use tokio::time::{advance, timeout};

    use super::*;

    fn from(address: &str) -> Parts {
        http::Request::builder().header(FORWARDED_FOR, address).body(()).unwrap().into_parts().0
    }

    #[tokio::test(start_paused = true)]
    async fn ten_quick_attempts_then_one_in_six_seconds() {
        let limit = LoginLimit::new(true);
        let client = from("10.0.0.1");
        for _ in 0..BURST {
            limit.attempt(&client, "ada").await.unwrap().failed();
        }
        assert_eq!(limit.attempt(&client, "ada").await.unwrap_err(), ATTEMPT_INTERVAL);
        assert_eq!(limit.attempt(&client, "Ada ").await.unwrap_err(), ATTEMPT_INTERVAL);
        limit.attempt(&from("10.0.0.2"), "ada").await.unwrap();
        advance(ATTEMPT_INTERVAL).await;
        limit.attempt(&client, "ada").await.unwrap().failed();
        assert_eq!(limit.attempt(&client, "ada").await.unwrap_err(), ATTEMPT_INTERVAL);
        advance(ATTEMPT_INTERVAL * BURST).await;
        for _ in 0..BURST {
            limit.attempt(&client, "ada").await.unwrap().failed();
        }
        limit.attempt(&client, "ada").await.unwrap_err();
    }

    #[tokio::test(start_paused = true)]
    async fn only_attempts_of_the_same_pair_wait_for_each_other() {
        let limit = LoginLimit::new(true);
        let _first = limit.attempt(&from("10.0.0.1"), "ada").await.unwrap();
        timeout(ATTEMPT_INTERVAL, limit.attempt(&from("10.0.0.1"), "ada")).await.unwrap_err();
        timeout(ATTEMPT_INTERVAL, limit.attempt(&from("10.0.0.2"), "ada")).await.unwrap().unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn many_other_names_neither_lock_a_user_out_nor_free_a_guesser_nor_stay() {
        let limit = LoginLimit::new(true);
        let stranger = from("10.0.0.1");
        for round in 0..10 {
            for number in 0..500 {
                for _ in 0..BURST {
                    limit.attempt(&stranger, &format!("{round}-{number}")).await.unwrap().failed();
                }
                limit.attempt(&from("10.0.0.2"), "ada").await.unwrap();
            }
            limit.attempt(&stranger, &format!("{round}-0")).await.unwrap_err();
            advance(ATTEMPT_INTERVAL * BURST).await;
        }
        assert!(limit.counters.lock().unwrap().len() < 2_500);
    }

    #[test]
    fn behind_the_gateway_no_client_chooses_its_address() {
        for (peer, counted) in [("10.0.0.2", "10.0.0.2"), ("127.0.0.1", "10.0.0.1"), ("::1", "10.0.0.1")] {
            let mut parts = from("10.0.0.1");
            name_client(&mut parts.headers, peer.parse().unwrap());
            assert_eq!(LoginLimit::new(true).client_address(&parts), counted.parse().ok(), "{peer}");
        }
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
