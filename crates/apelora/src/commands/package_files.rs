//! `apelora package-files`: generates a package's sample configuration, manual pages and shell completions.
//!
//! They are generated from the clap definitions and the table of settings, so they always match the program.

use std::fs;
use std::path::Path;

use clap_complete::Shell;

use super::completion;
use crate::cli::public_command;
use crate::command_error::CommandError;
use crate::config::sample;

/// Writes `apelora.toml`, `man/` and `completions/` into a directory.
pub(super) fn write(folder: &Path) -> Result<(), CommandError> {
    let (man, completions) = (folder.join("man"), folder.join("completions"));
    fs::create_dir_all(&man)?;
    fs::create_dir_all(&completions)?;
    fs::write(folder.join("apelora.toml"), sample())?;
    clap_mangen::generate_to(public_command(), &man)?;
    for (shell, file) in
        [(Shell::Bash, "apelora.bash"), (Shell::Zsh, "_apelora"), (Shell::Fish, "apelora.fish")]
    {
        fs::write(completions.join(file), completion::script(shell)?)?;
    }
    Ok(())
}
