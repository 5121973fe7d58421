//! An established session, as a state machine without I/O.
//!
//! All packets are authenticated and encrypted, in both directions (IPMI 2.0, section 13.6). The integrity
//! trailer is defined in section 13.28.4, the confidentiality trailer in 13.29.

use zeroize::Zeroizing;

use crate::cipher_suite::CipherSuite;
use crate::frame::{self, DropReason, RMCP_LEN, SECURED_IPMI};
use crate::keys::{BLOCK, SessionKeys};
use crate::lan_messages::{IpmiCommand, Reply};

/// How far a sequence number may be ahead of the last accepted one.
///
/// Source: IPMI 2.0, section 6.12.13.
const WINDOW: u32 = 16;

/// Maximum number of packets in a session, so that sequence numbers never wrap.
const LAST_SEQUENCE: u32 = 1 << 16;

/// Maximum number of consecutive requests without an answer.
///
/// Request numbers wrap around after 64 requests. Without this limit, an attacker could delay an answer until
/// a later request reuses its number.
const MAX_UNANSWERED: u8 = 16;

/// The "Next Header" field of the integrity trailer, always 7 (IPMI 2.0, table 13-8).
const NEXT_HEADER: u8 = 0x07;

/// The session can send no more requests: it has reached [`LAST_SEQUENCE`] or [`MAX_UNANSWERED`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Exhausted;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Pending {
    request: IpmiCommand,
    rq_seq: u8,
}

/// A session with its keys. It has at most one pending request.
#[cfg_attr(test, derive(Clone))]
pub(crate) struct Session {
    suite: CipherSuite,
    keys: SessionKeys,
    /// The client's session id, which the BMC puts in every packet that it sends.
    sidm: [u8; 4],
    /// The BMC's session id. The client puts it in every packet that it sends.
    sidc: [u8; 4],
    /// The sequence number of our latest packet.
    sent_seq: u32,
    /// The sequence number of the latest accepted packet.
    received_seq: u32,
    /// The latest request number (6 bits). The BMC repeats it in its answer.
    rq_seq: u8,
    unanswered: u8,
    pending: Option<Pending>,
}

impl Session {
    pub(crate) const fn new(suite: CipherSuite, keys: SessionKeys, sidm: [u8; 4], sidc: [u8; 4]) -> Self {
        Self {
            suite,
            keys,
            sidm,
            sidc,
            sent_seq: 0,
            received_seq: 0,
            rq_seq: 0,
            unanswered: 0,
            pending: None,
        }
    }

    pub(crate) const fn suite(&self) -> CipherSuite {
        self.suite
    }

    /// The request that closes this session.
    pub(crate) const fn close_request(&self) -> IpmiCommand {
        IpmiCommand::CloseSession { sidc: self.sidc }
    }

    /// Creates the packet for a request. An earlier request without an answer is abandoned.
    pub(crate) fn start_request(
        &mut self,
        request: IpmiCommand,
        iv: [u8; BLOCK],
    ) -> Result<Vec<u8>, Exhausted> {
        if self.unanswered >= MAX_UNANSWERED && !matches!(request, IpmiCommand::CloseSession { .. }) {
            return Err(Exhausted);
        }
        self.unanswered = self.unanswered.saturating_add(1);
        self.rq_seq = (self.rq_seq + 1) & 0x3f;
        let pending = Pending { request, rq_seq: self.rq_seq };
        let packet = self.seal(pending, iv)?;
        self.pending = Some(pending);
        Ok(packet)
    }

    /// Creates another packet for the pending request.
    ///
    /// The packet has a new sequence number and initialisation vector, but the same request number. A
    /// power-off is never retransmitted, because BMCs do not detect duplicates.
    pub(crate) fn retransmit(&mut self, iv: [u8; BLOCK]) -> Result<Option<Vec<u8>>, Exhausted> {
        match self.pending {
            None | Some(Pending { request: IpmiCommand::PowerDown, .. }) => Ok(None),
            Some(pending) => self.seal(pending, iv).map(Some),
        }
    }

    /// Processes a datagram. Returns the reply to the pending request, or the reason for rejecting the
    /// datagram.
    ///
    /// A rejected datagram changes nothing.
    pub(crate) fn receive(&mut self, datagram: &[u8]) -> Result<Reply, DropReason> {
        let (sequence, message) = self.unseal(datagram)?;
        let Pending { request, rq_seq } = self.pending.ok_or(DropReason::Unsolicited)?;
        let reply = request.decode(rq_seq, &message)?;
        self.received_seq = sequence;
        self.pending = None;
        self.unanswered = 0;
        Ok(reply)
    }

    fn seal(&mut self, pending: Pending, iv: [u8; BLOCK]) -> Result<Vec<u8>, Exhausted> {
        self.seal_message(pending.request.encode(pending.rq_seq), iv)
    }

    fn seal_message(&mut self, mut plain: Vec<u8>, iv: [u8; BLOCK]) -> Result<Vec<u8>, Exhausted> {
        // Fill the last block with the pad bytes 1, 2, 3 …, followed by the pad length.
        let pad = (BLOCK - (plain.len() + 1) % BLOCK) % BLOCK;
        plain.extend((1..).take(pad));
        plain.push(u8::try_from(pad).unwrap_or(0));
        self.seal_padded(plain, iv)
    }

    /// Encrypts whole blocks and builds the packet.
    fn seal_padded(&mut self, mut plain: Vec<u8>, iv: [u8; BLOCK]) -> Result<Vec<u8>, Exhausted> {
        if self.sent_seq >= LAST_SEQUENCE {
            return Err(Exhausted);
        }
        self.sent_seq += 1;
        self.keys.encrypt(&iv, &mut plain);
        let payload = [&iv[..], &plain].concat();
        let mut packet = frame::build(SECURED_IPMI, self.sidc, self.sent_seq, &payload);
        packet.extend(trailer(payload.len()));
        let code = self.keys.sign(packet.get(RMCP_LEN..).unwrap_or(&[]));
        packet.extend(code.as_bytes());
        Ok(packet)
    }

    /// Verifies and decrypts a packet. Returns its sequence number and message.
    ///
    /// The authentication code is verified before decryption, so there is no padding oracle.
    fn unseal(&self, datagram: &[u8]) -> Result<(u32, Zeroizing<Vec<u8>>), DropReason> {
        let framed = frame::parse(datagram)?;
        if framed.payload_type != SECURED_IPMI {
            return Err(DropReason::NotSecured);
        }
        if framed.session_id != self.sidm {
            return Err(DropReason::SessionId);
        }
        let len = framed.payload_len;
        if len < 2 * BLOCK || len % BLOCK != 0 {
            return Err(DropReason::Lengths);
        }
        let expected_trailer = trailer(len);
        let (payload, rest) = framed.rest.split_at_checked(len).ok_or(DropReason::Lengths)?;
        if rest.len() != expected_trailer.len() + self.suite.code_len() {
            return Err(DropReason::Lengths);
        }
        let code_at = datagram.len().saturating_sub(self.suite.code_len());
        let covered = datagram.get(RMCP_LEN..code_at).ok_or(DropReason::Lengths)?;
        let code = datagram.get(code_at..).ok_or(DropReason::Lengths)?;
        let (iv, encrypted) = payload.split_first_chunk::<BLOCK>().ok_or(DropReason::Lengths)?;
        if !self.keys.verify(covered, code) {
            return Err(DropReason::Code);
        }
        if !rest.starts_with(&expected_trailer) {
            return Err(DropReason::Trailer);
        }
        let ahead = framed.sequence.checked_sub(self.received_seq);
        if !ahead.is_some_and(|ahead| (1..=WINDOW).contains(&ahead)) {
            return Err(DropReason::Sequence);
        }
        let mut plain = Zeroizing::new(encrypted.to_vec());
        self.keys.decrypt(iv, &mut plain);
        let message = unpadded_len(&plain).ok_or(DropReason::Padding)?;
        plain.truncate(message);
        Ok((framed.sequence, plain))
    }
}

/// Builds the integrity trailer, without the authentication code.
///
/// The trailer consists of 0xFF padding, the pad length and the next header byte. The padding makes the
/// authenticated data a multiple of four bytes long.
fn trailer(payload_len: usize) -> Vec<u8> {
    const SESSION_HEADER_LEN: usize = 12;
    let pad = (4 - (SESSION_HEADER_LEN + payload_len + 2) % 4) % 4;
    let mut trailer = vec![0xff; pad];
    trailer.extend([u8::try_from(pad).unwrap_or(0), NEXT_HEADER]);
    trailer
}

/// Returns the length of the message without its padding.
///
/// Some BMCs add a whole block of padding, so that is accepted too.
fn unpadded_len(plain: &[u8]) -> Option<usize> {
    let (pad, rest) = plain.split_last()?;
    let pad = usize::from(*pad);
    let message = rest.len().checked_sub(pad).filter(|len| *len > 0 && pad <= BLOCK)?;
    let padding = rest.get(message..)?;
    padding.iter().zip(1..).all(|(byte, count): (&u8, u8)| *byte == count).then_some(message)
}

/// Helpers that let tests act as the BMC and compare session states.
#[cfg(test)]
mod probe {
    use super::{BLOCK, DropReason, IpmiCommand, Pending, Session, Zeroizing};

    impl Session {
        pub(crate) fn unseal_after(
            &self,
            received_seq: u32,
            datagram: &[u8],
        ) -> Result<(u32, Zeroizing<Vec<u8>>), DropReason> {
            Self { received_seq, ..self.clone() }.unseal(datagram)
        }

        pub(crate) fn seal_as(
            &mut self,
            request: IpmiCommand,
            rq_seq: u8,
            sent_seq: u32,
            iv: [u8; BLOCK],
        ) -> Vec<u8> {
            self.sent_seq = sent_seq;
            self.seal(Pending { request, rq_seq }, iv).unwrap()
        }

        pub(crate) fn seal_any(&mut self, message: &[u8], iv: [u8; BLOCK]) -> Vec<u8> {
            self.seal_message(message.to_vec(), iv).unwrap()
        }

        pub(crate) fn seal_blocks(&mut self, plain: &[u8], iv: [u8; BLOCK]) -> Vec<u8> {
            self.seal_padded(plain.to_vec(), iv).unwrap()
        }

        /// Edits a packet and recomputes its authentication code.
        pub(crate) fn resigned(&self, packet: &[u8], edit: impl Fn(&mut Vec<u8>)) -> Vec<u8> {
            let mut packet = packet[..packet.len() - self.suite.code_len()].to_vec();
            edit(&mut packet);
            let code = self.keys.sign(&packet[super::RMCP_LEN..]);
            packet.extend(code.as_bytes());
            packet
        }

        /// Creates the BMC's counterpart of this session, so that tests can build authentic answers.
        pub(crate) fn mirrored(&self) -> Self {
            Self::new(self.suite, self.keys.clone(), self.sidc, self.sidm)
        }

        /// Serialises the internal state, so that tests can check that a rejected packet left it unchanged.
        pub(crate) fn fingerprint(&self) -> String {
            let Self { suite, sidm, sidc, sent_seq, received_seq, rq_seq, unanswered, pending, keys: _ } =
                self;
            format!("{suite} {sidm:?} {sidc:?} {sent_seq} {received_seq} {rq_seq} {unanswered} {pending:?}")
        }
    }
}
