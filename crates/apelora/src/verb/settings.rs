//! `apelora settings show`: prints the effective settings.

use apelora_client::api::{Setting, Settings};

use super::remote;
use crate::cli;
use crate::config::EnvVars;
use crate::failure::Failure;
use crate::output::{columns, print};
use crate::printable::printable;
use crate::table::{Fit, Table};

pub(super) fn run(verb: cli::Settings, environment: EnvVars) -> Result<(), Failure> {
    let cli::Settings::Show(remote) = verb;
    let (client, format) = remote::client(remote, environment)?;
    let settings = remote::wait(client.settings())?;
    print(format, &text(&settings), &settings)
}

fn text(of: &Settings) -> String {
    let mut text = format!("{}\n\nServer\n{}", printable(&of.leader.sentence), table(&of.server));
    if !of.worker.is_empty() {
        text.push_str(&format!("\n\nWorker\n{}", table(&of.worker)));
    }
    if let Some(map) = &of.map {
        text.push_str(&format!("\n\nBMC map: {}", printable(&map.condition.to_string())));
        for line in map.problem.iter().chain(&map.warnings) {
            text.push_str(&format!("\n{}", printable(line)));
        }
    }
    if !of.map_entries.is_empty() {
        let table = Table::new(&of.map_entries)
            .column("Member", Fit::Whole, |entry| &entry.member)
            .column("Provider", Fit::Whole, |entry| &entry.provider)
            .column("Target", Fit::Cut, |entry| &entry.target)
            .optional("UUID", Fit::Whole, |entry| entry.uuid.as_ref())
            .column("Secrets", Fit::Cut, |entry| entry.secrets.join(", "));
        text.push_str(&format!("\n{}", table.render(columns())));
    }
    text
}

fn table(of: &[Setting]) -> String {
    Table::new(of)
        .column("Setting", Fit::Whole, |setting| &setting.name)
        .column("Value", Fit::Cut, |setting| &setting.value)
        .column("Source", Fit::Whole, |setting| &setting.source)
        .render(columns())
}
