//! The card "What happened last" of the Servers page.

use std::collections::BTreeSet;

use apelora_api::AuditRow;
use apelora_fencing::write::{AuditAction, RecordOutcome};
use apelora_maintenance::MaintenanceAction;
use apelora_maintenance::json::parse_iso;
use maud::{Markup, html};
use time::Duration;

use crate::audit_text::{actor, describe, hold_of, outcome_badge, render, subject};
use crate::incidents::incident_url;
use crate::layout::Section;
use crate::text::{count, user_text};
use crate::time_format::PageTime;

/// Maximum number of lines of the card.
const LINES_MAX: usize = 8;
/// How many audit rows are read first, and how many with each further request.
const FIRST_ROWS: usize = 50;
const FURTHER_ROWS: usize = 1_000;
/// Maximum number of audit rows that are read.
const ROWS_MAX: usize = FIRST_ROWS + 3 * FURTHER_ROWS;
/// The same change to two nodes is one event if no more time lies between them.
const BULK_PAUSE_MAX: Duration = Duration::minutes(5);

/// One audit row, or the same change of a hold on several nodes.
struct Line<'a> {
    newest: &'a AuditRow,
    oldest: &'a AuditRow,
    text: String,
    nodes: BTreeSet<Option<&'a str>>,
}

impl Line<'_> {
    /// Whether an older `row`, described as `text`, is the same change to another node.
    fn continues_with(&self, row: &AuditRow, text: &str) -> bool {
        let pause = || Some(parse_iso(&self.oldest.at)? - parse_iso(&row.at)?);
        hold_of(row).is_some()
            && (self.text.as_str(), &self.newest.user, &self.newest.outcome)
                == (text, &row.user, &row.outcome)
            && !self.nodes.contains(&row.node_uuid.as_deref())
            && pause().is_some_and(|pause| pause <= BULK_PAUSE_MAX)
    }
}

/// Whether a row only reports a periodic check that found no problem, or that a booting server is left on.
fn is_routine(row: &AuditRow) -> bool {
    (row.action == AuditAction::BmcChecked.as_str() && row.outcome == RecordOutcome::Success)
        || apelora_incidents::is_refusal_during_boot(row)
}

fn lines(rows: &[AuditRow]) -> Vec<Line<'_>> {
    let mut lines: Vec<Line<'_>> = Vec::new();
    for row in rows.iter().filter(|row| !is_routine(row)) {
        let (text, node) = (describe(row), row.node_uuid.as_deref());
        if let Some(line) = lines.iter_mut().find(|line| line.continues_with(row, &text)) {
            line.nodes.insert(node);
            line.oldest = row;
        } else if lines.len() < LINES_MAX {
            lines.push(Line { newest: row, oldest: row, text, nodes: BTreeSet::from([node]) });
        }
    }
    lines
}

/// Whether `line` is about several nodes and may go on in rows that are older than `rows`.
fn is_cut_off(line: &Line<'_>, rows: &[AuditRow]) -> bool {
    // A few other events can come between the rows of one change.
    line.nodes.len() > 1 && rows.iter().rev().take(LINES_MAX).any(|row| row.seq == line.oldest.seq)
}

/// Returns the API URL for the audit rows that the card needs after `rows`, or `None` if it has enough.
pub fn recent_events_url(rows: &[AuditRow]) -> Option<String> {
    const URL: &str = "/apelora/v1/audit?sort_dir=desc";
    let Some(last) = rows.last() else { return Some(format!("{URL}&limit={FIRST_ROWS}")) };
    let lines = lines(rows);
    let in_bulk: usize = lines.iter().map(|line| line.nodes.len() - 1).sum();
    let is_crowded_out = lines.len() < LINES_MAX && in_bulk > rows.len() / 2;
    let needs_more = is_crowded_out || lines.iter().any(|line| is_cut_off(line, rows));
    (needs_more && rows.len() < ROWS_MAX).then(|| format!("{URL}&limit={FURTHER_ROWS}&marker={}", last.seq))
}

/// Renders the latest events, newest first. Periodic BMC checks that found no problem are omitted.
pub(crate) fn card(clock: PageTime, rows: &[AuditRow]) -> Markup {
    let lines = lines(rows);
    html! {
        @if !lines.is_empty() {
            section #latest.card {
                h2 { "What happened last" }
                ol.events {
                    @for line in &lines {
                        @let row = line.newest;
                        li {
                            span.at { (clock.time_of_day(&row.at)) }
                            span {
                                (outcome_badge(row))
                                (linked_sentence(line, rows.len() >= ROWS_MAX && is_cut_off(line, rows)))
                                @if let Some(id) = apelora_incidents::id_in(row) { " " a href=(incident_url(&id)) { "The incident" } }
                                span.quiet { " · " (user_text(actor(row.actor()))) }
                            }
                        }
                    }
                }
                p { a href=(Section::Audit.url()) { "The whole audit trail" } }
            }
        }
    }
}

/// Renders the sentence of a line, with a link to the server or node that it concerns.
fn linked_sentence(line: &Line<'_>, is_incomplete: bool) -> Markup {
    let Line { newest: row, text, nodes, .. } = line;
    if nodes.len() > 1 {
        return html! { b { @if is_incomplete { "At least " } (count(nodes.len(), "node")) } ": " (render(row, text)) };
    }
    let Some((name, url)) = subject(row) else { return render(row, text) };
    let link = html! { a href=(url) { (name) } };
    // The sentence of a hold does not name its node, although the reason may.
    match text.split_once(name).filter(|_| row.action.parse::<MaintenanceAction>().is_err()) {
        Some((before, after)) => html! { (render(row, before)) (link) (render(row, after)) },
        None => html! { (link) ": " (render(row, text)) },
    }
}
