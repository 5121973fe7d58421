//! Reads text files as people save them, and says where a file is wrong.
//!
//! [`decode()`] turns the bytes of any editor into text with `\n` line ends, and [`read_file`] reads a file with
//! it. Files hold secrets, so an error gives a [`Position`] and never quotes the content. [`look_alike()`]
//! explains a parser's error that is caused by a character from a word processor or a web page.
//!
//! Only the functions named `read…` and `open…` do I/O. Pure crates use the others.

mod decode;
pub mod env_file;
mod look_alike;
mod pasted;
mod position;
mod read;
pub mod yaml;

pub use decode::{TextError, decode};
pub use look_alike::{LookAlike, look_alike};
pub use pasted::{without_fences, without_paste_marks};
pub use position::Position;
pub use read::{open_regular, read, read_bytes, read_file, read_line};

/// Formats a count with its noun: "1 member", "2 members".
pub fn pluralize<N: std::fmt::Display + Copy + PartialEq + From<u8>>(count: N, noun: &str) -> String {
    format!("{count} {noun}{}", if count == N::from(1) { "" } else { "s" })
}
