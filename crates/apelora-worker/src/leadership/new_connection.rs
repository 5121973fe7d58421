//! Finds out whether a new connection to the cluster works. Moves and starts each open one.
//!
//! The member lists prove nothing about that: their connections stay open, even past a change of certificate.

use std::sync::Arc;
use std::time::Duration;

use apelora_incus::{Client, IncusError};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::{Instant, sleep};

/// Time limit for connecting to one member and reading its description.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(3);
/// How long an attempt may take before the next member is tried beside it.
const ATTEMPT_DELAY: Duration = Duration::from_millis(500);

/// Returns the first of the `candidates` to which a new, authorised connection works, or all errors.
///
/// A healthy cluster pays for one connection. Candidates may arrive while earlier ones are tried.
pub(super) async fn first_working(
    mut candidates: UnboundedReceiver<Arc<Client>>,
    deadline: Instant,
) -> Result<Arc<Client>, Vec<IncusError>> {
    let (mut attempts, mut errors) = (FuturesUnordered::new(), Vec::new());
    loop {
        let delay = (!attempts.is_empty()).then_some(ATTEMPT_DELAY);
        let next = async {
            if let Some(delay) = delay {
                sleep(delay).await;
            }
            candidates.recv().await
        };
        tokio::select! {
            biased;
            Some(result) = attempts.next() => match result {
                Ok(client) => return Ok(client),
                Err(error) => errors.push(error),
            },
            Some(client) = next => attempts.push(attempt(client, deadline)),
            else => return Err(errors),
        }
    }
}

async fn attempt(client: Arc<Client>, deadline: Instant) -> Result<Arc<Client>, IncusError> {
    client.with_own_connection().server(deadline.min(Instant::now() + ATTEMPT_TIMEOUT)).await?;
    Ok(client)
}
