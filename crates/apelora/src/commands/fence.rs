//! `apelora fence replay|explain`: replays and explains fencing decisions.

use std::io;

use apelora_fencing::replay::{ReplayError, replay};

use super::member;
use crate::cli::FenceCommand;
use crate::command_error::CommandError;
use crate::config::EnvVars;

pub(super) fn run(command: FenceCommand, environment: EnvVars) -> Result<(), CommandError> {
    match command {
        FenceCommand::Explain(args) => member::explain(args, environment),
        FenceCommand::Replay => match replay(io::stdin().lock(), io::stdout().lock()) {
            Ok(_) => Ok(()),
            Err(ReplayError::Io { source, .. }) if source.kind() == io::ErrorKind::BrokenPipe => {
                Err(CommandError::OutputClosed)
            }
            Err(error) => Err(CommandError::from_error(&error)),
        },
    }
}
