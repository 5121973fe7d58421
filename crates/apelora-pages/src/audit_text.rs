//! Describes rows of the audit trail in plain language.

use apelora_api::AuditRow;
use apelora_fencing::write::RecordOutcome;
use apelora_maintenance::{CONDUCTOR, MaintenanceAction, entry_types};
use maud::{Markup, html};
use serde_json::Value;

use crate::hold_text::{event_verb, type_name};
use crate::member_state::{Tone, badge};
use crate::text::{node_url, prose, sentence, server_url, user_name, user_text};
use crate::time_format::format_secs;

/// Returns the maintenance entry that a row is about.
pub(crate) fn hold_of(row: &AuditRow) -> Option<&Value> {
    row.action.parse::<MaintenanceAction>().ok()?;
    row.evidence.as_ref()?.get("entry")
}

/// Returns the text in the field `name` of a JSON object, unless it is missing or empty.
pub(crate) fn text_of<'a>(object: Option<&'a Value>, name: &str) -> Option<&'a str> {
    object?[name].as_str().filter(|text| !text.is_empty())
}

/// Says what happened in one sentence.
pub(crate) fn describe(row: &AuditRow) -> String {
    let entry = hold_of(row);
    let Some((entry_type, stored)) = text_of(entry, "type").zip(row.action.strip_prefix("maintenance."))
    else {
        return stored_summary(row);
    };
    let verb = event_verb(stored, entry_type, Some(&row.user));
    let reference = text_of(entry, "reference").map(|text| format!(" ({text})")).unwrap_or_default();
    // A fault's reason says that the server is out of service, which is no longer true.
    let is_over = entry_type == entry_types::FAULT && verb == "released";
    let reason =
        text_of(entry, "reason").filter(|_| !is_over).map(|text| format!(": {text}")).unwrap_or_default();
    let cause =
        text_of(row.evidence.as_ref(), "cause").map(|text| format!(" because {text}")).unwrap_or_default();
    sentence(&format!("{} {verb}{cause}{reference}{reason}", type_name(entry_type)))
}

/// Returns the row's own summary, with its user's display name.
fn stored_summary(row: &AuditRow) -> String {
    let words = row.summary.split_inclusive([' ', ',']).map(|word| match word.strip_prefix(&row.user) {
        Some(end @ ("" | " " | ",")) => [user_name(&row.user), end].concat(),
        _ => word.to_owned(),
    });
    let summary: String = words.collect();
    // The summary already begins with the name of the server or the user.
    if row.member.is_some() { summary } else { sentence(&summary) }
}

/// Shows the outcome if it was not a success, and whether a window began or ended late.
pub(crate) fn outcome_badge(row: &AuditRow) -> Markup {
    let late_secs = row.evidence.as_ref().and_then(|evidence| evidence["late_seconds"].as_f64());
    html! {
        @if let Some(secs) = late_secs { (badge(Tone::Wait, &format!("{} late", format_secs(secs)))) " " }
        @match row.outcome {
            RecordOutcome::Success => {}
            // No label if Apelora itself chose not to act, for example by leaving an instance in place.
            RecordOutcome::Refused if !row.is_by_person() => {}
            RecordOutcome::Refused => { (badge(Tone::Wait, "refused")) " " }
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
    let is_own_text = !row.is_by_person() && row.action.parse::<MaintenanceAction>().is_err();
    if is_own_text { prose(text) } else { user_text(text) }
}

/// The name shown as the actor when Apelora itself took an action.
const APELORA: &str = "Apelora";

/// Returns the display name of the user who acted.
pub(crate) fn actor(user: &str) -> &str {
    if user.starts_with("system:") || user == CONDUCTOR { APELORA } else { user_name(user) }
}
