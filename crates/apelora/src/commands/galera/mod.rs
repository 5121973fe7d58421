//! `apelora galera`: the decisions of the script `apelora-galera`, which gathers the facts and acts on the answer.
//!
//! Three decisions can split the database or lose data: who starts alone, when MariaDB is killed, and whose
//! data wins. They are therefore pure functions with table tests. Without an answer, the script kills nothing
//! and starts no host alone.
//!
//! * `set-hosts` changes only the list that a host uses at its next start: Galera's majority counts the
//!   connected hosts. A `join` backs up and replaces the database that `leave` left, and no other.
//! * A host cannot start without the script after all hosts have stopped. So the package's removal keeps a
//!   copy of the script in `/var/lib/apelora-galera`, and the purge runs its `leave`.
//! * The watchdog exists because, in Galera 26.4.23, a host that has just joined can send an incomplete state
//!   transfer. The receiver then leaves the cluster, but MariaDB keeps running.

mod recover;
mod start;
mod watchdog;

use std::io;
use std::path::Path;

use crate::cli::GaleraCommand;
use crate::command_error::CommandError;
use crate::local::files::{at, optional};
use crate::output::print_raw;

pub(super) fn run(command: GaleraCommand) -> Result<(), CommandError> {
    let answer = match command {
        GaleraCommand::Start { data, started_alone, hosts } => start::decide(&start::Facts {
            grastate: &read(&data.join("grastate.dat"))?,
            gvwstate: &read(&data.join("gvwstate.dat"))?,
            started_alone: read(&started_alone)?.trim(),
            hosts,
        })
        .to_string(),
        GaleraCommand::Watch { data, interval, memory } => {
            let status = io::read_to_string(io::stdin())?;
            let state = watchdog::state(&status, &read(&data.join("grastate.dat"))?);
            let (action, memory) = watchdog::decide(&watchdog::Memory::parse(&memory), state, interval);
            format!("{action}\n{memory}")
        }
        GaleraCommand::Recover { hosts, own, running, position, arguments } => {
            let answer = recover::check(&hosts, &own, &running, &arguments).and_then(|known| {
                position.map_or(Ok("go-on".to_owned()), |ours| Ok(known.decide(&ours)?.to_string()))
            });
            answer.unwrap_or_else(|reason| format!("refuse {reason}"))
        }
    };
    print_raw(&format!("{answer}\n"))
}

/// Reads a file of Galera or of the script. A missing one is empty.
fn read(path: &Path) -> Result<String, CommandError> {
    let bytes = optional(std::fs::read(path)).map_err(at(path))?;
    Ok(String::from_utf8_lossy(&bytes.unwrap_or_default()).into_owned())
}
