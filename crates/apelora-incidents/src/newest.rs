//! Finds one page of failures among any number of outages, and keeps the instances only of that page.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use apelora_fencing::MemberName;
use apelora_status::outage::{ClusterOutage, Outage, UnixTime};

use crate::{Failure, PastProof, failures, with_cluster_outages};

/// Collects the newest failures whose [keys](Failure::key) pass a filter.
#[derive(Debug)]
pub struct Newest<F> {
    is_wanted: F,
    count: usize,
    clusters: Vec<ClusterOutage>,
    /// All outages of servers. Those beyond the page still cover proofs, and end the windows of their neighbours.
    outages: Vec<Outage>,
    /// The key and index of each outage that still has its instances, the oldest on top.
    whole: BinaryHeap<Reverse<(UnixTime, MemberName, usize)>>,
}

impl<F: Fn((UnixTime, &str)) -> bool> Newest<F> {
    /// Begins to look for `count` failures.
    pub const fn new(count: usize, is_wanted: F) -> Self {
        Self { is_wanted, count, clusters: Vec::new(), outages: Vec::new(), whole: BinaryHeap::new() }
    }

    /// Takes the outages of the cluster. They must come before those of members.
    pub fn set_clusters(&mut self, clusters: Vec<ClusterOutage>) {
        self.clusters = clusters;
    }

    /// Takes those outages of the cluster that last, or have a part that is `open`, in place of all of them.
    ///
    /// Returns since when ended outages must be added too, because they may be their other parts.
    pub fn set_open_clusters(
        &mut self,
        mut clusters: Vec<ClusterOutage>,
        open: &[Outage],
    ) -> Option<UnixTime> {
        clusters.retain(|cluster| cluster.until.is_none() || open.iter().any(|it| cluster.includes(it)));
        self.clusters = clusters;
        self.clusters.iter().filter_map(|cluster| cluster.until).min()
    }

    /// Takes an outage only if it matters to [`Self::finish_open`].
    pub fn add_open(&mut self, outage: Outage) {
        let lasts = outage.is_server_away() || outage.instances.iter().any(|it| it.end.is_none());
        if lasts || self.is_part(&outage) {
            self.add(outage);
        }
    }

    /// Whether `outage` belongs to an outage of the cluster.
    fn is_part(&self, outage: &Outage) -> bool {
        self.clusters.iter().any(|cluster| cluster.includes(outage))
    }

    /// Takes an outage. They may come in any order.
    pub fn add(&mut self, mut outage: Outage) {
        if self.is_part(&outage) {
            return self.outages.push(outage);
        }
        if outage.is_incident() && (self.is_wanted)((outage.noticed_at, outage.member.as_str())) {
            self.whole.push(Reverse((outage.noticed_at, outage.member.clone(), self.outages.len())));
        } else {
            outage.instances = Vec::new();
        }
        self.outages.extend(outage.server.is_some().then_some(outage));
        if self.whole.len() > self.count
            && let Some(Reverse((.., oldest))) = self.whole.pop()
        {
            self.outages[oldest].instances = Vec::new();
        }
    }

    /// Returns the failures as [`failures`] does, and the outages of the cluster among them.
    pub fn finish(self, proofs: Vec<PastProof>) -> Vec<Failure> {
        self.select(proofs, |_| true)
    }

    /// Returns those that have not ended. The outages must have come through [`Self::add_open`].
    pub fn finish_open(self) -> Vec<Failure> {
        self.select(Vec::new(), |failure| !failure.has_ended())
    }

    fn select(self, proofs: Vec<PastProof>, keeps: fn(&Failure) -> bool) -> Vec<Failure> {
        let all = with_cluster_outages(failures(self.outages, proofs), &self.clusters).into_iter();
        all.filter(|failure| keeps(failure) && (self.is_wanted)(failure.key())).take(self.count).collect()
    }
}
