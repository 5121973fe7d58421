//! Turns messages into authenticated datagrams, and back.
//!
//! A datagram is the format's version, the sender's seat, the receiver's seat, the message in postcard's encoding, and
//! an HMAC-SHA-256 of the roster and all that. Nothing is parsed before the HMAC is verified. Bytes between the message
//! and the HMAC are ignored. The format never changes, because an armed member must not lose its peers to an upgrade.
//!
//! A report's [`OwnRecord`] travels in the [`Record`] of the sender's seat:
//!
//! * `promised_ms` is the agent's age, and `boot` is its closure: a number of 6 bits, then two times.
//! * If `bar` is 1, `boot_known_secs` is the time until the reboot. Otherwise it is the time for which it was connected.

use std::time::Duration;

use hmac::{Hmac, KeyInit as _, Mac as _};
use sha2::Sha256;

use crate::message::{OwnRecord, Record};
use crate::{BARRED_REBOOT, Closure, Message, Reboot, Roster, Seat, Valve};

/// The seat of the leader and of commands.
pub const LEADER: Seat = Seat::MAX;
/// The largest datagram. It fits into the smallest packet that IPv6 allows.
pub const MAX_DATAGRAM: usize = 1232;

const VERSION: u8 = 1;
const TAG_LEN: usize = 32;
/// The bits of each time of a closure, in seconds. They last for 17 years after a boot.
const TIME_BITS: u32 = 29;
const TIME_MAX: u64 = (1 << TIME_BITS) - 1;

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
        let mut message = message.clone();
        if let Message::Report(_, report) = &mut message
            && let Some(record) = report.peers.get_mut(usize::from(self.own))
        {
            *record = encode_own(report.own);
        }
        let mut datagram = vec![VERSION, self.own, to];
        // Writing to a vector cannot fail.
        datagram.extend(postcard::to_vec(&message).unwrap_or_default());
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
        let mut message = postcard::from_bytes(body).ok()?;
        if let Message::Report(_, report) = &mut message {
            report.own = decode_own(std::mem::take(report.peers.get_mut(usize::from(from))?), report.valve);
        }
        Some((from, message))
    }
}

/// The times of a closure are rounded outwards, and the time until the reboot up.
fn encode_own(own: OwnRecord) -> Record {
    let closure = own.closure.map_or(0, |Closure { number, from, until }| {
        let (from, until) = (from.as_secs().min(TIME_MAX), until.as_secs().min(TIME_MAX - 1) + 1);
        (number << (2 * TIME_BITS)) | (from << TIME_BITS) | until
    });
    let boot_known_secs = match own.reboot {
        Some(Reboot::Within(left)) => u32::try_from(left.as_millis().div_ceil(1_000)).ok(),
        Some(Reboot::Postponed) => None,
        None => own.connected_for.and_then(|time| u32::try_from(time.as_secs()).ok()),
    };
    let bar = own.reboot.is_some().into();
    Record { boot: closure, bar, promised_ms: own.age_ms, boot_known_secs, ..Record::default() }
}

/// The record may hold only the age. A barred agent then reboots at the usual time.
fn decode_own(record: Record, valve: Valve) -> OwnRecord {
    let (number, time) = (record.boot >> (2 * TIME_BITS), |bits: u64| Duration::from_secs(bits & TIME_MAX));
    let closure = Closure { number, from: time(record.boot >> TIME_BITS), until: time(record.boot) };
    let known = record.boot_known_secs.map(|secs| Duration::from_secs(secs.into()));
    let (connected_for, reboot) = match record.bar {
        0 => (known, (valve == Valve::Barred).then_some(Reboot::Within(BARRED_REBOOT))),
        _ => (None, Some(known.map_or(Reboot::Postponed, Reboot::Within))),
    };
    OwnRecord { age_ms: record.promised_ms, connected_for, closure: (number > 0).then_some(closure), reboot }
}
