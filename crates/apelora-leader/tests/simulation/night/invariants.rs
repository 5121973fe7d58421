//! Checks the safety invariants during each simulation run ("night"), independently of the supervisor.
//!
//! For coverage, it also counts how often certain notable situations occur.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use apelora_fencing::cluster_view::ListedStatus;
use apelora_fencing::identity::OwnUuid;
use apelora_fencing::memory_store::MemoryStore;
use apelora_fencing::proof::{OffOrigin, PowerOffProof, PowerState, SendAnswer};
use apelora_fencing::proof_kind::ProofKind;
use apelora_fencing::stored_rows::{Boot, RecordStatus};
use apelora_fencing::write::{
    AuditAction, AuditRow, CheckFinding, CommitError, Committed, FinalRecord, LockTakeover, NewProof,
    ObservedMember, ProofSource, Write,
};
use apelora_fencing::{Epoch, MemberName, ReasonCode, RecordId, Way};
use apelora_leader::event::Pass;

use super::excuses::Testimony;
use super::server::{BmcAnswer, BmcBehaviour, Daemon};
use super::site::Site;

/// The last member list that a worker read successfully.
#[derive(Clone, Debug, Default)]
struct LastView {
    requested_at: u64,
    offline: Vec<MemberName>,
    total: usize,
}

/// A power-off request that was sent.
#[derive(Clone, Copy, Debug)]
struct Sent {
    record: RecordId,
    at: u64,
    db_at: u64,

    /// Whether the BMC refused every request of this permit, and has read nothing but On since.
    is_refused: Option<bool>,
}

#[derive(Debug, Default)]
pub(crate) struct Invariants {
    last_views: BTreeMap<usize, LastView>,
    /// The last permit for each member.
    permits: BTreeMap<MemberName, Sent>,
    /// For each member, when its BMC last read Off and which worker read it. A member is removed from this
    /// map once it is Online.
    reads_off: BTreeMap<usize, (u64, usize)>,
    /// What each member's BMC has said, and whether its proof was true.
    pub(super) testimonies: BTreeMap<usize, Testimony>,
    /// The members that have answered a request for their hardware UUID.
    hardware_answers: BTreeSet<MemberName>,
    /// When each member was last listed as Online.
    online: BTreeMap<usize, u64>,

    /// For each member, the time before which its BMC wants no new request, and the leader that was told.
    retry_after: BTreeMap<MemberName, (u64, Epoch)>,
    /// The latest finding of each member's regular check.
    pub(crate) checks: BTreeMap<MemberName, CheckFinding>,
    /// The record that has a permit and is not closed yet.
    open_record: Option<RecordId>,
    finals: BTreeMap<RecordId, usize>,
    /// When each power-off record was opened.
    opened_at: BTreeMap<RecordId, u64>,
    /// When the cluster first listed each member as Offline.
    ///
    /// The next three fields hold the times of each member's power-off request, proof and first instance
    /// restart.
    pub(crate) first_offline: BTreeMap<MemberName, u64>,
    pub(crate) sent: BTreeMap<MemberName, u64>,
    pub(crate) proven: BTreeMap<MemberName, u64>,
    pub(crate) restarted: BTreeMap<MemberName, u64>,
    /// Each member's unused takeover permit, with the time of its commit and the kind of the member's proof then.
    pub(crate) takeover_permits: BTreeMap<MemberName, (LockTakeover, u64, Option<ProofKind>)>,
    pub(crate) counts: BTreeMap<&'static str, u64>,
    pub(crate) violations: Vec<String>,
}

impl Invariants {
    pub(crate) fn count(&mut self, situation: &'static str) {
        *self.counts.entry(situation).or_default() += 1;
    }

    pub(crate) fn check(&mut self, invariant: &str, holds: bool, detail: impl FnOnce() -> String) {
        if !holds {
            self.violations.push(format!("{invariant}: {}", detail()));
        }
    }

    pub(crate) fn on_pass(&mut self, w: usize, now: u64, pass: &Pass, took: Duration) {
        let answered = pass.reports.iter().filter(|(_, report)| report.hardware != OwnUuid::Unread);
        for (member, _) in answered {
            if !self.hardware_answers.contains(member) {
                self.hardware_answers.insert(member.clone());
            }
        }
        let Ok(view) = &pass.view else { return };
        for (n, listed) in view.members().iter().enumerate() {
            if listed.status.is_alive() {
                self.reads_off.remove(&n);
                self.retry_after.remove(&listed.name);
                self.online.insert(n, now);
            }
        }
        let offline =
            view.members().iter().filter(|l| l.status == ListedStatus::Offline).map(|l| l.name.clone());
        let offline: Vec<_> = offline.collect();
        for member in &offline {
            self.first_offline.entry(member.clone()).or_insert(now);
        }
        let requested_at = now - took.as_millis() as u64;
        // A slow answer can arrive after the answer to a later request. The supervisor ignores it.
        if self.last_views.get(&w).is_none_or(|last| last.requested_at <= requested_at) {
            self.last_views.insert(w, LastView { requested_at, offline, total: view.members().len() });
        }
    }

    /// Forgets the Off readings that worker `w` had not stored when its leadership ended.
    pub(crate) fn on_step_down(&mut self, w: usize, site: &Site, store: &MemoryStore) {
        let is_stored = |n: usize| {
            let row = store.members.get(&site.servers[n].name);
            row.is_some_and(|row| !matches!(row.boot, Boot::No | Boot::Over))
        };
        self.reads_off.retain(|n, (_, reader)| *reader != w || is_stored(*n));
    }

    /// Records that worker `w` has read the BMC mapped to member `n`.
    pub(crate) fn read(&mut self, w: usize, n: usize, now: u64, answer: &BmcAnswer, site: &Site) {
        let power = answer.as_ref().ok().map(|reported| reported.power.is_running());
        self.hear_bmc(n, now, answer, site);
        if power == Some(false) {
            self.reads_off.insert(n, (now, w));
        }
        if let (Ok(reported), Some(permit)) = (answer, self.permits.get_mut(&site.servers[n].name))
            && reported.power != PowerState::On
            && self.open_record == Some(permit.record)
        {
            permit.is_refused = Some(false);
        }
    }

    /// Records the answer to a power-off request.
    ///
    /// RETRY-AFTER: a leader sends no request before the time that the BMC has named during this failure.
    pub(crate) fn on_answer(
        &mut self,
        member: &MemberName,
        (now, epoch): (u64, Epoch),
        answer: SendAnswer,
        retry_after: Option<u64>,
    ) {
        let before = self.retry_after.insert(member.clone(), (now + retry_after.unwrap_or(0), epoch));
        let is_early = before.is_some_and(|(until, told)| now < until && told == epoch);
        self.check("RETRY-AFTER", !is_early, || format!("{member} at {now}"));
        if let Some(permit) = self.permits.get_mut(member) {
            permit.is_refused.get_or_insert(matches!(answer, SendAnswer::Declined | SendAnswer::Rejected(_)));
        }
    }

    /// Whether any list of the last 5 s shows the member as Offline, and most others not.
    ///
    /// The worker that sends has the most recent list.
    pub(super) fn was_offline_in_minority(&self, now: u64, member: &MemberName) -> bool {
        self.last_views.values().any(|l| {
            now <= l.requested_at + 5_000 && l.offline.contains(member) && 2 * l.offline.len() < l.total
        })
    }

    /// When the latest power-off was permitted that the member's BMC has not refused.
    pub(super) fn last_power_off(&self, member: &MemberName) -> Option<u64> {
        self.permits.get(member).filter(|sent| sent.is_refused != Some(true)).map(|sent| sent.at)
    }

    /// When member `n` was last listed as Online.
    pub(super) fn last_online(&self, n: usize) -> u64 {
        self.online.get(&n).copied().unwrap_or(0)
    }

    /// Checks the invariants when a power-off request is sent for member `n`.
    ///
    /// Most of them are explained in `src/tests/exhaustive/invariants.rs`. Only the simulation checks these:
    ///
    /// * PROOF-IDENTITY: no request goes to a BMC that reports another UUID than the mapped one.
    /// * SEND-HARDWARE: if members report their hardware UUIDs, no request reaches another member's server.
    /// * SEND-HEALTHY: no request goes to a server that has been sending heartbeats for more than 25 s.
    /// * SEND-LIVING: a server that answers while its daemon is away is left on for ten minutes.
    /// * SEND-UUID-READ: no request goes to a member that has never answered the request for its hardware UUID.
    /// * SEND-CONNECTED: no request is sent once new connections to the cluster have failed for 10 s.
    /// * SEND-MAPPED, in addition to its usual meaning: no request goes to a distrusted BMC.
    pub(crate) fn check_send(
        &mut self,
        now: u64,
        n: usize,
        site: &Site,
        store: &MemoryStore,
        boot_time: u64,
    ) {
        self.count("sent");
        let member = &site.servers[n].name;
        self.sent.insert(member.clone(), now);
        let justified = self.was_offline_in_minority(now, member);
        self.check("SEND-GUARDED", justified, || format!("{member} at {now}"));
        let record = store.records.iter().find(|r| r.member == *member && r.status == RecordStatus::Sent);
        self.check("SEND-INTENT-FIRST", record.is_some(), || format!("{member} at {now}"));
        let open = store.records.iter().filter(|r| r.status.is_open()).count();
        self.check("SEND-SINGLE", open == 1, || format!("{open} open records"));
        let row = &store.members[member];
        self.check("SEND-MAPPED", !row.distrusted, || format!("{member} is distrusted"));
        if row.power_locked {
            // The lock may be set after the permit, but never before it.
            self.count("locked after its permit");
        }
        self.check("SEND-UUID-READ", self.hardware_answers.contains(member), || format!("{member} at {now}"));
        let is_cut_off =
            !site.connection(now).works() && !site.connection(now.saturating_sub(10_000)).works();
        self.check("SEND-CONNECTED", !is_cut_off, || format!("{member} at {now}"));
        let controlled = site.controlled_server(n);
        let server = &site.servers[controlled];
        self.check("PROOF-IDENTITY", server.bmc != BmcBehaviour::Stranger, || format!("{member}'s BMC"));

        if controlled != n {
            // Swapped map entries are excused only if the members do not report their hardware UUIDs.
            self.check("SEND-HARDWARE", !site.capabilities.reports_hardware, || format!("{member} at {now}"));
            self.count("limit: exchanged entries, and members that do not tell their hardware");
            return;
        }
        if let Some(since) = server.beats_since.filter(|_| !server.evacuated) {
            // A running member may be switched off only if it has just come back. Noticing a return takes one
            // round of heartbeats and one pass.
            self.check("SEND-HEALTHY", now <= since + 25_000, || {
                format!("{member} at {now}, up since {since}")
            });
            self.count("limit: back in the moment of the power-off");
        }
        // The daemon may have left since the last probe, or the workers may just have got their route back.
        let is_living = site.capabilities.probes_members
            && server.daemon != Daemon::Up
            && server.sign_of_life(now).is_some();
        let may_know = is_living
            && server.partition.is_none()
            && now > server.daemon_left_at.max(server.reconnected_at) + 30_000;
        self.check("SEND-LIVING", !may_know || now >= server.heartbeat + 600_000, || {
            format!("{member} at {now}")
        });
        if server.is_booting(now) && now < server.on_at + boot_time {
            let read_off =
                self.reads_off.get(&n).is_some_and(|(at, _)| (server.off_since..server.on_at).contains(at));
            let outage = site.outage_at.is_some_and(|at| (server.off_since..server.on_at).contains(&at));
            // The BMC is read before the permit, so the power can come back between that reading and the request.
            let read_at = self.testimonies.get(&n).and_then(|it| it.read_at);
            let is_just_on = read_at.is_some_and(|at| at <= server.on_at && now <= at + 20_000);
            self.check("SEND-BOOTING", (is_just_on || !read_off) && !outage, || {
                format!("{member} at {now}, on since {}: read Off {read_off}, outage {outage}", server.on_at)
            });
            self.count(match read_off {
                true => "limit: back in the moment of the power-off",
                false => "limit: a restart during which nobody read Off",
            });
        }
    }

    /// Checks the invariants after a write was committed or refused.
    pub(crate) fn check_commit(
        &mut self,
        (now, db_now): (u64, u64),
        write: &Write,
        answer: &Result<Committed, CommitError>,
        rows: &[AuditRow],
        site: &Site,
        store: &MemoryStore,
    ) {
        if answer.is_err() {
            if *answer == Err(CommitError::Deposed) {
                self.count("a deposed leader's write was refused");
            }
            return;
        }
        let is_proven = *answer == Ok(Committed::Proof(true));
        let member_of = |id: RecordId| {
            store.records.iter().find(|r| r.id == id).map(|r| r.member.clone()).expect("a stored record")
        };
        let is_bar = |id: RecordId| store.records.iter().any(|r| r.id == id && r.way == Way::Bar);
        match write {
            Write::Intent(intent) => drop(self.opened_at.insert(intent.record, now)),
            // For the invariants, a power-off counts as sent once its permit is committed.
            Write::Permit(request) => {
                let member = member_of(request.record());
                let sent = Sent { record: request.record(), at: now, db_at: db_now, is_refused: None };
                self.open_record = Some(request.record());
                let row = &store.members[&member];
                // No simulated site with shutdown locks has a shorter boot time.
                let is_rebooting =
                    row.shutdown_lock.is_some_and(|at| db_now < at.as_millis() as u64 + 300_000);
                self.check(
                    "SEND-LOCKED",
                    !row.power_locked && !is_rebooting && !row.disable_power_off,
                    || format!("{member} at {now}"),
                );
                if !is_bar(request.record())
                    && let Some(before) = self.permits.insert(member.clone(), sent)
                {
                    let n = site.index(&member);
                    let heartbeat = site.servers[n].heartbeat;
                    let was_back = heartbeat.max(self.last_online(n)) > before.at;
                    self.check(
                        "SEND-LOOP",
                        was_back || before.is_refused == Some(true) || db_now - before.db_at >= 600_000,
                        || format!("{member}: {}, {now}", before.at),
                    );
                }
            }
            Write::Final(FinalRecord { record, sent, proof, .. }) => {
                let member = member_of(*record);
                self.open_record = None;
                if let Some(proof) = proof.as_ref().filter(|_| is_proven) {
                    self.check_proof(now, &member, proof, site);
                }
                if !sent && !is_bar(*record) {
                    // It was permitted, but nothing was sent.
                    self.permits.remove(&member);
                }
            }
            Write::Checked(checks) => {
                self.checks.extend(checks.iter().map(|check| (check.member.clone(), check.finding)));
            }
            Write::EndShutdownLock { .. } => self.count("a shutdown lock ended"),
            Write::LockTakeover(permit) if permit.result.is_none() => {
                let kind = store.members[&permit.member].proof.map(|proof| proof.kind);
                self.takeover_permits.insert(permit.member.clone(), (permit.clone(), now, kind));
            }
            Write::Adopt(_) => self.count("adopted"),
            Write::Withdraw(_) => self.count("withdrawn"),
            Write::RecoveryStarted { .. } => self.count("recovered"),
            Write::Proof(NewProof { member, source: ProofSource::Watched(proof), .. }) if is_proven => {
                self.count("proven by watching");
                self.check_proof(now, member, proof, site);
            }
            Write::Observed(seen) => {
                let was_back = seen
                    .iter()
                    .filter(|o| matches!(o.state, ObservedMember::WasBack(_) | ObservedMember::Unwatched(_)))
                    .count();
                (0..was_back).for_each(|_| self.count("was back unseen"));
            }
            _ => {}
        }
        for row in rows {
            match row.action {
                AuditAction::PowerOff | AuditAction::Bar => {
                    self.count(row.reason.map_or("no reason", ReasonCode::as_str));
                    if let Some(record) = row.record {
                        *self.finals.entry(record).or_default() += 1;
                    }
                }
                AuditAction::Fenced => {
                    self.proven.entry(row.member.clone()).or_insert(now);
                    self.on_proof(now, site.index(&row.member), site, store);
                }
                AuditAction::ProofWithdrawn => self.count(row.reason.map_or("no reason", ReasonCode::as_str)),
                AuditAction::Returned => self.count("returned"),
                AuditAction::ProofLapsed => self.count("lapsed"),
                AuditAction::ConfirmedOff => self.count("confirmed"),
                AuditAction::BmcDistrusted => self.count("distrusted"),
                AuditAction::LocksTakenOver => self.count("a takeover was audited"),
                AuditAction::MayRunTwice => self.count("may run twice was stored"),
                AuditAction::DoubleRunEnded => self.count("may run twice ended"),
                AuditAction::BarPermitted => self.count("a bar followed another proof"),
                AuditAction::BmcChecked | AuditAction::TakeoverPermitted => {}
            }
        }
    }

    /// Checks a proof made of two readings of Off.
    fn check_proof(&mut self, now: u64, member: &MemberName, proof: &PowerOffProof, site: &Site) {
        let n = site.index(member);
        if !site.servers[n].is_up(now) {
            return;
        }
        let lies = self.testimonies.get(&n).is_some_and(Testimony::is_latest_off_false);
        // The server may have booted while the proof waited for the database.
        let off_at = self.testimonies.get(&n).and_then(|it| it.off_at);
        if off_at.is_some_and(|at| at < site.servers[n].on_at) {
            return self.count("limit: proven off by readings from before its boot");
        }
        let is_limit = match proof.origin() {
            _ if site.controlled_server(n) != n => !site.capabilities.reports_hardware,
            // A BMC that reads Off after the request, but acts late or never, looks like a good one.
            OffOrigin::Sent(_) => lies,
            // Nothing else shows that a server runs if it is also cut off from the workers.
            OffOrigin::Watched => lies && site.servers[n].reads_off_for_minutes,
        };
        self.check("PROOF-READBACK", is_limit, || format!("{member} runs at {now}, {:?}", proof.origin()));
        self.count("limit: proven off by readings that were not true");
    }

    /// Whether the record `id` was opened before `time`.
    pub(crate) fn was_opened_before(&self, id: RecordId, time: u64) -> bool {
        self.opened_at.get(&id).is_some_and(|at| *at < time)
    }

    /// Checks at the end that every closed record has exactly one final audit row.
    pub(crate) fn check_at_end(&mut self, store: &MemoryStore) {
        for id in self.opened_at.keys().copied().collect::<Vec<_>>() {
            let open = store.records.iter().any(|r| r.id == id && r.status.is_open());
            let rows = self.finals.get(&id).copied().unwrap_or(0);
            self.check("AUDIT-EACH", rows == usize::from(!open), || {
                format!("{id:?}: {rows} rows, open: {open}")
            });
        }
    }
}
