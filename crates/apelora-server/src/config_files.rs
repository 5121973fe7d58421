//! Reads the small files that settings refer to, such as certificates.

use std::path::Path;

/// Maximum file size in bytes. Real htpasswd and certificate files are smaller.
const SIZE_MAX: u64 = 4 << 20;

/// Reads a small file. Devices and pipes are rejected, because reading them might never end.
///
/// # Errors
/// Fails if the path is unreadable, not a regular file, or larger than `SIZE_MAX`. The message includes the
/// path.
pub(crate) fn read(path: &Path) -> Result<Vec<u8>, String> {
    let mut content = Vec::new();
    apelora_text::open_regular(path)
        .and_then(|file| apelora_text::read_bytes(file, SIZE_MAX, &mut content))
        .map_err(|error| format!("cannot read {}: {error}", path.display()))?;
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
        std::fs::File::create(&path).unwrap().set_len(SIZE_MAX + 1).unwrap();
        assert!(read(&path).unwrap_err().ends_with("it is larger than the limit of 4 MiB"));
        for path in [Path::new("/dev/zero"), folder.path(), &folder.path().join("nosuch")] {
            assert!(read(path).unwrap_err().starts_with("cannot read "), "{}", path.display());
        }
    }
}
