//! Runs one power-off, from opening its database record to closing that record.
//!
//! A leader can also take over a record that an earlier leader left open. This module implements the five
//! steps that `docs/fencing.md` describes, for all BMC protocols. The supervisor evaluates the guards and
//! passes in the result.

pub(crate) mod bar;
mod bmc;
pub(crate) mod dialogue;
pub(crate) mod retries;

use std::sync::Arc;

use apelora_fencing::bmc_map::{MapEntry, MapSha};
use apelora_fencing::proof::{PermitRequest, PowerOffProof, Reading};
use apelora_fencing::stored_rows::{OpenRecord, RecordStatus};
use apelora_fencing::write::{
    CommitError, Committed, Evidence, EvidenceDetail, EvidenceKind, FinalRecord, Intent, RecordOutcome, Write,
};
use apelora_fencing::{BootTime, Incarnation, MemberName, ReasonCode, RecordId, Ticket, Way};

use self::bar::BarStep;
use self::dialogue::{Dialogue, DialogueStep, RequestState, permit_is_valid};
use self::retries::PowerOffEnd;
use crate::event::{Effect, SessionMode, Target};
use crate::event_context::EventContext;

/// The maximum number of evidence entries. Polling the BMC after a request normally produces about a hundred.
const MAX_EVIDENCE: usize = 256;

/// The parameters of a power-off that this leader is preparing.
#[derive(Clone, Debug)]
pub(crate) struct PowerOffPlan {
    pub(crate) bmc: Arc<Target>,
    /// Whether to stop before committing the permit, so that no power-off is sent (a dry run).
    pub(crate) dry_run: bool,
    /// Whether the BMC read Off before this power-off began. If so, a later On reading means that somebody
    /// switched the server on.
    pub(crate) was_off: bool,
}

/// The deadline for sending a power-off request, or the reason why none may be sent.
pub(crate) type Permit = Result<BootTime, ReasonCode>;

/// The current phase of a power-off, with the data that only this phase needs.
#[derive(Clone, Debug)]
pub(crate) enum Phase {
    /// Waits for the commit of the intent.
    CommittingIntent(PowerOffPlan),
    /// Waits for the first BMC session to open. The permit has not been requested yet.
    OpeningSession(PowerOffPlan, Ticket),
    /// Waits for a new pass, so that the permit is based on fresh data.
    ///
    /// The BMC has given `reading`, so only the request has to start within the permit. Only a pass with a
    /// ticket (request id) greater than `after` counts as new.
    AwaitingPass { plan: PowerOffPlan, reading: Reading, after: Ticket },
    /// Waits for the commit of the permit.
    CommittingPermit { plan: PowerOffPlan, reading: Reading, permit: Permit },
    /// Waits for the commit that takes over an earlier leader's power-off record.
    ///
    /// The value is the member's BMC. It is `None` if there is no usable entry, or if the map has
    /// changed since the record was opened.
    CommittingAdoption(Option<Arc<Target>>),
    /// Talks to the BMC: reads the power state and sends the power-off request.
    InDialogue(Dialogue),
    /// Bars this boot instead of switching the member off.
    Barring(u64, BarStep),
    /// The database's reply to a commit was lost. Rereads the record to learn whether the commit succeeded.
    ReadingBack(LostCommit),
    /// Waits for the database write that closes the record.
    ///
    /// If the database is unavailable, the write is retried after the next pass.
    CommittingFinal(FinalRecord),
}

/// Identifies the commit for which the database's reply was lost.
#[derive(Clone, Debug)]
pub(crate) enum LostCommit {
    /// The database's reply to the commit of the intent or the permit was lost.
    ///
    /// The leader abandons the power-off without sending it to the BMC.
    Preparation,
    /// The database's reply was lost while this leader was taking over an earlier leader's open record.
    Adoption(Option<Arc<Target>>),
    /// The commit of the record's final state.
    Final(FinalRecord),
}

/// The state of an unfinished power-off, started by this leader or by an earlier one.
#[derive(Clone, Debug)]
pub(crate) struct PowerOff {
    pub(crate) record: RecordId,
    pub(crate) member: MemberName,
    pub(crate) incarnation: Incarnation,
    pub(crate) way: Way,
    pub(crate) map: Option<MapSha>,
    pub(crate) mode: SessionMode,
    /// The time before which the BMC wants no new request (`Retry-After`).
    pub(crate) retry_at: Option<BootTime>,
    pub(crate) started_at: BootTime,
    /// Whether the member was seen alive since this power-off began. If so, this power-off yields no proof.
    pub(crate) seen_alive: bool,
    pub(crate) evidence: Vec<Evidence>,
    pub(crate) phase: Phase,
}

impl PowerOff {
    /// Creates the state of a new power-off or bar, just before its intent is committed.
    pub(crate) fn new(intent: Intent, phase: Phase, mode: SessionMode, now: BootTime) -> Self {
        let (way, map) = intent.means.way_and_map();
        Self {
            record: intent.record,
            member: intent.member,
            incarnation: intent.incarnation,
            way,
            map,
            mode,
            retry_at: None,
            started_at: now,
            seen_alive: false,
            evidence: Vec::new(),
            phase,
        }
    }

    /// Takes over an earlier leader's power-off record. This leader only reads the BMC and sends no request.
    pub(crate) fn adopt(open: &OpenRecord, entry: Option<Arc<MapEntry>>, cx: &mut EventContext<'_>) -> Self {
        cx.writes.queue_record_write(Write::Adopt(open.id));
        let mode = SessionMode::Normal;
        let bmc =
            entry.zip(open.map).map(|(entry, map)| Target { member: open.member.clone(), entry, map, mode });
        Self {
            record: open.id,
            member: open.member.clone(),
            incarnation: open.incarnation,
            way: open.way,
            map: open.map,
            mode,
            retry_at: None,
            started_at: cx.now,
            seen_alive: false,
            evidence: Vec::new(),
            phase: Phase::CommittingAdoption(bmc.map(Arc::new)),
        }
    }

    /// The member's BMC map entry; `None` once this power-off no longer needs the BMC.
    pub(crate) fn entry(&self) -> Option<&Arc<MapEntry>> {
        match &self.phase {
            Phase::CommittingIntent(plan)
            | Phase::OpeningSession(plan, _)
            | Phase::AwaitingPass { plan, .. }
            | Phase::CommittingPermit { plan, .. } => Some(&plan.bmc.entry),
            Phase::CommittingAdoption(bmc) => bmc.as_ref().map(|bmc| &bmc.entry),
            Phase::InDialogue(dialogue) => Some(&dialogue.bmc.entry),
            Phase::Barring(..) | Phase::ReadingBack(_) | Phase::CommittingFinal(_) => None,
        }
    }

    /// The open BMC session.
    pub(crate) fn session(&self) -> Option<Ticket> {
        match &self.phase {
            Phase::OpeningSession(_, session) => Some(*session),
            Phase::AwaitingPass { reading, .. } | Phase::CommittingPermit { reading, .. } => {
                Some(reading.session())
            }
            Phase::InDialogue(dialogue) => dialogue.step.session(),
            Phase::CommittingIntent(_)
            | Phase::CommittingAdoption(_)
            | Phase::Barring(..)
            | Phase::ReadingBack(_)
            | Phase::CommittingFinal(_) => None,
        }
    }

    /// Whether this or an earlier leader may have sent the power-off request.
    fn may_have_sent(&self) -> bool {
        match &self.phase {
            Phase::InDialogue(dialogue) => dialogue.may_have_sent(),
            Phase::Barring(_, step) => {
                matches!(step, BarStep::Sending { sent_at: Some(_), .. } | BarStep::Confirmed { .. })
            }
            _ => false,
        }
    }

    fn add_evidence(&mut self, now: BootTime, kind: EvidenceKind, detail: EvidenceDetail) {
        if self.evidence.len() < MAX_EVIDENCE {
            self.evidence.push(Evidence { offset: now.since(self.started_at), kind, detail });
        }
    }

    fn close_session(&self, cx: &mut EventContext<'_>) {
        cx.effects.extend(self.session().map(Effect::Close));
    }

    /// Closes the BMC session and the power-off record.
    fn close_record(&mut self, cx: &mut EventContext<'_>, reason: ReasonCode, proof: Option<PowerOffProof>) {
        self.close_session(cx);
        self.commit_final(cx, self.may_have_sent(), reason, proof);
    }

    /// Commits the final state of the power-off record. The power-off counts as successful only if there is a
    /// proof.
    fn commit_final(
        &mut self,
        cx: &mut EventContext<'_>,
        sent: bool,
        reason: ReasonCode,
        proof: Option<PowerOffProof>,
    ) {
        let outcome = match (self.way.has_succeeded(reason, proof.is_some()), sent) {
            (true, _) => RecordOutcome::Success,
            (false, true) => RecordOutcome::Failed,
            (false, false) => RecordOutcome::Refused,
        };
        let evidence = std::mem::take(&mut self.evidence);
        let closing = FinalRecord { record: self.record, outcome, reason, sent, proof, evidence };
        self.phase = Phase::CommittingFinal(closing.clone());
        cx.writes.queue_record_write(Write::Final(closing));
    }

    /// Advances the power-off after a pass has finished.
    ///
    /// If all guards hold, `guards` is `Ok` with the deadline for sending the power-off. Otherwise it is
    /// `Err` with the first reason for refusal.
    pub(crate) fn on_pass(&mut self, cx: &mut EventContext<'_>, pass: Ticket, guards: Permit) {
        match (&self.phase, guards) {
            (Phase::ReadingBack(_), _) => self.retry_write(cx, Write::ReadBack(self.record)),
            (
                Phase::CommittingIntent(_)
                | Phase::Barring(_, BarStep::CommittingIntent)
                | Phase::CommittingAdoption(_),
                _,
            ) => {}
            (Phase::CommittingFinal(closing), _) => self.retry_write(cx, Write::Final(closing.clone())),
            (phase, Err(ReasonCode::BackOnline)) => {
                // Once a request was sent, keep polling the BMC, so that the record shows what really
                // happened.
                let keeps_polling =
                    matches!(phase, Phase::InDialogue(dialogue) if dialogue.must_be_read_back());
                self.mark_alive();
                if !keeps_polling {
                    self.close_record(cx, ReasonCode::BackOnline, None);
                }
            }
            (_, Err(reason)) if self.awaits_permit() => self.close_record(cx, reason, None),
            (Phase::AwaitingPass { plan, reading, after }, Ok(until)) if pass > *after => {
                if plan.dry_run {
                    return self.close_record(cx, ReasonCode::DryRun, None);
                }
                let until = until.min(reading.ended() + cx.limits.reading_valid());
                self.phase = Phase::CommittingPermit {
                    plan: plan.clone(),
                    reading: reading.clone(),
                    permit: Ok(until),
                };
                self.request_permit(cx, until);
            }
            (_, Err(reason)) => {
                if let Some(permit) = self.permit_mut().filter(|permit| permit.is_ok()) {
                    *permit = Err(reason);
                }
            }
            (Phase::Barring(..), Ok(until)) => self.on_bar_allowed(cx, pass, until),
            (_, Ok(_)) => {}
        }
    }

    #[expect(clippy::disallowed_methods, reason = "the one place that asks for a permit")]
    fn request_permit(&self, cx: &mut EventContext<'_>, until: BootTime) {
        cx.writes.queue_record_write(Write::Permit(PermitRequest::new(self.record, self.map, until)));
    }

    fn permit_mut(&mut self) -> Option<&mut Permit> {
        match &mut self.phase {
            Phase::CommittingPermit { permit, .. }
            | Phase::Barring(_, BarStep::CommittingPermit(permit) | BarStep::Sending { permit, .. }) => {
                Some(permit)
            }
            Phase::InDialogue(dialogue) => dialogue.permit_mut(),
            _ => None,
        }
    }

    /// Called when the member answers a request sent directly to its address.
    ///
    /// If an earlier leader started this power-off, the Off readings so far no longer count towards a proof.
    pub(crate) fn on_member_answer(&mut self) {
        if let Phase::InDialogue(Dialogue { request: RequestState::Adopted(after), .. }) = &mut self.phase {
            after.streak.interrupt();
        }
    }

    /// Records that the member was seen alive. From now on, this power-off sends no request and yields no
    /// proof.
    pub(crate) fn mark_alive(&mut self) {
        self.seen_alive = true;
        if let Some(permit) = self.permit_mut() {
            *permit = Err(ReasonCode::BackOnline);
        }
    }

    /// Retries a write that the database did not accept. This runs once per pass.
    fn retry_write(&self, cx: &mut EventContext<'_>, write: Write) {
        if !cx.writes.is_busy() {
            cx.writes.queue_record_write(write);
        }
    }

    /// Handles the result of committing a change to the power-off record. Returns whether the power-off has
    /// ended.
    pub(crate) fn on_committed(
        &mut self,
        cx: &mut EventContext<'_>,
        write: &Write,
        result: &Result<Committed, CommitError>,
    ) -> bool {
        if let (Write::ReadBack(_), Ok(Committed::Record(status))) = (write, result) {
            return self.on_read_back(cx, *status);
        }
        match (&self.phase, result) {
            (_, Err(CommitError::Deposed)) => return true,
            // The outcome is still unknown. The next pass asks again.
            (Phase::ReadingBack(_), _) => {}
            (phase, Err(CommitError::Unknown)) => {
                let lost = match phase {
                    Phase::CommittingAdoption(bmc) => LostCommit::Adoption(bmc.clone()),
                    Phase::CommittingFinal(closing) => LostCommit::Final(closing.clone()),
                    _ => LostCommit::Preparation,
                };
                self.close_session(cx);
                self.phase = Phase::ReadingBack(lost);
                cx.writes.queue_record_write(Write::ReadBack(self.record));
            }
            (Phase::Barring(..), _) => return self.on_bar_committed(cx, result),
            (Phase::CommittingIntent(plan), Ok(_)) => {
                let plan = plan.clone();
                let session = cx.open_session(Target::clone(&plan.bmc));
                self.phase = Phase::OpeningSession(plan, session);
            }
            (Phase::CommittingPermit { plan, reading, permit }, Ok(_)) => {
                if !permit_is_valid(*permit, cx.now) {
                    self.close_record(cx, permit.err().unwrap_or(ReasonCode::PermitExpired), None);
                    return false;
                }
                let step = bmc::send(cx, reading.clone());
                let dialogue = Dialogue::new(plan.bmc.clone(), step, RequestState::Permitted(*permit));
                self.phase = Phase::InDialogue(dialogue);
            }
            (Phase::CommittingPermit { .. }, Err(CommitError::Refused(reason))) => {
                self.close_record(cx, *reason, None);
            }
            (Phase::CommittingPermit { .. }, Err(_)) => {
                self.close_record(cx, ReasonCode::StoreUnreadable, None);
            }
            (Phase::CommittingAdoption(bmc), Ok(Committed::Record(Some(RecordStatus::Sent)))) => {
                let Some(bmc) = bmc.clone() else {
                    let reason = match self.way {
                        Way::PowerOff => ReasonCode::MappingChanged,
                        // A bar that has reached a majority gives its proof without a record.
                        Way::Bar => ReasonCode::BarUnconfirmed,
                    };
                    self.commit_final(cx, true, reason, None);
                    return false;
                };
                let session = cx.open_session(Target::clone(&bmc));
                let request = RequestState::adopted(self.started_at + cx.limits.readback_deadline);
                self.phase = Phase::InDialogue(Dialogue::new(bmc, DialogueStep::Opening(session), request));
            }
            (Phase::CommittingAdoption(_), Ok(Committed::Record(Some(_)))) => {
                self.commit_final(cx, false, ReasonCode::LeaderChanged, None);
            }
            // The final state stays in memory until a pass can read the database.
            (Phase::CommittingFinal(_), Err(CommitError::Unavailable)) => {}
            // Nothing is left to do: the record is closed, or this leader could not open it or take it over.
            (Phase::CommittingFinal(_) | Phase::CommittingIntent(_) | Phase::CommittingAdoption(_), _) => {
                return true;
            }
            // These phases have no commit in flight.
            (Phase::OpeningSession(..) | Phase::AwaitingPass { .. } | Phase::InDialogue(_), _) => {}
        }
        false
    }

    /// Handles the result of rereading the power-off record after the reply to a commit was lost. Returns
    /// whether the power-off has ended.
    fn on_read_back(&mut self, cx: &mut EventContext<'_>, status: Option<RecordStatus>) -> bool {
        let Phase::ReadingBack(lost) = &self.phase else { return false };
        if !status.is_some_and(RecordStatus::is_open) {
            return true;
        }
        match lost.clone() {
            // Without the commit's answer this worker never got the permit, so no request was sent.
            LostCommit::Preparation => self.commit_final(cx, false, ReasonCode::CommitUnknown, None),
            LostCommit::Adoption(bmc) => {
                self.phase = Phase::CommittingAdoption(bmc);
                cx.writes.queue_record_write(Write::Adopt(self.record));
            }
            LostCommit::Final(closing) => {
                self.phase = Phase::CommittingFinal(closing.clone());
                cx.writes.queue_record_write(Write::Final(closing));
            }
        }
        false
    }

    /// If the power-off is waiting for a new pass, returns the ticket that this pass must come after.
    pub(crate) const fn awaited_pass_after(&self) -> Option<Ticket> {
        match self.phase {
            Phase::AwaitingPass { after, .. } | Phase::Barring(_, BarStep::AwaitingPass { after, .. }) => {
                Some(after)
            }
            _ => None,
        }
    }

    /// Whether this power-off has not yet requested its permit.
    pub(crate) const fn awaits_permit(&self) -> bool {
        matches!(
            self.phase,
            Phase::CommittingIntent(_)
                | Phase::OpeningSession(..)
                | Phase::InDialogue(Dialogue { request: RequestState::Preparing { .. }, .. })
                | Phase::AwaitingPass { .. }
                | Phase::Barring(_, BarStep::CommittingIntent | BarStep::AwaitingPass { .. })
        )
    }

    /// Returns when the BMC is due to be read next.
    pub(crate) const fn wake_at(&self) -> Option<BootTime> {
        match self.phase {
            Phase::InDialogue(Dialogue { step: DialogueStep::Waiting(_, at), .. }) => Some(at),
            _ => None,
        }
    }

    /// How the power-off ends; `None` while the outcome is still open.
    pub(crate) fn end(&self, now: BootTime) -> Option<PowerOffEnd> {
        let (Phase::CommittingFinal(closing) | Phase::ReadingBack(LostCommit::Final(closing))) = &self.phase
        else {
            return None;
        };
        Some(PowerOffEnd {
            reason: closing.reason,
            is_refused: closing.sent && closing.reason.is_refused_request(),
            retry_after: self.retry_at.map(|at| at.since(now)).unwrap_or_default(),
            used_second: self.mode == SessionMode::SecondFirst,
        })
    }
}
