//! `apelora settings show`: prints the effective settings.

use apelora_client::api::{Setting, Settings};

use super::api_client;
use crate::cli::SettingsCommand;
use crate::command_error::CommandError;
use crate::config::EnvVars;
use crate::output::{print, terminal_width};
use crate::printable::printable;
use crate::table::{Fit, Table, hanging_indent, render_fields};

pub(super) fn run(command: SettingsCommand, environment: EnvVars) -> Result<(), CommandError> {
    let SettingsCommand::Show(common) = command;
    let (client, format) = api_client::create(common, environment)?;
    let settings = api_client::block_on(client.settings())?;
    print(format, &render(&settings), &settings)
}

fn render(settings: &Settings) -> String {
    let mut text = format!(
        "{}\n\nServer\n{}",
        hanging_indent("", &settings.leader.sentence, terminal_width()),
        table(&settings.server)
    );
    if !settings.worker.is_empty() {
        text.push_str(&format!("\n\nWorker\n{}", table(&settings.worker)));
    }
    if let Some(map) = &settings.map {
        text.push_str(&format!("\n\nBMC map: {}", printable(&map.condition.to_string())));
        for line in map.problem.iter().chain(&map.warnings) {
            text.push_str(&format!("\n{}", printable(line)));
        }
    }
    if !settings.map_entries.is_empty() {
        let table = Table::new(&settings.map_entries)
            .column("Member", Fit::Full, |entry| &entry.member)
            .column("Provider", Fit::Full, |entry| &entry.provider)
            .column("Target", Fit::Truncate, |entry| &entry.target)
            .optional("UUID", Fit::Full, |entry| entry.uuid.as_ref())
            .column("Secrets", Fit::Truncate, |entry| entry.secrets.join(", "));
        let narrow = || {
            let entries = settings.map_entries.iter().map(|entry| {
                let uuid = entry.uuid.as_ref().map(|uuid| format!(", UUID {uuid}")).unwrap_or_default();
                let secrets = entry.secrets.join(", ");
                (
                    entry.member.as_str(),
                    format!("{} at {}{uuid}, secrets {secrets}", entry.provider, entry.target),
                )
            });
            render_fields(entries, terminal_width())
        };
        text.push_str(&format!("\n{}", table.render_if_it_fits(terminal_width()).unwrap_or_else(narrow)));
    }
    text
}

fn table(settings: &[Setting]) -> String {
    Table::new(settings)
        .column("Setting", Fit::Full, |setting| &setting.name)
        .column("Value", Fit::Wrap, |setting| &setting.value)
        .column("Source", Fit::Full, |setting| &setting.source)
        .render(terminal_width())
}
