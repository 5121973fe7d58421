//! Decides how long a BMC is left alone after a refused login.

use std::collections::BTreeMap;

use apelora_fencing::bmc_map::MapEntry;
use apelora_fencing::{BootTime, Limits, ReasonCode};

/// The pauses after consecutive refused logins, as multiples of `Limits::pause_credential`.
///
/// Many BMCs lock an account for five minutes after five refusals, and each further attempt renews the lock.
const LOGIN_PAUSES: [u32; 4] = [1, 2, 6, 15];

/// The refused logins of each BMC account. They count for all kinds of sessions.
#[derive(Clone, Debug, Default)]
pub(crate) struct LoginBackoff {
    by_account: BTreeMap<String, RefusedLogins>,
}

#[derive(Clone, Copy, Debug)]
struct RefusedLogins {
    count: usize,
    reason: ReasonCode,
    until: BootTime,
}

impl LoginBackoff {
    /// Records a refused login, and begins the next pause.
    pub(crate) fn on_refused(
        &mut self,
        entry: &MapEntry,
        reason: ReasonCode,
        now: BootTime,
        limits: &Limits,
    ) {
        let account = entry.account();
        let count = self.by_account.get(&account).map_or(0, |before| before.count);
        let until = now + limits.pause_credential * LOGIN_PAUSES[count.min(LOGIN_PAUSES.len() - 1)];
        self.by_account.insert(account, RefusedLogins { count: count + 1, reason, until });
    }

    /// Ends the back-off, because the BMC has accepted the account.
    pub(crate) fn on_accepted(&mut self, entry: &MapEntry) {
        if !self.by_account.is_empty() {
            self.by_account.remove(&entry.account());
        }
    }

    /// Returns why and until when no login should be tried; `None` if one may be tried now.
    pub(crate) fn pause(&self, entry: &MapEntry, now: BootTime) -> Option<(ReasonCode, BootTime)> {
        if self.by_account.is_empty() {
            return None;
        }
        let refused = self.by_account.get(&entry.account())?;
        (now < refused.until).then_some((refused.reason, refused.until))
    }
}
