//! Table tests. `tests/model` checks the protocol as a whole.

mod admission;
mod confirmation;
mod consent;
mod formats;
mod recovery;
mod site;

/// Parses lines of a name, a tab and a value.
pub(crate) fn status(rows: &str) -> crate::Status {
    let pairs = rows.lines().filter_map(|row| row.split_once('\t'));
    crate::Status(pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect())
}
