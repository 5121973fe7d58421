//! Notices an SQLite file that has lost its content. SQLite takes such a file for a new database.

use std::path::Path;

use crate::DatabaseUrl;

/// The size of a database without tables: its first page. Merely opening an empty file writes that page.
const SIZE_WITHOUT_TABLES: u64 = 4096;

/// Warns if the SQLite file exists and holds nothing. Call it before the file is opened and given a schema.
///
/// This is no error, because the Debian package creates an empty file to set its owner and mode.
pub(crate) fn warn_if_emptied(url: &DatabaseUrl) {
    if url.file().is_some_and(|file| is_empty(&file)) {
        tracing::warn!(
            "the database {url} exists but is empty, so it starts without nodes, holds or power locks. Unless this is \
             the first start of a new installation, its data is lost: stop every server and worker, and run: apelora \
             db restore FILE"
        );
    }
}

fn is_empty(file: &Path) -> bool {
    let size = |path: &Path| path.metadata().ok().filter(std::fs::Metadata::is_file).map(|found| found.len());
    let mut log = file.as_os_str().to_owned();
    log.push("-wal");
    // Tables can be in the write-ahead log alone, but SQLite discards the log of a file of 0 bytes.
    let has_log = size(Path::new(&log)).is_some_and(|size| size > 0);
    size(file).is_some_and(|size| size == 0 || (size <= SIZE_WITHOUT_TABLES && !has_log))
}
