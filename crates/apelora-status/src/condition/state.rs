//! The states of a server, with the label and the severity of each.

use serde::{Deserialize, Serialize};

/// The state of a server. The variants are ordered by urgency, most urgent first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ServerState {
    /// It is offline, and Apelora cannot fence it.
    NotFenced,
    /// A stored proof of fencing holds.
    Fenced,
    /// A power-off or a bar is in progress.
    BeingFenced,
    /// The cluster lists it as Offline, and fencing is not overdue yet.
    Offline,
    /// It is evacuated and does not answer. The cluster never lists such a server as Offline.
    Unreachable,
    /// It is offline, and within its boot time.
    Booting,
    /// It is offline, and has a power lock.
    OfflineLocked,
    /// Its network lease has ended, but the cluster does not list it as Offline. It is not fenced.
    Isolated,
    /// It is online, and has a power lock.
    Locked,
    /// It is evacuated, or an evacuation or a restore is in progress.
    Evacuated,
    /// Its state cannot be read.
    #[default]
    Unknown,
    /// The cluster does not list it.
    NotAMember,
    /// The cluster receives its heartbeats.
    Online,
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
            _ => Severity::Warning,
        }
    }

    /// Whether the server does not answer, and fencing has neither begun nor been ruled out.
    pub const fn is_silent(self) -> bool {
        matches!(self, Self::Offline | Self::Unreachable)
    }
}
