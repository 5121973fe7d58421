//! Converts between stored times and those of the API.

use apelora_maintenance::json::{format_iso, parse_iso};
use apelora_status::outage::UnixTime;
use time::macros::format_description;
use time::{OffsetDateTime, PrimitiveDateTime};

/// Converts a stored time to UTC.
pub fn utc(at: UnixTime) -> PrimitiveDateTime {
    let at = i64::try_from(at).ok().and_then(|at| OffsetDateTime::from_unix_timestamp(at).ok());
    let at = at.unwrap_or(OffsetDateTime::UNIX_EPOCH);
    PrimitiveDateTime::new(at.date(), at.time())
}

/// Converts a time in UTC to whole seconds since 1970.
pub fn unix_time(at: PrimitiveDateTime) -> UnixTime {
    u64::try_from(at.assume_utc().unix_timestamp()).unwrap_or_default()
}

/// Formats a time as the API does.
pub fn iso(at: UnixTime) -> String {
    format_iso(utc(at))
}

pub(crate) fn parse(text: &str) -> Option<UnixTime> {
    parse_iso(text).map(unix_time)
}

/// Formats a time of the API as `2027-01-15 03:21:04`, in UTC.
pub(crate) fn readable(text: &str) -> String {
    let format = format_description!("[year]-[month]-[day] [hour]:[minute]:[second]");
    parse_iso(text).and_then(|at| at.format(format).ok()).unwrap_or_default()
}

/// Formats the seconds since an incident's start, as a stopwatch does: `+0:58`, `+1:02:05`.
pub fn format_offset(secs: u64) -> String {
    match (secs / 3_600, secs / 60 % 60, secs % 60) {
        (0, minutes, secs) => format!("+{minutes}:{secs:02}"),
        (hours, minutes, secs) => format!("+{hours}:{minutes:02}:{secs:02}"),
    }
}
