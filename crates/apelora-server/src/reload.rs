//! Reloads files when they change.
//!
//! The files are polled, because file system notifications are unreliable for mounted secrets that are
//! updated by swapping symlinks.

use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use tracing::{info, warn};

/// Polls files and calls `reload` when they change. Never returns. `setting` identifies the files in the log.
pub(crate) async fn watch(
    setting: &'static str,
    files: Vec<PathBuf>,
    interval: Duration,
    reload: impl Fn() -> Result<(), String>,
) {
    if files.is_empty() {
        return std::future::pending().await;
    }
    let mut version = file_versions(&files).await;
    // The files may have changed since the server read them at startup.
    let first = reload();
    if first.is_err() {
        log_reload(setting, first);
    }
    loop {
        tokio::time::sleep(interval).await;
        let current = file_versions(&files).await;
        if current != version {
            version = current;
            log_reload(setting, reload());
        }
    }
}

fn log_reload(setting: &'static str, outcome: Result<(), String>) {
    match outcome {
        Ok(()) => info!(setting, "read again"),
        Err(error) => warn!(setting, error, "cannot be reloaded, the previous contents stay in use"),
    }
}

/// Modification time and size of each file, to detect changes.
type FileVersions = Vec<Option<(SystemTime, u64)>>;

async fn file_versions(paths: &[PathBuf]) -> FileVersions {
    let mut versions = Vec::with_capacity(paths.len());
    for path in paths {
        let path = path.clone();
        let metadata = tokio::task::spawn_blocking(move || std::fs::metadata(path)).await;
        let metadata = metadata.ok().and_then(Result::ok);
        versions.push(metadata.and_then(|m| Some((m.modified().ok()?, m.len()))));
    }
    versions
}
