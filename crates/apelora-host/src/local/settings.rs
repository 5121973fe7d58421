//! Reads and changes the texts of `apelora.toml`, `server.env` and `worker.env`. Comments stay.

use std::collections::BTreeMap;
use std::fs;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::ops::Range;
use std::path::Path;

use apelora_http::{CertificateSummary, pem};
use apelora_sharing::{Items, Key};
use apelora_text::{Position, env_file};
use toml::de::{DeTable, DeValue};

use super::files::{at, optional};
use crate::command_error::CommandError;
use crate::config::{self, Configuration, Installation, ServerOptions, Sources, WorkerOptions};
use crate::file_update::SIZE_MAX;

/// The file names of [`Settings::texts`].
pub const NAMES: [&str; 3] = ["apelora.toml", "server.env", "worker.env"];
pub const DATABASE_URL: &str = "database_url";
/// The settings that belong to one host.
pub const OWN_SETTINGS: [&str; 10] = [
    "host",
    "listen",
    "worker_listen",
    "public_endpoint",
    "endpoint",
    "tls_cert",
    "tls_key",
    "gateway_listen",
    "gateway_ironic_url",
    "gateway_apelora_url",
];

/// The settings of a host. It has no `Debug`, because it holds passwords.
#[derive(Clone, Default)]
pub struct Settings {
    pub toml: String,
    pub server: String,
    pub worker: String,
}

/// An assignment in the TOML file.
struct Assignment {
    /// The bytes from the start of the key to the end of the value.
    span: Range<usize>,
    /// The content of a string, or any other value as it is written.
    value: String,
    /// The value as TOML. Equal strings are written alike.
    written: String,
}

impl Settings {
    pub(crate) fn read(installation: &Installation) -> Result<Self, CommandError> {
        Self::read_folder(&installation.file(""))
    }

    /// Reads `/etc/apelora`, or a copy of it.
    pub fn read_folder(folder: &Path) -> Result<Self, CommandError> {
        let [toml, server, worker] = NAMES.map(|name| folder.join(name));
        // systemd reads these as they are.
        let raw = |path: &Path| {
            let text = env_file::read_file(path, SIZE_MAX).and_then(|_| fs::read_to_string(path));
            optional(text).map(Option::unwrap_or_default).map_err(at(path))
        };
        let toml = apelora_text::read_file(&toml, SIZE_MAX).map_err(at(&toml))?;
        let settings = Self { toml, server: raw(&server)?, worker: raw(&worker)? };
        settings.check().map_err(CommandError::usage)?;
        Ok(settings)
    }

    /// The parts that all hosts share.
    pub fn items(&self) -> Items {
        let is_own = |name: &str| OWN_SETTINGS.iter().any(|own| *own == name || variable_name(own) == name);
        // The package's line has no effect once both services have their own.
        let has_url = |text| env_file::parse(text).get(&variable_name(DATABASE_URL)).is_some();
        let is_unused = |name: &str| name == DATABASE_URL && has_url(&self.server) && has_url(&self.worker);
        let toml = assignments(&self.toml).into_iter().filter(|(name, _)| !is_own(name) && !is_unused(name));
        let variables = |text| env_file::parse(text).variables.into_iter().filter(|(name, _)| !is_own(name));
        toml.map(|(name, found)| (Key::Setting(name), found.written))
            .chain(variables(&self.server).map(|(name, value)| (Key::ServerVariable(name), value)))
            .chain(variables(&self.worker).map(|(name, value)| (Key::WorkerVariable(name), value)))
            .collect()
    }

    /// Sets or removes one of the [items](Self::items). Other keys are ignored.
    pub fn put(&mut self, key: &Key, value: Option<&str>) {
        match key {
            Key::Setting(name) => {
                set_line(&mut self.toml, name, value.map(|value| format!("{name} = {value}")).as_deref());
            }
            Key::ServerVariable(name) => set_variable(&mut self.server, name, value),
            Key::WorkerVariable(name) => set_variable(&mut self.worker, name, value),
            _ => {}
        }
    }

    /// The settings among `items`.
    pub(crate) fn of(items: &Items) -> Self {
        let mut settings = Self::default();
        items.iter().for_each(|(key, value)| settings.put(key, Some(value)));
        settings
    }

    /// The address at which this host reaches its own server.
    pub fn own_server(&self) -> SocketAddr {
        let listen = self.get("listen").unwrap_or_default().replace("localhost", "127.0.0.1");
        let listen = listen.rsplit("://").next().unwrap_or_default();
        let without_port =
            || listen.trim_matches(['[', ']']).parse().unwrap_or(IpAddr::from(Ipv4Addr::LOCALHOST));
        let mut address = listen.parse().unwrap_or_else(|_| SocketAddr::new(without_port(), 6385));
        if address.ip().is_unspecified() {
            address.set_ip(Ipv4Addr::LOCALHOST.into());
        }
        address
    }

    /// The digest of the certificate that this host's server presents, if it serves HTTPS.
    pub(crate) fn own_server_pin(&self, installation: &Installation) -> Option<[u8; 32]> {
        let file = fs::read(installation.state_folder().join(self.get("tls_cert")?)).ok()?;
        Some(CertificateSummary::from_der(pem::certificates(&file).ok()?.first()?).sha256)
    }

    pub fn database_url(&self) -> String {
        self.get(DATABASE_URL).unwrap_or_else(|| "sqlite://apelora.db".to_owned())
    }

    /// Loads the settings as the server and the worker will. `toml` is a file with that text.
    pub fn check_services(&self, toml: &Path) -> Result<(), CommandError> {
        fn check<C: Configuration>(toml: &Path, variables: &str) -> Result<C, CommandError> {
            let variables = env_file::parse(variables).variables.into_iter();
            let environment = variables.map(|(name, value)| (name.into(), value.into())).collect();
            Ok(config::load(&Sources { file: Some(toml.to_owned()), environment, ..Sources::default() })?.0)
        }
        // systemd provides these files only while the service runs.
        let is_credential = |name| self.get(name).is_some_and(|path| path.starts_with("/run/credentials/"));
        if config::file_settings().any(is_credential) {
            return Ok(());
        }
        check::<ServerOptions>(toml, &self.server)?;
        Ok(check::<WorkerOptions>(toml, &self.worker)?.check_dry_run()?)
    }

    pub fn texts(&self) -> [&str; 3] {
        [&self.toml, &self.server, &self.worker]
    }

    /// Fails if the TOML file cannot be parsed. The other methods would take it for empty.
    pub fn check(&self) -> Result<(), String> {
        DeTable::parse(&apelora_text::without_paste_marks(&self.toml)).map(drop).map_err(|error| {
            let position = Position::at(&self.toml, error.span().map_or(0, |span| span.start));
            format!("{}, {position}: {}; correct the TOML", NAMES[0], error.message())
        })
    }

    /// The names and values in each of the [texts](Self::texts).
    pub fn values(&self) -> [BTreeMap<String, String>; 3] {
        let toml = assignments(&self.toml).into_iter().map(|(name, found)| (name, found.value)).collect();
        let variables = |text| env_file::parse(text).variables.into_iter().collect();
        [toml, variables(&self.server), variables(&self.worker)]
    }

    /// The value that a service gets, unless it is the default.
    pub fn get(&self, name: &str) -> Option<String> {
        let value = self.variable(name).or_else(|| Some(assignments(&self.toml).remove(name)?.value));
        value.filter(|value| !value.is_empty())
    }

    /// The value in an environment file.
    pub fn variable(&self, name: &str) -> Option<String> {
        [&self.server, &self.worker]
            .into_iter()
            .find_map(|text| env_file::parse(text).get(&variable_name(name)).map(str::to_owned))
    }

    /// Sets `name` in the TOML file, and removes the variables that would override it.
    pub fn set(&mut self, name: &str, value: &serde_json::Value) {
        self.set_variable(name, None);
        // JSON's strings, numbers and booleans are also TOML.
        set_line(&mut self.toml, name, Some(&format!("{name} = {value}")));
    }

    /// Removes `name` from all files.
    pub fn unset(&mut self, name: &str) {
        self.set_variable(name, None);
        set_line(&mut self.toml, name, None);
    }

    /// Sets or removes the variable for `name` in both environment files.
    pub fn set_variable(&mut self, name: &str, value: Option<&str>) {
        for text in [&mut self.server, &mut self.worker] {
            set_variable(text, &variable_name(name), value);
        }
    }

    /// Gives `name` the values that it has in the files of `other`.
    pub fn copy_from(&mut self, other: &Self, name: &str) {
        let line = assignments(&other.toml).remove(name).map(|found| &other.toml[found.span]);
        set_line(&mut self.toml, name, line);
        let name = variable_name(name);
        for (text, other) in [(&mut self.server, &other.server), (&mut self.worker, &other.worker)] {
            set_variable(text, &name, env_file::parse(other).get(&name));
        }
    }
}

pub fn is_sqlite(url: &str) -> bool {
    url.starts_with("sqlite:")
}

pub fn variable_name(name: &str) -> String {
    format!("APELORA_{}", name.to_ascii_uppercase())
}

fn assignments(text: &str) -> BTreeMap<String, Assignment> {
    let plain = apelora_text::without_paste_marks(text);
    let table = DeTable::parse(&plain).map(toml::Spanned::into_inner).unwrap_or_default();
    let assignment = |(key, value): (toml::Spanned<_>, toml::Spanned<DeValue<'_>>)| {
        let span = key.span().start..value.span().end;
        let (string, raw) = (value.get_ref().as_str(), text.get(value.span()).unwrap_or_default());
        let written =
            string.map_or_else(|| raw.to_owned(), |string| serde_json::Value::from(string).to_string());
        (
            String::from(key.into_inner()),
            Assignment { span, value: string.unwrap_or(raw).to_owned(), written },
        )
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
    fn hosts_do_not_differ_by_their_own_settings_their_spelling_or_an_unused_line() {
        let url = "APELORA_DATABASE_URL=mysql://a@db/a\n";
        let one = settings("database_url = 'sqlite://a.db'\nlog = 'warn'\nhost = 'a'\n", url, url);
        assert_eq!(one.items(), settings("log = \"warn\" # mine\n", url, url).items());
        assert_eq!(one.items().len(), 3);
    }

    #[test]
    fn what_the_services_overlook_is_no_error() {
        assert_eq!(settings("```toml\nlog =\u{a0}'info'\n```\n", "", "").check(), Ok(()));
    }

    #[test]
    fn broken_toml_is_reported_with_its_line() {
        let problem = settings("log = 'info'\nhost = s1\n", "", "").check().unwrap_err();
        assert!(problem.starts_with("apelora.toml, line 2"), "{problem}");
    }
}
