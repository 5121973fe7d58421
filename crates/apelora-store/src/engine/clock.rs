//! The database's clock. It supplies all timestamps that the leader writes.

use std::time::Duration;

use sea_query::{Expr, SimpleExpr};
use time::{OffsetDateTime, PrimitiveDateTime};

use crate::{Cell, CellKind, Engine};

use super::{Conn, DbError};

/// A time of the database's clock, in microseconds since 1970.
///
/// The leader's tables store it as a number, so that all engines add and compare times in the same way.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(crate) struct DbTime(pub(crate) i64);

impl DbTime {
    /// Returns the time elapsed since `earlier`, or zero if `earlier` is later than `self` (the clock was set
    /// back).
    pub(crate) fn since(self, earlier: Self) -> Duration {
        Duration::from_micros(u64::try_from(self.0.saturating_sub(earlier.0)).unwrap_or(0))
    }

    /// Converts to the time type of `apelora_fencing::memory_store`.
    pub(crate) fn as_duration(self) -> Duration {
        Duration::from_micros(u64::try_from(self.0).unwrap_or(0))
    }

    /// Converts from the time type of `apelora_fencing::memory_store`.
    pub(crate) fn from_duration(at: Duration) -> Self {
        Self(micros(at))
    }

    /// Adds a duration.
    pub(crate) fn after(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(micros(duration)))
    }

    /// Subtracts a duration.
    pub(crate) fn before(self, duration: Duration) -> Self {
        Self(self.0.saturating_sub(micros(duration)))
    }

    /// Converts to UTC.
    pub(crate) fn utc(self) -> PrimitiveDateTime {
        let at = OffsetDateTime::from_unix_timestamp_nanos(i128::from(self.0) * 1_000)
            .unwrap_or(OffsetDateTime::UNIX_EPOCH);
        PrimitiveDateTime::new(at.date(), at.time())
    }

    /// Converts to UTC in whole seconds, as Ironic's tables and the audit trail store it.
    pub(crate) fn utc_seconds(self) -> PrimitiveDateTime {
        self.utc().truncate_to_second()
    }
}

pub(crate) fn micros(duration: Duration) -> i64 {
    i64::try_from(duration.as_micros()).unwrap_or(i64::MAX)
}

impl Engine {
    /// Returns an expression for the current time plus `clock_offset` microseconds. Only tests use an offset.
    ///
    /// The SQL functions used here return the time of evaluation, not the start of the transaction or
    /// statement, which may precede a long lock wait (tests/data/fencing/lease.md). MariaDB's
    /// function depends on the session's time zone, which is UTC.
    pub(crate) fn now(self, clock_offset: i64) -> SimpleExpr {
        Expr::cust_with_values(
            match self {
                Self::Sqlite => "(CAST(ROUND(unixepoch('now', 'subsec') * 1000) AS INTEGER) * 1000 + ?)",
                Self::Postgres => {
                    "(CAST(FLOOR(EXTRACT(EPOCH FROM clock_timestamp()) * 1000000) AS BIGINT) + $1)"
                }
                Self::MariaDb => "(CAST(FLOOR(UNIX_TIMESTAMP(SYSDATE(6)) * 1000000) AS SIGNED) + ?)",
            },
            [clock_offset],
        )
    }
}

/// Reads the database's clock.
pub(crate) async fn read(conn: &mut Conn, clock_offset: i64) -> Result<DbTime, DbError> {
    let engine = conn.engine();
    let select = sea_query::Query::select().expr(engine.now(clock_offset)).take();
    match conn.fetch(&select, &[CellKind::Int]).await?.first().and_then(|row| row.first()) {
        Some(Cell::Int(now)) => Ok(DbTime(*now)),
        _ => Err(DbError::corrupt("the database did not return the current time".to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use time::macros::datetime;

    #[test]
    fn a_point_is_a_time_in_utc() {
        let at = DbTime(1_796_000_000_123_456);
        assert_eq!(at.utc(), datetime!(2026-11-30 00:53:20.123456));
        assert_eq!(at.utc_seconds(), datetime!(2026-11-30 00:53:20));
        assert_eq!(DbTime::from_duration(at.as_duration()), at);
        assert_eq!(at.after(Duration::from_secs(1)).since(at), Duration::from_secs(1));
        assert_eq!(at.since(at.after(Duration::from_secs(1))), Duration::ZERO);
    }
}
