//! Tests the server-sent events that notify browsers of changes.

use std::time::{Duration, Instant};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::client;
use crate::cloud::Cloud;
use crate::lab::Lab;

/// A timeout that only keeps a failing test from hanging.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A simulated browser tab that listens for change events.
pub(crate) struct EventStream {
    stream: TcpStream,
    text: String,
}

impl EventStream {
    pub(crate) async fn open(lab: &Lab) -> Self {
        let mut stream = TcpStream::connect(lab.address).await.unwrap();
        let request = format!("GET /ui/changes HTTP/1.1\r\nHost: {}\r\n\r\n", lab.address);
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut listener = Self { stream, text: String::new() };
        listener.wait_for("data: changed").await;
        listener
    }

    /// Waits until the text `expected` arrives. Returns false if the connection closes first.
    pub(crate) async fn wait_for(&mut self, expected: &str) -> bool {
        let mut buffer = [0; 1_024];
        while !self.text.contains(expected) {
            match timeout(TIMEOUT, self.stream.read(&mut buffer)).await.expect("no event comes") {
                Ok(0) | Err(_) => return false,
                Ok(read) => self.text.push_str(&String::from_utf8_lossy(&buffer[..read])),
            }
        }
        self.text.clear();
        true
    }
}

#[tokio::test]
async fn a_change_is_told_and_the_server_still_stops_at_once() {
    let lab = Lab::sqlite().await;
    let mut listener = EventStream::open(&lab).await;
    // The first poll of the database counts as a change.
    assert!(listener.wait_for("data: changed").await);
    lab.node("n1").await;
    assert!(listener.wait_for("data: changed").await);
    let began = Instant::now();
    lab.stop().await;
    assert!(!listener.wait_for("data: changed").await, "the stream ends with the server");
    assert!(began.elapsed() < Duration::from_secs(20), "{:?}", began.elapsed());
}

#[tokio::test]
async fn open_pages_make_room_for_others() {
    let lab = Lab::configured(|config| config.limits.connections = 2).await;
    let mut first = EventStream::open(&lab).await;
    let _second = EventStream::open(&lab).await;
    client::send(lab.address, "GET", "/v1/nodes", &[], None).await.expect(200);
    while first.wait_for("data: changed").await {}
}

#[tokio::test]
async fn only_those_who_are_logged_in_hear_of_changes() {
    let cloud = Cloud::start().await;
    let token = cloud.persona("system-reader");
    let refused = client::send(cloud.lab.address, "GET", "/ui/changes", &[], None).await.expect(401);
    assert!(!refused.body.contains("changed"));
    let mut stream = TcpStream::connect(cloud.lab.address).await.unwrap();
    let request = format!("GET /ui/changes HTTP/1.1\r\nHost: x\r\nX-Auth-Token: {token}\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut listener = EventStream { stream, text: String::new() };
    assert!(listener.wait_for("text/event-stream").await);
}
