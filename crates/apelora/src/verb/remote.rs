//! Helpers shared by the client commands, which call the HTTP API.

use apelora_client::{Client, ClientError};
use serde::Serialize;

use crate::cli::Remote;
use crate::config::{ClientSettings, EnvVars, UsageError, openstack};
use crate::failure::Failure;
use crate::output::{Format, print};
use crate::printable::printable;

/// Creates the client for a command. Also returns the output format.
pub(super) fn client(remote: Remote, environment: EnvVars) -> Result<(Client, Format), Failure> {
    let variables = openstack(&environment)?;
    let (settings, _) = remote.process.load(environment)?;
    Ok((of(settings, variables)?, remote.output.format))
}

/// Creates a client from settings and `OS_*` variables.
pub(super) fn of(settings: ClientSettings, variables: apelora_client::Variables) -> Result<Client, Failure> {
    Ok(Client::new(settings.with(variables))?)
}

/// Runs client requests to completion, blocking the current thread.
pub(super) fn wait<T>(work: impl Future<Output = Result<T, ClientError>>) -> Result<T, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    Ok(runtime.block_on(work)?)
}

/// Prints what was done: a sentence, or a JSON object.
pub(super) fn done(format: Format, sentence: &str, json: &impl Serialize) -> Result<(), Failure> {
    print(format, &printable(sentence), json)
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        match error {
            ClientError::Setting(_) | ClientError::Input(_) => Self::Usage(UsageError::new(error)),
            // Text from the server is untrusted.
            error => match Self::because(&error) {
                Self::Failed(text) => Self::Failed(printable(&text).into_owned()),
                other => other,
            },
        }
    }
}
