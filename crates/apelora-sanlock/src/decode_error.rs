//! Why an answer of the daemon is invalid.

/// Why an answer is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The header's magic number is wrong.
    #[error("it does not begin like an answer of sanlock")]
    Magic,
    /// The answer belongs to a different command.
    #[error("it answers command {0}")]
    OtherCommand(u32),
    /// The length in the header is wrong.
    #[error("its header gives a length of {0} bytes")]
    Length(u32),
    /// The answer ended too early.
    #[error("it ends in the middle of {0}")]
    Short(&'static str),
    /// There are more bytes than the header says.
    #[error("{0} bytes follow its end")]
    Long(usize),
    /// A state record has an unexpected kind.
    #[error("it has a record of kind {0}, which does not belong there")]
    Kind(u32),
    /// The text of a sanlock state record is missing or too long.
    #[error("a record's text has {0} bytes")]
    TextLength(usize),
    /// A record's text is not NUL-terminated, or contains an embedded NUL.
    #[error("a record's text does not end where it should")]
    TextEnd,
    /// A record's text is not a list of `key=value`.
    #[error("a record's text is not a list of key=value")]
    Pairs,
    /// A key occurs twice.
    #[error("`{0}` is there twice")]
    Twice(&'static str),
    /// A key is missing.
    #[error("`{0}` is missing")]
    Missing(&'static str),
    /// The named key has an invalid value.
    #[error("`{0}` has an invalid value")]
    Value(&'static str),
    /// A host occurs twice, or its id is not between 1 and 2000.
    #[error("host id {0} is there twice or outside 1 to 2000")]
    HostId(u64),
    /// A host has a state code that this client does not recognise.
    #[error("host {host_id} has state {state}, which is unknown")]
    State {
        /// The host id.
        host_id: u64,
        /// The numeric state code that sanlock reported.
        state: u32,
    },
    /// Two parts of an answer contradict each other.
    #[error("{0} contradict each other")]
    Contradiction(&'static str),
}
