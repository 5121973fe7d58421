//! The file `bmc-passwords.json` beside the BMC map: a JSON object from the name of a secret to its value.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::{fmt, io};

use apelora_fencing::bmc_map::SecretName;
use apelora_fencing_config::strict_json::{UniqueKeys, locate, plain_json};
use secrecy::{ExposeSecret as _, SecretString};
use serde::Deserializer as _;
use serde_json::Value;
use zeroize::Zeroizing;

use super::{EnvironmentSecrets, SecretError, SecretProblem, SecretSource, validate};
use crate::shared_state::lock;

/// The group of the packaged worker. The server's user is not in it.
pub const WORKER_GROUP: &str = "apelora-worker";
/// The name of the file, in the folder of the map.
pub const FILE_NAME: &str = "bmc-passwords.json";
const MAX_BYTES: u64 = 4 << 20;

/// The names and values in the file, in its order.
type Entries = Vec<(String, Result<SecretString, SecretProblem>)>;

/// The passwords of the file and of the environment. The file is read whenever a password is needed.
///
/// If both have a name, the file wins: `apelora bmc add` writes it, and must take effect without a restart.
pub struct Passwords {
    path: PathBuf,
    environment: EnvironmentSecrets,
    worker_group: Option<u32>,
    /// The warnings that hold and were logged; `None` if none are logged.
    logged: Option<Mutex<Vec<String>>>,
}

impl Passwords {
    /// Creates the source for the BMC map at `map`.
    #[must_use]
    pub fn beside(map: &Path, environment: EnvironmentSecrets) -> Self {
        let worker_group = fs::read_to_string("/etc/group").ok().and_then(|groups| {
            let line = groups.lines().find(|line| line.split(':').next() == Some(WORKER_GROUP))?;
            line.split(':').nth(2)?.parse().ok()
        });
        Self { path: map.with_file_name(FILE_NAME), environment, worker_group, logged: None }
    }

    /// Logs each of the [warnings](Self::warnings) when it first holds.
    #[must_use]
    pub fn logging(self) -> Self {
        Self { logged: Some(Mutex::default()), ..self }
    }

    /// The path of the file, which need not exist.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The id of [`WORKER_GROUP`], if this host has that group.
    #[must_use]
    pub const fn worker_group(&self) -> Option<u32> {
        self.worker_group
    }

    /// Returns the file's password called `name`, if it has a usable one.
    ///
    /// # Errors
    /// Fails if the file exists and cannot be used. The message names the file, and quotes nothing from it.
    pub fn stored(&self, name: &SecretName) -> Result<Option<SecretString>, String> {
        Ok(find(self.read()?, name).and_then(Result::ok))
    }

    /// Returns what is wrong with the file, each with its remedy. No warning quotes a password.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        self.warnings_about(&self.read())
    }

    fn warnings_about(&self, entries: &Result<Entries, String>) -> Vec<String> {
        let path = self.path.display();
        let access = fs::metadata(&self.path).ok().and_then(|metadata| self.access_warning(&metadata));
        let mut warnings = Vec::from_iter(access);
        let entries = match entries {
            Ok(entries) => entries,
            Err(problem) => {
                warnings.push(format!("no BMC password can be read from {problem}; correct that file"));
                return warnings;
            }
        };
        for (number, (name, stored)) in (1..).zip(entries) {
            let Some(name) = SecretName::new(name) else {
                // The name is not quoted: it may be the password.
                warnings.push(format!(
                    "entry {number} of {path} is not used: its name must be {} and then A-Z, 0-9 and _",
                    SecretName::PREFIX
                ));
                continue;
            };
            let Ok(variable) = self.environment.reveal(&name) else { continue };
            if stored.as_ref().ok().is_none_or(|stored| stored.expose_secret() != variable.expose_secret()) {
                warnings.push(format!(
                    "{} is in {path}, and with another value in the environment. The file counts: remove the variable \
                     from worker.env",
                    name.as_str()
                ));
            }
        }
        warnings
    }

    fn access_warning(&self, metadata: &Metadata) -> Option<String> {
        let path = self.path.display();
        let problem = access_problem(metadata.mode(), metadata.uid(), metadata.gid(), self.worker_group)?;
        let owner = self.worker_group.map(|_| format!("chown root:{WORKER_GROUP} {path} && "));
        Some(format!("{problem} the BMC passwords in {path}: {}chmod 0640 {path}", owner.unwrap_or_default()))
    }

    fn read(&self) -> Result<Entries, String> {
        let text = apelora_text::open_regular(&self.path).and_then(|file| {
            // The buffer does not grow, which would leave copies behind.
            let size = file.metadata()?.len().min(MAX_BYTES) + 1;
            let mut bytes = Zeroizing::new(Vec::with_capacity(usize::try_from(size).unwrap_or_default()));
            apelora_text::read_bytes(file, MAX_BYTES, &mut bytes)?;
            Ok(Zeroizing::new(apelora_text::decode(&bytes)?))
        });
        let entries = match text {
            Ok(text) => parse(&text),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            Err(error) => Err(error.to_string()),
        };
        entries.map_err(|problem| format!("{} ({problem})", self.path.display()))
    }

    /// Reads the file, and logs the warnings that are new.
    fn read_and_warn(&self) -> Result<Entries, String> {
        let entries = self.read();
        if let Some(logged) = &self.logged {
            let warnings = self.warnings_about(&entries);
            let mut logged = lock(logged);
            for warning in warnings.iter().filter(|warning| !logged.contains(warning)) {
                tracing::warn!("{warning}");
            }
            *logged = warnings;
        }
        entries
    }
}

impl SecretSource for Passwords {
    /// Reads the file once for all names.
    fn usable<'a>(&self, mut names: BTreeSet<&'a SecretName>) -> BTreeSet<&'a SecretName> {
        let stored: BTreeMap<_, _> = self.read_and_warn().unwrap_or_default().into_iter().collect();
        names.retain(|name| {
            stored.get(name.as_str()).map_or_else(|| self.environment.reveal(name).is_ok(), Result::is_ok)
        });
        names
    }

    fn reveal(&self, name: &SecretName) -> Result<SecretString, SecretError> {
        let entries = self.read_and_warn();
        let error = |problem| SecretError { name: name.as_str().to_owned(), problem };
        match entries.map(|entries| find(entries, name)) {
            Ok(Some(stored)) => stored.map_err(error),
            Ok(None) => self.environment.reveal(name),
            Err(problem) => self.environment.reveal(name).map_err(|_| error(SecretProblem::File(problem))),
        }
    }
}

impl fmt::Debug for Passwords {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Passwords").field("path", &self.path).finish_non_exhaustive()
    }
}

fn find(entries: Entries, name: &SecretName) -> Option<Result<SecretString, SecretProblem>> {
    entries.into_iter().find(|(other, _)| other == name.as_str()).map(|(_, value)| value)
}

/// Says who can read a file and should not, or the reverse.
fn access_problem(mode: u32, owner: u32, group: u32, worker_group: Option<u32>) -> Option<&'static str> {
    let is_group_readable = mode & 0o040 != 0;
    match worker_group {
        _ if mode & 0o004 != 0 => Some("every user of this host can read"),
        _ if mode & 0o002 != 0 => Some("every user of this host can change"),
        Some(worker) if is_group_readable && ![0, worker].contains(&group) => {
            Some("another group than the worker's can read")
        }
        Some(worker) if owner == 0 && !(is_group_readable && group == worker) => {
            Some("the worker's user cannot read")
        }
        _ => None,
    }
}

/// Parses the file's text. An error gives the position, and quotes nothing.
fn parse(text: &str) -> Result<Entries, String> {
    let plain = Zeroizing::new(plain_json(text)?);
    if plain.trim().is_empty() {
        return Ok(Vec::new());
    }
    let mut json = serde_json::Deserializer::from_str(&plain);
    let entries = json.deserialize_map(UniqueKeys::<Value>::new("an object", ""));
    let entries = entries.and_then(|entries| json.end().map(|()| entries)).map_err(|error| {
        let (position, problem) = locate(text, &plain, &error);
        // A look-alike elsewhere in the line may be part of a password.
        match apelora_text::look_alike(text, position).filter(|found| found.position == position) {
            _ if error.is_data() && plain.trim_start().starts_with('{') => {
                format!("{position}: this name is there twice")
            }
            _ if error.is_data() => format!("{position}: expected {{\"NAME\": \"PASSWORD\"}}"),
            Some(found) => found.to_string(),
            None => format!("{position}: {problem}"),
        }
    })?;
    let secret = |value| match value {
        Value::String(text) => validate(text.into()),
        _ => Err(SecretProblem::NotAString),
    };
    Ok(entries.into_iter().map(|(name, value)| (name, secret(value))).collect())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    const S1: &str = "APELORA_BMC_SECRET_S1";
    const S2: &str = "APELORA_BMC_SECRET_S2";

    /// Returns a source whose environment has a password for s2.
    fn passwords(folder: &Path) -> Passwords {
        let environment = EnvironmentSecrets::new([(S2, "from the environment")]);
        Passwords { worker_group: None, ..Passwords::beside(&folder.join("bmc.json"), environment) }
    }

    fn write(passwords: &Passwords, content: impl AsRef<[u8]>) {
        fs::write(passwords.path(), content).unwrap();
        fs::set_permissions(passwords.path(), fs::Permissions::from_mode(0o640)).unwrap();
    }

    fn reveal(passwords: &Passwords, name: &str) -> Result<String, String> {
        let secret = passwords.reveal(&SecretName::new(name).unwrap());
        secret.map(|secret| secret.expose_secret().to_owned()).map_err(|error| error.to_string())
    }

    #[test]
    fn the_file_is_read_anew_and_wins_over_the_environment() {
        let folder = tempfile::tempdir().unwrap();
        let passwords = passwords(folder.path());
        assert!(reveal(&passwords, S1).unwrap_err().contains("is not set"));
        let odd = " it's \"#1\" \\ // /* $é€,} ";
        write(&passwords, format!("\u{feff}{{ # rack 4\r\n\"{S1}\": {},\r\n}}", Value::from(odd)));
        assert_eq!(reveal(&passwords, S1).unwrap(), odd);
        assert_eq!(reveal(&passwords, S2).unwrap(), "from the environment");
        assert_eq!(passwords.warnings(), [""; 0]);

        write(&passwords, format!(r#"{{"{S2}": "from the file", "hunter2": "{S1}"}}"#));
        assert_eq!(reveal(&passwords, S2).unwrap(), "from the file");
        let warnings = passwords.warnings();
        assert!(warnings[0].starts_with(S2) && warnings[0].contains("The file counts"), "{warnings:?}");
        assert!(warnings[1].starts_with("entry 2 of ") && !warnings[1].contains("hunter2"), "{warnings:?}");
    }

    #[test]
    fn a_broken_file_is_explained_and_not_quoted() {
        let folder = tempfile::tempdir().unwrap();
        let passwords = passwords(folder.path());
        for (content, expected) in [
            (r#""hunter2""#.to_owned(), r#"expected {"NAME": "PASSWORD"}"#),
            (format!("{S1}=hunter2"), "line 1, character 1: expected value"),
            (format!("{{\n\"{S1}\": hunter2}}"), "line 2, character 26: expected value"),
            (format!("{{\n\"{S1}\": “hunter2”}}"), "line 2, character 26 is a typographic quote"),
            (format!(r#"{{"{S1}": "–hunter2\q"}}"#), "invalid escape"),
            (r#"{"hunter2": "a", "hunter2": "b"}"#.to_owned(), "this name is there twice"),
            (format!(r#"{{"{S1}": ["hunter2"]}}"#), "is not between double quotes"),
            (format!(r#"{{"{S1}": ""}}"#), "is empty"),
        ] {
            write(&passwords, &content);
            let said = format!("{} {:?}", reveal(&passwords, S1).unwrap_err(), passwords.warnings());
            assert!(said.contains(expected) && !said.contains("hunter2"), "{content}: {said}");
            assert_eq!(reveal(&passwords, S2).unwrap(), "from the environment");
        }
    }

    #[test]
    fn the_usable_names_are_those_that_can_be_revealed() {
        let folder = tempfile::tempdir().unwrap();
        let passwords = passwords(folder.path());
        let names = [S1, S2].map(|name| SecretName::new(name).unwrap());
        for (content, expected) in [
            (format!(r#"{{"{S1}": "a"}}"#), &[S1, S2][..]),
            (format!(r#"{{"{S1}": "a", "{S2}": ""}}"#), &[S1]),
            ("broken".to_owned(), &[S2]),
        ] {
            write(&passwords, content);
            let usable = passwords.usable(names.iter().collect());
            assert_eq!(usable.into_iter().map(SecretName::as_str).collect::<Vec<_>>(), expected);
            assert!([S1, S2].iter().all(|name| reveal(&passwords, name).is_ok() == expected.contains(name)));
        }
    }

    #[test]
    fn only_root_and_the_worker_may_read_the_file() {
        for (mode, owner, group, worker, expected) in [
            (0o640, 0, 7, Some(7), None),
            (0o600, 9, 9, Some(7), None),
            (0o600, 0, 0, None, None),
            (0o644, 0, 7, None, Some("every user of this host can read")),
            (0o640, 0, 8, Some(7), Some("another group than the worker's can read")),
            (0o640, 0, 0, Some(7), Some("the worker's user cannot read")),
            (0o600, 0, 7, Some(7), Some("the worker's user cannot read")),
        ] {
            assert_eq!(access_problem(mode, owner, group, worker), expected, "{mode:o} {owner}:{group}");
        }
    }
}
