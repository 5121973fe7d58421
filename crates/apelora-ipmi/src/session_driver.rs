//! Drives an open session: sends requests, waits for answers and retransmits.
//!
//! The `session` module decides which answers are valid.

use std::io;
use std::time::Duration;

use tokio::time::{Instant, sleep_until, timeout_at};

use crate::cipher_suite::CipherSuite;
use crate::error::{Diagnostics, IpmiError};
use crate::frame::MAX_DATAGRAM;
use crate::handshake_driver::establish;
use crate::lan_messages::{IpmiCommand, Reply};
use crate::link::{DatagramLink, Entropy, LinkFactory, LinkStats, random_bytes};
use crate::report::{
    ChassisReading, Completion, GuidReadTime, NotSent, PowerState, SendReport, SystemGuid, Traffic,
    Unanswered,
};
use crate::session::Session;
use crate::target::{Target, Timers, backoff_delay};

/// Back-off delays for retrying a request to a busy BMC. The last value applies to all further retries.
const BUSY_BACKOFF: [Duration; 3] =
    [Duration::from_millis(200), Duration::from_millis(500), Duration::from_secs(1)];

/// An open session with its socket.
pub(crate) struct SessionDriver<L: DatagramLink, E: Entropy> {
    link: L,
    session: Session,
    entropy: E,
    timers: Timers,
    stats: LinkStats,
    /// How long the latest answered request took, including its repetitions.
    answer_time: Duration,
    /// The system GUID, once a read in this session has confirmed that it is the expected one.
    identity: Option<SystemGuid>,
    /// Whether the last read returned On or Off, and no power-off was attempted since.
    has_fresh_reading: bool,
    /// Whether the next read is the first after a power-off.
    after_power_off: bool,
    /// Whether the BMC refused a power-off because of the session's privilege level.
    privilege_lost: bool,
    closed: bool,
}

impl<L: DatagramLink, E: Entropy> SessionDriver<L, E> {
    pub(crate) async fn open<N: LinkFactory<Link = L>>(
        network: &N,
        mut entropy: E,
        target: &Target,
        timers: Timers,
        deadline: Instant,
    ) -> Result<Self, IpmiError> {
        let mut stats = LinkStats::default();
        let (session, link) = establish(network, &mut entropy, target, timers, &mut stats, deadline).await?;
        let mut driver = Self {
            link,
            session,
            entropy,
            timers,
            stats,
            answer_time: Duration::ZERO,
            identity: None,
            has_fresh_reading: false,
            after_power_off: false,
            privilege_lost: false,
            closed: false,
        };
        if let Err(error) = driver.become_operator(deadline).await {
            driver.close(deadline).await;
            return Err(error);
        }
        Ok(driver)
    }

    async fn become_operator(&mut self, deadline: Instant) -> Result<(), IpmiError> {
        match self.exchange(IpmiCommand::SetOperator, deadline).await? {
            Reply::Operator => Ok(()),
            Reply::Failed(completion) => Err(IpmiError::OperatorRefused(completion)),
            _ => Err(IpmiError::OtherLevel),
        }
    }

    pub(crate) const fn suite(&self) -> CipherSuite {
        self.session.suite()
    }

    pub(crate) const fn traffic(&self) -> Traffic {
        self.stats.traffic
    }

    pub(crate) async fn read(
        &mut self,
        is_mapped: impl Fn(SystemGuid) -> bool + Send,
        deadline: Instant,
    ) -> Result<ChassisReading, IpmiError> {
        self.has_fresh_reading = false;
        if self.privilege_lost {
            // If a late copy of RAKP 3 arrives, some BMCs reset the session to user level. So operator level
            // is requested again, never a higher one. If that is refused, reading still works at user level.
            match self.become_operator(deadline).await {
                Ok(()) => self.privilege_lost = false,
                Err(IpmiError::OperatorRefused(_)) => {}
                Err(error) => return Err(error),
            }
        }
        let cached_guid = if std::mem::take(&mut self.after_power_off) { self.identity } else { None };
        let (guid, guid_read_time) = match cached_guid {
            Some(guid) => (guid, GuidReadTime::BeforeThePowerOff),
            None => (self.read_guid(deadline).await?, GuidReadTime::InThisRead),
        };
        let same = self.identity.is_none_or(|accepted| accepted == guid);
        if !same || !is_mapped(guid) {
            self.identity = None;
            return Err(IpmiError::OtherSystem { guid });
        }
        self.identity = Some(guid);
        let request = IpmiCommand::GetChassisStatus;
        let chassis = match self.exchange(request, deadline).await? {
            Reply::Status(status) => status,
            other => return Err(reply_error(request, other)),
        };
        let power = chassis.power();
        self.has_fresh_reading = power != PowerState::OffWithControlFault;
        Ok(ChassisReading { guid, guid_read_time, power, chassis, suite: self.suite() })
    }

    async fn read_guid(&mut self, deadline: Instant) -> Result<SystemGuid, IpmiError> {
        let request = IpmiCommand::GetSystemGuid;
        match self.exchange(request, deadline).await? {
            Reply::Guid(guid) => Ok(guid),
            Reply::Failed(completion @ Completion(0xc1 | 0xc2)) => Err(IpmiError::NoSystemGuid(completion)),
            other => Err(reply_error(request, other)),
        }
    }

    pub(crate) async fn force_off(&mut self, not_after: Instant, deadline: Instant) -> SendReport {
        if !std::mem::take(&mut self.has_fresh_reading) {
            return SendReport::NotSent(NotSent::NoFreshReading);
        }
        let Ok(iv) = random_bytes(&mut self.entropy) else { return SendReport::NotSent(NotSent::NoEntropy) };
        let Ok(packet) = self.session.start_request(IpmiCommand::PowerDown, iv) else {
            return SendReport::NotSent(NotSent::SessionExhausted);
        };
        if Instant::now() > not_after {
            return SendReport::NotSent(NotSent::TooLate);
        }
        // From here on, a caller that drops this future must assume that the datagram was sent.
        let mut sent = timeout_at(not_after, self.link.send(&packet)).await;
        if matches!(&sent, Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused) {
            // The error comes from an ICMP message about an earlier datagram. The kernel reports it instead
            // of sending this one.
            sent = timeout_at(not_after, self.link.send(&packet)).await;
        }
        match sent {
            Err(_elapsed) => return SendReport::NotSent(NotSent::TooLate),
            Ok(Err(error)) => {
                self.stats.record_error(&error);
                return classify_send_error(error.kind());
            }
            Ok(Ok(())) => self.stats.traffic.sent = self.stats.traffic.sent.saturating_add(1),
        }
        self.after_power_off = true;
        // Wait longer only for a slow BMC, so that a lost request can be repeated under the same permit.
        let wait = (2 * self.answer_time).clamp(self.timers.step, self.timers.wait(u32::MAX));
        match self.await_reply(wait, deadline).await {
            None => SendReport::MaybeSent(Unanswered::Silence),
            Some(Reply::PowerDownAccepted) => SendReport::Answered(Completion::SUCCESS),
            Some(Reply::Failed(completion)) => {
                self.privilege_lost = completion == Completion::INSUFFICIENT_PRIVILEGE;
                SendReport::Answered(completion)
            }
            Some(_) => SendReport::MaybeSent(Unanswered::Unusable),
        }
    }

    /// Closes the session. Returns whether the BMC confirmed it.
    pub(crate) async fn close(&mut self, deadline: Instant) -> bool {
        let reply = self.send_with_retries(self.session.close_request(), deadline).await;
        self.closed = true;
        matches!(reply, Ok(Reply::Closed))
    }

    /// Sends a request and repeats it while the BMC is busy. Power-offs never use this method.
    async fn exchange(&mut self, request: IpmiCommand, deadline: Instant) -> Result<Reply, IpmiError> {
        for retry in 0.. {
            let reply = self.send_with_retries(request, deadline).await?;
            let Reply::Failed(completion) = reply else { return Ok(reply) };
            let retry_at = Instant::now() + backoff_delay(&BUSY_BACKOFF, retry);
            if !completion.is_transient() || retry_at >= deadline {
                return Ok(reply);
            }
            sleep_until(retry_at).await;
        }
        Err(IpmiError::SessionExhausted)
    }

    /// Sends a request and repeats it if there is no answer. Power-offs never use this method.
    async fn send_with_retries(
        &mut self,
        request: IpmiCommand,
        deadline: Instant,
    ) -> Result<Reply, IpmiError> {
        self.stats.diagnostics = Diagnostics::default();
        let iv = random_bytes(&mut self.entropy).map_err(|_none| IpmiError::NoEntropy)?;
        let mut packet =
            self.session.start_request(request, iv).map_err(|_spent| IpmiError::SessionExhausted)?;
        let began = Instant::now();
        for attempt in 1..=self.timers.tries {
            self.stats.send(&self.link, &packet, deadline).await;
            if let Some(reply) = self.await_reply(self.timers.wait(attempt - 1), deadline).await {
                self.answer_time = began.elapsed();
                return Ok(reply);
            }
            if Instant::now() >= deadline {
                return Err(IpmiError::Deadline {
                    awaited: request.name(),
                    diagnostics: self.stats.diagnostics,
                });
            }
            if attempt < self.timers.tries {
                let iv = random_bytes(&mut self.entropy).map_err(|_none| IpmiError::NoEntropy)?;
                match self.session.retransmit(iv) {
                    Ok(Some(repeated)) => packet = repeated,
                    Ok(None) | Err(_) => return Err(IpmiError::SessionExhausted),
                }
            }
        }
        let (awaited, diagnostics) = (request.name(), self.stats.diagnostics);
        Err(IpmiError::Silent { awaited, tries: self.timers.tries, diagnostics })
    }

    /// Waits for the answer to the pending request, or to an earlier copy of it.
    async fn await_reply(&mut self, wait: Duration, deadline: Instant) -> Option<Reply> {
        let until = deadline.min(Instant::now() + wait);
        let mut buffer = [0; MAX_DATAGRAM + 1];
        while let Some(datagram) = self.stats.receive(&self.link, &mut buffer, until).await {
            match self.session.receive(datagram) {
                Ok(reply) => return Some(reply),
                Err(reject) => self.stats.record_drop(reject),
            }
        }
        None
    }
}

impl<L: DatagramLink, E: Entropy> Drop for SessionDriver<L, E> {
    /// Closes the session with one datagram, unless [`SessionDriver::close`] was already called.
    ///
    /// This covers tasks that are cancelled or panic. An open session would let an attacker replay captured
    /// packets.
    fn drop(&mut self) {
        if self.closed {
            return;
        }
        let close = self.session.close_request();
        if let Some(packet) =
            random_bytes(&mut self.entropy).ok().and_then(|iv| self.session.start_request(close, iv).ok())
            && let Err(error) = self.link.send_now(&packet)
        {
            tracing::debug!(kind = ?error.kind(), "the session could not be closed");
        }
    }
}

fn reply_error(request: IpmiCommand, reply: Reply) -> IpmiError {
    let request = request.name();
    match reply {
        Reply::Failed(completion) => IpmiError::Failed { request, completion },
        Reply::WrongLength(len) => IpmiError::WrongLength { request, len },
        // A reply is decoded according to its request, so no other variant can occur here.
        _ => IpmiError::WrongLength { request, len: 0 },
    }
}

/// Converts a socket error to a [`SendReport`]. Returns `NotSent` only for errors that guarantee that the
/// kernel sent nothing.
fn classify_send_error(kind: io::ErrorKind) -> SendReport {
    match kind {
        io::ErrorKind::ConnectionRefused
        | io::ErrorKind::NetworkUnreachable
        | io::ErrorKind::HostUnreachable
        | io::ErrorKind::PermissionDenied
        | io::ErrorKind::AddrNotAvailable => SendReport::NotSent(NotSent::Socket(kind)),
        _ => SendReport::MaybeSent(Unanswered::Socket(kind)),
    }
}
