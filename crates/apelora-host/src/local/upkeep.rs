//! Reads when this host last made a backup, and when its certificates end. The services can do that without root.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use apelora_status::upkeep::{Certificate, Purpose, Upkeep};
use tokio::sync::watch;

use super::settings::{NAMES, Settings};
use super::snapshot::path_of;
use crate::config::Installation;
use crate::file_update::SIZE_MAX;
use crate::sharing::https::{AUTHORITY_FILE, first_certificate};

/// The folder in which `apelora-galera` and `db backup` leave their notes, below `/`.
pub(crate) const NOTES: &str = "var/lib/apelora-backup";
/// An empty file with the time of the last good backup.
const SUCCEEDED: &str = "succeeded";
/// Exists while the latest daily backup has failed.
pub(crate) const FAILED: &str = "failed";
/// The certificate of the replicated database, without its key.
pub(crate) const DATABASE_CERTIFICATE: &str = "database.crt";
/// Lists the backups that were saved before a full state transfer, one absolute path per line.
pub(crate) const UNREPLICATED: &str = "unreplicated";
/// Maximum number of those paths in a worker's report.
const UNREPLICATED_MAX: usize = 8;
/// Exists while the timer of the daily backup is enabled.
const TIMER: &str = "etc/systemd/system/timers.target.wants/apelora-galera-backup.timer";
const INTERVAL: Duration = Duration::from_secs(5);

pub fn note_backup(installation: &Installation) -> io::Result<()> {
    let folder = installation.root().join(NOTES);
    fs::create_dir_all(&folder)?;
    fs::set_permissions(&folder, Permissions::from_mode(0o755))?;
    File::create(folder.join(SUCCEEDED)).map(drop)
}

/// Reads until the receiver is dropped, on a thread that a hanging disk may stop. `own` is the service's certificate.
pub fn watch(installation: Installation, own: Option<(Purpose, PathBuf)>) -> watch::Receiver<Upkeep> {
    let (sender, receiver) = watch::channel(Upkeep::default());
    std::thread::spawn(move || {
        while sender.send(read(&installation, own.clone())).is_ok() {
            std::thread::sleep(INTERVAL);
        }
    });
    receiver
}

fn read(installation: &Installation, own: Option<(Purpose, PathBuf)>) -> Upkeep {
    let notes = installation.root().join(NOTES);
    let toml = apelora_text::read_file(&installation.file(NAMES[0]), SIZE_MAX).unwrap_or_default();
    let https = path_of(installation, &Settings { toml, ..Settings::default() }, "tls_cert");
    let fixed = [
        (Purpose::HttpsAuthority, installation.file(AUTHORITY_FILE)),
        (Purpose::Database, notes.join(DATABASE_CERTIFICATE)),
    ];
    let files = own.into_iter().chain(https.map(|path| (Purpose::Https, path))).chain(fixed);
    Upkeep {
        backed_up_at: notes.join(SUCCEEDED).metadata().ok().map(|file| file.mtime()),
        daily_since: installation.root().join(TIMER).symlink_metadata().ok().map(|link| link.mtime()),
        has_backup_failed: notes.join(FAILED).exists(),
        unreplicated_backups: unreplicated_backups(&notes),
        certificates: files.filter_map(|(purpose, path)| certificate(purpose, &path)).collect(),
    }
}

fn unreplicated_backups(notes: &Path) -> Vec<String> {
    let list = apelora_text::read_file(&notes.join(UNREPLICATED), SIZE_MAX).unwrap_or_default();
    list.lines().filter(|line| line.starts_with('/')).take(UNREPLICATED_MAX).map(str::to_owned).collect()
}

fn certificate(purpose: Purpose, path: &Path) -> Option<Certificate> {
    let summary = first_certificate(fs::read(Some(path).filter(|path| path.is_file())?).ok()?)?;
    let [from, until] = [summary.not_before, summary.not_after].map(|at| Some(at?.unix_timestamp()));
    Some(Certificate { purpose, name: path.display().to_string(), from, until: until? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unreplicated_backups_are_read_from_their_note() {
        let notes = tempfile::tempdir().unwrap();
        assert!(unreplicated_backups(notes.path()).is_empty());
        fs::write(notes.path().join(UNREPLICATED), "/a.sql.gz\n\n/b.sql.gz\n").unwrap();
        assert_eq!(unreplicated_backups(notes.path()), ["/a.sql.gz", "/b.sql.gz"]);
    }
}
