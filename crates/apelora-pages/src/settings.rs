//! The Settings page.

use apelora_api::{MapEntry, Setting, Settings, Target};
use apelora_status::document::{MapCondition, ValueSource};
use maud::{Markup, html};

use crate::failure_timeline::protocol_name;
use crate::headline::Headline;
use crate::layout::{Section, Viewer};
use crate::member_state::Tone;
use crate::text::{count, prose, sentence, server_url};
use crate::{documents, switch, targets};

/// The changes that the user may make on the Settings page.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SettingsPermissions {
    /// Enable HA.
    pub enable: bool,
    /// Disable HA.
    pub disable: bool,
    /// Add a notification target.
    pub add_target: bool,
    /// Remove one.
    pub remove_target: bool,
    /// Send it a test notification.
    pub test_target: bool,
}

/// Renders the Settings page. `targets` is `None` if the user may not see them.
pub fn settings(
    viewer: &Viewer,
    settings: &Settings,
    targets: Option<&[Target]>,
    permissions: SettingsPermissions,
) -> String {
    let targets = html! { @if let Some(all) = targets { (targets::card(viewer, all, permissions)) } };
    if viewer.findings_on_holds.is_some() {
        let headline = Headline::new(Tone::Fine, "This site keeps holds, and has no cluster.");
        let content =
            html! { (headline.render(None)) (targets) (card("server", "This server", &settings.server)) };
        return viewer.page(Some(Section::Settings), "Settings", &content);
    }
    let content = html! {
        (headline(settings).render(None))
        (switch::card(viewer, settings, permissions))
        (targets)
        section #map.card {
            h2 { "BMCs of the servers" }
            @if settings.map_entries.is_empty() {
                p.quiet { "The BMC map has no entries." }
            } @else {
                details #map-entries {
                    summary { "Their addresses, hardware and secrets" }
                    (map_table(&settings.map_entries))
                }
            }
            @if let Some(digest) = settings.map.as_ref().and_then(|map| map.sha256.as_ref()) {
                p.quiet { "SHA-256 of the file: " code.long { (digest) } }
            }
        }
        (card("worker", "Worker", &settings.worker))
        (card("server", "This server", &settings.server))
    };
    viewer.page(Some(Section::Settings), "Settings", &content)
}

fn headline(settings: &Settings) -> Headline {
    let entries = count(settings.map_entries.len(), "server");
    let Some(map) = &settings.map else {
        return Headline::new(Tone::Wait, "No worker has reported its settings yet.")
            .with_detail(settings.leader.sentence.as_str());
    };
    if !settings.leader.current {
        return Headline::new(Tone::Wait, "The worker's settings and the BMC map may be outdated.")
            .with_detail(settings.leader.sentence.as_str());
    }
    let valid = format!("The BMC map is valid and names the BMCs of {entries}.");
    let (tone, title) = match map.condition {
        MapCondition::Valid => (Tone::Fine, valid.as_str()),
        MapCondition::None => (Tone::Wait, "There is no BMC map, so no server is ever powered off."),
        _ => (Tone::Wrong, "The BMC map is invalid. No server is powered off until it is corrected."),
    };
    let problems = map.problem.iter().chain(&map.warnings);
    problems.fold(Headline::new(tone, title), |headline, problem| headline.with_detail(sentence(problem)))
}

fn map_table(entries: &[MapEntry]) -> Markup {
    html! {
        table.stacked {
            thead { tr { th { "Server" } th { "BMC" } th { "Hardware" } th { "Secrets, by name" } } }
            tbody {
                @for entry in entries {
                    tr {
                        th scope="row" { a href=(server_url(&entry.member)) { (entry.member) } }
                        td data-label="BMC" { (protocol_name(entry.provider.as_str())) " · " span.long { (entry.target) } }
                        td data-label="Hardware" { @if let Some(uuid) = &entry.uuid { code.long { (uuid) } } }
                        td data-label="Secrets" { @for secret in &entry.secrets { code.long { (secret) } " " } }
                    }
                }
            }
        }
    }
}

/// Renders the settings of one process. Those that nobody has set are folded away.
fn card(id: &str, title: &str, settings: &[Setting]) -> Markup {
    let (defaults, chosen): (Vec<_>, Vec<_>) =
        settings.iter().partition(|it| it.source == ValueSource::Default);
    html! {
        @if !settings.is_empty() {
            section.card id=(id) {
                h2 { (title) }
                @if !chosen.is_empty() { (table(&chosen)) }
                @if !defaults.is_empty() {
                    details id={ (id) "-defaults" } {
                        summary { (count(defaults.len(), "setting")) " with the default value" }
                        (table(&defaults))
                    }
                }
            }
        }
    }
}

fn table(settings: &[&Setting]) -> Markup {
    html! {
        table.stacked.settings {
            thead { tr { th { "Setting" } th { "Value" } th { "From" } th { "Meaning" } } }
            tbody {
                @for setting in settings {
                    @let documented = key_and_meaning(&setting.name);
                    tr {
                        th scope="row" {
                            @if let Some((key, _)) = documented { code.long { (key) } br; }
                            code.long.quiet { (setting.name) }
                        }
                        td data-label="Value" {
                            @if setting.value.is_empty() { span.quiet { "not set" } } @else { span.long { (setting.value) } }
                        }
                        td data-label="From" { (source_label(&setting.source)) }
                        td.quiet.long { @if let Some((_, meaning)) = documented { (prose(meaning)) } }
                    }
                }
            }
        }
    }
}

/// Returns the key in the configuration file and the description of the environment variable `name`.
///
/// They come from the table in `docs/settings.md`, which a test keeps equal to the program's settings.
fn key_and_meaning(name: &str) -> Option<(&'static str, &'static str)> {
    documents::markdown("settings")?.lines().find_map(|row| {
        let mut cells = row.strip_circumfix("| ", " |")?.splitn(5, " | ");
        let key = cells.next()?.trim_matches('`');
        (cells.next()?.trim_matches('`') == name).then_some((key, cells.nth(2)?))
    })
}

fn source_label(source: &ValueSource) -> Markup {
    html! {
        @match source {
            ValueSource::Default => span.quiet { "default" },
            ValueSource::File => "configuration file",
            ValueSource::Flag => "command line",
            ValueSource::Environment => "environment",
        }
    }
}
