//! Helpers shared by the client commands, which call the HTTP API.

use apelora_client::{Client, ClientConfig, ClientError};
use serde::Serialize;

use crate::cli::ClientArgs;
use crate::command_error::CommandError;
use crate::config::{ClientUser, EnvVars};
use crate::output::{Format, print, print_message};
use crate::printable::printable;
use crate::system::single_thread_runtime;

/// Creates the client for a command. Also returns the output format.
pub(super) fn create(common: ClientArgs, environment: EnvVars) -> Result<(Client, Format), CommandError> {
    let (config, format) = configure(common, environment)?;
    Ok((Client::new(config)?, format))
}

/// Like [`create`], for a command that needs to know the client's configuration.
pub(super) fn configure(
    common: ClientArgs,
    environment: EnvVars,
) -> Result<(ClientConfig, Format), CommandError> {
    let variables = environment.clone();
    let (settings, _) = common.config.load(environment)?;
    let config = ClientUser::config_or_cloud(&variables, settings, print_message)?;
    let on_warning = |warning: &str| print_message(&format!("warning: {}", printable(warning)));
    Ok((ClientConfig { on_warning, ..config }, common.output.format))
}

/// Runs client requests to completion, blocking the current thread.
pub(super) fn block_on<T>(requests: impl Future<Output = Result<T, ClientError>>) -> Result<T, CommandError> {
    Ok(single_thread_runtime()?.block_on(requests)?)
}

/// Prints `sentence` (escaped for the terminal) or `json`, depending on `format`.
pub(super) fn print_result(
    format: Format,
    sentence: &str,
    json: &impl Serialize,
) -> Result<(), CommandError> {
    print(format, &printable(sentence), json)
}
