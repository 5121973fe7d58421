//! Formats each notice as a sentence.

use std::fmt;

use apelora_fencing::event::StepDownCause;
use apelora_fencing::proof::SendAnswer;
use apelora_fencing::record::ProofKind;
use apelora_fencing::write::RecordOutcome;
use apelora_fencing::{ReasonCode, RecordId};

use super::{Notice, StepDownReason};

impl fmt::Display for StepDownReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::StateMachine(StepDownCause::LeaseExpired) => "its lease could not be renewed in time",
            Self::StateMachine(StepDownCause::Deposed) => "another worker leads",
            Self::StateMachine(StepDownCause::OwnHostOffline) => {
                "the cluster reports the host that it runs on as Offline; it does not lead until that host is Online again"
            }
            Self::StateMachine(StepDownCause::OtherCluster) => {
                "the database belongs to another cluster; give each cluster a database of its own"
            }
            Self::Stopped => "it was stopped",
            Self::TaskFailed => "one of its tasks failed; it rejoins the election, and the next leader finishes open power-offs",
            Self::OwnHostLearnt => "it has learned which member it runs on; it rejoins the leader election",
        })
    }
}

impl fmt::Display for Notice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Elected { epoch, own_host } => {
                write!(f, "This worker leads (epoch {}); ", epoch.0)?;
                match own_host {
                    Some(host) => write!(f, "it runs on {host}, which it will not switch off."),
                    None => f.write_str("it runs on no member of the cluster."),
                }
            }
            Self::SteppedDown { why } => write!(f, "This worker no longer leads: {why}."),
            Self::State { member, condition } => write!(f, "{member}: {}.", condition.sentence),
            Self::Seen { member, status: Some(status) } => {
                write!(f, "The cluster reports {member} as {}.", status.as_str())
            }
            Self::Seen { member, status: None } => write!(f, "The cluster no longer lists {member}."),
            Self::Grace { member, needed } => write!(
                f,
                "The cluster reports {member} as Offline; if it stays Offline for {} s, it may be switched off.",
                needed.as_secs()
            ),
            Self::Refused { member, reasons, sentence } => {
                write!(f, "{member} is not switched off: {sentence}")?;
                if reasons.len() > 1 {
                    let words: Vec<_> = reasons.iter().map(|r| r.as_str()).collect();
                    write!(f, " All reasons: {}.", words.join(", "))?;
                }
                Ok(())
            }
            Self::Intent { member, record: RecordId(record) } => {
                write!(
                    f,
                    "All guards allow it: the decision to switch {member} off is stored (record {record})."
                )
            }
            Self::Adopted { member, record: RecordId(record) } => write!(
                f,
                "Another leader began to switch {member} off: its power is read, and nothing is sent (record {record})."
            ),
            Self::Permitted { member } => write!(f, "The power-off of {member} is permitted."),
            Self::Sent { member, answer } => match answer {
                SendAnswer::Accepted => {
                    write!(f, "{member}'s BMC accepted the power-off; its power is read now.")
                }
                SendAnswer::Declined => {
                    write!(f, "{member}'s BMC declined the power-off; its power is read now.")
                }
                SendAnswer::Unanswered => {
                    write!(f, "{member}'s BMC did not answer the power-off; its power is read now.")
                }
                SendAnswer::Rejected(reason) => {
                    write!(f, "{member}'s BMC rejected the power-off. {}", reason.sentence())
                }
                SendAnswer::NotSent(reason) => {
                    write!(f, "No power-off was sent to {member}. {}", reason.sentence())
                }
            },
            Self::PowerRead { member, power } => write!(f, "{member}'s BMC reads {}.", power.as_str()),
            Self::BmcTrouble { member, provider, reason, detail } => {
                write!(f, "{member}'s BMC ({}): {}", provider.as_str(), reason.sentence())?;
                if !detail.is_empty() {
                    write!(f, " ({detail})")?;
                }
                write!(f, " {}", reason.remedy())
            }
            Self::Fenced { member, kind } => {
                let by = match kind {
                    Some(ProofKind::PowerOff) => " by its power",
                    Some(ProofKind::LeaseDead) => " by its storage lease",
                    Some(ProofKind::Person) => " by a person's confirmation",
                    None => "",
                };
                write!(f, "{member} is proven off{by}: its instances may start elsewhere.")
            }
            Self::Ended { member, outcome: RecordOutcome::Success, reason } => {
                write!(f, "The power-off of {member} succeeded. {}", reason.sentence())
            }
            Self::Ended { member, outcome, reason } => write!(
                f,
                "The power-off of {member} ended: {}. {} {}",
                outcome.as_str(),
                reason.sentence(),
                reason.remedy()
            ),
            Self::Returned { member } => write!(f, "{member} is back: it no longer counts as proven off."),
            Self::Withdrawn { member, reason: Some(reason @ ReasonCode::AnotherFellSilent) } => write!(
                f,
                "DANGER: no instance of {member} is restarted. {} {}",
                reason.sentence(),
                reason.remedy()
            ),
            Self::Withdrawn { member, .. } => write!(
                f,
                "{member} was switched on again: it no longer counts as proven off, and instances that were not moved yet start there."
            ),
            Self::MapInvalid { problem } => {
                write!(f, "The BMC map is invalid, so nothing is switched off: {problem}.")
            }
            Self::MapValid { members } => {
                write!(f, "The BMC map is valid and names {}.", counted(*members, "member"))
            }
            Self::Distrusted { member } => write!(
                f,
                "{member}'s BMC contradicts the cluster: its entry in the BMC map is no longer trusted. Check cables, address and UUID, then `apelora bmc trust {member} --reason TEXT`."
            ),
            Self::ClusterUnreadable { problem } => {
                write!(f, "The cluster's answer cannot be used, so nothing is decided: {problem}.")
            }
            Self::ClusterReadable { members } => {
                write!(f, "The cluster answers and lists {}.", counted(*members, "member"))
            }
            Self::StoreUnreadable { problem } => {
                write!(f, "The database cannot be read, so nothing is decided: {problem}.")
            }
            Self::StoreReadable => f.write_str("The database answers again."),
            Self::InstancesUnreadable { problem } => write!(
                f,
                "The instances of the cluster cannot be listed: {problem}. An instance that was created since then is not \
                 restarted if its server fails."
            ),
            Self::InstancesReadable => f.write_str("The instances of the cluster can be listed again."),
            Self::OwnHost { member } => write!(f, "This worker runs on {member}."),
            Self::Moved { project, instance, to } => {
                write!(f, "Instance {instance} (project {project}) was moved to {to}.")
            }
            Self::Started { project, instance, on } => {
                write!(f, "Instance {instance} (project {project}) runs again on {on}.")
            }
            Self::StartRefused { project, instance, problem } => {
                write!(f, "Instance {instance} (project {project}) does not run: {problem}.")
            }
            Self::RecoveryWaits { member, instances, why } => {
                write!(f, "The restart of {} of {member} waits: {why}.", counted(*instances, "instance"))
            }
            Self::Stays { project, instance, member, sentence } => {
                write!(f, "Instance {instance} (project {project}) of {member} is not restarted: {sentence}")
            }
            Self::GaveUp { project, instance, why, doubtful, .. } => {
                if *doubtful {
                    f.write_str("DANGER: ")?;
                }
                write!(f, "The restart of instance {instance} (project {project}) was given up: {why}.")
            }
            Self::Recovered { member, restarted, moved, stayed, gave_up } => {
                let restarted = counted(*restarted, "instance");
                write!(f, "The recovery of {member} is complete: {restarted} restarted elsewhere")?;
                let others = [(moved, "moved and not started"), (stayed, "stay"), (gave_up, "given up")];
                for (count, words) in others.into_iter().filter(|(count, _)| **count > 0) {
                    write!(f, ", {count} {words}")?;
                }
                f.write_str(".")
            }
            Self::MayRunTwice { member, instances, because } => write!(
                f,
                "DANGER: {member} is back, and {because}: it may still run instances that were started elsewhere, which destroys their data. Check it now, and stop its copies of these instances: {}.",
                instances.join(", ")
            ),
        }
    }
}

/// Formats a count with its noun: "1 member", "2 members".
fn counted(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}
