//! Sends lifecycle events over a WebSocket: `GET /1.0/events`.

use std::io;
use std::time::Duration;

use futures_util::{SinkExt as _, StreamExt as _};
use serde_json::json;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio::time::{Instant, timeout};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::Role;

use crate::https::ReceivedRequest;
use crate::incus::cluster::Cluster;
use crate::incus::cluster_state::ClusterState;
use crate::incus::endpoint::MemberEndpoint;
use crate::incus::event::InstanceName;

/// The HTTP status that begins a WebSocket.
pub(super) const SWITCHING_PROTOCOLS: u16 = 101;
/// How often a connection looks for new events.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const PING_INTERVAL: Duration = Duration::from_secs(10);
/// After this many unanswered pings, Incus closes the connection.
const MAX_UNANSWERED_PINGS: u32 = 3;

impl ClusterState {
    /// Tells the subscribers about an action such as `instance-started`.
    pub(super) fn announce(&mut self, action: &str, instance: &InstanceName) {
        let source = format!("/1.0/instances/{}", instance.name);
        let metadata = json!({"action": action, "source": source, "name": instance.name});
        self.lifecycle_events.push(
            json!({"type": "lifecycle", "project": instance.project, "metadata": metadata}).to_string(),
        );
    }
}

impl Cluster {
    /// Sends a lifecycle event such as `instance-exec`, and changes nothing.
    pub fn announce(&self, action: &str, project: &str, instance: &str) {
        self.shared.lock_current().0.announce(action, &InstanceName::new(project, instance));
    }
}

impl MemberEndpoint {
    /// Accepts the WebSocket, and sends the events of all projects until the connection ends.
    ///
    /// A member that is cut from the cluster sends only pings.
    pub(super) async fn send_events<IO: AsyncRead + AsyncWrite + Unpin>(
        &self,
        mut stream: IO,
        request: &ReceivedRequest,
        boots: u32,
    ) -> io::Result<()> {
        let key = request.header("sec-websocket-key").ok_or(io::ErrorKind::InvalidData)?;
        let accept = derive_accept_key(key.as_bytes());
        let mut sent = self.shared.lock_current().0.lifecycle_events.len();
        let head = format!(
            "HTTP/1.1 101 -\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Accept: {accept}\r\n\r\n"
        );
        stream.write_all(head.as_bytes()).await?;
        let mut socket = WebSocketStream::from_raw_socket(stream, Role::Server, None).await;
        let (mut ping_at, mut unanswered) = (Instant::now(), 0);
        while self.wait_available(Some(boots)).await.is_some() {
            if Instant::now() >= ping_at {
                if unanswered == MAX_UNANSWERED_PINGS {
                    break;
                }
                socket.send(Message::Ping("keepalive".into())).await.map_err(io::Error::other)?;
                (ping_at, unanswered) = (Instant::now() + PING_INTERVAL, unanswered + 1);
            }
            for event in self.events_after(&mut sent) {
                socket.send(Message::text(event)).await.map_err(io::Error::other)?;
            }
            match timeout(POLL_INTERVAL, socket.next()).await {
                Ok(Some(Ok(Message::Pong(_)))) => unanswered = 0,
                Ok(_) => break,
                Err(_) => {}
            }
        }
        Ok(())
    }

    /// Returns the events that follow the first `sent` ones and reach this member. Updates `sent`.
    fn events_after(&self, sent: &mut usize) -> Vec<String> {
        let (state, _) = self.shared.lock_current();
        let first = std::mem::replace(sent, state.lifecycle_events.len());
        let is_cut = state.machines.get(self.member).is_none_or(|machine| machine.cut_since.is_some());
        state.lifecycle_events.iter().skip(first).filter(|_| !is_cut).cloned().collect()
    }
}
