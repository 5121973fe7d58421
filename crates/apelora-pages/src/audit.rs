//! The Audit page: who did what, with the evidence.

use apelora_api::{AuditRow, AuditTrail};
use maud::{Markup, html};

use crate::clock::PageTime;
use crate::event;
use crate::headline::Headline;
use crate::layout::{Section, Viewer};
use crate::member_state::Tone;
use crate::text::prose;

/// Maximum number of rows per page.
const ROWS: u32 = 50;
/// Export formats with their names.
const FORMATS: [(&str, &str); 2] = [("csv", "CSV"), ("json", "JSON")];
/// Maximum number of bytes of an audit row's evidence shown on the page. Exports are not truncated.
const EVIDENCE_MAX: usize = 4_000;

/// The filters in the URL of the Audit page. They have the same names as the API's parameters.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AuditFilter(Vec<(&'static str, String)>);

impl AuditFilter {
    const NAMES: [&'static str; 7] = ["member", "node", "actor", "outcome", "from", "until", "marker"];

    /// Parses the query string of the page's URL. Empty and unknown arguments are ignored.
    pub fn parse(query: &str) -> Self {
        let mut set = Vec::new();
        for (name, value) in form_urlencoded::parse(query.as_bytes()) {
            let known = Self::NAMES.into_iter().find(|known| *known == name);
            if let Some(name) = known.filter(|_| !value.trim().is_empty())
                && !set.iter().any(|(other, _)| *other == name)
            {
                set.push((name, value.trim().to_owned()));
            }
        }
        Self(set)
    }

    /// The API URL that returns the rows of the page.
    pub fn source(&self) -> String {
        self.address("/apelora/v1/audit", &[("sort_dir", "desc"), ("limit", &ROWS.to_string())], true)
    }

    fn get(&self, name: &str) -> &str {
        self.0.iter().find(|(known, _)| *known == name).map_or("", |(_, value)| value)
    }

    fn address(&self, path: &str, more: &[(&str, &str)], with_marker: bool) -> String {
        let mut query = form_urlencoded::Serializer::new(String::new());
        let set = self.0.iter().filter(|(name, _)| with_marker || *name != "marker");
        query.extend_pairs(set.map(|(name, value)| (*name, value.as_str())));
        query.extend_pairs(more);
        format!("{path}?{}", query.finish())
    }
}

/// Renders a page of the audit trail.
pub fn audit(reader: &Viewer, trail: &AuditTrail, filter: &AuditFilter) -> String {
    let clock = reader.clock();
    let title = match filter.get("member") {
        _ if trail.audit.is_empty() && filter.0.is_empty() => "Nothing has happened yet.".to_owned(),
        _ if trail.audit.is_empty() => "Nothing matches.".to_owned(),
        "" => "What happened, newest first".to_owned(),
        member => format!("What happened to {member}, newest first"),
    };
    let content = html! {
        (Headline::new(Tone::Fine, title).show(None))
        (form(filter))
        @if !trail.audit.is_empty() {
            section #rows.card {
                ol.audit { @for row in &trail.audit { li id=(format!("row-{}", row.seq)) { (entry(clock, row)) } } }
            }
            nav.actions aria-label="More" {
                @if let Some(last) = trail.audit.last().filter(|_| trail.next.is_some()) {
                    a.button href=(filter.address(Section::Audit.address(), &[("marker", &last.seq.to_string())], false)) { "Older" }
                }
                @for (format, name) in FORMATS {
                    a.button href=(filter.address("/apelora/v1/audit", &[("sort_dir", "desc"), ("format", format)], false)) {
                        "Newest 1,000 as " (name)
                    }
                }
            }
        }
    };
    reader.page(Some(Section::Audit), "Audit", &content)
}

fn form(filter: &AuditFilter) -> Markup {
    let outcome = filter.get("outcome");
    html! {
        form #filter.card.row role="search" action=(Section::Audit.address()) {
            label { "Server" input name="member" value=(filter.get("member")); }
            label { "Node" input name="node" value=(filter.get("node")); }
            label { "Person" input name="actor" value=(filter.get("actor")); }
            label { "Outcome"
                select name="outcome" {
                    option value="" { "any" }
                    @for known in ["success", "refused", "failed"] {
                        option value=(known) selected[outcome == known] { (known) }
                    }
                }
            }
            label { "From" input name="from" value=(filter.get("from")) placeholder="2026-12-31"; }
            label { "Until" input name="until" value=(filter.get("until")) placeholder="2026-12-31"; }
            button { "Show" }
        }
    }
}

fn entry(clock: PageTime, row: &AuditRow) -> Markup {
    let (text, subject) = (event::sentence_of(row), event::subject(row));
    let evidence = row.evidence.as_ref().and_then(|evidence| serde_json::to_string_pretty(evidence).ok());
    html! {
        details {
            summary {
                span.at { (clock.time_of_day(&row.at)) }
                span {
                    (event::outcome(row))
                    @if let Some((name, _)) = subject.as_ref().filter(|(name, _)| !text.contains(*name)) { (name) ": " }
                    (prose(&text))
                }
                span.quiet { (event::actor(&row.user)) }
            }
            dl.facts {
                @if let Some((name, address)) = &subject { dt { "About" } dd { a href=(address) { (name) } } }
                dt { "Action" } dd { code.long { (row.action) } }
                @if let Some(code) = &row.reason_code { dt { "Reason" } dd { code.long { (code) } } }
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
