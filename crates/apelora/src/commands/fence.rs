//! `apelora fence replay|explain|world`: replays and explains fencing decisions.

use std::io::{self, BufRead};

use apelora_status::replay::{ReplayError, replay};

use super::{api_client, member};
use crate::cli::{FenceCommand, FenceWorldArgs};
use crate::command_error::CommandError;
use crate::config::EnvVars;
use crate::output::print_raw;
use crate::printable::printable_json;

/// Maximum size of snapshots that must be decoded first, in bytes.
const SAVED_MAX: u64 = 64 << 20;

pub(super) fn run(command: FenceCommand, environment: EnvVars) -> Result<(), CommandError> {
    match command {
        FenceCommand::Explain(args) => member::explain(args, environment),
        FenceCommand::World(args) => print_world(args, environment),
        FenceCommand::Replay => match replay(snapshots()?, io::stdout().lock()) {
            Ok(_) => Ok(()),
            Err(ReplayError::Io { source, .. }) if source.kind() == io::ErrorKind::BrokenPipe => {
                Err(CommandError::OutputClosed)
            }
            Err(error) => Err(CommandError::from_error(&error)),
        },
    }
}

/// Prints the input of a past decision as one line of JSON.
fn print_world(args: FenceWorldArgs, environment: EnvVars) -> Result<(), CommandError> {
    let (client, _) = api_client::create(args.common, environment)?;
    let found = api_client::block_on(client.record_world(&args.record))?;
    let Some(world) = found.world else {
        return Err(CommandError::escaped(format!(
            "the input of record {} is not kept: an older version wrote the record, or it sent nothing and {} has many \
             newer ones",
            found.record, found.member
        )));
    };
    print_raw(&format!("{}\n", printable_json(&world.to_string())))
}

/// Returns standard input as UTF-8. Only input that begins like a byte-order mark is read at once.
fn snapshots() -> io::Result<Box<dyn BufRead>> {
    let mut input = io::stdin().lock();
    if matches!(input.fill_buf()?, [0xef | 0xfe | 0xff, ..]) {
        return Ok(Box::new(io::Cursor::new(apelora_text::read(input, SAVED_MAX)?)));
    }
    Ok(Box::new(input))
}
