//! Status of the database: schema version, connections and retries.

/// The database's schema version, compared with the version that this program needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SchemaStatus {
    /// The schema version in the database; 0 without a schema.
    pub current: u32,
    /// The schema version that this build of Apelora requires.
    pub required: u32,
    /// Whether this program can work with the schema in the database.
    pub usable: bool,
    /// Whether Ironic created the `nodes` table.
    pub adopted: bool,
    /// Whether a backfill is due.
    pub backfill_due: bool,
    /// The first migration whose checksum in the database differs from this program's.
    pub altered: Option<u32>,
    /// The version of Apelora whose servers and workers may use the database, if it names one.
    pub version: Option<semver::Version>,
}

/// The nodes whose maintenance flag contradicts their entries.
///
/// This happens when a service without typed entries, such as Ironic, changes the flag. Apelora repairs such
/// a node in a backfill, or the next time it changes the node.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Contradictions {
    /// Nodes that have entries although their flag is cleared. Clients that read only the flag see them as in
    /// service.
    pub entries_without_flag: NodeSample,
    /// Nodes whose flag is set without an entry.
    pub flag_without_entries: NodeSample,
}

/// The number of nodes that a query found, and the first few of them.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct NodeSample {
    /// The number of nodes.
    pub count: u64,
    /// The names of at most five nodes, oldest first. If a node has no name, its uuid is used.
    pub names: Vec<String>,
}

/// Connection and retry counts, for health pages and metrics.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct StoreHealth {
    /// The name and version of the database engine.
    pub engine: String,
    /// Open connections.
    pub connections: u32,
    /// Open connections that are not in use.
    pub idle: u32,
    /// Retried transactions, by cause.
    pub retries: Retries,
    /// The number of COMMIT statements that got no response from the database.
    pub unanswered_commits: u64,
    /// How many of the `unanswered_commits` had an outcome that could not be determined in time.
    pub unknown_commits: u64,
    /// Number of maintenance flags that another service cleared and [`Store::repair`](crate::Store::repair)
    /// set again.
    pub flags_raised: u64,
}

/// The number of retried transactions, by cause.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Retries {
    /// Deadlocks, including failed certifications of a Galera cluster.
    pub deadlock: u64,
    /// Serialization failures.
    pub serialization: u64,
    /// Lock timeouts, including a busy SQLite file.
    pub lock_wait: u64,
    /// Concurrent inserts of the same entry.
    pub duplicate: u64,
    /// Connections that broke before the commit.
    pub connection: u64,
}
