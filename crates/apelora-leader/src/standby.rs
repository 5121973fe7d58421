//! What a standby worker sees while the leader lease runs out. It counts towards the grace period.
//!
//! A standby reads neither locks nor BMCs, and shows no countdown. So a new leader still watches each member itself
//! for `Limits::fence_after_min`, which every other rule allows for.

use std::collections::BTreeMap;
use std::time::Duration;

use apelora_fencing::cluster_view::{ClusterView, MemberReport};
use apelora_fencing::{BootTime, Limits, MemberName};

use crate::member_tracker::MemberTracker;

/// Since when a standby worker has seen each member Offline, without a break or a sign of life.
#[derive(Clone, Debug, Default)]
pub struct Standby {
    pub(crate) tracker: MemberTracker,
}

impl Standby {
    /// Whether the leader has missed a renewal, and watching the members would save time.
    pub fn should_watch(lease_left: Duration, limits: &Limits) -> bool {
        lease_left + limits.lease_renewal < limits.lease_ttl && limits.fence_after > limits.fence_after_min
    }

    /// Records a member list that arrived at `now`. `None` stands for an unreadable one.
    pub fn observe(&mut self, now: BootTime, view: Option<&ClusterView>, limits: &Limits) {
        let Some(view) = view else { return self.tracker.reset() };
        self.tracker.update(view, now, limits);
    }

    /// Ends the observation of each member that shows a sign of life.
    pub fn observe_probes(&mut self, reports: &BTreeMap<MemberName, MemberReport>) {
        for (member, _) in reports.iter().filter(|(_, report)| report.life.is_some()) {
            self.tracker.member_mut(member).offline_since = None;
        }
    }

    /// Backdates the grace periods in `leader` that its first member list, `view`, continues.
    pub(crate) fn hand_over(
        mut self,
        leader: &mut MemberTracker,
        now: BootTime,
        view: &ClusterView,
        limits: &Limits,
    ) {
        self.tracker.update(view, now, limits);
        let earliest = now.earlier(limits.fence_after.saturating_sub(limits.fence_after_min));
        for (member, tracked) in &self.tracker.members {
            if let Some(since) = tracked.offline_since {
                leader.member_mut(member).offline_since = Some(since.max(earliest));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use apelora_fencing::cluster_view::{ListedMember, ListedStatus, SignOfLife};

    use super::*;

    #[derive(Clone, Copy, Debug, PartialEq)]
    enum Seen {
        Offline,
        Online,
        Unreadable,
        SignOfLife,
        NoMajority,
        OtherDatabaseLeader,
    }

    fn at(seconds: u64) -> BootTime {
        BootTime::new(Duration::from_secs(seconds))
    }

    fn view(seconds: u64, seen: Seen) -> ClusterView {
        let members = [("a", true), ("b", seen != Seen::NoMajority), ("c", seen == Seen::Online)].map(
            |(name, is_up)| {
                ListedMember::new(
                    name.into(),
                    if is_up { ListedStatus::Online } else { ListedStatus::Offline },
                )
            },
        );
        let leader = if seen == Seen::OtherDatabaseLeader { "b" } else { "a" };
        ClusterView::new(at(seconds), "a".into(), Some(leader.into()), members.to_vec()).unwrap()
    }

    /// When the grace period of `c` begins for a leader whose first pass, at 100 s, finds `first`.
    fn grace_start(before: &[(u64, Seen)], first: Seen) -> Option<BootTime> {
        let (mut standby, mut leader, limits) =
            (Standby::default(), MemberTracker::default(), Limits::PRODUCTION);
        for &(seconds, seen) in before {
            let life = (seen == Seen::SignOfLife).then_some(SignOfLife::DaemonAway);
            let reports = BTreeMap::from([("c".into(), MemberReport { life, ..MemberReport::default() })]);
            let view = (seen != Seen::Unreadable).then(|| view(seconds, seen));
            standby.observe(at(seconds), view.as_ref(), &limits);
            standby.observe_probes(&reports);
        }
        leader.update(&view(100, first), at(100), &limits);
        standby.hand_over(&mut leader, at(100), &view(100, first), &limits);
        leader.member_mut(&"c".into()).offline_since
    }

    #[test]
    fn an_unbroken_observation_counts_but_leaves_the_leader_twenty_seconds() {
        assert_eq!(grace_start(&[(93, Seen::Offline), (97, Seen::Offline)], Seen::Offline), Some(at(93)));
        assert_eq!(grace_start(&[(85, Seen::Offline), (93, Seen::Offline)], Seen::Offline), Some(at(90)));
    }

    #[test]
    fn nothing_before_a_break_counts() {
        for seen in
            [Seen::Online, Seen::Unreadable, Seen::SignOfLife, Seen::NoMajority, Seen::OtherDatabaseLeader]
        {
            let before = [(91, Seen::Offline), (94, seen), (97, Seen::Offline)];
            assert_eq!(grace_start(&before, Seen::Offline), Some(at(97)), "{seen:?}");
            assert_eq!(grace_start(&before[..2], Seen::Offline), Some(at(100)), "{seen:?}");
        }
        assert_eq!(grace_start(&[(89, Seen::Offline)], Seen::Offline), Some(at(100)));
        assert_eq!(grace_start(&[(97, Seen::Offline)], Seen::Online), None);
    }

    #[test]
    fn a_standby_watches_only_after_a_missed_renewal_and_for_a_gain() {
        let watches = |left, grace| {
            Standby::should_watch(Duration::from_secs(left), &Limits::configured(grace, 5, 1_200).unwrap())
        };
        assert_eq!([watches(19, 30), watches(20, 30), watches(19, 20)], [true, false, false]);
    }
}
