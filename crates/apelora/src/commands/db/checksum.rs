//! The file `NAME.sha256` beside a backup, in the format of `sha256sum`. SQLite itself notices no changed value.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader};
use std::path::{Path, PathBuf};

use sha2::{Digest as _, Sha256};

use super::place::with_suffix;
use crate::command_error::CommandError;
use crate::file_update::write_file;
use crate::local::files::{at, optional};

pub(super) fn path_for(backup: &Path) -> PathBuf {
    with_suffix(backup, ".sha256")
}

fn digest(path: &Path) -> io::Result<String> {
    let (mut reader, mut hash) = (BufReader::with_capacity(1 << 20, File::open(path)?), Sha256::new());
    loop {
        let part = reader.fill_buf()?;
        if part.is_empty() {
            return Ok(apelora_sharing::hex(&hash.finalize()));
        }
        hash.update(part);
        let length = part.len();
        reader.consume(length);
    }
}

/// Writes the checksum of `content`, which is about to get the name `backup`.
pub(super) fn write(content: &Path, backup: &Path) -> io::Result<()> {
    let line = format!("{}  {}\n", digest(content)?, backup.file_name().unwrap_or_default().display());
    write_file(&path_for(backup), line.as_bytes(), None)
}

/// Fails if `backup` has a checksum, and differs from it.
pub(super) fn verify(backup: &Path) -> Result<(), CommandError> {
    let path = path_for(backup);
    let Some(line) = optional(apelora_text::read_file(&path, 4 << 10)).map_err(at(&path))? else {
        return Ok(());
    };
    if line.to_ascii_lowercase().contains(&digest(backup).map_err(at(backup))?) {
        return Ok(());
    }
    Err(at(backup)(format!(
        "it is damaged or was changed, because it differs from the checksum in {}. Take another backup. If you have \
         changed it on purpose, delete the checksum",
        path.display()
    )))
}
