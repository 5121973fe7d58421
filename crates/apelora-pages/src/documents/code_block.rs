//! Renders commands and their output line by line, so that the style sheet can wrap long lines.

use maud::html;
use pulldown_cmark::{Event, Tag, TagEnd};

/// Gives each line of the code blocks an element of its own.
pub(super) fn split_lines(events: &mut [Event<'_>]) {
    let mut is_code = false;
    for event in events {
        match event {
            Event::Start(Tag::CodeBlock(_)) => is_code = true,
            Event::End(TagEnd::CodeBlock) => is_code = false,
            Event::Text(text) if is_code => {
                let html = lines(text);
                *event = Event::Html(html.into());
            }
            _ => {}
        }
    }
}

fn lines(text: &str) -> String {
    let lines = html! {
        @for line in text.split_inclusive('\n') {
            @if is_aligned(line) { span.aligned { (line) } } @else { span { (line) } }
        }
    };
    lines.into_string()
}

/// Whether a line is part of a drawing, or of a table with three columns or more.
fn is_aligned(line: &str) -> bool {
    line.contains(['─', '│']) || line.split("  ").filter(|cell| !cell.trim().is_empty()).count() >= 3
}
