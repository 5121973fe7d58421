//! Helpers for formatting text from API responses.

pub(crate) use apelora_status::foreign_text::shell_quote;
pub(crate) use apelora_text::pluralize as count;
use std::borrow::Cow;

use apelora_api::MaintainedNode;
use maud::{Markup, html};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

/// The characters to percent-encode in a path segment: all but the unreserved ones.
const SEGMENT: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

/// Maximum length of user-supplied text in a list, in characters.
pub(crate) const LIST_TEXT_MAX: usize = 300;

/// Truncates `text` to `max` characters, and marks the cut with an ellipsis.
pub(crate) fn truncate(text: &str, max: usize) -> Cow<'_, str> {
    match text.char_indices().nth(max) {
        Some((end, _)) => format!("{}…", text[..end].trim_end()).into(),
        None => text.into(),
    }
}

/// Renders Apelora's own text as HTML. Parts in backticks are formatted as code.
pub(crate) fn prose(text: &str) -> Markup {
    // An error message can quote what a user wrote.
    let text = without_direction_controls(text);
    let text = text.as_str();
    // An unpaired final backtick does not start a code span.
    let is_odd = !text.matches('`').count().is_multiple_of(2);
    let (pairs, rest) = match text.rsplit_once('`') {
        Some((pairs, rest)) if is_odd => (pairs, Some(rest)),
        _ => (text, None),
    };
    html! {
        @for (i, part) in pairs.split('`').enumerate() {
            @if i % 2 == 1 { code { (part) } } @else { (part) }
        }
        @if let Some(rest) = rest { "`" (rest) }
    }
}

/// Renders text that a user wrote. It cannot reorder its surroundings or look like a command of Apelora.
pub(crate) fn user_text(text: &str) -> Markup {
    whole_user_text(&truncate(text, LIST_TEXT_MAX))
}

/// Like [`user_text`], but does not shorten the text.
pub(crate) fn whole_user_text(text: &str) -> Markup {
    // `bdi` alone is not enough: U+2069 in the text would end the isolation.
    html! { bdi { (without_direction_controls(text)) } }
}

/// Removes the characters that change the direction of what follows them.
pub(crate) fn without_direction_controls(text: &str) -> String {
    text.replace(|c| matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}'), "")
}

/// Returns the display name of a user.
pub(crate) fn user_name(user: &str) -> &str {
    if user == apelora_api::NOAUTH_USER { "anonymous" } else { user }
}

/// Turns a clause into a sentence by capitalizing it and adding a period.
pub(crate) fn sentence(clause: &str) -> String {
    let clause = clause.trim();
    let end = if clause.ends_with(['.', '!', '?', '`']) { "" } else { "." };
    capitalize(clause) + end
}

/// Converts the first letter to upper case.
pub(crate) fn capitalize(text: &str) -> String {
    let mut letters = text.chars();
    letters.next().map(char::to_uppercase).into_iter().flatten().chain(letters).collect()
}

/// Joins names: `s1`, `s1 and s2`, `s1, s2 and s3`. If there are more than five, only three are listed.
pub(crate) fn join(names: &[&str]) -> String {
    match names {
        [a, b, c, others @ ..] if names.len() > 5 => format!("{a}, {b}, {c} and {} others", others.len()),
        [first @ .., last] if !first.is_empty() => format!("{} and {last}", first.join(", ")),
        _ => names.concat(),
    }
}

/// Renders names in a type of their own, so that they do not read as words. A long list is cut short.
pub(crate) fn names(names: &[impl AsRef<str>]) -> Markup {
    const SHOWN_MAX: usize = 12;
    html! {
        @for name in names.iter().take(SHOWN_MAX) { code.name { (user_text(name.as_ref())) } " " }
        @if names.len() > SHOWN_MAX { "and " (names.len() - SHOWN_MAX) " more" }
    }
}

/// Whether one of `fields` contains `search`, ignoring case. An empty search always matches.
pub(crate) fn matches_search(search: &str, mut fields: impl Iterator<Item = impl AsRef<str>>) -> bool {
    let search = search.to_lowercase();
    search.is_empty() || fields.any(|field| field.as_ref().to_lowercase().contains(&search))
}

/// The address of a server's page.
pub(crate) fn server_url(name: &str) -> String {
    format!("/ui/servers/{}", url_encode(name))
}

/// The address of a node's page.
pub(crate) fn node_url(uuid: &str) -> String {
    format!("/ui/nodes/{}", url_encode(uuid))
}

/// Returns a node's name, or its UUID if it has none.
pub(crate) fn node_name(node: &MaintainedNode) -> &str {
    node.name.as_deref().unwrap_or(&node.uuid)
}

/// Links to a node's page.
pub(crate) fn node_link(node: &MaintainedNode) -> Markup {
    html! { a href=(node_url(&node.uuid)) { (node_name(node)) } }
}

/// Builds a query string from `pairs`, skipping pairs whose value is empty.
pub(crate) fn query_string(pairs: &[(&str, &str)]) -> String {
    let pairs = pairs.iter().filter(|(_, value)| !value.is_empty());
    form_urlencoded::Serializer::new(String::new()).extend_pairs(pairs).finish()
}

/// Encodes text for a path or a query.
pub(crate) fn url_encode(text: &str) -> String {
    utf8_percent_encode(text, SEGMENT).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backticks_mark_code() {
        for (text, html) in [
            ("plain", "plain"),
            ("start `apelora worker`, now", "start <code>apelora worker</code>, now"),
            ("`a` `<b>`", "<code>a</code> <code>&lt;b&gt;</code>"),
            ("it`s", "it`s"),
            ("`a` it`s", "<code>a</code> it`s"),
            ("", ""),
        ] {
            assert_eq!(prose(text).into_string(), html, "{text}");
        }
    }

    #[test]
    fn user_text_has_no_code_and_no_direction_controls() {
        assert_eq!(user_text("`rm` \u{2069}\u{202e}<3").into_string(), "<bdi>`rm` &lt;3</bdi>");
    }

    #[test]
    fn long_texts_are_shortened() {
        assert_eq!(truncate("été", 3), "été");
        assert_eq!(truncate("été à", 4), "été…");
        assert_eq!(truncate("", 0), "");
    }

    #[test]
    fn clauses_become_sentences() {
        assert_eq!(sentence("silent for 5 s"), "Silent for 5 s.");
        assert_eq!(sentence("Done."), "Done.");
        assert_eq!(sentence("\u{df}x"), "SSx.");
        assert_eq!(sentence(""), ".");
    }

    #[test]
    fn names_are_joined() {
        assert_eq!(join(&["a"]), "a");
        assert_eq!(join(&["a", "b"]), "a and b");
        assert_eq!(join(&["a", "b", "c", "d", "e"]), "a, b, c, d and e");
        assert_eq!(join(&["a", "b", "c", "d", "e", "f"]), "a, b, c and 3 others");
        assert_eq!(server_url("a/b <x>"), "/ui/servers/a%2Fb%20%3Cx%3E");
    }
}
