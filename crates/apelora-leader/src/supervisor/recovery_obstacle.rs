//! Decides whether the instances of a member may be restarted elsewhere.

use apelora_fencing::bmc_map::MapState;
use apelora_fencing::cluster_view::{ClusterView, Healing, ListedMember, ListedStatus};
use apelora_fencing::obstacle::Obstacle;
use apelora_fencing::proof_kind::{NetworkLeaseRule, Recheck};
use apelora_fencing::stored_rows::{MemberRow, ProofRow};
use apelora_fencing::{BootTime, MemberName};
use apelora_lease::Standing;

use crate::member_tracker::TrackedMember;
use crate::supervisor::wrong_server::Suspicion;
use crate::supervisor::{LatestPass, Supervisor};

/// A member that is proven off and listed in a recent pass.
struct Case<'a> {
    supervisor: &'a Supervisor,
    now: BootTime,
    latest: &'a LatestPass,
    view: &'a ClusterView,
    listed: &'a ListedMember,
    row: &'a MemberRow,
    proof: &'a ProofRow,
    tracked: Option<&'a TrackedMember>,
}

/// All checks must pass before a restart. The first obstacle is shown.
///
/// [`storage_lease`] must stay last: locks are taken over if it is the only obstacle.
const CHECKS: [fn(&Case<'_>) -> Option<Obstacle>; 9] = [
    status,
    unstored_return,
    absence,
    healing,
    recheck,
    silenced_neighbour,
    swap,
    network_lease,
    storage_lease,
];

impl Supervisor {
    /// Whether instances of `member` may be restarted elsewhere now.
    pub fn may_recover(&self, now: BootTime, member: &MemberName) -> bool {
        self.recovery_obstacle(now, member).is_none()
    }

    /// Why instances of `member` may not be restarted elsewhere now; `None` if they may.
    pub fn recovery_obstacle(&self, now: BootTime, member: &MemberName) -> Option<Obstacle> {
        self.case(now, member).map_or_else(Some, |case| CHECKS.iter().find_map(|check| check(&case)))
    }

    /// Collects what the checks need, or says what is missing.
    fn case(&self, now: BootTime, member: &MemberName) -> Result<Case<'_>, Obstacle> {
        let latest = self.latest.as_deref().filter(|_| self.is_leading(now)).ok_or(Obstacle::NotLeading)?;
        let row = latest.stored.members.get(member).ok_or(Obstacle::NotProven)?;
        let proof = row.valid_proof().ok_or(Obstacle::NotProven)?;
        let is_old =
            self.tracker.series_view_at.is_none_or(|view_at| now.since(view_at) > self.limits.pass_gap());
        let view = latest.view.as_ref().filter(|_| !is_old).ok_or(Obstacle::Unreadable)?;
        let listed = view.listed(member).ok_or(Obstacle::NotListed)?;
        Ok(Case {
            supervisor: self,
            now,
            latest,
            view,
            listed,
            row,
            proof,
            tracked: self.tracker.members.get(member),
        })
    }
}

impl Case<'_> {
    fn is_away_since_proof(&self) -> bool {
        self.supervisor.is_away_since_proof(self.view.requested_at(), &self.listed.name, self.row)
    }
}

fn status(Case { listed, .. }: &Case<'_>) -> Option<Obstacle> {
    let may_run = !matches!(listed.status, ListedStatus::Offline | ListedStatus::Moved(_));
    may_run.then(|| Obstacle::Listed(listed.status.clone()))
}

fn unstored_return(case: &Case<'_>) -> Option<Obstacle> {
    case.supervisor.writes.has_unstored_return(&case.listed.name).then_some(Obstacle::NotProven)
}

/// The member has stayed away since its proof.
fn absence(case: &Case<'_>) -> Option<Obstacle> {
    let stayed_away = match (case.row.heartbeat, case.listed.heartbeat) {
        (Some(before), Some(heartbeat)) => before == heartbeat.at,
        _ => case.is_away_since_proof(),
    };
    // An evacuated member has no heartbeat to compare, so a new leader repeats the readings of a watch.
    let off = case.tracked.and_then(|tracked| tracked.off_since.zip(tracked.off_at));
    let gap = case.supervisor.limits.off_gap_watched;
    match off.filter(|_| case.listed.status != ListedStatus::Offline) {
        _ if stayed_away => None,
        Some((first, last)) if last.since(first) >= gap => None,
        Some((first, _)) if case.now.since(first) < 3 * gap => Some(Obstacle::NotReadAgain),
        _ => Some(Obstacle::NotWatched),
    }
}

fn healing(Case { latest, .. }: &Case<'_>) -> Option<Obstacle> {
    (latest.healing != Healing::Off).then_some(Obstacle::Healing(latest.healing))
}

/// The leader has tried to read the BMC again if the proof may be stale, as after a slow commit or a new election.
///
/// The server may have been switched on since, and sends no heartbeat while it boots.
fn recheck(case: &Case<'_>) -> Option<Obstacle> {
    let is_needed = match case.proof.kind.rules().recheck {
        Recheck::Always => true,
        Recheck::AfterOffOrGap => case.row.boot.was_off() || !case.is_away_since_proof(),
        Recheck::AfterGap => !case.is_away_since_proof(),
        Recheck::Never => false,
    };
    let is_recent = |at: BootTime| case.now.since(at) <= case.supervisor.limits.recheck_interval;
    let is_done =
        case.tracked.is_some_and(|it| it.off_at.is_some_and(is_recent) || it.rechecked_at.is_some());
    match &case.latest.map {
        _ if is_done || !is_needed => None,
        // It is unknown whether the member has a BMC.
        MapState::Invalid => Some(Obstacle::InvalidMap),
        map => map.entry(&case.listed.name).map(|_| Obstacle::NotReadAgain),
    }
}

/// No other member fell silent right after the power-off, unless its own BMC shows that it is on.
fn silenced_neighbour(Case { supervisor, latest, view, listed, .. }: &Case<'_>) -> Option<Obstacle> {
    let suspects = supervisor.silenced_by_power_off_of(
        latest.decided_at,
        &listed.name,
        view,
        &latest.map,
        &latest.stored,
    );
    match suspects.iter().find(|(_, suspicion)| *suspicion != Suspicion::Unread) {
        Some((other, _)) => Some(Obstacle::FellSilent((*other).clone())),
        None => suspects.first().map(|_| Obstacle::NotReadAgain),
    }
}

fn swap(case: &Case<'_>) -> Option<Obstacle> {
    let earlier = || case.tracked?.swap_suspect.as_ref();
    let suspect = case.supervisor.possibly_swapped_with(&case.listed.name, case.latest).or_else(earlier);
    suspect.filter(|_| case.proof.kind.rules().may_hit_another_server).cloned().map(Obstacle::MayBeSwapped)
}

/// The member's network lease has ended, if the proof relies on that or can have it as a second witness.
fn network_lease(Case { supervisor, now, listed, proof, .. }: &Case<'_>) -> Option<Obstacle> {
    let is_bar = proof.kind.rules().network_lease == NetworkLeaseRule::IsBar;
    let is_ending = matches!(supervisor.standing(*now, &listed.name), Standing::Barred(_));
    supervisor.awaits_network_lease(*now, &listed.name, proof).then_some(if is_bar && !is_ending {
        Obstacle::BarUnconfirmed
    } else {
        Obstacle::NetworkLease
    })
}

/// The member's storage lease is released or dead, or should be by now according to sanlock's timeouts.
fn storage_lease(Case { supervisor, listed, proof, .. }: &Case<'_>) -> Option<Obstacle> {
    let wait =
        supervisor.storage_lease_watch.lease_wait(&supervisor.settings.storage_leases, &listed.name)?;
    (proof.kind.rules().waits_for_storage_lease && proof.age < wait).then_some(Obstacle::StorageLease)
}
