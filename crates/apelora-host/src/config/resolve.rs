//! Determines the value of each setting and where it comes from.

mod spelling;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use apelora_status::document::{SettingStatus, ValueSource};
use apelora_store::DatabaseUrl;
use apelora_text::{Position, look_alike};
pub(crate) use spelling::thousands_doubt;
pub(crate) use spelling::truth;
pub use spelling::{parse_duration, usual as usual_spelling};

use super::Sources;
use super::error::UsageError;
use super::setting::{BMC_SECRET_PREFIX, CONFIG_FILE_ENV, ENV_PREFIX, Exposure, SettingSpec};
use crate::upgrade::{REMOVED_SETTINGS, dry_run};

/// Maximum size of the configuration file in bytes.
const FILE_MAX: u64 = 1 << 20;

/// The configuration of a process, or a part of it.
pub trait Configuration: Sized {
    /// The settings that are read, in the order of the command help.
    fn settings() -> Vec<&'static SettingSpec>;

    /// Builds the typed configuration from the resolved values.
    ///
    /// # Errors
    /// Fails on the first value that is out of range or contradicts another one.
    fn build(values: &RawValues) -> Result<Self, UsageError>;
}

/// A value and its source.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Value {
    /// The value in its usual spelling, such as `7200`.
    pub(crate) text: String,
    /// The value as it was given, such as `2h`.
    pub(crate) given: String,
    pub(crate) origin: ValueSource,
}

/// The unparsed value of each setting, taken from the source with the highest precedence.
#[derive(Default)]
pub struct RawValues {
    values: BTreeMap<&'static str, Value>,
    /// The path of the configuration file. It is empty if there is none.
    file: PathBuf,
    variable_files: Vec<(String, PathBuf)>,
    bmc_secrets: Vec<String>,
    /// The name and source of the former setting `dry_run`, if it is still there.
    pub(crate) dry_run: Option<String>,
    /// The places of the package's files.
    pub(crate) installation: Option<super::Installation>,
}

/// The effective settings and their sources, for the log and the API.
pub struct Provenance {
    /// The settings that the user set explicitly, each as name, printable value and source.
    pub explicit: Vec<(&'static str, String, String)>,
    /// All settings of the process as the API shows them. An empty value means that the setting is not set.
    pub effective: Vec<SettingStatus>,
    /// The names of the BMC secrets in the environment.
    pub bmc_secrets: Vec<String>,
}

impl RawValues {
    /// Resolves the values of all settings. If `file` is `None`, `APELORA_CONFIG` may name the configuration
    /// file.
    pub(crate) fn new(
        specs: &[&'static SettingSpec],
        Sources { file, environment, flags, variable_files }: &Sources,
    ) -> Result<Self, UsageError> {
        let mut this = Self { variable_files: variable_files.clone(), ..Self::default() };
        for setting in specs {
            if let Some(default) = setting.default() {
                this.insert(setting, default.to_owned(), ValueSource::Default);
            }
        }
        let mut from_environment = Vec::new();
        let mut file = file.clone();
        let has_config_flag = file.is_some();
        for (name, value) in environment {
            let name = name.to_string_lossy();
            if !name.starts_with(ENV_PREFIX) {
                continue;
            }
            if name.starts_with(BMC_SECRET_PREFIX) {
                this.bmc_secrets.push(name.into_owned());
                continue;
            }
            let text = value.to_str().ok_or_else(|| {
                UsageError::new(format_args!(
                    "{}: not valid UTF-8; set it to plain text or unset it",
                    this.variable_label(&name)
                ))
            })?;
            if name == CONFIG_FILE_ENV {
                if !has_config_flag {
                    file = Some(PathBuf::from(text));
                }
                continue;
            }
            if name == dry_run::VARIABLE {
                this.dry_run = Some(this.variable_label(&name));
            }
            if REMOVED_SETTINGS.iter().any(|removed| env_name(removed) == name) {
                continue;
            }
            let setting = specs.iter().copied().find(|s| s.env() == name);
            if setting.is_none() && is_service_link(&name, environment) {
                continue;
            }
            let setting = setting.ok_or_else(|| {
                let key = name[ENV_PREFIX.len()..].to_ascii_lowercase();
                let hint = suggestion(specs, &key, SettingSpec::env);
                UsageError::new(format_args!(
                    "{}: no such setting; {hint}, or unset it",
                    this.variable_label(&name)
                ))
            })?;
            from_environment.push((setting, text.to_owned()));
        }
        if let Some(path) = &file {
            this.read_file(specs, path)?;
        }
        for (setting, text) in from_environment {
            this.insert(setting, text, ValueSource::Environment);
        }
        for (setting, text) in flags {
            this.insert(setting, text.clone(), ValueSource::Flag);
        }
        Ok(this)
    }

    fn read_file(&mut self, specs: &[&'static SettingSpec], path: &Path) -> Result<(), UsageError> {
        let path_name = path.display();
        let text = apelora_text::read_file(path, FILE_MAX).map_err(|e| {
            // An error of the encoding has its own remedy.
            let is_encoding = e.kind() == std::io::ErrorKind::InvalidData;
            let remedy = if is_encoding { "" } else { "; give the path of a readable TOML file" };
            UsageError::new(format_args!("configuration file {path_name}: {e}{remedy}"))
        })?;
        let text = apelora_text::without_paste_marks(&text);
        let table: toml::Table = text.parse().map_err(|e: toml::de::Error| {
            let position = Position::at(&text, e.span().map_or(0, |span| span.start));
            let problem = match look_alike(&text, position) {
                // The parser has not stumbled over a character in a comment.
                Some(found) if !is_after_hash(&text, found.position) => found.to_string(),
                _ => format!("{position}: {}; correct the TOML", e.message()),
            };
            UsageError::new(format_args!("configuration file {path_name}, {problem}"))
        })?;
        let spans = toml::de::DeTable::parse(&text).map(toml::Spanned::into_inner).unwrap_or_default();
        for (key, value) in table {
            if is_bmc_secret(&key) {
                return Err(UsageError::new(format_args!(
                    "{key} ({path_name}): BMC passwords are not allowed in files; remove it, change the password, and set {} in the \
                     environment of `apelora worker`",
                    env_name(&key)
                )));
            }
            if key == dry_run::NAME {
                self.dry_run = Some(format!("{key} ({path_name})"));
            }
            if REMOVED_SETTINGS.contains(&key.as_str()) {
                continue;
            }
            if value.is_table() {
                return Err(UsageError::new(format_args!(
                    "{key} ({path_name}): is a table, and this file has no sections; remove the line [{key}], and \
                     write each setting as NAME = VALUE"
                )));
            }
            let setting = find(specs, &key).ok_or_else(|| {
                let hint = suggestion(specs, &key, |s| s.name.to_owned());
                UsageError::new(format_args!("{key} ({path_name}): no such setting; {hint}, or remove it"))
            })?;
            let given = toml_text(setting, value)
                .map_err(|problem| UsageError::new(format_args!("{key} ({path_name}): {problem}")))?;
            let written =
                spans.iter().find(|(name, _)| *name.get_ref() == key).map(|(_, it)| &text[it.span()]);
            if let Some(doubt) = written.and_then(thousands_doubt) {
                return Err(UsageError::new(format_args!("{key} ({path_name}): {doubt}")));
            }
            self.insert(setting, given, ValueSource::File);
        }
        path.clone_into(&mut self.file);
        Ok(())
    }

    fn insert(&mut self, setting: &'static SettingSpec, given: String, origin: ValueSource) {
        let text = spelling::usual(setting, &given);
        // An empty list is what a setting without a default has anyway.
        if text.is_empty() && given.contains('[') && setting.default().is_none() {
            self.values.remove(setting.name);
        } else {
            self.values.insert(setting.name, Value { text, given, origin });
        }
    }

    /// Returns the value of a setting, if there is one.
    pub(crate) fn get(&self, setting: &SettingSpec) -> Option<&Value> {
        self.values.get(setting.name)
    }

    /// Whether the user set `setting` explicitly, in the file, the environment or a flag.
    pub(crate) fn is_explicit(&self, setting: &SettingSpec) -> bool {
        self.get(setting).is_some_and(|value| value.origin != ValueSource::Default)
    }

    /// Returns the setting's name as spelled in its source: file key, environment variable or flag.
    pub(crate) fn label(&self, setting: &SettingSpec) -> String {
        let source = self.source(setting);
        let name = match source {
            ValueSource::Default | ValueSource::File => setting.to_string(),
            ValueSource::Environment => return self.variable_label(&setting.env()),
            ValueSource::Flag => format!("--{}", setting.flag()),
        };
        format!("{name} ({})", self.describe_source(source))
    }

    /// Names a variable, and the installed file or the environment that has it.
    fn variable_label(&self, name: &str) -> String {
        match self.variable_files.iter().find(|(known, _)| known == name) {
            Some((_, file)) => format!("{name} ({})", file.display()),
            None => format!("{name} (environment)"),
        }
    }

    fn source(&self, setting: &SettingSpec) -> ValueSource {
        self.get(setting).map_or(ValueSource::Default, |value| value.origin)
    }

    fn describe_source(&self, source: ValueSource) -> String {
        match source {
            ValueSource::Default => "built-in default".to_owned(),
            ValueSource::File => self.file.display().to_string(),
            ValueSource::Environment => "environment".to_owned(),
            ValueSource::Flag => "flag".to_owned(),
        }
    }

    pub(crate) fn into_provenance(self, settings: &[&'static SettingSpec]) -> Provenance {
        let explicit = settings
            .iter()
            .filter_map(|setting| {
                let value = self.get(setting).filter(|value| value.origin != ValueSource::Default)?;
                Some((setting.name, display_value(setting, value), self.describe_source(value.origin)))
            })
            .collect();
        let mut effective: Vec<_> = settings.iter().map(|setting| self.effective(setting)).collect();
        // The names of secrets are public, but not their values.
        effective.extend(self.bmc_secrets.iter().map(|name| SettingStatus {
            name: name.clone(),
            value: HIDDEN.to_owned(),
            source: ValueSource::Environment,
        }));
        Provenance { explicit, effective, bmc_secrets: self.bmc_secrets }
    }

    fn effective(&self, setting: &SettingSpec) -> SettingStatus {
        let value = self.get(setting);
        SettingStatus {
            name: setting.env(),
            value: value.map_or_else(String::new, |value| display_value(setting, value)),
            source: self.source(setting),
        }
    }
}

/// Whether Kubernetes has set this variable, as it does for each Service: `NAME_SERVICE_HOST`, `NAME_PORT` and the like.
fn is_service_link(name: &str, environment: &[(OsString, OsString)]) -> bool {
    let mut services =
        environment.iter().filter_map(|(other, _)| other.to_str()?.strip_suffix("_SERVICE_HOST"));
    services.any(|service| {
        let rest = name.strip_prefix(service).unwrap_or_default();
        rest == "_SERVICE_HOST" || rest.starts_with("_SERVICE_PORT") || rest.starts_with("_PORT")
    })
}

/// Whether a `#` precedes `position` in its line.
fn is_after_hash(text: &str, position: Position) -> bool {
    let line = text.lines().nth(position.line - 1).unwrap_or_default();
    line.chars().take(position.character).any(|c| c == '#')
}

/// Converts a value of the configuration file to the text that an environment variable would have.
fn toml_text(setting: &SettingSpec, value: toml::Value) -> Result<String, &'static str> {
    match value {
        toml::Value::String(text) => Ok(text),
        toml::Value::Integer(number) => Ok(number.to_string()),
        toml::Value::Boolean(flag) => Ok(u8::from(flag).to_string()),
        toml::Value::Array(items) if setting.is_list() && items.is_empty() => Ok("[]".to_owned()),
        toml::Value::Array(items) if setting.is_list() => {
            let items = items.iter().map(toml::Value::as_str).collect::<Option<Vec<_>>>();
            items.map(|items| items.join(",")).ok_or("has an item that is no string; put each item in quotes")
        }
        toml::Value::Array(_) | toml::Value::Table(_) => Err("is a list; use a single value"),
        toml::Value::Float(number) if number.fract() == 0.0 => Ok(number.to_string()),
        // As a number, the version 1.110 would be 1.11.
        toml::Value::Float(_) => Err("is a fraction; use a whole number, or put a version in quotes"),
        toml::Value::Datetime(_) => Err("is a date; use a string, an integer, true or false"),
    }
}

/// Returns a printable value, without passwords.
fn display_value(setting: &SettingSpec, value: &Value) -> String {
    match setting.exposure {
        Exposure::Visible => value.text.clone(),
        Exposure::WithoutPassword => without_password(&value.text),
        Exposure::Hidden => HIDDEN.to_owned(),
    }
}

/// The placeholder shown instead of a secret value.
const HIDDEN: &str = "***";

/// Returns a database URL without its password.
pub fn without_password(url: &str) -> String {
    DatabaseUrl::parse(url).map_or_else(|_| HIDDEN.to_owned(), |url| url.to_string())
}

/// Finds a setting by its name in the configuration file.
pub(super) fn find(specs: &[&'static SettingSpec], name: &str) -> Option<&'static SettingSpec> {
    specs.iter().copied().find(|setting| setting.name == name)
}

/// Whether a configuration file key names a BMC secret, ignoring case and any `APELORA_` prefix.
fn is_bmc_secret(key: &str) -> bool {
    env_name(key).starts_with(BMC_SECRET_PREFIX)
}

/// Converts a configuration file key to the name of the corresponding environment variable.
fn env_name(key: &str) -> String {
    let key = key.to_ascii_uppercase();
    if key.starts_with(ENV_PREFIX) { key } else { format!("{ENV_PREFIX}{key}") }
}

/// Suggests the setting most similar to an unknown key. `name` formats the suggested setting's name.
fn suggestion(specs: &[&SettingSpec], key: &str, name: fn(&SettingSpec) -> String) -> String {
    let key = env_name(key)[ENV_PREFIX.len()..].to_ascii_lowercase().replace('-', "_");
    let scored = specs.iter().map(|s| (strsim::normalized_damerau_levenshtein(&key, s.name), s));
    match scored.max_by(|a, b| a.0.total_cmp(&b.0)) {
        Some((similarity, setting)) if similarity > 0.7 => {
            format!("did you mean {}? Correct it", name(setting))
        }
        _ => "see docs/settings.md for the settings; correct it".to_owned(),
    }
}
