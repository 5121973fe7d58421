//! Leader settings.

use apelora_fencing::Limits;
use apelora_maintenance::entry_types;

/// Settings of a leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaderConfig {
    /// The fencing limits, such as the leader lease's lifetime and the SQL statement timeout.
    pub limits: Limits,
    /// The host name of this service (`APELORA_HOST`), as stored in the history, the audit trail and the
    /// leader lease.
    pub host: String,
    /// The entry types that prevent a power-off of the node's member.
    pub power_locking_types: Vec<String>,
}

impl LeaderConfig {
    /// Creates the settings, taking `power_locking_types` from the registry of entry types.
    pub fn new(limits: Limits, host: impl Into<String>) -> Self {
        Self { limits, host: host.into(), power_locking_types: entry_types::power_locking_names() }
    }
}
