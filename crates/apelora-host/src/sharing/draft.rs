//! Lets a command change a shared file in private, so that no service uses the change before it counts.

use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use apelora_sharing::{Key, Role, edits_between};
use apelora_worker::secret::PASSWORDS_FILE;

use super::link::Agents;
use super::protocol::Change;
use super::state::{Installed, Joined, State};
use crate::command_error::CommandError;
use crate::config::{EnvVars, Installation};
use crate::local::files::{Files, Readers, StoredFile, at, optional};
use crate::local::settings::{Settings, is_sqlite};
use crate::local::snapshot::{Snapshot, passwords_path};
use crate::system;

/// A folder that a killed command has left is deleted after this time.
const SCRATCH_LIFETIME: Duration = Duration::from_secs(86_400);

const ONLY_HERE: &str =
    "This change applies only to this host, because it shares no configuration. Repeat it on any others.";

/// A folder for root alone, which is deleted with this value.
pub struct Scratch(PathBuf);

impl Scratch {
    pub fn new(files: &Files) -> Result<Self, CommandError> {
        let all = State(files).path("drafts");
        for old in fs::read_dir(&all).into_iter().flatten().flatten() {
            let age =
                old.metadata().and_then(|metadata| metadata.modified()).ok().and_then(|at| at.elapsed().ok());
            drop(age.filter(|age| *age > SCRATCH_LIFETIME).map(|_| Self(old.path())));
        }
        let folder = all.join(system::random_text()?);
        fs::create_dir_all(&all)
            .and_then(|()| DirBuilder::new().mode(0o700).create(&folder))
            .map_err(at(&all))?;
        Ok(Self(folder))
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        drop(fs::remove_dir_all(&self.0));
    }
}

/// The user file or the BMC map, for a command that changes it.
pub struct Draft {
    original: PathBuf,
    /// `None` if the command changes the file itself, because no other host shares it.
    shared: Option<Copies>,
    /// Whether this host shares no files, although other hosts may use its database.
    may_have_copies: bool,
}

struct Copies {
    files: Files,
    scratch: Scratch,
    joined: Joined,
    snapshot: Snapshot,
}

impl Draft {
    /// # Errors
    /// Fails if the file is shared, and has an edit that is not.
    pub fn open(original: &Path, environment: &EnvVars) -> Result<Self, CommandError> {
        let installation = Installation::new(environment);
        let mut draft = Self { original: original.to_owned(), shared: None, may_have_copies: false };
        let Ok(name) = original.strip_prefix(installation.file("")) else { return Ok(draft) };
        if Installed::read(&installation).is_none() {
            draft.may_have_copies =
                Settings::read(&installation).is_ok_and(|it| !is_sqlite(&it.database_url()));
            return Ok(draft);
        }
        let (files, key) = (Files::open(installation)?, Key::File(name.to_string_lossy().into_owned()));
        let joined = State(&files).required()?;
        if joined.is_alone() || !joined.version.items().contains_key(&key) {
            return Ok(draft);
        }
        Agents::refresh_own(&files)?;
        let (joined, snapshot) = State(&files).with_files()?;
        if joined.edits(&snapshot.items()?).contains_key(&key) {
            return Err(CommandError::escaped(format_args!(
                "{} was edited on this host; first take that back with `apelora config revert`, or run:",
                original.display()
            ))
            .advising("apelora config apply"));
        }
        draft.shared = Some(Copies { scratch: Scratch::new(&files)?, files, joined, snapshot });
        draft.fill().map_err(|error| CommandError::Failed(format!("nothing was changed: {error}")))?;
        Ok(draft)
    }

    /// The file to change. The passwords are beside it.
    pub fn path(&self) -> PathBuf {
        self.pairs().into_iter().next().map_or_else(|| self.original.clone(), |(_, copy)| copy)
    }

    /// Whether this host has the passwords of the BMCs.
    pub fn has_passwords(&self) -> bool {
        self.shared.as_ref().is_none_or(|shared| shared.joined.role() == Some(Role::Worker))
    }

    /// Makes the changes count. Returns what the person should know about the other hosts.
    pub fn publish(&mut self) -> Result<Option<String>, CommandError> {
        let pairs = self.pairs();
        let Some(shared) = &mut self.shared else {
            return Ok(self.may_have_copies.then(|| ONLY_HERE.to_owned()));
        };
        let mut after = shared.snapshot.clone();
        for (original, copy) in pairs {
            let content = optional(fs::read(&copy)).map_err(at(&copy))?;
            after
                .files
                .extend(content.map(|content| (original, StoredFile { content, readers: Readers::Worker })));
        }
        let edits = edits_between(&shared.snapshot.items()?, &after.items()?);
        if edits.is_empty() {
            return Ok(None);
        }
        let changed = Agents::new(&shared.files, &shared.joined)?.change(Change::Edits(edits), false)?;
        (shared.joined, shared.snapshot) = State(&shared.files).with_files()?;
        self.fill().map_err(|error| {
            CommandError::Failed(format!("the change counts, but then this failed: {error}"))
        })?;
        Ok(Some(changed.sentence()))
    }

    /// The shared files with their copies.
    fn pairs(&self) -> Vec<(PathBuf, PathBuf)> {
        let Some(Copies { scratch, snapshot, .. }) = &self.shared else { return Vec::new() };
        let name = self.original.file_name().unwrap_or_default().to_string_lossy();
        let passwords = passwords_path(&snapshot.installation, &snapshot.settings);
        vec![(self.original.clone(), scratch.path(&name)), (passwords, scratch.path(PASSWORDS_FILE))]
    }

    fn fill(&self) -> Result<(), CommandError> {
        let Some(Copies { files, snapshot, .. }) = &self.shared else { return Ok(()) };
        self.pairs().into_iter().try_for_each(|(original, copy)| {
            files.write(
                &copy,
                snapshot.files.get(&original).map_or(&[], |file| &file.content),
                Readers::Worker,
            )
        })
    }
}
