//! BMC passwords. They are looked up by name each time they are used.

mod file;

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::fmt;

use apelora_fencing::bmc_map::SecretName;
use secrecy::SecretString;
use zeroize::{Zeroize as _, Zeroizing};

pub use file::{FILE_NAME as PASSWORDS_FILE, Passwords, WORKER_GROUP};

/// The prefix of every environment variable that contains a BMC secret.
pub const SECRET_PREFIX: &str = SecretName::PREFIX;

/// Maximum length of a secret, in bytes.
const MAX_LENGTH: usize = 4096;

/// Looks up secrets by name. Callers keep a secret no longer than their BMC session.
pub trait SecretSource: Send + Sync {
    /// Returns the secret called `name`.
    ///
    /// # Errors
    /// Fails if the secret is missing or invalid. The error never contains the secret's value.
    fn reveal(&self, name: &SecretName) -> Result<SecretString, SecretError>;

    /// Returns those of `names` that can be revealed.
    fn usable<'a>(&self, mut names: BTreeSet<&'a SecretName>) -> BTreeSet<&'a SecretName> {
        names.retain(|name| self.reveal(name).is_ok());
        names
    }
}

/// Why a secret cannot be used. The error contains the secret's name, but not its value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{name}, which the BMC map names, {problem}: {}", .problem.remedy())]
pub struct SecretError {
    /// The secret's name.
    pub name: String,
    /// What is wrong with the secret.
    pub problem: SecretProblem,
}

/// What is wrong with a secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SecretProblem {
    /// There is no secret with the requested name.
    #[error("is not set")]
    Missing,
    /// The secret is empty.
    #[error("is empty")]
    Empty,
    /// The secret is not UTF-8, or contains a NUL byte.
    #[error("is not text in UTF-8")]
    NotText,
    /// The secret is longer than 4096 bytes.
    #[error("is longer than 4096 bytes")]
    TooLong,
    /// The passwords file has a number or another value that is no string.
    #[error("is not between double quotes")]
    NotAString,
    /// The passwords file cannot be used, for the given reason, and the environment lacks the secret.
    #[error("cannot be read from {0}")]
    File(String),
}

impl SecretProblem {
    const fn remedy(&self) -> &'static str {
        match self {
            Self::File(_) => "correct that file",
            _ => "store it in bmc-passwords.json beside the map, as `apelora bmc add` does",
        }
    }
}

type Lookup = Box<dyn Fn(&str) -> Option<OsString> + Send + Sync>;

/// Secrets from environment variables. Only variables that begin with [`SECRET_PREFIX`] are used.
pub struct EnvironmentSecrets(Lookup);

impl EnvironmentSecrets {
    /// Reads secrets from the name-value `pairs` instead of the environment, for simulated BMCs.
    pub fn new<N: Into<OsString>, V: Into<OsString>>(pairs: impl IntoIterator<Item = (N, V)>) -> Self {
        let pairs: BTreeMap<OsString, OsString> =
            pairs.into_iter().map(|(name, value)| (name.into(), value.into())).collect();
        Self::from_lookup(move |name| pairs.get(OsStr::new(name)).cloned())
    }

    /// Creates a source that calls `lookup` whenever a secret is needed, and caches nothing.
    pub fn from_lookup(lookup: impl Fn(&str) -> Option<OsString> + Send + Sync + 'static) -> Self {
        Self(Box::new(lookup))
    }
}

impl SecretSource for EnvironmentSecrets {
    fn reveal(&self, name: &SecretName) -> Result<SecretString, SecretError> {
        let variable = name.as_str();
        let found = if variable.starts_with(SECRET_PREFIX) { (self.0)(variable) } else { None };
        found
            .ok_or(SecretProblem::Missing)
            .and_then(validate)
            .map_err(|problem| SecretError { name: variable.to_owned(), problem })
    }
}

impl fmt::Debug for EnvironmentSecrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("EnvironmentSecrets(..)")
    }
}

/// Checks the value of a secret.
fn validate(value: OsString) -> Result<SecretString, SecretProblem> {
    let text = value.into_string().map(Zeroizing::new).map_err(|value| {
        value.into_encoded_bytes().zeroize();
        SecretProblem::NotText
    })?;
    match text.len() {
        0 => Err(SecretProblem::Empty),
        _ if text.contains('\0') => Err(SecretProblem::NotText),
        1..=MAX_LENGTH => Ok(SecretString::from(text.as_str())),
        _ => Err(SecretProblem::TooLong),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::ffi::OsStringExt as _;

    use secrecy::ExposeSecret as _;

    use super::*;

    const VALUE: &str = "hunter2-marker";

    fn name(text: &str) -> SecretName {
        SecretName::new(text).unwrap()
    }

    fn both_sources(pairs: Vec<(&'static str, OsString)>) -> [EnvironmentSecrets; 2] {
        let lookup = pairs.clone();
        let lookup = move |variable: &str| {
            lookup.iter().find(|(name, _)| *name == variable).map(|(_, value)| value.clone())
        };
        [EnvironmentSecrets::new(pairs), EnvironmentSecrets::from_lookup(lookup)]
    }

    #[test]
    fn a_secret_is_given_by_its_name() {
        for source in both_sources(vec![("APELORA_BMC_SECRET_S1", VALUE.into()), ("PATH", "/bin".into())]) {
            let secret = source.reveal(&name("APELORA_BMC_SECRET_S1")).unwrap();
            assert_eq!(secret.expose_secret(), VALUE);
            assert!(!format!("{source:?} {secret:?}").contains(VALUE));
        }
    }

    #[test]
    fn what_cannot_be_used_is_named_and_not_shown() {
        let long = VALUE.repeat(1 + MAX_LENGTH / VALUE.len());
        let mut binary = VALUE.as_bytes().to_vec();
        binary.push(0xff);
        let values: Vec<(&str, OsString)> = vec![
            ("APELORA_BMC_SECRET_EMPTY", "".into()),
            ("APELORA_BMC_SECRET_LONG", long.into()),
            ("APELORA_BMC_SECRET_BINARY", OsString::from_vec(binary)),
            ("APELORA_BMC_SECRET_NUL", format!("{VALUE}\0").into()),
        ];
        let cases = [
            ("MISSING", SecretProblem::Missing, "is not set: store it in bmc-passwords.json"),
            ("EMPTY", SecretProblem::Empty, "is empty: store it in bmc-passwords.json"),
            ("LONG", SecretProblem::TooLong, "longer than 4096"),
            ("BINARY", SecretProblem::NotText, "UTF-8"),
            ("NUL", SecretProblem::NotText, "UTF-8"),
        ];
        for source in both_sources(values) {
            for (tail, problem, text) in &cases {
                let variable = format!("{SECRET_PREFIX}{tail}");
                let error = source.reveal(&name(&variable)).unwrap_err();
                assert_eq!((&error.name, &error.problem), (&variable, problem));
                let message = format!("{error} {error:?}");
                assert!(message.contains(text) && message.contains("the BMC map names"), "{message}");
                assert!(!message.contains(VALUE), "{message}");
            }
        }
    }
}
