//! Passes each event to its handler, then starts the actions that are due.

use std::sync::Arc;

use apelora_fencing::bmc_map::MapState;
use apelora_fencing::proof::PowerState;
use apelora_fencing::write::{
    CheckFinding, CommitError, Committed, FinalRecord, Intent, Means, Observation, ObservedMember, Write,
};
use apelora_fencing::{BootTime, ReasonCode, Ticket, Way};

use crate::event::{Effect, EffectOutcome, Event, SessionMode, StepDownCause, Target};
use crate::event_context::EventContext;
use crate::member_tracker::LastRefusal;
use crate::power_off::bar::BarStep;
use crate::power_off::{Phase, PowerOff, PowerOffPlan};
use crate::read_session::ReadPurpose;
use crate::supervisor::Supervisor;
use crate::write_queue::FinishedWrite;

impl Supervisor {
    /// Handles an event and returns the effects to carry out.
    ///
    /// After becoming leader, the worker must call this once with [`Event::Woke`] to start the supervisor.
    pub fn handle_event(&mut self, now: BootTime, event: Event) -> Vec<Effect> {
        let mut effects = Vec::new();
        if self.stepped_down {
            return effects;
        }
        if let Event::Renewed(deadline) = event {
            self.leadership.deadline = self.leadership.deadline.max(deadline);
        }
        if now >= self.leadership.deadline {
            return self.step_down(StepDownCause::LeaderLeaseExpired);
        }
        match event {
            Event::Lost => return self.step_down(StepDownCause::Deposed),
            Event::Pass(pass) => {
                if let Some(cause) = self.on_pass(now, *pass, &mut effects) {
                    return self.step_down(cause);
                }
                self.schedule_pass_for_grace();
            }
            Event::Done(ticket, outcome) => {
                if self.on_done(now, ticket, outcome, &mut effects) {
                    return self.step_down(StepDownCause::Deposed);
                }
            }
            Event::Renewed(_) | Event::Woke => {}
        }
        self.run_due_actions(now, &mut effects);
        let violation = self.enforce_invariants(now, &mut effects);
        crate::assert_no_violation(violation);
        effects
    }

    fn step_down(&mut self, cause: StepDownCause) -> Vec<Effect> {
        self.stepped_down = true;
        let session = self.power_off.take().and_then(|power_off| power_off.session());
        let readings = std::mem::take(&mut self.sessions.by_ticket).into_keys();
        readings.chain(session).map(Effect::Close).chain([Effect::StepDown(cause)]).collect()
    }

    /// Handles the result of an effect. Returns whether the leadership has ended.
    pub(super) fn on_done(
        &mut self,
        now: BootTime,
        ticket: Ticket,
        outcome: EffectOutcome,
        effects: &mut Vec<Effect>,
    ) -> bool {
        if let EffectOutcome::Agents(round) = outcome {
            self.on_round(now, ticket, round, effects);
            return false;
        }
        let is_power_off_session =
            self.power_off.as_ref().is_some_and(|power_off| power_off.session() == Some(ticket));
        if is_power_off_session {
            self.record_power_off_login(now, &outcome);
        }
        let mut cx = EventContext::new(now, &self.limits, &mut self.last_ticket, &mut self.writes, effects);
        let mut power_reading = None;
        let finished_read = match (outcome, &mut self.power_off) {
            (EffectOutcome::Committed(result), _) => {
                let Some(finished) = cx.writes.finish(ticket, result) else { return false };
                return self.on_committed(now, finished, effects);
            }
            (EffectOutcome::Opened(result), Some(power_off)) if is_power_off_session => {
                power_off.on_opened(&mut cx, result);
                None
            }
            (EffectOutcome::Read(done), Some(power_off)) if is_power_off_session => {
                let reading = power_off.on_read(&mut cx, &mut self.sessions, ticket, done);
                power_reading = reading.map(|reading| (power_off.member.clone(), reading));
                None
            }
            (EffectOutcome::Sent(report), Some(power_off)) if is_power_off_session => {
                power_off.on_sent(&mut cx, report);
                None
            }
            (EffectOutcome::Opened(result), _) => self.sessions.on_opened(&mut cx, ticket, result),
            (EffectOutcome::Read(done), _) => self.sessions.on_read(&mut cx, ticket, done),
            (EffectOutcome::Sent(_) | EffectOutcome::Agents(_), _) => None,
        };
        match power_reading {
            // The Off is stored later: with the proof if there is one, otherwise by the next pass.
            Some((member, reading)) if reading.power() == PowerState::Off => {
                self.tracker.member_mut(&member).record_power(&reading, now);
            }
            Some((member, reading)) => self.handle_power_state(now, &member, &reading),
            None => {}
        }
        if let Some(finished_read) = finished_read {
            self.on_read_finished(now, finished_read);
        }
        false
    }

    /// Records whether the BMC of the power-off in progress accepted the account.
    fn record_power_off_login(&mut self, now: BootTime, outcome: &EffectOutcome) {
        let failure = match outcome {
            EffectOutcome::Opened(Err(error)) => Some(error.reason),
            EffectOutcome::Read(done) => done.result.as_ref().err().map(|error| error.reason),
            _ => return,
        };
        let target = self
            .power_off
            .as_ref()
            .and_then(|power_off| Some((power_off.member.clone(), power_off.entry()?.clone())));
        if let Some((member, entry)) = target {
            self.record_login(now, (&member, &entry), failure, true);
        }
    }

    /// Handles the result of a write. Returns whether the leadership has ended.
    fn on_committed(&mut self, now: BootTime, finished: FinishedWrite, effects: &mut Vec<Effect>) -> bool {
        let FinishedWrite { write, result } = finished;
        if result == Err(CommitError::Deposed) {
            return true;
        }
        // Of checks, only a contradiction changes a row that a pass reads. The others must not discard passes: a new
        // leader stores one every second, and a pass that waits for a silent member takes longer than that.
        let is_unseen_by_passes = result.is_ok()
            && match &write {
                Write::Checked(checks) => checks.iter().all(|it| it.finding != CheckFinding::Contradiction),
                // This leader knows them already.
                Write::ValveSigns(_) => true,
                _ => false,
            };
        if let (Write::Bar { member, incarnation, boot }, Ok(_)) = (&write, &result) {
            self.on_bar_permitted(now, member, (*incarnation, *boot));
        } else if !is_unseen_by_passes {
            self.stale_passes = Ticket(self.last_ticket);
        }
        if result == Ok(Committed::Proof(true)) {
            // Restarts begin once a pass has read the proof.
            self.next_pass_at = now;
            if let Write::Final(FinalRecord { proof: Some(_), .. }) = &write {
                self.on_off_stored();
            }
        }
        if let (Write::Observed(observations), Ok(_), Some(latest)) = (&write, &result, &mut self.latest) {
            let latest = Arc::make_mut(latest);
            // This write made the cached rows stale. Update them now, so that an invalidated proof is not
            // used again.
            for Observation { member, state } in observations {
                let Some(row) = latest.stored.members.get_mut(member) else { continue };
                row.online = matches!(state, ObservedMember::Online(_));
                match state {
                    ObservedMember::Online(details) => {
                        row.hardware = details.hardware.or_stored(row.hardware);
                    }
                    ObservedMember::Away(heartbeat) => row.heartbeat = heartbeat.or(row.heartbeat),
                    ObservedMember::Unwatched(heartbeat) => (row.heartbeat, row.proof) = (*heartbeat, None),
                    ObservedMember::WasBack(heartbeat) => {
                        row.heartbeat = heartbeat.map(|last| last.at);
                        row.proof = None;
                    }
                }
            }
        }
        if let (Write::Checked(checks), Ok(_), Some(latest)) = (&write, &result, &mut self.latest) {
            let latest = Arc::make_mut(latest);
            for check in checks.iter().filter(|c| c.finding == CheckFinding::Contradiction) {
                if let Some(row) = latest.stored.members.get_mut(&check.member) {
                    row.distrusted = true;
                }
            }
        }
        if let (Write::Refused(refusals), Ok(_)) = (&write, &result) {
            for refusal in refusals {
                let last = &mut self.tracker.member_mut(&refusal.member).last_audited;
                let same = last.take().filter(|last| last.reasons == refusal.reasons);
                let rows = same.map_or(1, |last| last.rows.saturating_add(1));
                *last = Some(LastRefusal { reasons: refusal.reasons.clone(), at: now, rows });
            }
        }
        // The next pass reads what a person or the member has changed, and the guards then refuse too. Any other
        // refusal would be repeated unseen.
        if let (Write::Intent(intent), Err(CommitError::Refused(reason))) = (&write, &result) {
            use ReasonCode::{AlreadyFenced, BackOnline, PersonConfirmed, PowerLocked, PowerOffDisabled};
            if !matches!(
                reason,
                AlreadyFenced | BackOnline | PersonConfirmed | PowerLocked | PowerOffDisabled
            ) {
                let (tracked, until) =
                    (self.tracker.member_mut(&intent.member), now + self.limits.pause_refused);
                match intent.means {
                    Means::Bmc(..) => tracked.bmc_pause = Some((*reason, until)),
                    Means::Bar { .. } => tracked.bar_paused_until = Some(until),
                }
            }
        }
        let mut cx = EventContext::new(now, &self.limits, &mut self.last_ticket, &mut self.writes, effects);
        if let Some(power_off) =
            self.power_off.as_mut().filter(|power_off| write.record() == Some(power_off.record))
            && power_off.on_committed(&mut cx, &write, &result)
        {
            if let Some(end) = power_off.end(now) {
                let tracked = self.tracker.member_mut(&power_off.member);
                match power_off.way {
                    Way::Bar => {
                        let has_failed =
                            matches!(end.reason, ReasonCode::BarUnconfirmed | ReasonCode::InternalError);
                        tracked.bar_paused_until = has_failed.then(|| now + self.limits.pause_refused);
                    }
                    Way::PowerOff => {
                        let pause = tracked.attempts.on_end(end, &self.limits);
                        tracked.bmc_pause = pause.map(|(reason, pause)| (reason, now + pause));
                    }
                }
            }
            self.power_off = None;
        }
        false
    }

    /// Starts all actions that are due at `now`. This runs after every event.
    fn run_due_actions(&mut self, now: BootTime, effects: &mut Vec<Effect>) {
        self.ask_agents(now, effects);
        let ticket = Ticket(self.last_ticket + 1);
        if let Some(effect) = self.writes.next(now, ticket) {
            self.last_ticket += 1;
            if let Effect::Commit(_, Write::Intent(intent)) = &effect {
                self.start_power_off(now, intent.clone(), effects);
            }
            effects.push(effect);
        }
        let mut cx = EventContext::new(now, &self.limits, &mut self.last_ticket, &mut self.writes, effects);
        if let Some(power_off) = &mut self.power_off {
            power_off.start_due_reading(&mut cx);
        }
        self.sessions.start_due_readings(&mut cx);
        self.start_due_readings(now, effects);
        self.request_renewal(now, effects);
        self.request_pass(now, effects);
        let next = self.next_wake();
        if self.wake_at != Some(next) || now >= next {
            self.wake_at = Some(next);
            effects.push(Effect::Wake(next));
        }
    }

    /// Starts a power-off at the moment when its intent is sent to the database.
    ///
    /// Stops all other readings of the member's BMC.
    fn start_power_off(&mut self, now: BootTime, intent: Intent, effects: &mut Vec<Effect>) {
        let member = &intent.member;
        let (phase, mode) = match intent.means {
            Means::Bar { boot, .. } => (Phase::Barring(boot, BarStep::CommittingIntent), SessionMode::Normal),
            Means::Bmc(_, map) => {
                let Some(entry) = self.latest.as_ref().and_then(|l| l.map.entry(member)).cloned() else {
                    return;
                };
                let was_off = self.member(member).row().is_some_and(|row| row.boot.was_off());
                let use_second =
                    entry.second.is_some() && self.tracker.member_mut(member).attempts.use_second;
                let mode = if use_second { SessionMode::SecondFirst } else { SessionMode::Normal };
                let mut cx =
                    EventContext::new(now, &self.limits, &mut self.last_ticket, &mut self.writes, effects);
                self.sessions.close(&mut cx, member);
                self.tracker.member_mut(member).watch = None;
                let bmc = Arc::new(Target { member: member.clone(), entry, map, mode });
                (Phase::CommittingIntent(PowerOffPlan { bmc, dry_run: self.is_dry_run(), was_off }), mode)
            }
        };
        self.power_off = Some(PowerOff::new(intent, phase, mode, now));
    }

    /// Requests an early renewal of the leader lease if the lease might expire before the power-off permit
    /// does. A BMC knows no epochs, so a request must be on its way well before another worker can become the leader.
    fn request_renewal(&mut self, now: BootTime, effects: &mut Vec<Effect>) {
        let needed = self.limits.lease_for_send() + self.limits.permit_valid;
        let is_requested =
            self.renewal_requested_at.is_some_and(|at| now.since(at) < self.limits.lease_statement);
        if self.power_off.as_ref().is_some_and(PowerOff::awaits_permit)
            && self.leadership.deadline.since(now) < needed
            && !is_requested
        {
            self.renewal_requested_at = Some(now);
            effects.push(Effect::Renew);
        }
    }

    /// Requests a pass when one is due or needed.
    ///
    /// A pass is requested when the interval has elapsed, the power-off needs fresh data, or the last pass
    /// timed out.
    fn request_pass(&mut self, now: BootTime, effects: &mut Vec<Effect>) {
        let due = match self.awaited_pass {
            // A pass in flight is not given up for the permit's, because that would leave a gap in the observation.
            Some((_, began)) => now.since(began) >= self.limits.pass_deadline,
            None => {
                self.power_off.as_ref().and_then(PowerOff::awaited_pass_after).is_some()
                    || now >= self.next_pass_at
            }
        };
        if due {
            self.last_ticket += 1;
            let ticket = Ticket(self.last_ticket);
            self.awaited_pass = Some((ticket, now));
            self.next_pass_at = now + self.limits.pass_interval;
            effects.push(Effect::StartPass(ticket));
        }
    }

    /// The next time at which the supervisor must wake up, even if no other event arrives.
    fn next_wake(&self) -> BootTime {
        let next_pass = match self.awaited_pass {
            Some((_, began)) => began + self.limits.pass_deadline,
            None => self.next_pass_at,
        };
        let watches = self.tracker.watches().filter(|(member, _)| !self.sessions.is_reading(member));
        let full = self.sessions.count(ReadPurpose::Watch) >= self.limits.max_concurrent_reads;
        let watch = watches.map(|(_, w)| w.next_read_at.max(self.active_from)).min().filter(|_| !full);
        let power_off = self.power_off.as_ref().and_then(PowerOff::wake_at);
        let has_map = matches!(self.latest.as_ref().map(|l| &l.map), Some(MapState::Valid(_)));
        let may_drill = has_map && self.sessions.count(ReadPurpose::Drill) == 0;
        let drill = may_drill.then(|| self.drill.next_read_at.max(self.active_from));
        [
            power_off,
            watch,
            drill,
            self.sessions.wake_at(),
            self.agents.wake_at(),
            Some(self.leadership.deadline),
        ]
        .into_iter()
        .flatten()
        .fold(next_pass, BootTime::min)
    }
}
