//! Converts statement parameters and result columns to and from the types of the database servers' drivers.

use sea_query::Value;
use sqlx::mysql::{MySqlArguments, MySqlRow};
use sqlx::postgres::{PgArguments, PgRow};
use sqlx::{Arguments, Column, Row, TypeInfo};
use time::PrimitiveDateTime;

use super::{DbError, ErrorClass};
use crate::{Cell, CellKind};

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
    ($values:expr, $arguments:ty) => {{
        let mut arguments = <$arguments>::default();
        arguments.reserve($values.len(), 16 * $values.len());
        for value in $values {
            match value {
                Value::Bool(v) => arguments.add(v),
                Value::Int(v) => arguments.add(v.map(i64::from)),
                Value::BigInt(v) => arguments.add(v),
                Value::BigUnsigned(v) => arguments.add(v.map(i64::try_from).transpose().map_err(bind_error)?),
                Value::String(v) => arguments.add(v),
                Value::TimeDateTime(v) => arguments.add(v),
                other => return Err(never_bound(&other)),
            }
            .map_err(bind_error)?;
        }
        Ok(arguments)
    }};
}

pub(super) fn never_bound(value: &Value) -> DbError {
    bind_error(format!("a value of a kind that is never bound: {value:?}"))
}

pub(super) fn bind_error(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> DbError {
    DbError::new(ErrorClass::Other, error)
}

/// Adds the column name and the row's UUID to a decoding error.
pub(super) fn decode_error(column: &str, uuid: Option<String>, error: &DbError) -> DbError {
    let row = uuid.map_or_else(String::new, |uuid| format!(" of the row with uuid '{uuid}'"));
    DbError::corrupt(format!("column {column}{row} cannot be read: {}", error.cause()))
}

/// Decodes the cells of a row as the expected types.
///
/// Uses `try_get_unchecked`, because the driver's type check would reject some columns: booleans stored as
/// integers, and text with a binary collation.
macro_rules! cells {
    ($row:expr, $kinds:expr, $int:expr) => {{
        let mut cells = Vec::with_capacity($kinds.len());
        for (i, kind) in $kinds.iter().enumerate() {
            let text = |i| $row.try_get_unchecked::<Option<String>, _>(i);
            let decode = || -> Result<Option<Cell>, DbError> {
                Ok(match kind {
                    CellKind::Int => $int(i)?.map(Cell::Int),
                    CellKind::Text => text(i)?.map(Cell::Text),
                    CellKind::Json => text(i)?.map(Cell::Json),
                    CellKind::Bool => $row.try_get_unchecked::<Option<bool>, _>(i)?.map(Cell::Bool),
                    CellKind::Time => {
                        $row.try_get_unchecked::<Option<PrimitiveDateTime>, _>(i)?.map(Cell::Time)
                    }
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

pub(super) mod postgres {
    use super::*;

    pub(crate) fn arguments(values: Vec<Value>) -> Result<PgArguments, DbError> {
        arguments!(values, PgArguments)
    }

    pub(crate) fn cells(row: &PgRow, kinds: &[CellKind]) -> Result<Vec<Cell>, DbError> {
        cells!(row, kinds, |i| match row.column(i).type_info().name() {
            "INT8" => row.try_get_unchecked::<Option<i64>, _>(i),
            "INT2" => row.try_get_unchecked::<Option<i16>, _>(i).map(|v| v.map(i64::from)),
            _ => row.try_get_unchecked::<Option<i32>, _>(i).map(|v| v.map(i64::from)),
        })
    }
}

pub(super) mod mariadb {
    use super::*;

    pub(crate) fn arguments(values: Vec<Value>) -> Result<MySqlArguments, DbError> {
        arguments!(values, MySqlArguments)
    }

    pub(crate) fn cells(row: &MySqlRow, kinds: &[CellKind]) -> Result<Vec<Cell>, DbError> {
        cells!(row, kinds, |i| row.try_get_unchecked::<Option<i64>, _>(i))
    }
}
