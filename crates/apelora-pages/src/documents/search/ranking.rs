//! Chooses the sections that match a search, and puts the most useful first.

use std::cmp::Reverse;

use super::index::{DocumentSection, Passage};
use super::query::SearchQuery;
use crate::documents::row_anchor;

/// Points for a table row that defines what was typed.
const DEFINITION: usize = 60;
/// Points for the words in their typed order. Their typed punctuation earns as much again.
const PHRASE: usize = 10;
/// Points for all words in the section's heading. Here and in the next two, some words earn their share.
const IN_HEADING: usize = 50;
/// Points for all words in one passage.
const IN_PASSAGE: usize = 30;
/// Points for all words in the document's title.
const IN_TITLE: usize = 10;
/// Each passage with all words earns a point, up to this many.
const REPEATS_MAX: usize = 8;
/// Points for a section of a runbook.
const RUNBOOK: usize = 12;
/// The starts of the paths that are not about operating Apelora. They get half of their points.
const BACKGROUND: [&str; 8] = [
    "ARCHITECTURE",
    "CHANGELOG",
    "benchmarks",
    "contributing",
    "decisions/",
    "safety",
    "tests/",
    "verification",
];

/// A section that matches.
pub(super) struct SearchHit<'a> {
    pub(super) section: &'a DocumentSection,
    /// The first of the passages that match best. `None` if the section has only its heading.
    pub(super) passage: Option<&'a Passage>,
    pub(super) terms_found: usize,
    /// The table row to open instead of the heading, because a table can fill many screens.
    row: Option<usize>,
    points: usize,
}

impl SearchHit<'_> {
    /// Returns the address of the match below `/ui/docs/`.
    pub(super) fn path(&self) -> String {
        format!("{}#{}", self.section.path, self.row.map_or_else(|| self.section.anchor.clone(), row_anchor))
    }
}

/// Returns the sections that have the most of the search's words, best first. Equal ones keep their order.
pub(super) fn rank<'a>(sections: &'a [DocumentSection], query: &SearchQuery) -> Vec<SearchHit<'a>> {
    let mut hits: Vec<_> = sections.iter().filter_map(|section| hit(section, query)).collect();
    let most = hits.iter().map(|hit| hit.terms_found).max().unwrap_or_default();
    hits.retain(|hit| hit.terms_found == most);
    hits.sort_by_key(|hit| Reverse(hit.points));
    hits
}

fn hit<'a>(section: &'a DocumentSection, query: &SearchQuery) -> Option<SearchHit<'a>> {
    let has =
        |term: &str| section.passages.iter().chain([&section.heading]).any(|it| it.folded.contains(term));
    // The title can supply a missing word, but alone it would list every section of its document.
    if !query.terms.iter().any(|term| has(term.as_str())) {
        return None;
    }
    let terms = query.terms.iter().map(String::as_str);
    let terms_found = terms.filter(|&term| has(term) || section.title.folded.contains(term)).count();
    let has_all = |passage: &Passage| query.terms_in(&passage.folded) == query.terms.len();
    let passage = section.passages.iter().min_by_key(|it| Reverse(points_of(it, query, IN_PASSAGE)));
    let in_passage = passage.map_or(0, |it| points_of(it, query, IN_PASSAGE));
    let in_heading = points_of(&section.heading, query, IN_HEADING);
    let in_title = IN_TITLE * query.terms_in(&section.title.folded) / query.terms.len();
    let repeats = section.passages.iter().filter(|&it| has_all(it)).take(REPEATS_MAX).count();
    let mut points = in_passage + in_heading + in_title + repeats;
    if section.path.starts_with("runbooks/") {
        points += RUNBOOK;
    } else if BACKGROUND.into_iter().any(|start| section.path.starts_with(start)) {
        points /= 2;
    }
    let row = passage.and_then(|it| it.row).filter(|_| in_passage > in_heading);
    Some(SearchHit { section, passage, terms_found, row, points })
}

/// Rates one text, which earns `for_all_words` if it has them all. The search must have a term.
fn points_of(passage: &Passage, query: &SearchQuery, for_all_words: usize) -> usize {
    let mut points = for_all_words * query.terms_in(&passage.folded) / query.terms.len();
    if passage.keys.contains(&query.phrase) {
        points += DEFINITION;
    }
    if passage.folded.contains(query.phrase.as_str()) {
        points += PHRASE;
        if passage.text.to_ascii_lowercase().contains(query.literal.as_str()) {
            return points + PHRASE;
        }
    }
    // A text that has only the words of a flag or a code is seldom about it.
    if query.is_name() { points / 3 } else { points }
}
