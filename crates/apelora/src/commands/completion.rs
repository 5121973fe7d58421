//! `apelora completion`: prints a shell's completion script.

use clap_complete::Shell;

use crate::cli;
use crate::command_error::CommandError;
use crate::output::print_raw;

pub(super) fn print(shell: Shell) -> Result<(), CommandError> {
    // The generator panics if it cannot write, so it must not get standard output.
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut cli::public_command(), "apelora", &mut script);
    print_raw(&String::from_utf8_lossy(&script))
}
