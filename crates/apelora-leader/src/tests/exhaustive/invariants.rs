//! Checks the safety invariants independently of the supervisor, at every database write and power-off
//! request.
//!
//! The random simulation in `night` checks most of them too, under the same names. A known limit is a
//! violation that the leader cannot prevent; see *Known limits* in `docs/fencing.md`.

use apelora_fencing::stored_rows::{BootSign, RecordStatus};
use apelora_fencing::write::{
    AuditAction, CommitError, Committed, Contradiction, ObservedMember, Withdrawal, Write,
};
use apelora_fencing::{ProofKind, ReasonCode, RecordId};

use super::model::*;

impl Exploration {
    /// Commits a write and checks its effect.
    ///
    /// * SEND-SINGLE: at most one record is open in the whole cluster.
    /// * SEND-GRACE: a record opens only for a member that was listed as Offline for a whole grace period.
    /// * SEND-LOOP: two permits for one member are at least `loop_guard` apart, unless the member was back in
    ///   between. A permit does not count if its record says that nothing was sent.
    /// * PROOF-PERSON-WINS: a member that is proven off, by a person or otherwise, gets no permit in the same
    ///   incarnation.
    /// * PROOF-READBACK: a server that BMC readings prove off does not run, except within the known limits.
    /// * AUDIT-EACH: closing a record writes exactly one audit row about the power-off.
    pub(super) fn commit_and_check(
        &self,
        s: &mut State,
        w: usize,
        write: &Write,
    ) -> Result<Committed, CommitError> {
        let db = s.db();
        let open_before = s.store.records.iter().filter(|r| r.status.is_open()).count();
        let (answer, rows) = s.store.commit(db, (s.workers[w].epoch, holder(w)), write);
        if answer == Err(CommitError::Deposed) {
            s.reached |= goal_bit("deposed write refused");
        }
        if let (Write::Permit(_), Err(CommitError::Refused(ReasonCode::PowerLocked))) = (write, &answer) {
            s.reached |= goal_bit("locked under an intent");
        }
        if answer.is_err() {
            s.check("a refused write writes nothing", rows.is_empty());
            return answer;
        }
        let record_of = |s: &State, id: RecordId| s.store.records.iter().find(|r| r.id == id).cloned();
        match write {
            Write::Observed(seen)
                if seen.iter().any(|o| {
                    matches!(o.state, ObservedMember::WasBack(_) | ObservedMember::Unwatched(_))
                }) =>
            {
                s.reached |= goal_bit("was back unseen");
            }
            Write::Intent(intent) => {
                let m = self.index(&intent.member);
                s.servers[m].requested = false;
                s.check("SEND-SINGLE", open_before == 0);
                s.check("SEND-GRACE", s.servers[m].grace_left.is_zero());
                let row = &s.store.members[&intent.member];
                let fenced = row.proof.is_some_and(|p| p.incarnation == row.incarnation);
                s.check("no intent for a fenced member", !fenced);
            }
            Write::Permit(request) => {
                let record = record_of(s, request.record()).expect("a permitted record");
                let m = self.index(&record.member);
                let row = s.store.members[&record.member].clone();
                let fenced = row.proof.is_some_and(|p| p.incarnation == row.incarnation);
                s.check("PROOF-PERSON-WINS", !fenced);
                s.check("no send to a held member", !row.power_locked);
                s.check("SEND-LOOP", !s.servers[m].sent_lately);
                s.servers[m].sent_lately = true;
            }
            Write::Adopt(_) => s.reached |= goal_bit("adopted"),
            Write::Final(last) => {
                let record = record_of(s, last.record).expect("a final record");
                let m = self.index(&record.member);
                let finals = rows.iter().filter(|r| r.action == AuditAction::PowerOff).count();
                s.check("AUDIT-EACH", finals == 1);
                if !last.sent {
                    s.servers[m].sent_lately = false;
                }
                s.reached |= match (record.status, last.reason) {
                    (RecordStatus::Fenced, ReasonCode::AlreadyOff) => goal_bit("fenced although already off"),
                    (RecordStatus::Fenced, _) => goal_bit("fenced by power-off"),
                    (RecordStatus::Superseded, _) => goal_bit("superseded by a person"),
                    (RecordStatus::Failed, _) => goal_bit("failed"),
                    (_, ReasonCode::BackOnline) => goal_bit("back online before the send"),
                    (_, ReasonCode::MappingChanged) => goal_bit("map changed under an intent"),
                    (_, ReasonCode::PermitExpired) => goal_bit("permit expired"),
                    _ => 0,
                };
            }
            Write::Proof(_) if answer == Ok(Committed::Proof(true)) => {
                s.reached |= goal_bit("fenced by watching");
            }
            Write::BootSigns(signs) => {
                for (_, sign) in signs {
                    s.reached |= match sign {
                        BootSign::PowerCameBack => goal_bit("switched on again"),
                        BootSign::ClusterWasAway => goal_bit("boot awaited"),
                        BootSign::ReadsOff => 0,
                    };
                }
            }
            Write::Withdraw(Withdrawal { contradiction: Contradiction::FellSilent(_), .. }) => {
                s.reached |= goal_bit("another fell silent");
            }
            Write::RecoveryStarted { .. } => s.reached |= goal_bit("recovered"),
            _ => {}
        }
        for row in rows.iter().filter(|r| r.action == AuditAction::Fenced) {
            let stored = s.store.members[&row.member].proof.expect("a proof was stored");
            let m = self.index(&row.member);
            if stored.kind == ProofKind::PowerOff && s.servers[m].runs() {
                let limit = "limit: proven off by readings that were not true";
                // A false proof is tolerated only within the known limitations. Without a request, the two
                // readings are too far apart for a false Off to span both. A member that answers is known to
                // be running.
                let Server { off_later, requested, read_false_off, alive, .. } = s.servers[m];
                let is_limit = off_later == Some(PendingOffReading::Off)
                    || self.is_back_at_once(s, m)
                    || (requested && read_false_off)
                    || (self.controlled_server(m) != m && (requested || !alive));
                s.check_known_limit("PROOF-READBACK: proven off although it runs", limit, is_limit);
            }
        }
        let open = s.store.records.iter().filter(|r| r.status.is_open()).count();
        s.check("SEND-SINGLE", open <= 1);
        answer
    }

    /// Whether server `m` came back too quickly for anybody to notice.
    fn is_back_at_once(&self, s: &State, m: usize) -> bool {
        self.boots == 0 && s.servers[m].ticks_until_listed.is_some()
    }

    /// Starts an instance of member `m` elsewhere.
    ///
    /// TWICE: the instance's old server does not run at that moment, except within the known limits.
    pub(super) fn restart(&self, s: &mut State, m: usize) {
        s.reached |= goal_bit("restarted");
        let server = s.servers[m];
        let proof = s.store.members[&self.names[m]].proof.map(|proof| proof.kind);
        if server.runs() && proof == Some(ProofKind::Person) && !server.was_off {
            // An On contradicts a person's confirmation only after an Off, because the BMC may be wrong.
            s.reached |= goal_bit("limit: switched on after a person's word and before its BMC was read");
        } else if server.runs() {
            let limit = "limit: started twice, because the BMC does not tell the truth";
            // Swapped map entries are no excuse: the supervisor must notice that the wrong member fell
            // silent.
            let is_limit = self.controlled_server(m) == m
                && (server.bmc_mute || server.read_false_off || self.is_back_at_once(s, m));
            s.check_known_limit(
                "TWICE: an instance starts elsewhere although its server runs",
                limit,
                is_limit,
            );
        }
        s.servers[m].occupied = false;
    }

    /// Checks the invariants at the moment when the first byte of a power-off request is sent.
    ///
    /// * SEND-GUARDED: the sender's latest member list is at most `permit_valid` old. It shows the member as
    ///   Offline, and fewer than half of all members.
    /// * LEASE-COVERS-SEND: the sender holds the leader lease for at least another `send_deadline`.
    /// * SEND-INTENT-FIRST: the member's record and permit were committed in the sender's epoch. A leader that
    ///   takes over a record therefore never sends.
    /// * SEND-MAPPED: the BMC map is still the one whose hash the record names.
    /// * SEND-NOT-SELF: the member is not the sender's own host.
    /// * SEND-BOOTING: the server is not booting, unless the leader could not know that it had been off.
    pub(super) fn check_send(&self, s: &mut State, w: usize, m: usize) {
        let worker = &s.workers[w];
        let PassSnapshot { requested_at, offline, map } = worker.last_pass.expect("a send after a look");
        let fresh = s.now.since(requested_at) <= self.limits.permit_valid;
        let minority = 2 * offline.count_ones() < self.members as u32;
        let was_offline = offline & (1 << m) != 0;
        let lease = s.store.lease;
        let covered = lease.epoch == worker.epoch && lease.expires_at >= s.db() + self.limits.send_deadline;
        let record = s.store.records.iter().find(|r| r.status.is_open()).cloned();
        let mapped = record.as_ref().is_some_and(|r| self.maps[map].sha() == r.map);
        let own = record.is_some_and(|r| {
            r.status == RecordStatus::Sent && self.index(&r.member) == m && r.epoch == worker.epoch
        });
        s.check("SEND-GUARDED: Offline in a fresh answer", fresh && was_offline);
        s.check("SEND-GUARDED: fewer than half Offline", minority);
        s.check("LEASE-COVERS-SEND", covered);
        s.check("SEND-INTENT-FIRST", own);
        s.check("SEND-MAPPED", mapped);
        s.servers[m].requested = true;
        let host = self.own_hosts.then_some(w);
        s.check("SEND-NOT-SELF", host != Some(m));
        let controlled = self.controlled_server(m);
        if controlled != m {
            s.reached |= goal_bit("limit: a neighbour was switched off by exchanged entries");
            return;
        }
        let server = s.servers[m];
        if server.alive {
            // Known limitation: the member came back after the cluster's last answer. A false answer alone
            // never gets a healthy member switched off.
            s.reached |= goal_bit("limit: back in the moment of the power-off");
        }
        // An Off that a leader read but could not store is lost with that leader.
        let knows = self.budget.epochs == 1 && self.budget.lost_answers == 0;
        if matches!(server.power, Power::Boots(1..)) {
            let limit = "limit: a restart during which nobody read Off";
            s.check_known_limit(
                "SEND-BOOTING: switched off while booting",
                limit,
                !(server.was_off && knows && !server.read_false_off),
            );
        }
    }
}
