//! One attempt to open a session, as a state machine without I/O.
//!
//! It sends Open Session, RAKP 1 and RAKP 3, each only once. If a message is lost, the attempt fails.
//! Resending would not work: BMCs reject a repeated RAKP 3, and some create new ids for a repeated Open
//! Session or RAKP 1.
//!
//! The client does not ask for the BMC's capabilities or cipher suites first. Those answers are not
//! authenticated, and some BMCs never send them or list suites that they refuse.

use crate::cipher_suite::CipherSuite;
use crate::credentials::Credentials;
use crate::frame::{self, DropReason, SetupPayload};
use crate::handshake_messages::{self, AnswerError, HandshakeRefusal, SetupMessage};
use crate::keys::{Exchange, SessionKeys};
use crate::session::Session;

/// The random values of a handshake, freshly generated for each attempt.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Nonces {
    /// The message tag of Open Session. RAKP 1 and RAKP 3 use the next two values.
    pub(crate) tag: u8,
    /// Our session id, never 0.
    pub(crate) sidm: [u8; 4],
    /// Our random number.
    pub(crate) rm: [u8; 16],
}

/// The result of processing a received datagram.
pub(crate) enum HandshakeStep {
    /// Send the next message of the handshake.
    Send(Vec<u8>),
    /// The BMC proved that it knows the password and the session key.
    Established(Box<Session>),
    /// The answer refuses the handshake or is invalid. The state is unchanged.
    ///
    /// A refusal is unauthenticated and may be forged, so the client still accepts a valid answer afterwards.
    Refused(HandshakeRefusal),
    /// The datagram is not an answer to our message. The state is unchanged.
    Ignored(DropReason),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum HandshakeState {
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
    state: HandshakeState,
}

impl Handshake {
    /// Starts an attempt that proposes only `suite`. Also returns the Open Session Request.
    pub(crate) fn start(suite: CipherSuite, nonces: Nonces, credentials: Credentials) -> (Self, Vec<u8>) {
        Self::start_with_role(handshake_messages::ROLE, suite, nonces, credentials)
    }

    pub(crate) fn start_with_role(
        role: u8,
        suite: CipherSuite,
        nonces: Nonces,
        credentials: Credentials,
    ) -> (Self, Vec<u8>) {
        let request = handshake_messages::open_request(nonces.tag, nonces.sidm, suite);
        (Self { suite, role, nonces, credentials, state: HandshakeState::Opening }, request)
    }

    /// The message that the handshake expects next from the BMC.
    pub(crate) const fn expected_message(&self) -> SetupMessage {
        match self.state {
            HandshakeState::Opening => SetupMessage::OpenSession,
            HandshakeState::Rakp1Sent { .. } => SetupMessage::Rakp2,
            HandshakeState::Rakp3Sent { .. } | HandshakeState::Finished => SetupMessage::Rakp4,
        }
    }

    /// Processes a datagram.
    pub(crate) fn receive(&mut self, datagram: &[u8]) -> HandshakeStep {
        match self.advance(datagram) {
            Ok(step) => step,
            Err(AnswerError::Refused(refusal)) => HandshakeStep::Refused(refusal),
            Err(AnswerError::Ignored(reject)) => HandshakeStep::Ignored(reject),
        }
    }

    fn advance(&mut self, datagram: &[u8]) -> Result<HandshakeStep, AnswerError> {
        let framed = frame::parse(datagram)?;
        let expected = match self.state {
            HandshakeState::Opening => SetupPayload::OpenResponse,
            HandshakeState::Rakp1Sent { .. } => SetupPayload::Rakp2,
            HandshakeState::Rakp3Sent { .. } => SetupPayload::Rakp4,
            HandshakeState::Finished => return Err(DropReason::Unsolicited.into()),
        } as u8;
        let kind = framed.payload_type;
        if kind != expected {
            let earlier = (SetupPayload::OpenResponse as u8..expected).contains(&kind);
            return Err(if earlier { DropReason::EarlierStep } else { DropReason::OtherMessage }.into());
        }
        let payload = frame::parse_setup(&framed)?;
        match self.state {
            HandshakeState::Opening => self.on_open_response(payload),
            HandshakeState::Rakp1Sent { sidc } => self.on_rakp2(payload, sidc),
            HandshakeState::Rakp3Sent { sidc, rc, guid } => self.on_rakp4(payload, sidc, rc, guid),
            HandshakeState::Finished => Err(DropReason::Unsolicited.into()),
        }
    }

    const fn tag(&self, step: u8) -> u8 {
        self.nonces.tag.wrapping_add(step)
    }

    fn exchange(&self, sidc: [u8; 4], rc: [u8; 16], guid: [u8; 16]) -> Exchange<'_> {
        let Self { suite, role, nonces: Nonces { sidm, rm, .. }, ref credentials, .. } = *self;
        Exchange { suite, credentials, sidm, sidc, rm, rc, guid, role }
    }

    fn on_open_response(&mut self, payload: &[u8]) -> Result<HandshakeStep, AnswerError> {
        let sidc = handshake_messages::open_response(payload, self.tag(0), self.nonces.sidm, self.suite)?;
        self.state = HandshakeState::Rakp1Sent { sidc };
        let user = self.credentials.user();
        Ok(HandshakeStep::Send(handshake_messages::rakp1(self.tag(1), sidc, self.nonces.rm, self.role, user)))
    }

    fn on_rakp2(&mut self, payload: &[u8], sidc: [u8; 4]) -> Result<HandshakeStep, AnswerError> {
        let answer = handshake_messages::rakp2(payload, self.tag(1), self.nonces.sidm)?;
        if answer.code.len() != self.suite.hash_len() {
            return Err(AnswerError::Refused(HandshakeRefusal::Length(SetupMessage::Rakp2)));
        }
        let exchange = self.exchange(sidc, answer.rc, answer.guid);
        // RAKP 3 enables offline password guessing, so send it only after the BMC has proved that it knows
        // the password.
        if !exchange.verify_rakp2(answer.code) {
            return Err(AnswerError::Refused(HandshakeRefusal::Password));
        }
        let rakp3 = handshake_messages::rakp3(self.tag(2), sidc, exchange.rakp3().as_bytes());
        self.state = HandshakeState::Rakp3Sent { sidc, rc: answer.rc, guid: answer.guid };
        Ok(HandshakeStep::Send(rakp3))
    }

    fn on_rakp4(
        &mut self,
        payload: &[u8],
        sidc: [u8; 4],
        rc: [u8; 16],
        guid: [u8; 16],
    ) -> Result<HandshakeStep, AnswerError> {
        let code = handshake_messages::rakp4(payload, self.tag(2), self.nonces.sidm)?;
        if code.len() != self.suite.code_len() {
            return Err(AnswerError::Refused(HandshakeRefusal::Length(SetupMessage::Rakp4)));
        }
        let exchange = self.exchange(sidc, rc, guid);
        let sik = exchange.sik();
        if !exchange.verify_rakp4(&sik, code) {
            return Err(AnswerError::Refused(HandshakeRefusal::BmcKey));
        }
        let session = Session::new(self.suite, SessionKeys::derive(self.suite, &sik), self.nonces.sidm, sidc);
        self.state = HandshakeState::Finished;
        Ok(HandshakeStep::Established(Box::new(session)))
    }

    /// Serialises the internal state, so that tests can check that a rejected packet left it unchanged.
    #[cfg(test)]
    pub(crate) fn fingerprint(&self) -> String {
        format!("{:?} {:?} {:?} {}", self.suite, self.nonces, self.state, self.role)
    }
}
