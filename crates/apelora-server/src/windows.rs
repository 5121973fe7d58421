//! The background task that starts and ends scheduled windows.
//!
//! Every Apelora server runs it, because a site beside Ironic has no worker.

use std::time::Duration;

use apelora_maintenance::{AuditEvent, MaintenanceAction};
use tracing::{info, warn};

use crate::app::App;

/// The pause between two rounds.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Starts and ends windows when they are due, forever.
pub(crate) async fn run(app: &App) {
    let mut is_failing = false;
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let result = app.store().advance_windows(&mut || app.stamp(), &mut log).await;
        match &result {
            Err(error) if !is_failing => warn!(?error, "scheduled windows may start or end late"),
            Ok(()) if is_failing => info!("scheduled windows start and end again"),
            _ => {}
        }
        is_failing = result.is_err();
    }
}

fn log(event: &AuditEvent) {
    if event.action == MaintenanceAction::Missed {
        warn!("{}", event.summary);
    } else {
        info!("{}", event.summary);
    }
}
