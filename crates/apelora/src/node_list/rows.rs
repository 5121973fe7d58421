//! Splits a list into rows and cells.

use super::{node_column, problem};
use crate::command_error::CommandError;

/// What may separate columns. If several occur in as many lines, the later one does.
const DELIMITERS: [u8; 4] = *b",|;\t";

/// A row that has any text.
pub(super) struct Row {
    pub(super) line: u64,
    pub(super) cells: Vec<String>,
    /// Whether a `#` in the first cell is part of its value, and begins no comment.
    has_value_with_hash: bool,
}

impl Row {
    /// The words before a comment. There are none if the row is a comment.
    pub(super) fn words(&self) -> Vec<&str> {
        let mut found = Vec::new();
        for (column, cell) in self.cells.iter().enumerate() {
            let text = self.before_comment(column);
            found.extend(words(text));
            if text.len() < cell.len() {
                break;
            }
        }
        let is_number =
            |word: &str| word.strip_suffix(['.', ')']).is_some_and(|number| number.parse::<u32>().is_ok());
        if found.len() > 1 && is_number(found[0]) {
            found.remove(0);
        }
        found
    }

    /// Whether gaps of several spaces separate its words, as in the tables that commands print.
    pub(super) fn is_aligned(&self) -> bool {
        self.cell(0).contains("  ")
    }

    /// The text of a cell, without quotes and comment.
    pub(super) fn cell(&self, column: usize) -> &str {
        bare(self.before_comment(column))
    }

    fn before_comment(&self, column: usize) -> &str {
        let cell = self.cells.get(column).map_or("", String::as_str);
        let is_first = || self.cells[..column.min(self.cells.len())].iter().all(|cell| bare(cell).is_empty());
        if self.has_value_with_hash && is_first() { cell } else { cell.split('#').next().unwrap_or(cell) }
    }
}

/// Splits a text wherever the name of a node must end.
pub(super) fn words(text: &str) -> impl Iterator<Item = &str> {
    let parts = text.split(|c: char| c.is_whitespace() || DELIMITERS.map(char::from).contains(&c));
    parts.map(bare).filter(|word| !matches!(*word, "" | "-" | "*" | "•"))
}

/// Removes quotes, spaces and invisible characters from both ends.
pub(super) fn bare(text: &str) -> &str {
    text.trim_matches(|c: char| c.is_whitespace() || "\"'`‘’“”„\u{200b}\u{200e}\u{feff}".contains(c))
}

fn delimiter(text: &str) -> u8 {
    let lines_with = |delimiter: &u8| {
        let data = text.lines().filter_map(|line| line.split("# ").next());
        data.filter(|data| data.as_bytes().contains(delimiter)).count()
    };
    DELIMITERS.into_iter().max_by_key(lines_with).unwrap_or(b'\t')
}

/// Whether a cell is one of a spreadsheet's errors, such as `#N/A`, `#REF!` or `#NAME?`.
fn is_spreadsheet_error(cell: &str) -> bool {
    let is_capitals = !cell.contains(|c: char| c.is_lowercase() || c.is_whitespace());
    cell.starts_with('#') && is_capitals && (cell.ends_with(['!', '?']) || matches!(cell, "#N/A" | "#NV"))
}

/// Reads all rows but those that only draw a table.
pub(super) fn read(text: &str) -> Result<Vec<Row>, CommandError> {
    let mut builder = csv::ReaderBuilder::new();
    builder.has_headers(false).flexible(true).delimiter(delimiter(text));
    // The reader's own count of lines skips empty ones.
    let (mut rows, mut line, mut counted) = (Vec::new(), 1, 0);
    let mut has_heading = false;
    for record in builder.from_reader(text.as_bytes()).into_records() {
        let record = record.map_err(|error| problem(format_args!("{error}")))?;
        let start = record.position().and_then(|at| usize::try_from(at.byte()).ok()).unwrap_or(counted);
        let start = text.len() - text[start..].trim_start_matches('\n').len();
        line += text[counted..start].matches('\n').count() as u64;
        counted = start;
        let mut filled = record.iter().map(bare).filter(|cell| !cell.is_empty());
        let (first, has_more) = (filled.next().unwrap_or_default(), filled.next().is_some());
        // A lone `#` heads a column of numbers. A spreadsheet also quotes a comment that has a comma.
        let is_heading = first == "#" && !has_heading && node_column(record.iter()).is_some();
        has_heading |= has_more && node_column(record.iter()).is_some();
        let is_quoted = text[start..].starts_with("\"#");
        let has_value_with_hash = is_spreadsheet_error(first) || (has_more && (is_quoted || is_heading));
        let row = Row { line, cells: record.iter().map(str::to_owned).collect(), has_value_with_hash };
        // An open quote takes the following lines for its text.
        if row.cells.iter().any(|cell| cell.contains('\n'))
            && (row.words().is_empty() || !text.matches('"').count().is_multiple_of(2))
        {
            return Err(problem(format_args!("a quote in line {line} is not closed")));
        }
        let is_rule = row.cells.iter().all(|cell| bare(cell).chars().all(|c| "+-=: ".contains(c)));
        // Excel names the delimiter in a line such as `sep=;`.
        if !(is_rule || row.words() == ["sep="]) {
            rows.push(row);
        }
    }
    Ok(rows)
}
