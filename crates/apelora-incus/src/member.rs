//! Members of the cluster.

use serde::Deserialize;

use crate::LastHeartbeat;
use crate::strict_json::{JsonObject, nullable_list};

/// A member in the member list.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Member {
    /// The member's name.
    #[serde(rename = "server_name")]
    pub name: String,
    /// The member's address in the cluster, `https://IP:8443`. See [`endpoint`](crate::endpoint).
    pub url: String,
    /// The member's status as reported by Incus: `Online`, `Offline`, `Evacuated`, `Blocked`, or an unknown one.
    pub status: String,
    /// Incus' reason for the status. For an Offline member it contains the [last
    /// heartbeat](Self::last_heartbeat).
    pub message: String,
    /// Whether the member holds a replica of the Incus cluster database.
    pub database: bool,
    /// The member's roles.
    #[serde(deserialize_with = "nullable_list")]
    pub roles: Vec<String>,
    /// The member's failure domain. The value is `default` if none is set.
    pub failure_domain: String,
    /// The member's CPU architecture.
    pub architecture: String,
}

impl Member {
    /// Whether this member is the leader of Incus' cluster database, according to the member that answered.
    #[must_use]
    pub fn is_database_leader(&self) -> bool {
        self.roles.iter().any(|role| role == "database-leader")
    }

    /// The last heartbeat of an Offline member.
    ///
    /// Returns `None` for any other status, or if `message` does not contain it.
    #[must_use]
    pub fn last_heartbeat(&self) -> Option<LastHeartbeat> {
        if self.status == "Offline" { LastHeartbeat::parse(&self.message) } else { None }
    }
}

/// The memory and uptime of a member, reported by the member itself.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct MemberResources {
    /// Total memory in bytes.
    #[serde(rename = "total_ram")]
    pub total_memory: u64,
    /// Unused memory in bytes.
    #[serde(rename = "free_ram")]
    pub free_memory: u64,
    /// Memory used for buffers in bytes. The system frees it when needed.
    #[serde(rename = "buffered_ram")]
    pub buffered_memory: u64,
    /// Uptime in seconds.
    pub uptime: i64,
}

#[derive(Deserialize)]
pub(crate) struct RawMemberState {
    pub(crate) sysinfo: JsonObject<MemberResources>,
}
