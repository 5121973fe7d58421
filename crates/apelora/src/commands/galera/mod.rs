//! `apelora galera`: the decisions and the risky steps of the script `apelora-galera`.
//!
//! The decisions are pure functions in the crate `apelora-galera`. Without an answer, the script kills nothing, and
//! MariaDB does not start.
//!
//! * `set-hosts` changes only the list that a host uses at its next start: Galera's majority counts the
//!   connected hosts. A join backs up and replaces the database that `leave` left, and no other.
//! * A host cannot start without the script after all hosts have stopped. So the package's removal keeps a
//!   copy of the script in `/var/lib/apelora-galera`, and the purge runs its `leave`.
//! * The watchdog exists because, in Galera 26.4.23, a host that has just joined can send an incomplete state
//!   transfer. The receiver then leaves the cluster, but MariaDB keeps running.

use std::io;

use apelora_galera::watchdog;

use crate::cli::GaleraCommand;
use crate::command_error::CommandError;
use crate::config::{EnvVars, Installation};
use crate::galera::gate::{self, Start};
use crate::galera::{Galera, joined, manual, read_or_empty as read};
use crate::output::{print_line, print_message, print_raw};
use crate::printable::printable;

pub(super) fn run(command: GaleraCommand, environment: &EnvVars) -> Result<(), CommandError> {
    let galera = || Galera::required(&Installation::new(environment));
    let answer = match command {
        GaleraCommand::Watch { data, interval, memory } => {
            let status = io::read_to_string(io::stdin())?;
            let state = watchdog::state(&status, &read(&data.join("grastate.dat"))?);
            let (action, memory) = watchdog::decide(&watchdog::Memory::parse(&memory), state, interval);
            format!("{action}\n{memory}")
        }
        GaleraCommand::Gate { new_cluster } => match gate::run(&galera()?, new_cluster, &print_message)? {
            Start::Bootstrap => "bootstrap".to_owned(),
            Start::Join => "join".to_owned(),
        },
        GaleraCommand::BeforeStop => return joined::before_stop(&galera()?),
        GaleraCommand::Settle => return joined::settle(&galera()?),
        GaleraCommand::Order { lost } => {
            let host = manual::order(&galera()?, lost.into_iter().collect(), &print_message)?;
            format!(
                "The database works on {}. The other remaining hosts are joining it; `apelora-galera status` shows when they have.",
                printable(&host)
            )
        }
        GaleraCommand::ForgetHistory => return manual::forget_history(&galera()?),
        GaleraCommand::Explain => return explain(&galera()?),
    };
    print_raw(&format!("{answer}\n"))
}

fn explain(galera: &Galera) -> Result<(), CommandError> {
    let Some(diagnosis) = manual::explain(galera)? else { return Ok(()) };
    print_line(&printable(&diagnosis.cause))?;
    let command = diagnosis.command.filter(|command| command != apelora_galera::STATUS_COMMAND);
    command.map_or(Ok(()), |command| print_line(&format!("  {command}")))
}
