//! Turns messages into authenticated datagrams, and back.
//!
//! A datagram is the format's version, the sender's seat, the receiver's seat, the message in postcard's encoding, and
//! an HMAC-SHA-256 of the roster and all that. Nothing is parsed before the HMAC is verified.

use hmac::{Hmac, KeyInit as _, Mac as _};
use sha2::Sha256;

use crate::{Message, Roster, Seat};

/// The seat of the leader and of commands.
pub const LEADER: Seat = Seat::MAX;
/// The largest datagram. It fits into the smallest packet that IPv6 allows.
pub const MAX_DATAGRAM: usize = 1232;

const VERSION: u8 = 1;
const TAG_LEN: usize = 32;

/// Seals and opens the datagrams of one seat in one roster.
#[derive(Clone)]
pub struct Wire {
    keyed: Hmac<Sha256>,
    own: Seat,
    members: usize,
}

impl Wire {
    /// Creates the wire of the seat `own`.
    pub fn new(roster: &Roster, own: Seat) -> Self {
        // HMAC pads a key with zeros to the length of a block.
        let mut block = [0; 64];
        block[..roster.key.0.len()].copy_from_slice(&roster.key.0);
        let mut keyed = Hmac::<Sha256>::new(&block.into());
        keyed.update(&roster.generation.to_be_bytes());
        keyed.update(&(roster.members.len() as u64).to_be_bytes());
        for member in &roster.members {
            keyed.update(&(member.name.len() as u64).to_be_bytes());
            keyed.update(member.name.as_bytes());
        }
        Self { keyed, own, members: roster.members.len() }
    }

    /// Returns the datagram that carries `message` to the seat `to`.
    pub fn seal(&self, to: Seat, message: &Message) -> Vec<u8> {
        // Writing to a vector cannot fail.
        let mut datagram = postcard::to_extend(message, vec![VERSION, self.own, to]).unwrap_or_default();
        let tag = self.keyed.clone().chain_update(&datagram).finalize();
        datagram.extend_from_slice(&tag.into_bytes());
        datagram
    }

    /// Returns the sender and the message; `None` unless somebody with the key has made the datagram for this seat.
    pub fn open(&self, datagram: &[u8]) -> Option<(Seat, Message)> {
        let (signed, tag) = datagram.split_last_chunk::<TAG_LEN>()?;
        self.keyed.clone().chain_update(signed).verify_slice(tag).ok()?;
        let &[VERSION, from, to, ref body @ ..] = signed else { return None };
        let is_known = from == LEADER || usize::from(from) < self.members;
        if to != self.own || from == self.own || !is_known {
            return None;
        }
        let (message, rest) = postcard::take_from_bytes(body).ok()?;
        rest.is_empty().then_some((from, message))
    }
}
