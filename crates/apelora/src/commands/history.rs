//! `apelora history list`: prints the history of a node.

use super::api_client;
use crate::cli::{HistoryCommand, NodeArgs};
use crate::command_error::CommandError;
use crate::config::EnvVars;
use crate::output::{print, terminal_width};
use crate::printable::{short_time, whole_seconds};
use crate::table::{Fit, Table};

/// On a narrower terminal, the event takes in the columns that are rarely of interest.
const WIDE_TERMINAL: usize = 160;

pub(super) fn run(command: HistoryCommand, environment: EnvVars) -> Result<(), CommandError> {
    let HistoryCommand::List(NodeArgs { node, common }) = command;
    let (client, format) = api_client::create(common, environment)?;
    let node = super::node::ident(&client, node)?;
    let records = api_client::block_on(client.history(&node))?;
    if let width @ Some(..WIDE_TERMINAL) = terminal_width() {
        let table = Table::new(&records)
            .optional("When (UTC)", Fit::Full, |record| record.created_at.as_deref().map(short_time))
            .column("Event", Fit::Wrap, |record| {
                let severity = record.severity.as_deref().filter(|severity| *severity != "INFO");
                let severity = severity.map(|severity| format!("{severity}: ")).unwrap_or_default();
                let user = record.actor().map(|user| format!(" (by {user})")).unwrap_or_default();
                format!("{severity}{}{user}", record.event.as_deref().unwrap_or_default())
            });
        return print(format, &table.render(width), &records);
    }
    let table = Table::new(&records)
        .optional("When", Fit::Full, |record| record.created_at.as_deref().map(whole_seconds))
        .optional("Severity", Fit::Full, |record| record.severity.as_ref())
        .optional("Type", Fit::Full, |record| record.event_type.as_ref())
        .optional("User", Fit::Truncate, |record| record.actor())
        .optional("Project", Fit::Truncate, |record| record.project.as_ref())
        .optional("Event", Fit::Wrap, |record| record.event.as_ref());
    print(format, &table.render(terminal_width()), &records)
}
