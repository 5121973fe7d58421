//! Tells sanlock that a switched-off member is dead, so that restarts need not wait for its lease to expire.
//!
//! sanlock believes the claim, so it removes the last guard against a BMC that lies. It is made for one lease at
//! a time, between two audit rows: a permit, and the result.

use std::collections::BTreeMap;

use apelora_fencing::storage_lease::RecordedLease;
use apelora_fencing::write::LockTakeover;
use apelora_fencing::{BootTime, MemberName};

use super::context::{RETRY_PAUSE, RecoveryContext};
use super::event::{RecoveryEffect, RecoveryReport};
use super::old_server::OldServer;

/// How many permits one lease gets from a leader. After that, restarts wait for the lease to expire.
const ATTEMPTS: u32 = 3;

#[derive(Clone, Debug, Default)]
enum Step {
    #[default]
    Idle,
    /// The permit was requested at this time.
    Permitting(LockTakeover, BootTime),
    Permitted(LockTakeover, BootTime),
    Sending(LockTakeover),
    /// The result is not in the audit trail yet.
    Ended(LockTakeover),
    Auditing(LockTakeover),
}

/// The takeover of one member's locks.
#[derive(Clone, Debug, Default)]
pub(super) struct Takeover {
    step: Step,
    /// The end of the pause after a failure.
    next_at: BootTime,
    /// The attempts that remain for each lease that was tried under the current proof.
    attempts_left: BTreeMap<RecordedLease, u32>,
}

impl Takeover {
    /// Takes the next step, if one is due.
    pub(super) fn advance(
        &mut self,
        cx: &mut RecoveryContext<'_>,
        member: &MemberName,
        server: &mut OldServer,
    ) {
        if server.proof.is_none() {
            self.attempts_left.clear();
        }
        let due = self.due(cx, member, server);
        if due.is_some() {
            server.watch(cx, member);
        }
        let is_off = server.is_off_now(cx, member);
        self.step = match (std::mem::take(&mut self.step), due) {
            (Step::Idle, Some(due)) if is_off && cx.has_reached(self.next_at) => {
                cx.effects.push(RecoveryEffect::AuditTakeover(due.clone()));
                Step::Permitting(due, cx.now)
            }
            (Step::Permitted(permit, at), due)
                if due.as_ref() != Some(&permit)
                    || cx.now.since(at) > cx.supervisor.limits().permit_valid =>
            {
                self.next_at = cx.now + RETRY_PAUSE;
                Step::Idle
            }
            (Step::Permitted(permit, _), _) if is_off => {
                cx.effects.push(RecoveryEffect::DeclareDead(permit.clone()));
                Step::Sending(permit)
            }
            (Step::Ended(ended), _) if cx.has_reached(self.next_at) => {
                cx.effects.push(RecoveryEffect::AuditTakeover(ended.clone()));
                Step::Auditing(ended)
            }
            (step, _) => step,
        };
    }

    /// Returns the next lease to declare dead, if the member's proof and all its leases allow that.
    fn due(&self, cx: &RecoveryContext<'_>, member: &MemberName, server: &OldServer) -> Option<LockTakeover> {
        let proof = server.proof_for_takeover().filter(|_| !cx.supervisor.is_dry_run())?;
        let (incarnation, leases) =
            (proof.row.incarnation, cx.supervisor.member(member).abandoned_storage_leases(proof.proven_at));
        let has_permit =
            |lease: &RecordedLease| matches!(&self.step, Step::Permitted(it, _) if it.lease == *lease);
        let may_try = |lease: &RecordedLease| has_permit(lease) || self.attempts_left.get(lease) != Some(&0);
        let (lease, timestamp) = leases.into_iter().find(|(lease, _)| may_try(lease))?;
        Some(LockTakeover { member: member.clone(), incarnation, lease, timestamp, result: None })
    }

    pub(super) fn on_audited(&mut self, now: BootTime, is_stored: bool) {
        let mut pauses = !is_stored;
        self.step = match std::mem::take(&mut self.step) {
            Step::Permitting(permit, at) if is_stored => {
                let left = self.attempts_left.entry(permit.lease.clone()).or_insert(ATTEMPTS);
                *left = left.saturating_sub(1);
                Step::Permitted(permit, at)
            }
            Step::Permitting(..) => Step::Idle,
            Step::Auditing(ended) if is_stored => {
                pauses = ended.result != Some(Ok(()));
                Step::Idle
            }
            Step::Auditing(ended) => Step::Ended(ended),
            step => step,
        };
        if pauses {
            self.next_at = now + RETRY_PAUSE;
        }
    }

    pub(super) fn on_answer(&mut self, cx: &mut RecoveryContext<'_>, result: Result<(), String>) {
        let Step::Sending(sent) = &self.step else { return };
        if result.is_ok() {
            self.attempts_left.insert(sent.lease.clone(), 0);
        }
        let ended = LockTakeover { result: Some(result), ..sent.clone() };
        cx.report(RecoveryReport::TakeoverEnded(ended.clone()));
        self.step = Step::Ended(ended);
    }
}
