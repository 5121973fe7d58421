//! The `apelora` binary: the command line, and the startup of all processes.
//!
//! Results go to standard output, everything else to standard error. Exit codes: 0 success, 1 refused or failed, 2
//! wrong usage or an invalid setting. `apelora status` has exit codes of its own.

mod advice;
mod cli;
mod colour;
mod commands;
#[cfg(test)]
#[path = "../../apelora-host/src/generated_docs.rs"]
mod generated_docs;
mod human_time;
mod interruption;
mod logging;
mod long_list;
mod node_list;
mod output;
mod prompt;
mod system;
mod table;

use std::process::ExitCode;

use apelora_host::command_error;
use apelora_host::{
    account, cleanup, config, file_update, filesystem, galera, local, outage_notifier, printable, repair,
    sharing, signals, systemd, upgrade,
};

/// A page of nodes is thousands of small strings, on which the C library's allocator spends a sixth of a request.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    commands::completion::answer_shell();
    let cli = cli::try_parse(std::env::args_os()).unwrap_or_else(|error| error.exit());
    match commands::run(cli, system::environment()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            output::print_error(&failure);
            ExitCode::from(failure.exit_code())
        }
    }
}
