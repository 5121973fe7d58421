//! The log of the requests that the members received.

use serde_json::Value;
use tokio::time::Instant;

use crate::https::ReceivedRequest;
use crate::incus::clock::UnixNanos;
use crate::incus::cluster::Cluster;
use crate::incus::cluster_state::ClusterState;

/// How many requests the log keeps. The limit bounds the memory of a demo that runs for days.
const CAPACITY: usize = 50_000;

/// A request that a member received.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ApiRequest {
    /// When it arrived, by tokio's clock.
    pub at: Instant,
    /// The member that received it.
    pub member: String,
    /// Its HTTP method.
    pub method: String,
    /// Its path with the query, as sent.
    pub path: String,
    /// Its JSON body, or null.
    pub body: Value,
}

impl ApiRequest {
    /// Returns the decoded value of the query parameter `name`.
    #[must_use]
    pub fn query(&self, name: &str) -> Option<String> {
        let (_, query) = self.path.split_once('?')?;
        form_urlencoded::parse(query.as_bytes())
            .find(|(key, _)| key == name)
            .map(|(_, value)| value.into_owned())
    }
}

impl ClusterState {
    pub(super) fn log_request(&mut self, at: UnixNanos, member: usize, received: &ReceivedRequest) {
        if self.request_log.len() == CAPACITY {
            self.request_log.pop_front();
        }
        self.request_log.push_back(ApiRequest {
            at: self.clock.instant(at),
            member: self.member_name(member),
            method: received.method.clone(),
            path: received.path.clone(),
            body: serde_json::from_slice(&received.body).unwrap_or_default(),
        });
    }
}

impl Cluster {
    /// The latest 50,000 requests to all members, oldest first.
    #[must_use]
    pub fn request_log(&self) -> Vec<ApiRequest> {
        self.shared.lock_current().0.request_log.iter().cloned().collect()
    }
}
