//! One attempt to open a session, as a state machine without I/O.
//!
//! It sends Open Session, RAKP 1 and RAKP 3. No message is sent twice: a lost one ends the attempt. No BMC
//! accepts a repeated RAKP 3, and some create new ids for a repeated Open Session or RAKP 1.

use crate::credentials::Credentials;
use crate::frame::{self, Reject, Setup};
use crate::keys::{Exchange, Length, SessionKeys};
use crate::session::Session;
use crate::setup::{self, Refusal, SetupMessage};
use crate::suite::CipherSuite;

/// The random values of a handshake, freshly generated for each attempt.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Nonces {
    pub(crate) tag: u8,
    /// Our session id, never 0.
    pub(crate) sidm: [u8; 4],
    pub(crate) rm: [u8; 16],
}

/// The result of processing a received datagram.
pub(crate) enum Step {
    /// Send the next message of the handshake.
    Send(Vec<u8>),
    /// The BMC proved that it knows the password and the session key.
    Established(Box<Session>),
    /// The answer refuses the handshake or is invalid. The state is unchanged.
    ///
    /// Errors are not authenticated, so a valid answer that arrives later is still accepted.
    Refused(Refusal),
    /// The datagram is not an answer to our message. The state is unchanged.
    Ignored(Reject),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Opening,
    Rakp1Sent { sidc: [u8; 4] },
    Rakp3Sent { sidc: [u8; 4], rc: [u8; 16], guid: [u8; 16] },
    Finished,
}

/// An attempt to open a session.
#[cfg_attr(test, derive(Clone))]
pub(crate) struct Handshake {
    suite: CipherSuite,
    role: u8,
    nonces: Nonces,
    credentials: Credentials,
    state: State,
}

impl Handshake {
    /// Starts an attempt that proposes only `suite`. Also returns the Open Session Request.
    pub(crate) fn start(suite: CipherSuite, nonces: Nonces, credentials: Credentials) -> (Self, Vec<u8>) {
        Self::start_as(setup::ROLE, suite, nonces, credentials)
    }

    pub(crate) fn start_as(
        role: u8,
        suite: CipherSuite,
        nonces: Nonces,
        credentials: Credentials,
    ) -> (Self, Vec<u8>) {
        let request = setup::open_request(nonces.tag, nonces.sidm, suite);
        (Self { suite, role, nonces, credentials, state: State::Opening }, request)
    }

    /// The expected message.
    pub(crate) const fn awaits(&self) -> SetupMessage {
        match self.state {
            State::Opening => SetupMessage::OpenSession,
            State::Rakp1Sent { .. } => SetupMessage::Rakp2,
            State::Rakp3Sent { .. } | State::Finished => SetupMessage::Rakp4,
        }
    }

    /// Processes a datagram.
    pub(crate) fn receive(&mut self, datagram: &[u8]) -> Step {
        match self.advance(datagram) {
            Ok(Ok(step)) => step,
            Ok(Err(refusal)) => Step::Refused(refusal),
            Err(reject) => Step::Ignored(reject),
        }
    }

    fn advance(&mut self, datagram: &[u8]) -> Result<Result<Step, Refusal>, Reject> {
        let framed = frame::parse(datagram)?;
        let expected = match self.state {
            State::Opening => Setup::OpenResponse,
            State::Rakp1Sent { .. } => Setup::Rakp2,
            State::Rakp3Sent { .. } => Setup::Rakp4,
            State::Finished => return Err(Reject::NothingAsked),
        } as u8;
        let kind = framed.payload_type;
        if kind != expected {
            let earlier = (Setup::OpenResponse as u8..expected).contains(&kind);
            return Err(if earlier { Reject::EarlierStep } else { Reject::OtherMessage });
        }
        let payload = frame::parse_setup(&framed)?;
        match self.state {
            State::Opening => self.opened(payload),
            State::Rakp1Sent { sidc } => self.rakp2(payload, sidc),
            State::Rakp3Sent { sidc, rc, guid } => self.rakp4(payload, sidc, rc, guid),
            State::Finished => Err(Reject::NothingAsked),
        }
    }

    const fn tag(&self, step: u8) -> u8 {
        self.nonces.tag.wrapping_add(step)
    }

    fn exchange(&self, sidc: [u8; 4], rc: [u8; 16], guid: [u8; 16]) -> Exchange<'_> {
        let Nonces { sidm, rm, .. } = self.nonces;
        Exchange {
            suite: self.suite,
            credentials: &self.credentials,
            sidm,
            sidc,
            rm,
            rc,
            guid,
            role: self.role,
        }
    }

    fn opened(&mut self, payload: &[u8]) -> Result<Result<Step, Refusal>, Reject> {
        let sidc = match setup::open_response(payload, self.tag(0), self.nonces.sidm, self.suite)? {
            Ok(sidc) => sidc,
            Err(refusal) => return Ok(Err(refusal)),
        };
        self.state = State::Rakp1Sent { sidc };
        let user = self.credentials.user();
        Ok(Ok(Step::Send(setup::rakp1(self.tag(1), sidc, self.nonces.rm, self.role, user))))
    }

    fn rakp2(&mut self, payload: &[u8], sidc: [u8; 4]) -> Result<Result<Step, Refusal>, Reject> {
        let answer = match setup::rakp2(payload, self.tag(1), self.nonces.sidm)? {
            Ok(answer) => answer,
            Err(refusal) => return Ok(Err(refusal)),
        };
        if answer.code.len() != Length::Whole.of(self.suite) {
            return Ok(Err(Refusal::Length(SetupMessage::Rakp2)));
        }
        let exchange = self.exchange(sidc, answer.rc, answer.guid);
        // RAKP 3 enables offline password guessing, so send it only after the BMC has proved that it knows
        // the password.
        if !exchange.rakp2_is(answer.code) {
            return Ok(Err(Refusal::Password));
        }
        let rakp3 = setup::rakp3(self.tag(2), sidc, exchange.rakp3().as_bytes());
        self.state = State::Rakp3Sent { sidc, rc: answer.rc, guid: answer.guid };
        Ok(Ok(Step::Send(rakp3)))
    }

    fn rakp4(
        &mut self,
        payload: &[u8],
        sidc: [u8; 4],
        rc: [u8; 16],
        guid: [u8; 16],
    ) -> Result<Result<Step, Refusal>, Reject> {
        let code = match setup::rakp4(payload, self.tag(2), self.nonces.sidm)? {
            Ok(code) => code,
            Err(refusal) => return Ok(Err(refusal)),
        };
        if code.len() != Length::Truncated.of(self.suite) {
            return Ok(Err(Refusal::Length(SetupMessage::Rakp4)));
        }
        let exchange = self.exchange(sidc, rc, guid);
        let sik = exchange.sik();
        if !exchange.rakp4_is(&sik, code) {
            return Ok(Err(Refusal::BmcKey));
        }
        let session = Session::new(self.suite, SessionKeys::derive(self.suite, &sik), self.nonces.sidm, sidc);
        self.state = State::Finished;
        Ok(Ok(Step::Established(Box::new(session))))
    }

    /// The whole state that an attacker could try to change, for comparisons in tests.
    #[cfg(test)]
    pub(crate) fn fingerprint(&self) -> String {
        format!("{:?} {:?} {:?} {}", self.suite, self.nonces, self.state, self.role)
    }
}
