//! Reads the cells of a row into typed fields.

use std::str::FromStr;

use apelora_maintenance::Scope;
use time::PrimitiveDateTime;
use uuid::Uuid;

use crate::engine::{Conn, DbError, IntoSql};
use crate::{Cell, CellKind};

impl Conn {
    /// Runs a query and returns a reader for each row. `table` is the name to use in error messages.
    pub(crate) async fn fetch_rows(
        &mut self,
        table: &'static str,
        select: impl IntoSql,
        kinds: &[CellKind],
    ) -> Result<std::vec::IntoIter<RowReader>, DbError> {
        let rows = self.fetch(select, kinds).await?;
        let readers = rows.into_iter().map(|row| RowReader { table, cells: row.into_iter() });
        Ok(readers.collect::<Vec<_>>().into_iter())
    }

    /// Runs a query with one integer column. Fails if a value is null.
    pub(crate) async fn fetch_ints(
        &mut self,
        table: &'static str,
        select: impl IntoSql,
    ) -> Result<Vec<i64>, DbError> {
        self.fetch_rows(table, select, &[CellKind::Int]).await?.map(|mut row| row.int()).collect()
    }

    /// Runs a query with one text column. Skips null values.
    pub(crate) async fn fetch_texts(&mut self, select: impl IntoSql) -> Result<Vec<String>, DbError> {
        let rows = self.fetch(select, &[CellKind::Text]).await?;
        Ok(rows.into_iter().flatten().filter_map(Cell::into_text).collect())
    }
}

/// Returns the cells of one row from left to right. Call its methods in the order of the selected columns.
pub(crate) struct RowReader {
    table: &'static str,
    cells: std::vec::IntoIter<Cell>,
}

impl RowReader {
    fn next(&mut self) -> Cell {
        self.cells.next().unwrap_or_default()
    }

    pub(crate) fn opt_text(&mut self) -> Option<String> {
        self.next().into_text()
    }

    pub(crate) fn text(&mut self) -> Result<String, DbError> {
        self.opt_text().ok_or_else(|| self.corrupt("a text is null"))
    }

    pub(crate) fn opt_int(&mut self) -> Option<i64> {
        self.next().as_int()
    }

    pub(crate) fn int(&mut self) -> Result<i64, DbError> {
        self.opt_int().ok_or_else(|| self.corrupt("a number is null"))
    }

    /// Reads a non-negative number, or `None` for null.
    pub(crate) fn opt_count(&mut self) -> Option<u64> {
        self.opt_int().and_then(|n| u64::try_from(n).ok())
    }

    /// Reads a non-negative number.
    pub(crate) fn count(&mut self) -> Result<u64, DbError> {
        let n = self.int()?;
        u64::try_from(n).map_err(|_| self.corrupt(&format!("{n} counts nothing")))
    }

    pub(crate) fn opt_bool(&mut self) -> Option<bool> {
        self.next().as_bool()
    }

    pub(crate) fn bool(&mut self) -> bool {
        self.next() == Cell::Bool(true)
    }

    pub(crate) fn opt_time(&mut self) -> Option<PrimitiveDateTime> {
        self.next().as_time()
    }

    pub(crate) fn time(&mut self) -> Result<PrimitiveDateTime, DbError> {
        self.opt_time().ok_or_else(|| self.corrupt("a time is null"))
    }

    pub(crate) fn uuid(&mut self) -> Result<Uuid, DbError> {
        self.opt_uuid()?.ok_or_else(|| self.corrupt("an id is null"))
    }

    pub(crate) fn opt_uuid(&mut self) -> Result<Option<Uuid>, DbError> {
        let Some(text) = self.opt_text() else { return Ok(None) };
        let uuid = Uuid::parse_str(&text).map_err(|e| self.corrupt(&format!("'{text}' is no uuid: {e}")))?;
        // Queries compare UUIDs in hyphenated form, so they would miss a UUID stored in another form.
        if !uuid.to_string().eq_ignore_ascii_case(&text) {
            return Err(self.corrupt(&format!("'{text}' is not a uuid with dashes")));
        }
        Ok(Some(uuid))
    }

    /// Reads the name of an enum's variant.
    pub(crate) fn name<T: FromStr>(&mut self) -> Result<T, DbError> {
        self.opt_name()?.ok_or_else(|| self.corrupt("a text is null"))
    }

    pub(crate) fn opt_name<T: FromStr>(&mut self) -> Result<Option<T>, DbError> {
        let text = self.opt_text();
        text.map(|text| text.parse().map_err(|_| self.corrupt(&format!("'{text}' is not known")))).transpose()
    }

    /// Reads a scope. An unknown scope counts as `system`, so that its entry stays protected.
    pub(crate) fn scope(&mut self) -> Result<Scope, DbError> {
        let name = self.text()?;
        Ok(name.parse().unwrap_or_else(|_| {
            tracing::warn!(table = self.table, scope = name, "an unknown scope counts as `system`");
            Scope::System
        }))
    }

    fn corrupt(&self, problem: &str) -> DbError {
        DbError::corrupt(format!("{}: {problem}", self.table))
    }
}
