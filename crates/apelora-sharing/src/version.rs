//! One version of the configuration, and how the next one is made.

use std::collections::{BTreeMap, BTreeSet};

use ring::hmac;
use serde::{Deserialize, Serialize};

use crate::hex;

/// The name of one part of the configuration. Two changes conflict only if they touch the same part.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub enum Key {
    /// A key of `apelora.toml`. The value is written as in TOML.
    Setting(String),
    /// A variable of `server.env`.
    ServerVariable(String),
    /// A variable of `worker.env`.
    WorkerVariable(String),
    /// A file, by its path in `/etc/apelora`.
    File(String),
    /// A BMC's password, by the name of its secret.
    Password(String),
    /// A [`Host`](crate::Host), by its name.
    Host(String),
    /// The addresses of the replicated database's hosts, separated by spaces.
    DatabaseHosts,
    /// The certificate and key of the replicated database.
    DatabaseKey,
    /// The certificate of the pages.
    Https,
    /// The roster of the network lease, with its key.
    NetworkLease,
    /// A part that only a newer program knows. It is passed on unchanged.
    Other(String),
}

impl From<String> for Key {
    fn from(text: String) -> Self {
        match text.split_once('/').map(|(kind, name)| (kind, name.to_owned())) {
            Some(("setting", name)) => Self::Setting(name),
            Some(("server", name)) => Self::ServerVariable(name),
            Some(("worker", name)) => Self::WorkerVariable(name),
            Some(("file", name)) => Self::File(name),
            Some(("password", name)) => Self::Password(name),
            Some(("host", name)) => Self::Host(name),
            _ if text == "database/hosts" => Self::DatabaseHosts,
            _ if text == "database/key" => Self::DatabaseKey,
            _ if text == "https" => Self::Https,
            _ if text == "network-lease" => Self::NetworkLease,
            _ => Self::Other(text),
        }
    }
}

impl From<Key> for String {
    fn from(key: Key) -> Self {
        match key {
            Key::Setting(name) => format!("setting/{name}"),
            Key::ServerVariable(name) => format!("server/{name}"),
            Key::WorkerVariable(name) => format!("worker/{name}"),
            Key::File(name) => format!("file/{name}"),
            Key::Password(name) => format!("password/{name}"),
            Key::Host(name) => format!("host/{name}"),
            Key::DatabaseHosts => "database/hosts".to_owned(),
            Key::DatabaseKey => "database/key".to_owned(),
            Key::Https => "https".to_owned(),
            Key::NetworkLease => "network-lease".to_owned(),
            Key::Other(text) => text,
        }
    }
}

impl std::fmt::Display for Key {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Setting(name) => write!(f, "the setting {name}"),
            Self::ServerVariable(name) => write!(f, "{name} in server.env"),
            Self::WorkerVariable(name) => write!(f, "{name} in worker.env"),
            Self::File(name) => write!(f, "the file {name}"),
            Self::Password(name) => write!(f, "the password {name}"),
            Self::Host(name) => write!(f, "the host {name}"),
            Self::DatabaseHosts => f.write_str("the list of the database's hosts"),
            Self::DatabaseKey => f.write_str("the key of the replicated database"),
            Self::Https => f.write_str("HTTPS"),
            Self::NetworkLease => f.write_str("the roster of the network lease"),
            Self::Other(name) => f.write_str(name),
        }
    }
}

/// The parts of a configuration with their values.
pub type Items = BTreeMap<Key, String>;
/// New values for some parts. `None` removes a part.
pub type Edits = BTreeMap<Key, Option<String>>;

/// Returns the edits that turn `before` into `after`.
pub fn edits_between(before: &Items, after: &Items) -> Edits {
    let keys: BTreeSet<_> = before.keys().chain(after.keys()).collect();
    let changed = keys.into_iter().filter(|key| before.get(key) != after.get(key));
    changed.map(|key| (key.clone(), after.get(key).cloned())).collect()
}

/// Returns `items` after `edits`.
pub fn with_edits(items: &Items, edits: &Edits) -> Items {
    let kept = items.iter().filter(|(key, _)| !edits.contains_key(key));
    let set = edits.iter().filter_map(|(key, value)| Some((key, value.as_ref()?)));
    kept.chain(set).map(|(key, value)| (key.clone(), value.clone())).collect()
}

/// A part has changed since the version on which a change was made.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "{key} was changed meanwhile, in version {changed}. Nothing was overwritten: check it, and repeat the command"
)]
pub struct Conflict {
    key: Key,
    changed: u64,
}

/// A version of the configuration. It has no `Debug`, because it holds every secret.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Version {
    /// Tells this installation from others.
    pub installation: String,
    /// Grows with each change.
    pub number: u64,
    /// Identifies the content. Without `digest_key` no guess of a password can be tested against it.
    pub digest: String,
    /// Random for each version. Empty in a [restricted](Self::restricted) one.
    digest_key: String,
    items: Items,
    /// The number of the version that last set or removed each part.
    changed: BTreeMap<Key, u64>,
}

impl Version {
    /// Makes the first version. `installation` and `digest_key` must be random.
    pub fn first(installation: String, items: Items, digest_key: String) -> Self {
        let changed = items.keys().map(|key| (key.clone(), 1)).collect();
        Self { installation, number: 1, digest: String::new(), digest_key, items, changed }.sealed()
    }

    /// Applies `edits`, which somebody made while looking at version `base`. Returns `None` if they change nothing.
    ///
    /// # Errors
    /// Fails if an edit would overwrite something newer than `base`.
    pub fn next(
        &self,
        number: u64,
        base: u64,
        edits: &Edits,
        digest_key: String,
    ) -> Result<Option<Self>, Conflict> {
        let mut next = Self { number, digest_key, ..self.clone() };
        for (key, value) in edits.iter().filter(|(key, value)| self.items.get(key) != value.as_ref()) {
            let changed = self.changed_in(key);
            if changed > base {
                return Err(Conflict { key: key.clone(), changed });
            }
            next.changed.insert(key.clone(), number);
            match value {
                Some(value) => next.items.insert(key.clone(), value.clone()),
                None => next.items.remove(key),
            };
        }
        Ok((next.items != self.items).then(|| next.sealed()))
    }

    /// All parts.
    pub const fn items(&self) -> &Items {
        &self.items
    }

    /// The number of the version that last set or removed a part; 0 if none has.
    pub fn changed_in(&self, key: &Key) -> u64 {
        self.changed.get(key).copied().unwrap_or_default()
    }

    /// The number of the version that last set or removed one of the parts that `is_meant`; 0 if none has.
    pub fn last_change(&self, is_meant: impl Fn(&Key) -> bool) -> u64 {
        self.changed
            .iter()
            .filter(|(key, _)| is_meant(key))
            .map(|(_, number)| *number)
            .max()
            .unwrap_or_default()
    }

    /// Returns the copy for a host that may see only some parts.
    #[must_use]
    pub fn restricted(&self, is_kept: impl Fn(&Key) -> bool) -> Self {
        let mut copy = Self { digest_key: String::new(), ..self.clone() };
        copy.items.retain(|key, _| is_kept(key));

        copy
    }

    /// Whether this is the whole version that its digest stands for.
    pub fn is_whole(&self) -> bool {
        !self.digest_key.is_empty() && self.digest == self.compute_digest()
    }

    fn sealed(self) -> Self {
        Self { digest: self.compute_digest(), ..self }
    }

    fn compute_digest(&self) -> String {
        let mut context =
            hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, self.digest_key.as_bytes()));
        // The order is that of the texts, so it is the same in a program that knows more kinds of keys.
        let parts: BTreeMap<_, _> =
            self.items.iter().map(|(key, value)| (String::from(key.clone()), value)).collect();
        let number = self.number.to_string();
        for text in [&self.installation, &number]
            .into_iter()
            .chain(parts.iter().flat_map(|(key, value)| [key, *value]))
        {
            context.update(&(text.len() as u64).to_be_bytes());
            context.update(text.as_bytes());
        }
        hex(context.sign().as_ref())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn edit(key: &str, value: Option<&str>) -> Edits {
        Edits::from([(Key::from(key.to_owned()), value.map(str::to_owned))])
    }

    fn first(digest_key: &str) -> Version {
        let items = [("file/users", "ada leaver"), ("password/A", "old"), ("newer/kind", "x")];
        let items = items.map(|(key, value)| (Key::from(key.to_owned()), value.to_owned()));
        Version::first("site".into(), items.into(), digest_key.into())
    }

    #[test]
    fn a_change_on_an_old_version_overwrites_nothing_newer() {
        let second = first("k").next(2, 1, &edit("file/users", Some("ada")), "k".into()).unwrap().unwrap();
        let third = second.next(3, 2, &edit("password/A", None), "k".into()).unwrap().unwrap();
        for (edits, changed) in
            [(edit("file/users", Some("ada leaver bob")), 2), (edit("password/A", Some("x")), 3)]
        {
            assert_eq!(third.next(4, 1, &edits, "k".into()).err().unwrap().changed, changed);
            assert!(third.next(4, 3, &edits, "k".into()).unwrap().is_some());
        }
        let other = third.next(4, 1, &edit("password/B", Some("new")), "k".into()).unwrap().unwrap();
        assert_eq!(edits_between(third.items(), other.items()), edit("password/B", Some("new")));
        assert!(third.next(4, 1, &edit("file/users", Some("ada")), "k".into()).unwrap().is_none());
    }

    #[test]
    fn the_digest_needs_its_key_and_covers_every_part() {
        let version = first("k");
        assert_ne!(version.digest, first("other").digest);
        let json = serde_json::to_string(&version).unwrap();
        assert!(serde_json::from_str::<Version>(&json).unwrap().is_whole());
        for (old, new) in [("\"old\"", "\"new\""), ("\"x\"", "\"y\""), ("\"number\":1", "\"number\":2")] {
            assert!(!serde_json::from_str::<Version>(&json.replace(old, new)).unwrap().is_whole(), "{old}");
        }
        let restricted = version.restricted(|key| !matches!(key, Key::Password(_)));
        let json = serde_json::to_string(&restricted).unwrap();
        assert!(!restricted.is_whole() && !json.contains("old") && !json.contains("\"k\""), "{json}");
    }
}
