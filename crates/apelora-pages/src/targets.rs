//! The card of the Settings page with the notification targets.

use apelora_api::{NewTarget, Target, TargetKind};
use maud::{Markup, html};

use crate::documents;
use crate::form::{FieldError, Form, FormAction, TextField, folded_form, submit};
use crate::layout::Viewer;
use crate::member_state::{Tone, badge};
use crate::review::version_field;
use crate::settings::SettingsPermissions;
use crate::text::{count, prose, url_encode};

/// Returns the display name of a kind of target.
fn kind_name(kind: &str) -> &str {
    if kind == TargetKind::Mail.as_str() { "email" } else { kind }
}

/// Reads the form that adds a target.
///
/// # Errors
/// Fails if its kind is unknown, or if it lacks the address.
pub fn new_target(form: &Form) -> Result<NewTarget, FieldError> {
    let kind: TargetKind = form.get("kind").parse().map_err(|_| FieldError::new("kind", "choose a kind"))?;
    if form.get("address").is_empty() && kind != TargetKind::Pagerduty {
        return Err(FieldError::new("address", "enter the target's address"));
    }
    let optional = |text: &str| (!text.is_empty()).then(|| text.to_owned());
    Ok(NewTarget {
        name: optional(form.get("name")).unwrap_or_else(|| kind_name(kind.as_str()).to_owned()),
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
            @if permissions.add_target { (add_forms(viewer)) }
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
            td.long data-label="Kind" { (kind_name(&target.kind)) " at " (target.host) }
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

/// Renders a folded form for each kind of target.
fn add_forms(viewer: &Viewer) -> Markup {
    let refused = viewer.refused_form(FormAction::AddTarget, None);
    let forms = html! {
        div.kinds {
            @for &kind in TargetKind::ALL {
                @let name = kind_name(kind.as_str());
                @let refused = refused.filter(|form| form.get("kind").parse() == Ok(kind));
                (folded_form(&format!("add-{name}"), name, refused, &add_form(viewer, kind, refused)))
            }
        }
    };
    html! { details #add-target open[refused.is_some()] { summary { "Add a target" } (forms) } }
}

/// Renders the form with the fields that a `kind` has. The browser checks what it can, because a refusal loses the secrets.
fn add_form(viewer: &Viewer, kind: TargetKind, refused: Option<&Form>) -> Markup {
    use TargetKind::{Discord, Heartbeat, Json, Mail, Ntfy, Pagerduty, Slack, Teams};
    let (address, secret) = match kind {
        Mail => ("smtps://USER@HOST", Some("Password, if the address has a user")),
        Ntfy => ("https://SERVER/TOPIC", Some("Access token (optional)")),
        Slack | Discord | Teams => ("the webhook's URL", None),
        Json => ("the receiver's URL", Some("Signing key")),
        Heartbeat => ("the monitor's ping URL", Some("Bearer token (optional)")),
        Pagerduty => ("empty for the US service region", Some("Routing key")),
    };
    let field = |name, label, placeholder| TextField {
        name,
        label,
        placeholder,
        is_optional: true,
        ..TextField::default()
    };
    let secret_field =
        |name, label, placeholder| TextField { is_secret: true, ..field(name, label, placeholder) };
    let pattern = Some((r"\s*[A-Za-z0-9_\-]{1,64}\s*", "1 to 64 letters, digits, - and _"));
    let fields = [
        Some(TextField { is_optional: kind == Pagerduty, ..secret_field("address", "Address", address) }),
        secret.map(|label| TextField {
            is_optional: !matches!(kind, Json | Pagerduty),
            ..secret_field("password", label, "")
        }),
        (kind == Mail)
            .then_some(TextField { is_optional: false, ..field("to", "Recipients", "separated by commas") }),
        (kind == Mail).then_some(field("from", "Sender (optional)", "the first recipient")),
        (kind != Mail).then_some(secret_field("proxy", "Proxy (optional)", "http://HOST:PORT")),
        Some(TextField { pattern, ..field("name", "Name (optional)", kind_name(kind.as_str())) }),
    ];
    html! {
        form.stack method="post" {
            input type="hidden" name="kind" value=(kind.as_str());
            (viewer.page_id_field())
            @for field in fields.into_iter().flatten() { (field.render(refused)) }
            @if !matches!(kind, Heartbeat | Pagerduty) {
                label.tick {
                    input type="checkbox" name="only_needs_person" value="true"
                        checked[refused.is_some_and(|form| !form.get("only_needs_person").is_empty())];
                    "Only what requires action, and the all-clear after it"
                }
            }
            p.quiet { "Addresses and secrets are never shown again" @if refused.is_some() { ", so enter them once more" } "." }
            div.actions {
                (submit(FormAction::AddTarget, "main", "Add the target"))
                a href=(documents::url("messages#notification-targets")) { "The address of each kind" }
            }
        }
    }
}
