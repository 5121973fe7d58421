//! Formats tables and text for the terminal.

use comfy_table::{ColumnConstraint, ContentArrangement, Row, presets};

use crate::printable::printable;

/// The number of spaces between two columns.
const GAP: u16 = 2;
/// Minimum width of a column that is shortened to fit the terminal.
const NARROWEST: u16 = 8;

/// What happens to a column if the terminal is too narrow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fit {
    /// Never shorten the column. Use this for values that users copy into another command.
    Whole,
    /// Truncate the column, or wrap it if the table also has a `Wrap` column.
    Cut,
    /// Wrap the column. Use this for text that must be shown in full.
    Wrap,
}

/// A table with one row per item. All cells are escaped, so they may contain untrusted text.
#[derive(Debug, Clone)]
pub(crate) struct Table<'a, T> {
    header: Row,
    fits: Vec<Fit>,
    rows: Vec<(&'a T, Vec<String>)>,
}

impl<'a, T> Table<'a, T> {
    pub(crate) fn new(items: &'a [T]) -> Self {
        let rows = items.iter().map(|item| (item, Vec::new())).collect();
        Self { header: Row::new(), fits: Vec::new(), rows }
    }

    /// Adds a column. `value` returns the cell of an item. An empty cell is shown as a dash.
    pub(crate) fn column<V: ToString>(mut self, heading: &str, fit: Fit, value: impl Fn(&'a T) -> V) -> Self {
        self.header.add_cell(heading.into());
        self.fits.push(fit);
        for (item, cells) in &mut self.rows {
            cells.push(cell(&value(item).to_string()));
        }
        self
    }

    /// Like [`column`](Self::column), for values that may be missing.
    pub(crate) fn optional<V: ToString>(
        self,
        heading: &str,
        fit: Fit,
        value: impl Fn(&'a T) -> Option<V>,
    ) -> Self {
        self.column(heading, fit, |item| value(item).as_ref().map(V::to_string).unwrap_or_default())
    }

    /// Formats the table. `columns` is the width of the terminal, if there is one.
    pub(crate) fn render(mut self, columns: Option<usize>) -> String {
        self.header.max_height(1);
        let mut table = comfy_table::Table::new();
        table.set_header(self.header).add_rows(self.rows.into_iter().map(|(_, cells)| cells));
        format(table, &self.fits, GAP, columns)
    }
}

/// Formats names and values, one pair per line. `columns` is the width of the terminal, if there is one.
pub(crate) fn fields<'a>(of: impl IntoIterator<Item = (&'a str, String)>, columns: Option<usize>) -> String {
    let mut table = comfy_table::Table::new();
    table.add_rows(of.into_iter().map(|(name, value)| [cell(name), cell(&value)]));
    format(table, &[Fit::Whole, Fit::Wrap], GAP, columns)
}

/// Formats `text` after the prefix `first`, wrapped with a hanging indent as wide as the prefix.
pub(crate) fn hanging(first: &str, text: &str, columns: Option<usize>) -> String {
    let mut table = comfy_table::Table::new();
    let text = printable(text);
    if first.is_empty() {
        table.add_row([text]);
        return format(table, &[Fit::Wrap], 0, columns);
    }
    table.add_row([first, &text]);
    format(table, &[Fit::Whole, Fit::Wrap], 0, columns)
}

/// Escapes the text of a cell. An empty cell is shown as a dash.
fn cell(text: &str) -> String {
    if text.is_empty() { "-".to_owned() } else { printable(text).into_owned() }
}

/// Formats a table without borders. `gap` is the number of spaces between two columns.
fn format(mut table: comfy_table::Table, fits: &[Fit], gap: u16, columns: Option<usize>) -> String {
    table.load_style(presets::NOTHING);
    let widths = table.column_max_content_widths();
    let mut narrowest = 0_u16;
    for ((column, fit), width) in table.column_iter_mut().zip(fits).zip(widths) {
        let gap = if column.index == 0 { 0 } else { gap };
        column.set_padding((gap, 0));
        let least = if *fit == Fit::Whole { width } else { width.min(NARROWEST) };
        narrowest = narrowest.saturating_add(least).saturating_add(gap);
        if *fit == Fit::Whole {
            column.set_constraint(ColumnConstraint::ContentWidth);
        }
    }
    if let Some(columns) = columns {
        table.set_content_arrangement(ContentArrangement::Dynamic);
        table.set_width(u16::try_from(columns).unwrap_or(u16::MAX).max(narrowest));
        if !fits.contains(&Fit::Wrap) {
            table.row_iter_mut().for_each(|row| _ = row.max_height(1));
        }
    }
    table.trim_fmt()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table() -> Table<'static, (&'static str, &'static str, Option<&'static str>)> {
        let rows = &[
            ("8d8d9a25", "legacy", None),
            ("3c1a7b90", "日本", Some("Row C power work, change window CHG-2211")),
        ];
        Table::new(rows)
            .column("UUID", Fit::Whole, |row| row.0)
            .column("Type", Fit::Whole, |row| row.1)
            .optional("Reason", Fit::Cut, |row| row.2)
    }

    #[test]
    fn columns_are_aligned_and_empty_cells_are_dashes() {
        assert_eq!(
            table().render(None),
            "UUID      Type    Reason\n8d8d9a25  legacy  -\n3c1a7b90  日本    Row C power work, change window CHG-2211"
        );
    }

    #[test]
    fn a_narrow_terminal_cuts_what_may_be_cut() {
        let text = table().render(Some(30));
        assert_eq!(text.lines().last(), Some("3c1a7b90  日本    Row C power…"), "{text}");
        let least = table().render(Some(1));
        assert_eq!(least.lines().last(), Some("3c1a7b90  日本    Row C…"), "{least}");
        assert_eq!(table().render(Some(200)), table().render(None));
    }

    #[test]
    fn a_cell_is_one_line_that_steers_nothing() {
        let table = Table::new(&["a\n\u{1b}[2Jb"]).column("Reason", Fit::Cut, |reason| reason);
        assert_eq!(table.render(None), "Reason\na\\n\\u{1b}[2Jb");
        assert_eq!(
            fields([("name", "a\tb".to_owned()), ("id", String::new())], None),
            "name  a\\tb\nid    -"
        );
    }

    #[test]
    fn what_must_be_read_whole_goes_on_below_itself() {
        let table = Table::new(&[("loop", "a power-off was sent", "wait")])
            .column("Guard", Fit::Whole, |row| row.0)
            .column("Found", Fit::Wrap, |row| row.1)
            .column("Do", Fit::Whole, |row| row.2);
        assert_eq!(
            table.clone().render(Some(24)),
            "Guard  Found        Do\nloop   a power-off  wait\n       was sent"
        );
        assert_eq!(table.render(None), "Guard  Found                 Do\nloop   a power-off was sent  wait");
        let value = "The member is proven off.".to_owned();
        assert_eq!(
            fields([("because", value), ("id", "1".to_owned())], Some(24)),
            "because  The member is\n         proven off.\nid       1"
        );
    }
}
