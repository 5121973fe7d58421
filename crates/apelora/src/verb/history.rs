//! `apelora history list`: prints the history of a node.

use super::remote;
use crate::cli::{History, OneNode};
use crate::config::EnvVars;
use crate::failure::Failure;
use crate::output::{columns, print};
use crate::printable::second;
use crate::table::{Fit, Table};

pub(super) fn run(verb: History, environment: EnvVars) -> Result<(), Failure> {
    let History::List(OneNode { node, remote }) = verb;
    let (client, format) = remote::client(remote, environment)?;
    let records = remote::wait(client.history(&node))?;
    let table = Table::new(&records)
        .optional("When", Fit::Whole, |record| record.created_at.as_deref().map(second))
        .optional("Severity", Fit::Whole, |record| record.severity.as_ref())
        .optional("Type", Fit::Whole, |record| record.event_type.as_ref())
        .optional("User", Fit::Cut, |record| record.user.as_ref())
        .optional("Project", Fit::Cut, |record| record.project.as_ref())
        .optional("Event", Fit::Cut, |record| record.event.as_ref());
    print(format, &table.render(columns()), &records)
}
