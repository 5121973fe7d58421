//! What the cluster's own settings put in the way of a restart. It is for the verdict, and affects no decision.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{MemberName, OpenEnum};

/// The weak points that the leader has found in the cluster's settings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Layout {
    /// The services that the cluster reaches at one member alone.
    pub sole_services: Vec<(OpenEnum<Service>, MemberName)>,
    /// The instances that only unmanaged NICs tie to their members, grouped by the change that frees them.
    pub nic_ties: Vec<NicTie>,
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
    /// The labels of the profile's instances that other devices tie to their members.
    pub must_stay: Vec<String>,
    /// Whether `must_stay` may be incomplete, because the settings of some instances could not be read.
    pub has_unread: bool,
}
