//! Writes CSV rows for spreadsheets. Source: RFC 4180.

/// The media type of such rows after a header.
pub(super) const CONTENT_TYPE: &str = "text/csv; charset=utf-8; header=present";

/// Characters that can make a spreadsheet read a cell as a formula.
///
/// Their full-width forms are included. Some spreadsheets skip a tab or a line break before such a character.
const FORMULA_PREFIXES: [char; 11] =
    ['=', '+', '-', '@', '\t', '\r', '\n', '\u{ff1d}', '\u{ff0b}', '\u{ff0d}', '\u{ff20}'];

/// Appends a row.
pub(super) fn write_row<'a>(out: &mut String, cells: impl IntoIterator<Item = &'a str>) {
    for (i, cell) in cells.into_iter().enumerate() {
        if i > 0 {
            out.push(',');
        }
        write_cell(out, cell);
    }
    out.push_str("\r\n");
}

/// Appends a cell. An apostrophe goes before everything that a spreadsheet could read as a formula.
///
/// A spreadsheet that splits at semicolons or tabs sees no quotes around the cell. To it, a new cell begins after
/// each of those, and after each line break.
fn write_cell(out: &mut String, text: &str) {
    let is_quoted = text.starts_with(FORMULA_PREFIXES) || text.contains(['"', ',', '\r', '\n']);
    out.extend(is_quoted.then_some('"'));
    out.extend(text.starts_with(FORMULA_PREFIXES).then_some('\''));
    let mut pieces = text.split_inclusive([';', '\t', '\r', '\n']);
    out.push_str(&pieces.next().unwrap_or_default().replace('"', "\"\""));
    for piece in pieces {
        // Spaces and quotes at the start of a cell may be dropped.
        let start = piece.trim_start_matches(|c: char| c.is_whitespace() || c == '"');
        out.extend(start.starts_with(FORMULA_PREFIXES).then_some('\''));
        out.push_str(&piece.replace('"', "\"\""));
    }
    out.extend(is_quoted.then_some('"'));
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cell(text: &str) -> String {
        let mut out = String::new();
        write_cell(&mut out, text);
        out
    }

    #[test]
    fn cells_are_quoted_where_they_must_be() {
        assert_eq!(cell("disk 3"), "disk 3");
        assert_eq!(cell(""), "");
        assert_eq!(cell("a,b"), "\"a,b\"");
        assert_eq!(cell("say \"x\"\r\ny"), "\"say \"\"x\"\"\r\ny\"");
        let mut row = String::new();
        write_row(&mut row, ["1", "", "a,b"]);
        assert_eq!(row, "1,,\"a,b\"\r\n");
    }

    #[test]
    fn nothing_is_calculated() {
        for text in [
            "=1+1",
            "+1",
            "-1",
            "@SUM(A1)",
            "\t=1",
            "\r=1",
            "\n=1",
            "\u{ff1d}1",
            "=HYPERLINK(\"http://x\",\"y\")",
        ] {
            let output = cell(text);
            assert!(output.starts_with("\"'") && output.ends_with('"'), "{output}");
        }
        assert_eq!(cell("=\"x\""), "\"'=\"\"x\"\"\"");
        assert_eq!(cell("a=b"), "a=b");
    }

    #[test]
    fn nothing_is_calculated_if_the_file_is_split_elsewhere() {
        assert_eq!(cell("disk 3;=1+1;slot 4"), "disk 3;'=1+1;slot 4");
        assert_eq!(cell("a; @b\t+1"), "a;' @b\t'+1");
        assert_eq!(cell("a;\"=1\"\r\n-2"), "\"a;'\"\"=1\"\"\r\n'-2\"");
    }
}
