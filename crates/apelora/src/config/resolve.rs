//! Determines the value of each setting and where it comes from.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fmt;
use std::path::{Path, PathBuf};

use apelora_fencing::status::SettingStatus;
use apelora_store::DatabaseUrl;

use super::error::UsageError;
use super::setting::{BMC_SECRET_PREFIX, CONFIG_FILE_ENV, ENV_PREFIX, Exposure, Setting};

/// The configuration of a process, or a part of it.
pub(crate) trait Configuration: Sized {
    /// The settings that are read, in the order of the command help.
    fn settings() -> Vec<&'static Setting>;

    /// Builds the typed configuration from the resolved values.
    ///
    /// # Errors
    /// Fails on the first value that is out of range or contradicts another one.
    fn build(values: &Resolved) -> Result<Self, UsageError>;
}

/// The source of a value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Origin {
    /// The built-in default.
    Default,
    /// The TOML file at the given path.
    File(PathBuf),
    /// The environment.
    Environment,
    /// The command line.
    Flag,
}

/// A value and its source.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Value {
    pub(crate) text: String,
    pub(crate) origin: Origin,
}

/// The resolved values, after later sources have overridden earlier ones.
pub(crate) struct Resolved {
    values: BTreeMap<&'static str, Value>,
    bmc_secrets: Vec<String>,
}

/// The effective settings and their sources, for the log and the API.
pub(crate) struct Provenance {
    /// The settings that the user set explicitly, each as name, printable value and source.
    pub(crate) chosen: Vec<(&'static str, String, String)>,
    /// All settings of the process as the API shows them. An empty value means that the setting is not set.
    pub(crate) effective: Vec<SettingStatus>,
    /// The names of the BMC secrets in the environment.
    pub(crate) bmc_secrets: Vec<String>,
}

impl Resolved {
    /// Resolves the values of all settings. If `file` is `None`, `APELORA_CONFIG` may name the configuration
    /// file.
    pub(crate) fn new(
        all: &[&'static Setting],
        file: Option<&Path>,
        environment: &[(OsString, OsString)],
        flags: &[(&'static Setting, String)],
    ) -> Result<Self, UsageError> {
        let mut this = Self { values: BTreeMap::new(), bmc_secrets: Vec::new() };
        for setting in all {
            if let Some(default) = setting.default() {
                this.put(setting, default.to_owned(), Origin::Default);
            }
        }
        let mut from_environment = Vec::new();
        let mut file = file.map(Path::to_owned);
        let is_given = file.is_some();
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
                    "{name} (environment): not valid UTF-8; set it to plain text or unset it"
                ))
            })?;
            if name == CONFIG_FILE_ENV {
                if !is_given {
                    file = Some(PathBuf::from(text));
                }
                continue;
            }
            let setting = all.iter().copied().find(|s| s.env() == name).ok_or_else(|| {
                let key = name[ENV_PREFIX.len()..].to_ascii_lowercase();
                let near = nearest(all, &key, Setting::env);
                UsageError::new(format_args!("{name} (environment): no such setting; {near}, or unset it"))
            })?;
            from_environment.push((setting, text.to_owned()));
        }
        if let Some(path) = &file {
            this.read_file(all, path)?;
        }
        for (setting, text) in from_environment {
            this.put(setting, text, Origin::Environment);
        }
        for (setting, text) in flags {
            this.put(setting, text.clone(), Origin::Flag);
        }
        Ok(this)
    }

    fn read_file(&mut self, all: &[&'static Setting], path: &Path) -> Result<(), UsageError> {
        let path_name = path.display();
        let text = std::fs::read_to_string(path).map_err(|e| {
            UsageError::new(format_args!(
                "configuration file {path_name}: {e}; give the path of a readable TOML file"
            ))
        })?;
        let table: toml::Table = text.parse().map_err(|e: toml::de::Error| {
            let line =
                e.span().map_or(1, |span| text[..span.start.min(text.len())].matches('\n').count() + 1);
            UsageError::new(format_args!(
                "configuration file {path_name}, line {line}: {}; correct the TOML",
                e.message()
            ))
        })?;
        for (key, value) in table {
            if is_bmc_secret(&key) {
                return Err(UsageError::new(format_args!(
                    "{key} ({path_name}): BMC passwords are not allowed in files; remove it, change the password, and set {} in the \
                     environment of `apelora worker`",
                    as_variable(&key)
                )));
            }
            let setting = find(all, &key).ok_or_else(|| {
                let near = nearest(all, &key, |s| s.name.to_owned());
                UsageError::new(format_args!("{key} ({path_name}): no such setting; {near}, or remove it"))
            })?;
            let text = match value {
                toml::Value::String(text) => text,
                toml::Value::Integer(number) => number.to_string(),
                toml::Value::Boolean(yes) => u8::from(yes).to_string(),
                other => {
                    return Err(UsageError::new(format_args!(
                        "{key} ({path_name}): is {}; use a string, an integer, true or false",
                        match other.type_str() {
                            "array" => "a list",
                            "table" => "a table",
                            "float" => "a fraction",
                            _ => "a date",
                        }
                    )));
                }
            };
            self.put(setting, text, Origin::File(path.to_owned()));
        }
        Ok(())
    }

    fn put(&mut self, setting: &'static Setting, text: String, origin: Origin) {
        self.values.insert(setting.name, Value { text, origin });
    }

    /// Returns the value of a setting, if there is one.
    pub(crate) fn get(&self, setting: &Setting) -> Option<&Value> {
        self.values.get(setting.name)
    }

    /// Whether the user set `setting` explicitly, in the file, the environment or a flag.
    pub(crate) fn is_chosen(&self, setting: &Setting) -> bool {
        self.get(setting).is_some_and(|value| value.origin != Origin::Default)
    }

    /// Returns the setting's name as spelled in its source: file key, environment variable or flag.
    pub(crate) fn label(&self, setting: &Setting) -> String {
        match self.get(setting).map(|v| &v.origin) {
            None | Some(Origin::Default) => format!("{setting} (built-in default)"),
            Some(Origin::File(path)) => format!("{setting} ({})", path.display()),
            Some(Origin::Environment) => format!("{} (environment)", setting.env()),
            Some(Origin::Flag) => format!("--{} (flag)", setting.flag()),
        }
    }

    pub(crate) fn into_provenance(self, settings: &[&'static Setting]) -> Provenance {
        let chosen = settings
            .iter()
            .filter_map(|setting| {
                let value = self.get(setting).filter(|value| value.origin != Origin::Default)?;
                Some((setting.name, shown(setting, value), value.origin.to_string()))
            })
            .collect();
        let mut effective: Vec<_> = settings.iter().map(|setting| self.effective(setting)).collect();
        // The names of secrets are public, but not their values.
        effective.extend(self.bmc_secrets.iter().map(|name| SettingStatus {
            name: name.clone(),
            value: HIDDEN.to_owned(),
            source: Origin::Environment.word().to_owned(),
        }));
        Provenance { chosen, effective, bmc_secrets: self.bmc_secrets }
    }

    fn effective(&self, setting: &Setting) -> SettingStatus {
        let value = self.get(setting);
        SettingStatus {
            name: setting.env(),
            value: value.map_or_else(String::new, |value| shown(setting, value)),
            source: value.map_or(&Origin::Default, |value| &value.origin).word().to_owned(),
        }
    }
}

impl Origin {
    /// Returns the kind of source.
    const fn word(&self) -> &'static str {
        match self {
            Self::Default => "default",
            Self::File(_) => "file",
            Self::Environment => "environment",
            Self::Flag => "flag",
        }
    }
}

/// Returns a printable value, without passwords.
fn shown(setting: &Setting, value: &Value) -> String {
    match setting.exposure {
        Exposure::Shown => value.text.clone(),
        Exposure::WithoutPassword => without_password(&value.text),
        Exposure::Hidden => HIDDEN.to_owned(),
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Default => f.write_str("built-in default"),
            Self::File(path) => write!(f, "{}", path.display()),
            Self::Environment => f.write_str("environment"),
            Self::Flag => f.write_str("flag"),
        }
    }
}

/// The placeholder shown instead of a secret value.
const HIDDEN: &str = "***";

/// Returns a database URL without its password.
fn without_password(url: &str) -> String {
    DatabaseUrl::parse(url).map_or_else(|_| HIDDEN.to_owned(), |url| url.to_string())
}

/// Finds a setting by its file key.
pub(super) fn find(all: &[&'static Setting], name: &str) -> Option<&'static Setting> {
    all.iter().copied().find(|setting| setting.name == name)
}

/// Whether a key in the file names a BMC secret, in any spelling.
fn is_bmc_secret(key: &str) -> bool {
    as_variable(key).starts_with(BMC_SECRET_PREFIX)
}

/// Converts a configuration file key to the name of the corresponding environment variable.
fn as_variable(key: &str) -> String {
    let key = key.to_ascii_uppercase();
    if key.starts_with(ENV_PREFIX) { key } else { format!("{ENV_PREFIX}{key}") }
}

/// Suggests the setting most similar to an unknown key. `name` formats the suggested setting's name.
fn nearest(all: &[&Setting], key: &str, name: fn(&Setting) -> String) -> String {
    let rated = all.iter().map(|s| (strsim::normalized_damerau_levenshtein(key, s.name), s));
    match rated.max_by(|a, b| a.0.total_cmp(&b.0)) {
        Some((nearness, setting)) if nearness > 0.7 => format!("did you mean {}? Correct it", name(setting)),
        _ => "see docs/settings.md for the settings; correct it".to_owned(),
    }
}
