//! Reads a value from Incus in a task of its own, so that a slow answer delays nothing else.

use std::sync::Arc;
use std::time::Duration;

use apelora_incus::IncusError;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout_at};
use tracing::warn;

/// Time limit for a request that may be slow. For a member's state, Incus asks each storage pool for its usage.
pub(crate) const SLOW_READ_TIMEOUT: Duration = Duration::from_secs(30);
/// The failure in a row that is logged. Incus refuses some requests for seconds after a member's return.
const LOGGED_FAILURE: u32 = 3;

/// The deadline of a request that may be slow and begins now.
pub(crate) fn slow_read_deadline() -> Instant {
    Instant::now() + SLOW_READ_TIMEOUT
}

/// The pauses between the end of one request and the next.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReadPauses {
    /// The pause after an answer.
    pub(crate) after_answer: Duration,
    /// The pause after the first failure. It doubles with each further failure.
    pub(crate) after_failure: Duration,
    /// The longest pause after a failure.
    pub(crate) after_many_failures: Duration,
}

impl ReadPauses {
    /// The same pause after every request.
    pub(crate) const fn fixed(pause: Duration) -> Self {
        Self { after_answer: pause, after_failure: pause, after_many_failures: pause }
    }

    fn after(self, failures: u32) -> Duration {
        let Some(doublings) = failures.checked_sub(1) else { return self.after_answer };
        self.after_failure.saturating_mul(2_u32.saturating_pow(doublings)).min(self.after_many_failures)
    }
}

/// The latest answer to a repeated request. Dropping it cancels the request in flight.
pub(crate) struct BackgroundRead<T> {
    state: watch::Sender<ReadState<T>>,
    task: Option<JoinHandle<()>>,
}

struct ReadState<T> {
    value: Option<T>,
    /// Why the latest request failed.
    problem: Option<String>,
    /// Whether the latest failure was a reply of the cluster.
    is_refused: bool,
    /// The number of failures since the latest answer.
    failures: u32,
    /// When the request in flight began.
    began_at: Option<Instant>,
    /// When the latest request ended.
    ended_at: Option<Instant>,
}

impl<T> Default for BackgroundRead<T> {
    fn default() -> Self {
        let state = ReadState {
            value: None,
            problem: None,
            failures: 0,
            is_refused: false,
            began_at: None,
            ended_at: None,
        };
        Self { state: watch::Sender::new(state), task: None }
    }
}

impl<T> Drop for BackgroundRead<T> {
    fn drop(&mut self) {
        self.task.iter().for_each(JoinHandle::abort);
    }
}

impl<T: Clone + Send + Sync + 'static> BackgroundRead<T> {
    /// Whether no request is in flight, and the pause after the latest one is over.
    pub(crate) fn is_due(&self, pauses: ReadPauses) -> bool {
        let pause = pauses.after(self.state.borrow().failures);
        self.task.as_ref().is_none_or(JoinHandle::is_finished) && self.age().is_none_or(|age| age >= pause)
    }

    /// Sends a request. Call [`is_due`](Self::is_due) first.
    pub(crate) fn start(&mut self, request: impl Future<Output = Result<T, IncusError>> + Send + 'static) {
        self.state.send_modify(|state| state.began_at = Some(Instant::now()));
        let state = self.state.clone();
        self.task = Some(tokio::spawn(async move {
            let result = request.await;
            state.send_modify(|state| state.record(result));
        }));
    }

    /// Waits until the request in flight ends, or is `patience` old. So a hanging request delays only one caller.
    pub(crate) fn wait(&self, patience: Duration) -> BoxFuture<'static, ()> {
        let (mut state, began_at) = (self.state.subscribe(), self.state.borrow().began_at);
        async move {
            let Some(began_at) = began_at else { return };
            let _ = timeout_at(began_at + patience, state.wait_for(|state| state.began_at.is_none())).await;
        }
        .boxed()
    }

    /// The latest answer, even if later requests have failed.
    pub(crate) fn value(&self) -> Option<T> {
        self.state.borrow().value.clone()
    }

    /// The latest answer, unless a later request has failed.
    pub(crate) fn confirmed_value(&self) -> Option<T> {
        let state = self.state.borrow();
        state.value.clone().filter(|_| state.problem.is_none())
    }

    /// The same, but one request without a reply is excused, because the member that relayed it may have died.
    pub(crate) fn recent_value(&self) -> Option<T> {
        let state = self.state.borrow();
        state.value.clone().filter(|_| state.failures == 0 || (state.failures == 1 && !state.is_refused))
    }

    /// Why the latest request failed.
    pub(crate) fn problem(&self) -> Option<String> {
        self.state.borrow().problem.clone()
    }

    /// The time since the latest request ended.
    pub(crate) fn age(&self) -> Option<Duration> {
        self.state.borrow().ended_at.map(|at| at.elapsed())
    }
}

impl<T> ReadState<T> {
    fn record(&mut self, result: Result<T, IncusError>) {
        (self.began_at, self.ended_at) = (None, Some(Instant::now()));
        match result {
            Ok(value) => (self.value, self.problem, self.failures) = (Some(value), None, 0),
            Err(error) => {
                self.failures = self.failures.saturating_add(1);
                self.is_refused = error.refusal().is_some();
                let problem = self.problem.insert(error.to_string()).as_str();
                if self.failures == LOGGED_FAILURE {
                    warn!(problem, "a request to the cluster keeps failing");
                }
            }
        }
    }
}

/// Lets at most `N` requests run at a time.
pub(crate) struct RequestQueue<const N: usize>(Arc<Semaphore>);

impl<const N: usize> Default for RequestQueue<N> {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(N)))
    }
}

impl<const N: usize> RequestQueue<N> {
    /// Returns a future that runs `request` when it is its turn.
    pub(crate) fn enqueue<F: Future>(&self, request: F) -> impl Future<Output = F::Output> + use<F, N> {
        let slots = Arc::clone(&self.0);
        async move {
            let _slot = slots.acquire().await;
            request.await
        }
    }
}
