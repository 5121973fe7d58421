//! Finds the storage leases that allow a takeover of a switched-off member's locks.

use std::time::Duration;

use super::{HostState, LeaseConfig, LeaseWatch, RecordedLease};
use crate::ids::MemberName;
use crate::time::BootTime;

/// Why a sanlock daemon cannot declare a host dead.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
pub enum TakeoverLimit {
    /// The daemon lacks the command.
    OldDaemon,
    /// The lockspace has the on-disk format of an older sanlock.
    OldFormat,
    /// The lockspace has no watchdog. lvmlockd must cut a host off from the disks before it frees its locks.
    Unguarded,
}

impl LeaseWatch {
    /// Returns the leases of `member` that still hold locks, each with its timestamp.
    ///
    /// `recorded` has the leases that it held while it was Online. The result is empty unless every lease that
    /// holds locks is one of those, and has been unchanged for two renewal intervals at a look after `off_at`.
    /// An unreadable lockspace could hide a renewal, so it prevents the takeover in all others.
    pub fn abandoned_leases(
        &self,
        config: &LeaseConfig,
        (member, recorded): (&MemberName, &[RecordedLease]),
        off_at: BootTime,
    ) -> Vec<(RecordedLease, u64)> {
        let find = || {
            let host = config.members.get(member)?;
            let mut leases = Vec::new();
            for lockspace in &config.lockspaces {
                let id = *host.host_ids.get(lockspace)?;
                let (reading, row) = self.trusted_row(lockspace, id)?;
                if row.state == Some(HostState::Unknown) {
                    return None;
                }
                if !row.holds_locks() {
                    continue;
                }
                let lease =
                    recorded.iter().find(|lease| lease.lockspace == *lockspace && lease.host_id == id)?;
                let is_its_own = (lease.generation, &lease.owner_name) == (row.generation, &row.owner_name)
                    && config.other_owner(member, &row.owner_name).is_none()
                    && id != reading.observer.host_id;
                let look_age = Duration::from_secs(reading.observer.monotime.saturating_sub(row.last_check));
                let is_abandoned = row.io_timeout != 0
                    && Duration::from_secs(row.unchanged_s()) >= reading.two_renewals(row)
                    && reading.read_at.earlier(look_age) >= off_at;
                if !(is_its_own && is_abandoned) {
                    return None;
                }
                if reading.observer.takeover_limit.is_none() {
                    leases.push((lease.clone(), row.timestamp));
                }
            }
            Some(leases)
        };
        find().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests;
