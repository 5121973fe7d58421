//! Parses and builds datagrams on the BMC's side (IPMI 2.0, sections 13.6 and 13.8).

use super::crypto::Keys;

/// The payload type of a packet without encryption and authentication.
pub(super) const PLAIN: u8 = 0x00;
/// The payload type of an encrypted and authenticated packet.
pub(super) const SECURED: u8 = 0xc0;

/// The RMCP header: version 1.0, no acknowledgement, class IPMI.
const RMCP: [u8; 4] = [0x06, 0x00, 0xff, 0x07];

/// A parsed RMCP+ packet that is not verified yet.
pub(super) struct Packet<'a> {
    pub(super) kind: u8,
    pub(super) session: [u8; 4],
    pub(super) sequence: u32,
    pub(super) payload: &'a [u8],
    /// The authenticated bytes: from the Auth Type field through the Next Header field.
    covered: &'a [u8],
    code: &'a [u8],
}

impl<'a> Packet<'a> {
    /// Parses an RMCP+ packet. Returns `None` if the datagram is anything else.
    ///
    /// `code_len` is the length of the trailing authentication code. Pass 0 if there is none, or to read only
    /// the header.
    pub(super) fn parse(datagram: &'a [u8], code_len: usize) -> Option<Self> {
        if datagram.len() > 1024 || datagram.get(0..1)? != [0x06] || datagram.get(3..5)? != [0x07, 0x06] {
            return None;
        }
        let payload_len = usize::from(u16::from_le_bytes(datagram.get(14..16)?.try_into().ok()?));
        let end = datagram.len().checked_sub(code_len)?;
        Some(Self {
            kind: *datagram.get(5)?,
            session: datagram.get(6..10)?.try_into().ok()?,
            sequence: u32::from_le_bytes(datagram.get(10..14)?.try_into().ok()?),
            payload: datagram.get(16..16 + payload_len)?,
            covered: datagram.get(4..end)?,
            code: datagram.get(end..)?,
        })
    }

    /// Verifies and decrypts the message with `keys`.
    pub(super) fn open(&self, keys: &Keys) -> Option<Vec<u8>> {
        let is_intact = self.covered.len() == 12 + self.payload.len() + 4;
        if self.kind != SECURED || !is_intact || keys.code(self.covered) != self.code {
            return None;
        }
        keys.decrypt(self.payload)
    }
}

/// Builds a packet without encryption and authentication.
pub(super) fn plain(kind: u8, session: [u8; 4], sequence: u32, payload: &[u8]) -> Vec<u8> {
    let mut packet = RMCP.to_vec();
    packet.extend([0x06, kind]);
    packet.extend(session);
    packet.extend(sequence.to_le_bytes());
    packet.extend(u16::try_from(payload.len()).unwrap_or(u16::MAX).to_le_bytes());
    packet.extend(payload);
    packet
}

/// Builds an encrypted and authenticated packet.
pub(super) fn secured(keys: &Keys, console: [u8; 4], sequence: u32, iv: [u8; 16], message: &[u8]) -> Vec<u8> {
    let mut packet = plain(SECURED, console, sequence, &keys.encrypt(iv, message));
    // Encrypted payloads have whole blocks, so two pad bytes always make the covered length a multiple of
    // four.
    packet.extend([0xff, 0xff, 0x02, 0x07]);
    let code = keys.code(packet.get(4..).unwrap_or(&[]));
    packet.extend(code);
    packet
}

/// A parsed request message.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Request<'a> {
    pub(super) function: u8,
    pub(super) command: u8,
    pub(super) data: &'a [u8],
    console: u8,
    sequence: u8,
}

fn checksum(bytes: &[u8]) -> u8 {
    bytes.iter().fold(0, |sum: u8, byte| sum.wrapping_sub(*byte))
}

impl<'a> Request<'a> {
    /// Parses a message. It must be complete and addressed to the BMC.
    pub(super) fn parse(message: &'a [u8]) -> Option<Self> {
        let (header, body) = message.split_at_checked(3)?;
        let (&[to, function, _], &[console, sequence, command, ..]) = (header, body) else { return None };
        let data = body.get(3..body.len().checked_sub(1)?)?;
        let is_intact = checksum(header) == 0 && checksum(body) == 0;
        (is_intact && to == 0x20 && function & 0x07 == 0).then_some(Self {
            function: function >> 2,
            command,
            data,
            console,
            sequence,
        })
    }

    /// Builds the answer to the request.
    pub(super) fn answer(&self, completion: u8, data: &[u8]) -> Vec<u8> {
        let header = [self.console, (self.function + 1) << 2];
        let body = [&[0x20, self.sequence, self.command, completion][..], data].concat();
        [&header[..], &[checksum(&header)], &body, &[checksum(&body)]].concat()
    }
}

/// Answers Get Channel Authentication Capabilities, announcing that only RMCP+ is supported.
///
/// Tools send this request in IPMI 1.5 format before they open a session.
pub(super) fn channel_capabilities(datagram: &[u8]) -> Option<Vec<u8>> {
    const SESSIONLESS: [u8; 9] = [0; 9];
    if datagram.get(3..13)? != [&[0x07][..], &SESSIONLESS].concat() {
        return None;
    }
    let length = usize::from(*datagram.get(13)?);
    let request = Request::parse(datagram.get(14..14 + length)?)?;
    if (request.function, request.command) != (0x06, 0x38) {
        return None;
    }
    let answer = request.answer(0, &[0x01, 0x80, 0x04, 0x02, 0, 0, 0, 0]);
    let length = [u8::try_from(answer.len()).ok()?];
    Some([&RMCP[..], &SESSIONLESS, &length, &answer].concat())
}
