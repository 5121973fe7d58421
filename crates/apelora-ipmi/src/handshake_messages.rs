//! Encodes and parses the six handshake messages. The `keys` module computes their authentication codes.
//!
//! Source: IPMI 2.0, sections 13.17 to 13.24.

use std::fmt;

use self::AnswerError::{Ignored, Refused};
use crate::cipher_suite::{Algorithms, CipherSuite};
use crate::frame::{DropReason, SetupPayload, build_setup, take};

/// Privilege level "operator" (IPMI 2.0, section 6.8).
///
/// It is the lowest level that may switch the power. No higher one is ever requested.
pub(crate) const OPERATOR: u8 = 3;

/// The role byte of RAKP 1: Operator privilege level, plus "name-only lookup" (bit 4).
///
/// Without bit 4, some BMCs accept only Operator accounts and refuse Administrator accounts. The level
/// must equal that of Open Session, because some firmware hashes that one.
pub(crate) const ROLE: u8 = 0x10 | OPERATOR;

/// A handshake message that the BMC sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SetupMessage {
    /// RMCP+ Open Session Response.
    OpenSession,
    /// RAKP Message 2.
    Rakp2,
    /// RAKP Message 4.
    Rakp4,
}

impl SetupMessage {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::OpenSession => "Open Session Response",
            Self::Rakp2 => "RAKP 2",
            Self::Rakp4 => "RAKP 4",
        }
    }
}

impl fmt::Display for SetupMessage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// An RMCP+ status code other than 0 (IPMI 2.0, table 13-15).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SetupStatus(pub u8);

impl SetupStatus {
    /// Whether an Open Session Response with this status refuses the proposed algorithms.
    pub(crate) const fn refuses_suite(self) -> bool {
        matches!(self.0, 0x04 | 0x05 | 0x06 | 0x07 | 0x10 | 0x11)
    }

    /// Whether the BMC has no free session slot. It frees idle ones after about a minute.
    pub(crate) const fn out_of_sessions(self) -> bool {
        matches!(self.0, 0x01)
    }

    /// Whether the status means that the BMC does not know this handshake's session id or key.
    pub(crate) const fn is_unknown_session(self) -> bool {
        matches!(self.0, 0x02 | 0x08 | 0x0f)
    }
}

impl fmt::Display for SetupStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = match self.0 {
            0x01 => "no session slot is free",
            0x02 => "invalid session id",
            0x03 => "invalid payload type",
            0x04 => "invalid authentication algorithm",
            0x05 => "invalid integrity algorithm",
            0x06 => "no matching authentication payload",
            0x07 => "no matching integrity payload",
            0x08 => "inactive session id",
            0x09 => "invalid role",
            0x0a => "the account may not use the operator role",
            0x0b => "no session slot is free at the operator role",
            0x0c => "invalid name length",
            0x0d => "unknown user name, or the account's level is below operator",
            0x0e => "unauthorised GUID",
            0x0f => "invalid integrity check value",
            0x10 => "invalid confidentiality algorithm",
            0x11 => "no matching cipher suite",
            0x12 => "illegal parameter",
            _ => "unknown status",
        };
        write!(f, "status {:02X}, {text}", self.0)
    }
}

/// Why a datagram does not advance the handshake.
#[derive(Debug)]
pub(crate) enum AnswerError {
    /// The datagram does not answer our message.
    Ignored(DropReason),
    /// The datagram answers our message, but the handshake cannot continue with it.
    Refused(HandshakeRefusal),
}

impl From<DropReason> for AnswerError {
    fn from(reject: DropReason) -> Self {
        Self::Ignored(reject)
    }
}

/// Why the client aborts the handshake after an answer from the BMC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HandshakeRefusal {
    Status(SetupMessage, SetupStatus),
    /// The BMC answered a proposal of suite 17 with suite 3. The client never continues such a handshake.
    CounterOffer,
    /// The BMC's answer is well-formed, but names other algorithms than the client proposed.
    Algorithms(Algorithms),
    /// The algorithm blocks have a wrong type, order or length.
    Blocks,
    /// The BMC offers a privilege level that is invalid or lower than Operator.
    Privilege(u8),
    SessionIdZero,
    /// The BMC's answer reports success, but its length fits no cipher suite.
    Length(SetupMessage),
    /// The authentication code in RAKP 2 is wrong: wrong password, or tampering.
    Password,
    /// The integrity check value in RAKP 4 is wrong: wrong BMC key, or tampering.
    BmcKey,
}

impl HandshakeRefusal {
    /// Whether this refusal of `suite` lets the client fall back to the next allowed cipher suite.
    pub(crate) fn allows_fallback(self, suite: CipherSuite) -> bool {
        suite == CipherSuite::Seventeen
            && match self {
                // Some BMCs refuse an unknown suite with 0Ah or 12h (FreeIPMI's list of bugs, LAN authentication
                // 19 and 20). Open Session names no user, so 0Ah cannot concern the account.
                Self::Status(SetupMessage::OpenSession, status) => {
                    status.refuses_suite() || matches!(status.0, 0x0a | 0x12)
                }
                Self::CounterOffer => true,
                _ => false,
            }
    }

    /// Whether a duplicated datagram could have caused this refusal.
    ///
    /// A BMC that receives a request twice can start two handshakes and confuse them.
    pub(crate) const fn explained_by_duplicate(self) -> bool {
        match self {
            Self::Password | Self::BmcKey => true,
            Self::Status(SetupMessage::Rakp2 | SetupMessage::Rakp4, status) => status.is_unknown_session(),
            _ => false,
        }
    }
}

pub(crate) fn open_request(tag: u8, sidm: [u8; 4], suite: CipherSuite) -> Vec<u8> {
    let algorithms = suite.algorithms();
    let mut payload = [[tag, OPERATOR, 0, 0], sidm].concat();
    let numbers = [algorithms.authentication, algorithms.integrity, algorithms.confidentiality];
    for (kind, number) in (0..).zip(numbers) {
        payload.extend([kind, 0, 0, 8, number, 0, 0, 0]);
    }
    build_setup(SetupPayload::OpenRequest, &payload)
}

/// Parses the answer to [`open_request`]. Returns the BMC's session id.
pub(crate) fn open_response(
    payload: &[u8],
    tag: u8,
    sidm: [u8; 4],
    suite: CipherSuite,
) -> Result<[u8; 4], AnswerError> {
    let message = SetupMessage::OpenSession;
    if let Some(status) = error_status(payload, tag)? {
        // A refusal is 2, 8 or 36 bytes long. Compare the session id only if the refusal includes one.
        return match payload.get(4..8) {
            Some(id) if id != sidm => Err(Ignored(DropReason::SessionId)),
            _ => Err(Refused(HandshakeRefusal::Status(message, status))),
        };
    }
    let mut rest = payload;
    let [_tag, _status, privilege, _reserved] = take(&mut rest)?;
    if take(&mut rest)? != sidm {
        return Err(Ignored(DropReason::SessionId));
    }
    if payload.len() != 36 {
        return Err(Ignored(DropReason::Lengths));
    }
    let sidc = take(&mut rest)?;
    let mut numbers = [0; 3];
    for (kind, number) in (0..).zip(numbers.iter_mut()) {
        let [got_kind, _, _, length, algorithm, _, _, _] = take(&mut rest)?;
        if got_kind != kind || length != 8 {
            return Err(Refused(HandshakeRefusal::Blocks));
        }
        *number = algorithm;
    }
    let [authentication, integrity, confidentiality] = numbers;
    let answered = Algorithms { authentication, integrity, confidentiality };
    if answered != suite.algorithms() {
        let counter_offer =
            suite == CipherSuite::Seventeen && answered == CipherSuite::Three.algorithms() && sidc != [0; 4];
        return Err(Refused(if counter_offer {
            HandshakeRefusal::CounterOffer
        } else {
            HandshakeRefusal::Algorithms(answered)
        }));
    }
    if sidc == [0; 4] {
        return Err(Refused(HandshakeRefusal::SessionIdZero));
    }
    // The privilege level here is unauthenticated and unreliable: some BMCs echo the requested level, others
    // always send 0 or 4. A level that is too low is rejected early only to give a clear error message.
    match privilege & 0x0f {
        0 | 3..=5 => Ok(sidc),
        low => Err(Refused(HandshakeRefusal::Privilege(low))),
    }
}

pub(crate) fn rakp1(tag: u8, sidc: [u8; 4], rm: [u8; 16], role: u8, user: &[u8]) -> Vec<u8> {
    // User names have at most 16 bytes.
    let user_len = u8::try_from(user.len()).unwrap_or(u8::MAX);
    build_setup(
        SetupPayload::Rakp1,
        &[&[tag, 0, 0, 0][..], &sidc, &rm, &[role, 0, 0, user_len], user].concat(),
    )
}

/// A parsed RAKP 2 whose authentication code has not been verified yet.
pub(crate) struct Rakp2<'a> {
    pub(crate) rc: [u8; 16],
    pub(crate) guid: [u8; 16],
    pub(crate) code: &'a [u8],
}

/// Parses the answer to [`rakp1`].
pub(crate) fn rakp2(payload: &[u8], tag: u8, sidm: [u8; 4]) -> Result<Rakp2<'_>, AnswerError> {
    let message = SetupMessage::Rakp2;
    // OpenBMC sends refusals with tag 0 and session id 0, so accept an error with tag 0 regardless of its id.
    // At worst, that ends this one attempt.
    if let [got_tag, status, ..] = *payload
        && status != 0
        && (got_tag == tag || got_tag == 0)
    {
        return Err(Refused(HandshakeRefusal::Status(message, SetupStatus(status))));
    }
    error_status(payload, tag)?;
    let mut rest = rakp_body(payload, sidm)?;
    let rc = take(&mut rest)?;
    let guid = take(&mut rest)?;
    Ok(Rakp2 { rc, guid, code: rest })
}

pub(crate) fn rakp3(tag: u8, sidc: [u8; 4], code: &[u8]) -> Vec<u8> {
    build_setup(SetupPayload::Rakp3, &[&[tag, 0, 0, 0], &sidc, code].concat())
}

/// Parses the answer to [`rakp3`]. Returns the integrity check value, which is not verified yet.
pub(crate) fn rakp4(payload: &[u8], tag: u8, sidm: [u8; 4]) -> Result<&[u8], AnswerError> {
    if let Some(status) = error_status(payload, tag)? {
        return Err(Refused(HandshakeRefusal::Status(SetupMessage::Rakp4, status)));
    }
    Ok(rakp_body(payload, sidm)?)
}

/// Checks the session id of RAKP 2 or RAKP 4, and returns the bytes after it.
fn rakp_body(mut payload: &[u8], sidm: [u8; 4]) -> Result<&[u8], DropReason> {
    let _tag_status_reserved: [u8; 4] = take(&mut payload)?;
    if take(&mut payload)? == sidm { Ok(payload) } else { Err(DropReason::SessionId) }
}

/// Returns a handshake answer's error status, if any. Fails unless its message tag equals `tag`.
fn error_status(payload: &[u8], tag: u8) -> Result<Option<SetupStatus>, DropReason> {
    let [got_tag, status, ..] = *payload else { return Err(DropReason::TooShort) };
    if got_tag != tag {
        return Err(DropReason::Tag);
    }
    Ok((status != 0).then_some(SetupStatus(status)))
}
