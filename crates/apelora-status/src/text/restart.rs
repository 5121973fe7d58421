//! The text of a restart's latest result. It is stored in the restart's row and in its audit row.

use apelora_fencing::recovery::{Problem, RestartDetail};

use super::{Describe, ObstacleText as _, StayText as _};
use crate::time::format_duration;

/// The text is empty exactly if [`RestartDetail::is_empty`].
impl Describe for RestartDetail {
    fn describe(&self) -> String {
        match self {
            Self::None => String::new(),
            Self::Stored(text) => text.clone(),
            Self::Problem(problem) => problem.describe(),
            Self::NoTarget(reason, None) => reason.sentence().to_owned(),
            Self::NoTarget(reason, Some((member, problem))) => {
                format!(
                    "{} {member} refused it: {}.",
                    reason.sentence(),
                    problem.describe().trim_end_matches('.')
                )
            }
            Self::Runs(target, None) => format!("runs on {target}"),
            Self::Runs(target, Some((attempts, last))) => format!(
                "runs on {target}; starts that failed before: {attempts}, the last one with: {}",
                last.describe()
            ),
            Self::LeftStopped(member) => format!("is on {member}, left stopped, as configured"),
            Self::StartForbidden(member) => {
                format!("is left stopped on {member}, because its settings forbid an automatic start")
            }
            Self::TargetFailed(member) => {
                format!("{member}, where it was moved to, failed too; its restart goes on from there")
            }
            Self::MovedBack(member) => {
                format!("it was moved back to {member} manually; Apelora leaves it there")
            }
            Self::MovedByOperator(member) => {
                format!("it was moved to {member} manually; Apelora leaves it there")
            }
            Self::StartsWithoutEffect(starts) => {
                format!("it was started {starts} times, and did not run afterwards: check its own log")
            }
            Self::StartsFailed(time, problem) => {
                format!("its starts failed for {}: {}", format_duration(*time), problem.describe())
            }
            Self::VolumeLeftBehind(old) => format!(
                "it shares a volume with an instance that was not moved, so neither can start: once {old} is \
                 back, move it there and start what should run"
            ),
            Self::Deleted => "it was deleted".to_owned(),
            Self::ProofLost { member, target, missing_group } => {
                let outcome = match target {
                    None => "it was not moved and starts there by itself".to_owned(),
                    Some(target) => format!(
                        "it was, or may have been, moved to {target} and may still run on {member}: rule that out \
                         before you start it"
                    ),
                };
                let group = match missing_group {
                    None => String::new(),
                    Some(group) => format!("; see that its volatile.cluster.group is still {group}"),
                };
                format!("{member} is not fenced any more; {outcome}{group}")
            }
        }
    }
}

/// A clause, or a whole sentence if the restart waits for a target or for an earlier server.
impl Describe for Problem {
    fn describe(&self) -> String {
        match self {
            Self::Reported(text) => text.clone(),
            Self::Stays(reason) => reason.sentence().to_owned(),
            Self::NotMoved => {
                "the cluster says that it was moved, but its location did not change".to_owned()
            }
            Self::NotRunning => "the cluster says that it was started, but it does not run".to_owned(),
            Self::OldServerBlocked(member, obstacle) => {
                format!("It may still run on {member}: {}.", obstacle.clause(member))
            }
            Self::OldServerNotRebooted(member) => {
                format!("It may still run on {member}, which has shown no boot since it was moved away.")
            }
            Self::OldServerNotFenced(member) => {
                format!("It may still run on {member}, which is neither Online nor fenced.")
            }
            Self::RunsOnOldServer(member) => format!("it runs on {member}, which may be back"),
            Self::AwaitsPartner(partner) => {
                format!("it shares a volume with {partner}, which has not moved yet")
            }
            Self::EntryUnreadable => "its entry in the cluster's list cannot be read".to_owned(),
            Self::LastStateUnknown(error) => {
                format!("it is unknown whether it ran before the failure ({error})")
            }
            Self::StateUnknown(member) => format!("{member} does not say whether it runs"),
            Self::Violates(invariant) => invariant.describe(),
        }
    }
}

#[cfg(test)]
mod tests {
    use apelora_fencing::restart_plan::StayReason;

    use super::*;

    #[test]
    fn text_and_emptiness_survive_a_change_of_leader() {
        let reported = |text: &str| Problem::Reported(text.to_owned());
        let lost = |target: Option<&str>, group: Option<&str>| RestartDetail::ProofLost {
            member: "s1".into(),
            target: target.map(Into::into),
            missing_group: group.map(Into::into),
        };
        for (detail, text) in [
            (RestartDetail::None, ""),
            (RestartDetail::Problem(reported("")), ""),
            (RestartDetail::Problem(reported("no KVM")), "no KVM"),
            (
                RestartDetail::NoTarget(StayReason::Refused, Some(("s2".into(), reported("full.")))),
                "Every member that could take it has refused. s2 refused it: full.",
            ),
            (
                RestartDetail::Runs("s2".into(), Some((2, RestartDetail::Stored("old words".into()).into()))),
                "runs on s2; starts that failed before: 2, the last one with: old words",
            ),
            (lost(None, None), "s1 is not fenced any more; it was not moved and starts there by itself"),
            (
                lost(Some("s2"), Some("gpu")),
                "s1 is not fenced any more; it was, or may have been, moved to s2 and may still run on s1: rule that \
                 out before you start it; see that its volatile.cluster.group is still gpu",
            ),
        ] {
            let loaded = RestartDetail::from_stored(detail.describe());
            for it in [detail, loaded] {
                assert_eq!((it.describe().as_str(), it.is_empty()), (text, text.is_empty()), "{it:?}");
            }
        }
    }
}
