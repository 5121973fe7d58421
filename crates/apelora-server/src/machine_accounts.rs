//! Restricts the automation users listed in the setting `machine_accounts`.
//!
//! They may release only `legacy` entries and their own holds.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};

use apelora_maintenance::{Entry, LockedNode, Outcome, Plan, entry_types};
use time::{Duration, PrimitiveDateTime};

use crate::auth::Caller;
use crate::error::ApiError;

/// The minimum interval between log messages about refused requests from one account.
const LOG_INTERVAL: Duration = Duration::HOUR;

/// Refuses a plan if a machine account would release or cancel an entry that is neither `legacy` nor its own.
///
/// # Errors
/// Returns 403 if the plan is refused. The message names the entry.
pub(crate) fn check(caller: &Caller, locked: &LockedNode, plan: &Plan) -> Result<(), ApiError> {
    let entries = match plan.outcome() {
        Outcome::Released(entries) => entries.as_slice(),
        Outcome::Cancelled(window) => std::slice::from_ref(window),
        _ => return Ok(()),
    };
    match entries.iter().find(|entry| !may_release(caller, entry)) {
        None => Ok(()),
        Some(entry) => Err(ApiError::forbidden(format!(
            "Cannot release maintenance entry {} (type {}, scope {}) of node {}: the user {} is in machine_accounts and can \
             release only legacy entries and its own holds. A person must release this one",
            entry.uuid,
            entry.entry_type,
            entry.scope,
            locked.node.name.as_ref().unwrap_or(&locked.node.uuid),
            caller.user,
        ))),
    }
}

/// Whether this setting lets the caller release the entry. Policy and floor apply too.
pub(crate) fn may_release(caller: &Caller, entry: &Entry) -> bool {
    !caller.is_machine()
        || entry.entry_type == entry_types::LEGACY
        || (!entry.is_reserved() && entry.asserted_by == caller.user)
}

/// For each account: when a refused request was last logged, and how many were refused since.
#[derive(Debug, Default)]
pub(crate) struct RefusalLog(Mutex<HashMap<String, (PrimitiveDateTime, u64)>>);

impl RefusalLog {
    /// Counts a refused request of `user`.
    ///
    /// At most once an hour per account, returns the number of refusals that have not been logged yet.
    pub(crate) fn count(&self, user: &str, at: PrimitiveDateTime) -> Option<u64> {
        let mut users = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let Some((logged_at, unlogged)) = users.get_mut(user) else {
            users.insert(user.to_owned(), (at, 0));
            return Some(1);
        };
        *unlogged += 1;
        if at < *logged_at + LOG_INTERVAL {
            return None;
        }
        *logged_at = at;
        Some(std::mem::take(unlogged))
    }
}

#[cfg(test)]
mod tests {
    use time::macros::datetime;

    use super::*;

    #[test]
    fn refusals_are_logged_once_an_hour_for_each_account() {
        let log = RefusalLog::default();
        let at = datetime!(2026-11-30 04:00:00);
        assert_eq!(log.count("metal3", at), Some(1));
        for minute in 1..60 {
            assert_eq!(log.count("metal3", at + Duration::minutes(minute)), None);
        }
        assert_eq!(log.count("other", at), Some(1));
        assert_eq!(log.count("metal3", at + Duration::HOUR), Some(60));
        assert_eq!(log.count("metal3", at + Duration::HOUR), None);
    }
}
