//! Works out who would lead after a member has failed, and whether the database would still answer.

use apelora_fencing::MemberName;
use apelora_fencing::worker_report::{Host, WorkerReport};

use crate::instances::Placed;
use crate::protection::Cause;

/// The number of Galera servers that keeps its majority when one is lost.
const SAFE_COPIES: usize = 3;

/// Returns why no able worker would lead if `member` failed now; `None` if one would.
///
/// Any surviving worker can win the leader lease, so all of them must be able to switch the member off.
pub(crate) fn obstacle(
    member: &MemberName,
    leader: &WorkerReport,
    workers: &[&WorkerReport],
    placed: &[Placed<'_>],
) -> Option<Cause> {
    let is_lost = |host: &Host| member_of(host, placed) == Some(member);
    // Workers that reach one database by different ways may disagree. One that finds it on the member is enough.
    let is_database_lost = workers.iter().any(|worker| is_lost(&worker.database));
    let has_database = |worker: &WorkerReport| match worker.database_copies {
        _ if worker.database_fails_over => true,
        copies if copies >= SAFE_COPIES => !is_lost(&worker.database),
        _ => !is_database_lost,
    };
    if !is_lost(&leader.host) && has_database(leader) {
        return leader.dry_run.then_some(Cause::DryRun);
    }
    let elsewhere = || workers.iter().filter(|worker| worker.may_lead && !is_lost(&worker.host));
    let successors: Vec<_> = elsewhere().filter(|worker| has_database(worker)).collect();
    match successors.as_slice() {
        [] if elsewhere().next().is_none() => Some(Cause::OnlyWorker),
        [] => Some(Cause::Database),
        all if all.iter().any(|worker| worker.dry_run) => Some(Cause::DryRun),
        all => {
            let unable = all.iter().find(|worker| !worker.bmcs.contains(member));
            unable
                .filter(|_| leader.bmcs.contains(member))
                .map(|worker| Cause::SuccessorLacksBmc(worker.host.name.clone()))
        }
    }
}

/// Returns the member that a host is, or that runs the instance of the host's name.
fn member_of<'a>(host: &'a Host, placed: &[Placed<'a>]) -> Option<&'a MemberName> {
    let short_name = host.name.split('.').next().unwrap_or_default();
    let instance = || placed.iter().find(|instance| instance.status.name.eq_ignore_ascii_case(short_name));
    host.member.as_ref().or_else(|| Some(instance()?.member))
}
