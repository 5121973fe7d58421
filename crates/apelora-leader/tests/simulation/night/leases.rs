//! The storage leases of the simulated site, as a sanlock daemon on a healthy host reports them.

use std::collections::BTreeMap;

use apelora_fencing::BootTime;
use apelora_fencing::proof_kind::ProofKind;
use apelora_fencing::storage_lease::{HostRow, HostState, LeaseConfig, LeaseHost, LeaseReading, Observer};
use apelora_fencing::write::LockTakeover;

use super::server::Watchdog;
use super::site::Site;
use super::workers::Night;

const LOCKSPACE: &str = "lvm_vg0";
/// sanlock's I/O timeout, in seconds.
const IO_TIMEOUT: u64 = 10;
/// The time between two renewals of a lease, and between two looks of the observer, in milliseconds.
pub(super) const RENEWAL: u64 = 2_000 * IO_TIMEOUT;
/// How long after its last renewal sanlock gives a lease up, in milliseconds.
pub(super) const FAIL_TIME: u64 = 8_000 * IO_TIMEOUT;
/// The latest time after the last renewal at which a watchdog fires, in milliseconds.
pub(super) const DEAD_TIME: u64 = FAIL_TIME + 60_000;
/// Added to all times of sanlock, for which zero means that a lease is free.
const EPOCH: u64 = 1_000;

impl Site {
    pub(crate) fn lease_config(&self) -> LeaseConfig {
        let host = |id: usize| LeaseHost {
            host_ids: BTreeMap::from([(LOCKSPACE.to_owned(), id as u64 + 1)]),
            watchdog: self.servers[id].watchdog != Watchdog::Absent,
        };
        let members = self.servers.iter().enumerate().filter(|_| self.has_leases);
        LeaseConfig {
            lockspaces: self.has_leases.then(|| LOCKSPACE.to_owned()).into_iter().collect(),
            members: members.map(|(n, server)| (server.name.clone(), host(n))).collect(),
        }
    }

    /// The observer looks just before each round of renewals, so it sees every renewal one round late.
    pub(crate) fn lease_readings(&self, read_at: BootTime, now: u64) -> Vec<LeaseReading> {
        if !self.has_leases {
            return Vec::new();
        }
        let looked = now - now % RENEWAL;
        let seconds = |at: u64| EPOCH + at / 1_000;
        let hosts = self.servers.iter().zip(1..).map(|(server, id)| {
            let renewed = server.lease_renewed_at.min(looked.saturating_sub(RENEWAL));
            let seen = (renewed + RENEWAL).min(looked);
            let state = match (now - seen) / 1_000 {
                _ if server.is_declared_dead => HostState::Dead,
                ..80 => HostState::Live,
                80..140 => HostState::Fail,
                _ => HostState::Dead,
            };
            HostRow {
                host_id: id,
                state: Some(state),
                owner_id: id,
                generation: server.lease_generation.0,
                timestamp: seconds(renewed),
                last_check: seconds(looked),
                last_live: seconds(seen),
                io_timeout: IO_TIMEOUT,
                owner_name: server.lease_name.clone(),
                watchdog_timeout: 60,
                is_unguarded: false,
                is_declared_dead: server.is_declared_dead,
            }
        });
        let observer = Observer {
            host_id: 2_000,
            monotime: seconds(now),
            io_timeout: IO_TIMEOUT,
            joined: true,
            space_dead: false,
            killing_pids: false,
            renew_fail: false,
            corrupt_result: 0,
            renewal_last_result: 1,
            renewal_last_success: seconds(looked),
            takeover_limit: self.takeover_limit,
        };
        let (lockspace, daemon) = (LOCKSPACE.to_owned(), "1".to_owned());
        vec![LeaseReading { lockspace, read_at, daemon, observer, hosts: hosts.collect() }]
    }
}

impl Night {
    /// Checks a worker's claim that a lease is dead, and lets sanlock believe it, as the real one does.
    pub(super) fn declare_dead(&mut self, takeover: &LockTakeover) -> Result<(), String> {
        let (now, member) = (self.now, &takeover.member);
        let permit = self.invariants.takeover_permits.remove(member);
        let is_permitted = permit.is_some_and(|(permit, at, kind)| {
            permit == *takeover && now - at <= 5_000 && kind == Some(ProofKind::PowerOff)
        });
        let is_offered = self.site.takes_over_locks && self.site.takeover_limit.is_none();
        self.invariants.check("TAKEOVER-PERMIT", is_permitted && is_offered, || format!("{member} at {now}"));
        let is_refused = self.random_fault(5);
        let n = self.site.index(member);
        let server = &mut self.site.servers[n];
        if is_refused || server.lease_generation.0 != takeover.lease.generation {
            return Err("refused".to_owned());
        }
        match server.works_since {
            // A hung server whose BMC lies can wake up after the observer's last look.
            Some(since) => {
                self.invariants
                    .count("limit: declared dead as it woke up, because the BMC did not tell the truth");
                self.invariants
                    .check("TAKEOVER-ALIVE", now - since <= 3 * RENEWAL, || format!("{member} at {now}"));
            }
            None => {
                let is_late = now - server.lease_renewed_at >= 2 * RENEWAL;
                self.invariants.check("TAKEOVER-EARLY", is_late, || format!("{member} at {now}"));
            }
        }
        server.is_declared_dead = true;
        self.invariants.count("locks were taken over");
        Ok(())
    }
}
