//! What the cluster's own settings put in the way of a restart. It is for the verdict, and affects no decision.

use std::collections::{BTreeMap, BTreeSet};

use apelora_fencing::MemberName;
use apelora_fencing::cluster_view::is_minority;
use serde::{Deserialize, Serialize};

use crate::foreign_text::shell_quote;

/// The RBD feature that makes Ceph refuse the delayed writes of an old copy.
pub const EXCLUSIVE_LOCK: &str = "exclusive-lock";

/// The weak points that the leader has found in the cluster's settings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Layout {
    /// The services that the cluster reaches at one member alone.
    pub sole_services: Vec<(Service, MemberName)>,
    /// The instances that only unmanaged NICs tie to their members, grouped by the change that frees them.
    pub nic_ties: Vec<NicTie>,
    /// The voters of the cluster's own database; `None` if the member list names none, or the leader is older.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub incus_quorum: Option<Quorum>,
    /// The hosts of OVN's northbound database, if it has several and one of them is a member.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ovn_quorum: Option<Quorum>,
    /// The Ceph pools that lack [`EXCLUSIVE_LOCK`]. Empty while the network lease is disabled.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub lockless_pools: Vec<LocklessPool>,
}

/// A Ceph pool of Incus whose new RBD images lack [`EXCLUSIVE_LOCK`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LocklessPool {
    /// Its name in Incus.
    pub name: String,
    /// The features that its new images have.
    pub features: Vec<String>,
    /// Its name in Ceph.
    pub osd_pool: String,
    /// The Ceph cluster, unless `rbd` uses that by default.
    pub cluster: Option<String>,
    /// Incus' user in Ceph, unless `rbd` uses that by default.
    pub user: Option<String>,
}

impl LocklessPool {
    /// The command that adds the feature for new images, and keeps the others.
    pub fn pool_command(&self) -> String {
        let features: Vec<_> =
            self.features.iter().map(shell_quote).chain([EXCLUSIVE_LOCK.to_owned()]).collect();
        format!("incus storage set {} ceph.rbd.features={}", shell_quote(&self.name), features.join(","))
    }

    /// The command that lists the existing images.
    pub fn list_command(&self) -> String {
        format!("{} ls {}", self.rbd(), shell_quote(&self.osd_pool))
    }

    /// The command that adds the feature to one existing image, whose name is `IMAGE`.
    pub fn image_command(&self) -> String {
        format!("{} feature enable {}/IMAGE {EXCLUSIVE_LOCK}", self.rbd(), shell_quote(&self.osd_pool))
    }

    fn rbd(&self) -> String {
        let option = |name: &str, value: Option<&String>| {
            value.map(|value| format!(" --{name} {}", shell_quote(value))).unwrap_or_default()
        };
        format!("rbd{}{}", option("cluster", self.cluster.as_ref()), option("id", self.user.as_ref()))
    }
}

/// The voters of a Raft database, which is available while more than half of them are up.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Quorum {
    /// The members that vote.
    pub voters: BTreeSet<MemberName>,
    /// The number of voters outside the cluster. They are assumed to be up.
    pub external_voters: usize,
    /// The members that can be promoted to voters. A promotion needs quorum, so they do not count towards it.
    pub candidates: BTreeSet<MemberName>,
}

impl Quorum {
    /// Takes each distinct host of `hosts` as one voter. `member_at` finds the member that a host is.
    ///
    /// Returns `None` unless there are several voters, of which at least one is a member.
    pub fn of_hosts(hosts: &[String], member_at: impl Fn(&str) -> Option<MemberName>) -> Option<Self> {
        let voters: BTreeSet<_> = hosts.iter().filter_map(|host| member_at(host)).collect();
        let external: BTreeSet<_> = hosts.iter().filter(|host| member_at(host).is_none()).collect();
        (!voters.is_empty() && voters.len() + external.len() > 1).then(|| Self {
            voters,
            external_voters: external.len(),
            candidates: BTreeSet::new(),
        })
    }

    /// Whether the database has quorum if exactly the members that `is_up` accepts are up.
    pub fn holds(&self, is_up: impl Fn(&MemberName) -> bool) -> bool {
        let down = self.voters.iter().filter(|voter| !is_up(voter)).count();
        is_minority(down, self.voters.len() + self.external_voters)
    }
}

/// A service that the start of an instance needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Service {
    /// OVN's northbound database.
    OvnDatabase,
    /// LINSTOR's controller.
    LinstorController,
}

/// Instances on shared storage that would move if they had `cluster.evacuate=migrate`, and have no other local device.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NicTie {
    /// The project and name of each instance.
    pub instances: BTreeSet<(String, String)>,
    /// The project and name of a profile of theirs; `None` if the setting belongs on each instance.
    pub profile: Option<(String, String)>,
    /// The name of each NIC, and its parent on the host.
    pub nics: BTreeSet<(String, Option<String>)>,
    /// For each parent, the members that have no such interface.
    pub missing: BTreeMap<String, Vec<MemberName>>,
    /// For each parent, the members that have not said whether they have it.
    pub unchecked: BTreeMap<String, Vec<MemberName>>,
    /// The labels of the profile's instances that other devices or profiles tie to their members.
    pub must_stay: Vec<String>,
    /// Whether `must_stay` may be incomplete, because the settings of some instances could not be read.
    pub has_unread: bool,
}

impl NicTie {
    /// Pairs each parent with each of `members`.
    pub fn parents_on(&self, members: &[MemberName]) -> BTreeSet<(String, MemberName)> {
        let parents = self.nics.iter().filter_map(|(_, parent)| parent.as_ref());
        parents.flat_map(|parent| members.iter().map(|member| (parent.clone(), member.clone()))).collect()
    }

    /// Fills `missing` and `unchecked`. `exists` is a member's answer about a parent, if it has given one.
    pub fn compare_parents(
        &mut self,
        members: &[MemberName],
        exists: impl Fn(&(String, MemberName)) -> Option<bool>,
    ) {
        for key in self.parents_on(members) {
            // Incus hides a network from a restricted certificate with the same answer.
            let is_visible = || members.iter().any(|it| exists(&(key.0.clone(), it.clone())) == Some(true));
            let list = match exists(&key) {
                Some(true) => continue,
                Some(false) if is_visible() => &mut self.missing,
                Some(false) | None => &mut self.unchecked,
            };
            list.entry(key.0).or_default().push(key.1);
        }
    }
}

/// The member that has all addresses of a service. Each of `holders` is the member at one address, if there is one.
pub fn sole_holder(mut holders: impl Iterator<Item = Option<MemberName>>) -> Option<MemberName> {
    let holder = holders.next()??;
    holders.all(|other| other.as_ref() == Some(&holder)).then_some(holder)
}
