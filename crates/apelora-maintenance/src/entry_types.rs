//! The entry types. The database stores their names as text.
//!
//! To add a type, add a row to [`TYPES`], then implement and test the type's behaviour. See
//! `docs/contributing.md`.

/// The entry type that represents Ironic's plain maintenance flag.
///
/// `PUT …/maintenance` creates such an entry, at most one per node. Only the policy rules decide who may
/// release the entry.
pub const LEGACY: &str = "legacy";
/// The entry type for a fault that Apelora detected.
///
/// A node has at most one such entry. It has no floor, so only the policy rules decide who may release it.
pub const FAULT: &str = "fault";
/// The entry type for a hardware problem that a person reported.
pub const HARDWARE_FAILURE: &str = "hardware_failure";
/// A hold without a more specific type.
pub const OPERATOR_HOLD: &str = "operator_hold";

/// The entry type for power locks. Apelora never switches a server off while its node has such an entry with
/// system scope.
pub const POWER_LOCK: &str = "power_lock";
/// The entry type for a node whose data must be preserved. It needs a reference, and hides its text from tenants.
pub const LEGAL_HOLD: &str = "legal_hold";
/// The entry type for a hold that Apelora starts and ends at planned times.
pub const SCHEDULED_WINDOW: &str = "scheduled_window";

/// The reference of an operator's hold that was added with `apelora hold add` or a web page, and was given none.
pub const MANUAL_REFERENCE: &str = "manual";

/// An entry type and its properties.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EntryType {
    /// The name in the database and in the API, at most 64 characters.
    pub name: &'static str,
    /// Whether only Apelora itself creates entries of this type.
    ///
    /// Clients cannot assert a reserved type through `POST …/maintenance`, and a node has at most one entry
    /// of each reserved type. Releasing such an entry needs no minimum authority (floor); policy alone
    /// decides.
    pub reserved: bool,
    /// Whether an entry of this type prevents power-offs of the server.
    ///
    /// Only active entries with the scope `system` have this effect. Each person has their own, and releasing
    /// another user's entry requires a note.
    pub locks_power: bool,
    /// Whether only callers with system scope may assert the type.
    pub system_only: bool,
    /// A short description for people.
    pub summary: &'static str,
}

/// Every registered type.
pub const TYPES: &[EntryType] = &[
    EntryType {
        name: LEGACY,
        reserved: true,
        locks_power: false,
        system_only: false,
        summary: "stands for the maintenance boolean",
    },
    EntryType {
        name: FAULT,
        reserved: true,
        locks_power: false,
        system_only: false,
        summary: "a fault that the service found itself; its kind is in extra.fault",
    },
    EntryType {
        name: HARDWARE_FAILURE,
        reserved: false,
        locks_power: false,
        system_only: false,
        summary: "a hardware problem that a user asserted",
    },
    EntryType {
        name: OPERATOR_HOLD,
        reserved: false,
        locks_power: false,
        system_only: false,
        summary: "a hold with no more specific type",
    },
    EntryType {
        name: POWER_LOCK,
        reserved: false,
        locks_power: true,
        system_only: true,
        summary: "somebody is working on the server: Apelora does not power it off",
    },
    EntryType {
        name: LEGAL_HOLD,
        reserved: false,
        locks_power: false,
        system_only: true,
        summary: "the node's data must be preserved: it is neither provisioned nor deleted",
    },
    EntryType {
        name: SCHEDULED_WINDOW,
        reserved: false,
        locks_power: false,
        system_only: false,
        summary: "a hold that starts and ends at planned times",
    },
];

/// Finds a registered type by its exact name.
pub fn find(name: &str) -> Option<&'static EntryType> {
    TYPES.iter().find(|t| t.name == name)
}

/// Whether the type `name` is reserved for entries that Apelora creates itself.
///
/// Policy alone decides who may release such entries. An unknown type counts
/// as not reserved, so the stricter release rules apply to it.
pub fn is_reserved(name: &str) -> bool {
    find(name).is_some_and(|t| t.reserved)
}

/// Whether entries of the type `name` prevent power-offs. Returns false for unknown types.
pub fn locks_power(name: &str) -> bool {
    find(name).is_some_and(|t| t.locks_power)
}

/// Whether `reference` names one ticket, change or case. Holds with [`MANUAL_REFERENCE`] are unrelated to each other.
pub fn is_ticket(reference: &str) -> bool {
    !reference.is_empty() && reference != MANUAL_REFERENCE
}

/// Whether the author of an entry of the type `name` can change it by asserting it again.
///
/// `has_ticket` is [`is_ticket`] of its reference. Without a ticket, a second request may be about other work.
pub fn is_amendable(name: &str, has_ticket: bool) -> bool {
    has_ticket || name == SCHEDULED_WINDOW || locks_power(name)
}

/// Whether a plain `maintenance unset` can release such a hold, even if another user has placed it.
pub fn is_released_by_unset(entry_type: &str, has_reference: bool) -> bool {
    !has_reference && !locks_power(entry_type) && entry_type != LEGAL_HOLD
}

/// The reference that protects an operator's hold of this type from `maintenance unset`, if the operator gave none.
///
/// A power lock needs no such protection, and a legal hold must name its case.
pub fn default_reference(entry_type: &str) -> Option<&'static str> {
    is_released_by_unset(entry_type, false).then_some(MANUAL_REFERENCE)
}

/// The names of the types whose entries prevent power-offs.
pub fn power_locking_names() -> Vec<String> {
    TYPES.iter().filter(|t| t.locks_power).map(|t| t.name.to_owned()).collect()
}

/// The types that clients can assert through `POST …/maintenance`.
pub fn assertable() -> impl Iterator<Item = &'static EntryType> {
    TYPES.iter().filter(|t| !t.reserved)
}

/// The comma-separated names of the types that clients can assert, for messages and help texts.
pub fn assertable_names() -> String {
    assertable().map(|t| t.name).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_unique_and_fit_the_column() {
        for (i, t) in TYPES.iter().enumerate() {
            assert!(t.name.len() <= 64, "{}", t.name);
            assert!(t.name.chars().all(|c| c.is_ascii_lowercase() || c == '_'), "{}", t.name);
            assert!(TYPES[..i].iter().all(|other| other.name != t.name), "{} twice", t.name);
            assert!(t.system_only || !t.locks_power, "a tenant's {} would have no effect", t.name);
        }
    }

    #[test]
    fn an_unknown_type_is_not_exempt_from_the_floor() {
        assert!(!is_reserved("of_a_newer_version"));
        assert!(is_reserved(LEGACY) && is_reserved(FAULT) && !is_reserved(OPERATOR_HOLD));
        assert!(locks_power(POWER_LOCK) && !locks_power(OPERATOR_HOLD) && !locks_power("of_a_newer_version"));
    }
}
