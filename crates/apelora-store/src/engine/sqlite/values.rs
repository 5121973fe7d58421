//! Converts statement parameters and result columns to and from SQLite's types.

use rusqlite::types::ValueRef;
use rusqlite::{Row, Statement};
use sea_query::Value;
use time::format_description::StaticFormatDescription;
use time::macros::format_description;
use time::{Date, Month, OffsetDateTime, PrimitiveDateTime, UtcOffset};

use crate::engine::DbError;
use crate::engine::values::{bind_error, decode_error, never_bound};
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
    if let Some(at) = parse_written_time(text) {
        return Ok(at);
    }
    let plain = text.strip_suffix('Z').unwrap_or(text);
    PrimitiveDateTime::parse(plain, SQLITE_TIME_READ).or_else(|error| {
        let zoned = OffsetDateTime::parse(text, SQLITE_ZONED_TIME_READ).map_err(|_| error)?;
        let utc = zoned.to_offset(UtcOffset::UTC);
        Ok(PrimitiveDateTime::new(utc.date(), utc.time()))
    })
}

/// Parses exactly [`SQLITE_TIME`], several times faster than the general parser. A page of nodes has hundreds.
fn parse_written_time(text: &str) -> Option<PrimitiveDateTime> {
    let bytes: &[u8; 26] = text.as_bytes().try_into().ok()?;
    if [bytes[4], bytes[7], bytes[10], bytes[13], bytes[16], bytes[19]] != *b"-- ::." {
        return None;
    }
    let number = |digits: &[u8]| {
        digits.iter().try_fold(0, |number, digit| Some(number * 10 + char::from(*digit).to_digit(10)?))
    };
    let two_digits = |at: usize| u8::try_from(number(&bytes[at..at + 2])?).ok();
    let (year, month) = (i32::try_from(number(&bytes[..4])?).ok()?, Month::try_from(two_digits(5)?).ok()?);
    let date = Date::from_calendar_date(year, month, two_digits(8)?).ok()?;
    date.with_hms_micro(two_digits(11)?, two_digits(14)?, two_digits(17)?, number(&bytes[20..])?).ok()
}

/// Binds the parameters of a statement.
pub(super) fn bind(statement: &mut Statement<'_>, values: &[Value]) -> Result<(), DbError> {
    for (index, value) in (1_usize..).zip(values) {
        match value {
            Value::Bool(v) => statement.raw_bind_parameter(index, v),
            Value::Int(v) => statement.raw_bind_parameter(index, v),
            Value::BigInt(v) => statement.raw_bind_parameter(index, v),
            Value::BigUnsigned(v) => {
                statement.raw_bind_parameter(index, v.map(i64::try_from).transpose().map_err(bind_error)?)
            }
            Value::String(v) => statement.raw_bind_parameter(index, v),
            Value::TimeDateTime(v) => {
                let text = v.map(|at| at.format(SQLITE_TIME)).transpose().map_err(bind_error)?;
                statement.raw_bind_parameter(index, text)
            }
            other => return Err(never_bound(other)),
        }?;
    }
    Ok(())
}

/// Decodes the cells of a row as the expected types.
pub(super) fn cells(row: &Row<'_>, kinds: &[CellKind]) -> Result<Vec<Cell>, DbError> {
    let mut cells = Vec::new();
    cells.resize_with(kinds.len(), Cell::default);
    for (index, (cell, kind)) in cells.iter_mut().zip(kinds).enumerate() {
        // Values are read and written in place. Moving each one took 8 % of the time of a list in detail.
        let decoded = match &row.get_ref(index) {
            Ok(ValueRef::Null) => continue,
            Ok(value) => decode(value, *kind, cell),
            Err(error) => Err(DbError::corrupt(error.to_string())),
        };
        if let Err(error) = decoded {
            let column = row.as_ref().column_name(index).unwrap_or_default();
            return Err(decode_error(column, row.get("uuid").ok(), &error));
        }
    }
    Ok(cells)
}

/// Converts a value to its column's type. In SQLite, any column can hold any type.
fn decode(value: &ValueRef<'_>, kind: CellKind, cell: &mut Cell) -> Result<(), DbError> {
    let number;
    let text = match (kind, value) {
        (CellKind::Int | CellKind::Bool, _) | (_, ValueRef::Null) => "",
        (_, ValueRef::Text(bytes) | ValueRef::Blob(bytes)) => {
            str::from_utf8(bytes).map_err(|error| DbError::corrupt(error.to_string()))?
        }
        (_, ValueRef::Integer(integer)) => {
            number = integer.to_string();
            &number
        }
        (_, ValueRef::Real(real)) => {
            number = format!("{real:?}");
            &number
        }
    };
    match kind {
        CellKind::Int => *cell = Cell::Int(integer(value)),
        CellKind::Bool => *cell = Cell::Bool(integer(value) != 0),
        CellKind::Text => *cell = Cell::Text(text.to_owned()),
        CellKind::Json => *cell = Cell::Json(text.to_owned()),
        CellKind::Time => {
            let at = parse_sqlite_time(text).map_err(|e| DbError::corrupt(format!("time '{text}': {e}")))?;
            *cell = Cell::Time(at);
        }
    }
    Ok(())
}

/// Of a text, only the leading number counts, as in SQLite itself.
fn integer(value: &ValueRef<'_>) -> i64 {
    match *value {
        ValueRef::Null => 0,
        ValueRef::Integer(number) => number,
        ValueRef::Real(number) => number as i64,
        ValueRef::Text(bytes) | ValueRef::Blob(bytes) => {
            let text = String::from_utf8_lossy(bytes.trim_ascii_start());
            let rest = text.strip_prefix(['+', '-']).unwrap_or(&text);
            let rest = rest.trim_start_matches(|c: char| c.is_ascii_digit());
            text[..text.len() - rest.len()].parse().unwrap_or(0)
        }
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

    #[test]
    fn a_time_of_the_written_length_is_still_checked() {
        for text in ["2026-02-30 23:49:18.299588", "2026-11-29 24:49:18.299588", "2026-11-29 23:49:18.29958x"]
        {
            assert!(parse_sqlite_time(text).is_err(), "{text}");
        }
        assert_eq!(parse_sqlite_time("2026-11-29 23:49:18.29958Z"), Ok(datetime!(2026-11-29 23:49:18.29958)));
    }

    #[test]
    fn a_value_of_another_type_is_converted_as_sqlite_converts_it() {
        let conn = rusqlite::Connection::open_in_memory().unwrap();
        for value in ["7", "-7.9", "2.0", "'12'", "' -3x'", "'+4.5'", "'true'", "''", "x'3132'"] {
            let sql = format!("SELECT {value}, {value}, CAST({value} AS INTEGER), CAST({value} AS TEXT)");
            let kinds = [CellKind::Int, CellKind::Text].repeat(2);
            let row = conn.query_row(&sql, [], |row| Ok(cells(row, &kinds).unwrap())).unwrap();
            assert_eq!(row[..2], row[2..], "{value}");
        }
    }
}
