//! Helpers shared by the client commands, which call the HTTP API.

use apelora_client::{Client, ClientError};
use serde::Serialize;

use crate::cli::Remote;
use crate::config::{EnvVars, openstack};
use crate::failure::Failure;
use crate::output::{Format, print};
use crate::printable::printable;
use crate::system::single_thread_runtime;

/// Creates the client for a command. Also returns the output format.
pub(super) fn client(remote: Remote, environment: EnvVars) -> Result<(Client, Format), Failure> {
    let variables = openstack(&environment)?;
    let (settings, _) = remote.process.load(environment)?;
    Ok((Client::new(settings.with(variables))?, remote.output.format))
}

/// Runs client requests to completion, blocking the current thread.
pub(super) fn wait<T>(work: impl Future<Output = Result<T, ClientError>>) -> Result<T, Failure> {
    Ok(single_thread_runtime()?.block_on(work)?)
}

/// Prints what was done: a sentence, or a JSON object.
pub(super) fn done(format: Format, sentence: &str, json: &impl Serialize) -> Result<(), Failure> {
    print(format, &printable(sentence), json)
}
