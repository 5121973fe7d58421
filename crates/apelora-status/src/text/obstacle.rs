//! Explains why restarts wait, and whether action is required.

use apelora_fencing::MemberName;
use apelora_fencing::cluster_view::{Healing, ListedStatus};
use apelora_fencing::obstacle::Obstacle;

use super::Describe;
use crate::foreign_text::shell_quote;

/// The obstacle and its remedy.
impl Describe for Obstacle {
    fn describe(&self) -> String {
        match self {
            Self::NotLeading => String::from("this worker has not checked it yet"),
            Self::NotProven => String::from("it is not fenced, or no longer fenced"),
            Self::Unreadable => String::from("the member list cannot be read"),
            Self::NotListed => String::from(
                "the cluster does not list it any more, so its return would go unnoticed; make sure that it cannot \
                 come back, then manually start the moved instances that are stopped",
            ),
            Self::Listed(status) if status.is_alive() => {
                format!("the cluster reports it as {}", status.as_str())
            }
            Self::Listed(status) => format!(
                "the cluster reports it as {}, which does not show whether it is running",
                status.as_str().escape_debug()
            ),
            Self::NotWatched => String::from(
                "no worker has monitored it since it was fenced, and the cluster does not show whether it ran \
                 meanwhile; make sure that it is off, then confirm that once more",
            ),
            Self::Healing(Healing::On) => String::from(
                "the cluster's own healing is enabled; disable it with `incus config set cluster.healing_threshold=0` \
                 (LXD: `lxc`)",
            ),
            Self::Healing(_) => String::from(
                "the cluster's healing setting cannot be read; let the worker's certificate read the server's configuration. \
                 Only if it must stay restricted and healing is off, set APELORA_INCUS_HEALING_OFF=1",
            ),
            Self::NotReadAgain => String::from("its proof is being checked once more"),
            Self::InvalidMap => {
                String::from("its BMC must be read once more, but the BMC map is invalid; correct the map")
            }
            Self::FellSilent(other) => format!(
                "{other} became unreachable when it was powered off: its BMC may control {other}. Check both servers"
            ),
            Self::MayBeSwapped(other) => format!(
                "{other} did not answer either and neither has a verified hardware UUID, so the BMC that reads Off \
                 may belong to {other}. Check both servers"
            ),
            Self::NetworkLease => String::from("its network lease has not ended yet"),
            Self::BarUnconfirmed => String::from(
                "too few members confirm that it is isolated; `apelora network-lease show` says which agents answer",
            ),
            Self::BypassesValve => String::from(
                "it is only isolated from the network, which may not stop this instance; power it off",
            ),
            Self::StorageLease => String::from("its storage lease is not released yet"),
            Self::Answers => String::from(
                "it answers at its own address: it may be back, so nothing is moved or started; if it should not be \
                 running, power it off",
            ),
            Self::WasAlive => String::from(
                "it was seen alive after it was fenced and may run its instances; make sure that it is off",
            ),
        }
    }
}

/// Explains an [`Obstacle`].
pub trait ObstacleText {
    /// Explains what the restarts wait for, and what a person can do.
    fn clause(&self, member: &MemberName) -> String;

    /// Whether the obstacle lasts until a person acts.
    fn needs_person(&self) -> bool;
}

impl ObstacleText for Obstacle {
    fn clause(&self, member: &MemberName) -> String {
        let confirmation_helps = match self {
            Self::Listed(status) => !status.is_alive(),
            Self::NotWatched
            | Self::MayBeSwapped(_)
            | Self::WasAlive
            | Self::BarUnconfirmed
            | Self::BypassesValve => true,
            _ => false,
        };
        if confirmation_helps {
            format!("{}. If it is off: `apelora member confirm-off {}`", self.describe(), shell_quote(member))
        } else {
            self.describe()
        }
    }

    fn needs_person(&self) -> bool {
        match self {
            Self::Unreadable
            | Self::NotListed
            | Self::NotWatched
            | Self::Healing(_)
            | Self::InvalidMap
            | Self::FellSilent(_)
            | Self::MayBeSwapped(_)
            | Self::Answers
            | Self::BypassesValve
            | Self::WasAlive => true,
            Self::Listed(status) => {
                !matches!(status, ListedStatus::Online | ListedStatus::Blocked | ListedStatus::Offline)
            }
            Self::NotLeading
            | Self::NotProven
            | Self::NotReadAgain
            | Self::NetworkLease
            | Self::BarUnconfirmed
            | Self::StorageLease => false,
        }
    }
}
