//! Notices tell operators about events in the worker. Each is logged as one sentence.

mod text;

use std::time::Duration;

use apelora_fencing::bmc_map::Provider;
use apelora_fencing::cluster_view::ListedStatus;
use apelora_fencing::invariant::Invariant;
use apelora_fencing::proof::{PowerState, SendAnswer};
use apelora_fencing::proof_kind::ProofKind;
use apelora_fencing::restart_plan::Health;
use apelora_fencing::write::{LockTakeover, RecordOutcome};
use apelora_fencing::{Epoch, MemberName, ReasonCode, RecordId};
use apelora_leader::event::StepDownCause;
use apelora_store::CreatedNode;
use tokio::sync::mpsc;
use tracing::{Level, debug, error, info, warn};

/// An event that an operator may want to follow. `Display` formats it as one sentence.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "a field without a comment is what its name says")]
pub enum Notice {
    /// This worker has become the leader.
    Elected {
        /// The new leader's epoch.
        epoch: Epoch,
        /// The member that this worker runs on, if any.
        own_host: Option<MemberName>,
    },
    /// This worker no longer leads.
    SteppedDown { reason: StepDownReason },
    /// A request was withheld, because it would violate this invariant.
    InvariantViolated(Invariant),
    /// The condition of a member has changed.
    ConditionChanged { member: MemberName, sentence: String, needs_person: bool },
    /// A member's status in the cluster has changed to something other than Offline. For Offline, see
    /// [`Self::GraceStarted`].
    StatusChanged {
        member: MemberName,
        /// The member's new status; absent if it is not listed any more.
        status: Option<ListedStatus>,
    },
    /// A member is Offline. The worker may switch it off after the grace period.
    GraceStarted { member: MemberName, grace_period: Duration },
    /// A member is not switched off although its grace period is over.
    PowerOffRefused {
        member: MemberName,
        reasons: Vec<ReasonCode>,
        /// The first reason for the refusal, as a sentence that includes the measured values.
        sentence: String,
    },
    /// The decision to switch a member off was stored.
    IntentStored {
        member: MemberName,
        /// The record of this power-off.
        record: RecordId,
    },
    /// This leader has taken over a power-off that an earlier leader left unfinished.
    PowerOffAdopted {
        member: MemberName,
        /// The id of the unfinished power-off's record.
        record: RecordId,
    },
    /// The permit for a power-off was stored.
    PermitStored { member: MemberName },
    /// An attempt to send the power-off request to a member's BMC has finished.
    PowerOffSent {
        member: MemberName,
        /// The BMC's answer, or why nothing was sent.
        answer: SendAnswer,
    },
    /// A BMC was read during a power-off.
    PowerRead { member: MemberName, power: PowerState },
    /// A BMC could not be reached or read, or its reading is unusable.
    BmcFailed {
        member: MemberName,
        provider: Provider,
        reason: ReasonCode,
        /// The error message, truncated and without secrets.
        detail: String,
    },
    /// A member's BMC reports a hardware problem, another one, or none any more.
    HealthChanged {
        member: MemberName,
        /// The new health; absent if the BMC has stopped reporting one.
        health: Option<Health>,
    },
    /// A member is proven off. Its instances may start elsewhere.
    Fenced {
        member: MemberName,
        /// The kind of the proof, if this worker knows it.
        kind: Option<ProofKind>,
    },
    /// A power-off ended.
    PowerOffEnded {
        member: MemberName,
        outcome: RecordOutcome,
        /// The reason for the outcome.
        reason: ReasonCode,
    },
    /// The decision to bar a member's boot was stored.
    BarIntentStored { member: MemberName, boot: u64, record: RecordId },
    /// This leader has taken over a bar that an earlier leader left unfinished.
    BarAdopted { member: MemberName, record: RecordId },
    /// The permit for a bar was stored, in place of a power-off or after another proof.
    BarPermitted { member: MemberName },
    /// A bar that took the place of a power-off has ended.
    BarEnded { member: MemberName, outcome: RecordOutcome, reason: ReasonCode },
    /// The roster of the network lease is unreadable or invalid.
    RosterUnusable { problem: String },
    /// That problem has ended.
    RosterUsable,
    /// No request could be sent to the agents of the network lease.
    AgentsUnreachable { problem: String },
    /// A member that was proven off is Online again.
    Returned { member: MemberName },
    /// A member no longer counts as proven off, because it may have run while no leader watched.
    ProofLapsed { member: MemberName },
    /// The leader withdrew the proof that a member is off.
    ///
    /// The member's BMC reads On, it has booted, or another member fell silent right after the power-off.
    ProofWithdrawn {
        member: MemberName,
        /// What contradicts the proof.
        reason: Option<ReasonCode>,
    },
    /// The BMC map is invalid, so none of it is used.
    MapInvalid {
        /// What is wrong with the BMC map. The message names the affected member and the JSON key.
        problem: String,
    },
    /// A valid BMC map was loaded.
    MapValid {
        /// Number of members in the map.
        members: usize,
    },
    /// A member's BMC has become distrusted.
    Distrusted { member: MemberName },
    /// The cluster cannot be read.
    ClusterUnreadable { problem: String },
    /// The cluster can be read again.
    ClusterReadable {
        /// Number of members that the cluster lists.
        members: usize,
    },
    /// The database cannot be read.
    StoreUnreadable { problem: String },
    /// The database can be read again.
    StoreReadable,
    /// The instances of the cluster cannot be listed, so the stored inventory goes stale.
    InstancesUnreadable { problem: String },
    /// The instances of the cluster can be listed again.
    InstancesReadable,
    /// The worker has determined which member it runs on.
    OwnHost { member: MemberName },
    /// The worker has created a node for a member.
    NodeCreated(CreatedNode),
    /// An instance was moved to another member.
    Moved { project: String, instance: String, target: MemberName },
    /// An instance of a fenced member was restarted.
    Started {
        project: String,
        instance: String,
        /// The member that runs the instance.
        target: MemberName,
    },
    /// An instance could not be moved or started.
    StartRefused {
        project: String,
        instance: String,
        /// The error message, with a remedy if one is known.
        problem: String,
    },
    /// Restarts that have begun cannot continue at the moment.
    RecoveryBlocked {
        member: MemberName,
        /// The number of instances that are waiting to be restarted.
        instances: usize,
        /// Why the restarts are waiting, worded to fit into the notice's sentence.
        reason: String,
    },
    /// sanlock was asked to free the locks of a member that is switched off.
    LockTakeover(LockTakeover),
    /// An instance of a fenced member is not restarted elsewhere.
    NotRestarted {
        project: String,
        instance: String,
        member: MemberName,
        /// A sentence that explains why the instance is not restarted.
        sentence: String,
    },
    /// The restart of an instance failed permanently.
    GaveUp {
        project: String,
        instance: String,
        member: MemberName,
        reason: String,
        /// Whether the instance may still run on its old member. Starting it elsewhere would then damage its
        /// data.
        may_run_twice: bool,
    },
    /// All restarts of a fenced member's instances have ended.
    Recovered {
        member: MemberName,
        /// Number of instances that run elsewhere.
        restarted: usize,
        /// Number of instances that were moved and are configured not to start.
        moved: usize,
        /// Number of instances that cannot run elsewhere.
        stayed: usize,
        /// Number of instances whose restart failed.
        gave_up: usize,
    },
    /// A member that has come back may still be running instances that were already restarted elsewhere.
    MayRunTwice {
        member: MemberName,
        /// The instances, as `project/name`.
        instances: Vec<String>,
        /// Why the instances are suspected of running twice.
        reason: String,
    },
}

/// Why a leadership ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StepDownReason {
    /// The fencing state machine decided to step down.
    StateMachine(StepDownCause),
    /// The worker was stopped.
    Stopped,
    /// The worker has learned which member it runs on, and must restart its state machine with that
    /// information.
    OwnHostDiscovered,
    /// A task panicked.
    TaskFailed,
}

impl StepDownReason {
    /// Whether the worker should release the leader lease because it may still hold it.
    pub(crate) const fn may_resign(self) -> bool {
        !matches!(self, Self::StateMachine(StepDownCause::Deposed))
    }
}

impl Notice {
    /// Returns a stable name for this kind of notice, for use in log filters.
    pub fn kind(&self) -> &'static str {
        self.kind_and_level().0
    }

    fn kind_and_level(&self) -> (&'static str, Level) {
        let warn_if = |is_bad| if is_bad { Level::WARN } else { Level::INFO };
        match self {
            Self::Elected { .. } => ("elected", Level::INFO),
            Self::SteppedDown { reason } => (
                "stepped_down",
                warn_if(!matches!(reason, StepDownReason::Stopped | StepDownReason::OwnHostDiscovered)),
            ),
            Self::InvariantViolated(_) => ("invariant_violated", Level::ERROR),
            Self::ConditionChanged { needs_person, .. } => ("state", warn_if(*needs_person)),
            Self::StatusChanged { status, .. } => {
                ("seen", warn_if(!status.as_ref().is_some_and(ListedStatus::is_alive)))
            }
            // These two are logged at debug level, because `ConditionChanged` reports the same facts.
            Self::GraceStarted { .. } => ("grace", Level::DEBUG),
            Self::PowerOffRefused { .. } => ("refused", Level::DEBUG),
            Self::IntentStored { .. } => ("intent", Level::WARN),
            Self::PowerOffAdopted { .. } => ("adopted", Level::INFO),
            Self::PermitStored { .. } => ("permitted", Level::INFO),
            Self::PowerOffSent { .. } => ("sent", Level::WARN),
            Self::PowerRead { .. } => ("power_read", Level::INFO),
            Self::BmcFailed { .. } => ("bmc_trouble", Level::WARN),
            Self::HealthChanged { health, .. } => ("health", warn_if(*health > Some(Health::Ok))),
            Self::Fenced { .. } => ("fenced", Level::WARN),
            Self::PowerOffEnded { outcome: RecordOutcome::Failed, .. } => ("ended", Level::ERROR),
            Self::PowerOffEnded { outcome, .. } => ("ended", warn_if(*outcome == RecordOutcome::Refused)),
            Self::BarIntentStored { .. } => ("bar_intent", Level::WARN),
            Self::BarAdopted { .. } => ("bar_adopted", Level::INFO),
            Self::BarPermitted { .. } => ("bar_permitted", Level::WARN),
            Self::BarEnded { outcome: RecordOutcome::Failed, .. } => ("bar_ended", Level::ERROR),
            Self::BarEnded { outcome, .. } => ("bar_ended", warn_if(*outcome == RecordOutcome::Refused)),
            Self::RosterUnusable { .. } => ("roster_unusable", Level::ERROR),
            Self::RosterUsable => ("roster_usable", Level::INFO),
            Self::AgentsUnreachable { .. } => ("agents_unreachable", Level::WARN),
            Self::Returned { .. } => ("returned", Level::INFO),
            Self::ProofLapsed { .. } => ("lapsed", Level::WARN),
            Self::ProofWithdrawn { .. } => ("withdrawn", Level::ERROR),
            Self::MapInvalid { .. } => ("map_invalid", Level::ERROR),
            Self::MapValid { .. } => ("map_valid", Level::INFO),
            Self::Distrusted { .. } => ("distrusted", Level::ERROR),
            Self::ClusterUnreadable { .. } => ("cluster_unreadable", Level::WARN),
            Self::ClusterReadable { .. } => ("cluster_readable", Level::INFO),
            Self::StoreUnreadable { .. } => ("store_unreadable", Level::WARN),
            Self::StoreReadable => ("store_readable", Level::INFO),
            Self::InstancesUnreadable { .. } => ("instances_unreadable", Level::WARN),
            Self::InstancesReadable => ("instances_readable", Level::INFO),
            Self::OwnHost { .. } => ("own_host", Level::INFO),
            Self::NodeCreated(node) => {
                ("node_created", warn_if(node.name.as_deref() != Some(node.member.as_str())))
            }
            Self::Moved { .. } => ("moved", Level::INFO),
            Self::Started { .. } => ("started", Level::INFO),
            Self::StartRefused { .. } => ("start_refused", Level::WARN),
            Self::RecoveryBlocked { .. } => ("recovery_waits", Level::WARN),
            Self::LockTakeover(takeover) => ("lock_takeover", warn_if(takeover.result != Some(Ok(())))),
            Self::NotRestarted { .. } => ("stays", Level::WARN),
            Self::GaveUp { may_run_twice: true, .. } => ("gave_up", Level::ERROR),
            Self::GaveUp { .. } => ("gave_up", Level::WARN),
            Self::Recovered { gave_up, .. } => ("recovered", warn_if(*gave_up > 0)),
            Self::MayRunTwice { .. } => ("may_run_twice", Level::ERROR),
        }
    }

    /// Returns the notice as one line of text. Escapes control characters, which Incus allows in project
    /// names.
    fn line(&self) -> String {
        let escape = |c: char| if c.is_control() { c.escape_default().to_string() } else { c.to_string() };
        self.to_string().chars().map(escape).collect()
    }
}

/// Logs notices, and forwards them to a listener if there is one.
#[derive(Clone, Debug, Default)]
pub(crate) struct NoticeSender {
    listener: Option<mpsc::UnboundedSender<Notice>>,
}

impl NoticeSender {
    pub(crate) const fn new(listener: Option<mpsc::UnboundedSender<Notice>>) -> Self {
        Self { listener }
    }

    pub(crate) fn send(&self, notice: Notice) {
        let (kind, level) = notice.kind_and_level();
        match level {
            Level::ERROR => error!(kind, "{}", notice.line()),
            Level::WARN => warn!(kind, "{}", notice.line()),
            Level::INFO => info!(kind, "{}", notice.line()),
            _ => debug!(kind, "{}", notice.line()),
        }
        if let Some(listener) = &self.listener {
            let _ = listener.send(notice);
        }
    }
}

#[cfg(test)]
mod tests;
