//! Reads and writes the rows of any table in batches, in the order of its key.
//!
//! That order is the same on all engines, because they all sort texts by code point.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use super::table::Table;
use super::{Problem, TIMEOUT};
use crate::engine::{Conn, DbError, ErrorClass, Pools, Sql, value};
use crate::table::CHUNK_SIZE;
use crate::{Cell, CellKind, Engine};

/// Maximum size of the texts of a batch in bytes. A larger row is a batch by itself.
const BATCH_BYTES: u64 = 1 << 20;
/// Maximum number of values in a batch. SQLite allows 32,766 in a statement.
const BATCH_VALUES: usize = 30_000;
/// The longest text that a message shows, in bytes.
const SHOWN_BYTES: usize = 60;

/// The cells of a row, in the order of [`Table::columns`].
pub(super) type Row = Vec<Cell>;

/// Reads a table from its first row to its last. It holds no connection between two batches.
pub(super) struct Reader<'a> {
    pools: &'a Pools,
    table: &'a Table,
    /// The last key of the previous batch.
    after: Option<Cell>,
    unread: std::vec::IntoIter<Row>,
}

impl<'a> Reader<'a> {
    pub(super) fn new(pools: &'a Pools, table: &'a Table) -> Self {
        Self { pools, table, after: None, unread: Vec::new().into_iter() }
    }

    pub(super) async fn next_row(&mut self) -> Result<Option<Row>, Problem> {
        if self.unread.len() == 0 {
            self.unread = self.next_batch().await?.unwrap_or_default().into_iter();
        }
        Ok(self.unread.next())
    }

    /// Returns at least one row, or `None` at the end of the table.
    pub(super) async fn next_batch(&mut self) -> Result<Option<Vec<Row>>, Problem> {
        let (mut conn, table) = (self.pools.reader(TIMEOUT).await?, self.table);
        loop {
            let keys = next_keys(&mut conn, table, self.after.as_ref()).await?;
            let (Some(first), Some(last)) = (keys.first(), keys.last()) else { return Ok(None) };
            self.after = Some(last.clone());
            match read_range(&mut conn, table, first, last).await {
                // They were deleted just now.
                Ok(rows) if rows.is_empty() => {}
                Ok(rows) => return Ok(Some(rows)),
                Err(error) if error.class == ErrorClass::Other => {
                    return Err(find_unreadable(&mut conn, table, &keys)
                        .await
                        .unwrap_or_else(|| error.into()));
                }
                Err(error) => return Err(error.into()),
            }
        }
    }
}

/// Returns the keys of the batch that follows the key `after`.
pub(super) async fn next_keys(
    conn: &mut Conn,
    table: &Table,
    after: Option<&Cell>,
) -> Result<Vec<Cell>, DbError> {
    let (engine, key) = (conn.engine(), table.key(conn.engine()));
    let texts = table.quoted(engine, |kind| kind == CellKind::Text);
    let size =
        texts.iter().fold("0".to_owned(), |sum, text| format!("{sum} + COALESCE(octet_length({text}), 0)"));
    let condition = after.map(|_| format!("WHERE {key} > {}", parameter(engine, 1))).unwrap_or_default();
    let limit = CHUNK_SIZE.min(BATCH_VALUES / table.columns.len());
    let text = format!("SELECT {key}, {size} FROM {} {condition} ORDER BY {key} LIMIT {limit}", table.name);
    let rows = conn.fetch(with_keys(text, table, after), &[table.kinds[0], CellKind::Int]).await?;
    let (mut keys, mut bytes) = (Vec::new(), 0);
    for mut row in rows {
        if let Some(Cell::Int(size)) = row.pop() {
            bytes += size.unsigned_abs();
        }
        if bytes > BATCH_BYTES && !keys.is_empty() {
            break;
        }
        keys.extend(row);
    }
    Ok(keys)
}

async fn read_range(conn: &mut Conn, table: &Table, first: &Cell, last: &Cell) -> Result<Vec<Row>, DbError> {
    let (engine, key) = (conn.engine(), table.key(conn.engine()));
    let text = format!(
        "SELECT {} FROM {} WHERE {key} BETWEEN {} AND {} ORDER BY {key}",
        table.quoted(engine, |_| true).join(", "),
        table.name,
        parameter(engine, 1),
        parameter(engine, 2)
    );
    let query = with_keys(text, table, [first, last]);
    conn.fetch(query, &table.kinds).await
}

async fn find_unreadable(conn: &mut Conn, table: &Table, keys: &[Cell]) -> Option<Problem> {
    for key in keys {
        if let Err(error) = read_range(conn, table, key, key).await {
            let (row, name) = (table.row_name(key), &table.name);
            return Some(Problem(format!("the row {row} of the table {name} is damaged: {}", error.cause())));
        }
    }
    None
}

pub(super) fn insert(engine: Engine, table: &Table, rows: &[Row]) -> Sql {
    let width = table.columns.len();
    let tuple = |row: usize| {
        let parameters: Vec<_> = (1..=width).map(|column| parameter(engine, row * width + column)).collect();
        format!("({})", parameters.join(", "))
    };
    let text = format!(
        "INSERT INTO {} ({}) VALUES {}",
        table.name,
        table.quoted(engine, |_| true).join(", "),
        (0..rows.len()).map(tuple).collect::<Vec<_>>().join(", ")
    );
    let cells = rows.iter().flat_map(|row| row.iter().zip(&table.kinds));
    Sql { text, values: cells.map(|(cell, kind)| value(cell, *kind)).collect() }
}

pub(super) fn delete_up_to(engine: Engine, table: &Table, last: &Cell) -> Sql {
    let text = format!("DELETE FROM {} WHERE {} <= {}", table.name, table.key(engine), parameter(engine, 1));
    with_keys(text, table, [last])
}

fn with_keys<'a>(text: String, table: &Table, keys: impl IntoIterator<Item = &'a Cell>) -> Sql {
    Sql { text, values: keys.into_iter().map(|key| value(key, table.kinds[0])).collect() }
}

fn parameter(engine: Engine, number: usize) -> String {
    if engine == Engine::Postgres { format!("${number}") } else { "?".to_owned() }
}

pub(super) fn hash(rows: &[Row], digest: &mut DefaultHasher) {
    rows.iter().for_each(|row| row.hash(digest));
}

/// Hashes all rows of a table.
pub(super) async fn digest(pools: &Pools, table: &Table) -> Result<u64, Problem> {
    let (mut reader, mut digest) = (Reader::new(pools, table), DefaultHasher::new());
    while let Some(rows) = reader.next_batch().await? {
        hash(&rows, &mut digest);
    }
    Ok(digest.finish())
}

/// Says how the rows at one position of the source and the target differ.
pub(super) fn difference(table: &Table, original: Option<&Row>, copy: Option<&Row>) -> String {
    match (original, copy) {
        (Some(original), Some(copy)) => {
            let column = original.iter().zip(copy).position(|(a, b)| a != b).unwrap_or(0);
            format!(
                "in the row {}, {} is {} instead of {}",
                table.row_name(&original[0]),
                table.columns[column],
                show(&copy[column]),
                show(&original[column])
            )
        }
        (Some(row), None) => format!("the row {} is missing", table.row_name(&row[0])),
        (None, Some(row)) => format!("the row {} is not from the source", table.row_name(&row[0])),
        (None, None) => "no row differs".to_owned(),
    }
}

/// Formats a value for a message. A text that may be a document is left out, because some hold secrets.
pub(super) fn show(cell: &Cell) -> String {
    match cell {
        Cell::Null => "null".to_owned(),
        Cell::Int(number) => number.to_string(),
        Cell::Bool(value) => value.to_string(),
        Cell::Time(at) => at.to_string(),
        Cell::Text(text) | Cell::Json(text) if text.len() <= SHOWN_BYTES && !text.starts_with('{') => {
            format!("'{text}'")
        }
        Cell::Text(text) | Cell::Json(text) => format!("a text of {} bytes", text.len()),
    }
}
