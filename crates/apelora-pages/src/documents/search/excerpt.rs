//! Shortens a passage to the part that matches, and marks the words that were found.

use std::ops::Range;

use maud::{Markup, html};

use super::query::{SearchQuery, fold};
use crate::text::truncate;

/// Maximum length of an excerpt, in characters.
const EXCERPT_MAX: usize = 280;
/// How many words a shortened passage keeps before the match.
const WORDS_BEFORE: usize = 8;

/// Returns a short text whole, and a long one from just before the phrase or the first word found.
pub(super) fn excerpt(text: &str, query: &SearchQuery) -> String {
    if text.chars().count() <= EXCERPT_MAX {
        return text.to_owned();
    }
    let first_word = || found_words(text, query).first().map_or(0, |word| word.start);
    let start = fold(text).find(query.phrase.as_str()).unwrap_or_else(first_word);
    match text.get(..start).and_then(|before| before.rmatch_indices(' ').nth(WORDS_BEFORE)) {
        Some((space, _)) => format!("…{}", truncate(&text[space..], EXCERPT_MAX)),
        None => truncate(text, EXCERPT_MAX).into_owned(),
    }
}

/// Renders a text with the words of the search marked.
pub(super) fn marked(text: &str, query: &SearchQuery) -> Markup {
    let mut parts = Vec::new();
    let mut done = 0;
    for word in found_words(text, query) {
        // Terms can overlap, as `valve` and `valve_closed` do.
        let start = word.start.max(done);
        if start < word.end {
            parts.push((&text[done..start], &text[start..word.end]));
            done = word.end;
        }
    }
    let rest = &text[done..];
    html! {
        @for (before, word) in parts { (before) mark { (word) } }
        (rest)
    }
}

/// Returns the bytes of each match up to the end of its word, in the order of the text.
fn found_words(text: &str, query: &SearchQuery) -> Vec<Range<usize>> {
    let folded = fold(text);
    let mut words = Vec::new();
    for term in &query.terms {
        for (start, _) in folded.match_indices(term.as_str()) {
            let after = text[start + term.trim().len()..].trim_start_matches(char::is_alphanumeric);
            words.push(start..text.len() - after.len());
        }
    }
    words.sort_by_key(|word| word.start);
    words
}
