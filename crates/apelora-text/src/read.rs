//! Reads files and standard input up to a size limit, so that a wrong path or pipe cannot fill the memory.

use std::fs::{self, File};
use std::io::{self, BufRead, Read};
use std::path::Path;

use crate::decode;

/// Reads and [decodes](decode()) a text file or a pipe.
///
/// # Errors
/// Fails if the file is unreadable, larger than `max_bytes`, or not text. The message does not name the path.
pub fn read_file(path: &Path, max_bytes: u64) -> io::Result<String> {
    read(File::open(path)?, max_bytes)
}

/// Reads `source` to its end and [decodes](decode()) it.
///
/// # Errors
/// Fails if the source is unreadable, larger than `max_bytes`, or not text.
pub fn read(source: impl Read, max_bytes: u64) -> io::Result<String> {
    let mut bytes = Vec::new();
    read_bytes(source, max_bytes, &mut bytes)?;
    Ok(decode(&bytes)?)
}

/// Appends the bytes of `source` to `bytes`, without decoding them.
///
/// # Errors
/// Fails if the source is unreadable or larger than `max_bytes`.
pub fn read_bytes(source: impl Read, max_bytes: u64, bytes: &mut Vec<u8>) -> io::Result<()> {
    let count = source.take(max_bytes.saturating_add(1)).read_to_end(bytes)?;
    check_size(count, max_bytes, "it is larger")
}

/// Reads and [decodes](decode()) one line, including its line break.
///
/// # Errors
/// Fails if the line is unreadable, longer than `max_bytes`, or not text.
pub fn read_line(mut source: impl BufRead, max_bytes: u64) -> io::Result<String> {
    let mut bytes = Vec::new();
    let count = source.by_ref().take(max_bytes.saturating_add(1)).read_until(b'\n', &mut bytes)?;
    check_size(count, max_bytes, "the line is longer")?;
    // In little-endian UTF-16, a zero byte completes the line break.
    if count % 2 == 1 && matches!(bytes[..], [0xff, 0xfe, ..] | [1..=0x7f, 0, ..]) {
        source.take(1).read_to_end(&mut bytes)?;
    }
    Ok(decode(&bytes)?)
}

/// Opens a file for a service, which must not wait for the writer of a pipe or for a device.
///
/// # Errors
/// Fails if the path is unreadable or not a regular file.
pub fn open_regular(path: &Path) -> io::Result<File> {
    let require_regular = |metadata: fs::Metadata| match metadata.is_file() {
        true => Ok(()),
        false => Err(io::Error::new(io::ErrorKind::InvalidInput, "it is not a regular file")),
    };
    require_regular(fs::metadata(path)?)?;
    let file = File::open(path)?;
    require_regular(file.metadata()?)?;
    Ok(file)
}

fn check_size(count: usize, limit: u64, problem: &str) -> io::Result<()> {
    if count as u64 <= limit {
        return Ok(());
    }
    let size = match limit.trailing_zeros() {
        20.. => format!("{} MiB", limit >> 20),
        10.. => format!("{} KiB", limit >> 10),
        _ => format!("{limit} bytes"),
    };
    Err(io::Error::new(io::ErrorKind::FileTooLarge, format!("{problem} than the limit of {size}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_itself_is_allowed() {
        assert_eq!(read(&b"abcd"[..], 4).unwrap(), "abcd");
        assert_eq!(read_line(&b"abc\nrest"[..], 4).unwrap(), "abc\n");
        // The limit falls into the middle of a character.
        let refused = read("abcdé".as_bytes(), 4).unwrap_err();
        assert_eq!(refused.to_string(), "it is larger than the limit of 4 bytes");
        let endless = read_line(io::BufReader::new(io::repeat(b'x')), 2 << 10).unwrap_err();
        assert_eq!(endless.to_string(), "the line is longer than the limit of 2 KiB");
    }

    #[test]
    fn lines_of_utf16_are_read_one_by_one() {
        let mut source = &b"\xff\xfea\0\r\0\n\0b\0\n\0"[..];
        for expected in ["a\n", "b\n", ""] {
            assert_eq!(read_line(&mut source, 64).unwrap(), expected);
        }
    }

    #[test]
    fn only_a_regular_file_is_opened_for_a_service() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("f");
        fs::write(&path, "\u{feff}x\r\n").unwrap();
        assert_eq!(read(open_regular(&path).unwrap(), 64).unwrap(), "x\n");
        for path in [Path::new("/dev/zero"), folder.path()] {
            assert_eq!(open_regular(path).unwrap_err().to_string(), "it is not a regular file");
        }
    }
}
