//! Renders tables so that a phone can stack their cells, and a search result can link to a row.

use maud::html;
use pulldown_cmark::{Event, Tag, TagEnd};

use super::row_anchor;

/// Numbers the rows of all table bodies, and labels each cell but the first with the title of its column.
pub(super) fn label_cells(events: &mut [Event<'_>]) {
    let (mut titles, mut is_head, mut row, mut column) = (Vec::<String>::new(), false, 0, 0);
    for event in events {
        match event {
            Event::Start(Tag::TableHead) => (titles, is_head) = (Vec::new(), true),
            Event::End(TagEnd::TableHead) => is_head = false,
            Event::Start(Tag::TableCell) if is_head => titles.push(String::new()),
            Event::Text(text) | Event::Code(text) if is_head => {
                titles.last_mut().into_iter().for_each(|title| *title += text);
            }
            Event::Start(Tag::TableRow) => {
                (row, column) = (row + 1, 0);
                *event = Event::Html(format!("<tr id=\"{}\">", row_anchor(row)).into());
            }
            Event::Start(Tag::TableCell) => {
                if let Some(title) = titles.get(column).filter(|title| column > 0 && !title.is_empty()) {
                    *event = Event::Html(format!("<td data-label=\"{}\">", html! { (title) }.0).into());
                }
                column += 1;
            }
            _ => {}
        }
    }
}
