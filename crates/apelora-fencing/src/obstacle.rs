//! The reasons why a proof of fencing does not allow restarts now. The leader finds them, and stores some with a restart.

use serde::{Deserialize, Serialize};
use strum::IntoStaticStr;

use crate::MemberName;
use crate::cluster_view::{Healing, ListedStatus};

/// Why instances of a member may not be restarted elsewhere now.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum Obstacle {
    /// This worker does not lead, or has not finished a pass yet.
    NotLeading,
    /// The member is not proven off, or not any more.
    NotProven,
    /// The member list is too old or unreadable.
    Unreadable,
    /// The cluster does not list the member any more.
    NotListed,
    /// The member's status in the cluster does not show that it is dead.
    Listed(ListedStatus),
    /// The member may have been up again since it was proven off.
    ///
    /// No leader observed the member continuously, and its heartbeat times do not rule out that it was up.
    NotWatched,
    /// The cluster's own automatic healing is enabled, or is not known to be disabled.
    Healing(Healing),
    /// A BMC must be read again to confirm the proof: the member's, or that of another silent member.
    NotReadAgain,
    /// The member's BMC must be read again to confirm the proof, but the BMC map is invalid.
    InvalidMap,
    /// The named member fell silent right after the power-off, so the wrong server may have been switched
    /// off.
    FellSilent(MemberName),
    /// The given member is also silent, and the two members' BMCs may be swapped in the BMC map.
    MayBeSwapped(MemberName),
    /// The member's network lease has not ended yet.
    NetworkLease,
    /// The member was proven cut off, but no majority confirms that now.
    BarUnconfirmed,
    /// The member is only cut off, and a closed valve may not stop the instance.
    BypassesValve,
    /// The member still holds a storage lease.
    StorageLease,
    /// The member still answers requests sent directly to its address.
    Answers,
    /// The member answered a direct request after it was proven off, but has since stopped answering.
    WasAlive,
}

impl Obstacle {
    /// Returns a stable, machine-readable name for this obstacle.
    pub fn as_str(&self) -> &'static str {
        self.into()
    }
}
