//! Detects signs that the BMC mapped to one member actually controls another member's server.

use std::time::Duration;

use apelora_fencing::bmc_map::{MapState, Provider};
use apelora_fencing::cluster_view::{ClusterView, ListedStatus};
use apelora_fencing::decision_input::HardwareMatch;
use apelora_fencing::stored_rows::StoredState;
use apelora_fencing::write::{Contradiction, Withdrawal};
use apelora_fencing::{BootTime, MemberName};

use crate::build_decision_input::cloned_uuid;
use crate::event::{Effect, Pass};
use crate::member_tracker::{Reachability, TrackedMember};
use crate::supervisor::{LatestPass, Supervisor};

/// What is known about a member that fell silent right after another one's power-off.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Suspicion {
    /// The member's own BMC can show that the power-off did not hit it, and has not been read yet.
    Unread,
    /// The member's own BMC has not read On, or cannot be read.
    NotOn,
    /// The member's own BMC cannot rule out that the power-off hit it.
    Unverifiable,
}

impl Supervisor {
    /// Withdraws a member's proof if its power-off may have hit the wrong server.
    ///
    /// That is the case if another member fell silent right after the power-off and is still down.
    pub(super) fn withdraw_contradicted_proofs(
        &mut self,
        now: BootTime,
        view: &ClusterView,
        map: &MapState,
        stored: &mut StoredState,
    ) {
        let mut contradicted = Vec::new();
        for (member, _) in stored.members.iter().filter(|(_, row)| row.is_proven_off()) {
            let mut suspects = self.silenced_by_power_off_of(now, member, view, map, stored).into_iter();
            let is_hit = |(other, suspicion): &(&MemberName, Suspicion)| {
                *suspicion != Suspicion::Unread && self.stays_down(now, other, view)
            };
            if let Some((other, _)) = suspects.find(is_hit) {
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

    /// Finds the other members that fell silent right after `member` was switched off, and may have been hit.
    ///
    /// A member was not hit if its own BMC has read On since, provided that both BMCs report the UUIDs of
    /// their members themselves.
    pub(super) fn silenced_by_power_off_of<'a>(
        &'a self,
        now: BootTime,
        member: &'a MemberName,
        view: &'a ClusterView,
        map: &MapState,
        stored: &StoredState,
    ) -> Vec<(&'a MemberName, Suspicion)> {
        let last_send = |member: &MemberName| {
            stored.sends.iter().filter(|send| send.member == *member).map(|send| send.age).min()
        };
        let proof = stored.members.get(member).and_then(|row| row.valid_proof());
        let Some((proof, sent)) =
            proof.filter(|proof| proof.kind.rules().may_hit_another_server).zip(last_send(member))
        else {
            return Vec::new();
        };
        let judge = |other: &MemberName| {
            if ![member, other].iter().all(|member| bmc_proves_identity(member, view, map, stored)) {
                return Some(Suspicion::Unverifiable);
            }
            let tracked = self.tracker.members.get(other)?;
            let silent_since = match tracked.reachability {
                Reachability::Silent { since, .. } => Some(since),
                Reachability::Answers | Reachability::Unknown => tracked.alive_at,
            };
            // No leader permits a power-off of a member that it still suspects.
            let was_cleared = last_send(other).is_some_and(|age| age < proof.age);
            if was_cleared || tracked.on_at > silent_since {
                return None;
            }
            let unread_for = now.since(silent_since.unwrap_or(self.active_from));
            // A power-off ends the reading in flight, and its own reading begins anew.
            let is_being_read = self.in_progress().is_some_and(|(target, _)| target == other);
            let is_overdue =
                unread_for > self.limits.open_deadline + self.limits.read_deadline && !is_being_read;
            Some(if tracked.read_at > silent_since || is_overdue {
                Suspicion::NotOn
            } else {
                Suspicion::Unread
            })
        };
        let silent = self.tracker.fell_silent_after(member, now.earlier(sent), view, now, &self.limits);
        silent.filter_map(|other| Some((other, judge(other)?))).collect()
    }

    /// Reads the BMCs that can show that a power-off did not hit their member.
    pub(super) fn read_suspects(
        &mut self,
        now: BootTime,
        pass: &Pass,
        stored: &StoredState,
        effects: &mut Vec<Effect>,
    ) {
        let Ok(view) = &pass.view else { return };
        let suspects = stored
            .members
            .keys()
            .flat_map(|member| self.silenced_by_power_off_of(now, member, view, &pass.map, stored));
        let readable = suspects.filter(|(_, suspicion)| *suspicion != Suspicion::Unverifiable);
        for member in readable.map(|(member, _)| member.clone()).collect::<Vec<_>>() {
            self.recheck(now, &member, &pass.map, effects);
        }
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
        self.swap_suspect(member, latest.stored.members.get(member)?.valid_proof()?.age, latest)
    }

    /// Whether the restarts of another member wait because its BMC could be that of `member`.
    pub(crate) fn casts_doubt_on_a_proof(&self, member: &MemberName) -> bool {
        self.latest.as_deref().is_some_and(|latest| {
            latest
                .stored
                .members
                .keys()
                .any(|other| self.possibly_swapped_with(other, latest) == Some(member))
        })
    }

    /// Like [`Self::possibly_swapped_with`], for a proof of the given age.
    pub(crate) fn swap_suspect<'a>(
        &self,
        member: &MemberName,
        proof_age: Duration,
        latest: &'a LatestPass,
    ) -> Option<&'a MemberName> {
        let unverified =
            || latest.world.members.iter().filter(|facts| facts.hardware != HardwareMatch::Verified);
        if !unverified().any(|facts| facts.name == *member) {
            return None;
        }
        let suspect = unverified().find(|other| {
            let reads_off = other.proof.is_some_and(|kind| kind.rules().includes_off_reading)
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

/// Whether the member's BMC itself reports a hardware UUID that this member reports, and no other.
///
/// MAAS reports the UUID from its own database, whichever BMC its power settings lead to.
fn bmc_proves_identity(
    member: &MemberName,
    view: &ClusterView,
    map: &MapState,
    stored: &StoredState,
) -> bool {
    let own = stored.members.get(member).and_then(|row| row.hardware);
    let Some((entry, own)) = map.entry(member).zip(own) else { return false };
    entry.with_fallback().all(|entry| matches!(entry.provider(), Provider::Redfish | Provider::Ipmi))
        && entry.identity.uuid().is_some_and(|mapped| own.could_be(mapped))
        && cloned_uuid(view, stored, member).is_none()
}
