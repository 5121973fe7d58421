//! Notifies systemd when a process is ready and when it stops, for units with `Type=notify`.

pub(crate) use sd_notify::NotifyState;

/// Sends a status notification to systemd. Does nothing if the process does not run under systemd.
pub(crate) fn notify(state: NotifyState<'_>) {
    // An error is only logged, because the process can work without systemd.
    if let Err(error) = sd_notify::notify(&[state]) {
        tracing::warn!(%error, "could not notify systemd");
    }
}
