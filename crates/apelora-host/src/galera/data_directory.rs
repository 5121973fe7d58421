//! Reads and changes Galera's files in MariaDB's data directory.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use apelora_galera::{Data, Discard, Position, View};

use super::{private_server, read_or_empty};
use crate::command_error::CommandError;
use crate::file_update::{update_file, write_as};
use crate::local::files::{at, optional};
use crate::local::programs::{self, answer, command};

const GRASTATE: &str = "grastate.dat";
const GVWSTATE: &str = "gvwstate.dat";
const FLAG: &str = "safe_to_bootstrap:";
/// Marks the data that `apelora-galera leave` has left. `join` backs them up itself.
const LEFT: &str = "apelora-left";

/// MariaDB's directories. They differ between distributions.
#[derive(Clone)]
pub(super) struct DataDirectory {
    pub(super) path: PathBuf,
    /// MariaDB's own socket. Its user may write to that directory.
    pub(super) socket: PathBuf,
}

impl DataDirectory {
    /// Queries MariaDB's settings. The server need not be running.
    pub(super) fn find() -> Result<Self, CommandError> {
        let help = answer(&mut command(&["mariadbd", "--verbose", "--help"]));
        let setting = |name: &str| {
            let mut values = help.lines().filter_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
            values
                .next_back()
                .map(|value| PathBuf::from(value.trim()))
                .filter(|path| path.is_absolute())
                .ok_or_else(|| {
                    CommandError::escaped(format_args!(
                        "`mariadbd --verbose --help` does not name its {name}"
                    ))
                })
        };
        Ok(Self { path: setting("datadir")?.components().collect(), socket: setting("socket")? })
    }

    pub(super) fn grastate(&self) -> Result<String, CommandError> {
        read_or_empty(&self.path.join(GRASTATE))
    }

    pub(super) fn gvwstate(&self) -> Result<String, CommandError> {
        read_or_empty(&self.path.join(GVWSTATE))
    }

    pub(super) fn view(&self) -> Result<Option<View>, CommandError> {
        Ok(View::parse(&self.gvwstate()?))
    }

    /// Reads the position of the stopped node. Returns `None` if it has no replicated data.
    pub(super) fn measure(&self) -> Result<Option<Data>, CommandError> {
        private_server::end_leftover(self)?;
        if !self.path.join("apelora").is_dir() || self.was_left()? {
            return Ok(None);
        }
        let saved = Position::of_grastate(&self.grastate()?);
        if let Some(position) = saved.clone().filter(Position::is_defined) {
            return Ok(Some(Data { position, is_intact: true }));
        }
        // After a crash, only InnoDB knows the position.
        let recovered = programs::output(&mut command(&["galera_recovery"]), "")?;
        let position = recovered
            .lines()
            .find_map(|line| Position::parse(line.strip_prefix("--wsrep_start_position=")?.trim()))
            .ok_or_else(|| CommandError::escaped("`galera_recovery` has printed no position"))?;
        let is_intact = saved.is_some_and(|saved| saved.cluster == position.cluster);
        Ok(position.is_defined().then_some(Data { position, is_intact }))
    }

    /// Whether the database is the one that `leave` has left. The marker has the time at which that was created.
    pub(super) fn was_left(&self) -> Result<bool, CommandError> {
        Ok(self.created_at().as_deref() == Some(read_or_empty(&self.path.join(LEFT))?.trim()))
    }

    /// Marks the database as the one that `leave` has left, if there is one.
    pub(super) fn mark_left(&self) -> Result<(), CommandError> {
        self.created_at().map_or(Ok(()), |stamp| self.write(LEFT, &format!("{stamp}\n")))
    }

    pub(super) fn unmark_left(&self) -> Result<(), CommandError> {
        self.remove(LEFT)
    }

    fn created_at(&self) -> Option<String> {
        Some(self.path.join("apelora/db.opt").metadata().ok()?.mtime().to_string())
    }

    /// Flushes all files. A full state transfer does not, so a power cut could leave them empty.
    ///
    /// Flushing the whole file system would also wait for the instances that write to it.
    pub(super) fn flush(&self) -> Result<(), CommandError> {
        sync_tree(&self.path).map_err(at(&self.path))
    }

    /// Durably puts back a saved view.
    pub(super) fn restore_view(&self, gvwstate: &str) -> Result<(), CommandError> {
        self.write(GVWSTATE, gvwstate)
    }

    /// Writes a file that MariaDB's user can read and delete, as its state transfers need to.
    fn write(&self, name: &str, content: &str) -> Result<(), CommandError> {
        let path = self.path.join(name);
        self.path.metadata().and_then(|owner| write_as(&path, content.as_bytes(), &owner)).map_err(at(&path))
    }

    /// Durably deletes what would let the node form a primary component by itself.
    pub(super) fn discard(&self, discard: Discard) -> Result<(), CommandError> {
        if discard.view {
            self.remove(GVWSTATE)?;
        }
        if discard.flag {
            self.set_bootstrap_flag(false)?;
        }
        Ok(())
    }

    /// Lets Galera accept `--wsrep-new-cluster`.
    pub(super) fn allow_bootstrap(&self) -> Result<(), CommandError> {
        self.remove(GVWSTATE)?;
        self.set_bootstrap_flag(true)
    }

    /// Makes the next bootstrap choose a new cluster id.
    pub(super) fn forget_cluster_id(&self) -> Result<(), CommandError> {
        [GVWSTATE, GRASTATE].into_iter().try_for_each(|name| self.remove(name))
    }

    /// Makes the node get a full copy at its next start in a cluster. It cannot start alone.
    pub(super) fn forget_cluster(&self) -> Result<(), CommandError> {
        self.forget_cluster_id().and_then(|()| self.remove("galera.cache"))
    }

    fn set_bootstrap_flag(&self, value: bool) -> Result<(), CommandError> {
        let (wanted, grastate) = (format!("{FLAG} {}", u8::from(value)), self.grastate()?);
        if !grastate.lines().any(|line| line.starts_with(FLAG) && line.trim_end() != wanted) {
            return Ok(());
        }
        let replace = |line: &str| format!("{}\n", if line.starts_with(FLAG) { &wanted } else { line });
        update_file(&self.path.join(GRASTATE), |text| Ok(text.lines().map(replace).collect()))
    }

    fn remove(&self, name: &str) -> Result<(), CommandError> {
        let path = self.path.join(name);
        optional(fs::remove_file(&path)).and_then(|_| optional(sync(&self.path))).map(drop).map_err(at(&path))
    }
}

/// Skips what MariaDB deletes meanwhile.
fn sync_tree(directory: &Path) -> std::io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        match optional(entry.file_type())? {
            Some(kind) if kind.is_dir() => optional(sync_tree(&entry.path()))?,
            Some(kind) if kind.is_file() => optional(sync(&entry.path()))?,
            _ => None,
        };
    }
    sync(directory)
}

fn sync(path: &Path) -> std::io::Result<()> {
    File::open(path)?.sync_all()
}
