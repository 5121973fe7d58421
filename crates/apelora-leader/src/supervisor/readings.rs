//! Reads BMCs outside a power-off: for watches, for rechecks of proofs, and for the drill.

use std::time::Duration;

use apelora_fencing::bmc_map::{MapEntry, MapState};
use apelora_fencing::decide::{Action, Decision};
use apelora_fencing::decision_input::HardwareMatch;
use apelora_fencing::stored_rows::StoredState;
use apelora_fencing::write::{NewProof, ProofSource};
use apelora_fencing::{BootTime, MemberName, ReasonCode};

use crate::bmc_drill::{ClusterStatus, Drill, DrillContext};
use crate::bmc_watch::Watch;
use crate::event::{Effect, Pass, SessionMode, Target};
use crate::event_context::EventContext;
use crate::read_session::{FinishedRead, ReadPurpose};
use crate::supervisor::{Retries, Supervisor};

impl Supervisor {
    /// Starts and stops BMC watches as `decision` requires.
    ///
    /// Also rereads the BMCs of members that are proven off.
    pub(crate) fn update_watches(
        &mut self,
        now: BootTime,
        pass: &Pass,
        stored: &StoredState,
        decision: &Decision,
        effects: &mut Vec<Effect>,
    ) {
        for verdict in &decision.verdicts {
            let member = &verdict.member;
            let Some(tracked) = self.tracker.members.get_mut(member) else { continue };
            let entry = if verdict.action == Action::Watch { pass.map.entry(member) } else { None };
            match (&mut tracked.watch, entry) {
                (Some(watch), Some(entry)) if watch.entry == *entry => {}
                (slot, Some(entry)) => *slot = Some(Watch::new(entry.clone(), now)),
                (slot, None) => *slot = None,
            }
        }
        for (member, row) in &stored.members {
            let Some(proof) = row.valid_proof() else {
                if let Some(tracked) = self.tracker.members.get_mut(member) {
                    tracked.rechecked_at = None;
                }
                continue;
            };
            // Recheck a recent proof often, because instances are still being restarted.
            let is_recent = proof.age < self.limits.loop_guard;
            let pause =
                if is_recent { self.limits.recheck_interval } else { self.limits.slow_recheck_interval };
            let tracked = self.tracker.member_mut(member);
            // Start the first recheck one pass early. Otherwise the last Off reading would expire, and
            // restarts would have to wait.
            let lead_time =
                if tracked.rechecked_at.is_none() { self.limits.pass_interval } else { Duration::ZERO };
            let last = tracked.rechecked_at.max(tracked.off_at);
            if last.is_some_and(|last| now.since(last) + lead_time < pause) {
                continue;
            }
            if pass.map.entry(member).is_some_and(|entry| self.logins.pause(entry, now).is_some()) {
                // A BMC that may not be asked counts as one that does not answer, so the proof stands.
                tracked.rechecked_at = Some(now);
            }
            self.recheck(now, member, &pass.map, effects);
        }
    }

    /// Starts one reading of the member's BMC, if one may start now.
    pub(super) fn recheck(
        &mut self,
        now: BootTime,
        member: &MemberName,
        map: &MapState,
        effects: &mut Vec<Effect>,
    ) {
        let Some((entry, sha)) = self.allowed_entry(map, member).zip(map.sha()) else { return };
        let is_busy = now < self.active_from
            || self.logins.pause(entry, now).is_some()
            || self.sessions.is_reading(member)
            || self
                .in_progress()
                .is_some_and(|(target, _)| target == member && self.member(member).proof().is_none())
            || self.sessions.count(ReadPurpose::Recheck) >= self.limits.max_concurrent_reads;
        if !is_busy {
            let target =
                Target { member: member.clone(), entry: entry.clone(), map: sha, mode: SessionMode::Normal };
            let mut cx =
                EventContext::new(now, &self.limits, &mut self.last_ticket, &mut self.writes, effects);
            self.sessions.start(&mut cx, target, ReadPurpose::Recheck);
        }
    }

    /// Records whether a BMC accepted the account. `failure` is `None` after a successful reading.
    ///
    /// `is_for_failure` says that the session belongs to a power-off or a watch.
    pub(super) fn record_login(
        &mut self,
        now: BootTime,
        (member, entry): (&MemberName, &MapEntry),
        failure: Option<ReasonCode>,
        is_for_failure: bool,
    ) {
        match failure {
            None => self.logins.on_accepted(entry),
            Some(reason) if reason.is_refused_login() => {
                self.logins.on_refused(entry, reason, now, &self.limits);
                let tracked = self.tracker.member_mut(member);
                tracked.attempts.has_tried_login |= is_for_failure;
                (tracked.watch, tracked.attempts.retries) = (None, Retries::None);
            }
            Some(_) => {}
        }
    }

    /// Handles the result of a BMC reading that is not part of a power-off.
    pub(crate) fn on_read_finished(&mut self, now: BootTime, finished: FinishedRead) {
        let FinishedRead { session, result, obstacle } = finished;
        let member = &session.member;
        let failure = result.as_ref().err().copied();
        self.record_login(now, (member, &session.entry), failure, session.purpose == ReadPurpose::Watch);
        let facts = self.latest.as_ref().and_then(|l| l.world.members.iter().find(|m| m.name == *member));
        let is_wrong_server = facts.is_some_and(|facts| facts.hardware == HardwareMatch::Different);
        if let (Ok(reading), false) = (&result, is_wrong_server) {
            self.handle_power_state(now, member, reading);
        }
        let row = self.member(member).row();
        let incarnation = row.map(|r| r.incarnation);
        let distrusted = row.is_some_and(|r| r.distrusted);
        let is_proven_off = self.member(member).proof().is_some();
        let tracked = self.tracker.member_mut(member);
        match session.purpose {
            ReadPurpose::Recheck => tracked.rechecked_at = is_proven_off.then_some(now),
            ReadPurpose::Drill => {
                let view = self.latest.as_ref().and_then(|l| l.view.as_ref());
                let cluster = match (tracked.online_since, view) {
                    (Some(since), _) => ClusterStatus::Online { since },
                    (None, Some(view)) if !view.is_alive(member) => ClusterStatus::Away,
                    (None, _) => ClusterStatus::Unknown,
                };
                let context = DrillContext { cluster, distrusted, obstacle };
                let result =
                    if is_wrong_server { result.and(Err(ReasonCode::HardwareMismatch)) } else { result };
                if let Some(check) =
                    self.drill.on_result((member, &session.entry), &result, &context, now, &self.limits)
                {
                    // Only the latest finding counts.
                    self.writes.pending.checks.retain(|c| c.member != *member);
                    self.writes.pending.checks.push(check);
                }
            }
            ReadPurpose::Watch => {
                let watch = tracked.watch.as_mut().filter(|w| w.entry == session.entry);
                if let (Some(watch), Some(incarnation)) = (watch, incarnation)
                    && let Some(proof) = watch.on_result(&result, now, &self.limits)
                {
                    let source = ProofSource::Watched(proof);
                    let new_proof = NewProof { member: member.clone(), incarnation, source };
                    self.writes.pending.proofs.insert(member.clone(), new_proof);
                }
            }
        }
    }

    /// Starts all BMC readings that are due, for watches and for the drill.
    pub(crate) fn start_due_readings(&mut self, now: BootTime, effects: &mut Vec<Effect>) {
        let Some(MapState::Valid(map)) =
            self.latest.as_ref().map(|l| &l.map).filter(|_| now >= self.active_from)
        else {
            return;
        };
        let member_in_progress = self.power_off.as_ref().map(|e| &e.member);
        let mut cx = EventContext::new(now, &self.limits, &mut self.last_ticket, &mut self.writes, effects);
        // The most overdue watch goes first, so slow BMCs cannot block the others forever.
        let mut due: Vec<_> = self.tracker.watches().filter(|(_, w)| now >= w.next_read_at).collect();
        due.sort_by_key(|(_, w)| w.next_read_at);
        for (member, watch) in due {
            let full = self.sessions.count(ReadPurpose::Watch) >= self.limits.max_concurrent_reads;
            if !full && member_in_progress != Some(member) && !self.sessions.is_reading(member) {
                let target = Target {
                    member: member.clone(),
                    entry: watch.entry.clone(),
                    map: map.sha(),
                    mode: SessionMode::Normal,
                };
                self.sessions.start(&mut cx, target, ReadPurpose::Watch);
            }
        }
        if self.sessions.count(ReadPurpose::Drill) > 0 {
            return;
        }
        let is_available = |member: &MemberName| {
            let tracked = self.tracker.members.get(member);
            let paused = tracked.and_then(|t| t.bmc_pause).is_some_and(|(_, until)| now < until)
                || map.get(member).is_some_and(|entry| self.logins.pause(entry, now).is_some());
            let watched = tracked.is_some_and(|t| t.watch.is_some());
            member_in_progress != Some(member)
                && !paused
                && !watched
                && !self.sessions.is_reading(member)
                && self.settings.may_use(map.get(member))
        };
        if now < self.drill.next_read_at {
            return;
        }
        self.drill.expire_missed_checks(|member| {
            self.tracker.members.get(member).is_some_and(|it| it.online_since.is_some())
        });
        let away_since = |member: &MemberName| self.tracker.members.get(member)?.away_since;
        let due = self.drill.next_member(now, map, &self.limits, is_available, away_since);
        let is_one_unread = map.iter().any(|(member, entry)| {
            due.as_ref() != Some(member)
                && self.drill.state_for(member, entry).is_none()
                && is_available(member)
        });
        self.drill.next_read_at = now + Drill::pause(map, &self.limits, is_one_unread);
        if let Some(member) = due
            && let Some(entry) = map.get(&member)
        {
            let target = Target { member, entry: entry.clone(), map: map.sha(), mode: SessionMode::Check };
            self.sessions.start(&mut cx, target, ReadPurpose::Drill);
        }
    }
}
