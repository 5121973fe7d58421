//! Changes many nodes one after the other, and records what became of each.
//!
//! A request runs in a task of its own, so a batch is completed even if its client disconnects.

use std::sync::Arc;
use std::time::Duration;

use apelora_api::{MaintainedNode, MaintenanceEntry};
use apelora_pages::{NodeReport, Outcome};
use http::StatusCode;

use super::forms::error_text;
use super::submissions::Repeatable;
use crate::error::{ApiError, Refusal};
use crate::request_pipeline::with_own_deadline;

/// The result of a form that changes many nodes. After an error, no node was changed.
pub(super) type BatchResult = Result<Arc<Batch>, ApiError>;

impl Repeatable for BatchResult {
    fn lifetime(&self) -> Option<Duration> {
        self.is_err().then_some(Duration::ZERO)
    }
}

/// Why the change of one node has not succeeded.
pub(super) struct Failure {
    pub(super) error: ApiError,
    /// Whether the error is the answer to the change itself, and not to a read before it.
    was_sent: bool,
    /// The hold that has caused the refusal.
    hold: Option<Box<MaintenanceEntry>>,
}

impl From<ApiError> for Failure {
    /// Converts an error that occurred before the change was sent.
    fn from(error: ApiError) -> Self {
        Self { error, was_sent: false, hold: None }
    }
}

impl Failure {
    /// Converts the API's answer to the change.
    pub(super) fn of_change(error: ApiError) -> Self {
        Self { was_sent: true, ..error.into() }
    }

    /// Creates a refusal that shows `hold`.
    pub(super) fn because_of(hold: &MaintenanceEntry, text: impl Into<String>) -> Self {
        Self { hold: Some(Box::new(hold.clone())), ..ApiError::conflict(text).into() }
    }

    fn outcome(&self) -> Outcome {
        let (status, cause) = (self.error.status(), error_text(&self.error));
        // The API invites a retry only if it has stored nothing.
        let invites_retry = matches!(self.error, ApiError::Resource(Refusal { retry_after: Some(_), .. }));
        match status {
            StatusCode::NOT_FOUND => Outcome::Missing(cause),
            _ if status.is_client_error() => Outcome::Refused(cause),
            _ if !self.was_sent => Outcome::NotTried(cause),
            _ if invites_retry => Outcome::Refused(cause),
            _ => Outcome::Unknown(cause),
        }
    }
}

/// The results of a change to many nodes.
#[derive(Default)]
pub(super) struct Batch {
    pub(super) report: Vec<NodeReport>,
    /// The status of the first error, or 200.
    pub(super) status: StatusCode,
    /// Whether the service has failed. Every further node would wait for the same failure.
    has_stopped: bool,
    /// The latest error.
    error: Option<ApiError>,
}

impl Batch {
    /// Runs the `change` of a node, which concerns `hold`. A refusal does not stop the batch.
    pub(super) async fn attempt(
        &mut self,
        node: MaintainedNode,
        mut hold: Option<MaintenanceEntry>,
        change: impl Future<Output = Result<Outcome, Failure>>,
    ) {
        let result = if self.has_stopped {
            Ok(Outcome::NotTried("The change was stopped after a failure of the service.".to_owned()))
        } else {
            with_own_deadline(change).await
        };
        let outcome = result.unwrap_or_else(|failure| {
            let (outcome, status) = (failure.outcome(), failure.error.status());
            self.has_stopped = status.is_server_error();
            if self.status.is_success() {
                self.status = status;
            }
            hold = failure.hold.map(|hold| *hold).or(hold.take());
            self.error = Some(failure.error);
            outcome
        });
        self.report.push(NodeReport { node, hold, outcome });
    }

    /// Returns the batch, or the error of a field for which every node was refused.
    pub(super) fn finish(mut self) -> BatchResult {
        let is_uniform = self.report.array_windows().all(|[a, b]| a.outcome == b.outcome);
        self.error
            .take()
            .filter(|error| is_uniform && error.field().is_some())
            .map_or_else(|| Ok(Arc::new(self)), Err)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unconfirmed_change_is_unknown() {
        let unconfirmed = || ApiError::resource(StatusCode::SERVICE_UNAVAILABLE, "x");
        let cause = || "x".to_owned();
        for (failure, outcome) in [
            (Failure::of_change(unconfirmed()), Outcome::Unknown(cause())),
            (Failure::of_change(ApiError::unavailable("x", 2)), Outcome::Refused(cause())),
            (Failure::of_change(ApiError::forbidden("x")), Outcome::Refused(cause())),
            (Failure::of_change(ApiError::not_found("x")), Outcome::Missing(cause())),
            (unconfirmed().into(), Outcome::NotTried(cause())),
        ] {
            assert_eq!(failure.outcome(), outcome);
        }
    }
}
