//! A page with a single message, such as an error.

use crate::headline::Headline;
use crate::layout::Viewer;
use crate::member_state::Tone;

/// Renders a page with a title and an explanation.
pub fn message(viewer: &Viewer, title: &str, explanation: &str) -> String {
    let headline = Headline::new(Tone::Wrong, title).with_detail(explanation);
    viewer.page(None, title, &headline.render(None))
}
