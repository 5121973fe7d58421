//! Serves a member's API on its listeners.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rustls::ServerConfig;
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, UnixListener};
use tokio::task::JoinSet;
use tokio::time::{sleep, sleep_until};
use tokio_rustls::TlsAcceptor;

use crate::https::message::{read_request, write_reply};
use crate::https::{FullResponse, HttpReply, ReceivedRequest};
use crate::incus::api::{PendingRequest, RequestStep};
use crate::incus::call::{Call, Caller};
use crate::incus::clock::UnixNanos;
use crate::incus::cluster_state::ClusterState;
use crate::incus::envelope::Answer;
use crate::incus::machine::{ApiFault, Os};
use crate::stable_ids::fingerprint;

/// The poll interval of a request that waits for the database or for an operation.
const POLL_INTERVAL: Duration = Duration::from_millis(25);
/// How often a waiting connection checks whether an unresponsive machine has come back.
const SILENCE: Duration = Duration::from_millis(200);

/// The simulated cluster's state, shared by all listeners and by [`super::Cluster`].
pub(super) struct SharedState(Mutex<ClusterState>);

impl SharedState {
    pub(super) fn new(world: ClusterState) -> Arc<Self> {
        Arc::new(Self(Mutex::new(world)))
    }

    /// Returns the current state and time.
    pub(super) fn now(&self) -> (MutexGuard<'_, ClusterState>, UnixNanos) {
        let mut world = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let now = world.settle();
        (world, now)
    }
}

/// Whether a member answers on a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Availability {
    Open,
    /// The member does not answer at the moment.
    Silent,
    /// The member closes the connection.
    Shut,
}

/// An API endpoint of a member, reached over the network or locally.
#[derive(Clone)]
pub(super) struct MemberEndpoint {
    pub(super) shared: Arc<SharedState>,
    pub(super) member: usize,
    /// Whether the caller is on the machine itself, without a network in between.
    pub(super) local: bool,
}

impl MemberEndpoint {
    /// Checks whether the member answers now.
    ///
    /// `boots` is the machine's boot count at the time when the connection was opened.
    fn gate(&self, boots: Option<u32>) -> (Availability, u32) {
        let (world, _) = self.shared.now();
        let Some(machine) = world.machines.get(self.member) else { return (Availability::Shut, 0) };
        let away = !self.local && !machine.reachable;
        let gate = if machine.os != Os::Up || away {
            Availability::Silent
        } else if !machine.daemon || boots.is_some_and(|boots| boots != machine.boots) {
            Availability::Shut
        } else if machine.fault == Some(ApiFault::Silent) {
            Availability::Silent
        } else {
            Availability::Open
        };
        (gate, machine.boots)
    }

    /// Waits until the member answers. Returns `None` if the connection ends.
    async fn pass(&self, boots: Option<u32>) -> Option<u32> {
        loop {
            match self.gate(boots) {
                (Availability::Open, boots) => return Some(boots),
                (Availability::Shut, _) => return None,
                (Availability::Silent, _) => sleep(SILENCE).await,
            }
        }
    }

    /// Processes a request. Returns `None` if the connection ends without an answer.
    pub(super) async fn answer(&self, caller: &Caller, seen: &ReceivedRequest) -> Option<Reaction> {
        let boots = self.pass(None).await?;
        self.react(caller, seen, boots).await
    }

    async fn react(&self, caller: &Caller, seen: &ReceivedRequest, boots: u32) -> Option<Reaction> {
        let (at, fault) = {
            let (mut world, now) = self.shared.now();
            let machine = world.machines.get_mut(self.member)?;
            machine.requests += 1;
            (now, machine.fault.clone())
        };
        match fault {
            Some(ApiFault::Slow(wait)) => sleep(wait).await,
            Some(ApiFault::Garbage(status)) => return Some(Reaction::Garbage(status)),
            Some(ApiFault::Silent) | None => {}
        }
        let Some(call) = Call::read(seen) else {
            return Some(Reaction::Whole(Answer::error(404, "not found")));
        };
        let asked = PendingRequest { member: self.member, caller, call: &call, at };
        let answer = loop {
            self.pass(Some(boots)).await?;
            let (step, clock) = {
                let (mut world, now) = self.shared.now();
                (world.advance(&asked, now), world.clock)
            };
            match step {
                RequestStep::Answer(answer) => {
                    sleep(ClusterState::SOON).await;
                    break answer;
                }
                RequestStep::At(at, answer) => {
                    sleep_until(clock.instant(at)).await;
                    break answer;
                }
                RequestStep::Again => sleep(POLL_INTERVAL).await,
                RequestStep::Follow(operation, until) => {
                    return Some(Reaction::Follow { call: Box::new(call), at, operation, until, boots });
                }
            }
        };
        self.pass(Some(boots)).await?;
        Some(Reaction::Whole(answer))
    }

    /// Waits for the end of an operation. Returns `None` if the connection ends first.
    pub(super) async fn follow(&self, caller: &Caller, reaction: &Reaction) -> Option<Value> {
        let Reaction::Follow { call, at, operation, until, boots } = reaction else { return None };
        let asked = PendingRequest { member: self.member, caller, call, at: *at };
        loop {
            self.pass(Some(*boots)).await?;
            let body = {
                let (world, now) = self.shared.now();
                world.follow(&asked, operation, *until, now)
            };
            match body {
                Some(body) => return Some(body),
                None => sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// Serves a connection until it ends.
    pub(super) async fn serve<IO: AsyncRead + AsyncWrite + Unpin>(
        &self,
        mut stream: IO,
        caller: &Caller,
        boots: u32,
    ) -> io::Result<()> {
        let mut kept = Vec::new();
        while let Some(seen) = read_request(&mut stream, &mut kept, 0).await? {
            let Some(_) = self.pass(Some(boots)).await else { break };
            let Some(reaction) = self.react(caller, &seen, boots).await else { break };
            let whole = match &reaction {
                Reaction::Whole(answer) => FullResponse::json(answer.status, &answer.body),
                Reaction::Garbage(status) => {
                    FullResponse { body: b"<html>this is no JSON".to_vec(), ..FullResponse::empty(*status) }
                }
                Reaction::Follow { .. } => {
                    let head = "HTTP/1.1 200 -\r\nContent-Type: application/json\r\nTransfer-Encoding: chunked\r\n\r\n";
                    stream.write_all(head.as_bytes()).await?;
                    stream.flush().await?;
                    let Some(body) = self.follow(caller, &reaction).await else { break };
                    let body = body.to_string();
                    let chunk = format!("{:x}\r\n{body}\r\n0\r\n\r\n", body.len());
                    stream.write_all(chunk.as_bytes()).await?;
                    stream.flush().await?;
                    continue;
                }
            };
            if !write_reply(&mut stream, &HttpReply::Whole(whole), &mut |_| {}).await? {
                break;
            }
        }
        stream.shutdown().await
    }

    /// Serves a TLS connection until it ends.
    pub(super) async fn serve_tls<IO: AsyncRead + AsyncWrite + Unpin>(
        &self,
        io: IO,
        tls: Arc<ServerConfig>,
    ) -> io::Result<()> {
        let Some(boots) = self.pass(None).await else { return Ok(()) };
        let stream = TlsAcceptor::from(tls).accept(io).await?;
        let shown = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
        let caller = Caller::Tls(shown.map(|certificate| fingerprint(certificate)));
        self.serve(stream, &caller, boots).await
    }

    pub(super) async fn listen(self, listener: TcpListener, tls: Arc<ServerConfig>) {
        let mut connections = JoinSet::new();
        while let Ok((stream, _)) = listener.accept().await {
            let (door, tls) = (self.clone(), Arc::clone(&tls));
            // Errors do not matter here: the client may disconnect or refuse the certificate.
            connections.spawn(async move { drop(door.serve_tls(stream, tls).await) });
            while connections.try_join_next().is_some() {}
        }
    }

    pub(super) async fn listen_local(self, listener: UnixListener) {
        let mut connections = JoinSet::new();
        while let Ok((stream, _)) = listener.accept().await {
            let door = self.clone();
            connections.spawn(async move {
                if let Some(boots) = door.pass(None).await {
                    drop(door.serve(stream, &Caller::Socket, boots).await);
                }
            });
            while connections.try_join_next().is_some() {}
        }
    }
}

/// The reaction to a request.
pub(super) enum Reaction {
    /// Send the given answer.
    Whole(Answer),
    /// Send an answer that is not JSON.
    Garbage(u16),
    /// Send the response body once the awaited Incus operation has ended.
    Follow { call: Box<Call>, at: UnixNanos, operation: String, until: Option<UnixNanos>, boots: u32 },
}
