//! Formats each notice as a sentence.

use std::fmt;

use apelora_fencing::proof::SendAnswer;
use apelora_fencing::restart_plan::Health;
use apelora_fencing::write::RecordOutcome;
use apelora_fencing::{ReasonCode, RecordId};
use apelora_leader::event::StepDownCause;
use apelora_status::text::{Describe as _, ProofText, ReasonText as _};
use apelora_text::pluralize;

use super::{Notice, StepDownReason};

impl fmt::Display for StepDownReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::StateMachine(StepDownCause::LeaderLeaseExpired) => "its lease could not be renewed in time",
            Self::StateMachine(StepDownCause::Deposed) => "another worker leads",
            Self::StateMachine(StepDownCause::OwnHostOffline) => {
                "the cluster reports the host that it runs on as Offline; it does not lead until that host is Online again"
            }
            Self::StateMachine(StepDownCause::OtherCluster) => {
                "the database belongs to another cluster; give each cluster a database of its own"
            }
            Self::Stopped => "it was stopped",
            Self::TaskFailed => "one of its tasks failed; it rejoins the election, and the next leader finishes open power-offs",
            Self::OwnHostDiscovered => "it has learned which member it runs on; it rejoins the leader election",
        })
    }
}

impl fmt::Display for Notice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Elected { epoch, own_host } => {
                write!(f, "This worker leads (epoch {}); ", epoch.0)?;
                match own_host {
                    Some(host) => write!(f, "it runs on {host}, which it will not power off."),
                    None => f.write_str("it runs on no member of the cluster."),
                }
            }
            Self::SteppedDown { reason } => write!(f, "This worker no longer leads: {reason}."),
            Self::InvariantViolated(invariant) => write!(f, "Internal error: {}.", invariant.describe()),
            Self::ConditionChanged { member, sentence, .. } => write!(f, "{member}: {sentence}"),
            Self::StatusChanged { member, status: Some(status) } => {
                write!(f, "The cluster reports {member} as {}.", status.as_str())
            }
            Self::StatusChanged { member, status: None } => {
                write!(f, "The cluster no longer lists {member}.")
            }
            Self::GraceStarted { member, grace_period } => write!(
                f,
                "The cluster reports {member} as Offline; if it stays Offline for {} s, it may be powered off. After \
                 an outage of the whole cluster, it can get more time. A new leader may count time that has already \
                 passed.",
                grace_period.as_secs()
            ),
            Self::PowerOffRefused { member, reasons, sentence } => {
                write!(f, "{member} is not powered off: {sentence}")?;
                if reasons.len() > 1 {
                    let names: Vec<_> = reasons.iter().map(|r| r.as_str()).collect();
                    write!(f, " All reasons: {}.", names.join(", "))?;
                }
                Ok(())
            }
            Self::IntentStored { member, record: RecordId(record) } => {
                write!(
                    f,
                    "All guards allow it: the decision to power off {member} is stored (record {record})."
                )
            }
            Self::PowerOffAdopted { member, record: RecordId(record) } => write!(
                f,
                "Another leader began to power off {member}: its power is read, and nothing is sent (record {record})."
            ),
            Self::PermitStored { member } => write!(f, "The power-off of {member} is permitted."),
            Self::PowerOffSent { member, answer } => match answer {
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
            Self::BmcFailed { member, provider, reason, detail } => {
                write!(f, "{member}'s BMC ({}): {}", provider.as_str(), reason.sentence())?;
                if !detail.is_empty() {
                    write!(f, " ({detail})")?;
                }
                write!(f, " {}", reason.remedy())
            }
            Self::HealthChanged { member, health } => match health {
                None => write!(f, "{member}'s BMC no longer reports a health."),
                Some(Health::Ok) => write!(f, "{member}'s BMC reports the health OK again."),
                Some(health) => write!(
                    f,
                    "{member}'s BMC reports the health {}: check its event log. Restarts choose {member} last.",
                    health.redfish_name()
                ),
            },
            Self::Fenced { member, kind: Some(kind) } if !kind.rules().stops_everything => write!(
                f,
                "{member} is fenced by {}, and may still have power: the instances that the lease isolates may start on \
                 other servers.",
                ProofText::of(*kind).source
            ),
            Self::Fenced { member, kind } => {
                let source =
                    kind.map(|kind| format!(" by {}", ProofText::of(kind).source)).unwrap_or_default();
                write!(f, "{member} is fenced{source}: its instances may start on other servers.")
            }
            Self::PowerOffEnded { member, outcome: RecordOutcome::Success, reason } => {
                write!(f, "The power-off of {member} succeeded. {}", reason.sentence())
            }
            Self::PowerOffEnded { member, outcome, reason } => write!(
                f,
                "The power-off of {member} ended: {}. {} {}",
                outcome.as_str(),
                reason.sentence(),
                reason.remedy()
            ),
            Self::BarIntentStored { member, boot, record: RecordId(record) } => write!(
                f,
                "No BMC can power off {member}, and all guards allow a bar: the decision to bar its boot {boot} is \
                 stored (record {record})."
            ),
            Self::BarAdopted { member, record: RecordId(record) } => write!(
                f,
                "Another leader began to bar {member}: the agents' reports show what became of it (record {record})."
            ),
            Self::BarPermitted { member } => {
                write!(
                    f,
                    "The bar of {member} is permitted: its peers are told not to renew its network lease."
                )
            }
            Self::BarEnded { member, outcome: RecordOutcome::Success, reason } => {
                write!(f, "The bar of {member} succeeded. {}", reason.sentence())
            }
            Self::BarEnded { member, outcome, reason } => {
                write!(
                    f,
                    "The bar of {member} ended: {}. {} {}",
                    outcome.as_str(),
                    reason.sentence(),
                    reason.remedy()
                )
            }
            Self::RosterUnusable { problem } => {
                f.write_str(&apelora_status::text::unusable_roster_text(problem))
            }
            Self::RosterUsable => f.write_str("The problem with the roster of the network lease has ended."),
            Self::AgentsUnreachable { problem } => write!(
                f,
                "The agents of the network lease cannot be asked, so it proves nothing: {problem}. See that this worker may send UDP to the members."
            ),
            Self::Returned { member } => write!(f, "{member} is back: it is no longer fenced."),
            Self::ProofLapsed { member } => write!(
                f,
                "{member} must be fenced again: no heartbeat shows whether it ran before this worker led. Its node stays out of service."
            ),
            Self::ProofWithdrawn { member, reason: Some(reason @ ReasonCode::AnotherFellSilent) } => write!(
                f,
                "DANGER: no instance of {member} is restarted. {} {}",
                reason.sentence(),
                reason.remedy()
            ),
            Self::ProofWithdrawn { member, reason: Some(ReasonCode::NewBoot) } => write!(
                f,
                "{member} has booted: its proof no longer counts, and instances that were not moved yet start there."
            ),
            Self::ProofWithdrawn { member, reason: Some(reason @ ReasonCode::OutlivedLease) } => {
                write!(f, "{member} is no longer fenced by its network lease. {}", reason.sentence())
            }
            Self::ProofWithdrawn { member, .. } => write!(
                f,
                "{member} was powered on again: it is no longer fenced, and instances that were not moved yet start there."
            ),
            Self::MapInvalid { problem } => {
                write!(f, "The BMC map is invalid, so nothing is powered off: {problem}.")
            }
            Self::MapValid { members } => {
                write!(f, "The BMC map is valid and names {}.", pluralize(*members, "member"))
            }
            Self::NodeCreated(node) => write!(f, "{node}"),
            Self::Distrusted { member } => write!(
                f,
                "{member}'s BMC contradicts the cluster: its entry in the BMC map is no longer trusted. Check cables, address and UUID, then `apelora bmc trust {member} --reason TEXT`."
            ),
            Self::ClusterUnreadable { problem } => {
                write!(f, "The cluster's answer cannot be used, so nothing is decided: {problem}.")
            }
            Self::ClusterReadable { members } => {
                write!(f, "The cluster answers and lists {}.", pluralize(*members, "member"))
            }
            Self::StoreUnreadable { problem } => {
                write!(f, "The database cannot be read, so nothing is decided: {problem}.")
            }
            Self::StoreReadable => f.write_str("The database answers again."),
            Self::InstancesUnreadable { problem } => write!(
                f,
                "Some instances of the cluster cannot be listed: {problem}. An instance whose settings were never read is \
                 not restarted if its server fails."
            ),
            Self::InstancesReadable => f.write_str("The instances of the cluster can be listed again."),
            Self::OwnHost { member } => write!(f, "This worker runs on {member}."),
            Self::Moved { project, instance, target } => {
                write!(f, "Instance {instance} (project {project}) was moved to {target}.")
            }
            Self::Started { project, instance, target } => {
                write!(f, "Instance {instance} (project {project}) runs again on {target}.")
            }
            Self::StartRefused { project, instance, problem } => {
                write!(f, "Instance {instance} (project {project}) does not run: {problem}.")
            }
            Self::RecoveryBlocked { member, instances, reason } => {
                write!(f, "The restart of {} of {member} waits: {reason}.", pluralize(*instances, "instance"))
            }
            Self::LockTakeover(takeover) => f.write_str(&takeover.describe()),
            Self::NotRestarted { project, instance, member, sentence } => {
                write!(f, "Instance {instance} (project {project}) of {member} is not restarted: {sentence}")
            }
            Self::GaveUp { project, instance, reason, may_run_twice, .. } => {
                if *may_run_twice {
                    f.write_str("DANGER: ")?;
                }
                write!(f, "The restart of instance {instance} (project {project}) was given up: {reason}.")
            }
            Self::Recovered { member, restarted, moved, stayed, gave_up } => {
                let restarted = pluralize(*restarted, "instance");
                write!(f, "The failover of {member} is complete: {restarted} restarted on other servers")?;
                let others = [(moved, "moved and not started"), (stayed, "stay"), (gave_up, "given up")];
                for (count, label) in others.into_iter().filter(|(count, _)| **count > 0) {
                    write!(f, ", {count} {label}")?;
                }
                f.write_str(".")
            }
            Self::MayRunTwice { member, instances, reason } => write!(
                f,
                "DANGER: {member} is back, and {reason}: it may still run instances that were started on other \
                 servers, which destroys their data. Check it now, and stop its copies of these instances: {}.",
                instances.join(", ")
            ),
        }
    }
}
