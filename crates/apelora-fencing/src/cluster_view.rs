//! The cluster's member list, as one member reports it.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::identity::OwnUuid;
use crate::ids::MemberName;
use crate::time::BootTime;

/// A member's status in the member list.
///
/// Names are compared exactly: `OFFLINE` and `offline` are unknown statuses.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ListedStatus {
    /// `Online`.
    Online,
    /// `Offline`: the cluster receives no heartbeats from the member.
    Offline,
    /// `Blocked`: another member has a newer version. The member works like one that is Online.
    Blocked,
    /// `Evacuated`, `Evacuating` or `Restoring`. These statuses do not show whether the member is alive.
    Moved(EvacuationStatus),
    /// Any other status.
    ///
    /// Such a member is never switched off. However, the guard that limits the number of Offline members
    /// counts it as Offline.
    Unknown(String),
}

/// The status of a member that is evacuated, or is being evacuated or restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum EvacuationStatus {
    /// The status `Evacuated`: Incus has moved or stopped the member's instances.
    Evacuated,
    /// The status `Evacuating`: Incus is moving or stopping the member's instances.
    Evacuating,
    /// The status `Restoring`: Incus is undoing the member's evacuation.
    Restoring,
}

impl ListedStatus {
    /// Parses a member status as Incus reports it.
    pub fn from_name(name: &str) -> Self {
        match name {
            "Online" => Self::Online,
            "Offline" => Self::Offline,
            "Blocked" => Self::Blocked,
            "Evacuated" => Self::Moved(EvacuationStatus::Evacuated),
            "Evacuating" => Self::Moved(EvacuationStatus::Evacuating),
            "Restoring" => Self::Moved(EvacuationStatus::Restoring),
            other => Self::Unknown(other.into()),
        }
    }

    /// The status as the cluster names it.
    pub fn as_str(&self) -> &str {
        match self {
            Self::Online => "Online",
            Self::Offline => "Offline",
            Self::Blocked => "Blocked",
            Self::Moved(EvacuationStatus::Evacuated) => "Evacuated",
            Self::Moved(EvacuationStatus::Evacuating) => "Evacuating",
            Self::Moved(EvacuationStatus::Restoring) => "Restoring",
            Self::Unknown(name) => name,
        }
    }

    /// Whether this status implies a recent heartbeat. Returns `false` for evacuated members, which may be
    /// dead or alive.
    pub const fn is_alive(&self) -> bool {
        matches!(self, Self::Online | Self::Blocked)
    }

    /// Whether a member with this status counts towards the limit on the number of Offline members.
    pub const fn counts_offline(&self) -> bool {
        matches!(self, Self::Offline | Self::Unknown(_))
    }
}

impl Serialize for ListedStatus {
    fn serialize<S: serde::Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        s.serialize_str(self.as_str())
    }
}

impl<'de> Deserialize<'de> for ListedStatus {
    fn deserialize<D: serde::Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        let name = std::borrow::Cow::<'de, str>::deserialize(d)?;
        Ok(Self::from_name(&name))
    }
}

/// One entry of the member list.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ListedMember {
    /// The member.
    pub name: MemberName,
    /// Its status.
    pub status: ListedStatus,
    /// Its failure domain, if the cluster uses them.
    pub failure_domain: Option<String>,
    /// The member's last heartbeat, which the cluster reports for Offline members.
    pub heartbeat: Option<LastHeartbeat>,
    /// Its address on the cluster's network; `None` for a host name or a loopback address, which identify no machine.
    pub address: Option<IpAddr>,
}

impl ListedMember {
    /// Creates a listed member with no failure domain, heartbeat or address.
    pub const fn new(name: MemberName, status: ListedStatus) -> Self {
        Self { name, status, failure_domain: None, heartbeat: None, address: None }
    }
}

/// The last heartbeat of a member that is down. The heartbeat's time does not change until the member is
/// back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct LastHeartbeat {
    /// The time of the heartbeat.
    pub at: HeartbeatTime,
    /// The age of the heartbeat, by the clock of the member that returned the member list.
    pub age: Duration,
}

/// The time of a heartbeat on the cluster's clock, in seconds since 1970 (UTC).
///
/// Heartbeat times are only compared for equality.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HeartbeatTime(pub i64);

/// The member list, as one member reported it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ClusterView {
    requested_at: BootTime,
    responder: MemberName,
    leader: Option<MemberName>,
    members: Vec<ListedMember>,
}

/// Why a member list cannot be used. Such an error never means that a member is Offline.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ViewError {
    /// No answer arrived, or it could not be parsed.
    Unreadable(String),
    /// The list was requested before its pass began.
    Outdated,
    /// The cluster has a new certificate, and it is not known yet whether it is the same cluster.
    UnknownCluster,
    /// The list is empty.
    Empty,
    /// The list contains this member twice.
    Duplicate(MemberName),
}

impl ClusterView {
    /// Creates a view from the member list that one member returned.
    ///
    /// `requested_at` is the time just *before* the request was sent. `responder` is the name that the
    /// answering member reported for itself. `leader` is the member with the role `database-leader`.
    ///
    /// # Errors
    /// Fails if `members` is empty or contains a member twice.
    pub fn new(
        requested_at: BootTime,
        responder: MemberName,
        leader: Option<MemberName>,
        mut members: Vec<ListedMember>,
    ) -> Result<Self, ViewError> {
        members.sort_unstable_by(|a, b| a.name.cmp(&b.name));
        if members.is_empty() {
            return Err(ViewError::Empty);
        }
        if let Some(pair) = members.windows(2).find(|w| w[0].name == w[1].name) {
            return Err(ViewError::Duplicate(pair[0].name.clone()));
        }
        Ok(Self { requested_at, responder, leader, members })
    }

    /// The time just before the member list was requested.
    pub const fn requested_at(&self) -> BootTime {
        self.requested_at
    }

    /// The member that returned this member list.
    pub const fn responder(&self) -> &MemberName {
        &self.responder
    }

    /// The leader of the cluster's database, if known.
    pub const fn leader(&self) -> Option<&MemberName> {
        self.leader.as_ref()
    }

    /// The members, sorted by name.
    pub fn members(&self) -> &[ListedMember] {
        &self.members
    }

    /// The entry of `member`, if it is listed.
    pub fn listed(&self, member: &MemberName) -> Option<&ListedMember> {
        let i = self.members.binary_search_by(|l| l.name.cmp(member)).ok()?;
        self.members.get(i)
    }

    /// The status of `member`, if it is listed.
    pub fn status(&self, member: &MemberName) -> Option<&ListedStatus> {
        self.listed(member).map(|listed| &listed.status)
    }

    /// Whether the member that answered lists itself as alive.
    pub fn responder_is_alive(&self) -> bool {
        self.is_alive(&self.responder)
    }

    /// Whether the leader of the cluster's database is listed as alive.
    pub fn leader_is_alive(&self) -> bool {
        self.leader.as_ref().is_some_and(|leader| self.is_alive(leader))
    }

    /// Whether `member` is listed as Online or Blocked.
    pub fn is_alive(&self, member: &MemberName) -> bool {
        self.status(member).is_some_and(ListedStatus::is_alive)
    }
}

/// A second member list, fetched from a different member to cross-check the first.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum SecondView {
    /// The list that another member returned.
    Available(ClusterView),
    /// There is no second list: only one Incus endpoint is configured, or the other endpoints do not answer.
    Missing,
}

impl SecondView {
    /// Returns the second member list if it is suitable for cross-checking `first`.
    ///
    /// The second list must come from a different member, and both lists must show that member as alive.
    /// Both lists must also contain the same members; otherwise they may come from different clusters.
    pub fn witness(&self, first: &ClusterView) -> Option<&ClusterView> {
        let Self::Available(second) = self else { return None };
        let is_witness = second.responder != first.responder
            && second.responder_is_alive()
            && first.is_alive(&second.responder)
            && second.members.len() == first.members.len()
            && second.members.iter().zip(&first.members).all(|(a, b)| a.name == b.name);
        is_witness.then_some(second)
    }
}

/// Whether the cluster itself restarts the instances of failed members.
///
/// Incus calls this healing, and does it without proof that the member is off.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Healing {
    /// Incus reports that healing is off.
    ///
    /// Also used if the setting is unreadable but an operator has attested that healing is off.
    Off,
    /// Incus reports that healing is on. This overrides an operator's attestation that it is off.
    On,
    /// Incus' healing setting cannot be read, and no operator has declared that healing is off.
    #[default]
    Unknown,
}

/// Whether the worker can open a new connection to a running member.
///
/// The member list travels over connections that stay open, but moves and starts need new ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NewConnection {
    /// It can. This is also assumed for stored decisions that do not say.
    #[default]
    Works,
    /// The members present a certificate that no trusted source confirms.
    Certificate,
    /// It cannot, for another reason.
    Fails,
}

impl NewConnection {
    /// Whether moves and starts would reach the cluster.
    pub const fn works(&self) -> bool {
        matches!(self, Self::Works)
    }
}

/// Whether `offline` of `total` members are fewer than half.
pub const fn is_minority(offline: usize, total: usize) -> bool {
    2 * offline < total
}

/// Returns the failure domains whose members all count as Offline.
///
/// `members` yields one `(domain, is_offline)` pair per member. Domains with only one member are ignored.
pub fn dead_domains<'a>(members: impl Iterator<Item = (&'a str, bool)>) -> BTreeSet<&'a str> {
    let mut domains: std::collections::BTreeMap<&str, (usize, bool)> = std::collections::BTreeMap::new();
    for (domain, offline) in members {
        let tally = domains.entry(domain).or_insert((0, true));
        tally.0 += 1;
        tally.1 &= offline;
    }
    domains.into_iter().filter(|(_, (n, all))| *n >= 2 && *all).map(|(d, _)| d).collect()
}

/// What a member reports about itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct MemberReport {
    /// Whether the member answered a request sent directly to its address; `None` if no request was sent.
    ///
    /// A connection that the member's kernel refuses counts as an answer.
    pub answers: Option<bool>,
    /// What that answer shows, if the member is neither dead nor cut from the cluster.
    pub life: Option<SignOfLife>,
    /// The hardware UUID that the member has reported since it last came Online.
    pub hardware: OwnUuid,
    /// How long the member's operating system has been running.
    pub uptime: Option<Duration>,
    /// Whether it is listed as Evacuating or Restoring, and the cluster has no such operation.
    pub lacks_operation: bool,
}

/// Why a member that the cluster does not list as alive is known to work.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SignOfLife {
    /// The member returned the member list, so it reaches the cluster's database.
    ///
    /// A daemon that shuts down does so while it waits for open operations, and rejects heartbeats.
    ReachesDatabase,
    /// The member's kernel refused the connection, or its Incus daemon said that it is starting or stopping.
    DaemonAway,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn view(responder: &str, members: &[(&str, &str)]) -> ClusterView {
        let listed = members.iter().map(|(n, s)| ListedMember::new((*n).into(), ListedStatus::from_name(s)));
        ClusterView::new(BootTime::default(), responder.into(), None, listed.collect()).unwrap()
    }

    #[test]
    fn a_list_that_contradicts_itself_is_no_view() {
        let twice = |n: &str| ListedMember::new(n.into(), ListedStatus::Online);
        let now = BootTime::default();
        assert_eq!(ClusterView::new(now, "a".into(), None, vec![]), Err(ViewError::Empty));
        let members = vec![twice("a"), twice("b"), twice("a")];
        assert_eq!(ClusterView::new(now, "a".into(), None, members), Err(ViewError::Duplicate("a".into())));
    }

    #[test]
    fn a_second_view_is_a_witness_only_from_another_member_of_the_same_cluster() {
        let first = view("b", &[("a", "Offline"), ("b", "Online"), ("c", "Online")]);
        let all = [("a", "Offline"), ("b", "Online"), ("c", "Online")];
        let is_witness = |second: ClusterView| SecondView::Available(second).witness(&first).is_some();
        assert!(is_witness(view("c", &all)));
        assert!(!is_witness(view("b", &all)), "the same member again");
        assert!(
            is_witness(view("c", &[("a", "Online"), ("b", "Online"), ("c", "Online")])),
            "it may disagree"
        );
        assert!(!is_witness(view("c", &[("a", "Offline"), ("b", "Online"), ("c", "Offline")])), "isolated");
        assert!(
            !is_witness(view("d", &[("a", "Offline"), ("b", "Online"), ("d", "Online")])),
            "another cluster"
        );
        assert!(!is_witness(view("c", &[("a", "Offline"), ("c", "Online")])));
        assert!(SecondView::Missing.witness(&first).is_none());
    }

    #[test]
    fn a_domain_is_dead_when_two_or_more_are_and_none_lives() {
        let members = [("r1", true), ("r1", true), ("r2", true), ("r2", false), ("r3", true)];
        assert_eq!(dead_domains(members.into_iter()), BTreeSet::from(["r1"]));
    }
}
