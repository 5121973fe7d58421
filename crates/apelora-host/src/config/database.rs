//! Database and logging settings, which are shared by most commands.

use apelora_store::{DatabaseUrl, StoreConfig};

use super::error::UsageError;
use super::log_filter::Filter;
use super::parse::choice;
use super::resolve::{Configuration, RawValues};
use super::setting::{SettingSpec, settings};

settings! {
    /// Settings of all processes that use the database.
    struct DatabaseSettings {
        /// The database: sqlite://PATH, postgresql://USER:PASSWORD@HOST/NAME or mysql://USER:PASSWORD@HOST/NAME
        database_url: DatabaseUrl = Default("sqlite://apelora.db"), "URL", database_url, WithoutPassword;
        /// Name of this service, stored in the `conductor` fields of nodes and history. A worker never powers off the
        /// member with this name (default: the host's name; at most 255 characters)
        host: Option<String> = Example("apelora1"), "NAME", host;
    }
}

impl DatabaseSettings {
    pub fn store_config(&self) -> StoreConfig {
        StoreConfig::new(self.database_url.clone())
    }
}

settings! {
    /// Settings of the log.
    struct LogSettings {
        /// What is logged: error, warn, info, debug or trace, or levels per part, as in `info,apelora_store=debug`
        log: String = Default("info"), "FILTER", filter;
        /// Format of log lines on standard error: text, or json with one object per line
        log_format: LogFormat = Default("text"), "FORMAT", choice(&[("text", LogFormat::Text), ("json", LogFormat::Json)]);
    }
}

/// The format of log lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogFormat {
    /// Text for people.
    Text,
    /// One JSON object per line.
    Json,
}

/// Configuration of `apelora db`.
#[derive(Debug, Clone)]
pub struct DatabaseOptions {
    pub database: DatabaseSettings,
    pub log: LogSettings,
}

impl Configuration for DatabaseOptions {
    fn settings() -> Vec<&'static SettingSpec> {
        [DatabaseSettings::settings(), LogSettings::settings()].concat()
    }

    fn build(values: &RawValues) -> Result<Self, UsageError> {
        Ok(Self { database: DatabaseSettings::build(values)?, log: LogSettings::build(values)? })
    }
}

fn database_url(values: &RawValues, setting: &SettingSpec) -> Result<DatabaseUrl, UsageError> {
    // The message omits the URL, which may contain a password.
    DatabaseUrl::parse(&values.text(setting)?).map_err(|problem| {
        values.invalid(
            setting,
            &problem.to_string(),
            "give sqlite://PATH, postgresql://USER:PASSWORD@HOST/NAME or mysql://USER:PASSWORD@HOST/NAME",
        )
    })
}

fn host(values: &RawValues, setting: &SettingSpec) -> Result<Option<String>, UsageError> {
    let name = values.optional(setting)?;
    let is_bad = |name: &String| {
        name.chars().count() > 255 || name.chars().any(|c| c.is_control() || c.is_whitespace())
    };
    if name.as_ref().is_some_and(is_bad) {
        return Err(values.invalid(
            setting,
            "is longer than 255 characters or contains spaces",
            "give the name of this host",
        ));
    }
    Ok(name)
}

fn filter(values: &RawValues, setting: &SettingSpec) -> Result<String, UsageError> {
    let filter = values.text(setting)?;
    match tracing_subscriber::EnvFilter::builder().parse(Filter::new(&filter).directives()) {
        Ok(_) => Ok(filter),
        Err(problem) => Err(values.invalid(
            setting,
            &format!("'{filter}' is not a log filter ({problem})"),
            "give error, warn, info, debug or trace, or PART=LEVEL, separated by commas",
        )),
    }
}
