//! The task that renews the leader lease. It stops renewing if the leader loop hangs.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use apelora_fencing::time::millis;
use apelora_fencing::write::CommitError;
use apelora_fencing::{BootTime, Limits};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until, timeout};
use tracing::{error, warn};

use super::messages::LoopMessage;
use super::term::LeaderTerm;
use crate::metrics::RenewalResult;

/// Number of pass intervals without progress after which the leader loop counts as stuck.
const STUCK_AFTER_PASSES: u32 = 3;
/// How far ahead of schedule the worker renews the leader lease, to allow for timer delays and database
/// latency.
const MARGIN: Duration = Duration::from_secs(1);
/// Delay before the next attempt to renew the leader lease, after a failed or skipped renewal.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// When the leader loop last made progress, in milliseconds of the boot clock.
#[derive(Debug, Default)]
pub(super) struct LoopProgress(AtomicU64);

impl LoopProgress {
    /// Records that the loop makes progress.
    pub(super) fn record(&self, now: BootTime) {
        self.0.store(millis(now.since_boot()), Ordering::Relaxed);
    }

    fn is_stuck(&self, now: BootTime, limits: &Limits) -> bool {
        let age =
            Duration::from_millis(millis(now.since_boot()).saturating_sub(self.0.load(Ordering::Relaxed)));
        age > limits.pass_interval * STUCK_AFTER_PASSES
    }
}

/// Renews the leader lease until it is lost or the task is cancelled. `renew_now` triggers an extra renewal.
pub(super) async fn run(term: LeaderTerm, progress: Arc<LoopProgress>, renew_now: Arc<Notify>) {
    let LeaderTerm { context, lease, leader_loop } = term;
    let limits = &context.config.limits;
    let interval = limits.lease_renewal.saturating_sub(MARGIN);
    let mut next = Instant::now() + interval;
    loop {
        tokio::select! {
            () = sleep_until(next) => {}
            () = renew_now.notified() => {}
        }
        if progress.is_stuck(context.clock.boot(), limits) {
            context.metrics.record_renewal(RenewalResult::Withheld);
            error!("the leader loop is stuck; the lease is not renewed");
            next = Instant::now() + RETRY_DELAY;
            continue;
        }
        let began = Instant::now();
        // The store has its own, shorter limit.
        let renewed = timeout(limits.lease_statement * 2, lease.renew()).await;
        match renewed.unwrap_or(Err(CommitError::Unknown)) {
            Ok(deadline) => {
                context.metrics.record_renewal(RenewalResult::Renewed);
                leader_loop.send(LoopMessage::LeaseRenewed(deadline));
                next = began + interval;
            }
            Err(CommitError::Deposed) => {
                context.metrics.record_renewal(RenewalResult::Deposed);
                return leader_loop.send(LoopMessage::LeaseLost);
            }
            Err(failure) => {
                context.metrics.record_renewal(RenewalResult::Failed);
                warn!(?failure, "the lease could not be renewed");
                next = Instant::now() + RETRY_DELAY;
            }
        }
    }
}
