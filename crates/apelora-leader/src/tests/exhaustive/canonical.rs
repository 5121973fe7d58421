//! Decides which states of the model are equivalent.
//!
//! A timestamp counts by its age, capped at the longest timeout that applies to it. Ids are renumbered.
//! Evidence, display-only data and the names of members are left out.

use super::model::*;
use std::hash::{Hash, Hasher};

use apelora_fencing::cluster_view::HeartbeatTime;
use apelora_fencing::memory_store::RecordRow;

use crate::supervisor::tests::state_hash::{StateHashers, StateSink};

/// A fast hash function: it multiplies by an odd number and folds the 128-bit product.
///
/// The inputs are small numbers from the model, so the hash need not resist adversarial input.
#[derive(Clone, Default)]
struct Mixer(u64);

impl Hasher for Mixer {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        for chunk in bytes.chunks(8) {
            let mut word = [0; 8];
            word[..chunk.len()].copy_from_slice(chunk);
            self.write_u64(u64::from_le_bytes(word));
        }
    }

    fn write_u8(&mut self, n: u8) {
        self.write_u64(n.into());
    }

    fn write_u32(&mut self, n: u32) {
        self.write_u64(n.into());
    }

    fn write_u64(&mut self, n: u64) {
        let mixed = self.0 ^ n ^ 0x9e37_79b9_7f4a_7c15;
        let product = u128::from(mixed) * 0xd6e8_feb8_6659_fd93;
        self.0 = (product as u64 ^ (product >> 64) as u64).rotate_left(23);
    }

    fn write_usize(&mut self, n: usize) {
        self.write_u64(n as u64);
    }
}

impl Exploration {
    /// Drops closed records that can have no effect any more.
    pub(super) fn prune_records(&self, s: &mut State) {
        let keep = s.store.records.len().saturating_sub(3);
        if keep == 0 {
            return;
        }
        let mut i = 0;
        s.store.records.retain(|r| {
            i += 1;
            i > keep || r.status.is_open() || r.send_at.is_some()
        });
    }

    /// A fingerprint that ignores the members' names and the order of the two workers.
    pub(super) fn canonical(&self, s: &State) -> u64 {
        let holder_is_second = s.store.lease.holder == Some(holder(1));
        let order: [usize; WORKERS] =
            if self.symmetric && !self.own_hosts && holder_is_second { [1, 0] } else { [0, 1] };
        let mut parts = StateHashers {
            common: Mixer::default(),
            members: self.names.iter().map(|n| (n.clone(), Mixer::default())).collect(),
            records: s.store.records.iter().map(|r| r.id).collect(),
        };
        parts.add((s.budget, s.map, s.database, s.violation.is_some()));
        let lease = s.store.lease;
        parts.add((lease.epoch, lease.expires_at.saturating_sub(s.db()), lease.expires_at < s.db()));
        for (m, (name, server)) in self.names.iter().zip(&s.servers).enumerate() {
            let row = &s.store.members[name];
            let proof = row.proof.map(|p| (p.kind, p.incarnation == row.incarnation, p.recovery_started));
            let Server { heartbeat, .. } = *server;
            parts.add_for(name, Server { heartbeat: 0, ..*server });
            parts.add_for(name, (row.incarnation, row.online, proof, row.power_locked, row.distrusted));
            let is_known = row.heartbeat.map(|before| before == HeartbeatTime(heartbeat.into()));
            // The last heartbeat matters only relative to earlier power-offs and to the current tick.
            let beat = s.heartbeat_times[m].since_boot();
            let is_earlier_send =
                |record: &&RecordRow| record.member != *name && record.send_at.is_some_and(|at| beat >= at);
            let sends = s.store.records.iter().filter(is_earlier_send).count();
            parts.add_for(
                name,
                (
                    is_known,
                    (!server.alive || server.ticks_until_listed.is_some())
                        .then_some((sends, s.heartbeat_times[m] < s.now)),
                ),
            );
            parts.add_for(name, std::mem::discriminant(&row.boot));
        }
        for (i, record) in s.store.records.iter().rev().enumerate() {
            let owner = order.iter().position(|w| holder(*w) == record.holder);
            let since =
                s.store.members[&record.member].last_online.zip(record.send_at).is_some_and(|(o, s)| o > s);
            let sent = record.send_at.map(|_| since);
            parts.add_for(&record.member, (i, record.status, record.incarnation, record.epoch, owner, sent));
            parts.add((record.way, record.map, record.status));
        }
        for w in order {
            let worker = &s.workers[w];
            parts.add((worker.epoch, worker.hung, worker.barred, worker.supervisor.is_some()));
            parts.add(lease.holder == Some(holder(w)));
            let (standby, age) = (&worker.standby.tracker, |at| s.now.since(at).min(ticks(3)));
            parts.add((standby.series_view_at.map(age), standby.lacks_majority));
            for (name, tracked) in &standby.members {
                parts.add_for(name, tracked.offline_since.map(age));
            }
            let until = worker.permit.as_ref().map(|p| p.until().since(s.now));
            parts.add(until);
            if let Some(PassSnapshot { requested_at, offline, map }) = worker.last_pass {
                parts.add(map);
                parts.add(s.now.since(requested_at).min(ticks(2)));
                for (m, name) in self.names.iter().enumerate() {
                    parts.add_for(name, offline & (1 << m) != 0);
                }
            }
            for Task { operation, late } in &worker.tasks {
                let kind = (std::mem::discriminant(operation), late);
                match operation {
                    Operation::Pass(_, requested_at) => {
                        parts.add((kind, s.now.since(*requested_at).min(ticks(2))));
                    }
                    Operation::Commit(..) => parts.add(kind),
                    Operation::Open(_, m)
                    | Operation::Read(_, m)
                    | Operation::Send(_, m)
                    | Operation::Stalled(_, m) => {
                        parts.add_for(&self.names[*m], kind);
                    }
                    Operation::Report(_, m, report) => parts.add_for(&self.names[*m], (kind, report.answer)),
                }
            }
            if let Some(supervisor) = &worker.supervisor {
                supervisor.hash_state(s.now, &mut parts);
            }
            for name in &self.names {
                parts.add_for(name, "next worker");
            }
        }
        let mut members: Vec<u64> = parts.members.iter().map(|(_, h)| h.finish()).collect();
        if self.symmetric && !self.own_hosts {
            members.sort_unstable();
        }
        members.hash(&mut parts.common);
        parts.common.finish()
    }
}
