//! An in-memory network in virtual time with a simulated BMC.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::Instant;

use super::bmc::{Bmc, GUID, credentials};
use crate::cipher_suite::{CipherSuite, Suites};
use crate::error::IpmiError;
use crate::link::{DatagramLink, Entropy, LinkFactory, NoEntropy};
use crate::report::SystemGuid;
use crate::session_driver::SessionDriver;
use crate::target::{Target, Timers};

pub(super) const BOTH: &[CipherSuite] = &[CipherSuite::Seventeen, CipherSuite::Three];

/// What the simulated network does with one datagram. Tests script one value per datagram, plus a default for
/// all later datagrams.
#[derive(Clone, Debug)]
pub(super) enum NetworkAction {
    Pass,
    /// The request is lost.
    Lost,
    /// The answer is lost.
    Unanswered,
    /// The request arrives twice.
    Twice,
    /// The given datagrams arrive first, each after its delay. Then the answer arrives.
    After(Vec<(Duration, Vec<u8>)>),
    /// The given datagrams arrive first. The real answer arrives after the given delay.
    Late(Duration, Vec<(Duration, Vec<u8>)>),
    /// Only the given datagrams arrive, each after its delay. The BMC's real answer never arrives.
    Only(Vec<(Duration, Vec<u8>)>),
    /// Sending fails.
    Error(io::ErrorKind),
}

pub(super) struct NetworkState {
    pub(super) bmc: Bmc,
    pub(super) script: VecDeque<NetworkAction>,
    /// What the network does with datagrams for which the test has scripted no [`NetworkAction`].
    pub(super) default: NetworkAction,
    /// All sent datagrams, each with the index of the socket that sent it.
    pub(super) sent: Vec<(usize, Vec<u8>)>,
    pub(super) links: usize,
    pub(super) entropy_left: usize,
}

#[derive(Clone)]
pub(super) struct Net(Arc<Mutex<NetworkState>>);

pub(super) struct MemoryLink {
    net: Net,
    number: usize,
    inbox: tokio::sync::Mutex<UnboundedReceiver<Vec<u8>>>,
    deliver: UnboundedSender<Vec<u8>>,
}

impl Net {
    pub(super) fn new(suites: &[CipherSuite], script: impl IntoIterator<Item = NetworkAction>) -> Self {
        Self(Arc::new(Mutex::new(NetworkState {
            bmc: Bmc::new(suites),
            script: script.into_iter().collect(),
            default: NetworkAction::Pass,
            sent: Vec::new(),
            links: 0,
            entropy_left: usize::MAX,
        })))
    }

    pub(super) fn silent() -> Self {
        let net = Self::new(BOTH, []);
        net.state().default = NetworkAction::Lost;
        net
    }

    pub(super) fn state(&self) -> MutexGuard<'_, NetworkState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The payload types of all sent datagrams.
    pub(super) fn payload_types(&self) -> Vec<u8> {
        self.state().sent.iter().map(|(_, packet)| packet[5]).collect()
    }

    /// The client's session id from each Open Session Request sent so far.
    pub(super) fn session_ids(&self) -> Vec<Vec<u8>> {
        let state = self.state();
        let opens = state.sent.iter().filter(|(_, packet)| packet[5] == 0x10);
        opens.map(|(_, packet)| packet[20..24].to_vec()).collect()
    }

    pub(super) fn script(&self, script: impl IntoIterator<Item = NetworkAction>) {
        self.state().script = script.into_iter().collect();
    }
}

impl LinkFactory for Net {
    type Link = MemoryLink;

    async fn connect(&self, _to: SocketAddr) -> io::Result<MemoryLink> {
        let (deliver, inbox) = unbounded_channel();
        let mut state = self.state();
        state.links += 1;
        let number = state.links;
        drop(state);
        Ok(MemoryLink { net: self.clone(), number, inbox: tokio::sync::Mutex::new(inbox), deliver })
    }
}

impl MemoryLink {
    fn deliver_after(&self, delay: Duration, packet: Vec<u8>) {
        let deliver = self.deliver.clone();
        tokio::spawn(async move {
            tokio::time::sleep(delay).await;
            drop(deliver.send(packet));
        });
    }
}

impl DatagramLink for MemoryLink {
    async fn send(&self, datagram: &[u8]) -> io::Result<()> {
        self.send_now(datagram)
    }

    fn send_now(&self, datagram: &[u8]) -> io::Result<()> {
        let mut state = self.net.state();
        let action = state.script.pop_front().unwrap_or_else(|| state.default.clone());
        if let NetworkAction::Error(kind) = action {
            return Err(kind.into());
        }
        state.sent.push((self.number, datagram.to_vec()));
        let copies = match action {
            NetworkAction::Lost | NetworkAction::Only(_) => 0,
            NetworkAction::Twice => 2,
            _ => 1,
        };
        if let NetworkAction::After(others) | NetworkAction::Only(others) | NetworkAction::Late(_, others) =
            &action
        {
            for (delay, other) in others {
                self.deliver_after(*delay, other.clone());
            }
        }
        for _ in 0..copies {
            let answer = state.bmc.answer(datagram);
            if let (Some(answer), false) = (answer, matches!(action, NetworkAction::Unanswered)) {
                let delay = match action {
                    NetworkAction::Late(delay, _) => delay,
                    // Delay the answer slightly, so that injected datagrams arrive first.
                    _ => Duration::from_micros(10),
                };
                self.deliver_after(delay, answer);
            }
        }
        Ok(())
    }

    async fn receive(&self, buffer: &mut [u8]) -> io::Result<Option<usize>> {
        let Some(packet) = self.inbox.lock().await.recv().await else {
            return Err(io::ErrorKind::ConnectionReset.into());
        };
        buffer[..packet.len()].copy_from_slice(&packet);
        Ok(Some(packet.len()))
    }
}

/// A counter that replaces the random number generator. Each call yields the next value.
pub(super) struct Counter(Net, u8);

impl Entropy for Counter {
    fn fill(&mut self, bytes: &mut [u8]) -> Result<(), NoEntropy> {
        let mut state = self.0.state();
        state.entropy_left = state.entropy_left.checked_sub(1).ok_or(NoEntropy)?;
        self.1 = self.1.wrapping_add(1);
        bytes.fill(self.1);
        Ok(())
    }
}

pub(super) fn target(suites: Suites) -> Target {
    Target { address: ([127, 0, 0, 1], 623).into(), credentials: credentials(), suites }
}

pub(super) type OpenResult = Result<SessionDriver<MemoryLink, Counter>, IpmiError>;

pub(super) async fn open_with(net: &Net, target: &Target, limit: Duration) -> OpenResult {
    let entropy = Counter(net.clone(), 0);
    SessionDriver::open(net, entropy, target, Timers::DEFAULT, Instant::now() + limit).await
}

/// Opens a session whose random bytes are replaced by a counter. The counter continues from `last`.
pub(super) async fn open_with_counter(net: &Net, last: u8) -> OpenResult {
    let entropy = Counter(net.clone(), last);
    SessionDriver::open(net, entropy, &target(Suites::Prefer17), Timers::DEFAULT, deadline()).await
}

pub(super) async fn open(net: &Net) -> OpenResult {
    open_with(net, &target(Suites::Prefer17), Duration::from_secs(20)).await
}

pub(super) async fn open_error(net: &Net) -> IpmiError {
    open(net).await.err().expect("it was opened")
}

pub(super) fn deadline() -> Instant {
    Instant::now() + Duration::from_secs(20)
}

pub(super) fn is_mapped(guid: SystemGuid) -> bool {
    guid.0 == GUID
}
