//! Keeps the versions before the latest changes, and works out the return to one of them.

use std::fs;
use std::path::PathBuf;

use apelora_sharing::{Items, Key, Version, edits_between};

use super::changes::{rename_bmc, renew_incus_url};
use super::state::{State, is_in_files, read};
use crate::command_error::CommandError;
use crate::config::Installation;
use crate::local::files::{at, optional};
use crate::local::settings::{DATABASE_URL, variable_name};

/// How many earlier versions a worker's host keeps.
const KEPT: usize = 10;
/// Begins the name of a kept version's file. Its number follows.
const EARLIER: &str = "earlier-";

/// Whether an undo brings this part back. An earlier URL of the database could lead to old data, or to none.
fn is_undone(key: &Key) -> bool {
    match key {
        _ if crate::upgrade::is_removed(key) => false,
        Key::Setting(name) => name != DATABASE_URL,
        Key::ServerVariable(name) | Key::WorkerVariable(name) => *name != variable_name(DATABASE_URL),
        _ => is_in_files(key),
    }
}

/// Returns the parts of `current` after a return to `earlier`.
pub(super) fn returned(current: &Version, earlier: &Version, installation: &Installation) -> Items {
    let stay = current.items().iter().filter(|(key, _)| !is_undone(key));
    let back = earlier.items().iter().filter(|(key, _)| is_undone(key));
    let mut items = stay.chain(back).map(|(key, value)| (key.clone(), value.clone())).collect();
    let (before, now) = (earlier.roster(), current.roster());
    if before.hosts.keys().ne(now.hosts.keys()) {
        renew_incus_url(&mut items, &before, &now);
    }
    for (old, host) in &before.hosts {
        if let Some((new, _)) = now.find(host.key).filter(|_| !now.hosts.contains_key(old)) {
            rename_bmc(&mut items, old, new, installation);
        }
    }
    items
}

/// The number of the version before the latest change that can be undone; `None` if there was no such change.
pub fn number_before(current: &Version) -> Option<u64> {
    current.last_change(is_undone).checked_sub(1).filter(|number| *number > 0)
}

impl State<'_> {
    fn earlier_path(&self, number: u64) -> PathBuf {
        self.path(&format!("{EARLIER}{number}"))
    }

    /// The numbers of the kept versions, the newest first.
    pub fn earlier_numbers(&self) -> Vec<u64> {
        let entries = fs::read_dir(self.path("")).into_iter().flatten().flatten();
        let mut numbers: Vec<u64> =
            entries.filter_map(|it| it.file_name().to_str()?.strip_prefix(EARLIER)?.parse().ok()).collect();
        numbers.sort_by(|a, b| b.cmp(a));
        numbers
    }

    /// Returns a kept version of the installation that has `current`. The error names those that there are.
    pub(super) fn earlier(&self, number: u64, current: &Version) -> Result<Version, String> {
        let kept = read::<Version>(&self.earlier_path(number)).map_err(|error| error.to_string())?;
        let is_sound =
            |it: &Version| it.is_whole() && (it.number, &it.installation) == (number, &current.installation);
        kept.filter(is_sound).ok_or_else(|| {
            let others: Vec<_> =
                self.earlier_numbers().iter().filter(|it| **it != number).map(u64::to_string).collect();
            let others = if others.is_empty() { "none".to_owned() } else { others.join(", ") };
            format!("it has not kept version {number}; for --to, it has {others}")
        })
    }

    /// Keeps `old` if `new` changes something that can be undone.
    pub(super) fn keep_earlier(&self, old: &Version, new: &Version) -> Result<(), CommandError> {
        if old.installation != new.installation {
            return self.drop_earlier(0);
        }
        if old.is_whole() && edits_between(old.items(), new.items()).keys().any(is_undone) {
            self.write(&format!("{EARLIER}{}", old.number), old)?;
        }
        self.drop_earlier(KEPT)
    }

    /// Deletes all kept versions but the `newest`.
    pub(super) fn drop_earlier(&self, newest: usize) -> Result<(), CommandError> {
        self.drop_unfinished(EARLIER)?;
        let mut paths =
            self.earlier_numbers().into_iter().skip(newest).map(|number| self.earlier_path(number));
        paths.try_for_each(|path| optional(fs::remove_file(&path)).map(drop).map_err(at(&path)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(version: &Version, edits: &[(&str, Option<&str>)]) -> Version {
        let edits = edits.iter().map(|(key, value)| (Key::from((*key).to_owned()), value.map(str::to_owned)));
        version.next(version.number + 1, version.number, &edits.collect(), "k".into()).unwrap().unwrap()
    }

    #[test]
    fn an_undo_brings_back_passwords_and_neither_database_nor_roster() {
        let first =
            Version::first("site".into(), [(Key::Password("A".into()), "old".into())].into(), "k".into());
        let others =
            ["worker/APELORA_DATABASE_URL", "database/hosts", "database/key", "network-lease", "https"];
        let second = after(&first, &others.map(|key| (key, Some("new"))));
        assert_eq!((number_before(&first), number_before(&second)), (None, None));
        let third = after(&second, &[("password/A", None), ("setting/log", Some("'warn'"))]);
        let fourth = after(&third, &[("network-lease", Some("newer"))]);
        assert_eq!(number_before(&fourth), Some(2));
        let edits =
            edits_between(fourth.items(), &returned(&fourth, &first, &Installation::new(&Vec::new())));
        assert_eq!(
            edits,
            [(Key::Setting("log".into()), None), (Key::Password("A".into()), Some("old".into()))].into()
        );
    }
}
