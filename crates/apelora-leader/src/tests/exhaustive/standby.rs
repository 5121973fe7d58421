//! Explores a grace period that a standby begins and finishes as the leader.

use std::time::Duration;

use apelora_fencing::cluster_view::{ClusterView, ListedMember, ListedStatus};

use super::model::{Budget, Exploration, State, TICK, ticks};
use super::{NO_FAULTS, assert_invariants};
use crate::Standby;

impl Exploration {
    /// The time that SEND-GRACE requires. Explorations without a standby leave it out, which saves states.
    pub(super) fn checked_grace(&self) -> Duration {
        if Standby::should_watch(Duration::ZERO, &self.limits) {
            self.limits.fence_after
        } else {
            Duration::ZERO
        }
    }

    pub(super) fn count_grace(&self, s: &mut State) {
        for server in &mut s.servers {
            server.grace_left =
                if server.online { self.checked_grace() } else { server.grace_left.saturating_sub(TICK) };
        }
    }

    pub(super) fn watch_as_standby(&self, s: &mut State) {
        if !s.database
            || !Standby::should_watch(s.store.lease.expires_at.saturating_sub(s.db()), &self.limits)
        {
            return;
        }
        let listed = self.names.iter().zip(&s.servers).map(|(name, server)| {
            ListedMember::new(
                name.clone(),
                if server.online { ListedStatus::Online } else { ListedStatus::Offline },
            )
        });
        let view =
            ClusterView::new(s.now, self.names[self.members - 1].clone(), None, listed.collect()).unwrap();
        for worker in s.workers.iter_mut().filter(|worker| worker.supervisor.is_none()) {
            worker.standby.observe(s.now, Some(&view), &self.limits);
        }
    }
}

#[test]
fn a_standby_watches_a_member_that_fails_returns_or_is_falsely_offline() {
    let budget = Budget { failures: 1, returns: 1, false_offline: 1, crashes: 1, epochs: 2, ..NO_FAULTS };
    let mut exploration = Exploration::new(3, 1, budget).quick();
    exploration.limits.fence_after = ticks(4);
    assert_invariants(
        "standby",
        &exploration,
        &["a standby shortened the grace period", "adopted", "restarted"],
    );
}
