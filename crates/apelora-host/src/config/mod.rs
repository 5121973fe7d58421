//! Loads the configuration of a process. Later sources override earlier ones: defaults, TOML file, environment, flags.
//!
//! The sources are parameters, so that tests can supply them. Only `main` reads the real environment. An
//! invalid setting aborts startup with a one-line error that names the setting, its source and what to do.
//!
//! To add a setting, add a field to the appropriate settings struct. The flag, environment variable and file
//! key are generated from that field, as are the entries in the sample file, the documentation and the table
//! of effective settings.

mod client;
mod database;
mod error;
mod gateway;
mod installed;
mod keystone;
mod log_filter;
mod login;
mod parse;
mod policy;
mod resolve;
mod sample;
mod server;
mod setting;
mod user;
mod worker;

use std::ffi::OsString;
use std::path::PathBuf;
use std::sync::LazyLock;

use apelora_worker::IncusConfig;

use resolve::RawValues;

pub use client::{ClientSettings, ClientUser, openstack_env};
pub use database::{DatabaseOptions, DatabaseSettings, LogFormat, LogSettings};
pub use error::UsageError;
pub use gateway::GatewayOptions;
pub use installed::{Installation, Loaded, load_installed, load_with_account};
pub use log_filter::Filter;
pub use login::{SavedAccount, SavedLogin};
pub use policy::PolicyOptions;
pub(crate) use resolve::thousands_doubt;
pub(crate) use resolve::truth;
pub use resolve::{Configuration, Provenance, parse_duration, usual_spelling, without_password};
pub use sample::sample;
pub use server::{Reconcile, ServerOptions, ServerSettings};
pub(crate) use setting::BMC_SECRET_PREFIX;
pub use setting::{CONFIG_FILE_ENV, SettingSpec};
pub use user::UserOptions;
pub use worker::{
    BmcCheckOptions, BmcSettings, StorageLeaseCheckOptions, StorageLeaseHostsOptions, WorkerOptions,
    WorkerSettings,
};

/// Environment variables: names and values.
pub type EnvVars = Vec<(OsString, OsString)>;

/// Shows a warning to the user, also if the loading then fails.
pub(crate) type Warn = fn(&str);

/// The sources of a process's configuration.
#[derive(Clone, Default)]
pub struct Sources {
    /// The path given with `--config`. If `None`, the path is taken from `APELORA_CONFIG`.
    pub file: Option<PathBuf>,
    /// The complete environment.
    pub environment: EnvVars,
    /// The flags on the command line.
    pub flags: Vec<(&'static SettingSpec, String)>,
    /// The variables of `environment` that come from an installed file, with that file. Errors name it.
    pub variable_files: Vec<(String, PathBuf)>,
}

/// A group of commands: its display name, and a function that lists the settings it reads.
type Reader = (&'static str, fn() -> Vec<&'static SettingSpec>);

/// All commands that read settings.
static READERS: [Reader; 11] = [
    ("server", ServerOptions::settings),
    ("gateway", GatewayOptions::settings),
    ("worker", WorkerOptions::settings),
    ("bmc add, bmc check, bmc certificate", BmcCheckOptions::settings),
    ("lease check", StorageLeaseCheckOptions::settings),
    ("lease hosts", StorageLeaseHostsOptions::settings),
    ("member work, bmc map", IncusConfig::settings),
    ("db, adopt", DatabaseOptions::settings),
    ("node, history, member, bmc trust, fence explain, audit, settings", ClientSettings::settings),
    ("policy", PolicyOptions::settings),
    ("user", UserOptions::settings),
];

/// All settings, in the order in which the documentation lists them.
static SETTINGS: LazyLock<Vec<&'static SettingSpec>> = LazyLock::new(|| {
    let mut all = Vec::new();
    for setting in READERS.iter().flat_map(|(_, settings)| settings()) {
        if !all.contains(&setting) {
            all.push(setting);
        }
    }
    all
});

/// Finds a setting by its key.
///
/// # Errors
/// Fails if there is none, and names the most similar one.
pub fn setting(name: &str) -> Result<&'static SettingSpec, UsageError> {
    if name == crate::upgrade::dry_run::NAME {
        return Err(UsageError::new(
            "the setting dry_run is gone; run `apelora disable` or `apelora enable` instead",
        ));
    }
    SETTINGS.iter().copied().find(|setting| setting.name == name).ok_or_else(|| {
        let similar = SETTINGS
            .iter()
            .min_by_key(|setting| strsim::damerau_levenshtein(setting.name, &name.to_lowercase()));
        let similar = similar.map_or("", |setting| setting.name);
        UsageError::new(format_args!(
            "there is no setting {name}; the most similar is {similar}, and settings.md lists all"
        ))
    })
}

/// The keys of all settings.
pub fn setting_names() -> impl Iterator<Item = &'static str> {
    SETTINGS.iter().map(|setting| setting.name)
}

/// The names of the settings whose values are files.
pub(crate) fn file_settings() -> impl Iterator<Item = &'static str> {
    SETTINGS.iter().filter(|setting| setting.placeholder == "FILE").map(|setting| setting.name)
}

/// Loads the configuration of a process from its sources, without looking for an installed one.
///
/// # Errors
/// Fails on the first setting that is unknown, out of range or in conflict with another. The message is one
/// line.
pub fn load<C: Configuration>(sources: &Sources) -> Result<(C, Provenance), UsageError> {
    let values = raw_values(sources)?;
    let config = C::build(&values)?;
    Ok((config, values.into_provenance(&C::settings())))
}

fn raw_values(sources: &Sources) -> Result<RawValues, UsageError> {
    let (installation, mut sources) = (Some(Installation::new(&sources.environment)), sources.clone());
    sources.environment.retain(|(name, _)| name != installed::ROOT_ENV);
    let mut values = RawValues::new(&SETTINGS, &sources)?;
    values.installation = installation;
    Ok(values)
}

#[cfg(test)]
mod tests;
