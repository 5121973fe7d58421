//! Dumps of the replicated database, and their restore. `apelora db` and the daily timer both use these.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, BufRead as _, BufReader, Read as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use super::node::{self, sql};
use super::{SOCKET, create_public_directory, remove};
use crate::command_error::CommandError;
use crate::config::Installation;
use crate::file_update::write_public_file;
use crate::local::files::{at, dated};
use crate::local::programs::{self, command};
use crate::local::snapshot::GALERA_PEM;
use crate::local::upkeep::{DATABASE_CERTIFICATE, FAILED, NOTES, note_backup};
use crate::system;

/// How many daily backups are kept.
const KEPT: usize = 14;

/// Writes and checks a dump of the database. A failure leaves no file that looks complete.
pub fn dump(installation: &Installation, file: &Path) -> Result<(), CommandError> {
    dump_from(installation, Path::new(SOCKET), "apelora", file)
}

/// Like [`dump`], for any server and database.
pub(super) fn dump_from(
    installation: &Installation,
    socket: &Path,
    database: &str,
    file: &Path,
) -> Result<(), CommandError> {
    let directory = file.parent().unwrap_or(file);
    if directory == installation.backup_folder() {
        DirBuilder::new().recursive(true).mode(0o700).create(directory).map_err(at(directory))?;
    }
    let part = file.with_added_extension(format!("{}.part", system::new_id()));
    let write = || {
        let written =
            OpenOptions::new().write(true).create_new(true).mode(0o600).open(&part).map_err(at(directory))?;
        let options = [
            "--single-transaction",
            "--skip-lock-tables",
            "--skip-add-locks",
            "--skip-disable-keys",
            database,
        ];
        let mut dump = command(&["mariadb-dump", "--socket"]);
        programs::pipe(dump.arg(socket).args(options), command(&["gzip"]).stdout(written.try_clone()?))?;
        written.sync_all().map_err(at(file))?;
        check(&part)?;
        if file.symlink_metadata().is_ok() {
            return Err(at(file)("it exists, and a backup replaces nothing"));
        }
        fs::rename(&part, file).and_then(|()| File::open(directory)?.sync_all()).map_err(at(file))
    };
    write().inspect_err(|_| drop(fs::remove_file(&part)))
}

/// Writes the daily backup, notes the result for the status, and deletes the oldest ones. Returns the new file.
pub fn daily(installation: &Installation) -> Result<PathBuf, CommandError> {
    let (notes, directory) = (installation.root().join(NOTES), installation.backup_folder());
    // The notes may be on a full disk while the backups are not.
    drop(create_public_directory(&notes));
    if let Ok(certificate) =
        programs::output(command(&["openssl", "x509", "-in"]).arg(installation.root().join(GALERA_PEM)), "")
    {
        drop(write_public_file(&notes.join(DATABASE_CERTIFICATE), certificate.as_bytes()));
    }
    delete_abandoned(&directory);
    let file = dated(&directory, "apelora-", ".sql.gz");
    dump(installation, &file).inspect_err(|_| drop(File::create(notes.join(FAILED))))?;
    if note_backup(installation).is_ok() {
        remove(&notes.join(FAILED))?;
    }
    // The new one is never deleted, because the clock may have been wrong for the others.
    let entries = fs::read_dir(&directory).map_err(at(&directory))?.flatten();
    let is_daily = |entry: &fs::DirEntry| {
        let shape = entry.file_name().to_string_lossy().replace(|c: char| c.is_ascii_digit(), "0");
        shape == "apelora-00000000T000000Z.sql.gz" && entry.file_type().is_ok_and(|kind| kind.is_file())
    };
    let mut older: Vec<_> =
        entries.filter(is_daily).map(|entry| entry.path()).filter(|path| *path != file).collect();
    older.sort();
    older.iter().rev().skip(KEPT - 1).try_for_each(|old| remove(old)).map(|()| file)
}

/// Deletes the unfinished dumps that killed commands have left.
fn delete_abandoned(directory: &Path) {
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        let age = || entry.metadata().ok()?.modified().ok()?.elapsed().ok();
        if name.contains(".sql.gz.") && name.ends_with(".part") && age() > Some(Duration::from_hours(1)) {
            drop(fs::remove_file(entry.path()));
        }
    }
}

/// The command that prints a dump, whether it is compressed or not.
fn decompress(file: &Path) -> Result<Command, CommandError> {
    let mut gzip = command(&["gzip", "--decompress", "--stdout", "--force"]);
    gzip.stdin(File::open(file).map_err(at(file))?);
    Ok(gzip)
}

/// Fails unless the file is a complete dump that can be loaded into any database.
fn check(file: &Path) -> Result<(), CommandError> {
    let mut gzip = decompress(file)?.stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
    let problem = gzip.stdout.take().map(find_problem).transpose();
    let is_intact = gzip.wait()?.success();
    problem?.flatten().or((!is_intact).then_some(DAMAGED)).map_or(Ok(()), |problem| Err(at(file)(problem)))
}

const DAMAGED: &str = "it is empty, damaged or no dump of MariaDB";

fn find_problem(mut dump: impl io::Read) -> io::Result<Option<&'static str>> {
    let mut head = Vec::new();
    dump.by_ref().take(512).read_to_end(&mut head)?;
    // A disk image could be one line that exhausts the memory.
    let begins_with = |word: &&str| head.trim_ascii_start().starts_with(word.as_bytes());
    if !head.contains(&b'\n')
        || !["--", "/*", "SET", "USE", "DROP", "CREATE", "INSERT"].iter().any(begins_with)
    {
        return Ok(Some(DAMAGED));
    }
    let mut is_complete = false;
    for line in BufReader::new(head.as_slice().chain(dump)).split(b'\n') {
        let line = line?;
        let start = String::from_utf8_lossy(&line[..line.len().min(32)]).to_uppercase();
        let statement = start.trim_start_matches(|c: char| "/*! ".contains(c) || c.is_ascii_digit());
        if ["USE ", "CREATE DATABASE ", "DROP DATABASE "].iter().any(|words| statement.starts_with(words)) {
            return Ok(Some(
                "it names databases; remove its lines with USE, CREATE DATABASE and DROP DATABASE",
            ));
        }
        is_complete = line.starts_with(b"-- Dump completed");
    }
    Ok((!is_complete).then_some(DAMAGED))
}

pub(super) fn tables_of(database: &str) -> Result<Vec<String>, CommandError> {
    sql(&format!("SELECT table_name FROM information_schema.tables WHERE table_schema = '{database}'"))
}

fn require_no_leader() -> Result<(), CommandError> {
    // A damaged database may lack the table.
    let leader =
        sql("SELECT host FROM apelora.apelora_leader_lease WHERE expires_at > @@timestamp * 1000000");
    leader.unwrap_or_default().first().map_or(Ok(()), |host| {
        Err(CommandError::escaped(format_args!("the worker on {host} leads; on every host, first run:"))
            .advising("systemctl stop apelora-worker apelora-server"))
    })
}

/// A dump in a database of its own, which is dropped with this value.
pub struct Loaded {
    /// Keeps the databases of two restores apart.
    id: String,
}

impl Loaded {
    /// Checks and loads a dump.
    pub fn new(file: &Path) -> Result<Self, CommandError> {
        if !node::status().is_some_and(|status| status.is_primary()) {
            return Err(CommandError::escaped("the database of this host has no quorum; see:")
                .advising("apelora-galera status"));
        }
        require_no_leader()?;
        check(file)?;
        let loaded = Self { id: apelora_sharing::hex(&system::random::<4>()?) };
        sql(&format!("CREATE DATABASE {} CHARACTER SET utf8mb4", loaded.name()))?;
        let mut client = command(&[
            "mariadb",
            "--no-defaults",
            "--socket",
            SOCKET,
            "--binary-mode",
            "--skip-print-query-on-error",
        ]);
        programs::pipe(&mut decompress(file)?, client.arg(loaded.name()).stdout(Stdio::null()))?;
        if !tables_of(&loaded.name())?.iter().any(|table| table.starts_with("apelora_migration")) {
            return Err(at(file)("it has no tables of Apelora; restore another backup"));
        }
        Ok(loaded)
    }

    /// The name of the database.
    pub fn name(&self) -> String {
        format!("apelora_loaded_{}", self.id)
    }

    /// Puts the tables in the place of Apelora's, with one statement. Returns where any replaced ones are kept.
    pub fn swap(self, installation: &Installation) -> Result<Option<PathBuf>, CommandError> {
        require_no_leader()?;
        let (loaded, replaced, old) =
            (self.name(), format!("apelora_replaced_{}", self.id), tables_of("apelora")?);
        let rename = |table: &String, from: &str, to: &str| {
            format!("{from}.`{0}` TO {to}.`{0}`", table.replace('`', "``"))
        };
        let mut moves: Vec<_> = old.iter().map(|table| rename(table, "apelora", &replaced)).collect();
        moves.extend(tables_of(&loaded)?.iter().map(|table| rename(table, &loaded, "apelora")));
        sql(&format!(
            "CREATE DATABASE IF NOT EXISTS apelora CHARACTER SET utf8mb4; CREATE DATABASE {replaced}; RENAME TABLE {}",
            moves.join(", ")
        ))?;
        // Only now can no server change them. Tables that cannot be dumped stay where they are.
        let file =
            (!old.is_empty()).then(|| dated(&installation.backup_folder(), "before-restore-", ".sql.gz"));
        if file.iter().any(|file| dump_from(installation, Path::new(SOCKET), &replaced, file).is_err()) {
            return Ok(Some(format!("the MariaDB database {replaced}").into()));
        }
        drop(sql(&format!("DROP DATABASE {replaced}")));
        Ok(file)
    }
}

impl Drop for Loaded {
    fn drop(&mut self) {
        // A failure leaves only a database that nothing uses.
        drop(sql(&format!("DROP DATABASE IF EXISTS {}", self.name())));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_complete_dump_of_one_database_is_accepted() {
        for (dump, wanted) in [
            ("-- MariaDB dump\nINSERT INTO `t` VALUES ('USE x');\n-- Dump completed on 2027\n", None),
            ("/*M!999999\\- sandbox */\r\n-- Dump completed\r\n", None),
            ("", Some("it is empty")),
            ("-- MariaDB dump\n-- Dump completed\nINSERT", Some("it is empty")),
            ("SQLite format 3\n-- Dump completed\n", Some("it is empty")),
            ("--\nuse `apelora`;\n-- Dump completed\n", Some("it names")),
            ("--\n/*!40000 DROP DATABASE IF EXISTS `apelora`*/;\n-- Dump completed\n", Some("it names")),
        ] {
            let found = find_problem(dump.as_bytes()).unwrap();
            assert_eq!(found.map(|text| &text[..wanted.map_or(0, str::len)]), wanted, "{dump}");
        }
        assert_eq!(find_problem(io::repeat(0)).unwrap(), Some(DAMAGED));
    }
}
