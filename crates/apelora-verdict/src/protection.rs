//! Answers whether the cluster would survive the loss of each member, and says what to do if not.

mod remedies;

use std::collections::BTreeMap;

use apelora_api::{Unarmed, ValveGap};
use apelora_fencing::proof_kind::NetworkLeaseRule;
use apelora_fencing::restart_plan::StayReason;
use apelora_fencing::{MemberName, ProofKind, ReasonCode, Way};
use apelora_lease::roster::peers_for_proof;
use apelora_status::Product;
use apelora_status::condition::ServerState;
use apelora_status::forecast::Doubt;
use apelora_status::layout::Service;

pub(crate) use self::remedies::findings;
use crate::facts::{CurrentPass, Facts, Server};
use crate::instances::{Placed, Placements};
use crate::quorum::{self, Shortage};
use crate::succession::{self, LocatedWorker};
use crate::text::Names;
use crate::{layout, ways};

/// Why a member is not protected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// The member does not run, or is in planned work. Another finding says more.
    Away(&'static str),
    /// The leader has not reported about itself, or has given up the leader lease.
    LeaderChanges,
    /// A guard would refuse the power-off, or the BMC has failed its check.
    Refused(ReasonCode),
    /// The leader does not know enough.
    Doubt(Doubt),
    /// A worker runs with the flag `--dry-run`.
    DryRun,
    /// A worker is in a dry run that `apelora enable` would end.
    NotEnabled,
    /// No worker would be left.
    OnlyWorker,
    /// The workers that are left would have no database.
    Database,
    /// The named worker could lead next, and cannot use the member's BMC.
    SuccessorLacksBmc(String),
    /// The named worker could lead next, and lacks two member lists or a new connection.
    SuccessorLacksCluster(String),
    /// The named worker could lead next, and cannot verify the cluster's certificate.
    SuccessorLacksCertificate(String),
    /// The named instances would find no target.
    Stays(StayReason, Names),
    /// Its network lease is not armed. The clauses are the leader's.
    Unarmed { why: Unarmed, cause: String, remedy: Option<String>, has_bmc: bool },
    /// It is armed, but the latest pass would not have barred it, as just after a bar or a power-off.
    BarPaused,
    /// A closed valve may not stop the named instances. A gap that this version does not know is `None`.
    PastValve(Option<ValveGap>, Names),
    /// The named worker could lead next, and too few agents answer it.
    SuccessorLacksAgents(String),
    /// Only unmanaged NICs tie the named instances to it. Another finding has the remedy.
    UnmanagedNic(Names),
    /// None of its running instances would restart, and the named ones are not configured to stay.
    AllImmovable(Names),
    /// The named member, which is this one or has failed, holds a service that starts need.
    SoleService(Service, MemberName),
    /// The cluster's own database would lose quorum without it.
    IncusQuorum(Product, Shortage),
    /// OVN's northbound database would lose quorum without it, or has lost quorum already.
    OvnQuorum(Shortage),
    /// Apelora's database needs its Galera node, because another node is not synced yet.
    DatabaseJoining,
}

/// Whether and how a member is protected.
#[derive(Debug, Default)]
pub(crate) struct Protection {
    /// Why it is not protected, the most important first.
    pub(crate) causes: Vec<Cause>,
    /// The proofs that protect it, unless there are `causes`.
    pub(crate) proofs: Vec<ProofKind>,
    /// Why its BMC or its network lease would fail, although that is not why it is unprotected.
    pub(crate) spare: Vec<Cause>,
}

impl Protection {
    /// Whether a failure now would be recovered for `instance`, if its own plan moves it.
    pub(crate) fn covers(&self, instance: &Placed<'_>) -> bool {
        self.causes.iter().all(|cause| match cause {
            // What holds other instances does not keep this one from moving.
            Cause::Stays(..) | Cause::UnmanagedNic(_) | Cause::AllImmovable(_) => true,
            // Nor does an instance that only the BMC could help.
            _ => {
                let is_others = matches!(cause, Cause::PastValve(..)) || cause.is_about_bmc();
                is_others && self.is_barrable() && instance.status.valve_gap.is_none()
            }
        })
    }

    /// Whether one of its proofs is a bar.
    pub(crate) fn is_barrable(&self) -> bool {
        self.proofs.iter().any(|proof| proof.rules().network_lease == NetworkLeaseRule::IsBar)
    }
}

impl From<Cause> for Protection {
    fn from(cause: Cause) -> Self {
        Self { causes: vec![cause], ..Self::default() }
    }
}

/// The protection of each member.
pub(crate) type Causes<'a> = BTreeMap<&'a MemberName, Protection>;

pub(crate) fn causes<'a>(
    facts: &Facts<'a>,
    leading: &CurrentPass<'_>,
    placed: &Placements<'_>,
) -> Causes<'a> {
    let leader = leading.worker.map(|leader| LocatedWorker::new(leader, placed));
    let workers: Vec<_> = facts.workers.iter().map(|worker| LocatedWorker::new(worker, placed)).collect();
    // A member that the roster does not name has no agent that answers.
    let is_seated = |server: &&Server<'_>| {
        let lease = server.network_lease.as_ref();
        lease.is_some_and(|it| it.valve.is_some() || it.unarmed != Some(Unarmed::NotInRoster))
    };
    let witnesses = peers_for_proof(facts.members().filter(is_seated).count());
    let of_server = |server: &Server<'_>| match server.state() {
        _ if server.is_in_planned_work() => Cause::Away("it is in planned maintenance").into(),
        _ if server.is_cut_off() => Cause::Away("it is fenced (network lease)").into(),
        _ if server.is_off() => Cause::Away("it is fenced").into(),
        ServerState::Unknown => Cause::Away("its state is unknown").into(),
        ServerState::Booting => Cause::Away("it may be booting").into(),
        _ if !server.runs() && server.is_evacuated() => Cause::Away("it is unreachable").into(),
        _ if !server.runs() => Cause::Away("it is offline").into(),
        _ => {
            let mut protection = of_running_server(server, leader.as_ref(), &workers, placed, witnesses);
            protection.causes.extend(layout::causes(facts, leading.layout, server.name, placed));
            protection.causes.extend(quorum::causes(facts, leading.layout, server.name, &protection.causes));
            if succession::awaits_galera_node(facts, server.name, &workers) {
                protection.causes.push(Cause::DatabaseJoining);
            }
            protection
        }
    };
    facts.members().map(|server| (server.name, of_server(server))).collect()
}

/// `witnesses` is the number of agents that must confirm a bar.
fn of_running_server(
    server: &Server<'_>,
    leader: Option<&LocatedWorker<'_>>,
    workers: &[LocatedWorker<'_>],
    placed: &Placements<'_>,
    witnesses: usize,
) -> Protection {
    let Some(forecast) = server.status.and_then(|status| status.forecast.as_ref()) else {
        return Cause::Doubt(Doubt::NotListedYet).into();
    };
    let mut causes: Vec<_> = forecast.refusals.iter().copied().map(Cause::Refused).collect();
    let successor = |way| match leader {
        Some(leader) => succession::obstacle(server.name, leader, workers, (way, witnesses)),
        None => Some(Cause::LeaderChanges),
    };
    causes.extend(successor(Way::PowerOff));
    let mut stays: BTreeMap<StayReason, Names> = BTreeMap::new();
    for instance in placed.on(server.name).filter(|instance| !instance.is_immovable()) {
        let is_weighed = server.network_lease.is_some() && ways::is_past_valve(instance);
        if let Some(reason) = instance.stay_reason().filter(|reason| reason.is_temporary() && !is_weighed) {
            stays.entry(reason).or_default().0.push(instance.label());
        }
    }
    causes.extend(stays.into_iter().map(|(reason, names)| Cause::Stays(reason, names)));
    causes.extend(forecast.doubts.iter().copied().map(Cause::Doubt));
    if causes.iter().any(|cause| matches!(cause, Cause::Doubt(Doubt::NotListedYet | Doubt::InventoryStale))) {
        // The plan rests on an old reading of the targets.
        causes.retain(|cause| !matches!(cause, Cause::Stays(StayReason::NoRoom | StayReason::NoTarget, _)));
    }
    if causes.contains(&Cause::Refused(ReasonCode::NotMinority)) {
        // These would only repeat that too many servers are away.
        causes.retain(|cause| {
            !matches!(cause, Cause::Refused(ReasonCode::ViewDisagrees) | Cause::Doubt(Doubt::OtherFailure))
        });
    }
    if causes.contains(&Cause::Refused(ReasonCode::ViewDisagrees)) {
        // The other workers get the same lists.
        causes.retain(|cause| !matches!(cause, Cause::SuccessorLacksCluster(_)));
    }
    let proofs = forecast.proofs.clone();
    let by_bmc = Protection { causes, proofs, spare: Vec::new() };
    let Some(lease) = &server.network_lease else { return by_bmc };
    let own = placed.on(server.name);
    ways::weigh(by_bmc, (forecast, lease), successor(Way::Bar), own)
}
