//! The shutdown lock: the `power_lock` entry that Apelora asserts for a member that shuts down cleanly.
//!
//! Its author is [`CONDUCTOR`], a name that no caller can have. Its project names the member. The entry
//! therefore has a unique key of its own, and coexists with a person's power lock.

use serde_json::json;
use time::PrimitiveDateTime;

use crate::entry_types::POWER_LOCK;
use crate::{Authority, CONDUCTOR, Entry, NewEntry, Operation, json};

const PROJECT_PREFIX: &str = "shutdown:";
/// The size of the column `asserted_by_project`, in characters.
const PROJECT_MAX_CHARS: usize = 255;
/// The key in `extra` for the start of the latest shutdown.
const TIME_KEY: &str = "shutdown_at";
/// The node's owner and lessee can read the reason, so it says nothing about the cluster.
const REASON: &str = "the server shuts down or restarts";

/// Returns the authority that asserts and releases the shutdown lock of `member`.
pub fn author(member: &str) -> Authority {
    let project = PROJECT_PREFIX.chars().chain(member.chars()).take(PROJECT_MAX_CHARS).collect();
    Authority { project, ..Authority::service(CONDUCTOR) }
}

/// Returns the operation with which [`author`] asserts or renews the lock. `now` is in UTC.
pub fn assertion(now: PrimitiveDateTime) -> Operation {
    Operation::Add(NewEntry {
        entry_type: POWER_LOCK.to_owned(),
        reason: Some(REASON.to_owned()),
        extra: json::to_string(&json!({ TIME_KEY: json::format_iso(now) })).ok(),
        ..NewEntry::default()
    })
}

impl Entry {
    /// Whether the entry is the shutdown lock of any member.
    pub fn is_shutdown_lock(&self) -> bool {
        self.locks_power()
            && self.asserted_by == CONDUCTOR
            && self.asserted_by_project.starts_with(PROJECT_PREFIX)
    }

    /// Whether the entry is the shutdown lock of `member`.
    pub fn is_shutdown_lock_of(&self, member: &str) -> bool {
        self.is_shutdown_lock() && self.asserted_by_project == author(member).project
    }

    /// When a shutdown lock was asserted or last renewed, in UTC.
    pub fn shutdown_at(&self) -> PrimitiveDateTime {
        self.extra_text(TIME_KEY).and_then(|text| json::parse_iso(&text)).unwrap_or(self.asserted_at)
    }
}
