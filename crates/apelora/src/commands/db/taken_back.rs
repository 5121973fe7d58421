//! Says which targets of messages and which holds a restore takes back.

use std::collections::BTreeSet;

use apelora_store::Outline;
use serde::Serialize;

/// The text names so many of a kind. The JSON has all.
const NAMED_MAX: usize = 20;

/// How a backup differs from the database that it replaces. A target that was replaced is both gone and back.
#[derive(Serialize)]
pub(super) struct TakenBack<'a> {
    targets_gone: Vec<&'a str>,
    targets_back: Vec<&'a str>,
    holds_gone: Vec<&'a str>,
    holds_back: Vec<&'a str>,
}

impl<'a> TakenBack<'a> {
    pub(super) fn between(replaced: &'a Outline, backup: &'a Outline) -> Self {
        let only_in = |these: &'a BTreeSet<(String, String)>, those| {
            these.difference(those).map(|(name, _)| name.as_str()).collect()
        };
        Self {
            targets_gone: only_in(&replaced.targets, &backup.targets),
            targets_back: only_in(&backup.targets, &replaced.targets),
            holds_gone: only_in(&replaced.holds, &backup.holds),
            holds_back: only_in(&backup.holds, &replaced.holds),
        }
    }

    pub(super) fn sentences(&self) -> impl Iterator<Item = String> {
        let kinds = [
            ("These targets GET NO NOTIFICATIONS until you repeat `apelora notify add`", &self.targets_gone),
            ("These targets get notifications again, as at the time of the backup", &self.targets_back),
            ("These holds are newer than the backup, and are GONE", &self.holds_gone),
            ("These holds are back", &self.holds_back),
        ];
        kinds.into_iter().filter(|(_, names)| !names.is_empty()).map(|(start, names)| {
            match names.split_at_checked(NAMED_MAX).filter(|(_, others)| !others.is_empty()) {
                Some((first, others)) => format!("{start}: {}, and {} more.", first.join(", "), others.len()),
                None => format!("{start}: {}.", names.join(", ")),
            }
        })
    }
}

/// Names the targets of a restored database, if there is none to compare it with.
pub(in crate::commands) fn about_targets(restored: &Outline) -> String {
    match Vec::from_iter(restored.targets.iter().map(|(name, _)| name.as_str())) {
        names if names.is_empty() => "No notification target is configured.".to_owned(),
        names => format!("Notifications go to these targets: {}.", names.join(", ")),
    }
}
