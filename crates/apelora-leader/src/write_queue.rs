//! Queues the leader's writes and commits them one at a time.
//!
//! Writes to the open power-off record go first. After a write with an unknown outcome, most writes wait
//! until a pass has reread the database; see [`WriteQueue::must_read_again`].

use std::collections::BTreeMap;
use std::time::Duration;

use apelora_fencing::ids::ClusterId;
use apelora_fencing::stored_rows::{BootSign, ValveSign};
use apelora_fencing::write::{
    AuditedRefusal, Check, CommitError, Committed, Intent, NewProof, Observation, ObservedMember, Withdrawal,
    Write,
};
use apelora_fencing::{BootTime, MemberName, Ticket};
use uuid::Uuid;

use crate::event::Effect;

/// The writes that wait to be committed.
///
/// The write in the field `record` is committed first. [`Self::pop`] defines the order of the rest.
#[derive(Clone, Debug, Default)]
pub(crate) struct PendingWrites {
    /// The next write of the power-off record: `Permit`, `Adopt`, `Final` or `ReadBack`.
    pub(crate) record: Option<Write>,
    /// Observed member states that differ from the stored ones.
    pub(crate) observed: BTreeMap<MemberName, ObservedMember>,
    /// For each member, the latest indication that it is booting or about to boot.
    pub(crate) boots: BTreeMap<MemberName, BootSign>,
    /// Proofs obtained without a power-off. They stay queued until they are stored or become invalid.
    pub(crate) proofs: BTreeMap<MemberName, NewProof>,
    /// Members that the BMC map now assigns to a different node, each with the new node.
    pub(crate) bound: BTreeMap<MemberName, Option<Uuid>>,
    /// The members whose shutdown locks have ended, each with the age of its lock.
    pub(crate) shutdown_ends: BTreeMap<MemberName, Duration>,
    /// The id of the cluster to bind the database to, if that write is pending.
    pub(crate) cluster: Option<ClusterId>,
    /// The proofs to withdraw, because later observations contradict them.
    pub(crate) withdrawals: Vec<Withdrawal>,
    /// The permits of the bars that follow proofs. Each round queues them anew.
    pub(crate) bars: BTreeMap<MemberName, Write>,
    /// The pending intent and its deadline. After the deadline, the data that justified the intent is too
    /// old.
    pub(crate) intent: Option<(Intent, BootTime)>,
    /// The signs about valves that are newer than the stored ones, and the time that their ages refer to.
    pub(crate) valve_signs: Option<(BootTime, Vec<(MemberName, ValveSign)>)>,
    /// Results of the periodic BMC checks.
    pub(crate) checks: Vec<Check>,
    /// Refused power-offs that must be written to the audit trail.
    pub(crate) refusals: Vec<AuditedRefusal>,
}

/// The queue of the leader's database writes.
#[derive(Clone, Debug, Default)]
pub(crate) struct WriteQueue {
    pub(crate) pending: PendingWrites,
    /// The write whose answer is awaited.
    pub(crate) in_flight: Option<(Ticket, Write)>,
    /// Whether writes must wait until a pass has reread the database.
    ///
    /// This is set when a write has an unknown outcome or finds the database unavailable. Updates of the
    /// fence record do not wait, except for the one that stores the permit.
    pub(crate) must_read_again: bool,
}

/// A write and its result.
pub(crate) struct FinishedWrite {
    pub(crate) write: Write,
    pub(crate) result: Result<Committed, CommitError>,
}

impl WriteQueue {
    /// Handles the result of the write that `ticket` identifies. Returns `None` if that write is not in
    /// flight.
    pub(crate) fn finish(
        &mut self,
        ticket: Ticket,
        result: Result<Committed, CommitError>,
    ) -> Option<FinishedWrite> {
        let (_, write) = self.in_flight.take_if(|(t, _)| *t == ticket)?;
        if matches!(result, Err(CommitError::Unknown | CommitError::Unavailable)) {
            self.must_read_again = true;
            self.requeue(&write);
        }
        Some(FinishedWrite { write, result })
    }

    /// Puts a failed write back into the queue, unless it is retried elsewhere.
    ///
    /// The next pass retries refusals, intents, bindings, ends of shutdown locks, signs about valves and `Away` observations.
    /// The `PowerOff` state machine retries the writes to its fence record.
    fn requeue(&mut self, write: &Write) {
        match write {
            Write::Observed(observations) => {
                let newer = &mut self.pending.observed;
                for Observation { member, state } in
                    observations.iter().filter(|o| o.state.invalidates_proof())
                {
                    if !newer.get(member).is_some_and(ObservedMember::invalidates_proof) {
                        newer.insert(member.clone(), state.clone());
                    }
                }
            }
            Write::BootSigns(signs) => {
                for (member, sign) in signs {
                    self.pending.boots.entry(member.clone()).or_insert(*sign);
                }
            }
            Write::Proof(new) => {
                self.pending.proofs.entry(new.member.clone()).or_insert_with(|| new.clone());
            }
            Write::Withdraw(withdrawal) => self.pending.withdrawals.push(withdrawal.clone()),
            Write::Checked(checks) => {
                for check in checks {
                    // Drop this result if a newer one for the same member is queued.
                    if !self.pending.checks.iter().any(|newer| newer.member == check.member) {
                        self.pending.checks.push(check.clone());
                    }
                }
            }
            _ => {}
        }
    }

    /// Whether a write has been sent to the database and its result is still outstanding.
    pub(crate) const fn is_busy(&self) -> bool {
        self.in_flight.is_some()
    }

    /// Whether a write that marks `member` as having come back is not yet committed.
    pub(crate) fn has_unstored_return(&self, member: &MemberName) -> bool {
        let is_queued = self.pending.observed.get(member).is_some_and(ObservedMember::invalidates_proof);
        let is_in_flight = match &self.in_flight {
            Some((_, Write::Observed(observations))) => {
                observations.iter().any(|o| o.member == *member && o.state.invalidates_proof())
            }
            _ => false,
        };
        is_queued || is_in_flight
    }

    /// Takes the next write that may be committed now.
    pub(crate) fn next(&mut self, now: BootTime, ticket: Ticket) -> Option<Effect> {
        if self.in_flight.is_some() {
            return None;
        }
        let settled = !self.must_read_again;
        let may_commit = |w: &mut Write| settled || !matches!(w, Write::Permit(_));
        let record = self.pending.record.take_if(may_commit);
        let write = record.or_else(|| if settled { self.pending.pop(now) } else { None })?;
        self.in_flight = Some((ticket, write.clone()));
        Some(match write {
            Write::Permit(request) => Effect::Permit(ticket, request),
            other => Effect::Commit(ticket, other),
        })
    }

    /// Queues a write of the power-off record.
    pub(crate) fn queue_record_write(&mut self, write: Write) {
        self.pending.record = Some(write);
    }
}

impl PendingWrites {
    fn pop(&mut self, now: BootTime) -> Option<Write> {
        if !self.observed.is_empty() {
            let observations = std::mem::take(&mut self.observed).into_iter();
            return Some(Write::Observed(
                observations.map(|(member, state)| Observation { member, state }).collect(),
            ));
        }
        if let Some(cluster) = self.cluster.take() {
            return Some(Write::Cluster(cluster));
        }
        if !self.bound.is_empty() {
            return Some(Write::NodeBindings(std::mem::take(&mut self.bound).into_iter().collect()));
        }
        if !self.boots.is_empty() {
            return Some(Write::BootSigns(std::mem::take(&mut self.boots).into_iter().collect()));
        }
        if let Some((_, proof)) = self.proofs.pop_first() {
            return Some(Write::Proof(proof));
        }
        if let Some(withdrawal) = self.withdrawals.pop() {
            return Some(Write::Withdraw(withdrawal));
        }
        if let Some((_, bar)) = self.bars.pop_first() {
            return Some(bar);
        }
        if let Some((intent, _)) = self.intent.take().filter(|(_, until)| now < *until) {
            return Some(Write::Intent(intent));
        }
        if let Some((member, age)) = self.shutdown_ends.pop_first() {
            return Some(Write::EndShutdownLock { member, age });
        }
        if let Some((at, signs)) = self.valve_signs.take() {
            let aged = signs.into_iter().map(|(member, sign)| (member, sign.older_by(now.since(at))));
            return Some(Write::ValveSigns(aged.collect()));
        }
        if !self.checks.is_empty() {
            return Some(Write::Checked(std::mem::take(&mut self.checks)));
        }
        if !self.refusals.is_empty() {
            return Some(Write::Refused(std::mem::take(&mut self.refusals)));
        }
        None
    }
}
