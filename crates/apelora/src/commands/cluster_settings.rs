//! Finds the cluster for the commands that talk both to Apelora's API and to Incus.

use std::path::PathBuf;

use apelora_client::Client;
use apelora_client::api::Setting;
use apelora_worker::IncusConfig;

use super::api_client;
use crate::cli::{ClientArgs, ConfigArgs, Flags};
use crate::command_error::CommandError;
use crate::config::EnvVars;
use crate::output::Format;

/// The beginning of the name of a demo's temporary folder.
pub(super) const DEMO_FOLDER_PREFIX: &str = "apelora-demo-";
/// The name of the database in that folder.
pub(super) const DEMO_DATABASE: &str = "demo.db";

/// The sources of the settings by which a command reaches the cluster.
pub(super) struct ClusterSettings {
    file: Option<PathBuf>,
    flags: Flags<IncusConfig>,
    environment: EnvVars,
}

/// Like [`api_client::create`]. If the API is that of the user's demo, so is the cluster.
pub(super) fn create(
    common: ClientArgs,
    flags: Flags<IncusConfig>,
    environment: EnvVars,
) -> Result<(Client, Format, ClusterSettings), CommandError> {
    let file = common.config.config.clone();
    let (config, format) = api_client::configure(common, environment.clone())?;
    #[cfg(feature = "demo")]
    let environment = match apelora_demo::RunningDemo::serving(&config, &environment) {
        Some(demo) => demo.environment(environment),
        None => environment,
    };
    Ok((Client::new(config)?, format, ClusterSettings { file, flags, environment }))
}

impl ClusterSettings {
    /// Loads the settings in the same way as the worker. Refuses to pair the API of a demo with another cluster.
    pub(super) fn load(&self, client: &Client) -> Result<IncusConfig, CommandError> {
        let (incus, _) = ConfigArgs { config: self.file.clone(), settings: self.flags.clone() }
            .load(self.environment.clone())?;
        // A demo shows its settings to everybody.
        if let Ok(settings) = api_client::block_on(client.settings())
            && value(&settings.server, "APELORA_DATABASE_URL")
                .is_some_and(|url| url.contains(DEMO_FOLDER_PREFIX) && url.ends_with(DEMO_DATABASE))
        {
            let simulated = value(&settings.worker, "APELORA_INCUS_URL").unwrap_or_default();
            if !incus.urls.iter().all(|url| simulated.split(',').any(|own| own == url)) {
                return Err(CommandError::escaped(
                    "this API is a demo's, and the command would reach a cluster outside it; run it in the demo's shell, \
                     as the user who started the demo:",
                )
                .advising("apelora demo shell"));
            }
        }
        Ok(incus)
    }
}

fn value<'a>(settings: &'a [Setting], name: &str) -> Option<&'a str> {
    settings.iter().find(|setting| setting.name == name).map(|setting| setting.value.as_str())
}
