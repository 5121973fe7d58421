//! The search of the documents: its form, and the page of results.

mod excerpt;
mod index;
mod query;
mod ranking;
#[cfg(test)]
mod tests;

use apelora_api::FindingKind;
use maud::{Markup, html};

use self::excerpt::{excerpt, marked};
use self::index::SECTIONS;
use self::query::{QUERY_MAX, SearchQuery};
use self::ranking::{SearchHit, rank};
use super::{table_of_contents, url};
use crate::form::Form;
use crate::layout::Viewer;
use crate::pager::Pager;
use crate::text::{count, prose, query_string, user_text};

/// The address of the search.
pub const DOCUMENT_SEARCH_URL: &str = "/ui/docs/search";
const PAGE_SIZE: usize = 10;

/// Returns the page of results. `arguments` has the words in `text`, and may have a `page`.
pub fn document_search(viewer: &Viewer, arguments: &Form) -> String {
    let query = SearchQuery::parse(arguments.get("text"));
    let hits = rank(&SECTIONS, &query);
    let pager = Pager::new(&hits, PAGE_SIZE, arguments.get("page").parse().unwrap_or(1));
    let links = pager.links(|page| {
        format!("{DOCUMENT_SEARCH_URL}?{}", query_string(&[("text", query.text.as_str()), ("page", page)]))
    });
    let content = html! {
        (form(&query.text))
        div.documents {
            article.card {
                (summary(&query, &hits))
                @if !hits.is_empty() {
                    ol.results { @for hit in pager.visible { (result(&query, hit)) } }
                }
                (links)
            }
            nav aria-label="Documents" { (table_of_contents("")) }
        }
    };
    let title = if query.text.is_empty() { "Search".to_owned() } else { format!("Search: {}", query.text) };
    viewer.page(None, &title, &content)
}

/// Renders the search field, filled with `text`.
pub(super) fn form(text: &str) -> Markup {
    html! {
        form #search.row role="search" action=(DOCUMENT_SEARCH_URL) {
            label { "Search the documents"
                input type="search" name="text" value=(text) autocapitalize="none" autocorrect="off" spellcheck="false";
            }
            button { "Search" }
        }
    }
}

/// Says what was found. A finding's code also gets its runbook, which need not contain the code.
fn summary(query: &SearchQuery, hits: &[SearchHit<'_>]) -> Markup {
    let is_partial = hits.iter().any(|hit| hit.terms_found < query.terms.len());
    let runbook = FindingKind::of(&query.literal).and_then(|kind| Some((kind.cause, kind.runbook?)));
    html! {
        h1 {
            @if query.text.is_empty() {
                "What are you looking for?"
            } @else if hits.is_empty() {
                "No results for “" (user_text(&query.text)) "”"
            } @else {
                (count(hits.len(), "result")) " for “" (user_text(&query.text)) "”"
            }
        }
        @if query.is_cut { p { "Only the first " (QUERY_MAX) " characters were used." } }
        @if is_partial { p { "No section has all of these words. The results have some of them." } }
        @if hits.is_empty() {
            p { (prose("Type a finding's code, a command, a setting or a few words. With `--help`, a command explains all its flags.")) }
        }
        @if let Some((cause, (text, path))) = runbook {
            p { code { (query.literal) } ": " (prose(cause)) " " a href=(url(path)) { (text) } }
        }
    }
}

fn result(query: &SearchQuery, hit: &SearchHit<'_>) -> Markup {
    let section = hit.section;
    html! {
        li {
            h2 { a href=(url(&hit.path())) { (marked(&section.heading.text, query)) } }
            @if section.title.text != section.heading.text { p.quiet { (section.title.text) } }
            @if let Some(passage) = hit.passage { p { (marked(&excerpt(&passage.text, query), query)) } }
        }
    }
}
