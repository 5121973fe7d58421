//! A member's condition as it is stored and shown: a state, a sentence, and whether a person is needed.

mod reason_text;

use std::time::Duration;

use serde::{Deserialize, Serialize};
use strum::{EnumString, IntoStaticStr, VariantArray};

pub use self::reason_text::{CHECK_SERVER, inspection_hint, persistent_reason_text, transient_reason_text};
use crate::time::format_duration;

/// The state of a member. The variants are ordered by urgency, most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[derive(EnumString, VariantArray, IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum MemberState {
    /// The member has been silent for too long and is not proven off. Its instances are down.
    NotProvenOff,
    /// The member is proven off. The restarts of its instances are finished, blocked or not needed.
    ProvenOff,
    /// The member is off, and its instances are being restarted elsewhere.
    RestartingElsewhere,
    /// The member is being switched off.
    BeingSwitchedOff,
    /// The member is silent, but not yet switched off.
    Silent,
    /// The member is silent, but may be booting.
    Booting,
    /// A power lock prevents the member from being switched off.
    Locked,
    /// The member is running, but if it failed, Apelora could not switch it off or restart its instances.
    Unprotected,
    /// The member's instances were moved away or stopped on purpose.
    Evacuated,
    /// The member's state is not known.
    Unknown,
    /// The cluster does not list the member.
    NotAMember,
    /// The member runs.
    Healthy,
}

impl MemberState {
    /// All states, most urgent first.
    pub const ALL: &[Self] = Self::VARIANTS;

    /// Returns the state's stable, machine-readable name.
    pub fn as_str(self) -> &'static str {
        self.into()
    }

    /// Parses the name of a member state. Returns `Unknown` if this version of Apelora does not know the
    /// name.
    pub fn from_name(name: &str) -> Self {
        name.parse().unwrap_or(Self::Unknown)
    }
}

impl Serialize for MemberState {
    fn serialize<S: serde::Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        s.serialize_str(self.as_str())
    }
}

impl<'de> Deserialize<'de> for MemberState {
    fn deserialize<D: serde::Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        Ok(Self::from_name(&std::borrow::Cow::<'de, str>::deserialize(d)?))
    }
}

/// A human-readable summary of a member's state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Condition {
    /// The member's state.
    pub state: MemberState,
    /// Whether the state lasts until a person acts.
    pub needs_person: bool,
    /// Whether the member will be switched off automatically soon.
    pub will_be_switched_off: bool,
    /// Whether the member is unreachable and within its boot time, even if it is locked or evacuated.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub may_be_booting: bool,
    /// The stable name of the reason: a reason code or an obstacle to the restarts.
    pub reason: Option<String>,
    /// Why the member cannot be fenced, as a clause without times or advice.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
    /// The full explanation in one sentence, without the member's name and the final period.
    pub sentence: String,
    /// The sentence without "not fenced", if it says that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unlabelled: Option<String>,
    /// The sentence without "not fenced", the command that confirms, and a person's power lock, whose reason is user text.
    pub brief: String,
}

impl Condition {
    /// Creates a condition that needs no person.
    pub fn new(state: MemberState, sentence: String) -> Self {
        let will_be_switched_off = state == MemberState::BeingSwitchedOff;
        let brief = sentence.clone();
        Self {
            state,
            needs_person: false,
            will_be_switched_off,
            may_be_booting: false,
            reason: None,
            cause: None,
            sentence,
            unlabelled: None,
            brief,
        }
    }

    /// Adds a clause that the brief form lacks, and so does everything after it.
    pub fn with_aside(self, clause: &str) -> Self {
        Self { sentence: format!("{}; {clause}", self.sentence), ..self }
    }

    /// Adds a clause.
    pub fn with_clause(self, clause: &str) -> Self {
        let is_whole = self.brief == self.sentence;
        let longer = self.with_aside(clause);
        Self { brief: if is_whole { longer.sentence.clone() } else { longer.brief }, ..longer }
    }

    /// Sets the stable name of the reason.
    pub fn with_reason(self, reason: &str) -> Self {
        Self { reason: Some(reason.to_owned()), ..self }
    }

    /// Sets why the member cannot be fenced.
    pub fn with_cause(self, cause: &str) -> Self {
        Self { cause: Some(cause.to_owned()), ..self }
    }

    /// Sets whether a person must act.
    pub fn with_needs_person(self, needs_person: bool) -> Self {
        Self { needs_person, ..self }
    }

    /// Describes a member whose state is out of date.
    ///
    /// `last` is the member's last known condition, and `age` is how old that condition is. Both are `None`
    /// if no worker has ever checked the member.
    pub fn outdated(last: Option<&Self>, age: Option<Duration>) -> Self {
        let Some(age) = age else {
            return Self::new(MemberState::Unknown, "unknown: no worker has checked it yet".to_owned());
        };
        let unknown = Self::new(
            MemberState::Unknown,
            format!("unknown: no worker has checked it for {}", format_duration(age)),
        );
        let Some(last) = last else { return unknown };
        let brief = format!("{}; before that: {}", unknown.sentence, last.brief);
        let unknown = unknown.with_aside(&format!("before that: {}", last.sentence));
        Self { brief, needs_person: last.needs_person, ..unknown }
    }

    /// Describes a member that a person has just confirmed to be off. No worker has processed the
    /// confirmation yet.
    pub fn just_confirmed(age: Duration) -> Self {
        let ago = format_duration(age);
        let sentence = format!(
            "fenced (confirmed manually) {ago} ago; no instance restarts before a worker has seen that"
        );
        Self::new(MemberState::ProvenOff, sentence)
    }

    /// Describes a silent member whose power lock is newer than the leader's latest pass.
    pub fn just_locked(needs_person: bool) -> Self {
        let sentence = "offline; it has just been locked, so Apelora does not power it off".to_owned();
        Self::new(MemberState::Locked, sentence)
            .with_reason(apelora_fencing::ReasonCode::PowerLocked.as_str())
            .with_needs_person(needs_person)
    }

    /// Describes a stored member that the cluster no longer lists.
    pub fn removed() -> Self {
        Self::new(MemberState::NotAMember, "not a member of the cluster any more".to_owned())
    }
}
