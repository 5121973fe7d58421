//! Uses storage leases to prove that a member is dead (`docs/storage-leases.md`).
//!
//! One sanlock daemon, the observer, reports the leases of all hosts. sanlock's state `DEAD` counts as proof
//! only if the observer's data is recent and the operator has attested that the member has a watchdog.

mod owner;
mod takeover;

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use strum::IntoStaticStr;

use crate::ids::MemberName;
use crate::limits::{FAIL_TIMEOUTS, FRESH_TIMEOUTS, LATE_RENEWALS, RENEWAL_TIMEOUTS};
use crate::time::BootTime;

pub use owner::OwnerName;
pub use takeover::TakeoverLimit;

/// The state of a host's storage lease, as reported by the sanlock daemon.
///
/// A host that released its lease may be reported without any state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum HostState {
    /// The host renewed its storage lease recently.
    Live,
    /// The host has not renewed its lease for eight times the I/O timeout.
    Fail,
    /// The host's timestamp has not changed for eight I/O timeouts plus the watchdog timeout.
    Dead,
    /// The local sanlock daemon has not watched the host long enough to know its state.
    Unknown,
    /// The lease was released, or never used.
    Free,
}

/// One host of a lockspace, as seen by the observing sanlock daemon (the observer).
///
/// Unless noted otherwise, times are seconds on the observer's monotonic clock.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct HostRow {
    /// The host id.
    pub host_id: u64,
    /// The host's state; `None` if it has no storage lease.
    pub state: Option<HostState>,
    /// The host id written in the lease.
    pub owner_id: u64,
    /// How many times a host has joined the lockspace with this host id.
    pub generation: u64,
    /// When the host last renewed its storage lease, in seconds on that host's own clock. The value is only
    /// compared for equality.
    pub timestamp: u64,
    /// When the local sanlock daemon last read this host's lease.
    pub last_check: u64,
    /// When the observer last saw the lease's timestamp change.
    pub last_live: u64,
    /// The host's I/O timeout in seconds.
    pub io_timeout: u64,
    /// The host's name in the lease.
    pub owner_name: String,
    /// How long a watchdog takes to reset the host, in seconds (`watchdog_fire_timeout`).
    pub watchdog_timeout: u64,
    /// Whether sanlock says that no watchdog guards this lease, whatever the operator attests.
    pub is_unguarded: bool,
    /// Whether somebody told sanlock that this generation is dead. Its state is then a claim, not a finding.
    pub is_declared_dead: bool,
}

/// The state of the observer: the sanlock daemon that reports the leases.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Observer {
    /// The observer's own host id in this lockspace.
    pub host_id: u64,
    /// The current time on this sanlock daemon's monotonic clock, in seconds.
    pub monotime: u64,
    /// The local sanlock daemon's I/O timeout in seconds.
    pub io_timeout: u64,
    /// Whether this host has joined the lockspace and is not leaving it (sanlock reports `list=spaces`).
    pub joined: bool,
    /// `space_dead`: the observer has lost its own lease.
    pub space_dead: bool,
    /// `killing_pids`: the observer is killing the processes that use its lease.
    pub killing_pids: bool,
    /// `renew_fail`: the local sanlock daemon cannot renew its own lease.
    pub renew_fail: bool,
    /// sanlock's `corrupt_result`. It is 0 unless the daemon has found a corrupt lease.
    pub corrupt_result: i64,
    /// `renewal_last_result`: 1 means success.
    pub renewal_last_result: i64,
    /// When the local sanlock daemon last renewed its own lease.
    pub renewal_last_success: u64,
    /// Why the daemon cannot declare a host of this lockspace dead; `None` if it can.
    pub takeover_limit: Option<TakeoverLimit>,
}

/// A complete reading of one lockspace.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct LeaseReading {
    /// The lockspace's name.
    pub lockspace: String,
    /// When the reading started, on the worker's clock.
    pub read_at: BootTime,
    /// Identifies the sanlock daemon's process. If the daemon changes or restarts, earlier readings no longer
    /// count.
    pub daemon: String,
    /// The state of the local sanlock daemon, which took this reading.
    pub observer: Observer,
    /// The storage lease of each host in the lockspace.
    pub hosts: Vec<HostRow>,
}

/// A reason not to trust a reading of the storage leases.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum DistrustReason {
    /// The local sanlock daemon is joining or leaving the lockspace.
    NotJoined,
    /// The local sanlock daemon lost its own lease.
    SpaceDead,
    /// The local sanlock daemon is killing the processes that use its lease.
    KillingPids,
    /// The local sanlock daemon cannot renew its own lease.
    RenewFail,
    /// The local sanlock daemon read a corrupt lease.
    #[strum(serialize = "corrupt_result")]
    Corrupt,
    /// The local sanlock daemon's last renewal failed.
    #[strum(serialize = "renewal_last_result")]
    RenewalResult,
    /// The local sanlock daemon has not renewed its own lease for too long.
    OwnRenewalOld,
    /// The local sanlock daemon has not read this storage lease recently.
    RowCheckOld,
    /// The local sanlock daemon sees no other live host, which suggests that its own host is cut off.
    NoOtherLive,
}

impl DistrustReason {
    /// Returns the reason's stable name, which is sanlock's own term where one exists.
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

impl LeaseReading {
    /// The row of `host_id`; `None` unless there is exactly one.
    pub fn host(&self, host_id: u64) -> Option<&HostRow> {
        let mut rows = self.hosts.iter().filter(|h| h.host_id == host_id);
        let row = rows.next()?;
        rows.next().is_none().then_some(row)
    }

    /// Two renewal intervals of the host or of the observer, whichever are longer.
    ///
    /// Within this time, the observer sees a renewal of a host that is alive.
    fn two_renewals(&self, row: &HostRow) -> Duration {
        let renewal = row.renewal_s().max(self.observer.io_timeout.saturating_mul(RENEWAL_TIMEOUTS));
        Duration::from_secs(renewal.saturating_mul(2))
    }

    /// Whether the observer renews its own lease and keeps looking at the lockspace.
    pub fn has_healthy_observer(&self) -> bool {
        let reasons = self.distrust_reasons(self.observer.host_id);
        reasons.iter().all(|reason| *reason == DistrustReason::NoOtherLive)
    }

    /// All reasons not to trust what this reading says about `host_id`.
    pub fn distrust_reasons(&self, host_id: u64) -> Vec<DistrustReason> {
        let observer = &self.observer;
        let max_age = observer.io_timeout.saturating_mul(FRESH_TIMEOUTS);
        let is_old = |at: u64| observer.monotime.checked_sub(at).is_none_or(|age| age > max_age);
        let other_live = |h: &HostRow| h.state == Some(HostState::Live) && h.host_id != observer.host_id;
        let joined_hosts =
            self.hosts.iter().filter(|h| h.state.is_some_and(|s| s != HostState::Free)).count();
        let checks = [
            (!observer.joined, DistrustReason::NotJoined),
            (observer.space_dead, DistrustReason::SpaceDead),
            (observer.killing_pids, DistrustReason::KillingPids),
            (observer.renew_fail, DistrustReason::RenewFail),
            (observer.corrupt_result != 0, DistrustReason::Corrupt),
            (observer.renewal_last_result != 1, DistrustReason::RenewalResult),
            (is_old(observer.renewal_last_success), DistrustReason::OwnRenewalOld),
            (self.host(host_id).is_some_and(|h| is_old(h.last_check)), DistrustReason::RowCheckOld),
            (joined_hosts > 2 && !self.hosts.iter().any(other_live), DistrustReason::NoOtherLive),
        ];
        checks.into_iter().filter(|(applies, _)| *applies).map(|(_, reason)| reason).collect()
    }
}

impl HostRow {
    /// Whether the storage lease stayed unchanged long enough for the host's watchdog to fire.
    ///
    /// Only the time up to the last reading of the lease counts. This is stricter than sanlock's `DEAD`
    /// state, which also counts the time since that reading.
    pub const fn unchanged_over_dead_time(&self) -> bool {
        self.unchanged_s() > self.dead_after_s()
    }

    /// How long the local sanlock daemon has seen no renewal of the lease, in seconds.
    pub const fn unchanged_s(&self) -> u64 {
        self.last_check.saturating_sub(self.last_live)
    }

    /// How long the storage lease must stay unchanged before the host counts as dead, in seconds.
    pub const fn dead_after_s(&self) -> u64 {
        self.io_timeout.saturating_mul(FAIL_TIMEOUTS).saturating_add(self.watchdog_timeout)
    }

    /// The time between two renewals of the storage lease, in seconds.
    pub const fn renewal_s(&self) -> u64 {
        self.io_timeout.saturating_mul(RENEWAL_TIMEOUTS)
    }

    /// Whether this row shows that the host is dead. A proof needs two readings with such a row.
    ///
    /// Returns `false` if the storage lease has no I/O timeout, because the required waiting time cannot be
    /// computed then.
    pub fn is_dead(&self) -> bool {
        self.state == Some(HostState::Dead)
            && self.owner_id == self.host_id
            && self.timestamp != 0
            && self.io_timeout != 0
            && !self.is_unguarded
            && !self.is_declared_dead
            && self.unchanged_over_dead_time()
    }

    /// How long after the host's power-off the observer has seen its lease expire.
    const fn wait_for_expiry(&self) -> Duration {
        Duration::from_secs(
            self.dead_after_s().saturating_add(self.renewal_s().saturating_mul(LATE_RENEWALS)),
        )
    }

    /// Whether sanlock still refuses other hosts the locks of this one.
    fn holds_locks(&self) -> bool {
        matches!(self.state, Some(HostState::Live | HostState::Fail)) && !self.is_declared_dead
    }
}

/// The configuration of one member's storage leases (`APELORA_SANLOCK_HOSTS`).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct LeaseHost {
    /// The member's host id in each lockspace.
    pub host_ids: BTreeMap<String, u64>,
    /// Whether an operator attests that the member has a working watchdog.
    ///
    /// Without a watchdog, the member's storage leases prove nothing.
    pub watchdog: bool,
}

/// The configuration of all storage leases.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct LeaseConfig {
    /// All lockspaces that contain volumes. A member is proven off only if its storage lease is dead in all
    /// of them.
    pub lockspaces: Vec<String>,
    /// The lease configuration of each member.
    pub members: BTreeMap<MemberName, LeaseHost>,
}

/// A member's lease in one lockspace, stored while the member was Online.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RecordedLease {
    /// The lockspace.
    pub lockspace: String,
    /// The member's sanlock host id in the lockspace.
    pub host_id: u64,
    /// sanlock's generation number. It increases each time a host joins the lockspace with this host id.
    pub generation: u64,
    /// The host's name in the lease.
    pub owner_name: String,
}

/// The evidence that a member's storage lease in one lockspace is dead.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct LeaseEvidence {
    /// The storage lease that the member held while it was Online.
    pub lease: RecordedLease,
    /// The storage lease's renewal timestamp, which stayed the same between readings.
    pub timestamp: u64,
    /// How long the local sanlock daemon saw the storage lease stay unchanged, in seconds.
    pub unchanged_s: u64,
}

/// Proof that a member is dead, based on its storage leases.
///
/// In every lockspace, two readings must show that the lease the member held while Online is now dead. An
/// operator must also have confirmed that the member has a working watchdog. Only [`LeaseWatch::dead_proof`]
/// creates this proof.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct LeaseDeadProof {
    evidence: Vec<LeaseEvidence>,
}

impl LeaseDeadProof {
    /// The evidence, one item for each lockspace.
    pub fn evidence(&self) -> &[LeaseEvidence] {
        &self.evidence
    }
}

/// The first trusted reading in which a host's storage lease was dead. The lease has not changed since.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct FirstDeadReading {
    row: HostRow,
    read_at: BootTime,
    daemon: String,
}

impl FirstDeadReading {
    /// Whether `reading` can serve as the second reading of a proof.
    ///
    /// It must be at least one renewal interval after the first. The local sanlock daemon must also have
    /// reread the storage lease in between.
    fn is_followed_by(&self, reading: &LeaseReading, row: &HostRow) -> bool {
        reading.read_at.since(self.read_at) >= Duration::from_secs(row.renewal_s())
            && row.last_check > self.row.last_check
    }
}

/// Tracks the readings of the storage leases from one pass to the next.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct LeaseWatch {
    latest: BTreeMap<String, LeaseReading>,
    dead: BTreeMap<(String, u64), FirstDeadReading>,
    /// The leases that held locks at their latest trusted reading, each with the time that restarts wait for it.
    held: BTreeMap<(String, u64), Duration>,
}

impl LeaseWatch {
    /// Forgets which leases were dead. Call this after a gap between passes or a jump of the worker's clock.
    pub fn reset(&mut self) {
        self.dead.clear();
    }

    /// Adds the readings of one pass, one for each lockspace that could be read.
    pub fn observe(&mut self, readings: Vec<LeaseReading>) {
        self.latest = readings.into_iter().map(|r| (r.lockspace.clone(), r)).collect();
        let mut dead = BTreeMap::new();
        for (lockspace, reading) in &self.latest {
            for row in &reading.hosts {
                if self.trusted_row(lockspace, row.host_id).is_none() {
                    continue;
                }
                let key = (lockspace.clone(), row.host_id);
                match row.holds_locks() {
                    true => self.held.insert(key.clone(), row.wait_for_expiry()),
                    false => self.held.remove(&key),
                };
                if !row.is_dead() {
                    continue;
                }
                let first = self.dead.get(&key).filter(|d| {
                    let same = (&d.row.owner_name, d.row.generation, d.row.timestamp)
                        == (&row.owner_name, row.generation, row.timestamp);
                    same && d.daemon == reading.daemon
                });
                let since = first.cloned().unwrap_or_else(|| FirstDeadReading {
                    row: row.clone(),
                    read_at: reading.read_at,
                    daemon: reading.daemon.clone(),
                });
                dead.insert(key, since);
            }
        }
        self.dead = dead;
    }

    /// The latest reading of each lockspace that could be read.
    pub const fn readings(&self) -> &BTreeMap<String, LeaseReading> {
        &self.latest
    }

    /// Whether `reading` is the second of the two that must show the lease in `row` as dead.
    pub fn is_second_reading(&self, reading: &LeaseReading, row: &HostRow) -> bool {
        let first = self.dead.get(&(reading.lockspace.clone(), row.host_id));
        first.is_some_and(|first| first.is_followed_by(reading, row))
    }

    /// Returns the live storage leases of `member`. The leader stores them while the member is Online.
    pub fn live_leases(&self, config: &LeaseConfig, member: &MemberName) -> Vec<RecordedLease> {
        let Some(host) = config.members.get(member) else { return Vec::new() };
        let leases = host.host_ids.iter().filter_map(|(lockspace, id)| {
            let (_, row) = self.trusted_row(lockspace, *id)?;
            let alive = row.state == Some(HostState::Live)
                && row.owner_id == *id
                && config.other_owner(member, &row.owner_name).is_none();
            alive.then(|| RecordedLease {
                lockspace: lockspace.clone(),
                host_id: *id,
                generation: row.generation,
                owner_name: row.owner_name.clone(),
            })
        });
        leases.collect()
    }

    /// Returns the row of a host and its reading, if that reading can be trusted.
    fn trusted_row(&self, lockspace: &str, host_id: u64) -> Option<(&LeaseReading, &HostRow)> {
        let reading = self.latest.get(lockspace).filter(|r| r.distrust_reasons(host_id).is_empty())?;
        Some((reading, reading.host(host_id)?))
    }

    /// If `member` still holds a storage lease, returns how long after its power-off restarts wait for that.
    ///
    /// The latest trusted reading counts, however old it is. A lease that was never readable delays nothing.
    pub fn lease_wait(&self, config: &LeaseConfig, member: &MemberName) -> Option<Duration> {
        let ids = config.members.get(member)?.host_ids.iter();
        ids.filter_map(|(lockspace, id)| self.held.get(&(lockspace.clone(), *id)).copied()).max()
    }

    /// Returns the timestamps of the member's storage leases that cannot predate a power-off at `off_at`.
    ///
    /// The observer sees a renewal late, so a reading counts only if it is trusted and was taken more than two
    /// renewal intervals after `off_at`.
    pub fn timestamps_after<'a>(
        &'a self,
        config: &'a LeaseConfig,
        member: &MemberName,
        off_at: BootTime,
    ) -> impl Iterator<Item = (&'a String, u64)> {
        let ids = config.members.get(member).into_iter().flat_map(|host| &host.host_ids);
        ids.filter_map(move |(lockspace, id)| {
            let (reading, row) = self.trusted_row(lockspace, *id)?;
            let is_late = reading.read_at.since(off_at) > reading.two_renewals(row);
            is_late.then_some((lockspace, row.timestamp))
        })
    }

    /// Whether the leases of a running member would give a proof if they were not renewed any more.
    pub fn could_prove(&self, config: &LeaseConfig, member: &MemberName, recorded: &[RecordedLease]) -> bool {
        let live = self.live_leases(config, member);
        let is_guarded = |lease: &RecordedLease| {
            self.trusted_row(&lease.lockspace, lease.host_id)
                .is_some_and(|(_, row)| !row.is_unguarded && row.io_timeout != 0)
        };
        let has_lease = |space: &String| {
            live.iter().any(|it| it.lockspace == *space && recorded.contains(it) && is_guarded(it))
        };
        config.members.get(member).is_some_and(|host| host.watchdog)
            && !live.is_empty()
            && config.lockspaces.iter().all(has_lease)
    }

    /// Returns a proof if the storage lease of `member` is dead in every configured lockspace.
    ///
    /// `recorded` contains the storage leases that the member held while it was Online.
    pub fn dead_proof(
        &self,
        config: &LeaseConfig,
        member: &MemberName,
        recorded: &[RecordedLease],
    ) -> Option<LeaseDeadProof> {
        let host = config.members.get(member).filter(|h| h.watchdog)?;
        if config.lockspaces.is_empty() {
            return None;
        }
        let evidence = config.lockspaces.iter().map(|lockspace| {
            let id = *host.host_ids.get(lockspace)?;
            let reading = self.latest.get(lockspace)?;
            let row = reading.host(id)?;
            let first = self.dead.get(&(lockspace.clone(), id))?;
            let lease = recorded.iter().find(|s| s.lockspace == *lockspace && s.host_id == id)?;
            let same = lease.generation == row.generation && lease.owner_name == row.owner_name;
            let is_owner = config.other_owner(member, &row.owner_name).is_none();
            (same && is_owner && first.is_followed_by(reading, row)).then(|| LeaseEvidence {
                lease: lease.clone(),
                timestamp: row.timestamp,
                unchanged_s: row.unchanged_s(),
            })
        });
        evidence.collect::<Option<Vec<_>>>().map(|evidence| LeaseDeadProof { evidence })
    }
}

#[cfg(test)]
mod fixtures;
#[cfg(test)]
mod tests;
