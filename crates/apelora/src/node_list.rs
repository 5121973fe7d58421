//! Finds the nodes in a list: one in each line, or a table from a spreadsheet or from another command.
//!
//! A list is read whole or not at all. Every cell is a node, a heading, a comment, something that the note names as
//! unused, or the cause of an error. A node that exists is left out only in a comment, or below an unused heading.

mod rows;
#[cfg(test)]
mod tests;

use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap};

use self::rows::{Row, bare, words};
use crate::command_error::CommandError;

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
/// Of how many rows the note quotes the unused words.
const QUOTED_ROWS_MAX: usize = 5;

/// The nodes of a list.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct NodeList {
    /// Their names or UUIDs.
    pub(crate) nodes: Vec<String>,
    /// Says which part of the list was used, unless all of it was.
    pub(crate) note: Option<String>,
}

/// Returns the UUID of the node with a name or UUID, if there is such a node.
type Find<'a> = &'a dyn Fn(&str) -> Result<Option<String>, CommandError>;

/// Reads a list.
///
/// A node may be called `server`, and `n1 n2` may be two nodes, or a node and a remark. `find` decides such cases.
///
/// # Errors
/// Fails with the error of `find`, or if a node could be missed.
pub(crate) fn parse(
    text: &str,
    find: impl Fn(&str) -> Result<Option<String>, CommandError>,
) -> Result<NodeList, CommandError> {
    let known = RefCell::new(HashMap::<String, Option<String>>::new());
    let find = &|word: &str| {
        if let Some(uuid) = known.borrow().get(word) {
            return Ok(uuid.clone());
        }
        find(word).inspect(|uuid| drop(known.borrow_mut().insert(word.to_owned(), uuid.clone())))
    };
    let (comments, rows): (Vec<_>, Vec<_>) =
        rows::read(text)?.into_iter().partition(|row| row.words().is_empty());
    let header = find_header(&rows, find)?;
    if header.is_none_or(|(_, column)| column.is_none()) {
        check_comments_without_columns(&comments, find)?;
    }
    let Some((at, column)) = header else {
        let (nodes, unused) = first_words(&rows, find)?;
        let note = (!unused.is_empty()).then(|| note("only the first column is used", &unused));
        return Ok(NodeList { nodes, note });
    };
    let (header, below) = (&rows[at], &rows[at + 1..]);
    check_no_nodes(&rows[..=at], find)?;
    let (name, (nodes, unused)) = match column {
        Some(column) => {
            check_comments(header, column, &comments, find)?;
            (header.cell(column), read_column(header, column, below, find)?)
        }
        None if header.is_aligned() => {
            let headings: Vec<_> = header.cell(0).split("  ").collect();
            check_one_column(header, headings[0], headings.iter().copied())?;
            (header.words()[0], (first_column(below, find)?, Vec::new()))
        }
        None => (header.words()[0], first_words(below, find)?),
    };
    let titles = rows[..at].iter().map(|title| format!("line {}", title.line));
    let beside_heading = if column.is_none() { rest_of(header) } else { None };
    let unused: Vec<_> = titles.chain(beside_heading).chain(unused).collect();
    let used = format!("the nodes are those below the heading {name} in line {}", header.line);
    Ok(NodeList { nodes, note: Some(note(&used, &unused)) })
}

fn note(used: &str, unused: &[String]) -> String {
    if unused.is_empty() { used.to_owned() } else { format!("{used}. Not used: {}", unused.join(", ")) }
}

/// Names the words after the first, if there are any.
fn rest_of(row: &Row) -> Option<String> {
    let words = row.words();
    (words.len() > 1).then(|| format!("{} in line {}", words[1..].join(" "), row.line))
}

/// Takes the first word of each row for its node. Also returns what is not used.
fn first_words(rows: &[Row], find: Find<'_>) -> Result<(Vec<String>, Vec<String>), CommandError> {
    let (mut nodes, mut unused) = (Vec::new(), Vec::new());
    for row in rows {
        let [node, ref rest @ ..] = row.words()[..] else { continue };
        check_no_other_node(row, node, rest.iter().copied(), find)?;
        nodes.push(node.to_owned());
        unused.extend(rest_of(row));
    }
    if unused.len() > QUOTED_ROWS_MAX {
        let more = unused.split_off(QUOTED_ROWS_MAX).len();
        unused.push(format!("and the rest of {more} more"));
    }
    Ok((nodes, unused))
}

/// Takes the first word of each row of a table whose columns are aligned with spaces. Later columns have free text.
fn first_column(rows: &[Row], find: Find<'_>) -> Result<Vec<String>, CommandError> {
    let node = |row: &Row| {
        let words = row.words();
        check_no_other_node(row, words[0], words.iter().copied().take(2), find).map(|()| words[0].to_owned())
    };
    rows.iter().map(node).collect()
}

fn check_one_column<'a>(
    header: &Row,
    name: &str,
    headings: impl Iterator<Item = &'a str>,
) -> Result<(), CommandError> {
    if headings.filter(|heading| plain(heading) == plain(name)).count() > 1 {
        return Err(problem(format_args!(
            "line {} has two columns {name}; put all nodes into one",
            header.line
        )));
    }
    Ok(())
}

/// Takes the nodes from a column. Also returns the names of the other columns that have any text.
fn read_column(
    header: &Row,
    column: usize,
    rows: &[Row],
    find: Find<'_>,
) -> Result<(Vec<String>, Vec<String>), CommandError> {
    let name = header.cell(column);
    check_one_column(header, name, header.cells.iter().map(String::as_str))?;
    let (mut nodes, mut unused) = (Vec::new(), BTreeMap::new());
    for row in rows {
        let line = row.line;
        let node = match words(row.cell(column)).collect::<Vec<_>>()[..] {
            [node] => node,
            [] => {
                return Err(problem(format_args!(
                    "line {line} has no node in the column {name}; fill it in, or remove the line"
                )));
            }
            _ => {
                return Err(problem(format_args!(
                    "line {line} has several words in the column {name}; put each node in a line of its own"
                )));
            }
        };
        for (other, cell) in
            row.cells.iter().enumerate().filter(|(other, cell)| *other != column && !bare(cell).is_empty())
        {
            let heading = header.cells.get(other).map_or("", |heading| bare(heading));
            if heading.is_empty() {
                check_no_other_node(row, node, words(cell), find)?;
            }
            for word in cell.lines().skip(1).flat_map(words) {
                if find(word)?.is_some() {
                    return Err(problem(format_args!(
                        "a quote in line {line} takes the following lines for its text, with the node {word}; remove \
                         the quote, or the line breaks"
                    )));
                }
            }
            let label =
                || if heading.is_empty() { format!("column {}", other + 1) } else { heading.to_owned() };
            unused.entry(other).or_insert_with(label);
        }
        nodes.push(node.to_owned());
    }
    Ok((nodes, unused.into_values().collect()))
}

/// Fails if one of `words` names another node than `node`.
fn check_no_other_node<'a>(
    row: &Row,
    node: &str,
    words: impl Iterator<Item = &'a str>,
    find: Find<'_>,
) -> Result<(), CommandError> {
    for word in words {
        let Some(other) = find(word)? else { continue };
        // A UUID before a name is that node's own, even if the node was created anew since.
        if node != other && find(node)?.map_or(uuid::Uuid::try_parse(node).is_err(), |own| own != other) {
            return Err(problem(format_args!(
                "line {} has the node {word} after {node}; put each node in a line of its own, a remark after a #, or \
                 give the columns headings such as Node and Remark",
                row.line
            )));
        }
    }
    Ok(())
}

/// Fails if the title or the headings name a node.
fn check_no_nodes(rows: &[Row], find: Find<'_>) -> Result<(), CommandError> {
    for row in rows {
        for word in row.words().into_iter().filter(|word| !HEADINGS.contains(&plain(word).as_str())) {
            if find(word)?.is_some() {
                return Err(problem(format_args!(
                    "line {} has the node {word}, and is a heading or a title; move the node into a line of its own \
                     below, or remove it",
                    row.line
                )));
            }
        }
    }
    Ok(())
}

/// Fails if a comment could also be a row of the table, whose first cell is something like `#4101`.
fn check_comments(header: &Row, column: usize, comments: &[Row], find: Find<'_>) -> Result<(), CommandError> {
    for row in comments.iter().filter(|row| row.line > header.line) {
        let is_prose = row.cells.iter().any(|cell| bare(cell).starts_with("# "));
        // A # before the table's border takes a row out on purpose.
        if bare(&row.cells[0]) == "#" && bare(&header.cells[0]).is_empty() {
            continue;
        }
        for word in words(row.cell(column)) {
            if !is_prose || find(word)?.is_some() {
                return Err(problem(format_args!(
                    "line {} begins with #, and has {word} in the column {}; remove the #, or the line",
                    row.line,
                    header.cell(column)
                )));
            }
        }
    }
    Ok(())
}

/// The same for a list without a column of nodes, in which a node may stand in any cell.
fn check_comments_without_columns(comments: &[Row], find: Find<'_>) -> Result<(), CommandError> {
    for row in comments {
        let mut cells =
            row.cells.iter().map(|cell| bare(cell).trim_start_matches('#')).filter(|cell| !cell.is_empty());
        // These are prose, or a node that is taken out on purpose.
        let Some(first) = cells.next().filter(|first| !first.starts_with(' ')) else { continue };
        for word in cells.flat_map(words) {
            if find(word)?.is_some() && find(first)?.is_none() {
                return Err(problem(format_args!(
                    "line {} begins with #, and has the node {word}; put the node into a line of its own, or a space \
                     after the #",
                    row.line
                )));
            }
        }
    }
    Ok(())
}

/// Finds the row of the headings, and the column of the nodes. Without a column, each row's first word is its node.
fn find_header(rows: &[Row], find: Find<'_>) -> Result<Option<(usize, Option<usize>)>, CommandError> {
    let (mut header, mut checked) = (None, 0);
    for (at, row) in rows.iter().enumerate().take(TITLE_ROWS_MAX + 1) {
        let has_columns = row.cells.iter().filter(|cell| !bare(cell).is_empty()).count() > 1;
        let column =
            node_column(row.cells.iter().map(String::as_str)).filter(|column| has_columns || *column > 0);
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

fn node_column<'a>(cells: impl Iterator<Item = &'a str>) -> Option<usize> {
    let cells: Vec<_> = cells.map(plain).collect();
    HEADINGS.iter().find_map(|heading| cells.iter().position(|cell| cell == heading))
}

/// Reduces a heading to its letters and digits, in lower case.
fn plain(cell: &str) -> String {
    cell.chars().filter(|c| c.is_alphanumeric()).collect::<String>().to_lowercase()
}
