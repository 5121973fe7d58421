//! The one wording of each server state, which the terminal, the pages and notifications share.

use apelora_fencing::cluster_view::ListedStatus;
use apelora_status::condition::MemberState;
use serde::{Deserialize, Serialize};

use crate::{NetworkLease, Valve};

/// The state of a server as operators see it. It combines a [`MemberState`] with the power lock and the network lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ServerState {
    /// The cluster receives its heartbeats.
    Online,
    /// It is online, and has a power lock.
    Locked,
    /// It is evacuated, or an evacuation or a restore is in progress.
    Evacuated,
    /// Its network lease has ended, but the cluster does not list it as Offline. It is not fenced.
    Isolated,
    /// It is evacuated and does not answer. The cluster never lists such a server as Offline.
    Unreachable,
    /// The cluster lists it as Offline, and fencing is not overdue yet.
    Offline,
    /// It is offline, and has a power lock.
    OfflineLocked,
    /// It is offline, and within its boot time.
    Booting,
    /// A power-off or a bar is in progress.
    BeingFenced,
    /// A stored proof of fencing holds.
    Fenced,
    /// It is offline, and Apelora cannot fence it.
    NotFenced,
    /// The cluster does not list it.
    NotAMember,
    /// Its state cannot be read.
    Unknown,
}

/// The severity of a state, which determines its colour.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Severity {
    /// All is well.
    Good,
    /// It is neither good nor bad.
    Neutral,
    /// Something is degraded, or in progress.
    Warning,
    /// Something has failed.
    Critical,
}

impl ServerState {
    /// Derives the state of a member. `listed` is its status in the cluster, if that is known.
    pub fn of(
        state: MemberState,
        listed: Option<&ListedStatus>,
        is_locked: bool,
        lease: Option<&NetworkLease>,
    ) -> Self {
        let valve = lease.and_then(|lease| lease.valve);
        let is_isolated = matches!(valve, Some(Valve::Closed | Valve::Barred));
        match state {
            MemberState::ProvenOff | MemberState::RestartingElsewhere => Self::Fenced,
            MemberState::BeingSwitchedOff => Self::BeingFenced,
            MemberState::NotProvenOff => Self::NotFenced,
            MemberState::Booting => Self::Booting,
            MemberState::NotAMember => Self::NotAMember,
            MemberState::Silent if matches!(listed, Some(ListedStatus::Moved(_))) => Self::Unreachable,
            MemberState::Silent | MemberState::Locked
                if listed == Some(&ListedStatus::Offline) && is_locked =>
            {
                Self::OfflineLocked
            }
            MemberState::Locked if listed == Some(&ListedStatus::Offline) => Self::Offline,
            MemberState::Silent => Self::Offline,
            _ if is_isolated => Self::Isolated,
            MemberState::Evacuated => Self::Evacuated,
            MemberState::Unknown => Self::Unknown,
            _ if is_locked => Self::Locked,
            MemberState::Healthy | MemberState::Unprotected | MemberState::Locked => Self::Online,
        }
    }

    /// The wording, which completes "s1 is …".
    pub const fn label(self) -> &'static str {
        match self {
            Self::Online => "online",
            Self::Locked => "online and locked",
            Self::Evacuated => "evacuated",
            Self::Isolated => "isolated",
            Self::Unreachable => "evacuated and unreachable",
            Self::Offline => "offline",
            Self::OfflineLocked => "offline and locked",
            Self::Booting => "possibly booting",
            Self::BeingFenced => "being fenced",
            Self::Fenced => "fenced",
            Self::NotFenced => "offline and not fenced",
            Self::NotAMember => "not a member",
            Self::Unknown => "in an unknown state",
        }
    }

    /// The severity of the state alone, whatever the findings about the server are.
    pub const fn severity(self) -> Severity {
        match self {
            Self::Online => Severity::Good,
            Self::Fenced | Self::NotAMember => Severity::Neutral,
            Self::NotFenced | Self::Isolated => Severity::Critical,
            Self::Locked
            | Self::Evacuated
            | Self::Unreachable
            | Self::Offline
            | Self::OfflineLocked
            | Self::Booting
            | Self::BeingFenced
            | Self::Unknown => Severity::Warning,
        }
    }
}

#[cfg(test)]
mod tests {
    use apelora_fencing::cluster_view::EvacuationStatus;

    use super::*;

    #[test]
    fn only_a_proof_makes_a_server_fenced() {
        let closed = NetworkLease { valve: Some(Valve::Closed), ..NetworkLease::default() };
        for state in MemberState::ALL {
            let shown = ServerState::of(*state, Some(&ListedStatus::Offline), false, Some(&closed));
            let has_proof = matches!(state, MemberState::ProvenOff | MemberState::RestartingElsewhere);
            assert_eq!(shown == ServerState::Fenced, has_proof, "{state:?}");
        }
        assert_eq!(ServerState::of(MemberState::Healthy, None, false, Some(&closed)), ServerState::Isolated);
    }

    #[test]
    fn locks_and_evacuations_show_in_the_state() {
        let evacuated = ListedStatus::Moved(EvacuationStatus::Evacuated);
        for (state, listed, is_locked, label) in [
            (MemberState::Healthy, &ListedStatus::Online, true, "online and locked"),
            (MemberState::Locked, &ListedStatus::Online, false, "online"),
            (MemberState::Silent, &ListedStatus::Offline, true, "offline and locked"),
            (MemberState::Locked, &ListedStatus::Offline, false, "offline"),
            (MemberState::Silent, &evacuated, true, "evacuated and unreachable"),
        ] {
            assert_eq!(ServerState::of(state, Some(listed), is_locked, None).label(), label);
        }
    }
}
