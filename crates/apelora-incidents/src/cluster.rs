//! An outage of the cluster as one incident, which sums up the failures of members in it.

use std::collections::BTreeSet;

use apelora_status::outage::{
    CLUSTER, Cause, ClusterOutage, InstanceDowntime, Outage, ServerDowntime, UnixTime, merge_downtimes,
};
use apelora_status::time::format_downtime;

use crate::failure::Failure;

/// A sentence counts more servers than this, and does not name them.
const NAMES_MAX: usize = 5;

/// An outage of the cluster, and the failures of members that began in it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ClusterFailure {
    pub(crate) outage: ClusterOutage,
    pub(crate) parts: Vec<Failure>,
}

/// Adds `outages` to `failures`, newest first. They replace the ended failures that have no steps of their own.
pub fn with_cluster_outages(mut failures: Vec<Failure>, outages: &[ClusterOutage]) -> Vec<Failure> {
    let mut clusters: Vec<_> =
        outages.iter().map(|&outage| ClusterFailure { outage, parts: Vec::new() }).collect();
    failures.retain(|failure| {
        let around = clusters.iter_mut().filter(|it| it.outage.includes(&failure.outage));
        let Some(cluster) = around.max_by_key(|it| it.outage.from) else { return true };
        cluster.parts.push(failure.clone());
        !failure.server.is_found_later || !failure.has_ended()
    });
    failures.extend(clusters.into_iter().map(ClusterFailure::into_failure));
    failures.sort_by(|a, b| b.key().cmp(&a.key()));
    failures
}

/// Merges the downtimes of `parts`. An instance is in several if its server fails again, or its new server fails too.
pub(crate) fn merge_parts<'a>(
    parts: impl Iterator<Item = &'a Failure>,
) -> Vec<(&'a Failure, InstanceDowntime)> {
    merge_downtimes(parts.flat_map(|part| part.outage.instances.iter().map(move |it| (part, it))))
}

impl ClusterFailure {
    fn into_failure(mut self) -> Failure {
        self.parts.sort_by(|a, b| a.member().cmp(b.member()));
        let ClusterOutage { from, until, .. } = self.outage;
        let certain = self.parts.iter().filter(|part| !part.outage.is_in_doubt());
        let instances = merge_parts(certain).into_iter().map(|(_, downtime)| downtime).collect();
        let outage = Outage {
            member: CLUSTER.into(),
            noticed_at: from,
            server: None,
            cause: Cause::Unplanned,
            instances,
        };
        Failure {
            cluster: Some(self),
            ..Failure::new(outage, ServerDowntime { from, until, ..ServerDowntime::default() })
        }
    }

    /// The members whose downtime `selects` accepts, sorted.
    pub(crate) fn members(&self, selects: fn(&ServerDowntime) -> bool) -> Vec<String> {
        let names: BTreeSet<_> =
            self.parts.iter().filter(|part| selects(&part.server)).map(Failure::member).collect();
        names.into_iter().map(ToString::to_string).collect()
    }

    /// Says how long it lasted, and what is known about the servers.
    pub(crate) fn sentences(&self, now: UnixTime) -> String {
        let valves = self.parts.iter().filter_map(|part| part.server.valve);
        let closed =
            format_downtime(valves.map(|it| it.until.saturating_sub(it.from)).max().unwrap_or_default());
        let say = |selects: fn(&ServerDowntime) -> bool, one: &str, many: &str| match &*self.members(selects)
        {
            [] => String::new(),
            [only] => format!(" {only} {one}."),
            [others @ .., last] if others.len() < NAMES_MAX => {
                format!(" {} and {last} {many}.", others.join(", "))
            }
            all => format!(" {} servers {many}.", all.len()),
        };
        [
            self.outage.sentence(now),
            say(
                |it| it.valve.is_some(),
                &format!("was isolated for at most {closed}"),
                &format!("were isolated for at most {closed}"),
            ),
            say(|it| it.booted_at.is_some(), "booted in that time", "booted in that time"),
            say(|it| it.until.is_none(), "is still offline", "are still offline"),
        ]
        .concat()
    }

    /// Says what is known only within limits.
    pub(crate) fn notes(&self) -> Vec<String> {
        let own_story = self.parts.iter().filter(|part| !part.server.is_found_later);
        let limit = "Apelora could not see the instances in this time. It counts those of servers that were isolated, \
                     booted or stayed offline, from their last sign of life. The others may have been isolated too.";
        let links =
            own_story.map(|part| format!("The incident {} has the steps of {}.", part.id(), part.member()));
        std::iter::once(limit.to_owned()).chain(links).collect()
    }
}
