//! The cluster summary in the header of every page.

use apelora_api::{Severity, Status};
use maud::{Markup, html};

use crate::layout::Section;
use crate::member_state::{Tone, badge};
use crate::text::user_text;
use crate::verdict;

/// Renders the summary. `status` is `None` if it could not be read.
///
/// The class `attention` removes the green from the page's own headline.
pub(crate) fn render(status: Option<&Status>) -> Markup {
    let call = match status {
        None => Some((Tone::Wrong, "Status unknown")),
        Some(status) if !status.needs_person => None,
        Some(status) if verdict::tone(status) == Tone::Wrong => Some((Tone::Wrong, "Action required")),
        Some(_) => Some((Tone::Wait, "Action required, but not urgent")),
    };
    let items = status.and_then(|status| Some(status.summary.as_ref()?.items(status.product)));
    html! {
        aside #cluster.attention[call.is_some()] aria-label="Cluster summary" {
            @if let Some((tone, label)) = call {
                a href=(Section::Servers.url()) { (badge(tone, label)) }
            }
            @for item in items.iter().flatten() {
                // Only a problem has a colour, so that it stands out.
                @let is_problem = matches!(item.severity, Severity::Warning | Severity::Critical);
                span { (item.label) ": " b class=[is_problem.then(|| Tone::from(item.severity).class())] { (user_text(&item.value)) } }
            }
        }
    }
}
