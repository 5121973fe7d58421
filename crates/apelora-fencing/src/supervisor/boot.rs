//! Detects members that may be booting.
//!
//! The leader expects a member to boot in two cases: its BMC read Off although Apelora sent no power-off, or
//! the whole cluster was down.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::cluster_view::{ClusterView, ListedMember, ListedStatus};
use crate::event::{MemberReport, Pass};
use crate::ids::MemberName;
use crate::member_tracker::TrackedMember;
use crate::proof::PowerState;
use crate::stored_rows::{Boot, BootSign, MemberRow, ProofKind, StoredState};
use crate::supervisor::{LatestPass, Supervisor};
use crate::time::BootTime;
use crate::write::{Contradiction, Withdrawal};

impl Supervisor {
    /// Looks for signs that members are booting, and queues a database write for each new sign.
    pub(crate) fn detect_boots(
        &mut self,
        pass: &Pass,
        view: &ClusterView,
        stored: &mut StoredState,
        cluster_away: bool,
    ) {
        for (member, sign) in &self.writes.pending.boots {
            if let Some(row) = stored.members.get_mut(member) {
                row.boot = row.boot.after(*sign, Duration::ZERO);
            }
        }
        let before = self.latest.iter().flat_map(|latest| &latest.stored.members);
        for (member, _) in before.filter(|(_, row)| row.power_locked) {
            let is_locked = stored.members.get(member).is_some_and(|row| row.power_locked);
            if !is_locked && view.status(member).is_some_and(ListedStatus::is_alive) {
                self.tracker.member_mut(member).unlocked_at = Some(view.requested_at());
            }
        }
        for listed in view.members().iter().filter(|listed| !listed.status.is_alive()) {
            let Some(row) = stored.members.get_mut(&listed.name).filter(|row| !row.is_proven_off()) else {
                continue;
            };
            let sign = if cluster_away || self.went_down_with_cluster(pass, view, listed, row) {
                BootSign::ClusterWasAway
            } else if self.has_read_off(view, listed, row) {
                BootSign::ReadsOff
            } else if row.boot == Boot::No
                && (self.was_recently_unlocked(view, listed)
                    || self.is_after_heartbeat(view, listed, |tracked| tracked.power_back_at))
            {
                BootSign::PowerCameBack
            } else {
                continue;
            };
            let boot = row.boot.after(sign, Duration::ZERO);
            if boot != row.boot {
                row.boot = boot;
                self.writes.pending.boots.insert(listed.name.clone(), sign);
            }
        }
    }

    /// Whether the member went down because the whole cluster restarted. This is inferred from the other
    /// members' uptimes.
    fn went_down_with_cluster(
        &self,
        pass: &Pass,
        view: &ClusterView,
        listed: &ListedMember,
        row: &MemberRow,
    ) -> bool {
        if listed.status != ListedStatus::Offline {
            return false;
        }
        match row.boot {
            Boot::No | Boot::WasOff => {
                // If the last heartbeat is unknown, assume that the member has been silent for one boot time.
                let silent_for = listed.heartbeat.map_or(self.limits.boot_time, |heartbeat| heartbeat.age);
                let (started, total) = started_within(silent_for, view, &pass.reports);
                started > 0 && 2 * started >= total
            }
            // The member is booting already. Some members may start late after the same outage, so assume a
            // new outage only if all running members started after this boot began.
            Boot::Since(age) | Boot::Paused(age) => {
                let (started, total) = started_within(age, view, &pass.reports);
                started > 0 && started == total
            }
            Boot::Awaited | Boot::Over => false,
        }
    }

    /// Whether the member's power lock was released recently, and the member has sent no heartbeat since.
    fn was_recently_unlocked(&self, view: &ClusterView, listed: &ListedMember) -> bool {
        let unlocked_at = self.tracker.members.get(&listed.name).and_then(|tracked| tracked.unlocked_at);
        let last = listed.heartbeat.map(|heartbeat| view.requested_at().earlier(heartbeat.age));
        unlocked_at.is_some_and(|at| {
            view.requested_at().since(at) <= self.limits.unlock_pause && last.is_none_or(|last| last <= at)
        })
    }

    /// Whether there is an unstored Off reading that is newer than the member's last heartbeat.
    ///
    /// An Off reading is not stored while Incus lists the member as alive. Nor is it stored if its power-off
    /// ends without a proof.
    fn has_read_off(&self, view: &ClusterView, listed: &ListedMember, row: &MemberRow) -> bool {
        row.boot == Boot::No && self.is_after_heartbeat(view, listed, |tracked| tracked.off_at)
    }

    /// Whether a BMC reading is newer than the member's last heartbeat. `read_at` returns the time of that
    /// reading.
    fn is_after_heartbeat(
        &self,
        view: &ClusterView,
        listed: &ListedMember,
        read_at: impl Fn(&TrackedMember) -> Option<BootTime>,
    ) -> bool {
        let Some(tracked) = self.tracker.members.get(&listed.name) else { return false };
        // If the last heartbeat is unknown, use the time at which this leader first saw the member down.
        let heartbeat = listed.heartbeat.map(|heartbeat| view.requested_at().earlier(heartbeat.age));
        let last = heartbeat.or(tracked.away_since);
        read_at(tracked).is_some_and(|read_at| last.is_some_and(|last| read_at > last))
    }

    /// Handles a power state that the BMC of a member reported.
    ///
    /// If the member is down and its BMC changes from Off to On, the leader withdraws the member's proof and
    /// the member counts as booting.
    pub(crate) fn handle_power_state(&mut self, now: BootTime, member: &MemberName, power: PowerState) {
        let tracked = self.tracker.member_mut(member);
        let read_off = tracked.off_at.is_some();
        tracked.record_power(power, now);
        let is_away = |latest: &LatestPass| latest.stored.members.get(member).is_some_and(|row| !row.online);
        let latest = self.latest.as_mut().filter(|latest| is_away(latest)).map(Arc::make_mut);
        let Some(row) = latest.and_then(|latest| latest.stored.members.get_mut(member)) else {
            // The member is not stored as down yet. Remember that its power came back, so that a later pass
            // can detect the boot.
            if read_off && power.is_running() {
                tracked.power_back_at = Some(now);
            }
            return;
        };
        // Without an earlier Off, an On does not contradict a person's confirmation or a dead lease.
        let was_off = row.boot.was_off() || read_off;
        let proof = row.valid_proof().filter(|_| power.is_running());
        let contradicted = proof.filter(|proof| was_off || proof.kind == ProofKind::PowerOff).copied();
        let came_back = was_off || row.boot == Boot::Awaited || contradicted.is_some();
        let sign = match power {
            PowerState::Off => BootSign::ReadsOff,
            power if power.is_running() && came_back => BootSign::PowerCameBack,
            _ => return,
        };
        let boot = row.boot.after(sign, Duration::ZERO);
        if sign == BootSign::PowerCameBack {
            // Drop any queued proof, because this On reading is newer and contradicts it.
            self.writes.pending.proofs.remove(member);
        }
        if let Some(proof) = contradicted {
            let contradiction = Contradiction::Reads(power);
            let withdrawal =
                Withdrawal { member: member.clone(), incarnation: proof.incarnation, contradiction };
            if !row.boot.was_off() {
                self.writes.pending.boots.insert(member.clone(), BootSign::ReadsOff);
            }
            self.writes.pending.withdrawals.push(withdrawal);
            // Clear the cached proof now, so that no instance is restarted before the next pass.
            row.proof = None;
        } else if boot != row.boot {
            self.writes.pending.boots.insert(member.clone(), sign);
        }
        row.boot = boot;
    }
}

/// Counts the running members that booted less than `time` ago.
///
/// Returns that count, and the number of running members whose uptime is known.
fn started_within(
    time: Duration,
    view: &ClusterView,
    reports: &BTreeMap<MemberName, MemberReport>,
) -> (usize, usize) {
    let alive = view.members().iter().filter(|listed| listed.status.is_alive());
    let uptimes: Vec<_> = alive.filter_map(|listed| reports.get(&listed.name)?.uptime).collect();
    (uptimes.iter().filter(|up| **up < time).count(), uptimes.len())
}
