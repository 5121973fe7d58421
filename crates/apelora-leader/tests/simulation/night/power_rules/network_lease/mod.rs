//! Incidents on a site with the network lease, one for each of its rules.

mod boots;
mod cut_off;
mod later_life;
mod leaders;
mod release;
mod replacement;
mod second_witness;

use std::cell::RefCell;

use apelora_fencing::network_lease::Unarmed;
use apelora_fencing::stored_rows::RecordStatus;
use apelora_fencing::{ProofKind, ReasonCode};
use apelora_status::network_lease::NetworkLeaseStatus;

use super::{END, Fault, Incident, Site, VICTIM, ms, play};
use crate::night::network_lease::LeaseFault;
use crate::night::timing::Delays;
use crate::night::{perform, script};

/// The longest time from a failure until the instances run, if the agent fails too.
const RESTARTED_IN: u64 = 100;
/// The same if the agent renews until it is barred.
const BARRED_AND_RESTARTED_IN: u64 = 150;

fn no_bmc(site: &mut Site) {
    site.without_bmc = (0..site.servers.len()).collect();
}

fn has_record(it: &Incident, status: RecordStatus) -> bool {
    it.0.store.records.iter().any(|record| record.status == status)
}

/// Like [`play`], but every server is armed when the story begins.
fn play_armed(set_up: impl Fn(&mut Site), story: impl Fn(&mut Incident)) {
    play(set_up, |it| {
        it.arm();
        story(it);
    });
}

/// Returns the milliseconds from `fault` to the first start elsewhere for each seed, in a lab. They are sorted.
fn times_to_restart(set_up: impl Fn(&mut Site), is_armed: bool, fault: Fault) -> Vec<u64> {
    let times = RefCell::new(Vec::new());
    play(set_up, |it| {
        it.0.delays = Delays::LAB;
        if is_armed {
            it.arm();
        } else {
            it.wait(ARMED_IN);
        }
        let failed_at = it.0.now;
        it.fault(fault);
        it.within(BARRED_AND_RESTARTED_IN, Incident::acts_elsewhere);
        times.borrow_mut().push(it.0.guests.starts[0].1 - failed_at);
    });
    let mut times = times.into_inner();
    times.sort_unstable();
    println!("{fault:?}, armed: {is_armed}: median {} ms of {times:?}", median(&times));
    times
}

fn median(times: &[u64]) -> u64 {
    times[times.len() / 2]
}

/// How long the trial and the arming take.
const ARMED_IN: u64 = 20;

impl Incident {
    #[track_caller]
    pub(super) fn arm(&mut self) {
        let seed = self.0.rng.clone().next();
        self.0.enable_network_lease(seed);
        self.set_second_network(false);
        self.wait(ARMED_IN);
        for n in 0..self.0.site.servers.len() {
            assert_eq!(self.lease_of(n).unarmed, None, "server {n}");
        }
    }

    fn set_second_network(&mut self, exists: bool) {
        self.0.network_lease.as_mut().unwrap().has_second_network = exists;
    }

    fn lease_fault(&mut self, fault: LeaseFault) {
        self.fault(Fault::Lease(fault));
    }

    fn lease_of(&self, n: usize) -> NetworkLeaseStatus {
        self.0.lease_status(n).unwrap()
    }

    fn is_unarmed(&self, cause: Unarmed) -> bool {
        self.lease_of(VICTIM).unarmed == Some(cause)
    }

    fn has_reason(&self, reason: ReasonCode) -> bool {
        self.condition().reason.as_deref() == Some(reason.as_str())
    }

    fn valid_proof(&self) -> Option<ProofKind> {
        let stored = self.0.store.read(self.0.db_now());
        stored.members[&self.victim().name].valid_proof().map(|proof| proof.kind)
    }

    fn bars(&self) -> usize {
        self.0.lease_rules.bars.len()
    }

    fn is_shut(&self) -> bool {
        self.victim().is_shut(self.0.now)
    }

    /// Whether every instance that should run acts on one server, which is not the victim.
    fn acts_elsewhere(&self) -> bool {
        self.0.guests.all.iter().enumerate().filter(|(_, guest)| guest.is_wanted).all(|(g, guest)| {
            let acting: Vec<_> = guest.runs_on.iter().filter(|n| self.0.acts(g, **n)).collect();
            acting.len() == 1 && *acting[0] != VICTIM
        })
    }

    fn nothing_moved(&self) -> bool {
        self.0.tables.restarts.values().all(|(row, ..)| !row.moved)
    }

    /// Whether every server is in the cluster, and runs the instances that it had, without a reset or a restart.
    fn is_as_before(&self) -> bool {
        let site = &self.0.site;
        (0..site.servers.len()).all(|n| site.is_connected(n) && site.servers[n].on_at == 0)
            && self.0.instances_down().is_empty()
            && self.nothing_started()
            && self.nothing_moved()
    }

    /// Carries out one action after the other, and stops right after the one that makes `holds` true.
    #[track_caller]
    fn step_until(&mut self, seconds: u64, holds: impl Fn(&Self) -> bool) {
        let end = self.0.now + seconds * 1_000;
        while !holds(self) {
            let Some(action) = self.0.step(end) else {
                panic!("not within {seconds} s: {:?}", self.condition())
            };
            perform(&mut self.0, action);
        }
    }

    /// Boots the victim at once. Its BMC stays as it is.
    fn boot_victim(&mut self, boot_duration: u64) {
        let now = self.0.now;
        self.victim_mut().boot_duration = boot_duration;
        self.victim_mut().back_at = Some(now);
        script::stop_workers_on(&mut self.0, VICTIM);
        self.0.advance_to(now);
    }
}
