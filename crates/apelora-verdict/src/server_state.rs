//! Words a server's state and its cause. The text has no running times, so it changes only with the facts.

use apelora_api::ServerState;
use apelora_fencing::{ProofKind, ReasonCode};
use apelora_status::condition::MemberState;
use apelora_status::foreign_text::quotable;
use apelora_status::text::ProofText;

use crate::facts::{Facts, Server};
use crate::text::Names;

const LOST_LEASE: &str = "it has lost its network lease";

/// A state with its fencing method and its cause. Servers with equal descriptions share a sentence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Description {
    pub(crate) state: ServerState,
    method: Option<String>,
    cause: Option<String>,
}

impl Description {
    pub(crate) fn of(facts: &Facts<'_>, server: &Server<'_>) -> Self {
        let state = server.shown_state();
        Self { state, method: method(state, server), cause: cause(state, facts, server) }
    }

    /// Returns the sentence about `names`, such as "s3 is offline and not fenced: its BMC is unreachable."
    pub(crate) fn sentence(&self, names: &Names) -> String {
        let method = self.method.as_ref().map(|method| format!(" ({method})")).unwrap_or_default();
        let cause = match &self.cause {
            Some(cause) if cause.starts_with("it") => format!(": {}{cause}", names.pick("", "for each, ")),
            Some(cause) => format!(": {cause}"),
            None => String::new(),
        };
        format!("{names} {} {}{method}{cause}.", names.is(), self.state.label())
    }
}

/// Says that the network lease has isolated `names`.
pub(crate) fn describe_isolated(names: &Names) -> String {
    Description { state: ServerState::Isolated, method: None, cause: Some(LOST_LEASE.to_owned()) }
        .sentence(names)
}

impl Server<'_> {
    pub(crate) fn shown_state(&self) -> ServerState {
        ServerState::of(
            self.condition.state,
            self.listed.as_ref(),
            self.is_locked,
            self.network_lease.as_ref(),
        )
    }

    /// Whether it is not powered off, because no instance would restart.
    pub(crate) fn is_left_on(&self) -> bool {
        self.has_reason(ReasonCode::NothingToRestart)
    }

    /// Whether its BMC was sent a power-off in this failure.
    pub(crate) fn was_sent_power_off(&self) -> bool {
        self.status.and_then(|status| status.was_sent_power_off) == Some(true)
    }

    fn has_reason(&self, reason: ReasonCode) -> bool {
        self.condition.reason.as_deref() == Some(reason.as_str())
    }
}

fn method(state: ServerState, server: &Server<'_>) -> Option<String> {
    let kind = match state {
        ServerState::Fenced => server.proof?,
        ServerState::BeingFenced if server.is_barred() => ProofKind::CutOff,
        ServerState::BeingFenced => ProofKind::PowerOff,
        _ => return None,
    };
    let method = ProofText::method(kind, state == ServerState::BeingFenced || server.was_sent_power_off());
    Some(match &server.confirmed_by {
        Some(user) if kind.rules().is_persons_word => format!("{method} by {}", quotable(user)),
        _ => method.to_owned(),
    })
}

fn cause(state: ServerState, facts: &Facts<'_>, server: &Server<'_>) -> Option<String> {
    let condition = &server.condition;
    let cause = match state {
        ServerState::Fenced if server.is_cut_off() => power_after_bar(server),
        ServerState::Isolated => LOST_LEASE,
        ServerState::NotFenced | ServerState::Offline if server.is_left_on() => {
            "it is left powered on, because no instance would restart"
        }
        ServerState::NotFenced
            if server.was_sent_power_off() && server.has_reason(ReasonCode::Distrusted) =>
        {
            "it was sent a power-off, but another server became unreachable too"
        }
        ServerState::NotFenced if server.was_sent_power_off() => {
            "it was sent a power-off, but that is not confirmed"
        }
        ServerState::NotFenced => condition.cause.as_deref()?,
        ServerState::OfflineLocked | ServerState::Unreachable if condition.may_be_booting => {
            "it may be booting"
        }
        // The leader has not seen the end of its lock yet, or its readings may date from an outage.
        ServerState::Offline if condition.state == MemberState::Locked || facts.is_late(server) => {
            return None;
        }
        ServerState::Offline if server.has_reason(ReasonCode::StillRuns) => "it still shows signs of life",
        ServerState::Offline if condition.will_be_switched_off => countdown(server),
        ServerState::Offline => {
            return condition.cause.as_ref().map(|cause| format!("it cannot be fenced, because {cause}"));
        }
        _ => return None,
    };
    Some(cause.to_owned())
}

/// Says that a server which its network lease has fenced was not powered off, and when it reboots.
fn power_after_bar(server: &Server<'_>) -> &'static str {
    match &server.network_lease {
        Some(lease) if lease.reboots_within_secs.is_some() => "it still has power, and is about to reboot",
        Some(lease) if lease.is_reboot_postponed => "it still has power, and its reboot is postponed",
        _ if server.is_locked => "it may still have power",
        _ => "it may still have power, and reboots after it reaches the other servers",
    }
}

fn countdown(server: &Server<'_>) -> &'static str {
    let has_lease = server.network_lease.is_some();
    if server.lacks_bmc() || (has_lease && server.has_failed_check()) {
        "it will be fenced by its network lease unless it comes back"
    } else if has_lease {
        "it will be fenced by its BMC or its network lease unless it comes back"
    } else {
        "it will be fenced by its BMC unless it comes back"
    }
}
