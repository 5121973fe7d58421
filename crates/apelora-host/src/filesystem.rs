//! Checks that a SQLite database is not on a network file system.
//!
//! SQLite's write-ahead log relies on memory shared between the processes that use the file, so all of them
//! must run on one host (<https://www.sqlite.org/wal.html>, "WAL does not work over a network filesystem").
//! On a network file system, two hosts could open the database, and two workers could lead at the same time.

use std::io;
use std::path::Path;

use apelora_store::DatabaseUrl;
use rustix::fs::{major, minor, stat, statfs};

use crate::config::{DatabaseSettings, UsageError};

/// The kind of file system that contains a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum FileSystem {
    /// A local file system, as far as can be determined.
    Local,
    /// A network file system of the given type.
    Network(String),
    /// A file system whose type, given here, does not reveal whether it is local.
    Unknown(String),
}

/// Network file systems, by magic number. Source: `statfs(2)` and `linux/magic.h`.
const NETWORK: [(u64, &str); 13] = [
    (0x6969, "NFS"),
    (0xff53_4d42, "CIFS"),
    (0xfe53_4d42, "SMB"),
    (0x517b, "SMB"),
    (0x00c3_6400, "CephFS"),
    (0x0bd0_0bd0, "Lustre"),
    (0x0116_1970, "GFS2"),
    (0x7461_636f, "OCFS2"),
    (0x4750_4653, "GPFS"),
    (0x5346_414f, "AFS"),
    (0x6b41_4653, "AFS"),
    (0x7375_7245, "Coda"),
    (0x1983_0326, "BeeGFS"),
];
const FUSE: u64 = 0x6573_5546;
const NINE_P: u64 = 0x0102_1997;
/// FUSE file systems that access another host.
const FUSE_NETWORK: [&str; 10] =
    ["sshfs", "glusterfs", "ceph", "ceph-fuse", "s3fs", "rclone", "davfs", "moosefs", "mfs", "curlftpfs"];

/// Refuses a SQLite database on a network file system. Returns a warning if the check is inconclusive.
///
/// # Errors
/// Fails if the database file is on a network file system. The one-line message names the setting.
pub fn check(url: &DatabaseUrl) -> Result<Option<String>, UsageError> {
    let Some(file) = url.file() else { return Ok(None) };
    let folder = match file.parent() {
        Some(folder) if !folder.is_empty() => folder,
        _ => Path::new("."),
    };
    // If the directory is inaccessible, opening the database will report it.
    match file_system(folder) {
        Err(_) | Ok(FileSystem::Local) => Ok(None),
        Ok(FileSystem::Network(kind)) => Err(UsageError::new(format_args!(
            "{}: {url} is on a network file system ({kind}), where SQLite loses data and two workers could both \
             lead; put the file on a disk of this host, or use PostgreSQL or MariaDB",
            DatabaseSettings::database_url()
        ))),
        Ok(FileSystem::Unknown(kind)) => Ok(Some(format!(
            "{url} is on a file system of the type {kind}: if other hosts can access it too, put the file on a disk of \
             this host, or use PostgreSQL or MariaDB"
        ))),
    }
}

/// Determines the file system of a directory.
fn file_system(folder: &Path) -> io::Result<FileSystem> {
    let magic = u64::try_from(statfs(folder)?.f_type).unwrap_or(0) & 0xffff_ffff;
    let kind = if magic == FUSE {
        let device = stat(folder)?.st_dev;
        let mounts = std::fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
        mount_type(&mounts, major(device), minor(device)).map(str::to_owned)
    } else {
        None
    };
    Ok(classify(magic, kind.as_deref()))
}

fn classify(magic: u64, fuse: Option<&str>) -> FileSystem {
    if let Some((_, kind)) = NETWORK.iter().find(|(number, _)| *number == magic) {
        return FileSystem::Network((*kind).to_owned());
    }
    match magic {
        NINE_P => FileSystem::Unknown("9p".to_owned()),
        FUSE => {
            let kind = fuse.unwrap_or("fuse");
            let program = kind.strip_prefix("fuse.").unwrap_or(kind);
            if FUSE_NETWORK.contains(&program) {
                FileSystem::Network(kind.to_owned())
            } else {
                FileSystem::Unknown(kind.to_owned())
            }
        }
        _ => FileSystem::Local,
    }
}

/// Finds a device's file system type in the text of `/proc/self/mountinfo`.
///
/// In each line, the third field is the device, and the type follows ` - `. Source: proc(5).
fn mount_type(mounts: &str, major: u32, minor: u32) -> Option<&str> {
    let device = format!("{major}:{minor}");
    let line = mounts.lines().rfind(|line| line.split(' ').nth(2) == Some(&device))?;
    line.split_once(" - ")?.1.split(' ').next()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_another_host_reaches_is_known_by_its_number_or_its_name() {
        assert_eq!(classify(0xef53, None), FileSystem::Local);
        assert_eq!(classify(0x6969, None), FileSystem::Network("NFS".to_owned()));
        assert_eq!(classify(0xff53_4d42, None), FileSystem::Network("CIFS".to_owned()));
        assert_eq!(classify(FUSE, Some("fuse.sshfs")), FileSystem::Network("fuse.sshfs".to_owned()));
        assert_eq!(classify(FUSE, Some("fuse.bindfs")), FileSystem::Unknown("fuse.bindfs".to_owned()));
        assert_eq!(classify(FUSE, Some("virtiofs")), FileSystem::Unknown("virtiofs".to_owned()));
        assert_eq!(classify(FUSE, None), FileSystem::Unknown("fuse".to_owned()));
        assert_eq!(classify(NINE_P, None), FileSystem::Unknown("9p".to_owned()));
    }

    #[test]
    fn a_mount_is_found_by_its_device() {
        let mounts = "22 27 0:21 / /proc rw,relatime - proc proc rw\n\
                      30 27 0:45 / /mnt/a\\040b rw shared:1 master:2 - fuse.sshfs u@h:/ rw\n\
                      31 27 8:1 / / rw - ext4 /dev/sda1 rw\n";
        assert_eq!(mount_type(mounts, 0, 45), Some("fuse.sshfs"));
        assert_eq!(mount_type(mounts, 8, 1), Some("ext4"));
        assert_eq!(mount_type(mounts, 0, 4), None);
    }

    #[test]
    fn a_folder_of_this_host_passes_and_a_missing_one_is_left_to_the_store() {
        assert_eq!(file_system(Path::new("/proc")).unwrap(), FileSystem::Local);
        for url in ["sqlite:///nonexistent/a.db", "postgresql://h/x"] {
            assert_eq!(check(&DatabaseUrl::parse(url).unwrap()), Ok(None));
        }
    }
}
