//! Handles what the BMC answers during a power-off.

use apelora_fencing::identity::IdentityError;
use apelora_fencing::proof::{PowerState, Reading, SendAnswer, SendReport};
use apelora_fencing::write::EvidenceDetail::{Reported, WrongIdentity};
use apelora_fencing::write::EvidenceKind;
use apelora_fencing::{ReasonCode, Ticket};

use super::dialogue::{AfterReading, Dialogue, DialogueStep, RequestState};
use super::{Phase, PowerOff};
use crate::event::{BmcError, Effect, ReadDone, Target};
use crate::event_context::EventContext;
use crate::read_session::ReadSessions;

impl PowerOff {
    /// Handles the result of opening a BMC session.
    pub(crate) fn on_opened(&mut self, cx: &mut EventContext<'_>, result: Result<(), BmcError>) {
        match &result {
            Ok(()) => self.add_evidence(cx.now, EvidenceKind::Opened, Reported(String::new())),
            Err(error) => {
                self.add_evidence(cx.now, EvidenceKind::Error(error.reason), Reported(error.detail.clone()));
            }
        }
        match (&mut self.phase, result) {
            (Phase::OpeningSession(plan, session), Ok(())) => {
                cx.read_bmc(*session);
                let request = RequestState::Preparing {
                    plan: plan.clone(),
                    retry_until: cx.now + cx.limits.permit_valid,
                };
                self.phase = Phase::InDialogue(Dialogue::new(
                    plan.bmc.clone(),
                    DialogueStep::Reading(*session),
                    request,
                ));
            }
            (Phase::OpeningSession(..), Err(error)) => self.commit_final(cx, false, error.reason, None),
            (Phase::InDialogue(_), Ok(())) => self.start_reading(cx),
            (Phase::InDialogue(_), Err(error)) => self.on_read_failure(cx, &error),
            _ => {}
        }
    }

    /// Starts a reading of the BMC, opening a session first if necessary.
    fn start_reading(&mut self, cx: &mut EventContext<'_>) {
        let Phase::InDialogue(dialogue) = &self.phase else { return };
        let step = match dialogue.step.session() {
            Some(session) => {
                cx.read_bmc(session);
                DialogueStep::Reading(session)
            }
            None => DialogueStep::Opening(cx.open_session(Target::clone(&dialogue.bmc))),
        };
        self.set_step(step);
    }

    fn set_step(&mut self, step: DialogueStep) {
        if let Phase::InDialogue(dialogue) = &mut self.phase {
            dialogue.step = step;
        }
    }

    /// Handles the result of a BMC reading. Returns the reading if it succeeded and came from the expected
    /// server.
    ///
    /// After a proof, the session goes to `sessions` until Off has held for `Limits::off_hold`.
    pub(crate) fn on_read(
        &mut self,
        cx: &mut EventContext<'_>,
        sessions: &mut ReadSessions,
        session: Ticket,
        done: ReadDone,
    ) -> Option<Reading> {
        let Phase::InDialogue(dialogue) = &mut self.phase else { return None };
        let reported = match done.result {
            Ok(reported) => reported,
            Err(error) => {
                self.add_evidence(cx.now, EvidenceKind::Error(error.reason), Reported(error.detail.clone()));
                self.close_session(cx);
                self.on_read_failure(cx, &error);
                return None;
            }
        };
        match Reading::verify(&reported, &dialogue.bmc.entry.identity, session, (done.began, done.ended)) {
            Ok(reading) => {
                let next = dialogue.on_power(cx.now, &reading, self.seen_alive, cx.limits);
                let entry = dialogue.bmc.entry.clone();
                self.add_evidence(
                    cx.now,
                    EvidenceKind::Power(reading.power()),
                    Reported(reported.detail.clone()),
                );
                match next {
                    AfterReading::Wait => self.schedule_reading(cx, Some(session)),
                    AfterReading::AskPermit(plan) => {
                        self.phase = Phase::AwaitingPass {
                            plan,
                            reading: reading.clone(),
                            after: Ticket(*cx.tickets),
                        };
                    }
                    AfterReading::SendAgain => {
                        let step = send(cx, reading.clone());
                        self.set_step(step);
                    }
                    AfterReading::End(reason, proof) => {
                        let held_at = proof.as_ref().map(|proof| proof.readings().0 + cx.limits.off_hold);
                        if let Some(until) = held_at.filter(|at| reading.ended() < *at) {
                            sessions.hold(cx, session, self.member.clone(), entry, until);
                            self.set_step(DialogueStep::Waiting(None, cx.now));
                        }
                        self.close_record(cx, reason, proof);
                    }
                }
                Some(reading)
            }
            Err(error) => {
                self.on_wrong_server(cx, &error);
                None
            }
        }
    }

    /// Handles a reading in which the BMC reported an identity that does not match the BMC map.
    ///
    /// Closes the record. If the identity matched earlier, the reason is `UuidChanged`, because the power-off
    /// request may have reached the wrong server.
    fn on_wrong_server(&mut self, cx: &mut EventContext<'_>, error: &IdentityError) {
        let matched_before = matches!(&self.phase, Phase::InDialogue(dialogue) if dialogue.has_answered());
        let reason = if matched_before { ReasonCode::UuidChanged } else { error.reason() };
        self.add_evidence(cx.now, EvidenceKind::Error(reason), WrongIdentity(error.clone()));
        self.close_record(cx, reason, None);
    }

    /// Handles the result of a power-off request.
    pub(crate) fn on_sent(&mut self, cx: &mut EventContext<'_>, report: SendReport) {
        let (answer, is_first) = (report.answer, !self.may_have_sent());
        self.retry_at = report.retry_after.map(|pause| report.ended + pause);
        self.add_evidence(cx.now, EvidenceKind::Sent(answer), Reported(report.detail.clone()));
        if let Phase::InDialogue(dialogue) = &mut self.phase {
            dialogue.on_sent(report, cx.limits);
        }
        match answer {
            SendAnswer::NotSent(reason) | SendAnswer::Rejected(reason) if is_first => {
                self.close_record(cx, reason, None);
            }
            _ => self.start_reading(cx),
        }
    }

    /// Handles a failure to connect to or read the BMC.
    ///
    /// Schedules another reading in a new session, or closes the record if no retry is allowed.
    fn on_read_failure(&mut self, cx: &mut EventContext<'_>, error: &BmcError) {
        let Phase::InDialogue(dialogue) = &mut self.phase else { return };
        if dialogue.on_failure(cx.now, error) {
            self.schedule_reading(cx, None);
        } else {
            self.commit_final(cx, false, error.reason, None);
        }
    }

    /// Schedules the next reading, or closes the record if the deadline has passed.
    fn schedule_reading(&mut self, cx: &mut EventContext<'_>, session: Option<Ticket>) {
        let Phase::InDialogue(dialogue) = &mut self.phase else { return };
        let next = dialogue.next_reading(cx.now, cx.limits);
        dialogue.step = DialogueStep::Waiting(session, next.unwrap_or(cx.now));
        if next.is_none() {
            let reason = dialogue.timeout_reason();
            self.close_record(cx, reason, None);
        }
    }

    /// Starts the next reading if it is due.
    pub(crate) fn start_due_reading(&mut self, cx: &mut EventContext<'_>) {
        if self.wake_at().is_some_and(|at| cx.now >= at) {
            self.start_reading(cx);
        }
    }
}

/// Asks the worker to send the power-off request in the session of `reading`.
pub(super) fn send(cx: &mut EventContext<'_>, reading: Reading) -> DialogueStep {
    let (session, reads_off) = (reading.session(), reading.power() == PowerState::Off);
    let deadline = cx.now + cx.limits.answer_deadline(reading.ended().since(reading.began()));
    cx.effects.push(Effect::SendOff(session, reading, deadline));
    DialogueStep::Sending { session, reads_off }
}
