//! The card of the Settings page with the targets of messages.

use apelora_api::{NewTarget, Target, TargetKind};
use maud::{Markup, html};

use crate::documents;
use crate::form::{Form, FormAction, submit};
use crate::layout::Viewer;
use crate::member_state::{Tone, badge};
use crate::review::version_field;
use crate::settings::SettingsPermissions;
use crate::text::{count, prose, url_encode};

/// Reads the form that adds a target. Returns `None` if its kind is unknown.
pub fn new_target(form: &Form) -> Option<NewTarget> {
    let kind: TargetKind = form.get("kind").parse().ok()?;
    let optional = |text: &str| (!text.is_empty()).then(|| text.to_owned());
    Some(NewTarget {
        name: optional(form.get("name")).unwrap_or_else(|| kind.as_str().to_owned()),
        kind,
        address: form.get("address").to_owned(),
        secret: optional(form.password()),
        proxy: optional(form.get("proxy")),
        from: optional(form.get("from")),
        to: form.get("to").split([',', ';']).map(str::trim).filter_map(optional).collect(),
        only_needs_person: !form.get("only_needs_person").is_empty(),
        dedup_prefix: None,
    })
}

pub(crate) fn card(viewer: &Viewer, targets: &[Target], permissions: SettingsPermissions) -> Markup {
    html! {
        section #targets.card {
            h2 { "Notification targets" }
            @if targets.is_empty() {
                p { (badge(Tone::Wait, "None")) " Nobody is notified." }
            } @else {
                table.stacked {
                    thead { tr { th { "Target" } th { "Kind" } th { "Gets" } th { "Delivery" } th { span.unseen { "Actions" } } } }
                    tbody { @for target in targets { (row(viewer, target, permissions)) } }
                }
            }
            @if permissions.add_target { (add_form(viewer)) }
        }
    }
}

fn row(viewer: &Viewer, target: &Target, permissions: SettingsPermissions) -> Markup {
    let name = &target.name;
    let gets = match target.only_needs_person {
        _ if target.kind == TargetKind::Heartbeat.as_str() => "a sign of life",
        true => "what requires action",
        false => "everything",
    };
    html! {
        tr id={ "target-" (url_encode(name)) } {
            th scope="row" { (name) }
            td.long data-label="Kind" { (target.kind) " at " (target.host) }
            td data-label="Gets" { (gets) }
            td.long data-label="Delivery" {
                @match (&target.error, &target.delivered_at) {
                    (Some(error), _) => { (badge(if target.failing { Tone::Wrong } else { Tone::Wait }, "Failed")) " " (prose(error)) }
                    (None, Some(at)) => { (badge(Tone::Fine, "Delivered")) " " (viewer.clock().age(at)) " ago" }
                    (None, None) => span.quiet { "nothing yet" },
                }
                @if target.waiting > 0 { span.below.quiet { (count(target.waiting as usize, "notification")) " waiting" } }
            }
            td {
                form.actions method="post" {
                    input type="hidden" name="target" value=(name);
                    (version_field(target)) (viewer.page_id_field())
                    @if permissions.test_target { (submit(FormAction::TestTarget, "", "Send a test")) }
                    @if permissions.remove_target {
                        details id={ "remove-" (url_encode(name)) } {
                            summary { "Remove…" }
                            (submit(FormAction::RemoveTarget, "grave", &format!("Remove {name}")))
                        }
                    }
                }
            }
        }
    }
}

/// Renders the form for a new target. After a refusal, the fields with secrets are empty again.
fn add_form(viewer: &Viewer) -> Markup {
    let refused = viewer.refused_form(FormAction::AddTarget, None);
    let typed = |name| refused.map_or("", |form| form.get(name));
    html! {
        details #add-target open[refused.is_some()] data-keep[refused.is_some()] {
            summary { "Add a target" }
            form.stack method="post" autocomplete="off" {
                (viewer.page_id_field())
                label { "Kind"
                    select name="kind" {
                        @for kind in TargetKind::ALL {
                            option value=(kind.as_str()) selected[typed("kind") == kind.as_str()] { (kind.as_str()) }
                        }
                    }
                }
                label { "Address (optional for pagerduty). It is a secret, and is never shown again" input name="address" placeholder="https://… or smtps://user@host"; }
                label { "Password for email, token for ntfy or a heartbeat, signing key for json, routing key for pagerduty" input type="password" name="password" autocomplete="one-time-code"; }
                label { "Name, if not that of its kind" input name="name" value=(typed("name")); }
                label { "For email: the recipients, separated by commas" input name="to" value=(typed("to")); }
                label { "For email: the sender, if not the first recipient" input name="from" value=(typed("from")); }
                label { "Proxy for an https address, if any" input name="proxy" placeholder="http://host:port"; }
                label.tick {
                    input type="checkbox" name="only_needs_person" value="true" checked[!typed("only_needs_person").is_empty()];
                    "Only what requires action, and the all-clear after it"
                }
                div.actions {
                    (submit(FormAction::AddTarget, "main", "Add the target"))
                    a href=(documents::url("messages")) { "The address of each kind" }
                }
            }
        }
    }
}
