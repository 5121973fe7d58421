//! Works out who would lead after a member has failed, and whether the database would still answer.

use std::collections::BTreeSet;

use apelora_api::Activity;
use apelora_fencing::{MemberName, Way};
use apelora_sharing::Role;
use apelora_status::worker_report::{Host, WorkerReport};

use crate::facts::Facts;
use crate::instances::Placed;
use crate::protection::Cause;

/// The number of Galera servers that keeps its majority when one is lost.
const SAFE_COPIES: usize = 3;

/// A worker, with the members whose failure would end it or its database server.
pub(crate) struct LocatedWorker<'a> {
    report: &'a WorkerReport,
    hosts: BTreeSet<&'a MemberName>,
    database_hosts: BTreeSet<&'a MemberName>,
}

impl<'a> LocatedWorker<'a> {
    pub(crate) fn new(report: &'a WorkerReport, placed: &[Placed<'a>]) -> Self {
        let hosts = match own_instances(report, placed) {
            instances if instances.is_empty() => members_of(&report.host, placed),
            instances => instances.iter().map(|instance| instance.member).collect(),
        };
        let database_hosts =
            if report.database == report.host { hosts.clone() } else { members_of(&report.database, placed) };
        Self { report, hosts, database_hosts }
    }
}

/// The servers of Apelora's own database.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct DatabaseNodes {
    /// The hosts that are known to run one.
    pub(crate) hosts: BTreeSet<String>,
    /// How many there should be.
    pub(crate) total: usize,
    /// How many have the data now.
    pub(crate) usable: usize,
}

impl DatabaseNodes {
    pub(crate) fn of(facts: &Facts<'_>, workers: &[LocatedWorker<'_>]) -> Self {
        let copies = workers.iter().map(|worker| worker.report.database_copies).min().unwrap_or_default();
        // Each donor serves a node that has no data yet.
        let usable = copies.saturating_sub(workers.iter().filter(|it| it.report.is_database_donor).count());
        let hosts = workers.iter().flat_map(|worker| &worker.database_hosts).map(ToString::to_string);
        let mut nodes = Self { hosts: hosts.collect(), total: copies, usable };
        if let Some((shared, reporting)) = facts.shared.zip(reporting_galera_hosts(facts)) {
            let configured = shared.head.hosts.iter().filter(|(_, host)| host.role == Role::Worker);
            nodes.hosts.extend(configured.clone().map(|(name, _)| name.clone()));
            nodes.total = copies.max(configured.count());
            nodes.usable = usable.min(reporting.len());
        }
        nodes
    }
}

/// Returns the instances that a worker may run in: the one with its MAC address, or else those with its host name.
pub(crate) fn own_instances<'p, 'a>(report: &WorkerReport, placed: &'p [Placed<'a>]) -> Vec<&'p Placed<'a>> {
    if report.host.member.is_some() {
        return Vec::new();
    }
    let id = report.instance.as_ref().and_then(|id| id.split_once('/'));
    match placed.iter().find(|it| id == Some((&it.status.project, &it.status.name))) {
        Some(instance) => vec![instance],
        None => instances_named(&report.host, placed),
    }
}

/// Returns why no able worker would lead if `member` failed now; `None` if one would.
///
/// Any surviving worker can win the leader lease, so all of them must be able to go the `way`.
pub(crate) fn obstacle(
    member: &MemberName,
    leader: &LocatedWorker<'_>,
    workers: &[LocatedWorker<'_>],
    (way, witnesses): (Way, usize),
) -> Option<Cause> {
    // The last report of a worker whose Galera server has died still counts that server.
    let copies = workers.iter().map(|worker| worker.report.database_copies).min();
    // A report with a higher count may be from the dead node, so it does not show that its host is still needed.
    let mut current = workers.iter().filter(|worker| Some(worker.report.database_copies) == copies);
    // Workers that reach one database by different ways may disagree. One that finds it on the member is enough.
    let is_database_lost = current.any(|worker| worker.database_hosts.contains(member));
    let has_database = |worker: &LocatedWorker<'_>| match copies {
        Some(SAFE_COPIES..) => !worker.database_hosts.contains(member),
        _ => !is_database_lost,
    };
    if !leader.hosts.contains(member) && has_database(leader) {
        return dry_run(leader.report);
    }
    let elsewhere =
        || workers.iter().filter(|worker| worker.report.competes && !worker.hosts.contains(member));
    let weakness = |report: &WorkerReport| match () {
        () if report.dry_run => dry_run(report),
        () if report.refuses_certificate => Some(Cause::SuccessorLacksCertificate(report.host.name.clone())),
        () if !report.reads_cluster => Some(Cause::SuccessorLacksCluster(report.host.name.clone())),
        () => match way {
            Way::PowerOff => (leader.report.bmcs.contains(member) && !report.bmcs.contains(member))
                .then(|| Cause::SuccessorLacksBmc(report.host.name.clone())),
            Way::Bar => {
                let peers = report.agents.iter().flatten().filter(|peer| *peer != member);
                (peers.count() < witnesses).then(|| Cause::SuccessorLacksAgents(report.host.name.clone()))
            }
        },
    };
    match () {
        () if elsewhere().next().is_none() => Some(Cause::OnlyWorker),
        () if !elsewhere().any(has_database) => Some(Cause::Database),
        () => elsewhere().filter(|worker| has_database(worker)).find_map(|worker| weakness(worker.report)),
    }
}

/// Whether the database needs the Galera node on `member` until another node has finished joining.
///
/// Galera's cluster size includes a joining node, which accepts no queries. Two signs reveal one: its donor's state,
/// and its host's missing reports.
pub(crate) fn awaits_galera_node(
    facts: &Facts<'_>,
    member: &MemberName,
    workers: &[LocatedWorker<'_>],
) -> bool {
    let copies = workers.iter().map(|worker| worker.report.database_copies).min();
    let Some(copies) = copies.filter(|copies| *copies >= SAFE_COPIES) else { return false };
    let donors = || workers.iter().filter(|worker| worker.report.is_database_donor);
    // The joiner's last report may still be valid, so this sign identifies only the donor as needed.
    let is_needed_donor = copies.saturating_sub(donors().count()) < SAFE_COPIES
        && donors().any(|worker| worker.database_hosts.contains(member));
    is_needed_donor
        || reporting_galera_hosts(facts)
            .is_some_and(|hosts| hosts.len() < SAFE_COPIES && hosts.contains(member.as_str()))
}

/// Returns the hosts whose worker or agent has recently written a report through the host's own Galera node.
///
/// Returns `None` unless each node is known to be on a worker's host, as with the database that `apelora setup` replicates.
fn reporting_galera_hosts<'a>(facts: &Facts<'a>) -> Option<BTreeSet<&'a str>> {
    let shared = facts.shared?;
    let hosts = || {
        shared.head.hosts.iter().filter(|(_, host)| host.role == Role::Worker).map(|(name, _)| name.as_str())
    };
    let is_colocated = facts.workers.iter().all(|worker| {
        worker.database == worker.host
            && worker.database_copies <= hosts().count()
            && hosts().any(|name| name == worker.host_name())
    });
    let reports = |name: &&str| {
        shared.living(name).is_some_and(|report| !report.is_preparing)
            || facts.workers.iter().any(|worker| worker.host_name() == *name)
    };
    is_colocated.then(|| hosts().filter(reports).collect())
}

fn dry_run(report: &WorkerReport) -> Option<Cause> {
    report.dry_run.then_some(if report.never_acts { Cause::DryRun } else { Cause::NotEnabled })
}

/// Returns the member that a host is, or those that run an instance of the host's name.
fn members_of<'a>(host: &'a Host, placed: &[Placed<'a>]) -> BTreeSet<&'a MemberName> {
    if let Some(member) = &host.member {
        return BTreeSet::from([member]);
    }
    instances_named(host, placed).iter().map(|instance| instance.member).collect()
}

/// Returns the instances that have the name of `host` and are not stopped.
fn instances_named<'p, 'a>(host: &Host, placed: &'p [Placed<'a>]) -> Vec<&'p Placed<'a>> {
    let (project, name) =
        host.name.split_once('/').map_or((None, &*host.name), |(project, name)| (Some(project), name));
    let name = name.split('.').next().unwrap_or_default();
    let is_host = |instance: &&Placed<'_>| {
        instance.status.name.eq_ignore_ascii_case(name)
            && project.is_none_or(|project| instance.status.project == project)
            && !instance.status.is(Activity::Stopped)
    };
    placed.iter().filter(is_host).collect()
}
