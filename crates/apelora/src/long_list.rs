//! Prints a list of any length page by page, in constant memory.

use apelora_client::ClientError;
use serde::Serialize;

use crate::command_error::CommandError;
use crate::output::{Format, print_raw};
use crate::printable::printable_json;
use crate::system::single_thread_runtime;
use crate::table::LongTable;

/// Prints a list as one table or one JSON array.
///
/// `fetch` returns the page at a cursor (`None` for the first page), and the cursor of the next page, if any.
/// `table` formats a page.
///
/// # Errors
/// Fails if a page cannot be read. The JSON array is then left open, so that no program takes it for the whole list.
pub(crate) fn print<T: Serialize, C>(
    format: Format,
    mut fetch: impl AsyncFnMut(Option<C>) -> Result<(Vec<T>, Option<C>), ClientError>,
    table: impl Fn(&[T], &mut LongTable) -> String,
) -> Result<(), CommandError> {
    // All pages share a runtime, because a connection cannot outlive the runtime that created it.
    let runtime = single_thread_runtime()?;
    let (mut rows, mut cursor) = runtime.block_on(fetch(None))?;
    let mut layout = LongTable::default();
    let mut printed = 0;
    loop {
        // The cursor names the last row. Use it before printing that row, which a reader of the output may delete.
        let following = cursor.map(|cursor| runtime.block_on(fetch(Some(cursor))));
        let following = following.filter(|page| !matches!(page, Ok((rows, _)) if rows.is_empty()));
        layout.has_several_pages |= following.is_some();
        print_raw(&match format {
            Format::Text => table(&rows, &mut layout) + "\n",
            Format::Json => json_part(&rows, printed == 0, following.is_none())?,
        })?;
        printed += rows.len();
        let Some(page) = following else { return Ok(()) };
        (rows, cursor) = page.map_err(|error| incomplete(printed, error))?;
    }
}

/// Returns the error for a page that could not be read after `printed` rows.
pub(crate) fn incomplete(printed: usize, error: ClientError) -> CommandError {
    let error = CommandError::from(error);
    match printed {
        0 => error,
        _ => {
            CommandError::Failed(format!("the list is incomplete, it broke off after row {printed}: {error}"))
        }
    }
}

/// Formats `rows` as a part of an indented JSON array.
fn json_part<T: Serialize>(rows: &[T], is_first: bool, is_last: bool) -> Result<String, CommandError> {
    let array = serde_json::to_string_pretty(rows).map_err(|error| CommandError::from_error(&error))?;
    let Some(items) = array.strip_circumfix("[\n", "\n]") else {
        return Ok(array + "\n");
    };
    let (opening, closing) = (if is_first { "[\n" } else { "" }, if is_last { "\n]" } else { "," });
    Ok(format!("{opening}{}{closing}\n", printable_json(items)))
}
