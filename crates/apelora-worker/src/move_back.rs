//! Returns the instances that recoveries took away from a member (`apelora member move-back`).
//!
//! This runs only at an operator's request. [`apelora_verdict::move_back`] makes the plan.

mod batch;
mod reading;
#[cfg(test)]
mod tests;

use std::time::Duration;

use apelora_fencing::MemberName;
use apelora_incus::{Client, IncusError, Member};
use apelora_verdict::move_back::{MoveBackPlan, MoveBackRefusal, ReturnMethod, ReturningInstance};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use crate::config::{ClusterAccess, IncusConfig, WorkerError};

/// Time limit for reading the member list, or another small answer.
const READ_TIMEOUT: Duration = Duration::from_secs(15);

/// Why there is no plan. The message says how to fix the problem.
#[derive(Debug, thiserror::Error)]
pub enum MoveBackError {
    /// The cluster did not answer, or refused a request.
    #[error(transparent)]
    Incus(#[from] IncusError),
    /// The member cannot take instances now.
    #[error(transparent)]
    Refused(#[from] MoveBackRefusal),
}

/// What became of an instance that was to return.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReturnOutcome {
    /// It is on the member, and it runs if it ran before.
    Returned,
    /// It is where it was, and it runs if it ran before. The text says why it did not return.
    Failed(String),
    /// It did not return, and could not be put back either; or it may have lost its cluster group. The text says what happened.
    NeedsPerson(String),
    /// The operator interrupted the command before the instance's turn.
    Skipped,
}

/// The connection to the cluster, for one run of the command.
#[derive(Debug)]
pub struct MoveBack {
    /// One client for each endpoint; never empty. The first one answered last.
    clients: Vec<Client>,
    /// The settings of the clients, until the first request.
    access: Option<ClusterAccess>,
    member: MemberName,
}

impl MoveBack {
    /// Prepares the return of instances to `member`. Sends no request.
    ///
    /// # Errors
    /// Fails if a setting is invalid.
    pub fn new(incus: &IncusConfig, member: MemberName) -> Result<Self, WorkerError> {
        let access = incus.access()?;
        Ok(Self { clients: access.clients_with(&access.trust.for_clients()), access: Some(access), member })
    }

    /// Carries out a plan, batch by batch. Returns one outcome for each instance, in the plan's order.
    ///
    /// Once `interrupted` is true, the current batch is completed and the others are skipped.
    pub async fn run(
        &mut self,
        plan: &MoveBackPlan,
        mut interrupted: watch::Receiver<bool>,
        mut on_batch: impl FnMut(&[ReturningInstance]),
    ) -> Vec<ReturnOutcome> {
        let (mut outcomes, mut delay) = (Vec::new(), Duration::ZERO);
        for batch in &plan.batches {
            let _ = timeout(delay, interrupted.wait_for(|interrupted| *interrupted)).await;
            if *interrupted.borrow() {
                outcomes.extend(batch.iter().map(|_| ReturnOutcome::Skipped));
                continue;
            }
            on_batch(batch);
            let ended = self.return_batch(batch).await;
            let last_started = batch.iter().rfind(|planned| planned.method == ReturnMethod::Restart);
            let has_returned = ended.iter().all(|outcome| *outcome == ReturnOutcome::Returned);
            delay = last_started.filter(|_| has_returned).map_or(Duration::ZERO, |last| last.settings.delay);
            outcomes.extend(ended);
        }
        outcomes
    }

    fn client(&self) -> &Client {
        &self.clients[0]
    }

    /// Reads the member list from the first endpoint that answers. Later requests use that endpoint.
    async fn members(&mut self) -> Result<Vec<Member>, IncusError> {
        if let Some(access) = self.access.take() {
            access.follow_local_daemon().await;
        }
        let mut result = self.client().members(read_deadline()).await;
        for _ in 1..self.clients.len() {
            if result.is_ok() {
                break;
            }
            self.clients.rotate_left(1);
            result = self.client().members(read_deadline()).await;
        }
        result
    }
}

fn read_deadline() -> Instant {
    Instant::now() + READ_TIMEOUT
}
