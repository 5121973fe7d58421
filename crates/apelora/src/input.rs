//! Reads files and standard input up to a size limit, so that a wrong path or pipe cannot fill the memory.

use std::fs::File;
use std::io::{self, BufRead, Read};
use std::path::Path;

/// Reads a text file or a pipe of at most `limit` bytes.
pub(crate) fn read_file(path: &Path, limit: u64) -> io::Result<String> {
    read_text(File::open(path)?, limit)
}

/// Reads text of at most `limit` bytes to its end.
pub(crate) fn read_text(source: impl Read, limit: u64) -> io::Result<String> {
    let mut bytes = Vec::new();
    source.take(limit + 1).read_to_end(&mut bytes)?;
    checked_text(bytes, limit, "it is larger")
}

/// Reads one line of at most `limit` bytes, including its line break.
pub(crate) fn read_line(source: impl BufRead, limit: u64) -> io::Result<String> {
    let mut bytes = Vec::new();
    source.take(limit + 1).read_until(b'\n', &mut bytes)?;
    checked_text(bytes, limit, "the line is longer")
}

fn checked_text(bytes: Vec<u8>, limit: u64, problem: &str) -> io::Result<String> {
    if bytes.len() as u64 > limit {
        let size = match limit.trailing_zeros() {
            20.. => format!("{} MiB", limit >> 20),
            10.. => format!("{} KiB", limit >> 10),
            _ => format!("{limit} bytes"),
        };
        return Err(io::Error::new(
            io::ErrorKind::FileTooLarge,
            format!("{problem} than the limit of {size}"),
        ));
    }
    String::from_utf8(bytes)
        .map_err(|_| io::Error::new(io::ErrorKind::InvalidData, "it is not text in UTF-8"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_itself_is_allowed() {
        assert_eq!(read_text(&b"abcd"[..], 4).unwrap(), "abcd");
        assert_eq!(read_line(&b"abc\nrest"[..], 4).unwrap(), "abc\n");
        // The limit falls into the middle of a character.
        let refused = read_text("abcdé".as_bytes(), 4).unwrap_err();
        assert_eq!(refused.to_string(), "it is larger than the limit of 4 bytes");
        let endless = read_line(io::BufReader::new(io::repeat(b'x')), 2 << 10).unwrap_err();
        assert_eq!(endless.to_string(), "the line is longer than the limit of 2 KiB");
    }
}
