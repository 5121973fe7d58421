//! Decides whether the instances of a member may be restarted elsewhere, and explains why not.

use std::fmt;

use strum::IntoStaticStr;

use crate::bmc_map::MapState;
use crate::cluster_view::{Healing, ListedStatus};
use crate::ids::MemberName;
use crate::stored_rows::ProofKind;
use crate::supervisor::Supervisor;
use crate::supervisor::wrong_server::Suspicion;
use crate::time::BootTime;

/// Why instances of a member may not be restarted elsewhere now.
#[derive(Clone, Debug, PartialEq, Eq, IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum Obstacle {
    /// This worker does not lead, or has not finished a pass yet.
    NotLeading,
    /// The member is not proven off, or not any more.
    NotProven,
    /// The member list is too old or unreadable.
    Unreadable,
    /// The cluster does not list the member any more.
    NotListed,
    /// The member's status in the cluster does not show that it is dead.
    Listed(ListedStatus),
    /// The member may have been up again since it was proven off.
    ///
    /// No leader observed the member continuously, and its heartbeat times do not rule out that it was up.
    NotWatched,
    /// The cluster's own automatic healing is enabled, or is not known to be disabled.
    Healing(Healing),
    /// A BMC must be read again to confirm the proof: the member's, or that of another silent member.
    NotReadAgain,
    /// The member's BMC must be read again to confirm the proof, but the BMC map is invalid.
    InvalidMap,
    /// The named member fell silent right after the power-off, so the wrong server may have been switched
    /// off.
    FellSilent(MemberName),
    /// The given member is also silent, and the two members' BMCs may be swapped in the BMC map.
    MayBeSwapped(MemberName),
    /// The member still holds a storage lease.
    StorageLease,
    /// The member still answers requests sent directly to its address.
    Answers,
    /// The member answered a direct request after it was proven off, but has since stopped answering.
    WasAlive,
}

/// Formats the obstacle and its remedy as part of a sentence.
impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotLeading => f.write_str("this worker has not checked it yet"),
            Self::NotProven => f.write_str("it is not proven off, or not any more"),
            Self::Unreadable => f.write_str("the member list cannot be read"),
            Self::NotListed => f.write_str(
                "the cluster does not list it any more, so its return would go unnoticed; make sure that it cannot \
                 come back, then start by hand the moved instances that are stopped",
            ),
            Self::Listed(status) if status.is_alive() => {
                write!(f, "the cluster reports it as {}", status.as_str())
            }
            Self::Listed(status) => write!(
                f,
                "the cluster reports it as {}, which does not show whether it is running",
                status.as_str().escape_debug()
            ),
            Self::NotWatched => f.write_str(
                "nobody watched it since it was proven off, and the cluster does not show whether it ran meanwhile; make sure \
                 that it is off, then confirm that once more",
            ),
            Self::Healing(Healing::On) => f.write_str(
                "the cluster's own healing is on; switch it off with `incus config set cluster.healing_threshold=0`",
            ),
            Self::Healing(_) => f.write_str(
                "the cluster's healing setting cannot be read; if healing is off, set APELORA_INCUS_HEALING_OFF=1",
            ),
            Self::NotReadAgain => f.write_str("its proof is being checked once more"),
            Self::InvalidMap => f.write_str(
                "its BMC must be read once more, but the BMC map is invalid; correct the map",
            ),
            Self::FellSilent(other) => write!(
                f,
                "{other} fell silent when it was switched off: its BMC may switch {other}. Look at both servers"
            ),
            Self::MayBeSwapped(other) => write!(
                f,
                "{other} did not answer either and neither has a verified hardware UUID, so the BMC that reads Off may belong \
                 to {other}. Look at both servers"
            ),
            Self::StorageLease => f.write_str("its storage lease is not released yet"),
            Self::Answers => f.write_str(
                "it answers at its own address: it may be back, so nothing is moved or started; if it should not be \
                 running, switch it off",
            ),
            Self::WasAlive => f.write_str(
                "it was seen alive after it was proven off and may run its instances; make sure that it is off",
            ),
        }
    }
}

impl Supervisor {
    /// Returns one sentence for each lockspace whose leases are unusable, or whose locks cannot be taken over.
    pub fn lease_problems(&self) -> Vec<String> {
        // Leases are observed only together with the member list.
        let Some(view) = self.latest.as_ref().and_then(|latest| latest.view.as_ref()) else {
            return Vec::new();
        };
        let running: Vec<_> =
            view.members().iter().map(|listed| &listed.name).filter(|name| self.is_up(name)).collect();
        self.lease_watch.problems(&self.settings.leases, &running, self.settings.take_over_locks)
    }

    /// Whether instances of `member` may be restarted elsewhere now.
    pub fn may_recover(&self, now: BootTime, member: &MemberName) -> bool {
        self.recovery_obstacle(now, member).is_none()
    }

    /// Why instances of `member` may not be restarted elsewhere now; `None` if they may.
    ///
    /// Restarts are allowed only if all of the following hold:
    ///
    /// * A valid proof exists, and the member has not come back since the proof was stored.
    /// * The latest pass is at most two pass intervals old.
    /// * That pass lists the member as Offline or as evacuated.
    /// * The cluster does not restart instances itself.
    /// * If the proof may be stale, the leader has tried to read the BMC again.
    ///
    /// A `power-off` proof has three more conditions:
    ///
    /// * No other member fell silent right after the power-off, unless its own BMC shows that it is on.
    /// * The member's BMC is not suspected of being swapped with another silent member's.
    /// * The member's storage lease is released or dead, or should be by now according to sanlock's timeouts.
    pub fn recovery_obstacle(&self, now: BootTime, member: &MemberName) -> Option<Obstacle> {
        let latest = self.latest.as_ref().filter(|_| self.is_leading(now));
        let Some(latest) = latest else { return Some(Obstacle::NotLeading) };
        let Some(row) = latest.stored.members.get(member) else { return Some(Obstacle::NotProven) };
        let Some(proof) = row.valid_proof() else { return Some(Obstacle::NotProven) };
        if self.tracker.series_view_at.is_none_or(|view_at| now.since(view_at) > self.limits.pass_gap()) {
            return Some(Obstacle::Unreadable);
        }
        let Some(view) = &latest.view else { return Some(Obstacle::Unreadable) };
        let Some(listed) = view.listed(member) else { return Some(Obstacle::NotListed) };
        if !matches!(listed.status, ListedStatus::Offline | ListedStatus::Moved(_)) {
            return Some(Obstacle::Listed(listed.status.clone()));
        }
        if self.writes.has_unstored_return(member) {
            return Some(Obstacle::NotProven);
        }
        let is_away_since_proof = self.is_away_since_proof(view.requested_at(), member, row);
        let stayed_away = match (row.heartbeat, listed.heartbeat) {
            (Some(before), Some(heartbeat)) => before == heartbeat.at,
            _ => is_away_since_proof,
        };
        let tracked = self.tracker.members.get(member);
        // An evacuated member has no heartbeat to compare, so a new leader repeats the readings of a watch.
        let off = tracked.and_then(|tracked| tracked.off_since.zip(tracked.off_at));
        match off.filter(|_| listed.status != ListedStatus::Offline) {
            _ if stayed_away => {}
            Some((first, last)) if last.since(first) >= self.limits.off_gap_watched => {}
            Some((first, _)) if now.since(first) < 3 * self.limits.off_gap_watched => {
                return Some(Obstacle::NotReadAgain);
            }
            _ => return Some(Obstacle::NotWatched),
        }
        if latest.healing != Healing::Off {
            return Some(Obstacle::Healing(latest.healing));
        }
        // Require a new BMC reading if the proof may be stale, for example because the database was slow or
        // another leader stored it. The server may have been switched on since, and sends no heartbeat while
        // it boots.
        let is_power = proof.kind == ProofKind::PowerOff;
        let is_confirmed = proof.kind == ProofKind::Person && row.boot.was_off();
        let is_rechecked = tracked.is_some_and(|tracked| {
            let off = tracked.off_at.is_some_and(|at| now.since(at) <= self.limits.recheck_interval);
            off || tracked.rechecked_at.is_some()
        });
        if !is_rechecked && (is_power || is_confirmed || !is_away_since_proof) {
            // With an invalid map, it is unknown whether the member has a BMC.
            if latest.map == MapState::Invalid {
                return Some(Obstacle::InvalidMap);
            }
            if latest.map.entry(member).is_some() {
                return Some(Obstacle::NotReadAgain);
            }
        }
        if !is_power {
            return None;
        }
        let suspects =
            self.silenced_by_power_off_of(latest.decided_at, member, view, &latest.map, &latest.stored);
        match suspects.iter().find(|(_, suspicion)| *suspicion != Suspicion::Unread) {
            Some((other, _)) => return Some(Obstacle::FellSilent((*other).clone())),
            None if !suspects.is_empty() => return Some(Obstacle::NotReadAgain),
            None => {}
        }
        let earlier_suspect = || tracked?.swap_suspect.as_ref();
        if let Some(other) = self.possibly_swapped_with(member, latest).or_else(earlier_suspect) {
            return Some(Obstacle::MayBeSwapped(other.clone()));
        }
        let wait = self.lease_watch.lease_wait(&self.settings.leases, member);
        wait.is_some_and(|wait| proof.age < wait).then_some(Obstacle::StorageLease)
    }
}
