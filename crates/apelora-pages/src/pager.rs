//! Splits a list into numbered pages.

use maud::{Markup, html};

/// One page of a list.
pub(crate) struct Pager<'a, T> {
    /// The items on this page.
    pub(crate) visible: &'a [T],
    /// The number of this page, counted from 1.
    number: usize,
    pages: usize,
}

impl<'a, T> Pager<'a, T> {
    /// Returns the page `wanted`, or the nearest one: the list may have become shorter since a link was made.
    pub(crate) fn new(items: &'a [T], page_size: usize, wanted: usize) -> Self {
        let pages = items.len().div_ceil(page_size);
        let number = wanted.min(pages).max(1);
        Self { visible: items.chunks(page_size).nth(number - 1).unwrap_or_default(), number, pages }
    }

    /// Says which page this is, for a heading.
    pub(crate) fn position(&self) -> Markup {
        html! { @if self.pages > 1 { span.quiet { ", page " (self.number) " of " (self.pages) } } }
    }

    /// Renders the links to the neighbouring pages. `url` gets the query value for a page, which is empty
    /// for the first.
    pub(crate) fn links(&self, url: impl Fn(&str) -> String) -> Markup {
        let url = |number: usize| if number > 1 { url(&number.to_string()) } else { url("") };
        html! {
            @if self.pages > 1 {
                nav #pages.actions aria-label="More" {
                    @if self.number > 1 { a.button href=(url(self.number - 1)) { "Previous page" } }
                    @if self.number < self.pages { a.button href=(url(self.number + 1)) { "Next page" } }
                    span.quiet { "Page " (self.number) " of " (self.pages) }
                }
            }
        }
    }
}
