//! Redirects a host's commands to the demo that this terminal talks to, or refuses them.

use apelora_demo::{RunningDemo, is_set};

use crate::cli::{BmcCommand, Command, ConfigArgs};
use crate::command_error::CommandError;
use crate::config::{Configuration, EnvVars};

/// Returns the environment for `command`. One that works on a host's files follows `apelora status` into a demo.
///
/// # Errors
/// Fails if the command is meant for a demo, which has nothing for it to work on.
pub(in crate::commands) fn confine(command: &Command, environment: EnvVars) -> Result<EnvVars, CommandError> {
    let is_simulated = match command {
        Command::Bmc(command) if lacks_own_settings(command) && !is_set(&environment, "APELORA_BMC_MAP") => {
            true
        }
        Command::Setup(_)
        | Command::Host(_)
        | Command::Config(_)
        | Command::Https(_)
        | Command::Lease(_)
        | Command::NetworkLease(_) => false,
        _ => return Ok(environment),
    };
    match RunningDemo::in_place_of_host(&environment) {
        None => Ok(environment),
        Some(demo) if is_simulated => Ok(demo.environment(environment)),
        Some(demo) => Err(CommandError::escaped(format_args!(
            "this command works on a real host, but this terminal talks to the demo at {}; end the demo \
             first, or see its servers and their valves:",
            demo.url()
        ))
        .advising("apelora member list")),
    }
}

/// Whether `command` takes all its settings from the host.
fn lacks_own_settings(command: &BmcCommand) -> bool {
    fn is_empty<C: Configuration>(args: &ConfigArgs<C>) -> bool {
        args.config.is_none() && args.settings.values.is_empty()
    }
    match command {
        BmcCommand::Add(args) => is_empty(&args.config),
        BmcCommand::Check(args) => args.unmapped.address.is_none() && is_empty(&args.common.config),
        BmcCommand::Record(args) => args.unmapped.address.is_none() && is_empty(&args.config),
        BmcCommand::Certificate(args) => is_empty(&args.common.config),
        BmcCommand::Map(args) => is_empty(&args.config),
        BmcCommand::Trust(_) => false,
    }
}
