//! Notifications about recoveries of the replicated database.

use std::collections::BTreeMap;

use crate::message::{Content, Severity, Topic, list};

/// Prefix of the memory keys of notified recoveries. No member's name contains a slash.
const KEY_PREFIX: &str = "database/";

/// An audited bootstrap of the replicated database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recovery {
    /// Identifies the recovery.
    pub id: String,
    /// The address of the bootstrapped host.
    pub host: String,
    /// Whether an operator ordered it.
    pub is_manual: bool,
    /// The addresses of the hosts that were left out.
    pub missing: Vec<String>,
    /// Whether commits may have been lost. Stored proofs of fencing were then discarded.
    pub may_have_lost_commits: bool,
}

/// Returns the recoveries that are not yet in `notified`, oldest first, and adds them. `recoveries` is newest first.
///
/// `notified` is the map of the proof memory.
pub(crate) fn take_new<'a>(
    notified: &mut BTreeMap<String, i64>,
    recoveries: &'a [Recovery],
) -> Vec<&'a Recovery> {
    notified.retain(|key, _| {
        key.strip_prefix(KEY_PREFIX).is_none_or(|id| recoveries.iter().any(|it| it.id == id))
    });
    let is_new = |recovery: &&Recovery| notified.insert(format!("{KEY_PREFIX}{}", recovery.id), 0).is_none();
    recoveries.iter().rev().filter(is_new).collect()
}

/// Describes a recovery. Its topic is the documented `recovery.missed`.
pub(crate) fn describe(recovery: &Recovery) -> Content {
    const CHECK: &str = "apelora node maintenance list";
    let Recovery { host, is_manual, missing, may_have_lost_commits, .. } = recovery;
    let how = if *is_manual { "manually" } else { "automatically" };
    let title = format!("Database recovered {how}");
    let mut lines = vec![format!("The replicated database was recovered {how} from {host}.")];
    lines.push(match missing.as_slice() {
        [] => "No host was missing.".to_owned(),
        missing => format!("Missing database hosts: {}.", list(missing)),
    });
    // The agents leave out one host at most, and every confirmed change is on two.
    if !(*may_have_lost_commits && *is_manual) {
        let what = if *may_have_lost_commits { "No confirmed change was" } else { "No commits were" };
        lines.push(format!("{what} lost. No action required."));
        return Content::new(Topic::RecoveryMissed, &title, lines);
    }
    lines.extend([
        "The last commits before the outage may have been lost, so stored proofs of fencing were discarded."
            .to_owned(),
        "Check whether holds or power locks made just before the outage are missing:".to_owned(),
        format!("`{CHECK}`"),
    ]);
    Content {
        severity: Severity::Warning,
        needs_person: true,
        commands: vec![CHECK.to_owned()],
        ..Content::new(Topic::RecoveryMissed, &title, lines)
    }
}
