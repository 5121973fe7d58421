//! What a host knows about its backups and certificates. It affects no decision, and fields may be added.

use serde::{Deserialize, Serialize};

/// The backups and certificates of one host. Times are Unix time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Upkeep {
    /// When Apelora last wrote a good backup there.
    pub backed_up_at: Option<i64>,
    /// Since when the timer of the daily backup is enabled, if it is.
    pub daily_since: Option<i64>,
    /// Whether the latest daily backup has failed.
    pub has_backup_failed: bool,
    /// The paths of backups that were saved before a full state transfer, and may hold commits that the cluster lacks.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unreplicated_backups: Vec<String>,
    /// The certificates that stop working at their end.
    pub certificates: Vec<Certificate>,
}

/// The validity of a certificate.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Certificate {
    /// What it is for.
    pub purpose: Purpose,
    /// The path of its file, or the member whose BMC presents it.
    pub name: String,
    /// Its start, if that is known.
    pub from: Option<i64>,
    /// Its end.
    pub until: i64,
}

/// What a certificate is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Purpose {
    /// The pages and the API.
    Https,
    /// Apelora issues the certificates for those with it.
    HttpsAuthority,
    /// The worker's login at the cluster.
    Cluster,
    /// The replicated database.
    Database,
    /// A BMC presents it, and it is not pinned.
    Bmc,
}

/// Why the replicated database has no primary component, as the host agent reports it to the Apelora server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DatabaseOutage {
    /// The database hosts that do not answer, such as `s3 (10.0.0.13)`.
    pub missing: Vec<String>,
    /// Full sentences with the cause, what happens next, and any precondition of `command`. They name the missing
    /// hosts and contain no countdown.
    pub cause: String,
    /// The command that an operator runs, if any.
    pub command: Option<String>,
    /// Whether the agents are about to recover the database, so that no action is required yet.
    pub is_automatic: bool,
}

impl DatabaseOutage {
    /// The JSON file that holds it, relative to the installation's root. It exists only during an outage.
    pub const FILE: &str = "var/lib/apelora-galera/outage.json";
    /// The age of the file's mtime above which it is ignored.
    pub const MAX_AGE: std::time::Duration = std::time::Duration::from_secs(30);
}
