//! A TCP proxy between worker and database that can cut, delay or withhold traffic.

use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::sleep;

/// How the proxy treats traffic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mode {
    /// Forwards all traffic.
    Forward,
    /// Closes existing and new connections.
    Cut,
    /// Forwards requests, but withholds responses until normal forwarding resumes.
    HoldResponses,
    /// Withholds requests, and delivers all of them when normal forwarding resumes.
    HoldRequests,
    /// Delays each response by the given duration.
    Late(Duration),
}

/// A running proxy. It stops when dropped.
pub(crate) struct Proxy {
    pub(crate) address: String,
    mode: watch::Sender<Mode>,
    task: tokio::task::JoinHandle<()>,
}

impl Proxy {
    /// Starts a proxy that forwards connections to the address `server`.
    pub(crate) async fn start(server: &str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let (mode, modes) = watch::channel(Mode::Forward);
        let server = server.to_owned();
        let task = tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                if *modes.borrow() == Mode::Cut {
                    continue;
                }
                let (server, modes) = (server.clone(), modes.clone());
                tokio::spawn(async move {
                    // A restarting server refuses connections. The client then sees its connection close.
                    let Ok(server) = TcpStream::connect(server).await else { return };
                    drop((client.set_nodelay(true), server.set_nodelay(true)));
                    let (from_client, to_client) = client.into_split();
                    let (from_server, to_server) = server.into_split();
                    let mut cut = modes.clone();
                    tokio::select! {
                        () = forward_requests(from_client, to_server, modes.clone()) => {}
                        () = forward_responses(from_server, to_client, modes) => {}
                        _ = cut.wait_for(|mode| *mode == Mode::Cut) => {}
                    }
                });
            }
        });
        Self { address, mode, task }
    }

    pub(crate) fn set(&self, mode: Mode) {
        self.mode.send_replace(mode);
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn forward_requests(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, mut mode: watch::Receiver<Mode>) {
    let mut buffer = vec![0; 1 << 16];
    while let Ok(read @ 1..) = from.read(&mut buffer).await {
        drop(mode.wait_for(|mode| *mode != Mode::HoldRequests).await);
        if to.write_all(&buffer[..read]).await.is_err() {
            return;
        }
    }
}

async fn forward_responses(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, mut mode: watch::Receiver<Mode>) {
    let mut buffer = vec![0; 1 << 16];
    while let Ok(read @ 1..) = from.read(&mut buffer).await {
        let now = *mode.borrow();
        match now {
            Mode::Late(delay) => sleep(delay).await,
            Mode::HoldResponses => drop(mode.wait_for(|mode| *mode != Mode::HoldResponses).await),
            Mode::Forward | Mode::Cut | Mode::HoldRequests => {}
        }
        if to.write_all(&buffer[..read]).await.is_err() {
            return;
        }
    }
}
