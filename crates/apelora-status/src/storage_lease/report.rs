//! Explains what each storage lease proves, for `apelora lease check`.
//!
//! The report and the leader both use [`LeaseWatch`], so they reach the same conclusions.

use std::collections::{BTreeMap, BTreeSet};

use apelora_fencing::ids::MemberName;
use apelora_fencing::storage_lease::{
    DistrustReason, HostRow, HostState, LeaseConfig, LeaseReading, LeaseWatch, RecordedLease,
};
use serde::Serialize;
use strum::{Display, IntoStaticStr};

/// What the readings of one lease prove so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Display)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum ProofProgress {
    /// The readings do not show that the member is off.
    Nothing,
    /// One reading shows a dead storage lease.
    ///
    /// A proof needs a second such reading, one lease renewal interval later.
    OneOfTwo,
    /// The host's storage lease is dead in this lockspace, but is not proven dead in at least one other
    /// lockspace.
    ThisLockspace,
    /// The storage leases prove that the member is dead.
    Dead,
}

/// The stable name of a [`LeaseReason`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, IntoStaticStr)]
#[serde(into = "&'static str")]
#[strum(serialize_all = "snake_case")]
#[allow(missing_docs, reason = "docs/storage-leases.md explains each code")]
pub enum LeaseCode {
    #[strum(transparent)]
    Distrusted(DistrustReason),
    OtherLockspace,
    Unreadable,
    LockspaceNotConfigured,
    NotMapped,
    NoHostId,
    NoWatchdog,
    Unguarded,
    DeclaredDead,
    NoLease,
    OtherOwnerId,
    OtherOwner,
    FirstReading,
    NotCompared,
    NeverSeenAlive,
    OtherLease,
    Alive,
    Failing,
    Unknown,
    Released,
    NoTimeout,
    UnchangedTooShort,
}

impl LeaseCode {
    /// The name, as shown in the report.
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

/// A reason why a storage lease does not prove that its member is dead.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct LeaseReason {
    /// A stable, machine-readable code for the reason.
    pub code: LeaseCode,
    /// The explanation in one sentence.
    pub sentence: String,
    /// What an operator should do, if anything.
    pub remedy: Option<&'static str>,
    /// Whether this is a persistent problem, which would prevent a proof even if the host died now.
    ///
    /// If `false`, the reason only describes the host's current state, such as "the host renews its lease".
    pub lasting: bool,
}

/// A report row that describes one host's storage lease in one lockspace.
///
/// Ages are in seconds, measured on the local sanlock daemon's monotonic clock.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct LeaseReportRow {
    /// The name of the sanlock lockspace.
    pub lockspace: String,
    /// The host id; `None` if no id is configured for the member in this lockspace.
    pub host_id: Option<u64>,
    /// The member to which the host id is assigned.
    pub member: Option<MemberName>,
    /// The host's state as the sanlock daemon reports it.
    ///
    /// `None` if the storage lease is released, was never used, or could not be read.
    pub state: Option<HostState>,
    /// The host name stored in the storage lease.
    pub owner_name: Option<String>,
    /// The sanlock host generation stored in the lease.
    pub generation: Option<u64>,
    /// Seconds since the local sanlock daemon last read this lease.
    pub checked_s: Option<u64>,
    /// Seconds for which the local sanlock daemon has seen no change in the lease.
    pub unchanged_s: Option<u64>,
    /// How long the lease must stay unchanged before the host counts as dead.
    pub dead_after_s: Option<u64>,
    /// Whether an operator has confirmed that the member has a working watchdog.
    pub watchdog: bool,
    /// What the lease proves now.
    pub proves: ProofProgress,
    /// Whether this storage lease could prove the member off if the member failed now.
    pub prepared: bool,
    /// Why the lease does not prove the member dead.
    pub reasons: Vec<LeaseReason>,
}

fn reason(code: LeaseCode, lasting: bool, sentence: impl Into<String>) -> LeaseReason {
    LeaseReason { code, sentence: sentence.into(), remedy: None, lasting }
}

impl LeaseReason {
    fn with_remedy(self, remedy: &'static str) -> Self {
        Self { remedy: Some(remedy), ..self }
    }
}

fn distrust_reason(distrust: DistrustReason) -> LeaseReason {
    const OBSERVER: &str = "see `sanlock client status -D` and the storage paths on this host";
    let code = LeaseCode::Distrusted(distrust);
    match distrust {
        DistrustReason::NotJoined => reason(code, true, "This host is joining or leaving the lockspace.").with_remedy(
            "wait, or start the lockspace on this host (vgchange --lockstart)",
        ),
        DistrustReason::SpaceDead => reason(code, true, "This host, the observer, has lost its own lease.").with_remedy(
            "the lockspace must be stopped and started again on this host; until then another host has to lead",
        ),
        DistrustReason::KillingPids => {
            reason(code, true, "This host lost its lease and is killing the processes that used it.").with_remedy(OBSERVER)
        }
        DistrustReason::RenewFail | DistrustReason::RenewalResult => {
            reason(code, true, "This host, the observer, cannot renew its own lease.").with_remedy(OBSERVER)
        }
        DistrustReason::Corrupt => reason(code, true, "This host, the observer, read a corrupt lease.").with_remedy(OBSERVER),
        DistrustReason::OwnRenewalOld => {
            reason(code, true, "This host's own last renewal is too old: it was stopped or lost its storage.")
                .with_remedy(OBSERVER)
        }
        DistrustReason::RowCheckOld => {
            reason(code, true, "This host has not read the lease recently.").with_remedy(OBSERVER)
        }
        DistrustReason::NoOtherLive => {
            reason(code, true, "This host sees no other host alive, so it is probably isolated itself.").with_remedy(OBSERVER)
        }
    }
}

/// Returns a row for every host of every lockspace, starting with the configured lockspaces.
///
/// - `recorded`: the storage leases that each member held while it was Online. Without them, no member
///   can be proven dead.
/// - `problems`: an error message for each lockspace that could not be read.
pub fn report_rows(
    watch: &LeaseWatch,
    config: &LeaseConfig,
    recorded: Option<&BTreeMap<MemberName, Vec<RecordedLease>>>,
    problems: &BTreeMap<String, String>,
) -> Vec<LeaseReportRow> {
    let report = ReportBuilder { watch, config, recorded, problems };
    let others = watch.readings().keys().filter(|name| !config.lockspaces.contains(name));
    let lockspaces = config.lockspaces.iter().chain(others);
    lockspaces.flat_map(|lockspace| report.lockspace_rows(lockspace)).collect()
}

struct ReportBuilder<'a> {
    watch: &'a LeaseWatch,
    config: &'a LeaseConfig,
    recorded: Option<&'a BTreeMap<MemberName, Vec<RecordedLease>>>,
    problems: &'a BTreeMap<String, String>,
}

impl ReportBuilder<'_> {
    fn lockspace_rows(&self, lockspace: &str) -> Vec<LeaseReportRow> {
        let reading = self.watch.readings().get(lockspace);
        let by_id: BTreeMap<u64, &MemberName> = self
            .config
            .members
            .iter()
            .filter_map(|(name, host)| Some((*host.host_ids.get(lockspace)?, name)))
            .collect();
        let read = reading.into_iter().flat_map(|r| r.hosts.iter().map(|h| h.host_id));
        let ids: BTreeSet<u64> = by_id.keys().copied().chain(read).collect();
        let mut rows: Vec<_> =
            ids.iter().map(|id| self.row(lockspace, Some(*id), by_id.get(id).copied(), reading)).collect();
        if self.config.lockspaces.iter().any(|l| l == lockspace) {
            let without_id = self.config.members.iter().filter(|(_, h)| !h.host_ids.contains_key(lockspace));
            rows.extend(without_id.map(|(name, _)| self.row(lockspace, None, Some(name), reading)));
        }
        rows
    }

    fn row(
        &self,
        lockspace: &str,
        host_id: Option<u64>,
        member: Option<&MemberName>,
        reading: Option<&LeaseReading>,
    ) -> LeaseReportRow {
        let lease = host_id.and_then(|id| reading?.host(id));
        let watchdog = member.is_some_and(|m| self.config.members.get(m).is_some_and(|h| h.watchdog));
        let mut reasons = self.configuration_reasons(lockspace, host_id, member, watchdog);
        match (host_id, reading) {
            (Some(id), Some(reading)) => reasons.extend(self.lease_reasons(reading, id, member, lease)),
            (Some(_), None) => reasons.push(self.unreadable(lockspace)),
            (None, _) => {}
        }
        let dead = member.is_some_and(|m| {
            self.stored_leases(m)
                .is_some_and(|recorded| self.watch.dead_proof(self.config, m, recorded).is_some())
        });
        let first_only = |r: &LeaseReason| r.code == LeaseCode::FirstReading;
        let proves = if dead {
            ProofProgress::Dead
        } else if reasons.is_empty() {
            ProofProgress::ThisLockspace
        } else if reasons.iter().all(first_only) {
            ProofProgress::OneOfTwo
        } else {
            ProofProgress::Nothing
        };
        if proves == ProofProgress::ThisLockspace {
            reasons.push(
                reason(
                    LeaseCode::OtherLockspace,
                    false,
                    "The member is not proven dead in every other lockspace.",
                )
                .with_remedy("see the member's rows of the other lockspaces"),
            );
        }
        LeaseReportRow {
            lockspace: lockspace.into(),
            host_id,
            member: member.cloned(),
            state: lease.and_then(|l| l.state),
            owner_name: lease.map(|l| l.owner_name.clone()),
            generation: lease.map(|l| l.generation),
            checked_s: lease.and_then(|l| reading?.observer.monotime.checked_sub(l.last_check)),
            unchanged_s: lease.map(HostRow::unchanged_s),
            dead_after_s: lease.map(HostRow::dead_after_s),
            watchdog,
            proves,
            prepared: !reasons.iter().any(|r| r.lasting),
            reasons,
        }
    }

    fn stored_leases(&self, member: &MemberName) -> Option<&[RecordedLease]> {
        self.recorded.map(|recorded| recorded.get(member).map(Vec::as_slice).unwrap_or_default())
    }

    fn unreadable(&self, lockspace: &str) -> LeaseReason {
        if let Some(problem) = self.problems.get(lockspace) {
            let sentence = format!("The lockspace could not be read: {problem}.");
            return reason(LeaseCode::Unreadable, true, sentence).with_remedy("fix that, and check again");
        }
        let sentence = "The daemon of this host did not report the lockspace.";
        reason(LeaseCode::Unreadable, true, sentence).with_remedy(
            "start the lockspace on this host (vgchange --lockstart), or correct its name in the file",
        )
    }

    fn configuration_reasons(
        &self,
        lockspace: &str,
        host_id: Option<u64>,
        member: Option<&MemberName>,
        watchdog: bool,
    ) -> Vec<LeaseReason> {
        let mut reasons = Vec::new();
        if !self.config.lockspaces.iter().any(|l| l == lockspace) {
            let sentence = "The lockspace is not named in the file of APELORA_SANLOCK_HOSTS.";
            let remedy =
                "add it to `lockspaces` if it holds volumes of instances, with the host ids of all members";
            reasons.push(reason(LeaseCode::LockspaceNotConfigured, true, sentence).with_remedy(remedy));
        } else if member.is_none() {
            let lease = host_id.and_then(|id| self.watch.readings().get(lockspace)?.host(id));
            let owner = lease
                .map(|lease| format!(" The lease belongs to `{}`.", lease.owner_name))
                .unwrap_or_default();
            let sentence = format!("No member has this host id in the file of APELORA_SANLOCK_HOSTS.{owner}");
            let remedy = "if that server is a member, add the id to its `host_ids`; it is in its /etc/lvm/lvmlocal.conf";
            reasons.push(reason(LeaseCode::NotMapped, true, sentence).with_remedy(remedy));
        } else if host_id.is_none() {
            let sentence = "The member has no host id here, and a member must be dead in every lockspace.";
            let remedy = "add its id for this lockspace to its `host_ids`";
            reasons.push(reason(LeaseCode::NoHostId, true, sentence).with_remedy(remedy));
        }
        if member.is_some() && !watchdog {
            let sentence = "The member's watchdog is not attested: it may go on running without its lease.";
            let remedy = "give the server a watchdog that sanlock uses, then set `watchdog` to true for it";
            reasons.push(reason(LeaseCode::NoWatchdog, true, sentence).with_remedy(remedy));
        }
        reasons
    }

    fn lease_reasons(
        &self,
        reading: &LeaseReading,
        host_id: u64,
        member: Option<&MemberName>,
        lease: Option<&HostRow>,
    ) -> Vec<LeaseReason> {
        let mut reasons: Vec<_> =
            reading.distrust_reasons(host_id).into_iter().map(distrust_reason).collect();
        let Some(lease) = lease else {
            let sentence = "There is no lease with this id: it was never used, or the id is wrong.";
            let remedy = "compare the id with host_id in the server's /etc/lvm/lvmlocal.conf";
            reasons.push(reason(LeaseCode::NoLease, true, sentence).with_remedy(remedy));
            return reasons;
        };
        reasons.extend(state_reason(lease));
        if lease.is_unguarded {
            let sentence = "sanlock uses no watchdog for this lease, so nothing stops a host that loses it.";
            let remedy = "rely on the BMC, or set the lockspace up without `notimeout` and with a watchdog";
            reasons.push(reason(LeaseCode::Unguarded, true, sentence).with_remedy(remedy));
        }
        if lease.owner_id != lease.host_id {
            let sentence = format!("The lease names host id {} as its owner.", lease.owner_id);
            reasons.push(
                reason(LeaseCode::OtherOwnerId, true, sentence)
                    .with_remedy("check the lockspace: sanlock direct dump"),
            );
        }
        if let Some(other) = member.and_then(|m| self.config.other_owner(m, &lease.owner_name)) {
            let sentence =
                format!("The lease belongs to `{other}` by its owner's name, which is not this member.");
            let remedy = "correct the id in `host_ids`; or, if the server's host name differs from its name in the \
                          cluster, set our_host_name in its /etc/sanlock/sanlock.conf to the latter";
            reasons.push(reason(LeaseCode::OtherOwner, true, sentence).with_remedy(remedy));
        }
        if let Some(member) = member {
            reasons.extend(self.stored_lease_reason(reading, member, lease));
        }
        if lease.is_dead() && !self.watch.is_second_reading(reading, lease) {
            let sentence =
                format!("It is the first such reading; the second is due {} s later.", lease.renewal_s());
            reasons.push(
                reason(LeaseCode::FirstReading, false, sentence)
                    .with_remedy("the worker takes that reading by itself"),
            );
        }
        reasons
    }

    fn stored_lease_reason(
        &self,
        reading: &LeaseReading,
        member: &MemberName,
        lease: &HostRow,
    ) -> Option<LeaseReason> {
        let Some(recorded) = self.stored_leases(member) else {
            let sentence = "No database was asked whether this lease was seen alive.";
            return Some(
                reason(LeaseCode::NotCompared, false, sentence)
                    .with_remedy("the worker checks this automatically"),
            );
        };
        let stored = recorded.iter().find(|s| s.lockspace == reading.lockspace && s.host_id == lease.host_id);
        match stored {
            None => {
                let sentence = "The lease was never seen alive while the member was Online.";
                Some(
                    reason(LeaseCode::NeverSeenAlive, true, sentence)
                        .with_remedy("a running worker records this"),
                )
            }
            Some(s) if s.generation != lease.generation || s.owner_name != lease.owner_name => {
                let sentence =
                    "The lease is not the one that was seen alive: the host has joined again since.";
                Some(reason(LeaseCode::OtherLease, false, sentence))
            }
            Some(_) => None,
        }
    }
}

/// Explains why a lease does not show its host as dead.
fn state_reason(lease: &HostRow) -> Option<LeaseReason> {
    let seconds_left = (lease.dead_after_s() + 1).saturating_sub(lease.unchanged_s());
    let due = || format!("{seconds_left} s more must pass without a renewal.");
    match lease.state {
        _ if lease.is_declared_dead => {
            let sentence =
                "The host was declared dead, so that its locks could be taken over. That is no proof.";
            let remedy = "if the server runs, reboot it: it cannot renew this lease any more";
            Some(reason(LeaseCode::DeclaredDead, true, sentence).with_remedy(remedy))
        }
        Some(HostState::Live) => Some(reason(LeaseCode::Alive, false, "The host renews its lease.")),
        Some(HostState::Fail) => {
            Some(reason(LeaseCode::Failing, false, format!("The host has stopped renewing; {}", due())))
        }
        Some(HostState::Unknown) => {
            Some(reason(LeaseCode::Unknown, false, "The observer has not watched the host for long enough."))
        }
        Some(HostState::Free) | None => {
            let sentence = "The host released its lease cleanly, so it may still be running.";
            Some(reason(LeaseCode::Released, false, sentence))
        }
        Some(HostState::Dead) if lease.timestamp == 0 || lease.io_timeout == 0 => {
            Some(reason(LeaseCode::NoTimeout, true, "The lease lacks a timestamp or its I/O timeout."))
        }
        Some(HostState::Dead) if !lease.unchanged_over_dead_time() => {
            let sentence =
                format!("The daemon says DEAD, but its readings do not confirm that yet: {}", due());
            Some(reason(LeaseCode::UnchangedTooShort, false, sentence))
        }
        Some(HostState::Dead) => None,
    }
}

#[cfg(test)]
mod tests;
