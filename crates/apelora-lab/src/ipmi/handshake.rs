//! The messages that open a session, on the BMC's side.
//!
//! Source: IPMI 2.0, sections 13.17 to 13.24.

use super::packet::plain;

pub(super) const OPEN_REQUEST: u8 = 0x10;
const OPEN_RESPONSE: u8 = 0x11;
pub(super) const RAKP1: u8 = 0x12;
const RAKP2: u8 = 0x13;
pub(super) const RAKP3: u8 = 0x14;
const RAKP4: u8 = 0x15;

pub(super) const NO_SLOT: u8 = 0x01;
pub(super) const INVALID_SESSION: u8 = 0x02;
pub(super) const ROLE_NOT_ALLOWED: u8 = 0x0a;
pub(super) const UNKNOWN_NAME: u8 = 0x0d;
pub(super) const INVALID_CHECK_VALUE: u8 = 0x0f;
pub(super) const NO_MATCHING_SUITE: u8 = 0x11;

/// The values exchanged during the session handshake.
#[derive(Debug, Default)]
pub(super) struct HandshakeValues {
    pub(super) console_random: [u8; 16],
    pub(super) bmc_random: [u8; 16],
    pub(super) guid: [u8; 16],
    pub(super) role: u8,
    pub(super) name: Vec<u8>,
}

impl HandshakeValues {
    fn role_and_name(&self) -> Vec<u8> {
        let length = u8::try_from(self.name.len()).unwrap_or(u8::MAX);
        [&[self.role, length][..], &self.name].concat()
    }

    pub(super) fn rakp2_hmac_input(&self, console: [u8; 4], bmc: [u8; 4]) -> Vec<u8> {
        let Self { console_random, bmc_random, guid, .. } = self;
        [&console[..], &bmc, console_random, bmc_random, guid, &self.role_and_name()].concat()
    }

    pub(super) fn rakp3_hmac_input(&self, console: [u8; 4]) -> Vec<u8> {
        [&self.bmc_random[..], &console, &self.role_and_name()].concat()
    }

    pub(super) fn sik_hmac_input(&self) -> Vec<u8> {
        [&self.console_random[..], &self.bmc_random, &self.role_and_name()].concat()
    }

    pub(super) fn rakp4_hmac_input(&self, bmc: [u8; 4]) -> Vec<u8> {
        [&self.console_random[..], &bmc, &self.guid].concat()
    }
}

fn response_packet(kind: u8, tag: u8, status: u8, level: u8, console: [u8; 4], rest: &[&[u8]]) -> Vec<u8> {
    let payload = [&[tag, status, level, 0][..], &console, &rest.concat()].concat();
    plain(kind, [0; 4], 0, &payload)
}

/// An RMCP+ Open Session Request.
pub(super) struct OpenRequest {
    tag: u8,
    level: u8,
    pub(super) console: [u8; 4],
    /// The numbers of the authentication, integrity and confidentiality algorithms.
    pub(super) algorithms: [u8; 3],
}

impl OpenRequest {
    pub(super) fn parse(payload: &[u8]) -> Option<Self> {
        let (header, blocks) = payload.split_first_chunk::<8>()?;
        let [tag, level, _, _, console @ ..] = *header;
        let blocks: &[u8; 24] = blocks.try_into().ok()?;
        let algorithms = [blocks[4], blocks[12], blocks[20]];
        Some(Self { tag, level: level & 0x0f, console, algorithms })
    }

    pub(super) fn refusal(&self, status: u8) -> Vec<u8> {
        response_packet(OPEN_RESPONSE, self.tag, status, 0, self.console, &[])
    }

    pub(super) fn acceptance(&self, bmc: [u8; 4], algorithms: [u8; 3]) -> Vec<u8> {
        let [authentication, integrity, confidentiality] = algorithms;
        let blocks = [
            [0, 0, 0, 8, authentication, 0, 0, 0],
            [1, 0, 0, 8, integrity, 0, 0, 0],
            [2, 0, 0, 8, confidentiality, 0, 0, 0],
        ];
        response_packet(OPEN_RESPONSE, self.tag, 0, self.level, self.console, &[&bmc, &blocks.concat()])
    }
}

/// A RAKP Message 1.
pub(super) struct Rakp1<'a> {
    tag: u8,
    pub(super) session: [u8; 4],
    pub(super) random: [u8; 16],
    pub(super) role: u8,
    pub(super) name: &'a [u8],
}

impl<'a> Rakp1<'a> {
    pub(super) fn parse(payload: &'a [u8]) -> Option<Self> {
        let length = usize::from(*payload.get(27)?);
        Some(Self {
            tag: *payload.first()?,
            session: payload.get(4..8)?.try_into().ok()?,
            random: payload.get(8..24)?.try_into().ok()?,
            role: *payload.get(24)?,
            name: payload.get(28..28 + length)?,
        })
    }

    pub(super) fn refusal(&self, console: [u8; 4], status: u8) -> Vec<u8> {
        response_packet(RAKP2, self.tag, status, 0, console, &[])
    }

    pub(super) fn acceptance(&self, console: [u8; 4], handshake: &HandshakeValues, code: &[u8]) -> Vec<u8> {
        response_packet(RAKP2, self.tag, 0, 0, console, &[&handshake.bmc_random, &handshake.guid, code])
    }
}

/// A RAKP Message 3.
pub(super) struct Rakp3<'a> {
    tag: u8,
    pub(super) status: u8,
    pub(super) session: [u8; 4],
    pub(super) code: &'a [u8],
}

impl<'a> Rakp3<'a> {
    pub(super) fn parse(payload: &'a [u8]) -> Option<Self> {
        let [tag, status, ..] = *payload else { return None };
        Some(Self { tag, status, session: payload.get(4..8)?.try_into().ok()?, code: payload.get(8..)? })
    }

    pub(super) fn refusal(&self, console: [u8; 4], status: u8) -> Vec<u8> {
        response_packet(RAKP4, self.tag, status, 0, console, &[])
    }

    pub(super) fn acceptance(&self, console: [u8; 4], value: &[u8]) -> Vec<u8> {
        response_packet(RAKP4, self.tag, 0, 0, console, &[value])
    }
}
