//! The [`SettingSpec`] type, and the macro that declares settings.

use std::fmt;

/// The definition of a setting. Each one is declared exactly once, with `settings!`.
#[derive(Debug, PartialEq, Eq)]
pub struct SettingSpec {
    /// The key in the TOML file. The names of the environment variable and the flag are derived from it.
    pub name: &'static str,
    /// The placeholder for the value in the command help. `0|1`, `SECONDS`, `DAYS`, `ADDRESS:PORT` and one with a
    /// comma also let the value have the other spellings of its kind.
    pub placeholder: &'static str,
    pub(crate) preset: Preset,
    /// The description with units and range, for the command help, the sample file and `docs/settings.md`.
    pub help: &'static str,
    pub(crate) exposure: Exposure,
}

/// A setting's default value, or an example value if it has no default. Both use configuration file syntax.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Preset {
    Default(&'static str),
    Example(&'static str),
}

/// How much of a value appears in logs and in the table of effective settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Exposure {
    Visible,
    /// The value is a URL that is shown without its password.
    WithoutPassword,
    Hidden,
}

impl SettingSpec {
    /// Returns the built-in default, if there is one.
    pub const fn default(&self) -> Option<&'static str> {
        match self.preset {
            Preset::Default(value) => Some(value),
            Preset::Example(_) => None,
        }
    }

    /// Whether the value may hold a password.
    pub fn is_secret(&self) -> bool {
        self.exposure != Exposure::Visible
    }

    /// Whether the value is a list, separated by commas.
    pub(crate) fn is_list(&self) -> bool {
        self.placeholder.contains(',')
    }

    /// Returns the name of the environment variable.
    pub fn env(&self) -> String {
        format!("{ENV_PREFIX}{}", self.name.to_ascii_uppercase())
    }

    /// Returns the name of the command-line option, without the leading `--`.
    pub fn flag(&self) -> String {
        self.name.replace('_', "-")
    }
}

impl fmt::Display for SettingSpec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}

/// The prefix of Apelora's environment variables. An unknown variable with this prefix is an error.
pub(crate) const ENV_PREFIX: &str = "APELORA_";
/// The environment variable with the path of the configuration file. It cannot be set in that file.
pub const CONFIG_FILE_ENV: &str = "APELORA_CONFIG";
/// The prefix of the environment variables that hold BMC passwords. Only the worker may read them.
pub(crate) const BMC_SECRET_PREFIX: &str = "APELORA_BMC_SECRET_";

/// Declares a struct whose fields are settings.
///
/// Each field is declared as `name: Type = Preset, "PLACEHOLDER", parser;` below its help text. An optional
/// [`Exposure`] may follow the parser; the default is `Visible`. The struct implements `Configuration`, and
/// for each field there is a function of the same name that returns its [`SettingSpec`], for error messages.
macro_rules! settings {
    ($(#[$about:meta])* struct $Group:ident { $(
        $(#[doc = $help:literal])+
        $name:ident: $type:ty = $preset:ident($value:literal), $placeholder:literal, $parse:expr $(, $exposure:ident)?;
    )+ }) => {
        $(#[$about])*
        #[derive(Debug, Clone)]
        pub struct $Group { $($(#[doc = $help])+ pub $name: $type,)+ }

        impl $Group { $(
            pub fn $name() -> &'static $crate::config::SettingSpec {
                use $crate::config::setting::{Exposure, Preset, SettingSpec};
                static SETTING: SettingSpec = SettingSpec {
                    name: stringify!($name),
                    placeholder: $placeholder,
                    preset: Preset::$preset($value),
                    help: concat!($($help),+).trim_ascii_start(),
                    exposure: [$(Exposure::$exposure,)? Exposure::Visible][0],
                };
                &SETTING
            }
        )+ }

        impl $crate::config::resolve::Configuration for $Group {
            fn settings() -> Vec<&'static $crate::config::SettingSpec> {
                vec![$(Self::$name()),+]
            }

            fn build(values: &$crate::config::resolve::RawValues) -> Result<Self, $crate::config::error::UsageError> {
                Ok(Self { $($name: $parse(values, Self::$name())?,)+ })
            }
        }
    };
}
pub(super) use settings;
