//! Replaces the content of a text file that other programs read and people edit.

use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, fchown};
use std::path::{Path, PathBuf};

/// Maximum size of the file in bytes. The services read no larger BMC map or user file.
pub const SIZE_MAX: u64 = 4 << 20;

/// Changes a file atomically, preserving its owner, group and permissions.
///
/// `change` receives the current text, decoded and with `\n` line ends. Concurrent callers wait for each other.
///
/// # Errors
/// Fails if `change` fails, if the file cannot be written, or if another program modifies the file in the
/// meantime.
pub fn update_file<E: From<io::Error>>(
    path: &Path,
    change: impl FnOnce(&str) -> Result<String, E>,
) -> Result<(), E> {
    let with_path =
        |err: io::Error| io::Error::new(err.kind(), format!("{} cannot be written: {err}", path.display()));
    // Resolve symlinks, so that the target is replaced and not the link.
    let target = path.canonicalize().map_err(with_path)?;
    let old = open_locked(&target).map_err(with_path)?;
    let before = apelora_text::read_file(&target, SIZE_MAX).map_err(with_path)?;
    let after = change(&before)?;
    // Text editors ignore the lock, so check that the file is unchanged.
    let is_unchanged = || match apelora_text::read_file(&target, SIZE_MAX)? == before {
        true => Ok(()),
        false => Err(io::Error::other("somebody changed it just now; try again")),
    };
    let access = Access::of(&old).map_err(with_path)?;
    let staged = Staged::new(target.clone(), access, after.as_bytes(), None).map_err(with_path)?;
    Ok(is_unchanged().and_then(|()| staged.commit()).map_err(with_path)?)
}

/// Replaces or creates a file atomically. It waits for [`update_file`].
///
/// With a `group`, a file that exists keeps its owner and permissions, and a new one is readable by that group.
/// Without one, the file is for this user alone.
pub fn write_file(path: &Path, content: &[u8], group: Option<u32>) -> io::Result<()> {
    stage_file(path, content, group)?.commit()
}

/// Replaces or creates a file atomically, and lets every user read it.
pub(crate) fn write_public_file(path: &Path, content: &[u8]) -> io::Result<()> {
    Staged::new(path.to_owned(), Access { user: None, group: None, mode: 0o644 }, content, None)?.commit()
}

/// Replaces or creates a file atomically, for the user and the group that own `like`.
pub(crate) fn write_as(path: &Path, content: &[u8], like: &fs::Metadata) -> io::Result<()> {
    let access = Access { user: Some(like.uid()), group: Some(like.gid()), mode: 0o660 };
    Staged::new(path.to_owned(), access, content, None)?.commit()
}

/// Replaces or creates a file atomically with mode 0600, whatever is in its place. It follows no symlink.
pub(crate) fn write_private(path: &Path, content: &[u8]) -> io::Result<()> {
    Staged::new(path.to_owned(), Access { user: None, group: None, mode: 0o600 }, content, None)?.commit()
}

/// Like [`write_file`], but the content takes the file's place only at [`Staged::commit`], which needs no room on the disk.
pub(crate) fn stage_file(path: &Path, content: &[u8], group: Option<u32>) -> io::Result<Staged> {
    let (target, old) = match path.canonicalize() {
        Ok(target) => (target.clone(), Some(open_locked(&target)?)),
        Err(err) if err.kind() == io::ErrorKind::NotFound => (path.to_owned(), None),
        Err(err) => return Err(err),
    };
    let access = match (group, &old) {
        (None, _) => Access { user: None, group, mode: 0o600 },
        (Some(_), None) => Access { user: None, group, mode: 0o640 },
        (Some(_), Some(old)) => Access::of(old)?,
    };
    Staged::new(target, access, content, old)
}

/// Like [`stage_file`], but only this user and `group` can read the result, whatever is in its place.
pub(crate) fn stage_replacement(path: &Path, content: &[u8], group: u32) -> io::Result<Staged> {
    Staged::new(path.to_owned(), Access { user: None, group: Some(group), mode: 0o640 }, content, None)
}

/// New content that waits beside its file. Without a commit it is deleted.
pub(crate) struct Staged {
    path: PathBuf,
    new: Option<PathBuf>,
    _lock: Option<File>,
}

impl Staged {
    fn new(path: PathBuf, access: Access, content: &[u8], lock: Option<File>) -> io::Result<Self> {
        let new =
            path.with_file_name(format!(".{}.new", path.file_name().unwrap_or_default().to_string_lossy()));
        let staged = Self { path, new: Some(new.clone()), _lock: lock };
        write_new(&new, access, content).map(|()| staged)
    }

    /// Puts the new content in the file's place.
    pub(crate) fn commit(mut self) -> io::Result<()> {
        self.new.iter().try_for_each(|new| fs::rename(new, &self.path))?;
        self.new = None;
        File::open(self.path.parent().unwrap_or(&self.path))?.sync_all()
    }
}

impl Drop for Staged {
    fn drop(&mut self) {
        // A failed cleanup must not hide the original error.
        drop(self.new.take().map(fs::remove_file));
    }
}

/// The owner and permissions of a file. `None` is this process's own id.
#[derive(Clone, Copy)]
struct Access {
    user: Option<u32>,
    group: Option<u32>,
    mode: u32,
}

impl Access {
    fn of(file: &File) -> io::Result<Self> {
        file.metadata().map(|old| Self { user: Some(old.uid()), group: Some(old.gid()), mode: old.mode() })
    }
}

/// Opens a file and locks it, waiting for any other holder of the lock.
fn open_locked(path: &Path) -> io::Result<File> {
    loop {
        let file = OpenOptions::new().read(true).write(true).open(path)?;
        file.lock()?;
        let (locked, current) = (file.metadata()?, fs::metadata(path)?);
        // The previous holder of the lock may have replaced the file.
        if (locked.dev(), locked.ino()) == (current.dev(), current.ino()) {
            return Ok(file);
        }
    }
}

fn write_new(path: &Path, Access { user, group, mode }: Access, content: &[u8]) -> io::Result<()> {
    // Remove any temporary file that a killed process left behind.
    crate::local::files::optional(fs::remove_file(path))?;
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
    let metadata = file.metadata()?;
    if user.is_some_and(|user| user != metadata.uid()) || group.is_some_and(|group| group != metadata.gid()) {
        fchown(&file, user, group)?;
    }
    file.set_permissions(Permissions::from_mode(mode))?;
    file.write_all(content)?;
    file.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_changed_file_keeps_its_permissions_and_the_changes_of_others() {
        let folder = tempfile::tempdir().unwrap();
        let (path, link) = (folder.path().join("map.json"), folder.path().join("link"));
        fs::write(&path, "old").unwrap();
        fs::set_permissions(&path, Permissions::from_mode(0o640)).unwrap();
        std::os::unix::fs::symlink(&path, &link).unwrap();
        // Simulate a process that was killed while writing.
        fs::write(folder.path().join(".map.json.new"), "half").unwrap();
        update_file::<io::Error>(&link, |old| Ok(format!("{old} and new"))).unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "old and new");
        assert!(fs::symlink_metadata(&link).unwrap().is_symlink());
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o640);

        let editor = update_file(&path, |_| fs::write(&path, "edited").map(|()| "newer".to_owned()));
        assert!(editor.unwrap_err().to_string().contains("somebody changed it"));
        let refused = update_file(&path, |_| Err(io::Error::other("refused")));
        assert_eq!(refused.unwrap_err().to_string(), "refused");
        assert_eq!(fs::read_to_string(&path).unwrap(), "edited");
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 2, "nothing is left behind");
    }

    #[test]
    fn no_change_is_lost_if_many_write_at_once() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("map.json");
        fs::write(&path, "").unwrap();
        std::thread::scope(|scope| {
            for _ in 0..8 {
                scope.spawn(|| {
                    for _ in 0..5 {
                        update_file::<io::Error>(&path, |old| Ok(format!("{old}."))).unwrap();
                    }
                });
            }
        });
        assert_eq!(fs::read(&path).unwrap().len(), 40);
    }

    #[test]
    fn a_file_beyond_the_limit_is_left_alone() {
        let file = tempfile::NamedTempFile::new().unwrap();
        file.as_file().set_len(5 << 20).unwrap();
        let refused = update_file::<io::Error>(file.path(), |old| Ok(old.to_owned())).unwrap_err();
        assert!(refused.to_string().ends_with("it is larger than the limit of 4 MiB"), "{refused}");
        assert_eq!(fs::metadata(file.path()).unwrap().len(), 5 << 20);
    }

    #[test]
    fn a_written_file_is_private_unless_a_group_is_named() {
        let dir = tempfile::tempdir().unwrap();
        let (path, group) = (dir.path().join("file"), fs::metadata(dir.path()).unwrap().gid());
        let state = || (fs::read_to_string(&path).unwrap(), fs::metadata(&path).unwrap().mode() & 0o777);
        write_file(&path, b"new", Some(group)).unwrap();
        assert_eq!(state(), ("new".to_owned(), 0o640));
        fs::set_permissions(&path, Permissions::from_mode(0o644)).unwrap();
        write_file(&path, b"kept", Some(group)).unwrap();
        assert_eq!(state(), ("kept".to_owned(), 0o644));
        write_file(&path, b"secret", None).unwrap();
        assert_eq!(state(), ("secret".to_owned(), 0o600));
    }
}
