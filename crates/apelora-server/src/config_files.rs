//! Reads the small files that settings refer to, such as certificates.

use std::fs::File;
use std::io::Read;
use std::path::Path;

/// Maximum file size in bytes. Real htpasswd and certificate files are smaller.
const SIZE_MAX: u64 = 4 << 20;

/// Reads a small file. Devices and pipes are rejected, because reading them might never end.
///
/// # Errors
/// Fails if the path is unreadable, not a regular file, or larger than `SIZE_MAX`. The message includes the
/// path.
pub(crate) fn read(path: &Path) -> Result<Vec<u8>, String> {
    let read_error = |reason: &dyn std::fmt::Display| format!("cannot read {}: {reason}", path.display());
    let metadata = std::fs::metadata(path).map_err(|e| read_error(&e))?;
    if !metadata.is_file() {
        return Err(read_error(&"it is not a regular file"));
    }
    let mut content = Vec::new();
    let file = File::open(path).map_err(|e| read_error(&e))?;
    file.take(SIZE_MAX + 1).read_to_end(&mut content).map_err(|e| read_error(&e))?;
    if content.len() as u64 > SIZE_MAX {
        return Err(read_error(&format!("it is larger than {SIZE_MAX} bytes")));
    }
    Ok(content)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_no_small_file() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("f");
        std::fs::write(&path, "x").unwrap();
        assert_eq!(read(&path), Ok(b"x".to_vec()));
        File::create(&path).unwrap().set_len(SIZE_MAX + 1).unwrap();
        assert!(read(&path).unwrap_err().ends_with("it is larger than 4194304 bytes"));
        for path in [Path::new("/dev/zero"), folder.path(), &folder.path().join("nosuch")] {
            assert!(read(path).unwrap_err().starts_with("cannot read "), "{}", path.display());
        }
    }
}
