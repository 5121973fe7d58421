//! The summary at the top of a server's page: state, protection, instances and hardware health.

use apelora_api::{MaintenanceEntry, Member, ServerStatus, Status};
use apelora_fencing::restart_plan::Health;
use apelora_maintenance::entry_types::HARDWARE_FAILURE;
use maud::{Markup, html};

use crate::form::{FormAction, HoldPermissions, submit};
use crate::layout::Viewer;
use crate::member_state::{self, Tone, badge};
use crate::text::{join, node_url};
use crate::time_format::PageTime;
use crate::verdict;

/// Returns the tone and name of the health that the server's BMC reports, if that is a warning or worse.
pub(crate) fn bad_health(server: &ServerStatus) -> Option<(Tone, &'static str)> {
    match server.health? {
        Health::Ok => None,
        Health::Warning => Some((Tone::Wait, "Warning")),
        Health::Critical => Some((Tone::Wrong, "Critical")),
    }
}

/// Names the instances that can never leave the server.
pub(crate) fn immovable(server: &ServerStatus) -> String {
    format!("{} cannot move", join(&server.immovable.iter().map(String::as_str).collect::<Vec<_>>()))
}

/// Renders the summary.
pub(crate) fn card(clock: PageTime, status: &Status, server: &ServerStatus, member: &Member) -> Markup {
    let (tone, label) = member_state::tone_and_label(status, member);
    html! {
        section #summary.card {
            h2.unseen { "Summary" }
            dl.summary {
                div { dt { "State" } dd { (badge(tone, &label)) } }
                div { dt { "HA" } dd { (verdict::protection(server)) } }
                div {
                    dt { "Instances" }
                    dd { (server.instances) @if !server.immovable.is_empty() { span.quiet { "; " (immovable(server)) } } }
                }
                div {
                    dt { "Hardware health" }
                    dd { (health(clock, server, member)) }
                }
            }
        }
    }
}

fn health(clock: PageTime, server: &ServerStatus, member: &Member) -> Markup {
    let is_unread = member.power.is_none() && member.check.as_ref().is_some_and(|check| !check.good);
    let (tone, label) = match (bad_health(server), &server.health) {
        _ if is_unread || member.status.is_none() => return html! { span.quiet { "not known" } },
        (Some(bad), _) => bad,
        (None, Some(_)) => (Tone::Fine, "OK"),
        (None, None) => return html! { span.quiet { "not reported" } },
    };
    match &member.power {
        Some(power) if !member_state::is_reading_current(member, power.age_secs) => {
            old_reading(clock, label, power.age_secs)
        }
        _ => badge(tone, label),
    }
}

/// Shows a reading that may no longer hold, without a colour.
pub(crate) fn old_reading(clock: PageTime, label: &str, age_secs: f64) -> Markup {
    html! { span.quiet { "was " (label) " " (clock.age_secs(age_secs)) " ago" } }
}

/// Offers a hold for a server whose BMC reports bad health. `holds` are those of the server's node.
pub(crate) fn health_card(
    viewer: &Viewer,
    server: &ServerStatus,
    node_uuid: &str,
    holds: &[MaintenanceEntry],
    permissions: &HoldPermissions,
) -> Markup {
    let Some((_, health)) = bad_health(server) else { return html! {} };
    let is_held = holds.iter().any(|hold| hold.entry_type == HARDWARE_FAILURE);
    let refused = viewer.refused_form(FormAction::Add, None);
    let suggested = format!("The BMC of {} reports the health {health}", server.name);
    html! {
        @if is_held || permissions.add.contains(&HARDWARE_FAILURE) {
            section #health.card data-keep[refused.is_some()] {
                h2 { "Its BMC reports the health " (health) }
                @if is_held {
                    p { "It has " a href=(node_url(node_uuid)) { "a hold for a hardware failure" } "." }
                } @else {
                    p { "Look for the cause on the BMC's own pages. A hold marks the server as out of service, and stops no instance." }
                    form.row method="post" {
                        input type="hidden" name="type" value=(HARDWARE_FAILURE);
                        (viewer.page_id_field())
                        label.wide {
                            "Reason"
                            input name="reason" value=(refused.map_or(&*suggested, |form| form.get("reason"))) autocomplete="off" required;
                        }
                        (submit(FormAction::Add, "", "Add a hardware hold"))
                    }
                }
            }
        }
    }
}
