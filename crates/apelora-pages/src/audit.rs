//! The Audit page: who did what, with the evidence.

use apelora_api::{AuditRow, AuditTrail};
use apelora_maintenance::json::parse_iso;
use maud::{Markup, html};

use crate::audit_text::{self, hold_of, text_of};
use crate::form::{Form, folded_filter};
use crate::headline::Headline;
use crate::layout::{Section, Viewer};
use crate::member_state::Tone;
use crate::text::{query_string, truncate, user_text, whole_user_text};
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
        let form = Form::parse(query.as_bytes());
        let value = |name| match name {
            "from" | "until" => with_zone(form.get(name)),
            _ => form.get(name).to_owned(),
        };
        Self(
            Self::NAMES
                .into_iter()
                .map(|name| (name, value(name)))
                .filter(|(_, value)| !value.is_empty())
                .collect(),
        )
    }

    /// Says what is wrong with the times, if anything.
    pub fn problem(&self) -> Option<String> {
        let time = |name| parse_iso(self.get(name));
        let is_invalid =
            |(name, _): &(&'static str, &str)| !self.get(name).is_empty() && time(name).is_none();
        if let Some((_, label)) = [("from", "From"), ("until", "Before")].into_iter().find(is_invalid) {
            return Some(format!("Check “{label}”: this is not a time."));
        }
        (time("until")? <= time("from")?).then(|| "Check “Before”: it must be later than “From”.".to_owned())
    }

    /// The API URL that returns the rows of the page.
    pub fn api_url(&self) -> String {
        self.rows_url("/apelora/v1/audit", ("limit", &PAGE_SIZE.to_string()))
    }

    /// Returns the URL that lists the rows from the first on this page on.
    fn rows_url(&self, path: &str, argument: (&str, &str)) -> String {
        let has_words = !self.get("actor").is_empty() || !self.get("reference").is_empty();
        let as_shown = ("as_shown", if has_words { "true" } else { "" });
        self.url(path, &[("marker", self.get("marker")), as_shown, ("sort_dir", "desc"), argument])
    }

    fn get(&self, name: &str) -> &str {
        self.0.iter().find(|(known, _)| *known == name).map_or("", |(_, value)| value)
    }

    /// Returns the filters, without the position in the list.
    fn filters(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().filter(|(name, _)| *name != "marker").map(|(name, value)| (*name, value.as_str()))
    }

    fn url(&self, path: &str, extra_pairs: &[(&str, &str)]) -> String {
        format!("{path}?{}", query_string(&Vec::from_iter(self.filters().chain(extra_pairs.iter().copied()))))
    }
}

/// Renders a page of the audit trail.
pub fn audit(viewer: &Viewer, trail: &AuditTrail, filter: &AuditFilter) -> String {
    let clock = viewer.clock();
    let headline = |title: &str| Headline::new(Tone::Fine, title);
    let headline = match filter.get("member") {
        _ if trail.audit.is_empty() && filter.0.is_empty() => headline("Nothing has happened yet."),
        _ if trail.audit.is_empty() => headline("Nothing matches.").with_detail(trail.warning.as_deref().unwrap_or(
            "Each filter needs a whole name or reference. The names of servers, nodes and users are case-sensitive.",
        )),
        "" => headline("What happened, newest first"),
        member => headline(&format!("What happened to {member}, newest first")),
    };
    let content = html! {
        (headline.render(None))
        (folded_filter(filter.filters().next().is_some(), &filter_form(filter)))
        @if !trail.audit.is_empty() {
            section #rows.card {
                ol.audit { @for row in &trail.audit { li id=(format!("row-{}", row.seq)) { (row_details(clock, row)) } } }
            }
            nav.actions aria-label="More" {
                @if let Some(last) = trail.audit.last().filter(|_| trail.next.is_some()) {
                    a.button href=(filter.url(Section::Audit.url(), &[("marker", &last.seq.to_string())])) { "Older" }
                }
                @for (format, name) in FORMATS {
                    a.button download={ "audit." (format) } href=(filter.rows_url("/ui/export/audit", ("format", format))) {
                        @if filter.get("marker").is_empty() { "Newest 1,000 as " } @else { "1,000 from here as " } (name)
                    }
                }
            }
        }
    };
    viewer.page(Some(Section::Audit), "Audit", &content)
}

/// Renders the filters alone, after they were refused for the reason `problem`.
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
            (time_field(None, "from", "From", filter.get("from"), false))
            (time_field(None, "until", "Before", filter.get("until"), false))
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
