//! Decides which times without watching were outages of the whole cluster.

use std::collections::BTreeSet;

use apelora_fencing::ids::MemberName;
use serde::{Deserialize, Serialize};

use super::tracker::GAP_SECS;
use super::{Gap, Outage, OutageEvent, UnixTime};

/// For how long a leader must get no answer. The first requests of a worker that starts with its host may fail.
const UNANSWERED_SECS: u64 = 10;

/// A time without watching in which the cluster did not answer, or several members turn out to have been down.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterOutage {
    /// The last member list before it.
    pub from: UnixTime,
    /// The first sample after it.
    pub until: Option<UnixTime>,
    /// Whether a leader recorded that it got no answer. Otherwise the members have told of it afterwards.
    pub is_observed: bool,
}

impl ClusterOutage {
    /// Whether `outage` is a member's failure that began with it or during it.
    pub fn includes(&self, outage: &Outage) -> bool {
        outage.server.as_ref().filter(|_| outage.is_incident()).is_some_and(|server| {
            server.from + GAP_SECS >= self.from
                && self.until.is_none_or(|until| server.from < until)
                && server.until.is_none_or(|until| until > self.from + 1)
        })
    }
}

/// What is known about the present or the latest time without watching.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum ClusterWatch {
    /// Nothing is left to decide.
    #[default]
    Settled,
    /// The cluster has not answered since this time, which is too short for an outage.
    Unanswered(UnixTime),
    /// An outage lasts.
    Down(ClusterOutage),
    /// Nobody knows why this time was not watched. These members have told of a boot or a closed valve in it.
    Unexplained(ClusterOutage, BTreeSet<MemberName>),
}

impl ClusterWatch {
    /// Handles a sample without an answer. `gap` is the time since the last answer, if that is long.
    pub(super) fn on_silence(&mut self, now: UnixTime, gap: Option<Gap>) -> Option<OutageEvent> {
        match *self {
            Self::Unanswered(since) if now >= since + UNANSWERED_SECS => {
                let outage = ClusterOutage { from: gap?.from, until: None, is_observed: true };
                *self = Self::Down(outage);
                return Some(OutageEvent::Cluster(outage));
            }
            Self::Unanswered(_) | Self::Down(_) => {}
            // A cluster that has just come back may miss a request before its members have told their part.
            Self::Unexplained(ClusterOutage { until: Some(until), .. }, _) if now <= until + GAP_SECS => {}
            Self::Settled | Self::Unexplained(..) => *self = Self::Unanswered(now),
        }
        None
    }

    /// Handles a sample with an answer, which may end `gap`. `open` includes the outages that this sample ends.
    pub(super) fn on_answer(
        &mut self,
        now: UnixTime,
        gap: Option<Gap>,
        open: &[Outage],
    ) -> Option<OutageEvent> {
        let (outage, mut members) = match (std::mem::take(self), gap) {
            (Self::Down(outage), _) => {
                return Some(OutageEvent::Cluster(ClusterOutage {
                    until: Some(now.max(outage.from)),
                    ..outage
                }));
            }
            (_, Some(Gap { from, until })) => {
                (ClusterOutage { from, until: Some(until), is_observed: false }, BTreeSet::new())
            }
            (Self::Unexplained(outage, members), None) => (outage, members),
            (Self::Settled | Self::Unanswered(_), None) => return None,
        };
        let has_told =
            |it: &Outage| it.server.as_ref().is_some_and(|it| it.valve.is_some() || it.booted_at.is_some());
        members
            .extend(open.iter().filter(|it| has_told(it) && outage.includes(it)).map(|it| it.member.clone()));
        if members.len() > 1 {
            return Some(OutageEvent::Cluster(outage));
        }
        *self = Self::Unexplained(outage, members);
        None
    }
}
