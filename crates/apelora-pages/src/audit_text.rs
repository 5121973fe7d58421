//! Describes rows of the audit trail in plain language.

use apelora_api::AuditRow;
use apelora_fencing::write::{AuditAction, RecordOutcome};
use apelora_maintenance::{CONDUCTOR, MaintenanceAction};
use maud::{Markup, html};

use crate::holds::type_name;
use crate::member_state::{Tone, badge};
use crate::text::{node_url, prose, sentence, server_url, user_name, user_text};
use crate::time_format::PageTime;

/// Maximum number of recent audit rows shown on the Servers page.
const MAX_ROWS: usize = 8;

/// Says what happened in one sentence.
pub(crate) fn describe(row: &AuditRow) -> String {
    let entry = row.evidence.as_ref().map(|evidence| &evidence["entry"]);
    let entry_type = entry.and_then(|entry| entry["type"].as_str());
    let verb = match row.action.parse() {
        Ok(MaintenanceAction::Asserted) => "added",
        Ok(MaintenanceAction::Amended) => "changed",
        Ok(MaintenanceAction::Released) => "released",
        // The summary already begins with the server's name.
        _ if row.member.is_some() => return row.summary.clone(),
        _ => return sentence(&row.summary),
    };
    let Some(entry_type) = entry_type else { return sentence(&row.summary) };
    let reason = entry.and_then(|entry| entry["reason"].as_str()).filter(|reason| !reason.is_empty());
    let reason = reason.map(|reason| format!(": {reason}")).unwrap_or_default();
    sentence(&format!("{} {verb}{reason}", type_name(entry_type)))
}

/// Shows the outcome if it was not a success.
pub(crate) fn outcome_badge(row: &AuditRow) -> Markup {
    html! {
        @match row.outcome.known() {
            Some(RecordOutcome::Success) => {}
            // No label if Apelora itself chose not to act, for example by leaving an instance in place.
            Some(RecordOutcome::Refused) if actor(&row.user) == APELORA => {}
            Some(RecordOutcome::Refused) => { (badge(Tone::Wait, "refused")) " " }
            _ => { (badge(Tone::Wrong, row.outcome.as_str())) " " }
        }
    }
}

/// Returns the name and the page URL of the cluster member or node that an audit row concerns.
pub(crate) fn subject(row: &AuditRow) -> Option<(&str, String)> {
    let server = row.member.as_deref().map(|member| (member, server_url(member)));
    server.or_else(|| {
        let uuid = row.node_uuid.as_deref()?;
        Some((row.node_name.as_deref().unwrap_or(uuid), node_url(uuid)))
    })
}

/// Renders a part of [`describe`]'s sentence. The rows of people and of holds can quote a reason.
pub(crate) fn render(row: &AuditRow, text: &str) -> Markup {
    let is_own_text = actor(&row.user) == APELORA && row.action.parse::<MaintenanceAction>().is_err();
    if is_own_text { prose(text) } else { user_text(text) }
}

/// Renders the summary of an audit row, with a link to the server or node that it concerns.
fn linked_sentence(row: &AuditRow) -> Markup {
    let text = describe(row);
    let Some((name, url)) = subject(row) else { return render(row, &text) };
    let link = html! { a href=(url) { (name) } };
    // The sentence of a hold does not name its node, although the reason may.
    match text.split_once(name).filter(|_| row.action.parse::<MaintenanceAction>().is_err()) {
        Some((before, after)) => html! { (render(row, before)) (link) (render(row, after)) },
        None => html! { (link) ": " (render(row, &text)) },
    }
}

/// The name shown as the actor when Apelora itself took an action.
const APELORA: &str = "Apelora";

/// Returns the display name of the user who acted.
pub(crate) fn actor(user: &str) -> &str {
    if user.starts_with("system:") || user == CONDUCTOR { APELORA } else { user_name(user) }
}

/// Whether a row only reports a periodic check that found no problem.
fn is_routine(row: &AuditRow) -> bool {
    row.action == AuditAction::BmcChecked.as_str() && row.outcome == RecordOutcome::Success
}

/// Renders the latest audit rows, newest first. Periodic BMC checks that found no problem are omitted.
pub(crate) fn recent_events(clock: PageTime, rows: &[AuditRow]) -> Markup {
    let rows: Vec<_> = rows.iter().filter(|row| !is_routine(row)).take(MAX_ROWS).collect();
    html! {
        @if !rows.is_empty() {
            section #latest.card {
                h2 { "What happened last" }
                ol.events {
                    @for row in rows {
                        li {
                            span.at { (clock.time_of_day(&row.at)) }
                            span { (outcome_badge(row)) (linked_sentence(row)) span.quiet { " · " (user_text(actor(&row.user))) } }
                        }
                    }
                }
                p { a href="/ui/audit" { "The whole audit trail" } }
            }
        }
    }
}
