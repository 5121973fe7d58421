//! Tracks what the current leader has observed about each member from pass to pass.
//!
//! A status series is an unbroken run of passes in which a member had the same status.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::Range;
use std::time::Duration;

use apelora_fencing::cluster_view::{ClusterView, ListedStatus, MemberReport, SignOfLife, is_minority};
use apelora_fencing::limits::{LATE_PORT_TIME, MIN_OUTAGE, SHUTDOWN_TAIL, STALE_LIST_TIME};
use apelora_fencing::proof::{PowerState, Reading};
use apelora_fencing::stored_rows::ValveSign;
use apelora_fencing::{BootTime, Limits, MemberName, ReasonCode};

use crate::PossibleOutage;
use crate::bmc_watch::Watch;
use crate::power_off::retries::Attempts;
use crate::supervisor::cut_off::BarOfProof;
use crate::supervisor::history::History;

/// What this leader has observed of one member.
#[derive(Clone, Debug, Default)]
pub(crate) struct TrackedMember {
    /// Its address in the latest member list that named it.
    pub(crate) address: Option<IpAddr>,
    /// The start of the current unbroken run of passes in which the member was Offline.
    pub(crate) offline_since: Option<BootTime>,
    /// The start of the current unbroken run of passes in which the member was alive.
    pub(crate) online_since: Option<BootTime>,
    /// The time since which no pass has seen the member listed as alive.
    pub(crate) away_since: Option<BootTime>,
    /// When the latest member list that showed the member as alive was requested. A stale list needs the member's answer.
    pub(crate) alive_at: Option<BootTime>,
    /// The member's latest sign of life since it was last listed as alive, and when it was asked.
    pub(crate) life: Option<(SignOfLife, BootTime)>,
    /// When the member showed the first of these signs. It is for display only.
    pub(crate) life_since: Option<BootTime>,
    /// The start and end of a long time without a readable member list, after which the member was not back.
    pub(crate) blackout: Option<(BootTime, BootTime)>,
    /// The latest outage of the network, unless the member is known to have failed apart from it.
    pub(crate) outage: Option<PossibleOutage>,
    /// The first and the last pass that saw the member's latest power lock.
    pub(crate) locked: Option<(BootTime, BootTime)>,
    /// Whether a pass has seen its present failure while it had no operator's lock.
    pub(crate) has_failed_unlocked: bool,
    /// Since when it has run, evacuated or being restored, without a lock or a hold. It is for display only.
    pub(crate) unattended_since: Option<BootTime>,
    /// Since when it has been listed as Evacuating or Restoring without such an operation. It is for display only.
    pub(crate) stuck_since: Option<BootTime>,
    /// Why no power-off may begin, and until when.
    pub(crate) bmc_pause: Option<(ReasonCode, BootTime)>,
    pub(crate) attempts: Attempts,
    /// Until when no bar may begin, because one has failed.
    pub(crate) bar_paused_until: Option<BootTime>,
    /// The newest sign about its valve, and the time that the sign's age refers to.
    pub(crate) valve_sign: Option<(BootTime, ValveSign)>,
    /// Since when its lease agent has answered no round.
    pub(crate) agent_silent_since: Option<BootTime>,
    /// The valve in its lease agent's latest report, and since when it has reported that. It is for display only.
    pub(crate) last_valve: Option<(apelora_lease::Valve, BootTime)>,
    /// The bar that belongs to the member's proof.
    pub(crate) bar: Option<BarOfProof>,
    /// For how long this leader has been able to send that bar, and when it last counted.
    pub(crate) witness_wait: Option<(Duration, BootTime)>,
    pub(crate) last_audited: Option<LastRefusal>,
    /// The watch that reads the member's BMC.
    pub(crate) watch: Option<Watch>,
    /// When the member's BMC last read Off. The field is cleared when the BMC reports a running system.
    pub(crate) off_at: Option<BootTime>,
    /// When the BMC first read Off since it last reported a running system.
    pub(crate) off_since: Option<BootTime>,
    /// The state of a running system that the BMC has reported since it last read Off, if any.
    pub(crate) running: Option<PowerState>,
    /// When the latest reading of exactly On began.
    pub(crate) on_at: Option<BootTime>,
    /// When the latest successful reading began.
    pub(crate) read_at: Option<BootTime>,
    /// When the BMC's reading changed from Off to On. A later pass uses this to detect the boot.
    ///
    /// The time is recorded here only if the database does not list the member as down yet.
    pub(crate) power_back_at: Option<BootTime>,
    /// When the member's BMC was last read to check an existing proof.
    pub(crate) rechecked_at: Option<BootTime>,
    /// Whether the member answers requests sent directly to its address.
    pub(crate) reachability: Reachability,
    pub(crate) daemon: Daemon,
    /// When the member's power lock was released, if the member was listed as alive at that time.
    pub(crate) unlocked_at: Option<BootTime>,
    /// Another, silent member whose BMC map entry may have been mixed up with this member's.
    ///
    /// The field is cleared when this member's BMC next reads Off.
    pub(crate) swap_suspect: Option<MemberName>,
    pub(crate) history: History,
}

/// The last refused power-off that was written to the audit trail.
#[derive(Clone, Debug)]
pub(crate) struct LastRefusal {
    pub(crate) reasons: BTreeSet<ReasonCode>,
    pub(crate) at: BootTime,
    /// How many rows in a row had these reasons.
    pub(crate) rows: u8,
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

/// What the probes have shown of a member's daemon.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) enum Daemon {
    /// It has not answered, or the server has fallen silent while it ran.
    #[default]
    Unknown,
    /// It has answered the latest probe.
    Serves,
    /// It has stopped while its server still answered, and has not answered since.
    Stopped {
        /// Whether the member has had a shutdown lock since.
        is_announced: bool,
        /// The time of the first probe that showed it.
        since: BootTime,
    },
}

impl Daemon {
    fn update(&mut self, report: &MemberReport, now: BootTime) {
        *self = match (*self, report.answers, report.life) {
            (Self::Serves | Self::Unknown, Some(true), Some(SignOfLife::DaemonAway)) => {
                Self::Stopped { is_announced: false, since: now }
            }
            (Self::Serves, Some(false), _) => Self::Unknown,
            (_, Some(true), None | Some(SignOfLife::ReachesDatabase)) => Self::Serves,
            (unchanged, ..) => unchanged,
        };
    }
}

impl TrackedMember {
    /// Forgets how long the member has had its status.
    const fn end_series(&mut self) {
        self.offline_since = None;
        self.online_since = None;
        self.away_since = None;
    }

    /// How much longer its switch port may be late; `None` if it is alive, or that time is over.
    pub(crate) fn late_left(&self, now: BootTime) -> Option<Duration> {
        let left = (self.outage?.ended_at + LATE_PORT_TIME).since(now);
        (self.away_since.is_some() && !left.is_zero()).then_some(left)
    }

    /// Whether the member answered the latest request sent directly to its address.
    pub(crate) fn answers(&self) -> bool {
        self.reachability == Reachability::Answers
    }

    /// Whether it has answered this leader's probes, and no longer does.
    pub(crate) const fn has_fallen_silent(&self) -> bool {
        matches!(self.reachability, Reachability::Silent { answered: true, .. })
    }

    /// Whether a probe has seen its daemon stop.
    pub(crate) const fn has_stopped_daemon(&self) -> bool {
        matches!(self.daemon, Daemon::Stopped { .. })
    }

    /// Whether its daemon has stopped under a shutdown lock. A daemon that stops alone leaves its instances running.
    pub(crate) const fn has_announced_shutdown(&self) -> bool {
        matches!(self.daemon, Daemon::Stopped { is_announced: true, .. })
    }

    /// Whether it has fallen silent soon after its daemon stopped. A shutdown lock has a boot time of its own.
    pub(crate) fn has_shut_down_without_lock(&self) -> bool {
        matches!(
            (self.daemon, self.reachability),
            (Daemon::Stopped { is_announced: false, since: stopped_at }, Reachability::Silent { since, .. })
                if since.since(stopped_at) <= SHUTDOWN_TAIL
        )
    }

    /// Stores a reading of the member's BMC.
    pub(crate) fn record_power(&mut self, reading: &Reading, now: BootTime) {
        self.read_at = Some(reading.began());
        match reading.power() {
            PowerState::Off => {
                (self.off_at, self.running, self.swap_suspect) = (Some(now), None, None);
                self.off_since.get_or_insert(now);
            }
            PowerState::Unknown => {}
            power => {
                (self.off_at, self.off_since, self.running) = (None, None, Some(power));
                if power == PowerState::On {
                    self.on_at = Some(reading.began());
                }
            }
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
    /// When the latest readable member list was requested, or when this leader was elected.
    ///
    /// Unlike `series_view_at`, this field is not reset after a gap between passes.
    pub(crate) latest_view_at: BootTime,
    /// The latest time in which a member list may show a dead member as Online.
    pub(crate) stale: Range<BootTime>,
    /// Whether half of the members or more counted as Offline in the latest member list.
    pub(crate) lacks_majority: bool,
    /// The latest pass that saw an evacuation or a restore run, begin or end. It is for display only.
    pub(crate) moving_at: Option<BootTime>,
    /// The latest outage that the worker's [`crate::NetworkWatch`] has reported.
    pub(crate) outage: Option<PossibleOutage>,
    /// The member that leads the Incus cluster's database, according to the latest member list.
    pub(crate) database_leader: Option<MemberName>,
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
    ///
    /// Returns whether observation was interrupted. If so, the timers of the members' statuses were reset.
    pub(crate) fn update(&mut self, view: &ClusterView, now: BootTime, limits: &Limits) -> bool {
        let series_broken = match self.series_view_at {
            // After a change of the database leader, healthy members may be reported as Offline.
            Some(before) => {
                view.requested_at().since(before) > limits.pass_gap()
                    || view.leader() != self.database_leader.as_ref()
            }
            None => true,
        };
        let before = std::mem::replace(&mut self.latest_view_at, view.requested_at());
        let blackout =
            (view.requested_at().since(before) >= limits.cluster_away_after).then_some((before, now));
        if view.requested_at().since(before) >= MIN_OUTAGE {
            self.stale = view.requested_at()..now + STALE_LIST_TIME;
        }
        let is_stale = self.stale.contains(&view.requested_at());
        let offline = view.members().iter().filter(|listed| listed.status.counts_offline()).count();
        let has_majority = is_minority(offline, view.members().len());
        // The members of a healing network return one by one, so the last ones get a new grace period.
        let has_regained_majority =
            std::mem::replace(&mut self.lacks_majority, !has_majority) && has_majority;
        if series_broken {
            self.reset();
        }
        self.series_view_at = Some(view.requested_at());
        self.database_leader = view.leader().cloned();
        for listed in view.members() {
            let tracked = self.members.entry(listed.name.clone()).or_default();
            tracked.address = listed.address;
            // Count from the arrival of the answer, not from the request, so that the duration is never
            // overestimated.
            let series = |continues: bool, since: Option<BootTime>| continues.then(|| since.unwrap_or(now));
            let offline_since = tracked.offline_since.filter(|_| !has_regained_majority);
            tracked.offline_since = series(listed.status == ListedStatus::Offline, offline_since);
            tracked.online_since = series(listed.status.is_alive(), tracked.online_since);
            tracked.away_since = series(!listed.status.is_alive(), tracked.away_since);
            if listed.status.is_alive() && !is_stale {
                (tracked.alive_at, tracked.bmc_pause) = (Some(view.requested_at()), None);
                (tracked.life, tracked.blackout, tracked.attempts) = (None, None, Attempts::default());
                tracked.bar_paused_until = None;
            } else {
                tracked.blackout = blackout.or(tracked.blackout);
            }
        }
        // Every listed member is tracked by now, so any extra entries are members that left the cluster.
        let has_removed_members = self.members.len() > view.members().len();
        for (name, tracked) in self.members.iter_mut().filter(|_| has_removed_members) {
            if view.status(name).is_none() {
                tracked.end_series();
            }
        }
        series_broken
    }

    /// Whether the latest member list may be stale, and the member has not answered since such lists began.
    pub(crate) fn is_unconfirmed(&self, member: &MemberName) -> bool {
        let alive_at = self.members.get(member).and_then(|tracked| tracked.alive_at);
        self.stale.contains(&self.latest_view_at) && alive_at < Some(self.stale.start)
    }

    /// Notes which members may still be waiting for their switch port after `outage`. Call this after [`Self::update`].
    pub(crate) fn update_outage(
        &mut self,
        view: &ClusterView,
        outage: Option<PossibleOutage>,
        limits: &Limits,
    ) {
        let is_new = std::mem::replace(&mut self.outage, outage) != outage;
        for listed in view.members() {
            let tracked = self.member_mut(&listed.name);
            if is_new {
                tracked.outage = outage.map(|outage| outage.merged(tracked.outage));
            }
            // A member is still listed as alive for two rounds after its last heartbeat.
            let estimate = tracked.alive_at.map(|at| at.earlier(2 * limits.heartbeat_round));
            let heartbeat = listed.heartbeat.map(|it| view.requested_at().earlier(it.age)).or(estimate);
            tracked.outage.take_if(|outage| !listed.status.is_alive() && heartbeat > Some(outage.began_by));
        }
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
            if let Some(report) = reports.get(member) {
                tracked.daemon.update(report, probed_at);
            }
            if tracked.online_since.is_some()
                && reports.get(member).is_some_and(|it| it.answers == Some(true))
            {
                tracked.alive_at = Some(probed_at);
            }
            if let Some(sign) = reports.get(member).and_then(|report| report.life)
                && tracked.away_since.is_some()
            {
                if tracked.life.is_none() {
                    tracked.life_since = Some(probed_at);
                }
                tracked.life = Some((sign, probed_at));
            }
            if let (Reachability::Answers, Some(watch)) = (tracked.reachability, &mut tracked.watch) {
                watch.streak.interrupt();
            }
        }
    }

    /// Since when a member that is not listed as alive has left probes unanswered.
    ///
    /// Returns `None` if the silence may only mean that this worker cannot probe any member.
    pub(crate) fn silent_since(&self, member: &MemberName) -> Option<BootTime> {
        let tracked = self.members.get(member)?;
        let since = match tracked.reachability {
            Reachability::Answers => return None,
            Reachability::Silent { since, answered: true } => since,
            Reachability::Silent { since, .. } if self.members.values().any(TrackedMember::answers) => since,
            Reachability::Silent { .. } | Reachability::Unknown => tracked.off_since?,
        };
        // The pass that first finds a member away has not probed it, so what is known is old.
        let away_since = tracked.away_since.filter(|at| Some(*at) < self.series_view_at)?;
        Some(since.max(away_since))
    }

    /// Finds the other members that stopped answering right after `switched_off` was sent a power-off.
    ///
    /// The BMC may have switched off one of them by mistake. `sent` is the time of the power-off
    /// request. A member is no longer suspected if it stopped answering more than `Limits::silent_after_send`
    /// ago and Incus still lists it as alive.
    pub(crate) fn fell_silent_after<'a>(
        &'a self,
        switched_off: &'a MemberName,
        sent: BootTime,
        view: &'a ClusterView,
        now: BootTime,
        limits: &'a Limits,
    ) -> impl Iterator<Item = &'a MemberName> {
        let is_soon_after_send = move |at: BootTime| at >= sent && at.since(sent) <= limits.silent_after_send;
        let others = view.members().iter().filter(move |listed| listed.name != *switched_off);
        let suspects = others.filter(move |listed| {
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
        });
        suspects.map(|listed| &listed.name)
    }

    /// Returns the members whose BMCs are being watched, each with the state of its watch.
    pub(crate) fn watches(&self) -> impl Iterator<Item = (&MemberName, &Watch)> {
        self.members.iter().filter_map(|(member, tracked)| Some((member, tracked.watch.as_ref()?)))
    }

    pub(crate) fn member_mut(&mut self, member: &MemberName) -> &mut TrackedMember {
        self.members.entry(member.clone()).or_default()
    }
}
