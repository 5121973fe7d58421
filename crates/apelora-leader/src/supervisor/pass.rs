//! Handles the results of a pass.

use std::sync::Arc;
use std::time::Duration;

use apelora_fencing::bmc_map::MapState;
use apelora_fencing::cluster_view::{ClusterView, ListedMember, ListedStatus, SignOfLife, ViewError};
use apelora_fencing::decide::{Action, Decision, decide};
use apelora_fencing::decision_input::World;
use apelora_fencing::guard::MemberCounts;
use apelora_fencing::identity::OwnUuid;
use apelora_fencing::stored_rows::{Boot, MemberRow, StoredState};
use apelora_fencing::write::{
    AuditedRefusal, GuardValues, Intent, Means, NewProof, ObservedMember, OnlineDetails, ProofSource,
};
use apelora_fencing::{BootTime, MemberName, ReasonCode, Way};

use crate::build_decision_input::{WorldInputs, build_world, cloned_uuid};
use crate::event::{Effect, Pass, StepDownCause};
use crate::event_context::EventContext;
use crate::power_off::PowerOff;
use crate::supervisor::{LatestPass, Supervisor};

impl Supervisor {
    /// Handles the result of a pass. If the leader must step down, returns the reason.
    pub(crate) fn on_pass(
        &mut self,
        now: BootTime,
        mut pass: Pass,
        effects: &mut Vec<Effect>,
    ) -> Option<StepDownCause> {
        let (ticket, began) = self.awaited_pass.take_if(|(t, _)| *t == pass.ticket)?;
        if pass.view.as_ref().is_ok_and(|v| v.requested_at() < began || v.requested_at() > now) {
            pass.view = Err(ViewError::Outdated);
        }
        if self.is_other_cluster(&mut pass) {
            return Some(StepDownCause::OtherCluster);
        }
        self.agents.input = pass.network_lease.take().map(Arc::new);
        let leases = std::mem::take(&mut pass.storage_leases);
        let standby = self.standby.take();
        if let Ok(view) = &pass.view {
            self.storage_lease_watch.observe(leases);
            // After a gap in observation, no reading up to this pass's counts toward a proof.
            if self.tracker.update(view, now, &self.limits) {
                self.storage_lease_watch.reset();
            }
            self.tracker.update_outage(view, pass.outage, &self.limits);
            self.unseat_replaced_members();
            if let Some(standby) = standby {
                standby.hand_over(&mut self.tracker, now, view, &self.limits);
            }
            self.tracker.update_reachability(&pass.reports, view.requested_at());
            if let Some(power_off) = &mut self.power_off
                && self.tracker.member_mut(&power_off.member).answers()
            {
                power_off.on_member_answer();
            }
            let own_status = self.settings.own_host.as_ref().and_then(|h| view.status(h));
            if own_status == Some(&ListedStatus::Offline) {
                return Some(StepDownCause::OwnHostOffline);
            }
        } else {
            self.tracker.reset();
            self.storage_lease_watch.observe(Vec::new());
        }
        self.queue_returns(&pass);
        // Skip the decision if one of this leader's writes may have changed the rows after the pass read
        // them.
        if ticket <= self.stale_passes || self.writes.is_busy() {
            return None;
        }
        match pass.stored.take() {
            Some(stored) => {
                self.writes.must_read_again = false;
                self.evaluate_pass(now, pass, stored, effects);
            }
            // The database is unreadable: start nothing, and cancel a power-off that is being prepared.
            None => {
                let mut cx =
                    EventContext::new(now, &self.limits, &mut self.last_ticket, &mut self.writes, effects);
                if let Some(power_off) = &mut self.power_off {
                    power_off.on_pass(&mut cx, ticket, Err(ReasonCode::StoreUnreadable));
                }
            }
        }
        None
    }

    /// Whether Apelora's database belongs to a different Incus cluster than the one in `pass`.
    ///
    /// If the cluster is the same but its stored id is missing or outdated, queues a write of the id.
    /// While that cannot be told, the member list counts as unreadable.
    fn is_other_cluster(&mut self, pass: &mut Pass) -> bool {
        let (Some(cluster), Some(stored), Ok(view)) = (&pass.cluster, &pass.stored, &pass.view) else {
            return false;
        };
        match stored.belongs_to_other_cluster((cluster, &pass.former_ids), view, &pass.reports) {
            Some(true) => return true,
            Some(false) => {}
            None => {
                pass.view = Err(ViewError::UnknownCluster);
                return false;
            }
        }
        self.writes.pending.cluster =
            Some(cluster.clone()).filter(|cluster| stored.cluster.as_ref() != Some(cluster));
        false
    }

    /// Queues a write for each member that has come back, even if it is already Offline again.
    fn queue_returns(&mut self, pass: &Pass) {
        let Ok(view) = &pass.view else { return };
        if let Some(power_off) = &mut self.power_off
            && view.status(&power_off.member).is_some_and(ListedStatus::is_alive)
        {
            power_off.mark_alive();
        }
        let Some(latest) = &self.latest else { return };
        let read_at = latest.view.as_ref().map(ClusterView::requested_at).unwrap_or_default();
        for (member, row) in latest.stored.members.iter().filter(|(_, row)| !row.online) {
            let Some(listed) = view.listed(member) else { continue };
            let state = match listed.status.is_alive() {
                true if self.is_return_unconfirmed(member, row) => None,
                true => Some(ObservedMember::Online(self.online_details(pass, &listed.name))),
                false => {
                    self.changes_while_away(read_at, listed, row).filter(ObservedMember::invalidates_proof)
                }
            };
            if let Some(state) = state {
                self.writes.pending.observed.insert(listed.name.clone(), state);
            }
        }
    }

    /// Whether a member's return rests on a stale list alone. A proof ends even then, because the list may be right.
    fn is_return_unconfirmed(&self, member: &MemberName, row: &MemberRow) -> bool {
        !row.online && row.valid_proof().is_none() && self.tracker.is_unconfirmed(member)
    }

    /// Returns the observation to store, if any, for a member that was not Online and still is not.
    ///
    /// `row` was read from the database at or after `read_at`.
    fn changes_while_away(
        &self,
        read_at: BootTime,
        listed: &ListedMember,
        row: &MemberRow,
    ) -> Option<ObservedMember> {
        let heartbeat = listed.heartbeat.map(|heartbeat| heartbeat.at);
        // The cluster does not show that an evacuated member is back. Only the member itself can.
        let proof_age = row.valid_proof().map(|proof| proof.age);
        let is_back = |age: Duration| {
            let life = self.tracker.members.get(&listed.name).and_then(|tracked| tracked.life);
            life.is_some_and(|(sign, at)| sign == SignOfLife::ReachesDatabase && at > read_at.earlier(age))
        };
        match (row.heartbeat, heartbeat) {
            _ if matches!(listed.status, ListedStatus::Moved(_)) && proof_age.is_some_and(is_back) => {
                Some(ObservedMember::WasBack(None))
            }
            (Some(before), Some(after)) if before != after => Some(ObservedMember::WasBack(listed.heartbeat)),
            (Some(_), Some(_)) => None,
            // The member may have been up unnoticed: its heartbeats cannot be compared, and this leader has
            // not watched it continuously since the proof.
            _ if listed.status == ListedStatus::Offline
                && !self.is_away_since_proof(read_at, &listed.name, row) =>
            {
                Some(ObservedMember::Unwatched(heartbeat))
            }
            (None, Some(_)) => Some(ObservedMember::Away(heartbeat)),
            _ => None,
        }
    }

    /// Whether this leader has seen the member down in every pass since the member's proof was stored.
    ///
    /// True if there is no proof.
    pub(crate) fn is_away_since_proof(
        &self,
        read_at: BootTime,
        member: &MemberName,
        row: &MemberRow,
    ) -> bool {
        let Some(proof) = row.valid_proof() else { return true };
        let away_since = self.tracker.members.get(member).and_then(|tracked| tracked.away_since);
        away_since.is_some_and(|since| read_at.since(since) >= proof.age)
    }

    /// Makes the decision of this pass and queues the resulting writes.
    fn evaluate_pass(
        &mut self,
        now: BootTime,
        pass: Pass,
        mut stored: StoredState,
        effects: &mut Vec<Effect>,
    ) {
        self.remember_locks(now, &stored);
        if !self.is_dry_run_with(stored.enabled) {
            // The pause only kept a dry run from repeating its audit row.
            for tracked in self.tracker.members.values_mut() {
                tracked.bmc_pause.take_if(|(reason, _)| *reason == ReasonCode::DryRun);
            }
        }
        self.withdraw_proofs_of_running_servers(&mut stored);
        if let Ok(view) = &pass.view {
            self.note_unlocked_failures(view, &stored);
            self.detect_boots(&pass, view, &mut stored);
            self.withdraw_contradicted_proofs(now, view, &pass.map, &mut stored);
            self.remember_failures(now, view, &stored);
            self.follow_evacuations(now, &pass, view, &stored);
        }
        self.note_signs_of_pass(now, &pass, &stored);
        let member_in_progress = self.power_off.as_ref().map(|e| e.member.clone());
        let inputs = WorldInputs {
            now,
            fence_after: self.limits.fence_after,
            boot_time: self.limits.boot_time,
            settings: &self.settings,
            tracker: &self.tracker,
            logins: &self.logins,
            leader_lease_left: self.leadership.deadline.since(now),
            open: member_in_progress.or_else(|| stored.open.as_ref().map(|o| o.member.clone())),
        };
        let mut world = build_world(&pass, &stored, &inputs);
        self.add_bar_facts(now, &pass, &stored, &mut world);
        let world = Arc::new(world);
        let decision = decide(&world, &self.limits);
        self.queue_node_bindings(&pass, &stored);
        self.queue_observations(&pass, &stored);
        self.queue_storage_lease_proofs(&pass, &stored);
        self.queue_cut_off_proofs(now, &world, &stored);
        self.queue_shutdown_ends(&pass, &stored);
        self.queue_refusals(now, &world, &decision);
        self.update_power_off(now, &pass, &stored, &decision, effects);
        self.adopt_open_record(now, &pass, &stored, effects);
        self.queue_intent(now, &pass, &stored, &world, &decision);
        self.update_watches(now, &pass, &stored, &decision, effects);
        self.read_suspects(now, &pass, &stored, effects);
        let latest = LatestPass {
            view: pass.view.ok(),
            healing: pass.healing,
            stored,
            map: pass.map,
            reports: pass.reports,
            world,
            decision: Arc::new(decision),
            decided_at: now,
        };
        self.remember_possible_swaps(&latest);
        self.latest = Some(Arc::new(latest));
        self.follow_proofs(now);
    }

    /// Queues a write for each member that the BMC map now assigns to a different node.
    ///
    /// Skips members whose current node has a power lock, so that the lock keeps protecting them.
    fn queue_node_bindings(&mut self, pass: &Pass, stored: &StoredState) {
        self.writes.pending.bound.clear();
        if pass.map == MapState::Invalid {
            return;
        }
        for (member, row) in stored.members.iter().filter(|(_, row)| !row.is_locked()) {
            let node = pass.map.entry(member).and_then(|entry| entry.node);
            if node != row.node {
                self.writes.pending.bound.insert(member.clone(), node);
            }
        }
    }

    /// Queues a write for each member whose observed state differs from its stored state.
    ///
    /// A write that invalidates a proof stays in the queue until it is committed.
    fn queue_observations(&mut self, pass: &Pass, stored: &StoredState) {
        self.writes.pending.observed.retain(|member, state| {
            state.invalidates_proof() && !stored.members.get(member).is_some_and(|row| is_stored(state, row))
        });
        let Ok(view) = &pass.view else {
            // Without a view, the age of the last heartbeat is no longer known.
            for state in self.writes.pending.observed.values_mut() {
                match state {
                    ObservedMember::WasBack(heartbeat) => *heartbeat = None,
                    ObservedMember::Unwatched(heartbeat) => *heartbeat = None,
                    ObservedMember::Online(_) | ObservedMember::Away(_) => {}
                }
            }
            return;
        };
        for listed in view.members() {
            let row = stored.members.get(&listed.name);
            let state = match row {
                Some(row) if listed.status.is_alive() && self.is_return_unconfirmed(&listed.name, row) => {
                    None
                }
                _ if listed.status.is_alive() => self.changes_while_online(pass, listed, row),
                Some(row) if !row.online => self.changes_while_away(view.requested_at(), listed, row),
                _ => Some(ObservedMember::Away(listed.heartbeat.map(|heartbeat| heartbeat.at))),
            };
            let observed = &mut self.writes.pending.observed;
            match state {
                Some(state) if state.invalidates_proof() => drop(observed.insert(listed.name.clone(), state)),
                Some(state) => drop(observed.entry(listed.name.clone()).or_insert(state)),
                None => {}
            }
        }
    }

    /// Returns the new state of an Online member if it differs from the stored row.
    fn changes_while_online(
        &self,
        pass: &Pass,
        listed: &ListedMember,
        row: Option<&MemberRow>,
    ) -> Option<ObservedMember> {
        let OnlineDetails { leases, hardware } = self.online_details(pass, &listed.name);
        let is_known = row.is_some_and(|row| {
            row.online
                && (leases.is_empty() || row.leases == leases)
                && row.hardware == hardware.or_stored(row.hardware)
                && (row.has_hardware_answer || hardware == OwnUuid::Unread)
        });
        (!is_known).then_some(ObservedMember::Online(OnlineDetails { leases, hardware }))
    }

    /// The hardware UUID and the storage leases of a member that is Online.
    fn online_details(&self, pass: &Pass, member: &MemberName) -> OnlineDetails {
        OnlineDetails {
            leases: self.storage_lease_watch.live_leases(&self.settings.storage_leases, member),
            hardware: pass.reports.get(member).map(|report| report.hardware).unwrap_or_default(),
        }
    }

    /// Queues a proof for each Offline member whose storage leases are dead.
    ///
    /// Booting members are skipped: they have power again, although their leases still look dead.
    fn queue_storage_lease_proofs(&mut self, pass: &Pass, stored: &StoredState) {
        // Drops proofs that are stored by now, and those of an earlier incarnation.
        self.writes.pending.proofs.retain(|member, proof| {
            stored
                .members
                .get(member)
                .is_some_and(|r| r.incarnation == proof.incarnation && !r.is_proven_off())
        });
        let Ok(view) = &pass.view else { return };
        for listed in view.members().iter().filter(|l| l.status == ListedStatus::Offline) {
            let Some(row) =
                stored.members.get(&listed.name).filter(|r| r.incarnation.0 > 0 && !r.is_proven_off())
            else {
                continue;
            };
            if row.boot != Boot::Awaited && row.boot.time_left(self.limits.boot_time).is_some() {
                continue;
            }
            let recorded = stored.own_storage_leases(&listed.name);
            if let Some(proof) =
                self.storage_lease_watch.dead_proof(&self.settings.storage_leases, &listed.name, &recorded)
            {
                let source = ProofSource::LeaseDead(proof);
                let new_proof =
                    NewProof { member: listed.name.clone(), incarnation: row.incarnation, source };
                self.writes.pending.proofs.insert(listed.name.clone(), new_proof);
            }
        }
    }

    /// Queues an audit row for each member whose power-off the guards refuse.
    ///
    /// Members that are still in their grace period are skipped. The leader audits a refusal when its reasons
    /// change, and a few more times after `Limits::audit_repeat_interval`.
    fn queue_refusals(&mut self, now: BootTime, world: &World, decision: &Decision) {
        use ReasonCode::{AlreadyFenced, AlreadyInProgress, PersonConfirmed};
        const EQUAL_ROWS_MAX: u8 = 10;
        self.writes.pending.refusals.clear();
        for (facts, verdict) in world.members.iter().zip(&decision.verdicts) {
            let is_past_grace = facts.status == Some(ListedStatus::Offline)
                && facts.offline_for >= Some(world.fence_after)
                && facts.late_left().is_none();
            if facts.status == Some(ListedStatus::Online) {
                // The next failure has rows of its own.
                if let Some(last) = &mut self.tracker.member_mut(&facts.name).last_audited {
                    last.rows = 0;
                }
            }
            if !is_past_grace || verdict.action.opens_record() {
                continue;
            }
            let mut reasons = verdict.reasons();
            reasons.extend(verdict.network_lease.and_then(Result::err));
            if [AlreadyFenced, AlreadyInProgress, PersonConfirmed].iter().any(|r| reasons.contains(r)) {
                continue;
            }
            let tracked = self.tracker.member_mut(&facts.name);
            let is_audited = tracked.last_audited.as_ref().is_some_and(|last| {
                last.reasons == reasons
                    && (last.rows >= EQUAL_ROWS_MAX || now.since(last.at) < self.limits.audit_repeat_interval)
            });
            if !is_audited {
                let guard_values = guard_values(world, facts.offline_for);
                self.writes.pending.refusals.push(AuditedRefusal {
                    member: facts.name.clone(),
                    reasons,
                    bar: verdict.network_lease.and_then(|_| verdict.bar_refusals().next()),
                    guard_values,
                });
            }
        }
    }

    /// Tells the power-off in progress whether its guards still hold.
    fn update_power_off(
        &mut self,
        now: BootTime,
        pass: &Pass,
        stored: &StoredState,
        decision: &Decision,
        effects: &mut Vec<Effect>,
    ) {
        let Some(power_off) = &mut self.power_off else { return };
        let row = stored.members.get(&power_off.member);
        let status = pass.view.as_ref().ok().and_then(|v| v.status(&power_off.member));
        let is_back = status.is_some_and(ListedStatus::is_alive)
            || row.is_none_or(|r| r.incarnation != power_off.incarnation);
        let verdict = decision.verdict(&power_off.member);
        let is_other = |reason: &ReasonCode| *reason != ReasonCode::AlreadyInProgress;
        let refusal = verdict.map_or(Some(ReasonCode::NotAMember), |v| match power_off.way {
            Way::Bar => v.bar_refusals().find(is_other),
            Way::PowerOff => v.reasons().into_iter().find(is_other),
        });
        let same_map = power_off.map.is_none()
            || (pass.map.sha() == power_off.map && pass.map.entry(&power_off.member) == power_off.entry());
        let guards = if is_back {
            Err(ReasonCode::BackOnline)
        } else if let Some(reason) = refusal {
            Err(reason)
        } else if !same_map {
            Err(ReasonCode::MappingChanged)
        } else {
            let view_at = self.tracker.series_view_at.unwrap_or_default();
            let leader_lease_limit = self.leadership.deadline.earlier(self.limits.lease_for_send());
            Ok((view_at + self.limits.permit_valid).min(leader_lease_limit))
        };
        let mut cx = EventContext::new(now, &self.limits, &mut self.last_ticket, &mut self.writes, effects);
        power_off.on_pass(&mut cx, pass.ticket, guards);
    }

    /// Takes over a power-off record that an earlier leader left open. No new power-off can start until that
    /// record is closed.
    fn adopt_open_record(
        &mut self,
        now: BootTime,
        pass: &Pass,
        stored: &StoredState,
        effects: &mut Vec<Effect>,
    ) {
        let Some(open) = stored.open.as_ref().filter(|_| self.power_off.is_none() && now >= self.active_from)
        else {
            return;
        };
        // The earlier leader has seen the whole failure.
        self.tracker.member_mut(&open.member).outage = None;
        let same_map = pass.map.sha() == open.map;
        let entry = self.allowed_entry(&pass.map, &open.member).filter(|_| same_map).cloned();
        let mut cx = EventContext::new(now, &self.limits, &mut self.last_ticket, &mut self.writes, effects);
        self.sessions.close(&mut cx, &open.member);
        self.power_off = Some(PowerOff::adopt(open, entry, &mut cx));
    }

    /// Queues the intent that opens a power-off record for the member chosen by `decision`.
    fn queue_intent(
        &mut self,
        now: BootTime,
        pass: &Pass,
        stored: &StoredState,
        world: &Arc<World>,
        decision: &Decision,
    ) {
        self.writes.pending.intent = None;
        let Some(index) = decision.chosen.filter(|_| self.power_off.is_none() && stored.open.is_none())
        else {
            return;
        };
        let facts = &world.members[index];
        let (Some(row), Ok(view)) = (stored.members.get(&facts.name), &pass.view) else { return };
        let boot = facts.network_lease.and_then(|bar| bar.armed_boot);
        let bmc = pass.map.entry(&facts.name).zip(pass.map.sha());
        let (means, target, uuid) = match (decision.verdicts[index].action, boot, bmc) {
            (Action::Bar, Some(boot), _) => {
                let means = Means::Bar { boot, boot_age: self.boot_age(now, &facts.name) };
                (means, format!("boot {boot}"), None)
            }
            (Action::Intent, _, Some((entry, map))) => {
                (Means::Bmc(entry.provider(), map), entry.target(), entry.identity.uuid())
            }
            (Action::Bar | Action::Intent | Action::Watch | Action::Refuse, ..) => return,
        };
        let second = pass.second.witness(view).map(|w| w.responder().clone());
        let intent = Intent {
            record: pass.fresh_id,
            member: facts.name.clone(),
            incarnation: row.incarnation,
            uuid,
            cloned_uuid: cloned_uuid(view, stored, &facts.name),
            means,
            target,
            guard_values: guard_values(world, facts.offline_for),
            witnesses: (view.responder().clone(), second),
            world: Arc::clone(world),
        };
        self.writes.pending.intent = Some((intent, view.requested_at() + self.limits.permit_valid));
    }
}

/// Whether `state` is `WasBack` or `Unwatched`, and `row` already reflects it.
///
/// This happens if an earlier write was committed, but the database's reply was lost.
fn is_stored(state: &ObservedMember, row: &MemberRow) -> bool {
    let heartbeat = match state {
        ObservedMember::WasBack(heartbeat) => heartbeat.map(|last| last.at),
        ObservedMember::Unwatched(heartbeat) => *heartbeat,
        ObservedMember::Online(_) | ObservedMember::Away(_) => return false,
    };
    !row.online && !row.is_proven_off() && row.heartbeat == heartbeat
}

fn guard_values(world: &World, offline_for: Option<Duration>) -> GuardValues {
    let MemberCounts { offline, total, .. } = MemberCounts::new(world);
    GuardValues {
        offline_for: offline_for.unwrap_or_default(),
        members_total: total,
        members_offline: offline,
        lease_remaining: world.lease.remaining,
    }
}
