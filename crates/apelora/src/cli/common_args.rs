//! Options that several commands share.

use std::path::PathBuf;

use clap::Args;

use crate::config::{
    ClientSettings, Configuration, DatabaseOptions, EnvVars, Flags, Loaded, Provenance, Sources, UsageError,
    load, load_for_database, load_installed, load_with_account,
};
use crate::output::Format;

/// The settings of a command.
#[derive(Debug, Args)]
pub(crate) struct ConfigArgs<C: Configuration> {
    /// TOML file with settings [default: /etc/apelora/apelora.toml, if it exists] [env: APELORA_CONFIG]
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) settings: Flags<C>,
}

impl<C: Configuration> ConfigArgs<C> {
    /// Loads the configuration from all sources.
    ///
    /// # Errors
    /// Fails on the first setting that is unknown, out of range or in conflict with another.
    pub(crate) fn load(self, environment: EnvVars) -> Result<(C, Provenance), UsageError> {
        load_installed(self.sources(environment))
            .map(|Loaded { config, provenance, .. }| (config, provenance))
    }

    /// Loads the configuration of a command that works on the database. See [`load_for_database`].
    pub(crate) fn load_for_database(self, environment: EnvVars) -> Result<(C, Provenance), UsageError> {
        load_for_database(self.sources(environment))
    }

    /// Like [`Self::load_for_database`], but leaves it to the command to become the service's user.
    pub(crate) fn load_with_account(self, environment: EnvVars) -> Result<Loaded<C>, UsageError> {
        load_with_account(self.sources(environment))
    }

    /// Loads the configuration of the server or the worker. Whoever names the file has also chosen the user and the
    /// environment.
    pub(crate) fn load_for_service(self, environment: EnvVars) -> Result<(C, Provenance), UsageError> {
        let sources = self.sources(environment);
        if sources.named_file().is_some() { load(&sources) } else { load_for_database(sources) }
    }

    pub(crate) fn sources(self, environment: EnvVars) -> Sources<C> {
        Sources { file: self.config, environment, flags: self.settings }
    }
}

/// The settings and the output format of a command.
#[derive(Debug, Args)]
pub(crate) struct CommonArgs<C: Configuration> {
    #[command(flatten)]
    pub(crate) config: ConfigArgs<C>,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}

/// Options of commands that use the database.
pub(crate) type DbArgs = CommonArgs<DatabaseOptions>;
/// Options of the client commands, which call the HTTP API.
pub(crate) type ClientArgs = CommonArgs<ClientSettings>;

/// The output format.
#[derive(Debug, Args)]
pub(crate) struct OutputArgs {
    /// Output format
    #[arg(long, value_enum, default_value_t = Format::Text)]
    pub(crate) format: Format,
}
