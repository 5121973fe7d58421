//! Reads and changes the texts of `apelora.toml`, `server.env` and `worker.env`. Comments stay.

use std::collections::BTreeMap;
use std::ops::Range;

use apelora_text::{Position, env_file};
use serde::{Deserialize, Serialize};
use toml::de::{DeTable, DeValue};

/// The file names of [`Settings::texts`].
pub(super) const NAMES: [&str; 3] = ["apelora.toml", "server.env", "worker.env"];
pub(super) const DATABASE_URL: &str = "database_url";

/// The settings of a host. It has no `Debug`, because it holds passwords.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Settings {
    pub(super) toml: String,
    pub(super) server: String,
    pub(super) worker: String,
}

/// An assignment in the TOML file.
struct Assignment {
    /// The bytes from the start of the key to the end of the value.
    span: Range<usize>,
    /// The content of a string, or any other value as it is written.
    value: String,
}

impl Settings {
    pub(super) fn texts(&self) -> [&str; 3] {
        [&self.toml, &self.server, &self.worker]
    }

    /// Fails if the TOML file cannot be parsed. The other methods would take it for empty.
    pub(super) fn check(&self) -> Result<(), String> {
        DeTable::parse(&self.toml).map(drop).map_err(|error| {
            let position = Position::at(&self.toml, error.span().map_or(0, |span| span.start));
            format!("{}, {position}: {}; correct the TOML", NAMES[0], error.message())
        })
    }

    /// The names and values in each of the [texts](Self::texts).
    pub(super) fn values(&self) -> [BTreeMap<String, String>; 3] {
        let toml = assignments(&self.toml).into_iter().map(|(name, found)| (name, found.value)).collect();
        let variables = |text| env_file::parse(text).variables.into_iter().collect();
        [toml, variables(&self.server), variables(&self.worker)]
    }

    /// The value that a service gets, unless it is the default.
    pub(super) fn get(&self, name: &str) -> Option<String> {
        let value = self.variable(name).or_else(|| Some(assignments(&self.toml).remove(name)?.value));
        value.filter(|value| !value.is_empty())
    }

    /// The value in an environment file.
    pub(super) fn variable(&self, name: &str) -> Option<String> {
        [&self.server, &self.worker]
            .into_iter()
            .find_map(|text| env_file::parse(text).get(&variable_name(name)).map(str::to_owned))
    }

    /// Sets `name` in the TOML file, and removes the variables that would override it.
    pub(super) fn set(&mut self, name: &str, value: &serde_json::Value) {
        self.set_variable(name, None);
        // JSON's strings, numbers and booleans are also TOML.
        set_line(&mut self.toml, name, Some(&format!("{name} = {value}")));
    }

    /// Removes `name` from all files.
    pub(super) fn unset(&mut self, name: &str) {
        self.set_variable(name, None);
        set_line(&mut self.toml, name, None);
    }

    /// Sets or removes the variable for `name` in both environment files.
    pub(super) fn set_variable(&mut self, name: &str, value: Option<&str>) {
        for text in [&mut self.server, &mut self.worker] {
            set_variable(text, &variable_name(name), value);
        }
    }

    /// Gives `name` the values that it has in the files of `other`.
    pub(super) fn copy_from(&mut self, other: &Self, name: &str) {
        let line = assignments(&other.toml).remove(name).map(|found| &other.toml[found.span]);
        set_line(&mut self.toml, name, line);
        let name = variable_name(name);
        for (text, other) in [(&mut self.server, &other.server), (&mut self.worker, &other.worker)] {
            set_variable(text, &name, env_file::parse(other).get(&name));
        }
    }
}

fn variable_name(name: &str) -> String {
    format!("APELORA_{}", name.to_ascii_uppercase())
}

fn assignments(text: &str) -> BTreeMap<String, Assignment> {
    let table = DeTable::parse(text).map(toml::Spanned::into_inner).unwrap_or_default();
    let assignment = |(key, value): (toml::Spanned<_>, toml::Spanned<DeValue<'_>>)| {
        let span = key.span().start..value.span().end;
        let value =
            value.get_ref().as_str().or_else(|| text.get(value.span())).unwrap_or_default().to_owned();
        (String::from(key.into_inner()), Assignment { span, value })
    };
    table.into_iter().map(assignment).collect()
}

/// Replaces, adds or removes the assignment of `name`. A new one follows the sample's `#name = …`.
fn set_line(text: &mut String, name: &str, line: Option<&str>) {
    let line_end = |text: &str, at: usize| text[at..].find('\n').map_or(text.len(), |found| at + found + 1);
    match (assignments(text).remove(name), line) {
        (Some(old), Some(line)) => text.replace_range(old.span, line),
        (Some(old), None) => text.replace_range(old.span.start..line_end(text, old.span.end), ""),
        (None, Some(line)) => {
            end_line(text);
            let sample = text.find(&format!("\n#{name} = "));
            text.insert_str(sample.map_or(text.len(), |at| line_end(text, at + 1)), &format!("{line}\n"));
        }
        (None, None) => {}
    }
}

fn set_variable(text: &mut String, name: &str, value: Option<&str>) {
    if env_file::parse(text).get(name) == value {
        return;
    }
    let is_other = |line: &&str| line.split_once('=').is_none_or(|(key, _)| key.trim() != name);
    *text = text.split_inclusive('\n').filter(is_other).collect();
    if let Some(value) = value {
        end_line(text);
        text.push_str(&env_file::line(name, value));
    }
}

fn end_line(text: &mut String) {
    if !text.is_empty() && !text.ends_with('\n') {
        text.push('\n');
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn settings(toml: &str, server: &str, worker: &str) -> Settings {
        Settings { toml: toml.to_owned(), server: server.to_owned(), worker: worker.to_owned() }
    }

    #[test]
    fn a_setting_goes_below_its_sample_or_where_it_stood_and_comments_stay() {
        let mut settings =
            settings("# Name\n#host = \"a\"\n\n'log' = \"\"\"\ninfo\"\"\" # mine\n# end", "", "");
        settings.set("host", &json!("s \"1\" \\"));
        settings.set("log", &json!("warn"));
        settings.set("dry_run", &json!(true));
        assert_eq!(
            settings.toml,
            "# Name\n#host = \"a\"\nhost = \"s \\\"1\\\" \\\\\"\n\nlog = \"warn\" # mine\n# end\ndry_run = true\n"
        );
        assert_eq!(settings.get("host").unwrap(), "s \"1\" \\");
        assert_eq!(settings.get("dry_run").unwrap(), "true");
        settings.unset("host");
        assert!(settings.toml.starts_with("# Name\n#host = \"a\"\n\nlog"));
    }

    #[test]
    fn a_variable_overrides_the_file_until_the_setting_is_set() {
        let mut settings =
            settings("host = 'a'\n", "", "#APELORA_HOST=x\n APELORA_HOST = b\nAPELORA_HOSTS=c");
        assert_eq!(settings.get("host").unwrap(), "b");
        settings.set("host", &json!("c"));
        assert_eq!(settings.get("host").unwrap(), "c");
        assert_eq!(settings.worker, "#APELORA_HOST=x\nAPELORA_HOSTS=c");
        let url = "postgresql://a:p$\"'w #@db/a";
        settings.set_variable(DATABASE_URL, Some(url));
        let [_, server, worker] = settings.values();
        assert_eq!([&server["APELORA_DATABASE_URL"], &worker["APELORA_DATABASE_URL"]], [url, url]);
        assert_eq!(worker["APELORA_HOSTS"], "c");
    }

    #[test]
    fn broken_toml_is_reported_with_its_line() {
        let problem = settings("log = 'info'\nhost = s1\n", "", "").check().unwrap_err();
        assert!(problem.starts_with("apelora.toml, line 2"), "{problem}");
    }
}
