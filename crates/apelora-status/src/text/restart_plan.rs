//! Text about instances and their restart plans.

use apelora_fencing::restart_plan::StayReason;

use crate::foreign_text::quotable;

/// The instance's name for people. It includes the project, unless that is `default`.
pub fn instance_label(project: &str, name: &str) -> String {
    match project {
        "default" => quotable(name),
        project => quotable(&format!("{project}/{name}")),
    }
}

/// Explains why an instance is not moved.
pub trait StayText {
    /// Explains the reason in one sentence, with what to do about it.
    fn sentence(self) -> &'static str;
}

impl StayText for StayReason {
    fn sentence(self) -> &'static str {
        match self {
            Self::LocalStorage => "A volume is on a local pool; it starts again when its server returns.",
            Self::LocalDevice => {
                "A device ties it to its server; if the other servers have the same, set its cluster.evacuate to \
                 migrate before a failure."
            }
            Self::Evacuate => {
                "Its cluster.evacuate setting keeps it on its server; set it to migrate to allow a move."
            }
            Self::Backups => "It has backups, which the cluster refuses to move; delete or export them.",
            Self::SharedVolume => {
                "It shares a volume with an instance that cannot move; it starts again when its server returns."
            }
            Self::Evacuated => {
                "It is stopped on an evacuated server, and stays there until that is restored."
            }
            Self::UnknownSettings => {
                "Its settings could not be read, so it is unknown whether it may run on another server; move and \
                 start it manually."
            }
            Self::NoTarget => "No other member is Online and out of maintenance.",
            Self::BypassesValve => {
                "The network lease cannot stop it, because it is not on Ceph or a device sends past the valve; it restarts \
                 only after a power-off or `apelora member confirm-off`."
            }
            Self::Architecture => "No other member has its architecture.",
            Self::Scheduling => {
                "No other member may take it; check its cluster group, its project's restricted.cluster.groups and \
                 the members' scheduler.instance."
            }
            Self::UnknownPlacementGroup => {
                "Its placement group cannot be read, so it is unknown where it may run; let the worker's certificate \
                 view placement groups, and after a failure move and start it manually."
            }
            Self::PlacementGroup => {
                "Its strict placement group allows no other member; add a member, or allow a fallback in advance with \
                 `lxc placement-group set GROUP rigor=permissive`."
            }
            Self::Refused => "Every member that could take it has refused.",
            Self::NoRoom => "No other member has enough free memory for it.",
        }
    }
}
