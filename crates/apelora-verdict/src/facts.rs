//! The input of the verdict.

use std::time::Duration;

use apelora_api::{LeaderState, NetworkLease};
use apelora_fencing::cluster_view::ListedStatus;
use apelora_fencing::stored_rows::DoubleRun;
use apelora_fencing::{MemberName, ProofKind, ReasonCode};
use apelora_status::Product;
use apelora_status::condition::{Cause, Condition, ServerState};
use apelora_status::document::{AwayInstances, MapStatus, MemberStatus};
use apelora_status::instance::{InstanceStatus, PlanKind};
use apelora_status::layout::Layout;
use apelora_status::outage::ClusterOutage;
use apelora_status::storage_lease::LockspaceProblem;
use apelora_status::upkeep::Upkeep;
use apelora_status::worker_report::WorkerReport;

/// Everything that the verdict depends on.
#[derive(Clone, Debug)]
pub struct Facts<'a> {
    /// Whether a leader watches the cluster.
    pub watch: LeaderView<'a>,
    /// Whether a worker holds the leader lease. It is unknown exactly if the database has no quorum.
    pub leader_state: LeaderState,
    /// Whether a time without a member list has just ended, so that the reports of hosts and workers may be missing or old.
    pub is_after_gap: bool,
    /// The outage of the whole cluster that has ended recently.
    pub recent_outage: Option<ClusterOutage>,
    /// The members, and the names that only the BMC map or the database has, sorted by name.
    pub servers: Vec<Server<'a>>,
    /// The workers that run, with the leader.
    pub workers: Vec<&'a WorkerReport>,
    /// The configuration that the hosts share, if they do.
    pub shared: Option<&'a apelora_sharing::Shared>,
    /// Describes each target for messages that keeps failing.
    pub failing_targets: Vec<String>,
    /// Whether any target for messages exists.
    pub has_targets: bool,
    /// The backups and certificates of the server that gives the verdict.
    pub own_upkeep: Option<&'a Upkeep>,
    /// The Unix time, for the dates of backups and certificates.
    pub now: i64,
}

/// Whether a leader watches the cluster. The texts explain the problem and its remedy in whole sentences.
#[derive(Clone, Debug)]
pub enum LeaderView<'a> {
    /// The leader's latest pass is recent.
    Current(CurrentPass<'a>),
    /// The leader has only just stopped, and another worker is about to make its first pass.
    Changing(String),
    /// No worker has finished a pass lately.
    Stale(String),
    /// The leader's report cannot be read, or the database of this host has lost its majority.
    Unknown(String),
}

/// What the leader's latest pass says about the cluster as a whole.
#[derive(Clone, Debug)]
pub struct CurrentPass<'a> {
    /// The leader's report about itself; `None` if there is none yet, or it has given up the leader lease.
    pub worker: Option<&'a WorkerReport>,
    /// Why the member list could not be read, and for how long it has not been.
    pub problem: Option<(&'a str, Duration)>,
    /// The members that gave the member list and the second one.
    pub responders: [Option<&'a MemberName>; 2],
    /// Whether the leader cannot verify the cluster's certificate.
    pub refuses_certificate: bool,
    /// The leader's BMC map.
    pub map: &'a MapStatus,
    /// Where storage leases would not do what they are configured for.
    pub lease_problems: &'a [LockspaceProblem],
    /// Why the leader cannot use the roster of the network lease.
    pub roster_problem: Option<&'a str>,
    /// What the cluster's own settings put in the way of a restart.
    pub layout: &'a Layout,
    /// The program that runs the cluster.
    pub product: Product,
}

/// What is known about one member.
#[derive(Clone, Debug)]
pub struct Server<'a> {
    /// Its name.
    pub name: &'a MemberName,
    /// Its status in the cluster; `None` if the cluster does not list it.
    pub listed: Option<ListedStatus>,
    /// Its condition.
    pub condition: Condition,
    /// What the leader reports about it.
    pub status: Option<&'a MemberStatus>,
    /// Its network lease; `None` while that is off.
    pub network_lease: Option<NetworkLease>,
    /// Whether its valve is closed, and the leader has heard that so recently that the network may be repaired already.
    pub may_open_soon: bool,
    /// The kind of the proof that stands for it.
    pub proof: Option<ProofKind>,
    /// Whether it has a power lock, be it a person's or that of a clean shutdown.
    pub is_locked: bool,
    /// Whether it is away, and its incident counts that as unplanned. A later lock does not change this.
    pub has_failed: bool,
    /// The stored finding that it may still run instances that were taken from it.
    pub double_run: Option<&'a DoubleRun>,
    /// Whether a power lock is past its planned end.
    pub is_overdue: bool,
    /// The name or the UUID of its node; `None` if it is bound to no node.
    pub node: Option<&'a str>,
    /// Whether its node is out of service.
    pub is_in_maintenance: bool,
}

impl<'a> LeaderView<'a> {
    /// Returns the leader's pass, if it shows the members as they are now.
    pub(crate) const fn usable(&self) -> Option<&CurrentPass<'a>> {
        match self {
            Self::Current(leading @ CurrentPass { problem: None, .. }) => Some(leading),
            _ => None,
        }
    }
}

impl<'a> Facts<'a> {
    /// Returns a text that changes with every fact outside the leader's status document, and every ten seconds.
    pub fn fingerprint(&self) -> String {
        let servers = self.servers.iter().map(|server| Server { status: None, ..server.clone() }).collect();
        let shared = self.shared.map(crate::hosts::with_coarse_ages);
        format!("{:?}", Facts { servers, shared: shared.as_ref(), now: self.now / 10, ..self.clone() })
    }

    /// Returns the servers that belong to the cluster.
    pub(crate) fn members(&self) -> impl Iterator<Item = &Server<'a>> + Clone {
        self.servers.iter().filter(|server| server.state() != ServerState::NotAMember)
    }

    /// The program that runs the cluster. Without a leader, Incus is assumed.
    pub(crate) fn product(&self) -> Product {
        if let LeaderView::Current(leading) = &self.watch { leading.product } else { Product::Incus }
    }
}

impl<'a> Server<'a> {
    pub(crate) const fn state(&self) -> ServerState {
        self.condition.state()
    }

    /// Whether it is not powered off, because no instance would restart.
    pub(crate) fn is_left_on(&self) -> bool {
        matches!(self.condition.cause, Cause::Blocked(blocker) if blocker.reason == ReasonCode::NothingToRestart)
    }

    /// Whether the cluster lists the member as alive, and no power-off of it is under way.
    pub(crate) fn runs(&self) -> bool {
        self.listed.as_ref().is_some_and(ListedStatus::is_alive)
            && self.state() != ServerState::BeingFenced
            && !self.is_off()
    }

    /// Whether the member's services are up. An evacuated member counts while it answers.
    pub(crate) fn is_up(&self) -> bool {
        self.runs() || self.condition.is_drained()
    }

    /// Whether the member is proven off.
    pub(crate) const fn is_off(&self) -> bool {
        self.condition.fenced().is_some()
    }

    /// Whether it counts as off only because it sends nothing.
    pub(crate) fn is_cut_off(&self) -> bool {
        self.condition.fenced().is_some_and(|fenced| fenced.proof.is_cut_off())
    }

    /// Whether the leader's BMC map lacks it.
    pub(crate) fn lacks_bmc(&self) -> bool {
        self.status.is_some_and(|status| status.is_refused(ReasonCode::NotMapped))
    }

    /// Whether the member is off, and a restart cannot go on without a person.
    pub(crate) fn is_stalled(&self) -> bool {
        let movable = || self.instances().iter().filter(|instance| instance.plan != PlanKind::Stay);
        let is_blocked = !self.condition.is_failing_over() && self.condition.needs_person;
        self.is_off()
            && movable().any(|instance| instance.step.is_none() || instance.is_restarting())
            && (is_blocked || movable().any(|instance| instance.needs_person))
    }

    pub(crate) fn is_flapping(&self) -> bool {
        self.condition.is_flapping() && !self.is_off() && !self.is_locked
    }

    pub(crate) fn is_evacuated(&self) -> bool {
        matches!(self.listed, Some(ListedStatus::Moved(_)))
    }

    /// Whether the member failed first, was locked afterwards, and is not back.
    pub(crate) fn is_locked_after_failure(&self) -> bool {
        self.is_locked && self.has_failed && !self.runs() && !self.condition.is_drained()
    }

    /// Whether the member was locked before it went away, if it did, or is evacuated and answers.
    pub(crate) fn is_in_planned_work(&self) -> bool {
        (self.is_locked && !self.is_locked_after_failure()) || self.condition.is_drained()
    }

    /// The instances that its evacuation has stopped.
    pub(crate) fn stopped_by_evacuation(&self) -> &'a [String] {
        self.status.map_or(&[], |status| &status.stopped_by_evacuation)
    }

    /// The instances that have not returned to the member after a recovery.
    pub(crate) fn away(&self) -> Option<&'a AwayInstances> {
        self.status?.away.as_ref()
    }

    /// The instances that are on the member, and those that its recovery has moved away.
    pub(crate) fn instances(&self) -> &'a [InstanceStatus] {
        self.status.map_or(&[], |status| &status.instances)
    }
}
