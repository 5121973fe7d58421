//! Lifecycle events, reduced to the question whether the list of instances has changed.

use std::time::Duration;

use apelora_http::WebSocket;
use serde::Deserialize;
use tokio::time::Instant;

use crate::error::{IncusError, Problem};
use crate::request::ApiRequest;

/// How long a subscription may be silent. Incus sends a ping every 10 s.
const SILENCE_LIMIT: Duration = Duration::from_secs(25);

/// The beginnings of the actions `instance-…` that change nothing about a restart. A frozen instance runs.
const UNRELATED_INSTANCE_ACTIONS: [&str; 11] = [
    "agent", "backup", "console", "exec", "file", "log", "metadata", "paused", "ready", "resumed", "snapshot",
];
/// The other actions that can change an instance's place or settings, or which instances a client sees.
const RELATED_ACTIONS: [&str; 5] =
    ["certificate-", "cluster-member-", "profile-updated", "project-renamed", "storage-volume-renamed"];

/// A subscription to the lifecycle events of all members (`tests/data/incus/README.md` section 1).
pub struct Subscription {
    socket: Box<WebSocket>,
    endpoint: String,
    received_at: Instant,
}

impl Subscription {
    pub(crate) fn new(socket: Box<WebSocket>, endpoint: String) -> Self {
        Self { socket, endpoint, received_at: Instant::now() }
    }

    /// Waits for an event after which the list of instances may differ.
    ///
    /// Incus ends a subscription on which nobody waits. No event is lost if the future is dropped.
    ///
    /// # Errors
    /// Fails if the connection ends, or Incus stops sending pings.
    pub async fn next_change(&mut self) -> Result<(), IncusError> {
        loop {
            let message =
                self.socket.receive(self.received_at + SILENCE_LIMIT).await.map_err(|error| IncusError {
                    endpoint: self.endpoint.clone(),
                    request: ApiRequest::Events.describe(),
                    problem: Problem::Http(error),
                })?;
            self.received_at = Instant::now();
            if message.is_some_and(|event| may_change_instances(&event)) {
                return Ok(());
            }
        }
    }
}

impl std::fmt::Debug for Subscription {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Subscription").field("endpoint", &self.endpoint).finish_non_exhaustive()
    }
}

#[derive(Deserialize)]
struct RawEvent {
    metadata: RawLifecycle,
}

#[derive(Deserialize)]
struct RawLifecycle {
    action: String,
}

/// An unreadable event counts as a change, and so does an unknown action on an instance.
fn may_change_instances(event: &[u8]) -> bool {
    let Ok(RawEvent { metadata: RawLifecycle { action } }) = serde_json::from_slice(event) else {
        return true;
    };
    match action.strip_prefix("instance-") {
        Some(rest) => !UNRELATED_INSTANCE_ACTIONS.iter().any(|unrelated| rest.starts_with(unrelated)),
        None => RELATED_ACTIONS.iter().any(|related| action.starts_with(related)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_events_that_can_change_the_list_count() {
        let counts = |action: &str| {
            may_change_instances(
                format!(r#"{{"type":"lifecycle","metadata":{{"action":"{action}"}}}}"#).as_bytes(),
            )
        };
        let changes = "instance-created instance-deleted instance-migrated instance-renamed instance-restarted \
            instance-restored instance-shutdown instance-started instance-stopped instance-updated \
            instance-teleported profile-updated cluster-member-evacuated certificate-updated";
        for action in changes.split_whitespace() {
            assert!(counts(action), "{action}");
        }
        let others = "instance-exec instance-file-pushed instance-console instance-console-retrieved \
            instance-log-retrieved instance-snapshot-created instance-backup-created instance-paused \
            instance-agent-started image-retrieved network-acl-updated storage-volume-snapshot-created";
        for action in others.split_whitespace() {
            assert!(!counts(action), "{action}");
        }
        assert!(may_change_instances(b"{}"));
    }
}
