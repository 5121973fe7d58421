//! `apelora history list`: prints the history of a node.

use super::api_client;
use crate::cli::{HistoryCommand, NodeArgs};
use crate::command_error::CommandError;
use crate::config::EnvVars;
use crate::output::{print, terminal_width};
use crate::printable::whole_seconds;
use crate::table::{Fit, Table};

pub(super) fn run(command: HistoryCommand, environment: EnvVars) -> Result<(), CommandError> {
    let HistoryCommand::List(NodeArgs { node, common }) = command;
    let (client, format) = api_client::create(common, environment)?;
    let records = api_client::block_on(client.history(&node))?;
    let table = Table::new(&records)
        .optional("When", Fit::Full, |record| record.created_at.as_deref().map(whole_seconds))
        .optional("Severity", Fit::Full, |record| record.severity.as_ref())
        .optional("Type", Fit::Full, |record| record.event_type.as_ref())
        .optional("User", Fit::Truncate, |record| record.user.as_ref())
        .optional("Project", Fit::Truncate, |record| record.project.as_ref())
        .optional("Event", Fit::Truncate, |record| record.event.as_ref());
    print(format, &table.render(terminal_width()), &records)
}
