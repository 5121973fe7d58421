//! Text about the network lease.

use apelora_fencing::network_lease::{Unarmed, ValveGap};

/// Says what follows if the leader cannot use the roster because of `problem`.
pub fn unusable_roster_text(problem: &str) -> String {
    format!("The network lease proves nothing, and no member is armed or released anew: {problem}.")
}

/// Describes a [`ValveGap`].
pub trait ValveGapText {
    /// The gap, as a clause about the instance.
    fn clause(self) -> &'static str;
}

impl ValveGapText for ValveGap {
    fn clause(self) -> &'static str {
        match self {
            Self::Unread => "its devices have not been read yet",
            Self::Device => "one of its devices can send past the valve",
            Self::Storage => "one of its volumes is not on Ceph",
        }
    }
}

/// Explains why a member is not armed.
pub trait UnarmedText {
    /// The cause as a clause, with its remedy.
    fn clause(self) -> String;
    /// The cause as a clause.
    fn cause(self) -> &'static str;
    /// What a person can do, as a clause.
    fn remedy(self) -> Option<&'static str>;
}

impl UnarmedText for Unarmed {
    fn clause(self) -> String {
        self.remedy().map_or(self.cause().to_owned(), |remedy| format!("{}; {remedy}", self.cause()))
    }

    fn cause(self) -> &'static str {
        match self {
            Self::NotAsked => "the agents have not been asked yet",
            Self::NotInRoster => "it takes no part in the network lease",
            Self::Barred => "its boot is barred, so it sends nothing until it has rebooted",
            Self::OutlivedBar => "it runs without a valve, although the others have barred it",
            Self::AgentJustSilent => "its agent has just stopped answering",
            Self::AgentSilent => "its agent does not answer",
            Self::Closed => "it has no lease, so its instances are isolated",
            Self::RosterChanging => "the roster is being changed",
            Self::DryRun => "it is released, because Apelora is in a dry run",
            Self::PowerLocked => "it is released, because it must not be powered off",
            Self::PeersLocked => {
                "it is released, because too few members would be left without the locked ones"
            }
            Self::NothingToRestart => "it is released, because none of its instances would fail over",
            Self::Bypassed => {
                "it is released, because its instances are not on Ceph, or have devices that send past the valve"
            }
            Self::Hindered => "a condition on its host does not hold",
            Self::TooFewPeers => "too few other members answer its agent",
            Self::RosterOutdated => "the roster names a server that was removed or reinstalled",
            Self::Arming => "it is about to arm, which takes a minute after too few members have answered",
        }
    }

    fn remedy(self) -> Option<&'static str> {
        Some(match self {
            Self::NotInRoster | Self::RosterOutdated => "run `apelora network-lease enable` again",
            Self::OutlivedBar => "reboot it",
            Self::AgentSilent => "see `systemctl status apelora-lease` there, and open the agents' UDP port",
            Self::Closed => "look at the agents and at their UDP port",
            Self::RosterChanging => "if that was interrupted, run `apelora network-lease enable` again",
            Self::TooFewPeers => "if those servers run, look at their agents and at the agents' UDP port",
            _ => return None,
        })
    }
}
