//! Reloads files when they change.
//!
//! The files are polled, because file system notifications are unreliable for mounted secrets that are
//! updated by swapping symlinks.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use tracing::{error, info, warn};

use crate::api::Api;
use crate::policy::PolicyReload;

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
        report(setting, first);
    }
    loop {
        tokio::time::sleep(interval).await;
        let now = file_versions(&files).await;
        if now != version {
            version = now;
            report(setting, reload());
        }
    }
}

/// Checks the policy files for changes, forever.
pub(crate) async fn watch_policy(api: Arc<Api>, interval: Duration) {
    if !api.policy.has_files() {
        return std::future::pending().await;
    }
    loop {
        tokio::time::sleep(interval).await;
        let blocking_api = Arc::clone(&api);
        // Reading files and compiling rules would block the async threads.
        let outcome = tokio::task::spawn_blocking(move || blocking_api.policy.reload_if_changed()).await;
        match outcome {
            Ok(PolicyReload::Unchanged) => {}
            Ok(PolicyReload::Reloaded(warnings)) => {
                api.metrics.policy_reloaded(true);
                info!(setting = "policy_file", "read again");
                for warning in warnings {
                    warn!(setting = "policy_file", warning);
                }
            }
            Ok(PolicyReload::Invalid(error)) => {
                api.metrics.policy_reloaded(false);
                error!(setting = "policy_file", error, "cannot be used, the previous rules stay in force");
            }
            Err(failure) => error!(%failure, "the policy files could not be checked"),
        }
    }
}

fn report(setting: &'static str, outcome: Result<(), String>) {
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
        let known = metadata.ok().and_then(Result::ok);
        versions.push(known.and_then(|m| Some((m.modified().ok()?, m.len()))));
    }
    versions
}
