//! Builds the cluster summary. What cannot be read now is unknown, whatever the last report said.

use apelora_api::{Activity, ClusterSummary, LeaderState, QuorumSummary};
use apelora_status::layout::Quorum;

use crate::facts::{Facts, LeaderView};
use crate::instances::{Placed, Placements};
use crate::quorum::is_up;
use crate::succession::{DatabaseNodes, LocatedWorker};

pub(crate) fn summarize(facts: &Facts<'_>, placed: &Placements<'_>) -> ClusterSummary {
    let leader = if let LeaderView::Current(pass) = &facts.watch { pass.worker } else { None };
    let pass = facts.watch.usable();
    let voters = pass.and_then(|pass| pass.layout.incus_quorum.as_ref());
    ClusterSummary {
        ha_enabled: leader.map(|leader| !leader.dry_run).or_else(|| is_enabled_on_all_workers(facts)),
        leader_state: facts.leader_state,
        leader: leader.map(|leader| leader.host.name.clone()),
        incus_quorum: voters.map(|voters| incus_quorum(facts, voters)).unwrap_or_default(),
        database_quorum: database_quorum(facts, placed),
        servers_fenced: pass.map(|_| facts.members().filter(|server| server.is_off()).count()),
        instances_down: pass.and_then(|_| instances_down(facts, placed)),
    }
}

/// `None` instead of zero if it is unknown what the instances of a failed server are doing.
fn instances_down(facts: &Facts<'_>, placed: &Placements<'_>) -> Option<usize> {
    let down = placed.iter().filter(|instance| instance.is_down()).count();
    let mut on_failed =
        facts.members().filter(|server| !server.is_up()).flat_map(|server| placed.on(server.name));
    (down > 0 || !on_failed.any(|instance| instance.status.is(Activity::Unknown))).then_some(down)
}

fn has_database_quorum(facts: &Facts<'_>) -> bool {
    facts.leader_state != LeaderState::Unknown
}

/// Whether the next leader would act. `None` unless the workers have reported, and agree.
fn is_enabled_on_all_workers(facts: &Facts<'_>) -> Option<bool> {
    let (first, others) = facts.workers.split_first()?;
    let agree = others.iter().all(|worker| worker.dry_run == first.dry_run);
    (agree && has_database_quorum(facts)).then_some(!first.dry_run)
}

fn incus_quorum(facts: &Facts<'_>, quorum: &Quorum) -> QuorumSummary {
    let online = quorum.voters.iter().filter(|voter| is_up(facts, voter)).count();
    QuorumSummary {
        has_quorum: Some(quorum.holds(|voter| is_up(facts, voter))),
        online: Some(online + quorum.external_voters),
        total: Some(quorum.voters.len() + quorum.external_voters),
    }
}

fn database_quorum(facts: &Facts<'_>, placed: &[Placed<'_>]) -> QuorumSummary {
    let has_quorum = has_database_quorum(facts);
    let workers: Vec<_> = facts.workers.iter().map(|report| LocatedWorker::new(report, placed)).collect();
    let DatabaseNodes { total, usable, .. } = DatabaseNodes::of(facts, &workers);
    // The counts come from the workers' reports, so they are too low while workers are stopped.
    let has_counts = has_quorum && total > 1 && 2 * usable > total;
    QuorumSummary {
        has_quorum: Some(has_quorum),
        online: has_counts.then_some(usable),
        total: has_counts.then_some(total),
    }
}
