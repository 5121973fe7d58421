//! The simulated BMC: its account, power, sessions and faults.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use super::commands;
use super::crypto::{Keys, Suite, hmac};
use super::handshake::{self, HandshakeValues};
use super::packet::{self, Packet, Request, SECURED};
use crate::power::Switch;

/// Maximum number of concurrent sessions, as in small BMCs.
const MAX_SESSIONS: usize = 4;
/// The timeout of an idle session (IPMI 2.0, section 6.12.15).
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// The timeout of an incomplete handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);
/// How far a sequence number may be ahead of the last accepted one.
const SEQUENCE_WINDOW: u32 = 16;

/// The power state of a simulated server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IpmiPower {
    /// Running.
    On,
    /// Off.
    Off,
}

/// The privilege level of an account or session.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// May read the power state but not change it.
    User = 2,
    /// May switch the power.
    Operator = 3,
    /// May do everything.
    Administrator = 4,
}

impl Level {
    pub(super) const fn from_number(number: u8) -> Option<Self> {
        match number {
            2 => Some(Self::User),
            3 => Some(Self::Operator),
            4 => Some(Self::Administrator),
            _ => None,
        }
    }
}

/// The byte order of the system GUID.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ByteOrder {
    /// RFC 4122 order, as in the UUID's text form.
    Rfc4122,
    /// With the first three fields reversed, as in SMBIOS.
    Smbios,
    /// Completely reversed, as in the IPMI specification.
    Ipmi,
}

impl ByteOrder {
    fn encode(self, uuid: [u8; 16]) -> [u8; 16] {
        let mut bytes = uuid;
        match self {
            Self::Rfc4122 => {}
            Self::Smbios => {
                for field in [0..4, 4..6, 6..8] {
                    bytes[field].reverse();
                }
            }
            Self::Ipmi => bytes.reverse(),
        }
        bytes
    }
}

/// The account of a simulated BMC.
#[derive(Clone)]
pub struct Account {
    /// The user name, at most 16 bytes.
    pub name: String,
    /// The password, at most 20 bytes.
    pub password: String,
    /// The highest privilege level that the account may use.
    pub level: Level,
}

/// A fault of a BMC. Only one fault can be active at a time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum IpmiFault {
    /// Delays each answer by the given duration.
    Slow(Duration),
    /// Does not answer.
    Silent,
    /// `Lossy(n)` drops one of every `n` received datagrams, starting with the first.
    Lossy(u32),
    /// Refuses every cipher suite with the given RMCP+ status code.
    RefusesSuites(u8),
    /// Answers every Open Session Request with cipher suite 0: no authentication, integrity or encryption.
    OffersSuiteZero,
    /// Has no free session slot.
    NoSlot,
    /// Sends in-session responses unauthenticated and unencrypted.
    Unprotected,
    /// Answers the given number of in-session requests with "busy".
    Busy(u32),
    /// Always reports the given power state, regardless of the actual state.
    Lying(IpmiPower),
    /// Like [`Lying`](Self::Lying), but only until the given instant.
    LyingUntil(IpmiPower, Instant),
    /// Reports Off as soon as a power-off is accepted, but actually cuts the power only after the given
    /// delay.
    Early(Duration),
    /// Reports Off, with the "power control fault" bit set in the chassis status.
    ControlFault,
    /// Refuses power-offs with the given completion code.
    Rejects(u8),
    /// Like [`Rejects`](Self::Rejects), but only while the server is off.
    RejectsWhenOff(u8),
    /// Accepts power-offs but does not carry them out.
    Ignores,
    /// Carries out power-offs but does not answer.
    LosesAnswer,
    /// Reports the given system GUID (in RFC 4122 byte order).
    Impostor([u8; 16]),
    /// Reports no system GUID.
    NoGuid,
}

#[derive(Debug)]
struct Session {
    console: [u8; 4],
    id: [u8; 4],
    peer: SocketAddr,
    suite: Suite,
    handshake: HandshakeValues,
    established: Option<ActiveSession>,
    last_used: Instant,
}

#[derive(Debug)]
struct ActiveSession {
    keys: Keys,
    level: Level,
    /// The highest privilege level that the session may request.
    limit: Level,
    /// The sequence number of the last accepted packet.
    inbound_sequence: u32,
    outbound_sequence: u32,
}

#[derive(Debug)]
pub(super) struct IpmiState {
    pub(super) switch: Arc<Switch>,
    pub(super) delay: Duration,
    pub(super) fault: Option<IpmiFault>,
    pub(super) power_offs: u32,
    pub(super) power_off_requests: u32,
    /// Whether the BMC itself has no power.
    unpowered: bool,
    sessions: Vec<Session>,
    received: u32,
    random_counter: u64,
}

/// A simulated IPMI BMC. It has no clock: callers pass in the current time.
pub struct IpmiBmc {
    account: Account,
    bmc_key: Option<Vec<u8>>,
    uuid: [u8; 16],
    order: ByteOrder,
    suites: Vec<Suite>,
    seed: [u8; 32],
    state: Mutex<IpmiState>,
}

impl IpmiBmc {
    /// Creates the BMC of a running machine. `uuid` is the machine's UUID in RFC 4122 byte order.
    ///
    /// The BMC supports cipher suites 17 and 3, uses the SMBIOS byte order and has no BMC key. All ids and
    /// random numbers are derived from `seed`, so each BMC needs a different seed.
    #[must_use]
    pub fn new(uuid: [u8; 16], account: Account, seed: [u8; 32]) -> Self {
        let state = IpmiState {
            switch: Arc::new(Switch::new(true)),
            delay: Duration::ZERO,
            fault: None,
            power_offs: 0,
            power_off_requests: 0,
            unpowered: false,
            sessions: Vec::new(),
            received: 0,
            random_counter: 0,
        };
        Self {
            account,
            bmc_key: None,
            uuid,
            order: ByteOrder::Smbios,
            suites: vec![Suite::Seventeen, Suite::Three],
            seed,
            state: Mutex::new(state),
        }
    }

    /// Sets the supported suites.
    #[must_use]
    pub fn with_suites(self, suites: &[Suite]) -> Self {
        Self { suites: suites.to_vec(), ..self }
    }

    /// Sets the byte order of the system GUID.
    #[must_use]
    pub fn with_byte_order(self, order: ByteOrder) -> Self {
        Self { order, ..self }
    }

    /// Sets a BMC key (Kg) of at most 20 bytes.
    #[must_use]
    pub fn with_bmc_key(self, key: &[u8]) -> Self {
        Self { bmc_key: Some(key.to_vec()), ..self }
    }

    /// Connects the BMC to a machine's power switch.
    pub fn wire(&self, switch: Arc<Switch>) {
        self.lock().switch = switch;
    }

    /// Sets how long a power-off takes.
    pub fn set_delay(&self, delay: Duration) {
        self.lock().delay = delay;
    }

    /// Sets or clears a fault.
    pub fn set_fault(&self, fault: Option<IpmiFault>) {
        self.lock().fault = fault;
    }

    /// Cuts or restores the BMC's own power. An unpowered BMC never answers.
    pub fn set_unpowered(&self, unpowered: bool) {
        self.lock().unpowered = unpowered;
    }

    /// Sets the server's power state directly, bypassing the BMC.
    pub fn set_power(&self, power: IpmiPower) {
        let state = self.lock();
        match power {
            IpmiPower::On => state.switch.power_on(Instant::now()),
            IpmiPower::Off => state.switch.power_off(Instant::now(), Duration::ZERO),
        }
    }

    /// The real power state, whatever the BMC reports.
    pub fn power(&self, now: Instant) -> IpmiPower {
        self.lock().power(now)
    }

    /// The number of power-offs that were started or completed.
    pub fn power_offs(&self) -> u32 {
        self.lock().power_offs
    }

    /// The number of requested power-offs, whether they were carried out or not.
    pub fn power_off_requests(&self) -> u32 {
        self.lock().power_off_requests
    }

    /// The number of received datagrams, including those that a fault dropped.
    pub fn received(&self) -> u32 {
        self.lock().received
    }

    /// The number of open sessions.
    pub fn sessions(&self) -> usize {
        self.lock().sessions.iter().filter(|session| session.established.is_some()).count()
    }

    /// The delay of each answer.
    pub(super) fn response_delay(&self) -> Duration {
        match self.lock().fault {
            Some(IpmiFault::Slow(pause)) => pause,
            _ => Duration::ZERO,
        }
    }

    /// Processes a datagram. Returns the answer, if any.
    pub fn answer(&self, now: Instant, peer: SocketAddr, datagram: &[u8]) -> Option<Vec<u8>> {
        let mut state = self.lock();
        state.received = state.received.wrapping_add(1);
        if state.unpowered {
            return None;
        }
        match state.fault {
            Some(IpmiFault::Silent) => return None,
            Some(IpmiFault::Lossy(period)) if state.received % period.max(1) == 1 % period.max(1) => {
                return None;
            }
            _ => {}
        }
        state.sessions.retain(|session| {
            let limit = if session.established.is_some() { IDLE_TIMEOUT } else { HANDSHAKE_TIMEOUT };
            now.duration_since(session.last_used) < limit
        });
        if let Some(answer) = packet::channel_capabilities(datagram) {
            return Some(answer);
        }
        let packet = Packet::parse(datagram, 0)?;
        match packet.kind {
            handshake::OPEN_REQUEST => self.open(&mut state, now, peer, packet.payload),
            handshake::RAKP1 => self.rakp1(&mut state, now, packet.payload),
            handshake::RAKP3 => self.rakp3(&mut state, now, packet.payload),
            SECURED => self.handle_session_packet(&mut state, now, peer, datagram),
            _ => None,
        }
    }

    fn open(&self, state: &mut IpmiState, now: Instant, peer: SocketAddr, payload: &[u8]) -> Option<Vec<u8>> {
        let request = handshake::OpenRequest::parse(payload)?;
        match state.fault {
            Some(IpmiFault::RefusesSuites(status)) => return Some(request.refusal(status)),
            Some(IpmiFault::OffersSuiteZero) => return Some(request.acceptance([1, 2, 3, 4], [0, 0, 0])),
            _ => {}
        }
        let Some(suite) = self.suites.iter().copied().find(|suite| suite.algorithms() == request.algorithms)
        else {
            return Some(request.refusal(handshake::NO_MATCHING_SUITE));
        };
        if state.fault == Some(IpmiFault::NoSlot) || state.sessions.len() >= MAX_SESSIONS {
            return Some(request.refusal(handshake::NO_SLOT));
        }
        let mut id = self.random_bytes::<4>(state);
        // 0 is not a valid session id.
        id[3] |= 0x80;
        state.sessions.push(Session {
            console: request.console,
            id,
            peer,
            suite,
            handshake: HandshakeValues::default(),
            established: None,
            last_used: now,
        });
        Some(request.acceptance(id, suite.algorithms()))
    }

    fn rakp1(&self, state: &mut IpmiState, now: Instant, payload: &[u8]) -> Option<Vec<u8>> {
        let random = self.random_bytes::<16>(state);
        let request = handshake::Rakp1::parse(payload)?;
        let Some(session) = state.sessions.iter_mut().find(|session| session.id == request.session) else {
            return Some(request.refusal([0; 4], handshake::INVALID_SESSION));
        };
        session.last_used = now;
        let console = session.console;
        if request.name != self.account.name.as_bytes() {
            return Some(request.refusal(console, handshake::UNKNOWN_NAME));
        }
        // The low bits of the role request a privilege level. Bit 4 means that only the name selects the
        // account.
        if request.role & 0x0f > self.account.level as u8 {
            return Some(request.refusal(console, handshake::ROLE_NOT_ALLOWED));
        }
        session.handshake = HandshakeValues {
            console_random: request.random,
            bmc_random: random,
            guid: self.order.encode(self.uuid),
            role: request.role,
            name: request.name.to_vec(),
        };
        let covered = session.handshake.rakp2_hmac_input(console, session.id);
        let code = hmac(session.suite, self.account.password.as_bytes(), &covered);
        Some(request.acceptance(console, &session.handshake, &code))
    }

    fn rakp3(&self, state: &mut IpmiState, now: Instant, payload: &[u8]) -> Option<Vec<u8>> {
        let request = handshake::Rakp3::parse(payload)?;
        let session = state.sessions.iter_mut().find(|session| session.id == request.session)?;
        if request.status != 0 || session.established.is_some() {
            return None;
        }
        session.last_used = now;
        let (suite, password) = (session.suite, self.account.password.as_bytes());
        if hmac(suite, password, &session.handshake.rakp3_hmac_input(session.console)) != request.code {
            return Some(request.refusal(session.console, handshake::INVALID_CHECK_VALUE));
        }
        let key = self.bmc_key.as_deref().unwrap_or(password);
        let sik = hmac(suite, key, &session.handshake.sik_hmac_input());
        let limit = Level::from_number(session.handshake.role & 0x0f).unwrap_or(Level::User);
        session.established = Some(ActiveSession {
            keys: Keys::from_sik(suite, &sik),
            level: Level::User,
            limit: limit.min(self.account.level),
            inbound_sequence: 0,
            outbound_sequence: 0,
        });
        let value =
            super::crypto::truncated_hmac(suite, &sik, &session.handshake.rakp4_hmac_input(session.id));
        Some(request.acceptance(session.console, &value))
    }

    fn handle_session_packet(
        &self,
        state: &mut IpmiState,
        now: Instant,
        peer: SocketAddr,
        datagram: &[u8],
    ) -> Option<Vec<u8>> {
        let id = Packet::parse(datagram, 0)?.session;
        let iv = self.random_bytes::<16>(state);
        let guid = self.order.encode(match state.fault {
            Some(IpmiFault::Impostor(uuid)) => uuid,
            _ => self.uuid,
        });
        let index = state.sessions.iter().position(|session| session.id == id && session.peer == peer)?;
        let session = state.sessions.get_mut(index)?;
        session.last_used = now;
        let console = session.console;
        let established = session.established.as_mut()?;
        let packet = Packet::parse(datagram, established.keys.suite.auth_code_len())?;
        let message = packet.open(&established.keys)?;
        let ahead = packet.sequence.checked_sub(established.inbound_sequence)?;
        if !(1..=SEQUENCE_WINDOW).contains(&ahead) {
            return None;
        }
        established.inbound_sequence = packet.sequence;
        let request = Request::parse(&message)?;
        let (mut level, limit) = (established.level, established.limit);
        let reply = commands::execute(state, now, guid, (&mut level, limit), &request);
        let session = state.sessions.get_mut(index)?;
        let established = session.established.as_mut()?;
        established.level = level;
        established.outbound_sequence += 1;
        let (completion, data) = reply.answer?;
        let answer = request.answer(completion, &data);
        let sealed = if state.fault == Some(IpmiFault::Unprotected) {
            packet::plain(packet::PLAIN, console, established.outbound_sequence, &answer)
        } else {
            packet::secured(&established.keys, console, established.outbound_sequence, iv, &answer)
        };
        if reply.closes_session {
            state.sessions.remove(index);
        }
        Some(sealed)
    }

    /// Returns the next pseudo-random bytes. They cannot be predicted without the seed.
    fn random_bytes<const N: usize>(&self, state: &mut IpmiState) -> [u8; N] {
        state.random_counter += 1;
        let bytes = hmac(Suite::Seventeen, &self.seed, &state.random_counter.to_be_bytes());
        std::array::from_fn(|at| bytes.get(at).copied().unwrap_or(0))
    }

    fn lock(&self) -> MutexGuard<'_, IpmiState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl IpmiState {
    pub(super) fn power(&self, now: Instant) -> IpmiPower {
        if self.switch.is_on(now) { IpmiPower::On } else { IpmiPower::Off }
    }
}
