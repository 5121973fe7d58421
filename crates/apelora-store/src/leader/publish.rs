//! Publishes the leader's status document and retries pending changes of `fault` entries.

use std::collections::BTreeSet;
use std::time::Duration;

use apelora_fencing::ids::MemberName;
use apelora_fencing::write::CommitError;
use tokio::time::Instant;

use super::audit_rows::LeaderIdentity;
use super::fault_entry::{FaultEntryTask, PlannedFaultEntry};
use super::transaction::{IdGenerator, LeaderAbort, LeaderTx, LeaderWrite};
use super::{LeaderHandle, Warning, member, member_states, outages, status_tables};

/// Maximum number of pending `fault` entry changes to retry after publishing a status document.
const MAX_RETRIED_ENTRIES: u64 = 16;

/// Total time limit for retrying pending `fault` entry changes after publishing a status document.
const RETRY_TIMEOUT: Duration = Duration::from_secs(3);

/// A write that replaces the status document and records changes in member states and outages.
///
/// Returns the members whose `fault` entry still has to be asserted or released.
pub(super) struct PublishStatus<'a> {
    pub(super) document: &'a str,
    pub(super) sample: Option<outages::TimedSample<'a>>,
    pub(super) identity: &'a LeaderIdentity,
}

impl LeaderWrite for PublishStatus<'_> {
    type Output = Vec<MemberName>;

    async fn run(&self, tx: &mut LeaderTx<'_>, ids: &mut IdGenerator) -> Result<Self::Output, LeaderAbort> {
        let previous = status_tables::published_at(tx.conn()).await?;
        member_states::record_changes(tx, self.document, previous).await?;
        if let Some(sample) = self.sample {
            outages::advance(tx, ids, self.identity, sample).await?;
        }
        status_tables::set_status(tx, self.identity.author(), self.document).await?;
        Ok(member::with_pending_fault_entry(tx.conn(), MAX_RETRIED_ENTRIES).await?)
    }
}

/// Retries the pending change of one member's `fault` entry.
struct RetryFaultEntry<'a> {
    member: &'a MemberName,
    host: &'a str,
}

impl LeaderWrite for RetryFaultEntry<'_> {
    type Output = Option<Warning>;

    async fn run(&self, tx: &mut LeaderTx<'_>, ids: &mut IdGenerator) -> Result<Self::Output, LeaderAbort> {
        let names = BTreeSet::from([self.member.clone()]);
        let members = member::lock(tx, &names).await?;
        let Some(before) = members.get(self.member) else { return Ok(None) };
        let Some(task) = FaultEntryTask::pending(before) else { return Ok(None) };
        let stamp = ids.stamp(tx.now(), self.host);
        let mut planned = PlannedFaultEntry::plan(tx, self.member, before, &task, stamp).await?;
        let warning = planned.warning.take();
        if planned.progress != before.fault {
            planned.store(tx, self.member).await?;
        }
        Ok(warning)
    }
}

impl LeaderHandle {
    /// Retries the pending `fault` entry changes of `members`, for a few seconds at most.
    pub(super) async fn retry_fault_entries(
        &self,
        members: Vec<MemberName>,
    ) -> Result<Vec<Warning>, CommitError> {
        let deadline = Instant::now() + RETRY_TIMEOUT;
        let mut warnings = Vec::new();
        for member in &members {
            if Instant::now() >= deadline {
                break;
            }
            let write = RetryFaultEntry { member, host: &self.config.host };
            match self.run(self.write_timeout(), &write).await {
                Ok(committed) => warnings.extend(committed.output),
                Err(CommitError::Deposed) => return Err(CommitError::Deposed),
                // The status is published. The next publication retries the rest.
                Err(_) => break,
            }
        }
        Ok(warnings)
    }
}
