//! Writes an entry into the BMC map, and its password into the file beside it.

use std::fs::{self, OpenOptions, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, fchown};
use std::path::PathBuf;

use apelora_fencing::MemberName;
use apelora_fencing::bmc_map::{Access, BmcMap, MapEntry, SecretName};
use apelora_fencing_config::bmc_map::MapError;
use apelora_fencing_config::parse_bmc_map;
use apelora_worker::bmc_map::edit;
use apelora_worker::secret::{Passwords, SecretSource as _};
use secrecy::{ExposeSecret as _, SecretString};

use super::dialogue::{Account, Stop};
use crate::command_error::CommandError;
use crate::commands::bmc_check;
use crate::file_update::update_file;
use crate::local::files::at;

/// The largest BMC map in bytes.
const MAP_MAX: u64 = 4 << 20;

/// The BMC map and its passwords.
pub(super) struct Files {
    pub(super) passwords: Passwords,
    map: PathBuf,
    lab_vms: Vec<String>,
}

impl Files {
    /// Fails before the first question if the answers could not be stored, or every user could read them.
    pub(super) fn open(
        passwords: Passwords,
        map: PathBuf,
        lab_vms: Vec<String>,
    ) -> Result<Self, CommandError> {
        for path in [&*map, passwords.path()] {
            match OpenOptions::new().write(true).open(path) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    let path = path.display();
                    return Err(CommandError::escaped(format!(
                        "{path} cannot be written: {error}; root may"
                    )));
                }
                _ => {}
            }
        }
        bmc_check::print_warnings(&passwords.warnings());
        let is_public = fs::metadata(passwords.path()).is_ok_and(|metadata| metadata.mode() & 0o006 != 0);
        if is_public || passwords.stored(&SecretName::for_member("any")).is_err() {
            let path = passwords.path().display();
            return Err(CommandError::escaped(format!("no password is stored until {path} is corrected")));
        }
        Ok(Self { passwords, map, lab_vms })
    }

    /// Reads the map as it is now.
    pub(super) fn map(&self) -> Result<BmcMap, CommandError> {
        let text = apelora_text::read_file(&self.map, MAP_MAX).map_err(at(&self.map))?;
        parse_bmc_map(text.as_bytes(), &self.lab_vms).map_err(at(&self.map))
    }

    /// Returns a map that has only `entry`. Fails if a value is not allowed in a map.
    pub(super) fn map_of_only(&self, member: &MemberName, entry: &MapEntry) -> Result<BmcMap, Stop> {
        self.with_entry(r#"{"members": {}}"#, member, entry).map(|(_, map)| map)
    }

    fn with_entry(
        &self,
        text: &str,
        member: &MemberName,
        entry: &MapEntry,
    ) -> Result<(String, BmcMap), Stop> {
        let text = edit::with_entry(text, member, entry)
            .ok_or_else(|| Stop::wrong("The BMC map cannot be read."))?;
        let map = parse_bmc_map(text.as_bytes(), &self.lab_vms).map_err(|error| match error {
            MapError::Entry { key, problem, .. } => Stop::wrong(format!("`{key}` {problem}.")),
            error => Stop::wrong(format!("The BMC map would be invalid: {error}.")),
        })?;
        Ok((text, map))
    }

    /// Chooses the name for a member's password. It keeps its name, unless that would change another's password.
    pub(super) fn secret_name(
        &self,
        member: &MemberName,
        account: &Account,
    ) -> Result<SecretName, CommandError> {
        let map = self.map()?;
        let mut taken = Vec::new();
        for (name, entry) in map.iter() {
            for (index, way) in entry.with_fallback().enumerate() {
                let is_same_user = matches!(&way.access, Access::Redfish { user, .. } | Access::Ipmi { user, .. } if *user == account.user);
                let is_own = name == member && (index == 0 || is_same_user);
                taken.extend(way.access.secrets().skip(is_own.into()));
            }
        }
        let has_password = |name: &SecretName| {
            self.passwords
                .reveal(name)
                .is_ok_and(|known| known.expose_secret() == account.password.expose_secret())
        };
        let present = map.get(member).and_then(|entry| entry.access.secrets().next());
        if let Some(name) = present.filter(|name| !taken.contains(name) || has_password(name)) {
            return Ok(name.clone());
        }
        let plain = SecretName::for_member(member.as_str());
        let numbered =
            (2..taken.len() + 2).filter_map(|n| SecretName::new(&format!("{}_{n}", plain.as_str())));
        let free = [plain.clone()].into_iter().chain(numbered).find(|name| !taken.contains(&name));
        free.ok_or_else(|| CommandError::escaped(format!("no name is free for the password of {member}")))
    }

    /// Stores an entry and its password. Returns whether either file has changed.
    pub(super) fn store(
        &self,
        member: &MemberName,
        entry: &MapEntry,
        password: &SecretString,
    ) -> Result<bool, Stop> {
        let name =
            entry.access.secrets().next().ok_or_else(|| Stop::wrong("The entry names no password."))?;
        let stored = self.passwords.stored(name).map_err(CommandError::escaped)?;
        let is_password_stored =
            stored.is_some_and(|stored| stored.expose_secret() == password.expose_secret());
        let is_entry_stored = self
            .map()?
            .get(member)
            .is_some_and(|old| old.access == entry.access && old.identity == entry.identity);
        let store_password = || if is_password_stored { Ok(()) } else { self.store_password(name, password) };
        if is_entry_stored {
            store_password()?;
        } else {
            update_file::<Stop>(&self.map, |before| {
                let (after, _) = self.with_entry(before, member, entry)?;
                // The password comes first, so that the worker never sees an entry without it.
                store_password()?;
                Ok(after)
            })?;
        }
        Ok(!(is_entry_stored && is_password_stored))
    }

    fn store_password(&self, name: &SecretName, password: &SecretString) -> Result<(), CommandError> {
        let path = self.passwords.path();
        self.create_passwords().map_err(at(path))?;
        update_file(path, |before| {
            edit::with_password(before, name, password.expose_secret())
                .ok_or_else(|| at(path)("it is not valid JSON"))
        })
    }

    /// Creates the passwords file, if there is none. Root gives it to the map's owner and the worker's group.
    fn create_passwords(&self) -> io::Result<()> {
        let file =
            match OpenOptions::new().write(true).create_new(true).mode(0o600).open(self.passwords.path()) {
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => return Ok(()),
                file => file?,
            };
        if rustix::process::geteuid().is_root() {
            let group = self.passwords.worker_group();
            fchown(&file, Some(fs::metadata(&self.map)?.uid()), group)?;
            if group.is_some() {
                file.set_permissions(Permissions::from_mode(0o640))?;
            }
        }
        Ok(())
    }
}
