//! Makes this host's files those of a version.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use apelora_fencing::bmc_map::SecretName;
use apelora_server::user_file::HOST_ACCOUNTS;
use apelora_sharing::{Edits, Head, Items, Key, Role};
use apelora_worker::bmc_map::edit;
use serde::{Deserialize, Serialize};

use super::check::settings_after;
use super::state::{Joined, PROPOSAL, State};
use super::{https, network_lease};
use crate::command_error::CommandError;
use crate::config::{Configuration, Installation, ServerOptions, WorkerOptions};
use crate::file_update::Staged;
use crate::local::files::{Files, Readers, at, optional, settings_readers};
use crate::local::programs::{self, SERVER, WORKER};
use crate::local::settings::{NAMES, Settings};
use crate::local::snapshot::{Snapshot, content, file_key, mentions, passwords, passwords_path, path_of};

/// The settings whose files the server or a client reads. All other files are for the worker alone.
const OPEN_FILES: [&str; 6] =
    ["tls_cert", "tls_key", "http_basic_user_file", "policy_file", "keystone_ca_file", "ca_file"];
/// The settings whose files the worker reads only at its start.
const READ_ONCE: [&str; 3] = ["incus_client_cert", "incus_client_key", "sanlock_hosts"];

/// The file in `/etc/apelora` with the head of the version. It tells a restore what a copy of that folder holds.
pub const HEAD_FILE: &str = "installation.json";

/// The content of [`HEAD_FILE`].
#[derive(Serialize, Deserialize)]
pub struct HeadFile {
    pub head: Head,
    /// The shared files. No setting names those in `policy.d`.
    pub files: Vec<String>,
}

/// What to install.
pub struct Install<'a> {
    /// The version that the host has afterwards.
    pub joined: &'a Joined,
    /// The parts to write.
    pub edits: &'a Edits,
    /// What the files are expected to hold. One that holds something else is kept under another name.
    pub expected: &'a Items,
    /// Whether to restart the services whose settings change.
    pub restarts: bool,
}

impl Install<'_> {
    /// Writes all files beside their places first, so that a full disk changes nothing. The version's number comes
    /// last, so that everything is repeated after a kill. Returns the copies that it has kept.
    pub fn run(&self, files: &Files) -> Result<Vec<PathBuf>, CommandError> {
        let state = State(files);
        let _lock = state.lock()?;
        let new = &self.joined.version;
        let old = state.joined_if_whole()?.map(|old| old.version);
        if old.as_ref().is_some_and(|old| old.installation == new.installation && old.number > new.number) {
            return Err(CommandError::escaped("a newer version was installed just now; repeat the command"));
        }
        let local = Snapshot::read(files)?;
        let settings = settings_after(local.settings.clone(), self.edits, files);
        let (writes, removals) = self.changes(files, &local, &settings)?;
        let copies = self.copies(&local, &settings);
        let mut staged = Vec::new();
        for (copy, original) in &copies {
            staged.push(files.stage(copy, &local.files[original].content, Readers::Nobody)?);
        }
        for (path, content, readers) in &writes {
            if local.files.get(path).is_none_or(|old| old.content != *content) {
                staged.push(files.stage(path, content, *readers)?);
            }
        }
        let last = state.stage_joined(self.joined)?;
        let roster = network_lease::stage(files, self.joined)?;
        staged.extend(stage_head(files, self.joined)?);
        match old.filter(|_| self.joined.role() == Some(Role::Worker)) {
            Some(old) => state.keep_earlier(&old, new)?,
            None => state.drop_earlier(0)?,
        }
        staged.into_iter().try_for_each(Staged::commit)?;
        removals.iter().try_for_each(|path| optional(fs::remove_file(path)).map(drop).map_err(at(path)))?;
        if self.restarts {
            let mut edits = self.edits.clone();
            // The server reads another certificate by itself.
            edits.retain(|key, _| *key != Key::Https || settings.texts() != local.settings.texts());
            readers_of(&edits, &settings, files).into_iter().try_for_each(programs::renew)?;
        }
        last.into_iter().chain(roster).try_for_each(Staged::commit)?;
        state.drop_proposals(self.joined.version.number);
        Ok(copies.into_keys().collect())
    }

    /// Returns the files to write and the files to delete. Passwords come before the map, and settings last, so
    /// that no file refers to one that is not there yet.
    fn changes(
        &self,
        files: &Files,
        local: &Snapshot,
        settings: &Settings,
    ) -> Result<(Writes, Vec<PathBuf>), CommandError> {
        let (installation, items) = (&files.installation, self.joined.version.items());
        let has_worker = self.joined.role() == Some(Role::Worker);
        // A join file is a second copy of every secret.
        let (mut writes, mut removals) = (Vec::new(), vec![installation.file("join.json")]);
        if self.edits.keys().any(|key| matches!(key, Key::Password(_))) {
            let path = passwords_path(installation, if has_worker { settings } else { &local.settings });
            match has_worker {
                true => {
                    writes.push((path.clone(), self.passwords(local, &path).into_bytes(), Readers::Worker));
                }
                false => removals.push(path),
            }
        }
        let map = file_key(installation, settings, "bmc_map");
        let mut keys: Vec<_> = self.edits.keys().collect();
        keys.sort_by_key(|key| Some(*key) == map.as_ref());
        for key in keys {
            let Key::File(name) = key else { continue };
            let (path, is_override) = (installation.file(name), name.contains("policy.d/"));
            match content(items, key) {
                Some(content) => writes.push((path, content, readers_of_file(installation, settings, name))),
                None if is_override || !has_worker => removals.push(path),
                // No setting names it any more.
                None => {}
            }
        }
        if let Some(users) = path_of(installation, settings, "http_basic_user_file").filter(|_| has_worker) {
            let accounts: String =
                self.joined.version.roster().hosts.into_values().map(|host| host.account).collect();
            writes.push((users.with_file_name(HOST_ACCOUNTS), accounts.into_bytes(), Readers::Services));
        }
        match self.edits.get(&Key::Https) {
            Some(Some(_)) => writes.extend(https::files(self.joined, installation)?),
            Some(None) => removals.extend(https::paths(installation)),
            None => {}
        }
        for (index, (old, new)) in local.settings.texts().into_iter().zip(settings.texts()).enumerate() {
            writes.extend(
                (old != new).then(|| (installation.file(NAMES[index]), new.into(), settings_readers(index))),
            );
        }
        Ok((writes, removals))
    }

    /// Returns the text of the passwords file. Its comments stay, unless it is broken.
    fn passwords(&self, local: &Snapshot, path: &Path) -> String {
        let old = local.files.get(path).filter(|old| passwords(&old.content).is_some());
        let old = old.and_then(|old| apelora_text::decode(&old.content).ok());
        let edited = old.and_then(|text| {
            self.edits.iter().try_fold(text, |text, (key, value)| match (key, value) {
                (Key::Password(name), Some(value)) => {
                    edit::with_password(&text, &SecretName::new(name)?, value)
                }
                (Key::Password(name), None) => edit::without_password(&text, name),
                _ => Some(text),
            })
        });
        edited.unwrap_or_else(|| {
            let all = self.joined.version.items().iter().filter_map(|(key, value)| match key {
                Key::Password(name) => Some((name.clone(), value.as_str().into())),
                _ => None,
            });
            format!("{:#}\n", serde_json::Value::Object(all.collect()))
        })
    }

    /// Finds the files in which a person's edit is overwritten. Returns a free name for a copy of each.
    fn copies(&self, local: &Snapshot, settings: &Settings) -> BTreeMap<PathBuf, PathBuf> {
        let installation = &local.installation;
        let present = local.items().unwrap_or_else(|_| local.settings.items());
        let is_foreign = |key: &Key, path: &Path| match (key, local.files.get(path)) {
            (_, None) => false,
            (Key::File(_), Some(file)) => [self.expected, self.joined.version.items()]
                .iter()
                .all(|it| content(it, key).as_ref() != Some(&file.content)),
            (Key::Password(_), Some(file)) if passwords(&file.content).is_none() => true,
            _ => ![self.expected.get(key), self.edits[key].as_ref(), None].contains(&present.get(key)),
        };
        let originals = self.edits.keys().filter_map(|key| {
            let path = match key {
                Key::Setting(_) => installation.file(NAMES[0]),
                Key::ServerVariable(_) => installation.file(NAMES[1]),
                Key::WorkerVariable(_) => installation.file(NAMES[2]),
                Key::File(name) => installation.file(name),
                Key::Password(_) => passwords_path(installation, settings),
                _ => return None,
            };
            is_foreign(key, &path).then_some(path)
        });
        originals.filter_map(|original| Some((free_copy_name(&original)?, original))).collect()
    }
}

/// Says who must be able to read a file in `/etc/apelora` that the settings or the map name.
pub fn readers_of_file(installation: &Installation, settings: &Settings, name: &str) -> Readers {
    let path = installation.file(name);
    let is_open =
        OPEN_FILES.iter().any(|setting| path_of(installation, settings, setting).as_ref() == Some(&path));
    let is_in_url = mentions(&settings.database_url(), &path.to_string_lossy());
    if is_open || is_in_url || name.contains("policy.d/") { Readers::Services } else { Readers::Worker }
}

/// Prepares [`HEAD_FILE`], unless it is as it should be. The caller holds [`State::lock`].
fn stage_head(files: &Files, joined: &Joined) -> Result<Option<Staged>, CommandError> {
    let names = joined.version.items().keys().filter_map(|key| match key {
        Key::File(name) => Some(name.clone()),
        _ => None,
    });
    let content = HeadFile { head: joined.version.head(), files: names.collect() };
    let (path, text) = (files.installation.file(HEAD_FILE), format!("{:#}\n", serde_json::json!(content)));
    let is_current = fs::read_to_string(&path).is_ok_and(|old| old == text);
    (!is_current).then(|| files.stage(&path, text.as_bytes(), Readers::Services)).transpose()
}

/// Writes [`HEAD_FILE`] if it is missing or was changed.
pub(super) fn renew_head(files: &Files) -> Result<(), CommandError> {
    let _lock = State(files).lock()?;
    Ok(stage_head(files, &State(files).required()?)?.map_or(Ok(()), Staged::commit)?)
}

/// Returns a name for the copy of a file that is about to be replaced.
pub fn free_copy_name(original: &Path) -> Option<PathBuf> {
    let name = original.file_name()?.to_string_lossy();
    // Every other file in that folder would count as a policy.
    let dot = if original.parent()?.ends_with("policy.d") { "." } else { "" };
    let mut paths = (1..).map(|number: u32| original.with_file_name(format!("{dot}{name}.before-{number}")));
    paths.find(|path| path.symlink_metadata().is_err())
}

/// Whether Apelora gives this name to the copy of a replaced file. A person's copy may be `users.before-20270115`.
pub fn is_kept_copy(name: &str) -> bool {
    let is_count =
        |text: &str| !text.starts_with(['0', '+']) && text.parse::<u16>().is_ok_and(|count| count < 1_000);
    name.rsplit_once(".before-")
        .is_some_and(|(_, end)| end == "join" || is_count(end.trim_start_matches("join-")))
}

/// Deletes the copies of secrets that are no part of a version, on a host that loses its worker.
pub fn drop_copies(files: &Files) -> Result<(), CommandError> {
    for path in files.read_all()?.into_keys() {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if is_kept_copy(&name) || name == HOST_ACCOUNTS {
            fs::remove_file(&path).map_err(at(&path))?;
        }
    }
    State(files).drop_proposals(u64::MAX);
    State(files).drop_unfinished(PROPOSAL)
}

/// Files with their contents and readers.
pub(super) type Writes = Vec<(PathBuf, Vec<u8>, Readers)>;

/// Returns the services that must start again after `edits`.
pub fn readers_of(edits: &Edits, settings: &Settings, files: &Files) -> BTreeSet<&'static str> {
    let is_read_once =
        |key| READ_ONCE.iter().any(|it| file_key(&files.installation, settings, it).as_ref() == Some(key));
    let readers = [(SERVER, ServerOptions::settings()), (WORKER, WorkerOptions::settings())];
    let units = edits.keys().flat_map(|key| match key {
        _ if crate::upgrade::is_removed(key) => vec![WORKER],
        Key::Setting(name) => readers
            .iter()
            .filter(|(_, all)| all.iter().any(|it| it.name == name))
            .map(|(unit, _)| *unit)
            .collect(),
        Key::ServerVariable(_) | Key::Https => vec![SERVER],
        Key::WorkerVariable(_) => vec![WORKER],
        Key::File(_) if is_read_once(key) => vec![WORKER],
        _ => Vec::new(),
    });
    units.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_own_copies_are_recognised() {
        for name in ["users.before-1", "worker.env.before-join", "bmc.json.before-join-12"] {
            assert!(is_kept_copy(name), "{name}");
        }
        for name in ["users.before-upgrade", "users.before-2027", "users.before-01", "users.before-1.txt"] {
            assert!(!is_kept_copy(name), "{name}");
        }
    }

    #[test]
    fn the_copy_of_a_policy_is_hidden() {
        let copy = free_copy_name(Path::new("/nowhere/policy.d/site.yaml"));
        assert_eq!(copy.unwrap(), Path::new("/nowhere/policy.d/.site.yaml.before-1"));
    }
}
