//! The headline of a page: the current situation and what the user needs to do.

use maud::{Markup, PreEscaped, html};

use crate::member_state::Tone;
use crate::text::{prose, without_direction_controls};

/// A title with more bytes than this gets smaller type on a phone.
const LONG_TITLE: usize = 90;

/// The headline of a page, with its explanations.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Headline {
    /// The severity.
    tone: Tone,
    /// The current situation and what the user needs to do.
    title: String,
    /// Explanations, each one or more sentences.
    details: Vec<String>,
    /// What follows them, as HTML.
    rest: String,
}

impl Headline {
    pub(crate) fn new(tone: Tone, title: impl Into<String>) -> Self {
        Self { tone, title: title.into(), details: Vec::new(), rest: String::new() }
    }

    pub(crate) fn with_detail(mut self, detail: impl Into<String>) -> Self {
        self.details.push(detail.into());
        self
    }

    /// Ends the headline with `rest`, such as a list of names.
    pub(crate) fn with_rest(self, rest: Markup) -> Self {
        Self { rest: rest.into_string(), ..self }
    }

    /// Renders a page that asks about a change or reports its result. Live updates leave all of it as it is.
    pub(crate) fn render_step(&self, breadcrumbs: Markup, content: &Markup, is_result: bool) -> Markup {
        html! { div #steps.cards data-keep data-result[is_result] { (self.render(Some(breadcrumbs))) (content) } }
    }

    /// Renders the headline, below the optional breadcrumb navigation.
    pub(crate) fn render(&self, breadcrumbs: Option<Markup>) -> Markup {
        html! {
            section #now.now.(self.tone.class()) data-long[self.title.len() > LONG_TITLE] {
                @if let Some(breadcrumbs) = breadcrumbs { p.trail { (breadcrumbs) } }
                h1 { (without_direction_controls(&self.title)) }
                @for detail in &self.details { p { (prose(detail)) } }
                (PreEscaped(&self.rest))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_cannot_reverse_the_title() {
        let html = Headline::new(Tone::Fine, "a\u{202e}b is down.").render(None).into_string();
        assert!(html.contains("<h1>ab is down.</h1>"), "{html}");
    }
}
