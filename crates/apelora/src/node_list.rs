//! Finds the nodes in a list: one in each line, or a table from a spreadsheet or from another command.

use std::collections::HashSet;

use crate::command_error::CommandError;

/// What may separate columns. If several occur in as many lines, the later one does.
const DELIMITERS: [u8; 4] = *b",|;\t";
/// The headings of a column of nodes, best first. Beside `Node`, a column `UUID` is that of something else.
const HEADINGS: [&str; 12] = [
    "nodeuuid",
    "node",
    "nodename",
    "nodes",
    "uuid",
    "name",
    "hostname",
    "host",
    "server",
    "servername",
    "member",
    "machine",
];
/// How many rows of a title may precede the headings.
const TITLE_ROWS_MAX: usize = 5;

/// The nodes of a list.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct NodeList {
    /// Their names or UUIDs.
    pub(crate) nodes: Vec<String>,
    /// Says which part of the list was used, unless all of it was.
    pub(crate) note: Option<String>,
}

/// A row that has at least one word.
struct Row {
    line: u64,
    cells: Vec<String>,
}

impl Row {
    /// The words before a comment. No name of a node has a space or a delimiter.
    fn words(&self) -> Vec<&str> {
        let mut words = Vec::new();
        for cell in &self.cells {
            let (text, has_comment) = cell.split_once('#').map_or((&**cell, false), |(text, _)| (text, true));
            let parts = text.split(|c: char| c.is_whitespace() || DELIMITERS.map(char::from).contains(&c));
            words.extend(parts.map(bare).filter(|word| !matches!(*word, "" | "-" | "*")));
            if has_comment {
                break;
            }
        }
        words
    }

    /// The text of a cell, without quotes and comment.
    fn cell(&self, column: usize) -> &str {
        self.cells.get(column).and_then(|cell| cell.split('#').next()).map_or("", bare)
    }
}

/// Reads a list. `find` returns the UUID of the node with a name or UUID, if there is such a node.
///
/// A node may be called `server`, and `n1 n2` may be two nodes, or a node and a remark. `find` decides such cases.
///
/// # Errors
/// Fails with the error of `find`, or if a node could be missed.
pub(crate) fn parse(
    text: &str,
    find: impl Fn(&str) -> Result<Option<String>, CommandError>,
) -> Result<NodeList, CommandError> {
    let rows = rows(text)?;
    let first_words = |rows: &[Row]| rows.iter().map(|row| row.words()[0].to_owned()).collect();
    let Some((at, column)) = find_header(&rows, &find)? else {
        check_one_node_per_row(&rows, &find)?;
        let wide = rows.iter().find(|row| row.words().len() > 1);
        let note = wide.map(|row| format!("only the first column is used, as in line {}", row.line));
        return Ok(NodeList { nodes: first_words(&rows), note });
    };
    let (header, below) = (&rows[at], &rows[at + 1..]);
    let name = column.map_or_else(|| header.words()[0], |column| header.cell(column));
    let cell = |row: &Row, column| match row.cell(column) {
        "" => Err(problem(format_args!(
            "line {} has no node in the column {name}; fill it in, or remove the line",
            row.line
        ))),
        node => Ok(node.to_owned()),
    };
    let nodes = match column {
        Some(column) => below.iter().map(|row| cell(row, column)).collect::<Result<_, _>>()?,
        None => first_words(below),
    };
    Ok(NodeList {
        nodes,
        note: Some(format!("the nodes are those below the heading {name} in line {}", header.line)),
    })
}

/// Fails if the second word of a row names another node than the first.
fn check_one_node_per_row(
    rows: &[Row],
    find: impl Fn(&str) -> Result<Option<String>, CommandError>,
) -> Result<(), CommandError> {
    let mut remarks = HashSet::new();
    for row in rows {
        let [first, second, ..] = row.words()[..] else { continue };
        let other = if remarks.contains(second) { None } else { find(second)? };
        let Some(other) = other else {
            remarks.insert(second);
            continue;
        };
        // A UUID before a name is that node's own, even if the node was created anew since.
        if first != other && find(first)?.map_or(uuid::Uuid::try_parse(first).is_err(), |own| own != other) {
            return Err(problem(format_args!(
                "line {} has the node {second} after {first}; put each node in a line of its own, or give the column of \
                 the nodes the heading Node",
                row.line
            )));
        }
    }
    Ok(())
}

/// Finds the row of the headings, and the column of the nodes. Without a column, each row's first word is its node.
fn find_header(
    rows: &[Row],
    find: impl Fn(&str) -> Result<Option<String>, CommandError>,
) -> Result<Option<(usize, Option<usize>)>, CommandError> {
    let (mut header, mut checked) = (None, 0);
    for (at, row) in rows.iter().enumerate().take(TITLE_ROWS_MAX + 1) {
        let has_columns = row.cells.iter().filter(|cell| !bare(cell).is_empty()).count() > 1;
        let column = node_column(row.cells.iter().map(String::as_str)).filter(|_| has_columns);
        if column.is_none() && node_column(row.words().into_iter().take(1)).is_none() {
            continue;
        }
        for above in &rows[checked..=at] {
            if find(above.words()[0])?.is_some() {
                return Ok(header);
            }
        }
        (header, checked) = (Some((at, column)), at + 1);
        // A single word may still be the start of a title, such as "Nodes of rack 12".
        if column.is_some() {
            break;
        }
    }
    Ok(header)
}

fn problem(text: std::fmt::Arguments<'_>) -> CommandError {
    CommandError::usage(format_args!("--nodes-from: {}", crate::printable::printable(&text.to_string())))
}

fn delimiter(text: &str) -> u8 {
    let lines_with = |delimiter: &u8| {
        let data = text.lines().filter_map(|line| line.split('#').next());
        data.filter(|data| data.as_bytes().contains(delimiter)).count()
    };
    DELIMITERS.into_iter().max_by_key(lines_with).unwrap_or(b'\t')
}

fn rows(text: &str) -> Result<Vec<Row>, CommandError> {
    let mut builder = csv::ReaderBuilder::new();
    builder.has_headers(false).flexible(true).delimiter(delimiter(text));
    // The reader's own count of lines skips empty ones.
    let (mut rows, mut line, mut counted) = (Vec::new(), 1, 0);
    for record in builder.from_reader(text.as_bytes()).into_records() {
        let record = record.map_err(|error| problem(format_args!("{error}")))?;
        let start = record.position().and_then(|at| usize::try_from(at.byte()).ok()).unwrap_or(counted);
        let start = text.len() - text[start..].trim_start_matches('\n').len();
        line += text[counted..start].matches('\n').count() as u64;
        counted = start;
        let row = Row { line, cells: record.iter().map(str::to_owned).collect() };
        let is_comment = row.words().is_empty();
        // An open quote takes the following lines for its text.
        if row.cells.iter().any(|cell| cell.contains('\n'))
            && (is_comment || !text.matches('"').count().is_multiple_of(2))
        {
            return Err(problem(format_args!("a quote in line {line} is not closed")));
        }
        let is_rule = row.cells.iter().all(|cell| cell.chars().all(|c| "+-=: ".contains(c)));
        // Excel names the delimiter in a line such as `sep=;`.
        if !(is_comment || is_rule || row.cell(0) == "sep=") {
            rows.push(row);
        }
    }
    Ok(rows)
}

fn node_column<'a>(cells: impl Iterator<Item = &'a str>) -> Option<usize> {
    let plain = |cell: &str| cell.chars().filter(|c| c.is_alphanumeric()).collect::<String>().to_lowercase();
    let cells: Vec<_> = cells.map(plain).collect();
    HEADINGS.iter().find_map(|heading| cells.iter().position(|cell| cell == heading))
}

/// Removes quotes, spaces and invisible characters from both ends.
fn bare(text: &str) -> &str {
    text.trim_matches(|c: char| c.is_whitespace() || "\"'`‘’“”„\u{200b}\u{200e}\u{feff}".contains(c))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads a list at a site with the nodes n1, n2 and host. The UUID of n1 is u1.
    fn read(text: &str) -> Result<NodeList, String> {
        let find = |node: &str| {
            Ok(["n1", "n2", "host"]
                .contains(&node.replace("u1", "n1").as_str())
                .then(|| node.replace("u1", "n1")))
        };
        parse(text, find).map_err(|error| error.to_string())
    }

    #[test]
    fn a_plain_list_needs_no_note() {
        for text in [
            "n1\nn2",
            "# row c, left\n\n  n1 # a, b\n'n2'\u{a0}\n",
            "\"n1\"\n“n2”\n",
            "- n1\n- n2\n",
            "n1,,\n,,\nn2,,\n",
        ] {
            assert_eq!(
                read(text),
                Ok(NodeList { nodes: vec!["n1".into(), "n2".into()], note: None }),
                "{text}"
            );
        }
        assert_eq!(read("").unwrap().nodes, [""; 0]);
    }

    #[test]
    fn the_nodes_of_a_table_are_found_and_the_note_says_where() {
        for (text, note) in [
            ("n1\t1\tnew disk\nn2\t1\tspare\n", "first column"),
            ("n1 disk 3, bay 2\nn2 fan\n", "first column"),
            ("n1,\"two\nlines\"\nn2,server\n", "first column"),
            ("Name\nn1\nn2\n", "heading Name in line 1"),
            ("\"Node Name\"\n\"n1\"\n\"n2\"\n", "heading Node in line 1"),
            ("Node  State\nn1    on, held\nn2    -\n", "heading Node in line 1"),
            (
                "sep=;\nRack 12;;\n\nRemark;Host name;Height\n\"a;\nb\";n1;1,5\nticket #7; n2 ;2\n",
                "Host name in line 4",
            ),
            ("Nodes of rack 12\nRack,Name\n12,n1\n12,n2\n", "heading Name in line 2"),
            ("UUID,Node\ne1,n1\ne2,n2\n", "heading Node in"),
            ("Node,Partner\nn1,n2\nn2,n1\n", "heading Node in"),
            (
                "+------+---+\n| Name | U |\n+------+---+\n| n1   | 1 |\n| n2   | 2 |\n+------+---+\n",
                "Name in line 2",
            ),
        ] {
            let list = read(text).unwrap();
            assert_eq!(list.nodes, ["n1", "n2"], "{text}");
            assert!(list.note.as_ref().unwrap().contains(note), "{text}: {list:?}");
        }
        assert_eq!(read("u1 n1 None power on\n").unwrap().nodes, ["u1"]);
        let former = "8d8d9a25-c1d0-4d4c-93a6-2a4a7e2bf7d8";
        assert_eq!(read(&format!("```\n{former} n1\n```\n")).unwrap().nodes, [former]);
    }

    #[test]
    fn a_node_is_never_taken_for_a_heading_or_a_title() {
        assert_eq!(read("host\nn1\n").unwrap().nodes, ["host", "n1"]);
        assert_eq!(read("n1\nserver\nn2\n").unwrap().nodes, ["n1", "server", "n2"]);
    }

    #[test]
    fn a_list_in_which_a_node_could_be_missed_is_refused() {
        for (text, cause) in [
            ("host spare\nn1 n2", "line 2 has the node n2 after n1"),
            ("n1 n2", "line 1 has the node n2 after n1"),
            ("\n1,n1\n2,n2\n", "line 2 has the node n1 after 1"),
            ("Rack,Name\n1,n1\n\n2,\n", "line 4 has no node in the column Name"),
            ("n1,\"19 inch\nn2,x\n", "a quote in line 1 is not closed"),
        ] {
            let error = read(text).unwrap_err();
            assert!(error.contains(cause), "{text}: {error}");
        }
    }
}
