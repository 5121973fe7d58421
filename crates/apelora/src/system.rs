//! Access to the real system: that of `apelora-host`, and the local time zone.

pub(crate) use apelora_host::system::*;

use crate::human_time::TimeContext;

/// Returns the current time with the local time zone, which comes from `TZ` or `/etc/localtime`.
pub(crate) fn time_context() -> TimeContext {
    TimeContext { now: now(), local: jiff::tz::TimeZone::try_system().ok() }
}
