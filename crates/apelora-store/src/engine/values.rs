//! Converts statement parameters and result columns to and from the types of the SQL drivers.

use sea_query::Value;
use sqlx::mysql::{MySqlArguments, MySqlRow};
use sqlx::postgres::{PgArguments, PgRow};
use sqlx::sqlite::{SqliteArguments, SqliteRow};
use sqlx::{Arguments, Column, Row, TypeInfo};
use time::format_description::StaticFormatDescription;
use time::macros::format_description;
use time::{OffsetDateTime, PrimitiveDateTime, UtcOffset};

use super::{DbError, ErrorClass};
use crate::{Cell, CellKind};

/// SQLAlchemy's time format on SQLite. Ironic uses the same format, so times from both programs sort
/// correctly as text.
const SQLITE_TIME: StaticFormatDescription =
    format_description!("[year]-[month]-[day] [hour]:[minute]:[second].[subsecond digits:6]");
const SQLITE_TIME_READ: StaticFormatDescription = format_description!(
    version = 2,
    "[year]-[month]-[day][first [ ] [T]][hour]:[minute]:[second][optional [.[subsecond]]]"
);
/// A time format with a zone offset, accepted because a row may have been edited by hand.
const SQLITE_ZONED_TIME_READ: StaticFormatDescription = format_description!(
    version = 2,
    "[year]-[month]-[day][first [ ] [T]][hour]:[minute]:[second][optional [.[subsecond]]][offset_hour sign:mandatory]:[offset_minute]"
);

/// Parses a time from SQLite; the result is in UTC.
fn parse_sqlite_time(text: &str) -> Result<PrimitiveDateTime, time::error::Parse> {
    let plain = text.strip_suffix('Z').unwrap_or(text);
    PrimitiveDateTime::parse(plain, SQLITE_TIME_READ).or_else(|error| {
        let zoned = OffsetDateTime::parse(text, SQLITE_ZONED_TIME_READ).map_err(|_| error)?;
        let utc = zoned.to_offset(UtcOffset::UTC);
        Ok(PrimitiveDateTime::new(utc.date(), utc.time()))
    })
}

/// Converts a cell to a value of its column's type. PostgreSQL needs the type even for null.
pub(crate) fn value(cell: &Cell, kind: CellKind) -> Value {
    match (cell, kind) {
        (Cell::Int(v), _) => Value::BigInt(Some(*v)),
        (Cell::Bool(v), _) => Value::Bool(Some(*v)),
        (Cell::Text(v) | Cell::Json(v), _) => Value::String(Some(v.clone())),
        (Cell::Time(v), _) => Value::TimeDateTime(Some(*v)),
        (Cell::Null, CellKind::Int) => Value::BigInt(None),
        (Cell::Null, CellKind::Bool) => Value::Bool(None),
        (Cell::Null, CellKind::Text | CellKind::Json) => Value::String(None),
        (Cell::Null, CellKind::Time) => Value::TimeDateTime(None),
    }
}

macro_rules! arguments {
    ($values:expr, $arguments:ty, $time:expr) => {{
        let mut arguments = <$arguments>::default();
        arguments.reserve($values.len(), 16 * $values.len());
        for value in $values {
            match value {
                Value::Bool(v) => arguments.add(v),
                Value::Int(v) => arguments.add(v.map(i64::from)),
                Value::BigInt(v) => arguments.add(v),
                Value::BigUnsigned(v) => arguments.add(v.map(i64::try_from).transpose().map_err(bind_error)?),
                Value::String(v) => arguments.add(v),
                Value::TimeDateTime(v) => arguments.add(v.map($time).transpose()?),
                other => return Err(bind_error(format!("a value of a kind that is never bound: {other:?}"))),
            }
            .map_err(bind_error)?;
        }
        Ok(arguments)
    }};
}

fn bind_error(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> DbError {
    DbError::new(ErrorClass::Other, error)
}

/// Adds the column name and the row's UUID to a decoding error.
fn decode_error(column: &str, uuid: Option<String>, error: &DbError) -> DbError {
    let row = uuid.map_or_else(String::new, |uuid| format!(" of the row with uuid '{uuid}'"));
    DbError::corrupt(format!("column {column}{row} cannot be read: {}", error.cause()))
}

/// Decodes the cells of a row as the expected types.
///
/// Uses `try_get_unchecked`, because the driver's type check would reject some columns: booleans stored as
/// integers, times stored as text, and text with a binary collation.
macro_rules! cells {
    ($row:expr, $kinds:expr, $int:expr, $time:expr) => {{
        let mut cells = Vec::with_capacity($kinds.len());
        for (i, kind) in $kinds.iter().enumerate() {
            let text = |i| $row.try_get_unchecked::<Option<String>, _>(i);
            let decode = || -> Result<Option<Cell>, DbError> {
                Ok(match kind {
                    CellKind::Int => $int(i)?.map(Cell::Int),
                    CellKind::Text => text(i)?.map(Cell::Text),
                    CellKind::Json => text(i)?.map(Cell::Json),
                    CellKind::Bool => $row.try_get_unchecked::<Option<bool>, _>(i)?.map(Cell::Bool),
                    CellKind::Time => $time(i)?.map(Cell::Time),
                })
            };
            cells.push(decode().map(Option::unwrap_or_default).map_err(|error| {
                let uuid = $row.try_get_unchecked::<Option<String>, _>("uuid").ok().flatten();
                decode_error($row.column(i).name(), uuid, &error)
            })?);
        }
        Ok(cells)
    }};
}

pub(super) mod sqlite {
    use super::*;

    pub(crate) fn arguments(values: Vec<Value>) -> Result<SqliteArguments, DbError> {
        arguments!(values, SqliteArguments, |at: PrimitiveDateTime| at
            .format(SQLITE_TIME)
            .map_err(bind_error))
    }

    pub(crate) fn cells(row: &SqliteRow, kinds: &[CellKind]) -> Result<Vec<Cell>, DbError> {
        cells!(row, kinds, |i| row.try_get_unchecked::<Option<i64>, _>(i), |i| {
            let text: Option<String> = row.try_get_unchecked(i)?;
            text.map(|text| {
                parse_sqlite_time(&text).map_err(|e| DbError::corrupt(format!("time '{text}': {e}")))
            })
            .transpose()
        })
    }
}

pub(super) mod postgres {
    use super::*;

    pub(crate) fn arguments(values: Vec<Value>) -> Result<PgArguments, DbError> {
        arguments!(values, PgArguments, Ok::<PrimitiveDateTime, DbError>)
    }

    pub(crate) fn cells(row: &PgRow, kinds: &[CellKind]) -> Result<Vec<Cell>, DbError> {
        cells!(
            row,
            kinds,
            |i| match row.column(i).type_info().name() {
                "INT8" => row.try_get_unchecked::<Option<i64>, _>(i),
                "INT2" => row.try_get_unchecked::<Option<i16>, _>(i).map(|v| v.map(i64::from)),
                _ => row.try_get_unchecked::<Option<i32>, _>(i).map(|v| v.map(i64::from)),
            },
            |i| row.try_get_unchecked::<Option<PrimitiveDateTime>, _>(i)
        )
    }
}

pub(super) mod mariadb {
    use super::*;

    pub(crate) fn arguments(values: Vec<Value>) -> Result<MySqlArguments, DbError> {
        arguments!(values, MySqlArguments, Ok::<PrimitiveDateTime, DbError>)
    }

    pub(crate) fn cells(row: &MySqlRow, kinds: &[CellKind]) -> Result<Vec<Cell>, DbError> {
        cells!(row, kinds, |i| row.try_get_unchecked::<Option<i64>, _>(i), |i| row
            .try_get_unchecked::<Option<PrimitiveDateTime>, _>(i))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use time::macros::datetime;

    #[test]
    fn times_of_sqlite_in_every_form_that_is_found_there() {
        let read = |text| parse_sqlite_time(text).unwrap();
        assert_eq!(read("2026-11-29 23:49:18.299588"), datetime!(2026-11-29 23:49:18.299588));
        assert_eq!(read("2026-11-29 23:49:18"), datetime!(2026-11-29 23:49:18));
        assert_eq!(read("2026-11-29T23:49:18"), datetime!(2026-11-29 23:49:18));
        assert_eq!(read("2026-11-29 23:49:18Z"), datetime!(2026-11-29 23:49:18));
        assert_eq!(read("2026-11-30T01:19:18.5+01:30"), datetime!(2026-11-29 23:49:18.5));
        assert!(parse_sqlite_time("2026-11-29").is_err() && parse_sqlite_time("1764464400").is_err());
        let written = datetime!(2026-11-29 23:49:18).format(SQLITE_TIME).unwrap();
        assert_eq!(written, "2026-11-29 23:49:18.000000");
    }
}
