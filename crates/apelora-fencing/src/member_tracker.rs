//! Tracks what the current leader has observed about each member from pass to pass.
//!
//! A status series is an unbroken run of passes in which a member had the same status.

use std::collections::{BTreeMap, BTreeSet};

use crate::bmc_watch::Watch;
use crate::cluster_view::{ClusterView, ListedStatus};
use crate::event::MemberReport;
use crate::ids::MemberName;
use crate::limits::Limits;
use crate::proof::PowerState;
use crate::reason::ReasonCode;
use crate::time::BootTime;

/// What this leader has observed of one member.
#[derive(Clone, Debug, Default)]
pub(crate) struct TrackedMember {
    /// The start of the current unbroken run of passes in which the member was Offline.
    pub(crate) offline_since: Option<BootTime>,
    /// The start of the current unbroken run of passes in which the member was alive.
    pub(crate) online_since: Option<BootTime>,
    /// The time since which no pass has seen the member listed as alive.
    pub(crate) away_since: Option<BootTime>,
    /// The BMC error that caused a back-off, and the time at which the back-off ends.
    pub(crate) bmc_pause: Option<(ReasonCode, BootTime)>,
    /// The reasons and time of the last refused power-off that was written to the audit trail.
    pub(crate) last_audited: Option<(BTreeSet<ReasonCode>, BootTime)>,
    /// The watch that reads the member's BMC.
    pub(crate) watch: Option<Watch>,
    /// When the member's BMC last read Off. The field is cleared when the BMC reports a running system.
    pub(crate) off_at: Option<BootTime>,
    /// When the BMC's reading changed from Off to On. A later pass uses this to detect the boot.
    ///
    /// The time is recorded here only if the database does not list the member as down yet.
    pub(crate) power_back_at: Option<BootTime>,
    /// When the member's BMC was last read to check an existing proof.
    pub(crate) rechecked_at: Option<BootTime>,
    /// Whether the member answers requests sent directly to its address.
    pub(crate) reachability: Reachability,
    /// When the member's power lock was released, if the member was listed as alive at that time.
    pub(crate) unlocked_at: Option<BootTime>,
    /// Another, silent member whose BMC map entry may have been mixed up with this member's.
    ///
    /// The field is cleared when this member's BMC next reads Off.
    pub(crate) swap_suspect: Option<MemberName>,
}

/// Whether a member answers requests sent directly to its address.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) enum Reachability {
    /// This leader has not yet sent a request to the member.
    #[default]
    Unknown,
    /// The member answered the last request.
    Answers,
    /// The member does not answer.
    Silent {
        /// The time of the first unanswered request.
        since: BootTime,
        /// Whether the member ever answered this leader.
        answered: bool,
    },
}

impl TrackedMember {
    /// Forgets how long the member has had its status.
    const fn end_series(&mut self) {
        self.offline_since = None;
        self.online_since = None;
        self.away_since = None;
    }

    /// Whether the member answered the latest request sent directly to its address.
    pub(crate) fn answers(&self) -> bool {
        self.reachability == Reachability::Answers
    }

    /// Stores a power state that the member's BMC reported.
    pub(crate) fn record_power(&mut self, power: PowerState, now: BootTime) {
        match power {
            PowerState::Off => {
                self.off_at = Some(now);
                self.swap_suspect = None;
            }
            power if power.is_running() => self.off_at = None,
            _ => {}
        }
    }
}

impl Reachability {
    fn update(&mut self, report: Option<&MemberReport>, probed_at: BootTime) {
        *self = match (*self, report.and_then(|report| report.answers)) {
            // The member was not asked in this pass, so the last result still counts.
            (unchanged, None) => unchanged,
            (_, Some(true)) => Self::Answers,
            (Self::Unknown, Some(false)) => Self::Silent { since: probed_at, answered: false },
            (Self::Answers, Some(false)) => Self::Silent { since: probed_at, answered: true },
            (unchanged @ Self::Silent { .. }, Some(false)) => unchanged,
        };
    }
}

/// All members that this leader has observed.
#[derive(Clone, Debug, Default)]
pub(crate) struct MemberTracker {
    pub(crate) members: BTreeMap<MemberName, TrackedMember>,
    /// When the latest member list was requested. Reset to `None` when observation is interrupted.
    pub(crate) series_view_at: Option<BootTime>,
    /// When the latest readable member list was requested. Unlike `series_view_at`, this field is not reset
    /// after a gap between passes.
    pub(crate) latest_view_at: Option<BootTime>,
    /// The member that leads the Incus cluster's database, according to the latest member list.
    pub(crate) database_leader: Option<MemberName>,
}

/// Says whether too much time passed between two consecutive member lists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ViewGap {
    /// Whether observation was interrupted. If so, the timers for how long each member has had its status are
    /// reset.
    pub(crate) series_broken: bool,
    /// Whether the gap between two member lists suggests that the whole cluster was down.
    pub(crate) cluster_away: bool,
}

impl MemberTracker {
    /// Resets the timers that measure how long each member has had its status.
    ///
    /// Call this after a gap in observation.
    pub(crate) fn reset(&mut self) {
        for tracked in self.members.values_mut() {
            tracked.end_series();
            tracked.watch = None;
        }
        self.series_view_at = None;
    }

    /// Updates the tracked members from a member list that arrived at `now`.
    pub(crate) fn update(&mut self, view: &ClusterView, now: BootTime, limits: &Limits) -> ViewGap {
        let series_broken = match self.series_view_at {
            // After a change of the database leader, healthy members may be reported as Offline.
            Some(before) => {
                view.requested_at().since(before) > limits.pass_gap()
                    || view.leader() != self.database_leader.as_ref()
            }
            None => true,
        };
        let silence = self.latest_view_at.map(|before| view.requested_at().since(before));
        let cluster_away = silence.is_some_and(|silence| silence >= limits.cluster_away_after);
        if series_broken {
            self.reset();
        }
        self.series_view_at = Some(view.requested_at());
        self.latest_view_at = self.series_view_at;
        self.database_leader = view.leader().cloned();
        for listed in view.members() {
            let tracked = self.members.entry(listed.name.clone()).or_default();
            // Count from the arrival of the answer, not from the request, so that the duration is never
            // overestimated.
            let series = |continues: bool, since: Option<BootTime>| continues.then(|| since.unwrap_or(now));
            tracked.offline_since = series(listed.status == ListedStatus::Offline, tracked.offline_since);
            tracked.online_since = series(listed.status.is_alive(), tracked.online_since);
            tracked.away_since = series(!listed.status.is_alive(), tracked.away_since);
        }
        // Every listed member is tracked by now, so any extra entries are members that left the cluster.
        let has_removed_members = self.members.len() > view.members().len();
        for (name, tracked) in self.members.iter_mut().filter(|_| has_removed_members) {
            if view.status(name).is_none() {
                tracked.end_series();
            }
        }
        ViewGap { series_broken, cluster_away }
    }

    /// Records which members answered the direct probes sent at `probed_at`.
    ///
    /// If a watched member answers, its count of consecutive Off readings is reset.
    pub(crate) fn update_reachability(
        &mut self,
        reports: &BTreeMap<MemberName, MemberReport>,
        probed_at: BootTime,
    ) {
        for member in reports.keys() {
            self.members.entry(member.clone()).or_default();
        }
        for (member, tracked) in &mut self.members {
            tracked.reachability.update(reports.get(member), probed_at);
            if let (Reachability::Answers, Some(watch)) = (tracked.reachability, &mut tracked.watch) {
                watch.streak.interrupt();
            }
        }
    }

    /// Finds another member that stopped answering right after `switched_off` was sent a power-off.
    ///
    /// The BMC may have switched off that other member by mistake. `sent` is the time of the power-off
    /// request. A member is no longer suspected if it stopped answering more than `Limits::silent_after_send`
    /// ago and Incus still lists it as alive.
    pub(crate) fn fell_silent_after(
        &self,
        switched_off: &MemberName,
        sent: BootTime,
        view: &ClusterView,
        now: BootTime,
        limits: &Limits,
    ) -> Option<&MemberName> {
        let is_soon_after_send = |at: BootTime| at >= sent && at.since(sent) <= limits.silent_after_send;
        let mut suspects = view.members().iter().filter(|listed| listed.name != *switched_off);
        let suspect = suspects.find(|listed| {
            let reachability =
                self.members.get(&listed.name).map(|tracked| tracked.reachability).unwrap_or_default();
            match reachability {
                Reachability::Answers => false,
                // The member never answered this leader, so estimate when it failed: at most one heartbeat
                // round after its last heartbeat.
                Reachability::Unknown | Reachability::Silent { answered: false, .. }
                    if listed.status == ListedStatus::Offline =>
                {
                    listed
                        .heartbeat
                        .is_some_and(|h| is_soon_after_send(now.earlier(h.age) + limits.heartbeat_round))
                }
                Reachability::Unknown => false,
                Reachability::Silent { since, .. } => {
                    is_soon_after_send(since)
                        && !(listed.status.is_alive() && now.since(since) > limits.silent_after_send)
                }
            }
        })?;
        self.members.get_key_value(&suspect.name).map(|(name, _)| name)
    }

    /// Returns the members whose BMCs are being watched, each with the state of its watch.
    pub(crate) fn watches(&self) -> impl Iterator<Item = (&MemberName, &Watch)> {
        self.members.iter().filter_map(|(member, tracked)| Some((member, tracked.watch.as_ref()?)))
    }

    pub(crate) fn member_mut(&mut self, member: &MemberName) -> &mut TrackedMember {
        self.members.entry(member.clone()).or_default()
    }
}
