//! Restricts the automation users listed in the setting `machine_accounts`.
//!
//! They may release only `legacy` entries and their own holds.

use apelora_maintenance::{Entry, LockedNode, Operation, Outcome, Plan, entry_types};

use crate::auth::Caller;

/// Finds an entry that a machine account would release or cancel, and that is neither `legacy` nor its own.
pub(crate) fn find_forbidden<'a>(
    caller: &Caller,
    operation: &Operation,
    locked: &'a LockedNode,
    plan: &'a Plan,
) -> Option<&'a Entry> {
    let entries = match plan.outcome() {
        Outcome::Released(entries) => entries.as_slice(),
        Outcome::Cancelled(window) => std::slice::from_ref(window),
        _ => &[],
    };
    let windows = locked.planned.iter().filter(|_| *operation == Operation::DeleteNode);
    entries.iter().chain(windows).find(|entry| !may_release(caller, entry))
}

/// Returns the message of the 403 for an entry from [`find_forbidden`].
pub(crate) fn refusal(caller: &Caller, locked: &LockedNode, entry: &Entry) -> String {
    format!(
        "Cannot release maintenance entry {} (type {}, scope {}) of node {}: the user {} is in machine_accounts and can \
         release only legacy entries and its own holds. A person must release this one",
        entry.uuid,
        entry.entry_type,
        entry.scope,
        locked.node.name.as_ref().unwrap_or(&locked.node.uuid),
        if caller.name == caller.user {
            caller.name.clone()
        } else {
            format!("{} ({})", caller.name, caller.user)
        },
    )
}

/// Whether this setting lets the caller release the entry. Policy and floor apply too.
pub(crate) fn may_release(caller: &Caller, entry: &Entry) -> bool {
    !caller.is_machine()
        || entry.entry_type == entry_types::LEGACY
        || (!entry.is_reserved() && entry.asserted_by == caller.user)
}
