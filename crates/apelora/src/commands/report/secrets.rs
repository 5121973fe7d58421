//! Finds the secrets that this host knows, and masks them in a text.
//!
//! The files are read leniently: a report is most needed when one of them is damaged.

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use apelora_sharing::TOKEN_PREFIX;
use apelora_text::env_file;
use apelora_worker::secret::PASSWORDS_FILE;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use percent_encoding::percent_decode_str;

use crate::config::{EnvVars, Installation, SavedLogin};
use crate::sharing::{network_lease, root_login};
use crate::system;

const MASK: &str = "[masked]";
/// The most bytes of a file with secrets.
const FILE_MAX: u64 = 4 << 20;
/// A shorter secret is masked only where it is a whole word.
const SHORT: usize = 6;

/// It has no `Debug`, because it holds passwords.
#[derive(Default)]
pub(super) struct Secrets {
    values: BTreeSet<String>,
    /// The BMC maps that the settings name. Their passwords are beside them.
    maps: BTreeSet<PathBuf>,
    unread: BTreeSet<String>,
}

impl Secrets {
    /// Adds the secrets of the installed files and of the environment.
    pub(super) fn learn(&mut self, installation: &Installation, environment: &EnvVars) {
        let mut configurations = vec![installation.file("apelora.toml")];
        for (name, value) in environment {
            let name = name.to_string_lossy();
            let value = system::bmc_secret(&name).unwrap_or_else(|| value.clone());
            if name == crate::config::CONFIG_FILE_ENV {
                configurations.push(value.into());
            } else if name.starts_with("APELORA_") || name.starts_with("OS_") {
                self.add_setting(&name, &value.to_string_lossy());
            }
        }
        for path in configurations {
            let text = self.read(&path);
            // Line by line too, so that one mistake does not hide the other lines.
            let tables = text
                .lines()
                .chain([text.as_str()])
                .filter_map(|text| apelora_text::without_paste_marks(text).parse::<toml::Table>().ok());
            for (name, value) in tables.flatten() {
                self.add_setting(&name, value.as_str().unwrap_or_default());
            }
            self.add_variables(&text);
        }
        for name in ["server.env", "worker.env", "shutdown.env"] {
            let text = self.read(&installation.file(name));
            self.add_variables(&text);
        }
        let beside_maps =
            self.maps.iter().map(|map| installation.state_folder().join(map).with_file_name(PASSWORDS_FILE));
        for path in beside_maps.chain([installation.file(PASSWORDS_FILE)]).collect::<Vec<_>>() {
            for (_, password) in json_strings(&self.read(&path)) {
                self.add(&password);
            }
        }
        let roster = json_strings(&self.read(&installation.file(network_lease::FILE)));
        roster.iter().filter(|(name, _)| name == "key").for_each(|(_, key)| self.add(key));
        let logins = [
            installation.file(root_login::FILE),
            installation.root().join("root/.config/apelora/login.json"),
        ];
        for path in logins.into_iter().chain(SavedLogin::path(environment)) {
            let fields = json_strings(&self.read(&path));
            let values =
                |wanted| fields.iter().filter(move |(name, _)| name == wanted).map(|(_, value)| value);
            for password in values("password") {
                self.add(password);
                for user in values("user") {
                    self.add(&STANDARD.encode(format!("{user}:{password}")));
                }
            }
        }
    }

    /// Says which files could not be read.
    pub(super) fn unread(&self) -> impl Iterator<Item = &String> {
        self.unread.iter()
    }

    fn read(&mut self, path: &Path) -> String {
        let mut bytes = Vec::new();
        match apelora_text::open_regular(path)
            .and_then(|file| apelora_text::read_bytes(file, FILE_MAX, &mut bytes))
        {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                self.unread.insert(format!("{} cannot be read: {error}", path.display()));
            }
            _ => {}
        }
        String::from_utf8_lossy(&bytes).into_owned()
    }

    fn add_variables(&mut self, text: &str) {
        // systemd drops a line with `export`, and may quote it in the journal.
        let lines =
            text.lines().map(|line| line.trim_start_matches('\u{feff}').trim().trim_start_matches("export "));
        for (name, value) in lines.chain([text]).flat_map(|text| env_file::parse(text).variables) {
            self.add_setting(&name, &value);
        }
    }

    fn add_setting(&mut self, name: &str, value: &str) {
        let name = name.to_ascii_lowercase();
        if name.contains("secret") || name.ends_with("password") || name.ends_with("token") {
            self.add(value);
        } else if name.ends_with("bmc_map") {
            self.maps.insert(value.into());
        }
        for range in url_passwords(value) {
            self.add(&percent_decode_str(&value[range.clone()]).decode_utf8_lossy());
            self.add(&value[range]);
        }
    }

    /// Adds a secret, also as JSON and Rust's `Debug` write it.
    fn add(&mut self, secret: &str) {
        let json = serde_json::Value::from(secret).to_string();
        let debug = format!("{secret:?}");
        let forms = secret.lines().chain([&json, &debug].map(|quoted| &quoted[1..quoted.len() - 1]));
        self.values.extend(forms.map(str::trim).filter(|form| !form.is_empty()).map(String::from));
    }

    /// Replaces the known secrets, and all that looks like a URL's password, a join token or a private key.
    pub(super) fn mask(&self, text: &str) -> String {
        let mut ranges = url_passwords(text);
        ranges.extend(private_keys(text));
        for (start, prefix) in text.match_indices(TOKEN_PREFIX) {
            let token = run_of(text, start + prefix.len(), |c| c.is_ascii_alphanumeric() || "_-".contains(c));
            ranges.extend((!token.is_empty()).then_some(start..token.end));
        }
        for secret in &self.values {
            let found = text.match_indices(secret.as_str()).map(|(start, _)| start..start + secret.len());
            ranges.extend(found.filter(|range| {
                let is_in_word = text[..range.start].ends_with(char::is_alphanumeric)
                    || text[range.end..].starts_with(char::is_alphanumeric);
                secret.len() >= SHORT || !is_in_word
            }));
        }
        ranges.sort_by_key(|range| range.start);
        let (mut masked, mut done) = (String::new(), 0);
        for range in ranges {
            if range.start >= done {
                masked += &text[done..range.start];
                masked += MASK;
            }
            done = done.max(range.end);
        }
        masked + &text[done..]
    }
}

/// The characters from `start` on that are `wanted`.
fn run_of(text: &str, start: usize, wanted: impl Fn(char) -> bool) -> Range<usize> {
    start..text[start..].find(|c| !wanted(c)).map_or(text.len(), |length| start + length)
}

/// Finds the passwords in `://USER:PASSWORD@` and `?password=PASSWORD`.
fn url_passwords(text: &str) -> Vec<Range<usize>> {
    let logins = text.match_indices("://").filter_map(|(start, mark)| {
        let url = run_of(text, start + mark.len(), |c| !c.is_whitespace());
        let (login, _) = text[url.clone()].rsplit_once('@')?;
        Some(url.start + login.find(':')? + 1..url.start + login.len())
    });
    let parameters = ["?password=", "&password="].into_iter().flat_map(|name| text.match_indices(name));
    let parameters =
        parameters.map(|(start, name)| run_of(text, start + name.len(), |c| !c.is_whitespace() && c != '&'));
    logins.chain(parameters).filter(|range| !range.is_empty()).collect()
}

/// Finds PEM private keys. A key that lacks its first or last line reaches to that end of the text.
fn private_keys(text: &str) -> Vec<Range<usize>> {
    let (mut keys, mut begin) = (Vec::new(), None);
    for (at, label) in text.match_indices("PRIVATE KEY-----") {
        let Some(dashes) = text[..at].rfind("-----") else { continue };
        if text[dashes..].starts_with("-----BEGIN") {
            begin = begin.or(Some(dashes));
        } else {
            keys.push(begin.take().unwrap_or(0)..at + label.len());
        }
    }
    keys.extend(begin.map(|begin| begin..text.len()));
    keys
}

/// Finds each `"NAME": "VALUE"` in a JSON text, which may have comments or mistakes.
fn json_strings(text: &str) -> Vec<(String, String)> {
    let pairs = text.match_indices(':').filter_map(|(colon, _)| {
        let (_, name) = text[..colon].trim_end().strip_suffix('"')?.rsplit_once('"')?;
        let rest = text[colon + 1..].trim_start();
        let parsed = serde_json::Deserializer::from_str(rest).into_iter::<String>().next()?.ok();
        let as_written = || Some(rest.strip_prefix('"')?.split(['"', '\n']).next()?.to_owned());
        Some((name.to_owned(), parsed.or_else(as_written)?))
    });
    pairs.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_masked() {
        let mut secrets = Secrets::default();
        secrets.add_variables(
            "export APELORA_BMC_SECRET_S1=abcdefg\nAPELORA_BMC_SECRET_S2=efghijk\nAPELORA_LOG=info\n",
        );
        secrets.add_setting("database_url", "mysql://ada:p%40ss%2Fword@db/apelora");
        secrets.add_setting("keystone_password", "q\"uo\\te");
        secrets.add_setting("OS_PASSWORD", "pw");
        secrets.add_setting("OS_TOKEN", "");
        for (text, wanted) in [
            ("info xabcdefgx", "info x[masked]x"),
            ("abcdefghijk.", "[masked]."),
            ("p@ss/word, p%40ss%2Fword", "[masked], [masked]"),
            (r#"q"uo\te "q\"uo\\te""#, r#"[masked] "[masked]""#),
            ("upward 'pw'", "upward '[masked]'"),
            ("at postgres://u:un@known@db/x ü", "at postgres://u:[masked]@db/x ü"),
            ("postgres://db/x?password=other&a=b", "postgres://db/x?password=[masked]&a=b"),
            ("mysql://ada@localhost/x https://s1:8443/1.0", "mysql://ada@localhost/x https://s1:8443/1.0"),
            ("--join apl_Ab-9_z, apl_", "--join [masked], apl_"),
            ("a -----BEGIN EC PRIVATE KEY-----\nMIG\n-----END EC PRIVATE KEY----- b", "a [masked] b"),
            ("a\n-----BEGIN PRIVATE KEY-----\nMIG", "a\n[masked]"),
            ("MIG\n-----END PRIVATE KEY-----\nb", "[masked]\nb"),
        ] {
            assert_eq!(secrets.mask(text), wanted);
        }
    }

    #[test]
    fn a_damaged_file_of_passwords_is_read() {
        let found =
            json_strings("// a \" in a comment\n{\"S1\": \"a\\\"b\" \"S2\" : \"c\\qd\", \"S3\": \"cut");
        let found: Vec<_> = found.iter().map(|(name, value)| format!("{name}={value}")).collect();
        assert_eq!(found, ["S1=a\"b", "S2=c\\qd", "S3=cut"]);
    }
}
