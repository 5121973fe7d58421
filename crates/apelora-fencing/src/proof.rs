//! Uses BMC readings to prove that a member is off.
//!
//! A [`PowerOffProof`] needs two consecutive Off readings. [`Reading::verify`] checks that they come from the
//! mapped server, and an [`OffStreak`] counts them. The BMC's answer to a power-off request never counts
//! (PROOF-READBACK in tests/data/fencing/README.md). Once committed, the proof is a database row, and
//! [`crate::record::MemberRow::is_fenced`] checks on each use that it is still valid.

use std::time::Duration;

use crate::identity::{IdentityError, MappedIdentity, Matched, RawIdentity};
use crate::limits::Limits;
use crate::map::MapSha;
use crate::name::{RecordId, Ticket};
use crate::reason::ReasonCode;
use crate::time::BootTime;

/// The power state that a BMC reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize)]
pub enum PowerWord {
    /// On.
    On,
    /// Off. Only this state can prove a member off.
    Off,
    /// Switching on.
    PoweringOn,
    /// Switching off, but still running.
    PoweringOff,
    /// Paused, but still running.
    Paused,
    /// Missing, null or an unknown state.
    Unknown,
}

impl PowerWord {
    /// Parses a Redfish `PowerState`. The match is case-sensitive.
    pub fn from_redfish(word: Option<&str>) -> Self {
        match word {
            Some("On") => Self::On,
            Some("Off") => Self::Off,
            Some("PoweringOn") => Self::PoweringOn,
            Some("PoweringOff") => Self::PoweringOff,
            Some("Paused") => Self::Paused,
            _ => Self::Unknown,
        }
    }

    /// The state's name in evidence.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::On => "On",
            Self::Off => "Off",
            Self::PoweringOn => "PoweringOn",
            Self::PoweringOff => "PoweringOff",
            Self::Paused => "Paused",
            Self::Unknown => "Unknown",
        }
    }

    /// Whether the system runs or may run.
    pub const fn is_running(self) -> bool {
        matches!(self, Self::On | Self::PoweringOn | Self::PoweringOff | Self::Paused)
    }
}

/// Identifies a BMC session by the ticket that opened it.
pub type SessionId = Ticket;

/// The result of one reading, before the server's identity is checked.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Reported {
    /// The reported identity.
    pub identity: RawIdentity,
    /// The power state.
    pub power: PowerWord,
    /// Details such as status code, cipher suite or certificate digest.
    ///
    /// Limited in length; never a secret or a whole answer.
    pub detail: String,
}

/// A power state that was read from the mapped server.
///
/// The identity was read first, in the same BMC session.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Reading {
    session: SessionId,
    power: PowerWord,
    began: BootTime,
    ended: BootTime,
    matched: Matched,
}

impl Reading {
    /// Accepts a report only if it comes from the mapped server.
    ///
    /// `began` and `ended` are the times on the boot-time clock before and after the reading.
    ///
    /// # Errors
    /// Says how the reported identity differs from the mapped one.
    pub fn verify(
        reported: &Reported,
        mapped: &MappedIdentity,
        session: SessionId,
        (began, ended): (BootTime, BootTime),
    ) -> Result<Self, IdentityError> {
        let matched = mapped.check(&reported.identity)?;
        Ok(Self { session, power: reported.power, began, ended: ended.max(began), matched })
    }

    /// The power state.
    pub const fn power(&self) -> PowerWord {
        self.power
    }

    /// The BMC session of the reading. A power-off must be sent in the same session.
    pub const fn session(&self) -> SessionId {
        self.session
    }

    /// How the identity matched.
    pub const fn matched(&self) -> &Matched {
        &self.matched
    }

    /// When the reading ended.
    pub const fn ended(&self) -> BootTime {
        self.ended
    }
}

/// The result of one power-off request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SendAnswer {
    /// The BMC accepted the request. This does not prove that the server is off.
    Accepted,
    /// The BMC refused the request itself (HTTP 400 or 409, IPMI completion code D5).
    ///
    /// The subsequent readings determine the outcome.
    Declined,
    /// The BMC refused the user (HTTP 401 or 403, IPMI D4) or redirected (3xx). Nothing more is sent.
    Rejected(ReasonCode),
    /// No answer arrived, but the request may have been sent.
    Unanswered,
    /// Nothing was sent.
    NotSent(ReasonCode),
}

/// The report about one power-off request.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct SendReport {
    /// When the first byte may have been sent.
    pub began: BootTime,
    /// When the answer arrived, or waiting for it ended.
    pub ended: BootTime,
    /// The result.
    pub answer: SendAnswer,
    /// The BMC's status and message, limited in length and without secrets.
    pub detail: String,
}

impl SendReport {
    /// Whether the request may have reached the BMC.
    pub const fn may_have_been_sent(&self) -> bool {
        !matches!(self.answer, SendAnswer::NotSent(_))
    }
}

/// Whether a power-off request came before two Off readings.
///
/// This determines the minimum time between the two readings.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Ground {
    /// A request ended at this time. Readings that started earlier do not count.
    Sent(BootTime),
    /// This leader sent no request.
    ///
    /// Either the BMC is only being watched, or this leader is finishing an earlier leader's record.
    Watched,
}

impl Ground {
    /// The minimum time from the end of the first Off reading to the start of the second.
    pub const fn gap(self, limits: &Limits) -> Duration {
        match self {
            Self::Sent(_) => limits.off_gap_sent,
            Self::Watched => limits.off_gap_watched,
        }
    }
}

/// Counts consecutive Off readings.
///
/// Any other reading in between restarts the count (PROOF-STABLE in tests/data/fencing/README.md).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct OffStreak {
    ground: Ground,
    first: Option<Reading>,
}

impl OffStreak {
    /// Creates a streak without a reading.
    pub const fn new(ground: Ground) -> Self {
        Self { ground, first: None }
    }

    /// The first Off reading that still counts.
    pub const fn first(&self) -> Option<&Reading> {
        self.first.as_ref()
    }

    /// The earliest start of the second reading.
    pub fn second_from(&self, limits: &Limits) -> Option<BootTime> {
        self.first.as_ref().map(|f| f.ended + self.ground.gap(limits))
    }

    /// Restarts the count after a failed reading, or a reading of another server.
    pub fn interrupt(&mut self) {
        self.first = None;
    }

    /// Adds a reading. Returns the proof if this reading completes it.
    pub fn see(&mut self, reading: &Reading, limits: &Limits) -> Option<PowerOffProof> {
        if reading.power != PowerWord::Off {
            self.first = None;
            return None;
        }
        if let Ground::Sent(at) = self.ground
            && reading.began < at
        {
            return None;
        }
        match &self.first {
            Some(first) if first.matched == reading.matched => {
                if reading.began >= first.ended + self.ground.gap(limits) {
                    return Some(PowerOffProof {
                        ground: self.ground,
                        first_off: first.ended,
                        second_off: reading.ended,
                        matched: reading.matched.clone(),
                    });
                }
            }
            // A different byte order means that the firmware changed between the readings, so start counting
            // again.
            _ => self.first = Some(reading.clone()),
        }
        None
    }
}

/// Two verified Off readings, far enough apart, with no other reading in between.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct PowerOffProof {
    ground: Ground,
    first_off: BootTime,
    second_off: BootTime,
    matched: Matched,
}

impl PowerOffProof {
    /// Whether a power-off request came before the readings.
    pub const fn ground(&self) -> Ground {
        self.ground
    }

    /// When the first and the second Off reading ended.
    pub const fn readings(&self) -> (BootTime, BootTime) {
        (self.first_off, self.second_off)
    }

    /// The identity of the server that is off.
    pub const fn matched(&self) -> &Matched {
        &self.matched
    }
}

/// A request for the permit to send a power-off.
///
/// Only the supervisor creates one. It contains the record, the map version and a deadline. After the
/// deadline, the member list that justified the power-off is too old.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct PermitRequest {
    record: RecordId,
    map: MapSha,
    until: BootTime,
}

impl PermitRequest {
    pub(crate) const fn new(record: RecordId, map: MapSha, until: BootTime) -> Self {
        Self { record, map, until }
    }

    /// The record that needs the permit.
    pub const fn record(&self) -> RecordId {
        self.record
    }

    /// The current version of the BMC map. The record must be based on the same version.
    pub const fn map(&self) -> MapSha {
        self.map
    }

    /// When the permit expires.
    pub const fn until(&self) -> BootTime {
        self.until
    }

    /// Turns the request into the permit. The store calls it after the permit's commit succeeded.
    pub const fn committed(self) -> SendPermit {
        SendPermit { record: self.record, map: self.map, until: self.until }
    }
}

/// The right to send one power-off for one record.
///
/// It is not `Clone`. The worker keeps it with the BMC session, lends it to the adapter and drops it when the
/// record ends.
#[derive(Debug, PartialEq, Eq)]
pub struct SendPermit {
    record: RecordId,
    map: MapSha,
    until: BootTime,
}

impl SendPermit {
    /// The record that the permit is for.
    pub const fn record(&self) -> RecordId {
        self.record
    }

    /// The version of the map that the target must come from.
    pub const fn map(&self) -> MapSha {
        self.map
    }

    /// When the permit expires.
    pub const fn until(&self) -> BootTime {
        self.until
    }

    /// Whether a request may start now. Check it directly before sending the first byte.
    pub fn allows(&self, now: BootTime) -> bool {
        now < self.until
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const L: Limits = Limits::PRODUCTION;

    fn at(ms: u64) -> BootTime {
        BootTime::new(Duration::from_millis(ms))
    }

    fn reading(power: PowerWord, began: u64, ended: u64) -> Reading {
        let mapped = MappedIdentity::LabName("apelora-a".into());
        let reported =
            Reported { identity: RawIdentity::LabName("apelora-a".into()), power, detail: String::new() };
        Reading::verify(&reported, &mapped, Ticket(1), (at(began), at(ended))).unwrap()
    }

    #[test]
    fn another_server_is_no_reading() {
        let mapped = MappedIdentity::LabName("apelora-a".into());
        let reported = Reported {
            identity: RawIdentity::LabName("apelora-b".into()),
            power: PowerWord::Off,
            detail: String::new(),
        };
        assert!(Reading::verify(&reported, &mapped, Ticket(1), (at(0), at(1))).is_err());
    }

    #[test]
    fn gap_is_measured_from_end_to_begin() {
        for (ground, gap) in [(Ground::Sent(at(0)), 1_000), (Ground::Watched, 60_000)] {
            let mut streak = OffStreak::new(ground);
            assert_eq!(streak.see(&reading(PowerWord::Off, 0, 500), &L), None);
            assert_eq!(streak.second_from(&L), Some(at(500 + gap)));
            assert_eq!(streak.see(&reading(PowerWord::Off, 499 + gap, 900 + gap), &L), None, "{ground:?}");
            assert!(streak.see(&reading(PowerWord::Off, 500 + gap, 900 + gap), &L).is_some(), "{ground:?}");
        }
    }

    #[test]
    fn anything_between_starts_again() {
        for other in [
            PowerWord::On,
            PowerWord::PoweringOff,
            PowerWord::PoweringOn,
            PowerWord::Paused,
            PowerWord::Unknown,
        ] {
            let mut streak = OffStreak::new(Ground::Sent(at(0)));
            streak.see(&reading(PowerWord::Off, 0, 0), &L);
            streak.see(&reading(other, 500, 500), &L);
            assert_eq!(streak.see(&reading(PowerWord::Off, 1_500, 1_500), &L), None, "{other:?}");
            assert!(streak.see(&reading(PowerWord::Off, 2_500, 2_500), &L).is_some(), "{other:?}");
        }
        let mut streak = OffStreak::new(Ground::Watched);
        streak.see(&reading(PowerWord::Off, 0, 0), &L);
        streak.interrupt();
        assert_eq!(streak.see(&reading(PowerWord::Off, 70_000, 70_000), &L), None);
    }

    #[test]
    fn a_reading_from_before_the_send_does_not_count() {
        let mut streak = OffStreak::new(Ground::Sent(at(1_000)));
        assert_eq!(streak.see(&reading(PowerWord::Off, 999, 1_200), &L), None);
        assert_eq!(streak.first(), None);
    }

    #[test]
    fn redfish_words_are_exact() {
        for word in [None, Some("off"), Some("OFF"), Some("Off "), Some("")] {
            assert_eq!(PowerWord::from_redfish(word), PowerWord::Unknown, "{word:?}");
        }
        assert_eq!(PowerWord::from_redfish(Some("Off")), PowerWord::Off);
    }

    #[test]
    fn a_permit_ends() {
        let request = PermitRequest::new(RecordId(uuid::Uuid::nil()), MapSha::from_bytes([0; 32]), at(10));
        #[expect(clippy::disallowed_methods, reason = "what it becomes is what is tested")]
        let permit = request.committed();
        assert!(permit.allows(at(9)) && !permit.allows(at(10)));
    }
}
