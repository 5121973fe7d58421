//! `apelora package-files`: generates a package's sample configuration, manual pages and shell completions.
//!
//! They are generated from the clap definitions and the table of settings, so they always match the program.

use std::fs;
use std::path::Path;

use clap::{Command, CommandFactory as _};
use clap_complete::Shell;

use crate::cli::Cli;
use crate::command_error::CommandError;
use crate::config::sample;

/// Writes `apelora.toml`, `man/` and `completions/` into a directory.
pub(super) fn write(folder: &Path) -> Result<(), CommandError> {
    let (man, completions) = (folder.join("man"), folder.join("completions"));
    fs::create_dir_all(&man)?;
    fs::create_dir_all(&completions)?;
    fs::write(folder.join("apelora.toml"), sample())?;
    clap_mangen::generate_to(without_hidden(&Cli::command()), &man)?;
    for shell in [Shell::Bash, Shell::Zsh, Shell::Fish] {
        clap_complete::generate_to(shell, &mut without_hidden(&Cli::command()), "apelora", &completions)?;
    }
    Ok(())
}

/// Returns the clap definition without its hidden subcommands.
fn without_hidden(command: &Command) -> Command {
    let (visible, name) = (command.get_subcommands().filter(|c| !c.is_hide_set()).cloned(), "apelora");
    let about = command.get_about().cloned().unwrap_or_default();
    Command::new(name)
        .version(env!("CARGO_PKG_VERSION"))
        .about(about)
        .disable_help_subcommand(true)
        .subcommand_required(true)
        .subcommands(visible.collect::<Vec<_>>())
}
