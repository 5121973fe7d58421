//! The status badge of a server: a short label, a colour and a shape.

use apelora_api::Member;
use apelora_fencing::ReasonCode;
use apelora_fencing::cluster_view::ListedStatus;
use apelora_fencing::condition::MemberState;
use apelora_fencing::stored_rows::ProofKind;
use maud::{Markup, html};

/// The severity of a status, which determines its colour and shape.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Tone {
    /// Something is wrong, or a person is needed.
    Wrong,
    /// An operation is in progress or pending.
    Wait,
    /// A server is off.
    Off,
    /// All is well.
    Fine,
}

impl Tone {
    /// The class in the style sheet.
    pub(crate) const fn class(self) -> &'static str {
        match self {
            Self::Wrong => "wrong",
            Self::Wait => "wait",
            Self::Off => "off",
            Self::Fine => "fine",
        }
    }
}

/// Renders a label with the colour and shape for `tone`.
pub(crate) fn badge(tone: Tone, label: &str) -> Markup {
    html! { span.state.(tone.class()) { (label) } }
}

/// Returns the severity and label of a server's status badge.
pub(crate) fn tone_and_label(member: &Member) -> (Tone, &'static str) {
    let condition = &member.condition;
    let off = if was_switched_off(member) { "Switched off" } else { "Proven off" };
    let (tone, label) = match condition.state {
        MemberState::NotProvenOff => (Tone::Wrong, "Not proven off"),
        MemberState::ProvenOff | MemberState::RestartingElsewhere => (Tone::Off, off),
        MemberState::BeingSwitchedOff => (Tone::Wait, "Being switched off"),
        MemberState::Silent if still_runs(member) => (Tone::Wrong, "Offline, still runs"),
        MemberState::Silent if is_in_evacuation(member) => (Tone::Wait, "Silent, evacuated"),
        MemberState::Silent if condition.will_be_switched_off => (Tone::Wait, "Silent"),
        MemberState::Silent => (Tone::Wrong, "Silent"),
        MemberState::Booting => (Tone::Wait, "Booting"),
        MemberState::Locked if is_only_shutting_down(member) => (Tone::Wait, "Shutting down"),
        MemberState::Locked if is_alive(member) => (Tone::Wait, "In work"),
        MemberState::Locked => (Tone::Wait, "Silent, in work"),
        MemberState::Unprotected => (Tone::Wait, "Unprotected"),
        MemberState::Evacuated => (Tone::Wait, "Evacuated"),
        MemberState::Unknown => (Tone::Wait, "Not known"),
        MemberState::NotAMember => (Tone::Off, "Removed"),
        MemberState::Healthy => (Tone::Fine, "Running"),
    };
    (if is_urgent(member) { Tone::Wrong } else { tone }, label)
}

/// Whether the member has an outage that only an operator can end.
pub(crate) fn is_urgent(member: &Member) -> bool {
    // An unprotected server needs attention too, but it still runs.
    member.condition.needs_person && member.condition.state != MemberState::Unprotected
}

/// Whether the member was last proven off by a power-off, rather than by a person's confirmation or a dead
/// storage lease.
pub(crate) fn was_switched_off(member: &Member) -> bool {
    // A BMC's readings alone give the same kind of proof. Apelora never switches these members off.
    let is_spared = is_in_evacuation(member) || member.is_shutting_down();
    !is_spared && member.proof.as_ref().is_some_and(|proof| proof.kind == ProofKind::PowerOff)
}

/// Whether the cluster lists the member as Evacuated, Evacuating or Restoring.
pub(crate) const fn is_in_evacuation(member: &Member) -> bool {
    matches!(member.status, Some(ListedStatus::Moved(_)))
}

/// Whether the member is Offline, but is left on because it shows signs of life.
pub(crate) fn still_runs(member: &Member) -> bool {
    member.condition.reason.as_deref() == Some(ReasonCode::StillRuns.as_str())
}

/// Whether the member's shutdown lock is its only power lock.
pub(crate) fn is_only_shutting_down(member: &Member) -> bool {
    member.is_shutting_down() && !member.has_work_lock()
}

/// Whether the cluster receives the member's heartbeats.
pub(crate) fn is_alive(member: &Member) -> bool {
    member.status.as_ref().is_some_and(ListedStatus::is_alive)
}

/// Whether the member has failed, or may have.
pub(crate) fn has_failed(member: &Member) -> bool {
    match member.condition.state {
        MemberState::NotProvenOff
        | MemberState::ProvenOff
        | MemberState::RestartingElsewhere
        | MemberState::BeingSwitchedOff
        | MemberState::Silent
        | MemberState::Booting => true,
        MemberState::Locked => member.status.is_some() && !is_alive(member) && !is_only_shutting_down(member),
        MemberState::Unprotected
        | MemberState::Evacuated
        | MemberState::Unknown
        | MemberState::NotAMember
        | MemberState::Healthy => false,
    }
}
