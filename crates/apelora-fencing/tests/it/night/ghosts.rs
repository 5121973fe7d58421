//! Checks the safety invariants during each simulation run ("night"), independently of the supervisor.
//!
//! For coverage, it also counts how often certain notable situations occur.

use std::collections::BTreeMap;
use std::time::Duration;

use apelora_fencing::event::Pass;
use apelora_fencing::memory_store::MemoryStore;
use apelora_fencing::proof::{OffOrigin, PowerOffProof};
use apelora_fencing::record::{Boot, ProofKind, RecordStatus};
use apelora_fencing::view::ListedStatus;
use apelora_fencing::write::{
    AuditAction, AuditRow, CommitError, Committed, FinalRecord, NewProof, ObservedMember, ProofSource, Write,
};
use apelora_fencing::{MemberName, ReasonCode, RecordId};

use super::server::{BmcAnswer, BmcBehaviour};
use super::site::Site;

/// The latest readable member list that a worker received.
#[derive(Clone, Debug, Default)]
struct LastView {
    asked: u64,
    offline: Vec<MemberName>,
    total: usize,
}

/// The last reading of a member's BMC: when it was taken, and whether it matched the real power state.
#[derive(Clone, Copy, Debug)]
struct LastReading {
    at: u64,
    is_true: bool,
}

/// A power-off request that was sent.
#[derive(Clone, Copy, Debug)]
struct Sent {
    at: u64,
    db_at: u64,
    /// Whether the server behind the BMC was reachable when the request was sent.
    answered: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Ghosts {
    looked: BTreeMap<usize, LastView>,
    /// The last permit for each member.
    permits: BTreeMap<MemberName, Sent>,
    /// For each member, when its BMC last read Off and which worker read it. A member is removed from this
    /// map once it is Online.
    reads_off: BTreeMap<usize, (u64, usize)>,
    told: BTreeMap<usize, LastReading>,
    /// When each member was last listed as Online.
    online: BTreeMap<usize, u64>,
    /// Members that a person wrongly confirmed to be off.
    pub(crate) wrong_word: Vec<MemberName>,
    finals: BTreeMap<RecordId, usize>,
    /// When each power-off record was opened.
    begun: BTreeMap<RecordId, u64>,
    /// When the cluster first listed each member as Offline.
    ///
    /// The next three fields hold the times of each member's power-off request, proof and first instance
    /// restart.
    pub(crate) shown: BTreeMap<MemberName, u64>,
    pub(crate) sent: BTreeMap<MemberName, u64>,
    pub(crate) proven: BTreeMap<MemberName, u64>,
    pub(crate) restarted: BTreeMap<MemberName, u64>,
    pub(crate) counts: BTreeMap<&'static str, u64>,
    pub(crate) broken: Vec<String>,
}

impl Ghosts {
    pub(crate) fn count(&mut self, what: &'static str) {
        *self.counts.entry(what).or_default() += 1;
    }

    fn must(&mut self, invariant: &str, holds: bool, detail: impl FnOnce() -> String) {
        if !holds {
            self.broken.push(format!("{invariant}: {}", detail()));
        }
    }

    pub(crate) fn looked(&mut self, w: usize, now: u64, pass: &Pass, took: Duration) {
        let Ok(view) = &pass.view else { return };
        for (n, listed) in view.members().iter().enumerate() {
            if listed.status == ListedStatus::Online {
                self.reads_off.remove(&n);
                self.online.insert(n, now);
            }
        }
        let offline =
            view.members().iter().filter(|l| l.status == ListedStatus::Offline).map(|l| l.name.clone());
        let offline: Vec<_> = offline.collect();
        for member in &offline {
            self.shown.entry(member.clone()).or_insert(now);
        }
        let asked = now - took.as_millis() as u64;
        // A slow answer can arrive after the answer to a later request. The supervisor ignores it.
        if self.looked.get(&w).is_none_or(|last| last.asked <= asked) {
            self.looked.insert(w, LastView { asked, offline, total: view.members().len() });
        }
    }

    /// Forgets what the worker `w` read but could not store before its leadership ended.
    pub(crate) fn leadership_ends(&mut self, w: usize, site: &Site, store: &MemoryStore) {
        let is_stored = |n: usize| {
            let row = store.members.get(&site.servers[n].name);
            row.is_some_and(|row| !matches!(row.boot, Boot::No | Boot::Over))
        };
        self.reads_off.retain(|n, (_, reader)| *reader != w || is_stored(*n));
    }

    /// Records that worker `w` has read the BMC mapped to member `n`.
    pub(crate) fn read(&mut self, w: usize, n: usize, now: u64, said: &BmcAnswer, site: &Site) {
        let power = said.result.as_ref().ok().map(|reported| reported.power.is_running());
        let is_true = said.is_true && power == Some(site.servers[n].powered);
        self.told.insert(n, LastReading { at: now, is_true });
        if power == Some(false) {
            self.reads_off.insert(n, (now, w));
        }
    }

    /// Checks the invariants when a power-off request is sent for member `n`.
    pub(crate) fn sends(&mut self, now: u64, n: usize, site: &Site, store: &MemoryStore, boot_time: u64) {
        self.count("sent");
        let member = &site.servers[n].name;
        self.sent.insert(member.clone(), now);
        // The worker that sends has the most recent list. Any list of the last 5 s that shows the member as
        // Offline counts.
        let justified = self
            .looked
            .values()
            .any(|l| now <= l.asked + 5_000 && l.offline.contains(member) && 2 * l.offline.len() < l.total);
        self.must("SEND-GUARDED", justified, || format!("{member} at {now}"));
        let record = store.records.iter().find(|r| r.member == *member && r.status == RecordStatus::Sent);
        self.must("SEND-INTENT-FIRST", record.is_some(), || format!("{member} at {now}"));
        let open = store.records.iter().filter(|r| r.status.is_open()).count();
        self.must("SEND-SINGLE", open == 1, || format!("{open} open records"));
        let row = &store.members[member];
        self.must("SEND-MAPPED", !row.distrusted, || format!("{member} is distrusted"));
        if row.held {
            // The lock may be set after the permit, but never before it.
            self.count("locked after its permit");
        }
        let behind = site.behind(n);
        let server = &site.servers[behind];
        self.must("PROOF-IDENTITY", server.bmc != BmcBehaviour::Stranger, || format!("{member}'s BMC"));
        if let Some(permit) = self.permits.get_mut(member) {
            permit.answered = site.traits.asks_members && server.answers(now);
        }
        if behind != n {
            // If members do not report their hardware, nobody can notice this.
            self.must("SEND-HARDWARE", !site.traits.tells_hardware, || format!("{member} at {now}"));
            self.count("limit: exchanged entries, and members that do not tell their hardware");
            return;
        }
        if let Some(since) = server.beats_since.filter(|_| !server.evacuated) {
            // The member is listed again after one round of heartbeats, and the next pass sees it.
            self.must("SEND-HEALTHY", now <= since + 25_000, || {
                format!("{member} at {now}, up since {since}")
            });
            self.count("limit: back in the moment of the power-off");
        }
        if server.is_booting(now) && now < server.on_at + boot_time {
            let read_off =
                self.reads_off.get(&n).is_some_and(|(at, _)| (server.off_since..server.on_at).contains(at));
            let outage = site.outage_at.is_some_and(|at| (server.off_since..server.on_at).contains(&at));
            self.must("SEND-BOOTING", !read_off && !outage, || {
                format!("{member} at {now}, on since {}: read Off {read_off}, outage {outage}", server.on_at)
            });
            self.count("limit: a restart during which nobody read Off");
        }
    }

    /// Checks the invariants after a write was committed or refused.
    pub(crate) fn committed(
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
        match write {
            Write::Intent(intent) => drop(self.begun.insert(intent.record, now)),
            // The invariants count this as the sending of the request.
            Write::Permit(request) => {
                let member = member_of(request.record());
                let sent = Sent { at: now, db_at: db_now, answered: false };
                if let Some(before) = self.permits.insert(member.clone(), sent) {
                    let n = site.index(&member);
                    let heartbeat = site.servers[n].heartbeat;
                    let was_back = heartbeat.max(self.online.get(&n).copied().unwrap_or(0)) > before.at;
                    self.must("SEND-LOOP", was_back || db_now - before.db_at >= 600_000, || {
                        format!("{member}: {}, {now}", before.at)
                    });
                }
            }
            Write::Final(FinalRecord { record, sent, proof, .. }) => {
                let member = member_of(*record);
                if let Some(proof) = proof.as_ref().filter(|_| is_proven) {
                    self.proves(now, &member, proof, site);
                }
                if !sent {
                    // It was permitted, but nothing was sent.
                    self.permits.remove(&member);
                }
            }
            Write::Adopt(_) => self.count("adopted"),
            Write::Withdraw(_) => self.count("withdrawn"),
            Write::RecoveryStarted { .. } => self.count("recovered"),
            Write::Proof(NewProof { member, ground: ProofSource::Watched(proof), .. }) if is_proven => {
                self.count("proven by watching");
                self.proves(now, member, proof, site);
            }
            Write::Observed(seen) => {
                let was_back = seen.iter().filter(|o| matches!(o.seen, ObservedMember::WasBack(_))).count();
                (0..was_back).for_each(|_| self.count("was back unseen"));
            }
            _ => {}
        }
        for row in rows {
            match row.action {
                AuditAction::PowerOff => {
                    self.count(row.reason.map_or("no reason", ReasonCode::as_str));
                    if let Some(record) = row.record {
                        *self.finals.entry(record).or_default() += 1;
                    }
                }
                AuditAction::Fenced => drop(self.proven.entry(row.member.clone()).or_insert(now)),
                AuditAction::ProofWithdrawn => self.count(row.reason.map_or("no reason", ReasonCode::as_str)),
                AuditAction::Returned => self.count("returned"),
                AuditAction::ConfirmedOff => self.count("confirmed"),
                AuditAction::BmcDistrusted => self.count("distrusted"),
                AuditAction::BmcChecked => {}
            }
        }
    }

    /// Checks a proof made of two readings of Off.
    fn proves(&mut self, now: u64, member: &MemberName, proof: &PowerOffProof, site: &Site) {
        let n = site.index(member);
        if !site.servers[n].is_up(now) {
            return;
        }
        let lies = self.told.get(&n).is_some_and(|told| !told.is_true);
        let is_limit = match proof.ground() {
            _ if site.behind(n) != n => !site.traits.tells_hardware,
            // A BMC that reads Off after the request, but acts late or never, looks like a good one.
            OffOrigin::Sent(_) => lies,
            OffOrigin::Watched => false,
        };
        self.must("PROOF-READBACK", is_limit, || format!("{member} runs at {now}, {:?}", proof.ground()));
        self.count("limit: proven off by readings that were not true");
    }

    /// Checks that the worker `w` may start an instance of member `n` elsewhere.
    pub(crate) fn restarts(&mut self, w: usize, now: u64, n: usize, site: &Site, store: &MemoryStore) {
        self.count("restarted");
        let server = &site.servers[n];
        self.restarted.entry(server.name.clone()).or_insert(now);
        if !server.runs(now) {
            return;
        }
        let proof = store.members[&server.name].proof.expect("a proof");
        if proof.kind == ProofKind::Person && self.wrong_word.contains(&server.name) {
            return self.count("limit: a person called a server off that ran");
        }
        let told = self.told.get(&n).copied().filter(|told| now <= told.at + 30_000);
        if site.behind(n) != n {
            let answered = self.permits.get(&server.name).is_some_and(|permit| permit.answered);
            // A BMC that reads Off too early proves the member off before the other server is off.
            let other = &site.servers[site.behind(n)];
            let asked = self.looked.get(&w).map_or(0, |looked| looked.asked);
            let was_silent = !other.powered && other.off_since < asked;
            self.must("TWICE: although another member fell silent", !(answered && was_silent), || {
                format!("{} at {now}", server.name)
            });
            let is_offline = self.looked.get(&w).is_some_and(|looked| looked.offline.contains(&other.name));
            let both_read_off =
                store.members[&other.name].proof.is_some_and(|proof| proof.kind == ProofKind::PowerOff);
            self.must(
                "TWICE: by the Off of an Offline member",
                !(was_silent && is_offline) || both_read_off,
                || format!("{} at {now}", server.name),
            );
            return self.count("limit: exchanged entries, and nobody heard the other one fall silent");
        }
        self.must("TWICE", told.is_some_and(|told| !told.is_true), || {
            format!("{} runs at {now}, on since {}, told {told:?}", server.name, server.on_at)
        });
        self.count("limit: started twice, because the BMC did not tell the truth");
    }

    /// Whether the record `id` was opened before `time`.
    pub(crate) fn is_begun_before(&self, id: RecordId, time: u64) -> bool {
        self.begun.get(&id).is_some_and(|at| *at < time)
    }

    /// Checks at the end that every closed record has exactly one final audit row.
    pub(crate) fn ends(&mut self, store: &MemoryStore) {
        for id in self.begun.keys().copied().collect::<Vec<_>>() {
            let open = store.records.iter().any(|r| r.id == id && r.status.is_open());
            let rows = self.finals.get(&id).copied().unwrap_or(0);
            self.must("AUDIT-EACH", rows == usize::from(!open), || {
                format!("{id:?}: {rows} rows, open: {open}")
            });
        }
    }
}
