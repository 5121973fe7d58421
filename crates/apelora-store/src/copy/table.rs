//! A table as the database's catalogue describes it, so that a copy knows every column of every migration.

use super::Problem;
use crate::engine::{Conn, DbError, Sql};
use crate::{Cell, CellKind, Engine, schema};

/// The columns of a table. The first is its primary key.
pub(super) struct Table {
    pub(super) name: String,
    pub(super) columns: Vec<String>,
    pub(super) kinds: Vec<CellKind>,
}

impl Table {
    /// Reads the definition of one of Apelora's tables.
    pub(super) async fn read(conn: &mut Conn, name: &str) -> Result<Self, Problem> {
        let query = match conn.engine() {
            Engine::Sqlite => format!("SELECT name, type, pk > 0 FROM pragma_table_info('{name}')"),
            Engine::Postgres => format!(
                "SELECT attname::text, format_type(atttypid, NULL), EXISTS (SELECT 1 FROM pg_index \
                 WHERE indrelid = attrelid AND indisprimary AND attnum = ANY(indkey)) \
                 FROM pg_attribute WHERE attrelid = to_regclass('{name}') AND attnum > 0 AND NOT attisdropped"
            ),
            Engine::MariaDb => format!(
                "SELECT column_name, data_type, column_key = 'PRI' FROM information_schema.columns \
                 WHERE table_schema = database() AND table_name = '{name}'"
            ),
        };
        let kinds = [CellKind::Text, CellKind::Text, CellKind::Bool];
        let mut table = Self { name: name.to_owned(), columns: Vec::new(), kinds: Vec::new() };
        let mut keys = 0;
        for mut row in conn.fetch_rows("the catalogue", Sql::plain(query), &kinds).await? {
            let (column, sql_type, is_key) = (row.text()?, row.text()?, row.bool());
            let kind = kind_of(&sql_type).ok_or_else(|| {
                Problem(format!("the column {column} of the table {name} has the unknown type {sql_type}"))
            })?;
            let position = if is_key { 0 } else { table.columns.len() };
            table.columns.insert(position, column);
            table.kinds.insert(position, kind);
            keys += usize::from(is_key);
        }
        if keys != 1 {
            return Err(Problem(format!("the table {name} is missing, or has no primary key of one column")));
        }
        Ok(table)
    }

    /// Fails if the target's table has other columns.
    pub(super) async fn check_columns(&self, target: &mut Conn) -> Result<(), Problem> {
        let (ours, theirs) = (&self.columns, schema::columns(target, &self.name).await?);
        let Some(column) = ours.iter().chain(&theirs).find(|c| !ours.contains(c) || !theirs.contains(c))
        else {
            return Ok(());
        };
        Err(Problem(format!("only one of the databases has the column {column} in the table {}", self.name)))
    }

    /// Fails if SQLite has another value where a number belongs. Its driver would read that as 0.
    pub(super) async fn check_numbers(&self, conn: &mut Conn) -> Result<(), Problem> {
        let numbers = self.quoted(conn.engine(), |kind| matches!(kind, CellKind::Int | CellKind::Bool));
        if conn.engine() != Engine::Sqlite || numbers.is_empty() {
            return Ok(());
        }
        let wrong: Vec<_> =
            numbers.iter().map(|name| format!("typeof({name}) NOT IN ('integer', 'null')")).collect();
        let query = format!(
            "SELECT {} FROM {} WHERE {} LIMIT 1",
            self.key(Engine::Sqlite),
            self.name,
            wrong.join(" OR ")
        );
        match conn.fetch(Sql::plain(query), &self.kinds[..1]).await?.concat().first() {
            None => Ok(()),
            Some(key) => Err(Problem(format!(
                "the row {} of the table {} has a value that is no whole number where one belongs. Correct that row",
                self.row_name(key),
                self.name
            ))),
        }
    }

    /// Returns the quoted name of the primary key.
    pub(super) fn key(&self, engine: Engine) -> String {
        quote(engine, &self.columns[0])
    }

    /// Returns the quoted names of the columns whose kind is `wanted`.
    pub(super) fn quoted(&self, engine: Engine, wanted: impl Fn(CellKind) -> bool) -> Vec<String> {
        let columns = self.columns.iter().zip(&self.kinds).filter(|(_, kind)| wanted(**kind));
        columns.map(|(name, _)| quote(engine, name)).collect()
    }

    /// Names a row by its key, as in `id = 7`.
    pub(super) fn row_name(&self, key: &Cell) -> String {
        format!("{} = {}", self.columns[0], super::rows::show(key))
    }

    /// Returns the highest id that was ever given out, even if its row is gone; 0 if there is none.
    pub(super) async fn last_id(&self, conn: &mut Conn) -> Result<i64, DbError> {
        if self.kinds[0] != CellKind::Int {
            return Ok(0);
        }
        let highest = Sql::plain(format!("SELECT MAX({}) FROM {}", self.key(conn.engine()), self.name));
        Ok(number(conn, highest).await?.max(self.counter(conn).await?).unwrap_or(0))
    }

    /// Makes the ids of new rows greater than `last_id`, if the table counts its ids.
    pub(super) async fn raise_last_id(&self, conn: &mut Conn, last_id: i64) -> Result<(), DbError> {
        if self.counter(conn).await?.is_none_or(|counter| counter >= last_id) {
            return Ok(());
        }
        let Self { name, columns, .. } = self;
        let statement = match conn.engine() {
            Engine::Sqlite => format!(
                "DELETE FROM sqlite_sequence WHERE name = '{name}'; \
                 INSERT INTO sqlite_sequence (name, seq) VALUES ('{name}', {last_id})"
            ),
            Engine::Postgres => {
                format!("SELECT setval(pg_get_serial_sequence('{name}', '{}'), {last_id})", columns[0])
            }
            Engine::MariaDb => format!("ALTER TABLE {name} AUTO_INCREMENT = {}", last_id.saturating_add(1)),
        };
        conn.run(statement).await
    }

    /// Reads the last value of the table's counter of ids; `None` if it has no counter.
    async fn counter(&self, conn: &mut Conn) -> Result<Option<i64>, DbError> {
        let Self { name, columns, .. } = self;
        let query = match conn.engine() {
            Engine::Sqlite => format!(
                "SELECT COALESCE((SELECT seq FROM sqlite_sequence WHERE name = '{name}'), 0) FROM sqlite_master \
                 WHERE name = '{name}' AND sql LIKE '%AUTOINCREMENT%'"
            ),
            Engine::Postgres => {
                let find = Sql::plain(format!("SELECT pg_get_serial_sequence('{name}', '{}')", columns[0]));
                let Some(sequence) = conn.fetch_texts(find).await?.pop() else { return Ok(None) };
                format!("SELECT CASE WHEN is_called THEN last_value ELSE last_value - 1 END FROM {sequence}")
            }
            Engine::MariaDb => format!(
                "SELECT CAST(auto_increment AS SIGNED) - 1 FROM information_schema.tables \
                 WHERE table_schema = database() AND table_name = '{name}'"
            ),
        };
        number(conn, Sql::plain(query)).await
    }
}

/// Counts the rows of one of Apelora's tables.
pub(super) async fn count(conn: &mut Conn, name: &str) -> Result<u64, DbError> {
    let rows = number(conn, Sql::plain(format!("SELECT COUNT(*) FROM {name}"))).await?;
    Ok(rows.map_or(0, i64::unsigned_abs))
}

/// Runs a query for one number. Returns `None` for null, and if there is no row.
pub(super) async fn number(conn: &mut Conn, query: Sql) -> Result<Option<i64>, DbError> {
    Ok(conn.fetch_rows("a number", query, &[CellKind::Int]).await?.next().and_then(|mut row| row.opt_int()))
}

/// Returns the kind of a type that [`Engine::type_name`] produces, under the name that the catalogue has for it.
fn kind_of(sql_type: &str) -> Option<CellKind> {
    match sql_type.split(['(', ' ']).next()?.to_ascii_lowercase().as_str() {
        "int" | "integer" | "bigint" => Some(CellKind::Int),
        "boolean" | "tinyint" => Some(CellKind::Bool),
        "varchar" | "character" | "text" | "longtext" => Some(CellKind::Text),
        "datetime" | "timestamp" => Some(CellKind::Time),
        _ => None,
    }
}

fn quote(engine: Engine, name: &str) -> String {
    let mark = engine.quote();
    format!("{mark}{}{mark}", name.replace(mark, &mark.repeat(2)))
}
