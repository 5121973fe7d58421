//! Options that several commands share.

use std::path::PathBuf;

use clap::Args;

use crate::config::{
    ClientSettings, Configuration, DatabaseOptions, EnvVars, Flags, Provenance, Sources, UsageError, load,
};
use crate::output::Format;

/// The settings of a command.
#[derive(Debug, Args)]
pub(crate) struct ConfigArgs<C: Configuration> {
    /// TOML file with settings [env: APELORA_CONFIG]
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
        load(&Sources { file: self.config, environment, flags: self.settings })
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
