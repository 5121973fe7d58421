//! Options that several commands share.

use std::path::PathBuf;

use clap::Args;

use super::Flags;
use crate::config::{
    self, ClientSettings, Configuration, DatabaseOptions, EnvVars, Loaded, Provenance, UsageError,
};
use crate::output::{Format, print_message};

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
        self.load_installed(environment).map(|loaded| (loaded.config, loaded.provenance))
    }

    /// Like [`Self::load`], and also returns the service's user.
    pub(crate) fn load_installed(self, environment: EnvVars) -> Result<Loaded<C>, UsageError> {
        config::load_installed(self.sources(environment), print_message)
    }

    /// Loads the configuration of a command that works on the database. From here on, root is the service's user.
    ///
    /// Call it before any thread is started.
    pub(crate) fn load_for_database(self, environment: EnvVars) -> Result<(C, Provenance), UsageError> {
        let Loaded { config, provenance, account } = self.load_with_account(environment)?;
        account.map_or(Ok(()), |account| account.enter()).map_err(UsageError::new)?;
        Ok((config, provenance))
    }

    /// Like [`Self::load_for_database`], but leaves it to the command to become the service's user.
    pub(crate) fn load_with_account(self, environment: EnvVars) -> Result<Loaded<C>, UsageError> {
        config::load_with_account(self.sources(environment), print_message)
    }

    /// Loads the configuration of the server or the worker. Whoever names the file has also chosen the user and the
    /// environment.
    pub(crate) fn load_for_service(self, environment: EnvVars) -> Result<(C, Provenance), UsageError> {
        let sources = self.sources(environment.clone());
        if sources.named_file().is_some() {
            config::load(&sources)
        } else {
            self.load_for_database(environment)
        }
    }

    fn sources(&self, environment: EnvVars) -> config::Sources {
        config::Sources {
            file: self.config.clone(),
            environment,
            flags: self.settings.values.clone(),
            variable_files: Vec::new(),
        }
    }
}

/// The options of the server and of the gateway.
#[derive(Debug, Args)]
pub(crate) struct ServiceArgs<C: Configuration> {
    /// Only check the settings and the files that they name, not the database. Prints nothing if they are valid, and exits with 2 if they are not
    #[arg(long)]
    pub(crate) check: bool,
    #[command(flatten)]
    pub(crate) config: ConfigArgs<C>,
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
