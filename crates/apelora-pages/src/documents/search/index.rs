//! Splits the documents into sections of plain text.

use std::sync::LazyLock;

use pulldown_cmark::{Event, Tag, TagEnd};

use super::query::{fold, search_key};
use crate::documents::{DOCUMENTS, SUMMARY, headings, parse, url_path};

/// The sections of all documents but those of the tests, in the order of the table of contents. The first search builds them.
pub(super) static SECTIONS: LazyLock<Vec<DocumentSection>> = LazyLock::new(|| {
    let documents = DOCUMENTS.iter().filter(|(file, _)| *file != SUMMARY && !file.starts_with("tests/"));
    documents.flat_map(|&(file, markdown)| sections(url_path(file), markdown)).collect()
});

/// A heading, and the text up to the next one.
pub(super) struct DocumentSection {
    /// The document's path below `/ui/docs/`.
    pub(super) path: &'static str,
    pub(super) anchor: String,
    /// The document's first heading.
    pub(super) title: Passage,
    pub(super) heading: Passage,
    pub(super) passages: Vec<Passage>,
}

/// The text of a heading, a paragraph, a list item, a code block or a table row.
pub(super) struct Passage {
    pub(super) text: String,
    pub(super) folded: String,
    /// The number of a table row in its document, counted from 1.
    pub(super) row: Option<usize>,
    /// The [`search_key`] of each name in a row's first cell. The row is taken to define them.
    pub(super) keys: Vec<String>,
}

impl Passage {
    fn new(text: &str) -> Self {
        let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
        Self { folded: fold(&text), text, row: None, keys: Vec::new() }
    }

    fn of_row(number: usize, cells: &[String]) -> Self {
        let filled: Vec<&str> =
            cells.iter().map(|cell| cell.trim()).filter(|cell| !cell.is_empty()).collect();
        // A command's arguments are no part of its name.
        let names = filled.first().and_then(|cell| cell.split(['<', '[']).next()).unwrap_or_default();
        let keys = names.split(',').map(search_key).collect();
        Self { row: Some(number), keys, ..Self::new(&filled.join(" · ")) }
    }
}

/// Splits one document. Raw HTML is left out, as on its page.
pub(super) fn sections(path: &'static str, markdown: &str) -> Vec<DocumentSection> {
    let events = parse(markdown);
    let headings = headings(&events);
    let mut rows = 0;
    let mut sections = Vec::new();
    for (position, heading) in headings.iter().enumerate() {
        let end = headings.get(position + 1).map_or(events.len(), |next| next.index);
        sections.push(DocumentSection {
            path,
            anchor: heading.anchor.clone(),
            title: Passage::new(&headings[0].text),
            heading: Passage::new(&heading.text),
            passages: passages(&events[heading.index..end], &mut rows),
        });
    }
    sections
}

/// Splits one section. `rows` counts the table rows of its document.
fn passages(events: &[Event<'_>], rows: &mut usize) -> Vec<Passage> {
    let mut passages = Vec::new();
    let mut text = String::new();
    let mut cells: Vec<String> = Vec::new();
    for event in events {
        match event {
            Event::Text(part) | Event::Code(part) => text.push_str(part),
            Event::SoftBreak | Event::HardBreak => text.push(' '),
            Event::End(TagEnd::Heading(_)) => text.clear(),
            Event::End(TagEnd::TableCell) => cells.push(std::mem::take(&mut text)),
            Event::End(TagEnd::TableHead) => {
                passages.push(Passage::new(&cells.join(" · ")));
                cells.clear();
            }
            Event::End(TagEnd::TableRow) => {
                *rows += 1;
                passages.push(Passage::of_row(*rows, &cells));
                cells.clear();
            }
            Event::Start(Tag::List(_) | Tag::CodeBlock(_) | Tag::Table(_))
            | Event::End(TagEnd::Paragraph | TagEnd::Item | TagEnd::CodeBlock) => {
                passages.push(Passage::new(&text));
                text.clear();
            }
            _ => {}
        }
    }
    passages.retain(|passage| !passage.folded.trim().is_empty());
    passages
}
