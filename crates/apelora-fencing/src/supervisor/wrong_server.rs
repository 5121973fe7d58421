//! Detects signs that the BMC mapped to one member actually controls another member's server.

use std::time::Duration;

use crate::cluster_view::{ClusterView, ListedStatus};
use crate::decision_input::HardwareMatch;
use crate::ids::MemberName;
use crate::member_tracker::{Reachability, TrackedMember};
use crate::stored_rows::{ProofKind, StoredState};
use crate::supervisor::{LatestPass, Supervisor};
use crate::time::BootTime;
use crate::write::{Contradiction, Withdrawal};

impl Supervisor {
    /// Withdraws a member's proof if its power-off may have hit the wrong server.
    ///
    /// That is the case if another member fell silent right after the power-off and is still down.
    pub(super) fn withdraw_contradicted_proofs(
        &mut self,
        now: BootTime,
        view: &ClusterView,
        stored: &mut StoredState,
    ) {
        let mut contradicted = Vec::new();
        for (member, _) in stored.members.iter().filter(|(_, row)| row.is_proven_off()) {
            let Some(other) = self.silenced_by_power_off_of(now, member, view, stored) else { continue };
            if self.stays_down(now, other, view) {
                contradicted.push((member.clone(), other.clone()));
            }
        }
        for (member, other) in contradicted {
            // Distrust both BMCs at once, so that a power-off in preparation is cancelled too.
            if let Some(row) = stored.members.get_mut(&other) {
                row.distrusted = true;
            }
            let Some(row) = stored.members.get_mut(&member) else { continue };
            row.proof = None;
            row.distrusted = true;
            let contradiction = Contradiction::FellSilent(other);
            let withdrawal = Withdrawal { member, incarnation: row.incarnation, contradiction };
            if !self.writes.pending.withdrawals.contains(&withdrawal) {
                self.writes.pending.withdrawals.push(withdrawal);
            }
        }
    }

    /// Finds another member that fell silent right after `member` was switched off.
    pub(crate) fn silenced_by_power_off_of(
        &self,
        now: BootTime,
        member: &MemberName,
        view: &ClusterView,
        stored: &StoredState,
    ) -> Option<&MemberName> {
        let proof = stored.members.get(member)?.valid_proof()?;
        let sends = stored.sends.iter().filter(|send| send.member == *member);
        let sent = now.earlier(sends.map(|send| send.age).min()?);
        (proof.kind == ProofKind::PowerOff)
            .then(|| self.tracker.fell_silent_after(member, sent, view, now, &self.limits))?
    }

    /// Whether `member` has been down long enough to rule out a brief glitch.
    fn stays_down(&self, now: BootTime, member: &MemberName, view: &ClusterView) -> bool {
        let Some(tracked) = self.tracker.members.get(member) else { return false };
        match (view.status(member), tracked.reachability) {
            // After a change of the cluster's leader, healthy members are briefly listed as Offline.
            (Some(ListedStatus::Offline), _) => {
                tracked.offline_since.is_some_and(|since| now.since(since) >= self.limits.pass_interval)
            }
            // The cluster never lists an evacuated member as Offline.
            (Some(status), Reachability::Silent { since, answered: true }) if !status.is_alive() => {
                now.since(since) > self.limits.silent_after_send
            }
            _ => false,
        }
    }

    /// Finds a member whose BMC may be swapped with `member`'s in the BMC map.
    ///
    /// After such a swap, a power-off hits the wrong server. This can go unnoticed if neither member has a
    /// verified hardware UUID.
    ///
    /// A member is ruled out if it is still running, or if its own BMC has proven it off and still reads Off.
    pub(super) fn possibly_swapped_with<'a>(
        &self,
        member: &MemberName,
        latest: &'a LatestPass,
    ) -> Option<&'a MemberName> {
        let unverified =
            || latest.world.members.iter().filter(|facts| facts.hardware != HardwareMatch::Verified);
        if !unverified().any(|facts| facts.name == *member) {
            return None;
        }
        let proof_age = latest.stored.members.get(member)?.valid_proof()?.age;
        let suspect = unverified().find(|other| {
            let reads_off = other.proof == Some(ProofKind::PowerOff)
                && self.tracker.members.get(&other.name).is_some_and(|tracked| tracked.off_at.is_some());
            // A member that was removed from the cluster counts for as long as the BMC map names it.
            let may_be_off = other.status.is_none() || self.may_be_off(&other.name, proof_age);
            other.name != *member && !reads_off && may_be_off
        });
        suspect.map(|other| &other.name)
    }

    /// For each fenced member, remembers whether its BMC map entry may be swapped with another's.
    ///
    /// If fenced member A may be swapped with member B, the suspicion remains even after B comes back. Only a
    /// new Off reading for A clears it.
    pub(super) fn remember_possible_swaps(&mut self, latest: &LatestPass) {
        if latest.view.is_none() {
            return;
        }
        for (member, _) in latest.stored.members.iter().filter(|(_, row)| row.is_proven_off()) {
            if let Some(other) = self.possibly_swapped_with(member, latest) {
                self.tracker.member_mut(member).swap_suspect = Some(other.clone());
            }
        }
    }

    /// Whether `member` may have been off `proof_age` ago, when another member was proven off.
    fn may_be_off(&self, member: &MemberName, proof_age: Duration) -> bool {
        // The cluster needs time to notice a failure. Until then, only the member's own answer counts.
        let is_noticed = proof_age > self.limits.silent_after_send;
        let is_running =
            |tracked: &TrackedMember| tracked.answers() || (is_noticed && tracked.online_since.is_some());
        !self.tracker.members.get(member).is_some_and(is_running)
    }
}
