//! The card of the Settings page that enables and disables HA.

use apelora_api::Settings;
use maud::{Markup, html};

use crate::form::{FormAction, folded_form, submit, text_field};
use crate::layout::{Section, Viewer};
use crate::member_state::{Tone, badge};
use crate::settings::SettingsPermissions;

/// Renders the card. Without a recent report of the leader, it offers both changes.
pub(crate) fn card(viewer: &Viewer, settings: &Settings, permissions: SettingsPermissions) -> Markup {
    let leader = &settings.leader;
    let dry_run = settings.next_dry_run.or(leader.dry_run).filter(|_| leader.current);
    html! {
        section #protection.card {
            h2 { "High availability" }
            p {
                @match dry_run {
                    Some(false) => {
                        (badge(Tone::Fine, "Enabled")) " If " a href=(Section::Servers.url()) { "a protected server" }
                        " fails, Apelora restarts its movable instances on other servers."
                    }
                    Some(true) => { (badge(Tone::Wait, "Disabled")) " Nothing is powered off or restarted." }
                    None => { (badge(Tone::Wrong, "Unknown")) " No leading worker has reported lately." }
                }
            }
            @if permissions.enable && dry_run != Some(false) {
                (form(viewer, FormAction::Enable, "Enable HA", "A server that has failed already may be powered off at once."))
            }
            @if permissions.disable && dry_run != Some(true) {
                (form(viewer, FormAction::Disable, "Disable HA", "Until somebody enables it again, every failure requires manual action."))
            }
        }
    }
}

fn form(viewer: &Viewer, action: FormAction, text: &str, consequence: &str) -> Markup {
    let refused = viewer.refused_form(action, None);
    let content = html! {
        p { (consequence) }
        form.row method="post" {
            (viewer.page_id_field())
            (text_field(refused, "reason", "Why?", ""))
            (submit(action, "grave", text))
        }
    };
    folded_form(action.as_str(), &format!("{text}…"), refused, &content)
}
