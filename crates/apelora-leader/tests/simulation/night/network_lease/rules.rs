//! Checks the rules of the network lease against the simulated truth, independently of the supervisor.
//!
//! * TWICE: a copy behind a closed valve runs but does not act. Once another copy has started, it never acts again.
//!   No false Off excuses that for a member that is armed and whose peers answer.
//! * BAR-PERMIT: a bar is sent only for the boot that the database has permitted to this leader.
//! * BAR-GUARDED: the guards that are not about the BMC hold for a bar, or it follows a valid proof.
//! * BAR-MAJORITY: a majority has just reported timed promises to that boot.
//! * BAR-LOOP: a boot that follows a power-off or a bar, and has never been Online, is left alone for ten minutes.
//! * PROOF-CUT-OFF: the barred boot sends nothing when its proof is stored.
//! * REBOOT: a server reboots itself only if its boot was barred.
//! * REBOOT-LOCKED: nor does it under a lock or in a dry run, if a leader has had the time to tell it.

use std::collections::{BTreeMap, BTreeSet};

use apelora_fencing::proof_kind::ProofKind;
use apelora_fencing::stored_rows::RecordStatus;
use apelora_fencing::write::{AuditAction, AuditRow, Means, Write};
use apelora_fencing::{Epoch, RecordId};
use apelora_lease::agent::Stored;
use apelora_lease::{Orders, Phase, Roster, Round, Seat};

use super::NetworkLease;
use super::roster_change::{seat_of, server_at};
use crate::night::excuses::Excuse;
use crate::night::workers::Night;

const OPENED_BY_HAND: &str = "limit: started twice, because a person has opened the valve";

/// How long a permit and a report may be acted on. All times are in milliseconds.
const FRESH: u64 = 5_000;
/// How long a leader may act on a pass.
const PASS_LIFETIME: u64 = 20_000;
const LOOP_GUARD: u64 = 600_000;

#[derive(Clone, Copy, Debug)]
struct Permit {
    boot: u64,
    epoch: Epoch,
    at: u64,
    /// Whether the bar follows another proof.
    is_second: bool,
}

/// A bar that was sent.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bar {
    pub(crate) server: usize,
    boot: u64,
    /// Whether it followed another proof.
    is_second: bool,
    /// When it was first sent.
    pub(crate) at: u64,
}

#[derive(Debug, Default)]
pub(crate) struct LeaseRules {
    /// The boot that each record is to bar.
    intents: BTreeMap<RecordId, u64>,
    /// The latest permit for each server.
    permits: BTreeMap<usize, Permit>,
    /// The latest round that each worker has got, and when it began.
    rounds: BTreeMap<usize, (u64, Round)>,
    pub(crate) bars: Vec<Bar>,
    /// When each server last had a valid proof.
    proven_at: BTreeMap<usize, u64>,
    /// When each server was last not armed, or too few of its peers answered.
    unwitnessed_at: BTreeMap<usize, u64>,
    /// When each server was last neither locked nor disabled, or no leader could tell its agent.
    untold_at: BTreeMap<usize, u64>,
    /// For each server whose valve a person has opened, the start of that boot.
    pub(super) opened_by_hand: BTreeMap<usize, u64>,
    /// The copies that were behind a closed valve when another started: instance and server, and the start's excuse.
    pub(crate) superseded: BTreeMap<(usize, usize), Excuse>,
    /// The servers that have rebooted themselves, with the times.
    pub(crate) reboots: Vec<(usize, u64)>,
}

impl Night {
    /// Whether a copy of instance `g` on server `n` can write and send.
    pub(crate) fn acts(&self, g: usize, n: usize) -> bool {
        !self.site.servers[n].is_shut(self.now) || self.guests.all[g].settings.valve_gap.is_some()
    }

    /// Excuses a second copy on server `n` if a person has opened its valve in this boot.
    pub(crate) fn hand_excuse(&self, n: usize) -> Excuse {
        (self.lease_rules.opened_by_hand.get(&n) == Some(&self.site.servers[n].on_at))
            .then_some(OPENED_BY_HAND)
    }

    /// Whether the lease must keep a false Off of server `n` from starting instance `g` a second time.
    pub(crate) fn has_second_witness(&self, n: usize, g: usize) -> bool {
        let proof = self.store.members[&self.site.servers[n].name].proof;
        let proof = proof.filter(|proof| proof.kind == ProofKind::PowerOff && self.network_lease.is_some());
        let unwitnessed_at = self.lease_rules.unwitnessed_at.get(&n).copied().unwrap_or(0);
        // The database's clock only ever jumps ahead, so this is not later than the proof.
        let proven_at = proof.map(|proof| (proof.at.as_millis() as u64).saturating_sub(self.db_offset));
        self.guests.all[g].settings.valve_gap.is_none() && proven_at > Some(unwitnessed_at + FRESH)
    }

    fn is_kept_on(&self, n: usize) -> bool {
        let row = self.store.members.get(&self.site.servers[n].name);
        self.store.enabled == Some(false) || row.is_some_and(|row| row.power_locked)
    }

    /// Notes which servers are not armed, lack a majority of peers that answer the leader, or have a proof.
    pub(super) fn note_witnesses(&mut self, lease: &NetworkLease) {
        let (roster, leader) = (&lease.shared, self.leader());
        let state = |n: usize| {
            let is_current =
                |it: &&Stored| it.roster.generation == roster.generation && it.roster.phase == Phase::On;
            lease.machines[n].host.disk.as_ref().filter(is_current)
        };
        let can_bar = |n: &usize| lease.answers(self, leader, *n) && !lease.machines[*n].host.is_disk_full;
        let witnesses: Vec<_> =
            (0..lease.machines.len()).filter(can_bar).filter_map(|n| Some((n, state(n)?))).collect();
        let is_witnessed = |n: usize| {
            let (own, seat) = (state(n)?, usize::from(seat_of(roster, lease.machines[n].host.id)?));
            let holds = |peer: &Stored| peer.peers[seat].is_timed && peer.peers[seat].boot == own.boot;
            let timed = witnesses.iter().filter(|(peer, stored)| *peer != n && holds(stored)).count();
            Some(2 * timed > roster.members.len() && self.site.servers[n].valve_closes_at.is_some())
        };
        let found: Vec<_> = (0..lease.machines.len()).map(is_witnessed).collect();
        let reachable: Vec<_> = witnesses.iter().map(|(n, _)| *n).collect();
        for (n, is_witnessed) in found.into_iter().enumerate() {
            if is_witnessed != Some(true) {
                self.lease_rules.unwitnessed_at.insert(n, self.now);
            }
            let row = self.store.members.get(&self.site.servers[n].name);
            let is_kept_on = self.is_kept_on(n);
            let has_key = lease.worker_files.iter().all(|file| file == roster);
            if !(is_kept_on && has_key && leader.is_some() && self.db_is_up() && reachable.contains(&n)) {
                self.lease_rules.untold_at.insert(n, self.now);
            }
            if row.is_some_and(|row| {
                row.proof.is_some_and(|it| it.incarnation == row.incarnation && !row.online)
            }) {
                self.lease_rules.proven_at.insert(n, self.now);
            }
        }
    }

    /// Judges the copies on server `n` that act again.
    pub(super) fn on_valve_opened(&mut self, n: usize) {
        self.log(|| format!("the valve of s{n:02} opens"));
        self.invariants.count("a valve opened again");
        let woken: Vec<_> =
            self.lease_rules.superseded.extract_if(.., |(_, server), _| *server == n).collect();
        for ((g, _), excuse) in woken {
            self.judge_copy(g, n, excuse);
        }
    }

    /// Checks that a machine of server `n` which reboots itself was barred.
    pub(super) fn check_barred(&mut self, n: usize, stored: &Stored) {
        let now = self.now;
        self.log(|| format!("s{n:02} reboots itself"));
        let is_barred = self.lease_rules.bars.iter().any(|bar| bar.server == n && bar.boot >= stored.boot);
        self.invariants.check("REBOOT", is_barred, || format!("s{n:02} at {now}"));
    }

    pub(super) fn check_reboot(&mut self, n: usize, stored: &Stored) {
        self.check_barred(n, stored);
        let now = self.now;
        let is_untold = self.lease_rules.untold_at.get(&n).is_some_and(|at| now <= at + 2 * PASS_LIFETIME);
        self.invariants
            .check("REBOOT-LOCKED", is_untold || !self.is_kept_on(n), || format!("s{n:02} at {now}"));
        self.invariants.count("a barred server rebooted");
        self.lease_rules.reboots.push((n, now));
    }

    /// Notes the round that worker `w` is about to get.
    pub(crate) fn on_round(&mut self, w: usize, began: u64, round: Option<&Round>) {
        self.lease_rules.rounds.extend(round.map(|round| (w, (began, round.clone()))));
    }

    /// Notes a write that the database has taken from the leader with `epoch`.
    pub(crate) fn check_lease_commit(&mut self, epoch: Epoch, write: &Write, rows: &[AuditRow]) {
        let at = self.now;
        match write {
            Write::Intent(intent) => {
                if let Means::Bar { boot, .. } = intent.means {
                    self.lease_rules.intents.insert(intent.record, boot);
                }
            }
            Write::Permit(request) => {
                let Some(&boot) = self.lease_rules.intents.get(&request.record()) else { return };
                let record =
                    self.store.records.iter().find(|it| it.id == request.record()).expect("a record");
                let n = self.site.index(&record.member);
                self.lease_rules.permits.insert(n, Permit { boot, epoch, at, is_second: false });
            }
            Write::Bar { member, boot, .. } => {
                let is_audited = rows.iter().any(|row| row.action == AuditAction::BarPermitted);
                self.invariants.check("AUDIT-EACH", is_audited, || format!("the bar of {member} at {at}"));
                let n = self.site.index(member);
                self.lease_rules.permits.insert(n, Permit { boot: *boot, epoch, at, is_second: true });
                self.lease_rules.proven_at.insert(n, at);
            }
            _ => {}
        }
        for row in rows.iter().filter(|row| row.action == AuditAction::Fenced) {
            let n = self.site.index(&row.member);
            if self.store.members[&row.member].proof.is_some_and(|proof| proof.kind == ProofKind::CutOff) {
                let server = &self.site.servers[n];
                let bar = self.lease_rules.bars.iter().rfind(|bar| bar.server == n);
                let has_ended =
                    bar.is_some_and(|bar| !server.runs(at) || server.on_at + server.boot_duration > bar.at);
                // A later boot has waited at its gate, and the peers may have heard of it since the round.
                let host = self.network_lease.as_ref().map(|lease| &lease.machines[n].host);
                let boot =
                    host.filter(|it| !it.is_opened_by_hand).and_then(|it| Some(it.disk.as_ref()?.boot));
                let has_ended = has_ended || bar.is_some_and(|bar| boot > Some(bar.boot));
                let holds = has_ended || server.is_shut(at) || self.hand_excuse(n).is_some();
                self.invariants.check("PROOF-CUT-OFF", bar.is_some() && holds, || format!("s{n:02} at {at}"));
                if row.record.is_none() {
                    self.invariants.count("a bar gave its proof without a record");
                }
            }
        }
    }

    /// Checks the bars that worker `w` sends.
    pub(super) fn check_orders(&mut self, w: usize, roster: &Roster, orders: &Orders) {
        let all = roster.seats().filter_map(|(seat, _)| orders.for_seat(roster, seat));
        for (seat, boot) in all.flat_map(|order| order.bars).collect::<BTreeSet<_>>() {
            self.check_bar(w, (server_at(roster, seat), seat), boot);
        }
    }

    fn check_bar(&mut self, w: usize, (n, seat): (usize, Seat), boot: u64) {
        let (now, rules, server) = (self.now, &self.lease_rules, &self.site.servers[n]);
        let detail = || format!("boot {boot} of s{n:02} at {now}");
        let permit = rules.permits.get(&n).filter(|it| it.boot == boot && it.epoch == self.workers[w].epoch);
        // A leader that is deposed without knowing it may still use its own permit.
        let is_deposed = self.store.lease.epoch != self.workers[w].epoch;
        let is_permitted = permit.is_some_and(|it| it.is_second || now <= it.at + FRESH);
        self.invariants.check("BAR-PERMIT", is_permitted || is_deposed, detail);

        let has_majority = rules.rounds.get(&w).is_some_and(|(began, round)| {
            let peers = round.members().filter(|(name, _)| *name != server.name.as_str());
            let reports = peers.filter_map(|(_, report)| report).filter(|report| report.phase == Phase::On);
            let records = reports.map(|report| report.peers[usize::from(seat)]);
            let timed = records.filter(|record| record.is_timed && record.boot == boot).count();
            now <= began + FRESH && 2 * timed > round.members().count()
        });
        self.invariants.check("BAR-MAJORITY", has_majority, detail);

        let is_first = !rules.bars.iter().any(|bar| bar.server == n && bar.boot == boot);
        let is_second = permit.is_none_or(|it| it.is_second);
        if is_second {
            let has_proof = rules.proven_at.get(&n).is_some_and(|at| now <= at + PASS_LIFETIME);
            self.invariants.check("BAR-GUARDED", has_proof || is_deposed, detail);
        } else {
            let open: Vec<_> = self.store.records.iter().filter(|record| record.status.is_open()).collect();
            let is_only =
                matches!(open[..], [it] if it.member == server.name && it.status == RecordStatus::Sent);
            let is_cut_off = !self.site.connection(now).works()
                && !self.site.connection(now.saturating_sub(10_000)).works();
            let is_healthy = server.beats_since.is_some_and(|since| now > since + 25_000);
            let holds = self.invariants.was_offline_in_minority(now, &server.name)
                && (is_only || is_deposed)
                && !is_cut_off
                && !is_healthy
                && self.workers[w].host.as_ref() != Some(&server.name);
            self.invariants.check("BAR-GUARDED", holds, detail);

            // A power-off and the bar that follows it count once.
            let barred = rules.bars.iter().filter(|bar| bar.server == n && bar.boot < boot && !bar.is_second);
            let barred = barred.map(|bar| bar.at);
            let earlier = barred.chain(self.invariants.last_power_off(&server.name)).max();
            let is_loop = earlier.is_some_and(|at| {
                // The database's clock may have jumped.
                server.heartbeat.max(self.invariants.last_online(n)) < at
                    && at < server.on_at
                    && now + self.db_offset < at + LOOP_GUARD - FRESH
            });
            // An agent that has restarted since does not know how old the boot is.
            let is_age_known = rules.rounds[&w].1.boot_known_for(server.name.as_str()).is_some();
            let is_armed_anew = server.valve_closes_at.is_some();
            self.invariants.check(
                "BAR-LOOP",
                !(is_loop && is_armed_anew && is_age_known && is_first),
                detail,
            );
        }
        if is_first {
            self.log(|| format!("worker {w} bars boot {boot} of s{n:02}"));
            self.invariants.count(if is_second { "barred after a proof" } else { "barred" });
            self.lease_rules.bars.push(Bar { server: n, boot, is_second, at: now });
        }
    }
}
