//! The binary format of the protocol, as observed with sanlock 3.8.5, 3.9.5 and 5.1.1.
//!
//! Source: tests/data/fencing/sanlock.md section 3. Numbers have the machine's byte order, because both ends
//! of a Unix socket are on the same machine.

use crate::decode_error::DecodeError;

/// The magic number at the start of every header.
pub(crate) const MAGIC: u32 = 0x0428_2010;
/// The version of the protocol. The upper 16 bits are the major version.
pub(crate) const PROTOCOL: u32 = 1;
/// The length of a header in bytes.
pub(crate) const HEADER_BYTES: usize = 32;
/// The size of a name field in bytes. A name that fills the field has no terminating NUL.
pub(crate) const NAME_BYTES: usize = 48;
/// The length of a lockspace description in bytes.
///
/// It has a name, host id, flags, path, offset and padding.
pub(crate) const LOCKSPACE_BYTES: usize = 1104;
/// The size of a host record in the answer to `get_hosts`, in bytes.
pub(crate) const HOST_BYTES: usize = 32;
/// The size of a state record's fixed part, which precedes its text, in bytes.
pub(crate) const STATE_BYTES: usize = 80;
/// Maximum length of a state record's text in bytes (`SANLK_STATE_MAXSTR`).
const MAX_TEXT_BYTES: usize = 4096;
/// The highest host id in a lockspace.
pub(crate) const MAX_HOSTS: u64 = 2000;

/// Reads an answer from front to back.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Cursor<'a> {
    rest: &'a [u8],
}

impl<'a> Cursor<'a> {
    pub(crate) const fn new(bytes: &'a [u8]) -> Self {
        Self { rest: bytes }
    }

    pub(crate) const fn is_empty(self) -> bool {
        self.rest.is_empty()
    }

    pub(crate) fn take(&mut self, n: usize, part: &'static str) -> Result<&'a [u8], DecodeError> {
        let (taken, rest) = self.rest.split_at_checked(n).ok_or(DecodeError::Short(part))?;
        self.rest = rest;
        Ok(taken)
    }

    fn array<const N: usize>(&mut self, part: &'static str) -> Result<[u8; N], DecodeError> {
        self.take(N, part)?.try_into().map_err(|_| DecodeError::Short(part))
    }

    pub(crate) fn u32(&mut self, part: &'static str) -> Result<u32, DecodeError> {
        self.array(part).map(u32::from_ne_bytes)
    }

    pub(crate) fn u64(&mut self, part: &'static str) -> Result<u64, DecodeError> {
        self.array(part).map(u64::from_ne_bytes)
    }
}

/// The header of an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Header {
    pub(crate) version: u32,
    pub(crate) command: u32,
    pub(crate) length: u32,
    /// The result of most commands: 0, or a negative error number.
    pub(crate) result: i32,
    /// The number of records that follow. Only some commands fill in this field.
    pub(crate) count: u32,
}

impl Header {
    /// Parses the header. The version check is left to the caller, which can give a better error message.
    pub(crate) fn take(cursor: &mut Cursor<'_>) -> Result<Self, DecodeError> {
        const PART: &str = "the header";
        if cursor.u32(PART)? != MAGIC {
            return Err(DecodeError::Magic);
        }
        let version = cursor.u32(PART)?;
        let command = cursor.u32(PART)?;
        let _flags = cursor.u32(PART)?;
        let length = cursor.u32(PART)?;
        let _seq = cursor.u32(PART)?;
        let result = i32::from_ne_bytes(cursor.array(PART)?);
        let count = cursor.u32(PART)?;
        Ok(Self { version, command, length, result, count })
    }
}

/// The type of a state record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StateKind {
    Daemon,
    Client,
    Lockspace,
    Host,
    /// A type of a newer daemon, such as its threads. Only text follows such a record.
    Other,
}

impl StateKind {
    /// The highest record type to request with sanlock's `status` command.
    ///
    /// The value 3 includes lockspace records but excludes resource records.
    pub(crate) const MAX_REQUESTED: u32 = 3;
}

/// A state record in the answer to `status` or `host_status`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StateRecord<'a> {
    pub(crate) kind: StateKind,
    /// In a host record, the host id.
    pub(crate) data32: u32,
    /// In a lockspace record, this is the local host's id. In a host record, it is the storage lease's
    /// timestamp.
    pub(crate) data64: u64,
    pub(crate) name: &'a [u8],
    /// The `key=value` pairs without the final NUL.
    pub(crate) text: &'a [u8],
}

impl<'a> StateRecord<'a> {
    /// Reads one state record. A lockspace record is followed by a lockspace description, which is read and
    /// checked too.
    pub(crate) fn take(cursor: &mut Cursor<'a>) -> Result<Self, DecodeError> {
        const PART: &str = "a state record";
        let mut head = Cursor::new(cursor.take(STATE_BYTES, PART)?);
        let kind = match head.u32(PART)? {
            1 => StateKind::Daemon,
            2 => StateKind::Client,
            3 => StateKind::Lockspace,
            5 => StateKind::Host,
            // No record has type 0. Resources (4) are never requested, and more than text follows them.
            kind @ (0 | 4) => return Err(DecodeError::Kind(kind)),
            _ => StateKind::Other,
        };
        let _flags = head.u32(PART)?;
        let data32 = head.u32(PART)?;
        let _padding = head.u32(PART)?;
        let data64 = head.u64(PART)?;
        let name = until_nul(head.take(NAME_BYTES, PART)?);
        let length = usize::try_from(head.u32(PART)?).unwrap_or(usize::MAX);
        if length == 0 || length > MAX_TEXT_BYTES {
            return Err(DecodeError::TextLength(length));
        }
        let text = match cursor.take(length, "the text of a state record")?.split_last() {
            Some((0, text)) if !text.contains(&0) => text,
            _ => return Err(DecodeError::TextEnd),
        };
        if kind == StateKind::Lockspace {
            let described =
                until_nul(&cursor.take(LOCKSPACE_BYTES, "the description of a lockspace")?[..NAME_BYTES]);
            if described != name {
                return Err(DecodeError::Contradiction("the two names of a lockspace"));
            }
        }
        Ok(Self { kind, data32, data64, name, text })
    }
}

/// Returns the part of `name` before its first NUL. The rest of the field may hold stale bytes.
pub(crate) fn until_nul(name: &[u8]) -> &[u8] {
    name.split(|b| *b == 0).next().unwrap_or(name)
}
