//! Serves a member's API on its listeners.

use std::collections::BTreeMap;
use std::io;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::{Either, select};
use rustls::ServerConfig;
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, UnixListener};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{sleep, sleep_until};
use tokio_rustls::TlsAcceptor;

use crate::https::message::{read_request, write_reply};
use crate::https::{FullResponse, HttpReply, ReceivedRequest};
use crate::incus::api::{PendingRequest, RequestStep};
use crate::incus::clock::UnixNanos;
use crate::incus::cluster_state::ClusterState;
use crate::incus::envelope::Answer;
use crate::incus::lifecycle::SWITCHING_PROTOCOLS;
use crate::incus::machine::{ApiFault, Daemon, Os};
use crate::incus::port::ReservedPort;
use crate::incus::request::{Call, Caller};
use crate::stable_ids::fingerprint;

/// The poll interval of a request that waits for the database or for an operation.
const POLL_INTERVAL: Duration = Duration::from_millis(25);
/// How often a waiting connection checks whether an unresponsive machine has come back.
const AVAILABILITY_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The simulated cluster's state, shared by all listeners and by [`super::Cluster`].
pub(super) struct SharedState {
    state: Mutex<ClusterState>,
    /// Wakes the listeners after a test has changed a machine.
    pub(super) changed: Notify,
    listeners: Mutex<ListenerSettings>,
}

/// How the members treat TLS connections.
pub(super) struct ListenerSettings {
    /// The cluster's certificate.
    pub(super) tls: Arc<ServerConfig>,
    /// The members that present another certificate, by index.
    pub(super) exceptions: BTreeMap<usize, Arc<ServerConfig>>,
    /// How often all open connections were closed.
    pub(super) closings: u32,
}

impl SharedState {
    pub(super) fn new(state: ClusterState, tls: Arc<ServerConfig>) -> Arc<Self> {
        let listeners = Mutex::new(ListenerSettings { tls, exceptions: BTreeMap::new(), closings: 0 });
        Arc::new(Self { state: Mutex::new(state), changed: Notify::new(), listeners })
    }

    pub(super) fn listeners(&self) -> MutexGuard<'_, ListenerSettings> {
        self.listeners.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Locks the state and processes all due events. Returns the state and the current time.
    pub(super) fn lock_current(&self) -> (MutexGuard<'_, ClusterState>, UnixNanos) {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let now = state.process_due_events();
        (state, now)
    }
}

/// Whether a member answers on a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Availability {
    Open,
    /// The member does not answer at the moment.
    Silent,
    /// The member closes the connection.
    Closed,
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
    /// Returns whether the member answers now, and how often its machine has booted.
    ///
    /// For an existing connection, `boots` is the boot count from when the connection was opened. If the
    /// machine has rebooted since, the connection counts as closed.
    fn availability(&self, boots: Option<u32>) -> (Availability, u32) {
        let (state, _) = self.shared.lock_current();
        let Some(machine) = state.machines.get(self.member) else { return (Availability::Closed, 0) };
        let unreachable = !self.local && (!machine.reachable || machine.is_valve_closed);
        let availability = if machine.os != Os::Up || unreachable {
            Availability::Silent
        } else if machine.daemon == Daemon::Dead || boots.is_some_and(|boots| boots != machine.boots) {
            Availability::Closed
        } else if machine.fault == Some(ApiFault::Silent) {
            Availability::Silent
        } else {
            Availability::Open
        };
        (availability, machine.boots)
    }

    /// Waits until the member can answer requests, then returns how often it has booted.
    ///
    /// Returns `None` if the connection ends.
    pub(super) async fn wait_available(&self, boots: Option<u32>) -> Option<u32> {
        loop {
            match self.availability(boots) {
                (Availability::Open, boots) => return Some(boots),
                (Availability::Closed, _) => return None,
                (Availability::Silent, _) => sleep(AVAILABILITY_POLL_INTERVAL).await,
            }
        }
    }

    /// Processes a request. Returns `None` if the connection ends without an answer.
    pub(super) async fn answer(&self, caller: &Caller, received: &ReceivedRequest) -> Option<Reaction> {
        let boots = self.wait_available(None).await?;
        self.process(caller, received, boots).await
    }

    async fn process(&self, caller: &Caller, received: &ReceivedRequest, boots: u32) -> Option<Reaction> {
        let (at, fault) = {
            let (mut state, now) = self.shared.lock_current();
            state.log_request(now, self.member, received);
            let machine = state.machines.get_mut(self.member)?;
            machine.requests += 1;
            (now, machine.fault.clone())
        };
        match fault {
            Some(ApiFault::Slow(wait)) => sleep(wait).await,
            Some(ApiFault::Garbage(status)) => return Some(Reaction::Garbage(status)),
            Some(ApiFault::Silent) | None => {}
        }
        let Some(call) = Call::parse(received) else {
            return Some(Reaction::Answer(Answer::error(404, "not found")));
        };
        let request = PendingRequest { member: self.member, caller, call: &call, at };
        let answer = loop {
            self.wait_available(Some(boots)).await?;
            let (step, clock) = {
                let (mut state, now) = self.shared.lock_current();
                (state.advance(&request, now), state.clock)
            };
            match step {
                RequestStep::Answer(answer) => {
                    sleep(ClusterState::REQUEST_LATENCY).await;
                    break answer;
                }
                RequestStep::AnswerAt(at, answer) => {
                    sleep_until(clock.instant(at)).await;
                    break answer;
                }
                RequestStep::Retry => sleep(POLL_INTERVAL).await,
                RequestStep::AwaitOperation(operation, until) => {
                    return Some(Reaction::AwaitOperation {
                        call: Box::new(call),
                        at,
                        operation,
                        until,
                        boots,
                    });
                }
            }
        };
        self.wait_available(Some(boots)).await?;
        Some(Reaction::Answer(answer))
    }

    /// Waits for the end of an operation. Returns `None` if the connection ends first.
    pub(super) async fn operation_result(&self, caller: &Caller, reaction: &Reaction) -> Option<Value> {
        let Reaction::AwaitOperation { call, at, operation, until, boots } = reaction else { return None };
        let request = PendingRequest { member: self.member, caller, call, at: *at };
        loop {
            self.wait_available(Some(*boots)).await?;
            let body = {
                let (state, now) = self.shared.lock_current();
                state.operation_result(&request, operation, *until, now)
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
        let (mut buffer, closings) = (Vec::new(), self.shared.listeners().closings);
        while let Some(received) = read_request(&mut stream, &mut buffer, 0).await? {
            if self.shared.listeners().closings != closings {
                break;
            }
            let Some(_) = self.wait_available(Some(boots)).await else { break };
            let Some(reaction) = self.process(caller, &received, boots).await else { break };
            let response = match &reaction {
                Reaction::Answer(answer) if answer.status == SWITCHING_PROTOCOLS => {
                    return self.send_events(stream, &received, boots).await;
                }
                Reaction::Answer(answer) => FullResponse::json(answer.status, &answer.body),
                Reaction::Garbage(status) => {
                    FullResponse { body: b"<html>this is no JSON".to_vec(), ..FullResponse::empty(*status) }
                }
                Reaction::AwaitOperation { .. } => {
                    let head = "HTTP/1.1 200 -\r\nContent-Type: application/json\r\nTransfer-Encoding: chunked\r\n\r\n";
                    stream.write_all(head.as_bytes()).await?;
                    stream.flush().await?;
                    let Some(body) = self.operation_result(caller, &reaction).await else { break };
                    let body = body.to_string();
                    let chunk = format!("{:x}\r\n{body}\r\n0\r\n\r\n", body.len());
                    stream.write_all(chunk.as_bytes()).await?;
                    stream.flush().await?;
                    continue;
                }
            };
            if !write_reply(&mut stream, &HttpReply::Full(response), &mut |_| {}).await? {
                break;
            }
        }
        stream.shutdown().await
    }

    /// Serves a TLS connection until it ends.
    pub(super) async fn serve_tls<IO: AsyncRead + AsyncWrite + Unpin>(&self, io: IO) -> io::Result<()> {
        let Some(boots) = self.wait_available(None).await else { return Ok(()) };
        let tls = {
            let listeners = self.shared.listeners();
            Arc::clone(listeners.exceptions.get(&self.member).unwrap_or(&listeners.tls))
        };
        let stream = TlsAcceptor::from(tls).accept(io).await?;
        let certificate = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
        let caller = Caller::Tls(certificate.map(|certificate| fingerprint(certificate)));
        self.serve(stream, &caller, boots).await
    }

    /// Whether the member's kernel runs and is reachable, but no daemon listens.
    pub(super) fn refuses_connections(&self) -> bool {
        self.availability(None).0 == Availability::Closed
    }

    /// Serves `port`, beginning with `listener`. Stops listening while the member refuses connections.
    ///
    /// A dead machine keeps listening and never answers, because loopback cannot drop packets.
    pub(super) async fn listen(self, port: ReservedPort, mut listener: TcpListener) {
        let mut connections = JoinSet::new();
        loop {
            let changed = pin!(self.shared.changed.notified());
            if self.refuses_connections() {
                drop(listener);
                while self.refuses_connections() {
                    sleep(POLL_INTERVAL).await;
                }
                let Ok(reopened) = port.listen() else { return };
                listener = reopened;
            }
            let stream = match select(pin!(listener.accept()), changed).await {
                Either::Left((Ok((stream, _)), _)) => stream,
                Either::Left((Err(_), _)) => return,
                Either::Right(_) => continue,
            };
            let endpoint = self.clone();
            // Errors do not matter here: the client may disconnect or refuse the certificate.
            connections.spawn(async move { drop(endpoint.serve_tls(stream).await) });
            while connections.try_join_next().is_some() {}
        }
    }

    pub(super) async fn listen_local(self, listener: UnixListener) {
        let mut connections = JoinSet::new();
        while let Ok((stream, _)) = listener.accept().await {
            let endpoint = self.clone();
            connections.spawn(async move {
                if let Some(boots) = endpoint.wait_available(None).await {
                    drop(endpoint.serve(stream, &Caller::Socket, boots).await);
                }
            });
            while connections.try_join_next().is_some() {}
        }
    }
}

/// How the simulated Incus API responds to a request.
pub(super) enum Reaction {
    /// Send the given answer.
    Answer(Answer),
    /// Send the given HTTP status with a body that is not JSON.
    Garbage(u16),
    /// Send the response body once the awaited Incus operation has ended.
    AwaitOperation { call: Box<Call>, at: UnixNanos, operation: String, until: Option<UnixNanos>, boots: u32 },
}
