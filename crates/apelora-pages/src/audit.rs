//! The Audit page: who did what, with the evidence.

use apelora_api::{AuditRow, AuditTrail};
use maud::{Markup, html};

use crate::audit_text::{self, hold_of, text_of};
use crate::form::folded_filter;
use crate::headline::Headline;
use crate::layout::{Section, Viewer};
use crate::member_state::Tone;
use crate::text::{truncate, user_text, whole_user_text, without_direction_controls};
use crate::time_field::{time_field, with_zone};
use crate::time_format::PageTime;

/// Maximum number of rows per page.
const PAGE_SIZE: u32 = 50;
/// The export formats, each as query value and display name.
const FORMATS: [(&str, &str); 2] = [("csv", "CSV"), ("json", "JSON")];
/// Maximum number of bytes of an audit row's evidence shown on the page. Exports are not truncated.
const EVIDENCE_MAX: usize = 4_000;

/// The filters in the URL of the Audit page. They have the same names as the API's parameters.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AuditFilter(Vec<(&'static str, String)>);

impl AuditFilter {
    const NAMES: [&'static str; 9] =
        ["member", "node", "actor", "reference", "action", "outcome", "from", "until", "marker"];

    /// Parses the query string of the page's URL. Empty and unknown arguments are ignored.
    pub fn parse(query: &str) -> Self {
        let mut pairs = Vec::new();
        for (name, value) in form_urlencoded::parse(query.as_bytes()) {
            let known = Self::NAMES.into_iter().find(|known| *known == name);
            if let Some(name) = known.filter(|_| !value.trim().is_empty())
                && !pairs.iter().any(|(other, _)| *other == name)
            {
                let value = value.trim();
                pairs.push((
                    name,
                    if matches!(name, "from" | "until") { with_zone(value) } else { value.to_owned() },
                ));
            }
        }
        Self(pairs)
    }

    /// The API URL that returns the rows of the page.
    pub fn api_url(&self) -> String {
        self.url("/apelora/v1/audit", &[("sort_dir", "desc"), ("limit", &PAGE_SIZE.to_string())], true)
    }

    fn get(&self, name: &str) -> &str {
        self.0.iter().find(|(known, _)| *known == name).map_or("", |(_, value)| value)
    }

    fn url(&self, path: &str, extra_pairs: &[(&str, &str)], with_marker: bool) -> String {
        let mut query = form_urlencoded::Serializer::new(String::new());
        let pairs = self.0.iter().filter(|(name, _)| with_marker || *name != "marker");
        query.extend_pairs(pairs.map(|(name, value)| (*name, value.as_str())));
        query.extend_pairs(extra_pairs);
        format!("{path}?{}", query.finish())
    }
}

/// Renders a page of the audit trail.
pub fn audit(viewer: &Viewer, trail: &AuditTrail, filter: &AuditFilter) -> String {
    let clock = viewer.clock();
    let title = match filter.get("member") {
        _ if trail.audit.is_empty() && filter.0.is_empty() => "Nothing has happened yet.".to_owned(),
        _ if trail.audit.is_empty() => trail
            .warning
            .as_ref()
            .map_or("Nothing matches.".to_owned(), |why| format!("Nothing matches. {why}")),
        "" => "What happened, newest first".to_owned(),
        member => format!("What happened to {}, newest first", without_direction_controls(member)),
    };
    let content = html! {
        (Headline::new(Tone::Fine, title).render(None))
        (folded_filter(filter.0.iter().any(|(name, _)| *name != "marker"), &filter_form(filter)))
        @if !trail.audit.is_empty() {
            section #rows.card {
                ol.audit { @for row in &trail.audit { li id=(format!("row-{}", row.seq)) { (row_details(clock, row)) } } }
            }
            nav.actions aria-label="More" {
                @if let Some(last) = trail.audit.last().filter(|_| trail.next.is_some()) {
                    a.button href=(filter.url(Section::Audit.url(), &[("marker", &last.seq.to_string())], false)) { "Older" }
                }
                @for (format, name) in FORMATS {
                    a.button download={ "audit." (format) } href=(filter.url("/ui/export/audit", &[("sort_dir", "desc"), ("format", format)], true)) {
                        @if filter.get("marker").is_empty() { "Newest 1,000 as " } @else { "1,000 from here as " } (name)
                    }
                }
            }
        }
    };
    viewer.page(Some(Section::Audit), "Audit", &content)
}

/// Renders the filters alone, after the API has refused them for the reason `problem`.
pub fn refused_audit_filter(viewer: &Viewer, filter: &AuditFilter, problem: &str) -> String {
    let content = html! {
        (Headline::new(Tone::Wrong, "A filter is not valid.").with_detail(problem).render(None))
        (filter_form(filter))
    };
    viewer.page(Some(Section::Audit), "Audit", &content)
}

fn filter_form(filter: &AuditFilter) -> Markup {
    let outcome = filter.get("outcome");
    html! {
        form #filter.card.row role="search" action=(Section::Audit.url()) {
            label { "Server" input name="member" value=(filter.get("member")); }
            label { "Node" input name="node" value=(filter.get("node")); }
            label { "Person" input name="actor" value=(filter.get("actor")); }
            label { "Reference" input name="reference" value=(filter.get("reference")); }
            label { "Action" input name="action" value=(filter.get("action")); }
            label { "Outcome"
                select name="outcome" {
                    option value="" { "any" }
                    @for choice in ["success", "refused", "failed"] {
                        option value=(choice) selected[outcome == choice] { (choice) }
                    }
                }
            }
            div.whole {}
            (time_field("from", "From", filter.get("from"), false))
            (time_field("until", "Before", filter.get("until"), false))
            button { "Show" }
        }
    }
}

/// Whether `text` has `name` as a whole word.
fn names(text: &str, name: &str) -> bool {
    text.split_whitespace().any(|word| word.trim_end_matches([',', '.', ':', ';']) == name)
}

fn row_details(clock: PageTime, row: &AuditRow) -> Markup {
    let (text, subject) = (audit_text::describe(row), audit_text::subject(row));
    let evidence = row.evidence.as_ref().and_then(|evidence| serde_json::to_string_pretty(evidence).ok());
    let hold = hold_of(row);
    let extra = hold.map(|hold| &hold["extra"]);
    let texts = [
        ("Reference", text_of(hold, "reference")),
        ("Reason", text_of(hold, "reason")),
        ("Note", text_of(row.evidence.as_ref(), "note")),
    ];
    html! {
        details {
            summary {
                span.at { (clock.time_of_day(&row.at)) }
                span {
                    (audit_text::outcome_badge(row))
                    @if let Some((name, _)) = subject.as_ref().filter(|(name, _)| hold.is_some() || !names(&text, name)) { (name) ": " }
                    (audit_text::render(row, &text))
                }
                span.quiet { (user_text(audit_text::actor(row.actor()))) }
            }
            dl.facts {
                @if let Some((name, url)) = &subject { dt { "About" } dd { a href=(url) { (name) } } }
                @for (label, text) in texts { @if let Some(text) = text { dt { (label) } dd.reason { (whole_user_text(&truncate(text, EVIDENCE_MAX))) } } }
                @for (label, name) in [("From", "from"), ("Until", "until")] {
                    @if let Some(at) = text_of(extra, name) { dt { (label) } dd { (clock.date_and_time(at)) } }
                }
                dt { "Action" } dd { code.long { (row.action) } }
                @if let Some(code) = &row.reason_code { dt { "Reason code" } dd { code.long { (code) } } }
                @if !row.project.is_empty() { dt { "Project" } dd.long { (row.project) } }
                dt { "Number" } dd { (row.seq) }
            }
            @if let Some(evidence) = evidence {
                @let end = evidence.floor_char_boundary(EVIDENCE_MAX);
                pre { code { (evidence[..end]) } }
                @if end < evidence.len() { p.quiet { "Shortened. The export has all of it." } }
            }
        }
    }
}
