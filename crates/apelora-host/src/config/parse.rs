//! Parses the text of settings, and creates the errors for invalid values.

use std::fs::{self, File};
use std::io;
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::os::unix::fs::FileTypeExt as _;
use std::path::PathBuf;

use super::error::UsageError;
use super::resolve::{RawValues, truth};
use super::setting::SettingSpec;

impl RawValues {
    /// Builds the error for an invalid setting from a description of the problem and its remedy.
    pub(crate) fn invalid(&self, setting: &SettingSpec, problem: &str, remedy: &str) -> UsageError {
        UsageError::new(format_args!("{}: {problem}; {remedy}", self.label(setting)))
    }

    /// Returns the string value of a setting that is either mandatory or has a default.
    pub(crate) fn text(&self, setting: &SettingSpec) -> Result<String, UsageError> {
        match self.get(setting).map(|v| v.text.as_str()) {
            None => Err(UsageError::new(format_args!(
                "{setting}: not set; set {} or --{}",
                setting.env(),
                setting.flag()
            ))),
            Some("") => Err(self.invalid(setting, "is empty", "give a value, or do not set it")),
            Some(text) => Ok(text.to_owned()),
        }
    }

    /// Returns the text of an optional setting.
    pub(crate) fn optional(&self, setting: &SettingSpec) -> Result<Option<String>, UsageError> {
        self.get(setting).map(|_| self.text(setting)).transpose()
    }

    /// Returns the items of a comma-separated list. It is empty if the setting is not set.
    pub(crate) fn list(&self, setting: &SettingSpec) -> Result<Vec<String>, UsageError> {
        let Some(text) = self.optional(setting)? else { return Ok(Vec::new()) };
        let items: Vec<String> = text.split(',').map(|item| item.trim().to_owned()).collect();
        if items.iter().any(String::is_empty) {
            return Err(self.invalid(
                setting,
                &format!("'{text}' has an empty item"),
                "separate items with one comma",
            ));
        }
        if let Some(duplicate) =
            items.iter().enumerate().find_map(|(i, item)| items[..i].contains(item).then_some(item))
        {
            return Err(self.invalid(
                setting,
                &format!("'{duplicate}' is given twice"),
                "give each item once",
            ));
        }
        Ok(items)
    }

    /// Parses a boolean setting: 0 or 1, or a word such as `true` or `off`.
    pub(crate) fn flag(&self, setting: &SettingSpec) -> Result<bool, UsageError> {
        choice(&[("0", false), ("1", true)])(self, setting)
    }

    pub(crate) fn address(&self, setting: &SettingSpec) -> Result<SocketAddr, UsageError> {
        let text = self.text(setting)?;
        text.parse().map_err(|_| {
            let problem = if text.trim_start_matches(['*', ':']).parse::<u16>().is_ok() {
                "does not say whether this host alone (127.0.0.1) or every host (0.0.0.0) may connect"
            } else if text.starts_with("https://") {
                "is a URL, and https:// does not enable TLS"
            } else {
                "is not an address and a port"
            };
            self.invalid(
                setting,
                &format!("'{text}' {problem}"),
                "give ADDRESS:PORT with a numeric address, such as 127.0.0.1:6385 or [::1]:6385",
            )
        })
    }

    /// Returns a file path setting, after checking that the file is readable so that mistakes show up at
    /// startup.
    pub(crate) fn readable_file(&self, setting: &SettingSpec) -> Result<Option<PathBuf>, UsageError> {
        let Some(path) = self.optional(setting)?.map(PathBuf::from) else { return Ok(None) };
        // Opening a pipe would block until it has a writer.
        let opened = fs::metadata(&path).and_then(|metadata| {
            let pipe = || io::Error::new(io::ErrorKind::InvalidInput, "it is a pipe");
            if metadata.file_type().is_fifo() { Err(pipe()) } else { File::open(&path) }
        });
        match opened {
            Ok(_) => Ok(Some(path)),
            Err(e) => Err(self.invalid(
                setting,
                &format!("cannot read {}: {e}", path.display()),
                "give the path of a file that this user can read",
            )),
        }
    }
}

/// Returns a parser for a whole number in `range`.
pub(super) fn number(
    range: RangeInclusive<u32>,
) -> impl Fn(&RawValues, &SettingSpec) -> Result<u32, UsageError> {
    move |values, setting| {
        let text = values.text(setting)?;
        text.parse().ok().filter(|n| range.contains(n)).ok_or_else(|| {
            let given = values.get(setting).map_or("", |value| value.given.trim());
            let problem = if text.parse::<i128>().is_ok() { "is out of range" } else { "is not understood" };
            let units = match setting.placeholder {
                "SECONDS" => " seconds, or that time with a unit, as in 45s, 5m or 2h",
                "DAYS" => " days, or whole days with a unit, as in 90d or 4w",
                _ => "",
            };
            values.invalid(
                setting,
                &format!("'{given}' {problem}"),
                &format!("give a whole number from {} to {}{units}", range.start(), range.end()),
            )
        })
    }
}

/// Returns a parser that accepts only the given keywords, in any case. `on` and `off` have their synonyms.
pub(super) fn choice<T: Copy>(
    choices: &[(&str, T)],
) -> impl Fn(&RawValues, &SettingSpec) -> Result<T, UsageError> {
    move |values, setting| {
        let text = values.text(setting)?;
        let is_meant = |keyword: &str| {
            keyword.eq_ignore_ascii_case(&text.replace('-', "_"))
                || truth(keyword).is_some_and(|flag| truth(&text) == Some(flag))
        };
        choices.iter().find(|(keyword, _)| is_meant(keyword)).map(|(_, value)| *value).ok_or_else(|| {
            let keywords = choices.iter().map(|(keyword, _)| *keyword).collect::<Vec<_>>().join(" or ");
            values.invalid(setting, &format!("'{text}' is not a valid value"), &format!("give {keywords}"))
        })
    }
}
