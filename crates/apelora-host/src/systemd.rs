//! Notifies systemd when a process is ready and when it stops, for units with `Type=notify`.

use sd_notify::NotifyState;

/// Tells systemd that the process is ready.
///
/// The returned future waits for `stop`, then tells systemd that the process is stopping.
pub fn ready_until(stop: impl Future<Output = ()>) -> impl Future<Output = ()> {
    notify(&[NotifyState::Ready, NotifyState::Status("")]);
    async {
        stop.await;
        notify(&[NotifyState::Stopping]);
    }
}

/// Tells systemd that the process has started but does not work yet. `systemctl status` shows `reason`.
pub fn stand_by(reason: &str) {
    notify(&[NotifyState::Ready, NotifyState::Status(reason)]);
}

/// Sends a status notification to systemd. Does nothing if the process does not run under systemd.
fn notify(states: &[NotifyState<'_>]) {
    // An error is only logged, because the process can work without systemd.
    if let Err(error) = sd_notify::notify(states) {
        tracing::warn!(%error, "could not notify systemd");
    }
}
