//! A maintenance entry: one active reason why a node is out of service.

use time::PrimitiveDateTime;
use uuid::Uuid;

use crate::entry_types::FAULT;
use crate::{Scope, json};

/// Maximum length of a typed entry's reason in bytes of UTF-8: the capacity of a MariaDB TEXT column.
pub const REASON_MAX_BYTES: usize = 65_535;
/// Maximum length of the serialised `extra` in bytes: the capacity of a MariaDB TEXT column.
pub const EXTRA_MAX_BYTES: usize = 65_535;
/// Maximum length of the note given when an entry is released, in bytes of UTF-8.
///
/// The note has to fit into one node history record together with the reason.
pub const NOTE_MAX_BYTES: usize = 4_096;
/// Maximum length of a `legacy` entry's reason, in characters. Longer reasons are truncated.
///
/// Ironic does the same (`[DEFAULT]log_in_db_max_size`).
pub const LEGACY_REASON_MAX_CHARS: usize = 4_096;

/// A maintenance entry: a row of `node_maintenance`, without the numeric row id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// The entry's id.
    pub uuid: Uuid,
    /// The entry's type. This is usually a name from [`crate::entry_types`], but a newer version of Apelora may
    /// have stored an unknown name.
    pub entry_type: String,
    /// The reason, as free text. Apelora never interprets it.
    pub reason: Option<String>,
    /// The scope of the caller who asserted the entry.
    pub scope: Scope,
    /// Who created the entry: a user id, an http_basic user, [`crate::CONDUCTOR`] or [`crate::MIGRATION`].
    pub asserted_by: String,
    /// The asserter's project. It is empty for Apelora itself and for callers without a project.
    pub asserted_by_project: String,
    /// When it was asserted, in UTC and whole seconds.
    pub asserted_at: PrimitiveDateTime,
    /// Additional data: a JSON object, in the serialised form in which it is stored and served.
    ///
    /// Apelora interprets only a few keys, and only in `fault` entries and power locks.
    pub extra: Option<String>,
}

impl Entry {
    /// Whether to hide who created this entry from a user with the scope `reader`.
    ///
    /// Returns `true` if the entry's scope outranks `reader`, or if the user has no scope on the node
    /// (`None`).
    pub fn hides_asserter_from(&self, reader: Option<Scope>) -> bool {
        reader.is_none_or(|rank| self.scope > rank)
    }

    /// Whether the entry prevents Apelora from switching the server off.
    ///
    /// Only power locks of system scope count. Tenants' entries never affect the cluster.
    pub fn locks_power(&self) -> bool {
        self.scope == Scope::System && crate::entry_types::locks_power(&self.entry_type)
    }

    /// The planned end of the work that a power lock protects (`extra.until`), in UTC.
    pub fn planned_end(&self) -> Option<PrimitiveDateTime> {
        json::parse_iso(&self.extra_text("until")?)
    }

    /// Whether the cluster member was evacuated for this maintenance (`extra.evacuated`).
    pub fn has_evacuated(&self) -> bool {
        json::parse_object(self.extra.as_deref()).get("evacuated").is_some_and(|value| *value == true)
    }

    /// Returns the part of `extra` that a reader whose scope is `reader` may see.
    ///
    /// Everybody sees the kind of a fault. The rest of a fault's `extra` names cluster members and fence
    /// records, so only operators see it.
    pub fn extra_for(&self, reader: Option<Scope>) -> Option<String> {
        if !self.has_type(FAULT) || reader == Some(Scope::System) {
            return self.extra.clone();
        }
        let kind = serde_json::json!({ "fault": self.extra_text("fault") });
        json::to_string(&kind).ok()
    }

    /// Whether the asserting project is no longer the node's owner or lessee.
    ///
    /// This is never true for entries of system scope.
    pub fn is_stale(&self, owner: Option<&str>, lessee: Option<&str>) -> bool {
        let project = Some(self.asserted_by_project.as_str());
        self.scope != Scope::System && project != owner && project != lessee
    }

    /// Whether the entry's type is `entry_type`.
    pub(crate) fn has_type(&self, entry_type: &str) -> bool {
        self.entry_type == entry_type
    }

    /// Whether the entry's type is reserved (`legacy` or `fault`).
    ///
    /// Such entries have no floor: only the policy rules decide who may release them.
    pub fn is_reserved(&self) -> bool {
        crate::entry_types::is_reserved(&self.entry_type)
    }

    /// Returns the string at `key` in `extra`. Returns `None` if the value is missing or not a string.
    pub(crate) fn extra_text(&self, key: &str) -> Option<String> {
        json::parse_object(self.extra.as_deref()).get(key)?.as_str().map(str::to_owned)
    }
}
