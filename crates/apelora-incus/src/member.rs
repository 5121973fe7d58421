//! Members of the cluster.

use serde::Deserialize;
use serde_json::value::RawValue;

use crate::LastHeartbeat;
use crate::envelope::parse_object;
use crate::error::{Problem, invalid_answer};
use crate::strict_json::{JsonObject, nullable_list};

/// The number of members with the role `control-plane` from which LXD enforces that role.
const MIN_CONTROL_PLANE: usize = 3;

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
    /// The member's cluster groups. The list is empty if they cannot be read.
    #[serde(skip)]
    pub groups: Vec<String>,
    /// `scheduler.instance`: `all`, `manual` or `group`. The value is `None` if it is not set or cannot be read.
    ///
    /// This is the owner's value, also while the member is [closed](Self::closed_for).
    #[serde(skip)]
    pub scheduler: Option<String>,
    /// The members for whose evacuation [`Client::close_target`](crate::Client::close_target) has closed this one.
    #[serde(skip)]
    pub closed_for: Vec<String>,
}

#[derive(Deserialize)]
struct RawGroups {
    groups: Vec<Box<RawValue>>,
}

#[derive(Deserialize)]
struct RawScheduler {
    config: JsonObject<SchedulerSetting>,
}

#[derive(Deserialize)]
struct SchedulerSetting {
    #[serde(rename = "scheduler.instance")]
    value: String,
    #[serde(rename = "user.apelora.closed_for")]
    closed_for: Option<String>,
    #[serde(rename = "user.apelora.scheduler")]
    earlier: Option<String>,
}

impl Member {
    /// Parses an entry of the member list. `path` is its JSON path, for error messages.
    ///
    /// Fencing depends on the member list, so the fields that only placement needs never make it fail.
    pub(crate) fn parse(entry: &RawValue, path: &str) -> Result<Self, Problem> {
        let member = parse_object::<Self>(entry, path)?;
        if member.name.is_empty() {
            return Err(invalid_answer(&format!("{path}.server_name"), "it is empty"));
        }
        let groups = parse_object::<RawGroups>(entry, path).map(|raw| raw.groups).unwrap_or_default();
        let groups = groups.iter().filter_map(|group| serde_json::from_str(group.get()).ok()).collect();
        let (scheduler, closed_for) = match parse_object::<RawScheduler>(entry, path).map(|raw| raw.config.0)
        {
            Ok(it) if it.value == "manual" && it.closed_for.is_some() => (it.earlier, it.closed_for),
            setting => (setting.ok().map(|it| it.value), None),
        };
        let closed_for = closed_for.unwrap_or_default().split_whitespace().map(str::to_owned).collect();
        Ok(Self { groups, closed_for, scheduler: scheduler.filter(|value| !value.is_empty()), ..member })
    }

    /// The architectures of the instances that Incus places on this member, its own first.
    #[must_use]
    pub fn supported_architectures(&self) -> Vec<String> {
        let personalities: &[&str] = match self.architecture.as_str() {
            "x86_64" => &["i686"],
            "armv7l" => &["armv6l"],
            "armv8l" => &["armv6l", "armv7l"],
            "aarch64" => &["armv6l", "armv7l", "armv8l"],
            "ppc64" => &["ppc"],
            "mips64" => &["mips"],
            _ => &[],
        };
        [self.architecture.as_str()].iter().chain(personalities).map(|name| (*name).to_owned()).collect()
    }

    /// Whether this member is the leader of Incus' cluster database, according to the member that answered.
    #[must_use]
    pub fn is_database_leader(&self) -> bool {
        self.roles.iter().any(|role| role == "database-leader")
    }

    /// Whether this member votes in the cluster database.
    ///
    /// LXD 6 lists a voter as `database-voter`, and its leader only as `database-leader`. The field
    /// [`database`](Self::database) is no substitute, because it is also true for a stand-by.
    #[must_use]
    pub fn is_voter(&self) -> bool {
        self.is_database_leader() || self.has_role("database") || self.has_role("database-voter")
    }

    /// Whether this member may be promoted to voter in the cluster of `members`.
    ///
    /// Incus never promotes a `database-client`. Once three members have the role `control-plane`, LXD promotes only those.
    #[must_use]
    pub fn is_eligible_voter(&self, members: &[Self]) -> bool {
        let is_control_plane = |member: &Self| member.has_role("control-plane");
        let is_restricted = members.iter().filter(|it| is_control_plane(it)).count() >= MIN_CONTROL_PLANE;
        !self.has_role("database-client") && (is_control_plane(self) || !is_restricted)
    }

    fn has_role(&self, role: &str) -> bool {
        self.roles.iter().any(|own| own == role)
    }

    /// The last heartbeat of an Offline member.
    ///
    /// Returns `None` for any other status, or if `message` does not contain it.
    #[must_use]
    pub fn last_heartbeat(&self) -> Option<LastHeartbeat> {
        if self.status == "Offline" { LastHeartbeat::parse(&self.message) } else { None }
    }
}

/// The uptime of a member, reported by the member itself.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct MemberResources {
    /// Uptime in seconds.
    pub uptime: i64,
}

#[derive(Deserialize)]
pub(crate) struct RawMemberState {
    pub(crate) sysinfo: JsonObject<MemberResources>,
}
