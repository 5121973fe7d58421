//! The status badge of a server: a short label, a colour and a shape.

use apelora_api::{Finding, Member, ServerState, Severity, Status};
use apelora_fencing::cluster_view::ListedStatus;
use maud::{Markup, html};

use crate::text::{capitalize, sentence};

/// The severity of a status, which determines its colour and shape.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub(crate) enum Tone {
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
    pub(crate) fn class(self) -> &'static str {
        self.into()
    }
}

impl From<Severity> for Tone {
    fn from(severity: Severity) -> Self {
        match severity {
            Severity::Good => Self::Fine,
            Severity::Neutral => Self::Off,
            Severity::Warning => Self::Wait,
            Severity::Critical => Self::Wrong,
        }
    }
}

/// Renders a label with the colour and shape for `tone`.
pub(crate) fn badge(tone: Tone, label: &str) -> Markup {
    html! { span.state.(tone.class()) { (label) } }
}

/// Returns the severity and label of a server's status badge.
pub(crate) fn tone_and_label(status: &Status, member: &Member) -> (Tone, String) {
    let state = member.condition.state;
    let tone = Tone::from(state.severity());
    let is_urgent = tone != Tone::Fine && status.findings_about(&member.name).any(Finding::is_urgent);
    (if is_urgent { Tone::Wrong } else { tone }, capitalize(state.label()))
}

/// Returns the sentence that explains the member's condition.
pub(crate) fn explanation(member: &Member) -> String {
    sentence(&member.condition.brief)
}

/// Whether the member's shutdown lock is its only power lock.
pub(crate) fn is_only_shutting_down(member: &Member) -> bool {
    member.is_shutting_down() && !member.has_work_lock()
}

/// Whether the cluster receives the member's heartbeats.
pub(crate) fn is_alive(member: &Member) -> bool {
    member.status.as_ref().is_some_and(ListedStatus::is_alive)
}

/// Whether a reading of the member's BMC still describes it. An older one may be from before its failure.
pub(crate) fn is_reading_current(member: &Member, age_secs: f64) -> bool {
    const FRESH_SECS: f64 = 15.0;
    is_alive(member) || (member.status.is_some() && age_secs <= FRESH_SECS)
}

/// Whether the member has failed, or may have. A server that is silent during planned work has not, but one
/// that was locked after its failure has.
pub(crate) fn has_failed(status: &Status, member: &Member) -> bool {
    let is_planned = || member.held && status.server(&member.name).is_some_and(|server| server.planned_work);
    match member.condition.state {
        ServerState::NotFenced | ServerState::Fenced | ServerState::BeingFenced | ServerState::Booting => {
            true
        }
        ServerState::Offline | ServerState::OfflineLocked | ServerState::Unreachable => !is_planned(),
        _ => false,
    }
}
