//! Uses BMC readings to prove that a member is off.
//!
//! A [`PowerOffProof`] needs two consecutive Off readings. [`Reading::verify`] checks that they come from the
//! server named in the BMC map, and an [`OffStreak`] counts them. The BMC's answer to a power-off request is
//! never proof. Once committed, the proof is a database row, and
//! [`crate::stored_rows::MemberRow::is_proven_off`] checks on each use that it is still valid.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use strum::{EnumString, IntoStaticStr};

use crate::bmc_map::MapSha;
use crate::identity::{IdentityError, IdentityMatch, MappedIdentity, RawIdentity};
use crate::ids::{RecordId, Ticket};
use crate::limits::Limits;
use crate::reason::ReasonCode;
use crate::time::BootTime;

/// The power state that a BMC reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[derive(Serialize, Deserialize, EnumString, IntoStaticStr, strum::Display)]
pub enum PowerState {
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
    /// The BMC reported no power state, or one that Apelora does not know.
    Unknown,
}

impl PowerState {
    /// Parses a Redfish `PowerState`. The match is case-sensitive.
    pub fn from_redfish(name: Option<&str>) -> Self {
        name.and_then(|name| name.parse().ok()).unwrap_or(Self::Unknown)
    }

    /// The state's name, as stored in the evidence of a power-off.
    pub fn as_str(self) -> &'static str {
        self.into()
    }

    /// Whether a server in this power state could still be running.
    pub const fn is_running(self) -> bool {
        matches!(self, Self::On | Self::PoweringOn | Self::PoweringOff | Self::Paused)
    }
}

/// The id of a BMC session: the [`Ticket`] of the request to open it.
pub type SessionId = Ticket;

/// The result of one reading, before the server's identity is checked.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Reported {
    /// The reported identity.
    pub identity: RawIdentity,
    /// The power state.
    pub power: PowerState,
    /// Whether `power` is an Off that [the chassis does not confirm](crate::chassis).
    pub is_tentative: bool,
    /// Why the BMC would not switch the server off, as far as the session knows.
    pub obstacle: Option<ReasonCode>,
    /// Details such as status code, cipher suite or certificate digest.
    ///
    /// The text is limited in length, and never contains a secret or the BMC's complete response.
    pub detail: String,
}

/// A power state read from a BMC whose server identity matches the BMC map.
///
/// The identity was read first, in the same BMC session.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Reading {
    session: SessionId,
    power: PowerState,
    is_tentative: bool,
    began: BootTime,
    ended: BootTime,
    matched: IdentityMatch,
}

impl Reading {
    /// Creates a verified reading, provided that the reported identity matches the BMC map.
    ///
    /// `began` and `ended` are the times at which the reading started and ended.
    ///
    /// # Errors
    /// Fails if the identity in `reported` does not match `mapped`.
    pub fn verify(
        reported: &Reported,
        mapped: &MappedIdentity,
        session: SessionId,
        (began, ended): (BootTime, BootTime),
    ) -> Result<Self, IdentityError> {
        let matched = mapped.check(&reported.identity)?;
        let Reported { power, is_tentative, .. } = *reported;
        Ok(Self { session, power, is_tentative, began, ended: ended.max(began), matched })
    }

    /// The power state.
    pub const fn power(&self) -> PowerState {
        self.power
    }

    /// Whether the power state is an Off that the chassis does not confirm.
    pub const fn is_tentative(&self) -> bool {
        self.is_tentative
    }

    /// The BMC session of the reading. A power-off must be sent in the same session.
    pub const fn session(&self) -> SessionId {
        self.session
    }

    /// How the server's reported identity matched its BMC map entry.
    pub const fn matched(&self) -> &IdentityMatch {
        &self.matched
    }

    /// When the reading started.
    pub const fn began(&self) -> BootTime {
        self.began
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
    /// The BMC declined to carry out the power-off (HTTP 400 or 409, IPMI completion code D5).
    ///
    /// The subsequent readings determine the outcome.
    Declined,
    /// The BMC denied access (HTTP 401 or 403, IPMI D4) or answered with a redirect (3xx). It has not
    /// carried out the request.
    Rejected(ReasonCode),
    /// No answer arrived, but the request may have reached the BMC.
    Unanswered,
    /// Nothing was sent.
    NotSent(ReasonCode),
}

/// The report about one power-off request.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct SendReport {
    /// The earliest time at which the request's first byte could have been sent.
    pub began: BootTime,
    /// When the answer arrived, or when the worker stopped waiting for an answer.
    pub ended: BootTime,
    /// The outcome of the power-off request.
    pub answer: SendAnswer,
    /// How long the BMC asks to be left alone (`Retry-After`).
    pub retry_after: Option<Duration>,
    /// The BMC's status and message, limited in length and without secrets.
    pub detail: String,
}

impl SendReport {
    /// Whether the request may have reached the BMC.
    pub const fn may_have_been_sent(&self) -> bool {
        !matches!(self.answer, SendAnswer::NotSent(_))
    }
}

/// Whether this leader sent a power-off request before the two Off readings of a proof.
///
/// This determines the minimum time between the two readings.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum OffOrigin {
    /// This leader's power-off request ended at the given time. Readings that started earlier do not count
    /// towards a proof.
    Sent(BootTime),
    /// This leader sent no power-off request.
    ///
    /// Either it is only watching the BMC, or it is finishing a power-off that an earlier leader began.
    Watched,
}

impl OffOrigin {
    /// The minimum time between the two Off readings that a proof needs.
    ///
    /// It is measured from the end of the first reading to the start of the second.
    pub const fn gap(self, limits: &Limits) -> Duration {
        match self {
            Self::Sent(_) => limits.off_gap_sent,
            Self::Watched => limits.off_gap_watched,
        }
    }
}

/// Counts consecutive Off readings.
///
/// Any other reading in between restarts the count.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct OffStreak {
    origin: OffOrigin,
    first: Option<Reading>,
    /// When the first Off reading ended. Unlike `first`, it outlasts a failed reading.
    off_since: Option<BootTime>,
}

impl OffStreak {
    /// Starts counting consecutive Off readings from zero.
    pub const fn new(origin: OffOrigin) -> Self {
        Self { origin, first: None, off_since: None }
    }

    /// The first Off reading of the current streak.
    pub const fn first(&self) -> Option<&Reading> {
        self.first.as_ref()
    }

    /// The earliest time at which a second Off reading can start and count towards the proof.
    pub fn second_reading_from(&self, limits: &Limits) -> Option<BootTime> {
        self.first.as_ref().map(|f| f.ended + self.origin.gap(limits))
    }

    /// The time from which a tentative Off counts; `None` before the first Off.
    pub fn lag_end(&self, limits: &Limits) -> Option<BootTime> {
        self.off_since.map(|since| since + limits.off_lag)
    }

    /// Resets the count of consecutive Off readings. Call this when a reading fails or reports the wrong
    /// server identity.
    pub fn interrupt(&mut self) {
        self.first = None;
    }

    /// Adds a reading. Returns a proof once there are two Off readings far enough apart.
    ///
    /// If one of the two is tentative, the BMC must also have read Off for `Limits::off_lag`.
    pub fn observe(&mut self, reading: &Reading, limits: &Limits) -> Option<PowerOffProof> {
        if reading.power != PowerState::Off {
            (self.first, self.off_since) = (None, None);
            return None;
        }
        if let OffOrigin::Sent(at) = self.origin
            && reading.began < at
        {
            return None;
        }
        let off_since = *self.off_since.get_or_insert(reading.ended);
        // The two readings of a watch are further apart than any lag.
        let may_lag = self.origin != OffOrigin::Watched && reading.began < off_since + limits.off_lag;
        match &self.first {
            Some(first) if may_lag && (first.is_tentative || reading.is_tentative) => {
                self.first = Some(reading.clone());
            }
            Some(first) if first.matched == reading.matched => {
                if reading.began >= first.ended + self.origin.gap(limits) {
                    return Some(PowerOffProof {
                        origin: self.origin,
                        first_off: if reading.is_tentative { off_since } else { first.ended },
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

/// Proof that a server is off: two consecutive Off readings of its BMC.
///
/// Each reading confirms the server's identity. A minimum time must pass between the two.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct PowerOffProof {
    origin: OffOrigin,
    first_off: BootTime,
    second_off: BootTime,
    matched: IdentityMatch,
}

impl PowerOffProof {
    /// Whether a power-off request came before the readings.
    pub const fn origin(&self) -> OffOrigin {
        self.origin
    }

    /// When the first and the second Off reading ended.
    pub const fn readings(&self) -> (BootTime, BootTime) {
        (self.first_off, self.second_off)
    }

    /// The identity of the server that is off.
    pub const fn matched(&self) -> &IdentityMatch {
        &self.matched
    }
}

/// A request for the permit to send a power-off.
///
/// Only the supervisor creates one. It contains the id of the power-off record, the version of the BMC map
/// and a deadline. After the deadline, the member list that justified the power-off is too old.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct PermitRequest {
    record: RecordId,
    map: Option<MapSha>,
    until: BootTime,
}

impl PermitRequest {
    /// Creates the request. `clippy.toml` keeps this to the supervisor.
    pub const fn new(record: RecordId, map: Option<MapSha>, until: BootTime) -> Self {
        Self { record, map, until }
    }

    /// The record that needs the permit.
    pub const fn record(&self) -> RecordId {
        self.record
    }

    /// The current version of the BMC map. The power-off record must be based on the same version.
    pub const fn map(&self) -> Option<MapSha> {
        self.map
    }

    /// When the permit expires.
    pub const fn until(&self) -> BootTime {
        self.until
    }

    /// Converts this request into a permit. The store calls this method after it has committed the permit.
    pub const fn committed(self) -> SendPermit {
        SendPermit { record: self.record, map: self.map, until: self.until }
    }
}

/// The right to send the power-off request for one power-off record.
///
/// The type is not `Clone`, so that a permit cannot be duplicated. The worker keeps the permit with the BMC
/// session, lends it to the BMC adapter and drops it when the record is closed.
#[derive(Debug, PartialEq, Eq)]
pub struct SendPermit {
    record: RecordId,
    map: Option<MapSha>,
    until: BootTime,
}

impl SendPermit {
    /// The record that the permit is for.
    pub const fn record(&self) -> RecordId {
        self.record
    }

    /// The version of the BMC map that the permit is valid for. The BMC's address must come from this
    /// version, so a permit without one, such as that of a bar, is valid for no BMC.
    pub const fn map(&self) -> Option<MapSha> {
        self.map
    }

    /// When the permit expires.
    pub const fn until(&self) -> BootTime {
        self.until
    }

    /// Whether the permit is still valid at `now`. Call this immediately before sending the request's first
    /// byte.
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

    fn reading(power: PowerState, began: u64, ended: u64) -> Reading {
        let mapped = MappedIdentity::LabName("apelora-a".into());
        let reported = Reported {
            identity: RawIdentity::LabName("apelora-a".into()),
            power,
            is_tentative: false,
            obstacle: None,
            detail: String::new(),
        };
        Reading::verify(&reported, &mapped, Ticket(1), (at(began), at(ended))).unwrap()
    }

    #[test]
    fn another_server_is_no_reading() {
        let mapped = MappedIdentity::LabName("apelora-a".into());
        let reported = Reported {
            identity: RawIdentity::LabName("apelora-b".into()),
            power: PowerState::Off,
            is_tentative: false,
            obstacle: None,
            detail: String::new(),
        };
        assert!(Reading::verify(&reported, &mapped, Ticket(1), (at(0), at(1))).is_err());
    }

    #[test]
    fn gap_is_measured_from_end_to_begin() {
        for (origin, gap) in [(OffOrigin::Sent(at(0)), 1_000), (OffOrigin::Watched, 60_000)] {
            let mut streak = OffStreak::new(origin);
            assert_eq!(streak.observe(&reading(PowerState::Off, 0, 500), &L), None);
            assert_eq!(streak.second_reading_from(&L), Some(at(500 + gap)));
            assert_eq!(
                streak.observe(&reading(PowerState::Off, 499 + gap, 900 + gap), &L),
                None,
                "{origin:?}"
            );
            assert!(
                streak.observe(&reading(PowerState::Off, 500 + gap, 900 + gap), &L).is_some(),
                "{origin:?}"
            );
        }
    }

    #[test]
    fn anything_between_starts_again() {
        for other in [
            PowerState::On,
            PowerState::PoweringOff,
            PowerState::PoweringOn,
            PowerState::Paused,
            PowerState::Unknown,
        ] {
            let mut streak = OffStreak::new(OffOrigin::Sent(at(0)));
            streak.observe(&reading(PowerState::Off, 0, 0), &L);
            streak.observe(&reading(other, 500, 500), &L);
            assert_eq!(streak.observe(&reading(PowerState::Off, 1_500, 1_500), &L), None, "{other:?}");
            assert!(streak.observe(&reading(PowerState::Off, 2_500, 2_500), &L).is_some(), "{other:?}");
        }
        let mut streak = OffStreak::new(OffOrigin::Watched);
        streak.observe(&reading(PowerState::Off, 0, 0), &L);
        streak.interrupt();
        assert_eq!(streak.observe(&reading(PowerState::Off, 70_000, 70_000), &L), None);
    }

    #[test]
    fn a_reading_from_before_the_send_does_not_count() {
        let mut streak = OffStreak::new(OffOrigin::Sent(at(1_000)));
        assert_eq!(streak.observe(&reading(PowerState::Off, 999, 1_200), &L), None);
        assert_eq!(streak.first(), None);
    }

    #[test]
    fn redfish_words_are_exact() {
        for name in [None, Some("off"), Some("OFF"), Some("Off "), Some("")] {
            assert_eq!(PowerState::from_redfish(name), PowerState::Unknown, "{name:?}");
        }
        assert_eq!(PowerState::from_redfish(Some("Off")), PowerState::Off);
    }

    #[test]
    fn a_permit_ends() {
        #[expect(clippy::disallowed_methods, reason = "what it becomes is what is tested")]
        let permit = PermitRequest::new(RecordId(uuid::Uuid::nil()), None, at(10)).committed();
        assert!(permit.allows(at(9)) && !permit.allows(at(10)));
    }
}
