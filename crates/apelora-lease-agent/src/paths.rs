//! The files that the processes share. Other versions of the program use them during an upgrade, so never rename one.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use apelora_lease::roster::ROSTER_FILE;

use crate::Result;

/// Where the files are.
#[derive(Clone, Debug)]
pub struct Paths {
    root: PathBuf,
}

/// A fact about this boot. It is an empty file, which also a full `/run` takes.
#[derive(Clone, Copy, Debug)]
pub enum Flag {
    /// Incus may have started.
    IncusMayRun,
    /// A person has opened the valve, and the agent has neither held nor removed it since.
    OpenedByHand,
    /// The state on disk is that of a released member. This can be read while the disk hangs.
    Released,
    /// The agent knows that this boot is barred, even if it could not store that.
    Barred,
    /// The agent's latest write is on the disk, so the next agent need not wait for a sync.
    Synced,
    /// The probe has passed with the roster of this generation.
    Probed(u64),
    /// Open vSwitch has had `hw-offload`. Its daemon keeps offloading after the setting is removed.
    Offloaded,
}

impl Paths {
    pub fn under(root: &Path) -> Self {
        Self { root: root.to_owned() }
    }

    /// The place of an absolute `path`.
    pub fn of(&self, path: &str) -> PathBuf {
        self.root.join(path.trim_start_matches('/'))
    }

    pub fn roster(&self) -> PathBuf {
        self.of(ROSTER_FILE)
    }

    pub fn state(&self) -> PathBuf {
        self.of("/var/lib/apelora-lease/state")
    }

    /// Whether both the roster and the state are known to be missing.
    pub fn was_never_switched_on(&self) -> bool {
        is_missing(&self.roster()) && is_missing(&self.state())
    }

    /// A file that ends with the boot.
    pub fn run(&self, name: &str) -> PathBuf {
        self.of("/run/apelora-lease").join(name)
    }

    pub fn has_systemd(&self) -> bool {
        self.of("/run/systemd/system").exists()
    }

    pub fn make_run_directory(&self) -> Result<()> {
        let directory = self.run("");
        fs::create_dir_all(self.of("/run"))
            .and_then(|()| make_private_directory(&directory))
            .map_err(|error| format!("Cannot create {}: {error}. Run this as root.", directory.display()))
    }

    fn flag(&self, flag: Flag) -> PathBuf {
        match flag {
            Flag::IncusMayRun => self.run("incus-may-run"),
            Flag::OpenedByHand => self.run("opened-by-hand"),
            Flag::Released => self.run("released"),
            Flag::Barred => self.run("barred"),
            Flag::Synced => self.run("synced"),
            Flag::Offloaded => self.run("offloaded"),
            Flag::Probed(generation) => self.run(&format!("probed-{generation}")),
        }
    }

    /// Whether the flag is known to be set. Use [`Self::read`] where a wrong "no" does harm.
    pub fn is_set(&self, flag: Flag) -> bool {
        self.read(flag) == Ok(true)
    }

    pub fn read(&self, flag: Flag) -> Result<bool> {
        let path = self.flag(flag);
        path.try_exists().map_err(|error| format!("Cannot look up {}: {error}.", path.display()))
    }

    pub fn set(&self, flag: Flag, is_set: bool) -> Result<()> {
        let path = self.flag(flag);
        let changed = if is_set { create_private(&path).map(drop) } else { remove(&path) };
        changed.map_err(|error| format!("Cannot change {}: {error}.", path.display()))
    }
}

/// Whether nothing has this name. A link that leads nowhere stands for a file that cannot be read, also as its folder.
pub fn is_missing(path: &Path) -> bool {
    let is_not_found = |error: io::Error| error.kind() == io::ErrorKind::NotFound;
    path.symlink_metadata().is_err_and(is_not_found)
        && !path.parent().is_some_and(|folder| folder.is_symlink() && !folder.exists())
}

pub fn make_private_directory(path: &Path) -> io::Result<()> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(path)
}

pub fn create_private(path: &Path) -> io::Result<File> {
    OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(path)
}

/// Replaces a file in one step, without syncing it.
pub fn replace(path: &Path, content: &[u8]) -> io::Result<()> {
    let draft = path.with_extension("new");
    create_private(&draft)?.write_all(content)?;
    fs::rename(draft, path)
}

/// Removes a file, unless it is missing.
pub fn remove(path: &Path) -> io::Result<()> {
    fs::remove_file(path)
        .or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}
