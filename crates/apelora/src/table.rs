//! Formats tables and text for the terminal.

use apelora_client::api::Severity;
use comfy_table::{ColumnConstraint, ContentArrangement, Row, presets};

use crate::colour;
use crate::printable::printable;

/// The number of spaces between two columns.
const GAP: u16 = 2;
/// Minimum width of a column that is shortened to fit the terminal.
const MIN_COLUMN_WIDTH: u16 = 8;

/// What happens to a column if the terminal is too narrow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fit {
    /// Never shorten the column. Use this for values that users copy into another command.
    Full,
    /// Shorten the column with an ellipsis. It is wrapped instead if the table also has a `Wrap` column.
    Truncate,
    /// Wrap the column. Use this for text that must be shown in full.
    Wrap,
}

/// A table with one row per item. All cells are escaped, so they may contain untrusted text.
#[derive(Debug, Clone)]
pub(crate) struct Table<'a, T> {
    headings: Vec<String>,
    fits: Vec<Fit>,
    rows: Vec<(&'a T, Vec<String>)>,
}

/// What the pages of one table share, if they are formatted one after the other.
#[derive(Debug, Default)]
pub(crate) struct LongTable {
    /// If true, a column that is empty on this page may have values on another, and must not be left out.
    pub(crate) has_several_pages: bool,
    /// The width of each column's widest cell so far. Empty before the first page.
    widths: Vec<u16>,
}

impl<'a, T> Table<'a, T> {
    pub(crate) fn new(items: &'a [T]) -> Self {
        let rows = items.iter().map(|item| (item, Vec::new())).collect();
        Self { headings: Vec::new(), fits: Vec::new(), rows }
    }

    /// Adds a column. `value` returns the cell of an item. An empty cell is shown as a dash.
    pub(crate) fn column<V: ToString>(mut self, heading: &str, fit: Fit, value: impl Fn(&'a T) -> V) -> Self {
        self.headings.push(heading.to_owned());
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

    /// Like [`optional`](Self::optional), but omits the column if no item has a value.
    pub(crate) fn if_any<V: ToString>(
        self,
        heading: &str,
        fit: Fit,
        value: impl Fn(&'a T) -> Option<V>,
    ) -> Self {
        if self.rows.iter().any(|(item, _)| value(item).is_some()) {
            self.optional(heading, fit, value)
        } else {
            self
        }
    }

    /// Colours the cells of the column that was added last.
    pub(crate) fn coloured(mut self, severity: impl Fn(&'a T) -> Severity) -> Self {
        for (item, cells) in &mut self.rows {
            if let Some(cell) = cells.last_mut() {
                *cell = colour::mark(cell, severity(item));
            }
        }
        self
    }

    /// Formats the table with every cell in full. Returns `None` if it is wider than the terminal.
    pub(crate) fn render_if_it_fits(self, max_width: Option<usize>) -> Option<String> {
        let text = self.render(None);
        max_width.is_none_or(|max| text.lines().all(|line| line.chars().count() <= max)).then_some(text)
    }

    /// Formats the table. `max_width` is the width of the terminal, if there is one.
    pub(crate) fn render(self, max_width: Option<usize>) -> String {
        self.render_page(&mut LongTable::default(), max_width)
    }

    /// Formats the next page of a table. Only the first has the headings. Columns widen, and never narrow again.
    pub(crate) fn render_page(mut self, pages: &mut LongTable, max_width: Option<usize>) -> String {
        let is_first = pages.widths.is_empty();
        // On later pages, the header only keeps the columns wide, and is cut off afterwards.
        for (heading, width) in self.headings.iter_mut().zip(&pages.widths) {
            *heading = "-".repeat(usize::from(*width));
        }
        let mut header = Row::from(self.headings);
        header.max_height(1);
        let mut table = comfy_table::Table::new();
        table.set_header(header).add_rows(self.rows.into_iter().map(|(_, cells)| cells));
        pages.widths = table.column_max_content_widths();
        let mut text = colour::resolve(&layout(table, &self.fits, GAP, max_width));
        if !is_first {
            text.drain(..text.find('\n').map_or(text.len(), |end| end + 1));
        }
        text
    }
}

/// Formats names and values, one pair per line. `max_width` is the width of the terminal, if there is one.
pub(crate) fn render_fields<'a>(
    pairs: impl IntoIterator<Item = (&'a str, String)>,
    max_width: Option<usize>,
) -> String {
    let mut table = comfy_table::Table::new();
    table.add_rows(pairs.into_iter().map(|(name, value)| [cell(name), cell(&value)]));
    layout(table, &[Fit::Full, Fit::Wrap], GAP, max_width)
}

/// Formats `text` after `prefix`, wrapped with a hanging indent as wide as the prefix.
pub(crate) fn hanging_indent(prefix: &str, text: &str, max_width: Option<usize>) -> String {
    let mut table = comfy_table::Table::new();
    let text = printable(text);
    if prefix.is_empty() {
        table.add_row([text]);
        return layout(table, &[Fit::Wrap], 0, max_width);
    }
    table.add_row([prefix, &text]);
    layout(table, &[Fit::Full, Fit::Wrap], 0, max_width)
}

/// Escapes the text of a cell. An empty cell is shown as a dash.
fn cell(text: &str) -> String {
    if text.is_empty() { "-".to_owned() } else { printable(text).into_owned() }
}

/// Formats a table without borders. `gap` is the number of spaces between two columns.
fn layout(mut table: comfy_table::Table, fits: &[Fit], gap: u16, max_width: Option<usize>) -> String {
    table.load_style(presets::NOTHING);
    let widths = table.column_max_content_widths();
    let mut min_table_width = 0_u16;
    for ((column, fit), width) in table.column_iter_mut().zip(fits).zip(widths) {
        let gap = if column.index == 0 { 0 } else { gap };
        column.set_padding((gap, 0));
        let min_width = if *fit == Fit::Full { width } else { width.min(MIN_COLUMN_WIDTH) };
        min_table_width = min_table_width.saturating_add(min_width).saturating_add(gap);
        if *fit == Fit::Full {
            column.set_constraint(ColumnConstraint::ContentWidth);
        }
    }
    if let Some(max_width) = max_width {
        table.set_content_arrangement(ContentArrangement::Dynamic);
        table.set_width(u16::try_from(max_width).unwrap_or(u16::MAX).max(min_table_width));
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
            .column("UUID", Fit::Full, |row| row.0)
            .column("Type", Fit::Full, |row| row.1)
            .optional("Reason", Fit::Truncate, |row| row.2)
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
        let narrowest = table().render(Some(1));
        assert_eq!(narrowest.lines().last(), Some("3c1a7b90  日本    Row C…"), "{narrowest}");
        assert_eq!(table().render(Some(200)), table().render(None));
    }

    #[test]
    fn a_cell_is_one_line_that_steers_nothing() {
        let table = Table::new(&["a\n\u{1b}[2Jb"]).column("Reason", Fit::Truncate, |reason| reason);
        assert_eq!(table.render(None), "Reason\na\\n\\u{1b}[2Jb");
        assert_eq!(
            render_fields([("name", "a\tb".to_owned()), ("id", String::new())], None),
            "name  a\\tb\nid    -"
        );
    }

    #[test]
    fn what_must_be_read_whole_goes_on_below_itself() {
        let table = Table::new(&[("loop", "a power-off was sent", "wait")])
            .column("Guard", Fit::Full, |row| row.0)
            .column("Found", Fit::Wrap, |row| row.1)
            .column("Do", Fit::Full, |row| row.2);
        assert_eq!(
            table.clone().render(Some(24)),
            "Guard  Found        Do\nloop   a power-off  wait\n       was sent"
        );
        assert_eq!(table.render(None), "Guard  Found                 Do\nloop   a power-off was sent  wait");
        let value = "The member is fenced.".to_owned();
        assert_eq!(
            render_fields([("because", value), ("id", "1".to_owned())], Some(24)),
            "because  The member is\n         fenced.\nid       1"
        );
    }

    #[test]
    fn later_pages_keep_the_columns_and_have_no_headings() {
        for max_width in [None, Some(20)] {
            let mut pages = LongTable::default();
            let texts = ["rack1-n1", "n2", "rack10-n300", "n4"].map(|name| {
                Table::new(&[name])
                    .column("Name", Fit::Full, |name| name)
                    .column("State", Fit::Truncate, |_| "on")
                    .render_page(&mut pages, max_width)
            });
            assert_eq!(
                texts,
                ["Name      State\nrack1-n1  on", "n2        on", "rack10-n300  on", "n4           on"]
            );
        }
    }
}
