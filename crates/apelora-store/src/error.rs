//! Error types. Their messages are safe to show to anyone; `Error::source` is only for the log.

use std::error::Error;
use std::fmt;

use crate::NodeColumn;

/// The database's own error message, for the log only.
///
/// It may contain SQL statements and values, so the store's errors expose it through `source()` and never in
/// their `Display` text.
pub struct DatabaseMessage {
    error: Box<dyn Error + Send + Sync>,
    outage: Option<Outage>,
}

impl DatabaseMessage {
    pub(crate) fn new(error: impl Into<Box<dyn Error + Send + Sync>>) -> Self {
        Self { error: error.into(), outage: None }
    }

    pub(crate) fn with_outage(self, outage: Option<Outage>) -> Self {
        Self { outage, ..self }
    }

    /// Why the database takes no writes, if the error shows that. Unlike the message, anyone may see it.
    pub fn outage(&self) -> Option<Outage> {
        self.outage
    }

    /// Tells a client that the database is unavailable, with the [`Outage`] if there is one.
    pub fn unavailable_text(&self) -> String {
        let cause = self.outage.map(|outage| format!(": {outage}")).unwrap_or_default();
        format!("The database is not available at the moment{cause}. Please retry")
    }
}

impl fmt::Debug for DatabaseMessage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.error, f)
    }
}

impl fmt::Display for DatabaseMessage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.error, f)
    }
}

impl Error for DatabaseMessage {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        self.error.source()
    }
}

/// Why a database that answers takes no writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Outage {
    /// A standby, a server with `read_only`, or an SQLite file that may not be written.
    #[error("it is read-only")]
    ReadOnly,
    /// A Galera node that has lost quorum, is joining, or rejects queries.
    #[error("its Galera node is not ready")]
    NotInCluster,
    /// PostgreSQL cannot finish a commit.
    #[error("it waits for its synchronous standby")]
    NoStandby,
    /// There is no room for more data.
    #[error("its disk is full")]
    DiskFull,
    /// An I/O error. SQLite also reports an exceeded quota this way.
    #[error("its disk is full or faulty")]
    DiskError,
    /// The path of the SQLite file no longer leads to the open file.
    #[error("its file was removed or replaced")]
    FileGone,
}

impl Outage {
    /// What an operator can do about it.
    pub fn remedy(self) -> &'static str {
        match self {
            Self::ReadOnly => {
                "point the URL or the proxy at the primary; with SQLite, make the file and its -wal and -shm \
                 files writable"
            }
            Self::NotInCluster => "bring the node back into its cluster, or point the proxy at another one",
            Self::NoStandby => "start the standby, or point the URL or the proxy at the new primary",
            Self::DiskFull => "free some space",
            Self::DiskError => "check the free space, the quota and the kernel's log",
            Self::FileGone => "put the file back and restart this process",
        }
    }

    /// Whether small writes may succeed while larger ones fail.
    pub(crate) fn is_of_disk(self) -> bool {
        matches!(self, Self::DiskFull | Self::DiskError)
    }
}

/// A read or a housekeeping task failed.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// The database cannot be reached or is overloaded. Retrying later may succeed.
    #[error("{}", .0.unavailable_text())]
    Unavailable(#[source] DatabaseMessage),
    /// The database refused a statement or contains invalid data. Retrying does not help.
    #[error("The database could not answer. The service's log has the cause")]
    Failed(#[source] DatabaseMessage),
    /// The pagination marker matches no row.
    #[error("Marker {0} could not be found")]
    UnknownMarker(String),
}

/// A node change failed, or its result is unknown.
#[derive(Debug, thiserror::Error)]
pub enum ChangeError<E> {
    /// The node does not exist.
    #[error("The node could not be found")]
    NotFound,
    /// Another node already has a value that must be unique.
    #[error(transparent)]
    Conflict(Conflict),
    /// Another service holds the node's `reservation`.
    #[error("The node is locked by host {host}")]
    Reserved {
        /// The service that holds the reservation.
        host: String,
    },
    /// The callback that plans the change refused it.
    #[error("refused")]
    Refused(E),
    /// A value does not fit its column.
    #[error(transparent)]
    Unstorable(Unstorable),
    /// The database is unavailable, and nothing was changed. Retrying later may succeed.
    #[error("{}", .0.unavailable_text())]
    Unavailable(#[source] DatabaseMessage),
    /// The change failed, and nothing was stored. Retrying does not help.
    #[error("The database could not make the change. The service's log has the cause")]
    Failed(#[source] DatabaseMessage),
    /// The response to the COMMIT was lost, so the change may have been made. Read the node before retrying.
    #[error(
        "The database did not confirm the change. It was made completely or not at all: read the node before you retry"
    )]
    Unknown(#[source] DatabaseMessage),
}

impl ChangeError<()> {
    /// Adds the reason of the callback's latest refusal.
    pub(crate) fn with_refusal<E>(self, refusal: Option<E>) -> ChangeError<E> {
        match self {
            Self::Refused(()) => refusal.map_or_else(
                || ChangeError::Failed(DatabaseMessage::new("a change was refused without a reason")),
                ChangeError::Refused,
            ),
            Self::NotFound => ChangeError::NotFound,
            Self::Conflict(conflict) => ChangeError::Conflict(conflict),
            Self::Reserved { host } => ChangeError::Reserved { host },
            Self::Unstorable(cause) => ChangeError::Unstorable(cause),
            Self::Unavailable(cause) => ChangeError::Unavailable(cause),
            Self::Failed(cause) => ChangeError::Failed(cause),
            Self::Unknown(cause) => ChangeError::Unknown(cause),
        }
    }
}

/// Another node already has a value that must be unique.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("a node with {column} {value} already exists")]
pub struct Conflict {
    /// The column with the duplicate value: `uuid`, `name` or `instance_uuid`.
    pub column: NodeColumn,
    /// The value that already exists.
    pub value: String,
}

/// Why a value cannot be stored in its column. The limits are the same on every engine.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Unstorable {
    /// The text has too many characters.
    #[error("{column} is too long: at most {limit} characters are stored")]
    TooManyChars {
        /// The column whose value is too long.
        column: NodeColumn,
        /// The limit in characters.
        limit: usize,
    },
    /// The text has too many bytes in UTF-8.
    #[error("{column} is too long: at most {limit} bytes are stored")]
    TooManyBytes {
        /// The column whose value is too long.
        column: NodeColumn,
        /// The limit in bytes.
        limit: usize,
    },
    /// The text contains U+0000, which some engines cannot store.
    #[error("{column} must not contain the character U+0000")]
    Nul {
        /// The column whose value contains U+0000.
        column: NodeColumn,
    },
    /// The value has the wrong type for the column.
    #[error("{column} cannot hold a value of this kind")]
    WrongKind {
        /// The column whose value has the wrong type.
        column: NodeColumn,
    },
    /// A required column has no value.
    #[error("{column} is missing")]
    Missing {
        /// The column that has no value.
        column: NodeColumn,
    },
    /// The tables are those of an Ironic that does not have the column yet.
    #[error(
        "{column} cannot be set, because the database is that of an Ironic before {release}: upgrade it with \
         ironic-dbsync first"
    )]
    NoColumn {
        /// The column that the table lacks.
        column: NodeColumn,
        /// The first release of Ironic that has the column.
        release: &'static str,
    },
    /// The change sets a column that the store manages itself.
    #[error("{column} cannot be set")]
    NotSettable {
        /// The column that cannot be set.
        column: NodeColumn,
    },
    /// A text has a 4-byte UTF-8 character, which Ironic's `utf8mb3` tables cannot store.
    #[error(
        "a text contains a character outside the basic plane, which the tables of this adopted database cannot store: \
         remove it, or convert the tables to utf8mb4"
    )]
    Charset,
}

/// The store cannot be opened or upgraded.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// The URL is invalid.
    #[error("database URL: {0}")]
    Url(String),
    /// The database cannot be reached.
    #[error("cannot open the database {database}: {hint}")]
    Unreachable {
        /// The database URL, without credentials.
        database: String,
        /// Advice for the operator on what to check.
        hint: String,
        /// The database driver's error.
        #[source]
        cause: DatabaseMessage,
    },
    /// The schema or the database cannot be used as it is. The text says what to do.
    #[error("{0}")]
    Schema(String),
    /// The database refused a statement.
    #[error("the database could not be prepared; the log has the cause")]
    Failed(#[source] DatabaseMessage),
}
