//! Tells people about the cluster: fills the outbox, delivers from it, and calls heartbeat URLs.
//!
//! Every Apelora server does all of this. The database lets only one of them queue a message, and only one at
//! a time send to a target, so no server is special and none needs to be replaced when it fails.

mod announcer;
mod sender;

use std::sync::Arc;
use std::time::Duration;

use apelora_api::TargetKind;
use apelora_store::{StoreError, StoredTarget, TargetSettings};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tracing::{info, warn};

use crate::app::App;
use crate::error::ApiError;
pub(crate) use announcer::DOUBT_SECS;
pub use sender::send_directly;
pub(crate) use sender::send_test;

/// The pause between two rounds.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Why a round could not announce anything.
#[derive(Debug, thiserror::Error)]
enum RoundError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("the status cannot be read: {0:?}")]
    Status(ApiError),
}

/// Announces and delivers, forever. Dropping the future ends all attempts; their messages are sent again.
///
/// `public_endpoint` is the address under which people reach this service, if it is known.
pub(crate) async fn run(app: &Arc<App>, public_endpoint: Option<&str>) {
    let link = public_endpoint.map(|url| format!("{url}/ui/"));
    let mut deliveries = JoinSet::new();
    let (mut is_stalled, mut worked_at) = (false, Instant::now());
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        while deliveries.try_join_next().is_some() {}
        let result = round(app, link.as_deref(), worked_at, &mut deliveries).await;
        match &result {
            Err(error) if !is_stalled => warn!(?error, "no messages are sent until the database answers"),
            Ok(()) if is_stalled => info!("messages are sent again"),
            _ => {}
        }
        is_stalled = result.is_err();
        if !is_stalled {
            worked_at = Instant::now();
        }
    }
}

async fn round(
    app: &Arc<App>,
    link: Option<&str>,
    worked_at: Instant,
    deliveries: &mut JoinSet<()>,
) -> Result<(), RoundError> {
    if app.store().targets().await?.is_empty() {
        return Ok(());
    }
    // What is in the outbox goes out even if nothing new can be announced.
    let snapshot = announcer::announce(app, link, worked_at).await;
    let targets = app.store().targets().await?;
    let failing: Vec<bool> =
        targets.iter().filter(|t| !is_heartbeat(t)).map(|target| target.failing).collect();
    let may_beat = matches!(&snapshot, Ok(it) if apelora_notify::may_beat(it.status(), &failing));
    for target in targets {
        if target.is_due && if is_heartbeat(&target) { may_beat } else { target.waiting > 0 } {
            deliveries.spawn(sender::deliver(Arc::clone(app), target));
        }
    }
    snapshot.map(drop)
}

/// Whether the target is a heartbeat URL, which takes no messages.
pub fn is_heartbeat(target: &StoredTarget) -> bool {
    target.settings.kind == TargetKind::Heartbeat.as_str()
}

/// Describes a target that keeps failing, for the verdict: "ntfy at ntfy.example.org: HTTP 403".
pub(crate) fn describe_if_failing(target: &StoredTarget) -> Option<String> {
    let TargetSettings { name, host, .. } = &target.settings;
    let error = target.error.as_deref().filter(|_| target.failing)?;
    // The advice after the cause is for `apelora notify list`.
    Some(format!("{name} at {host}: {}", error.split(';').next().unwrap_or(error)))
}

/// Returns the id of a new message.
fn message_id(app: &App) -> String {
    format!("msg_{}", app.new_id().simple())
}
