//! Where LXD 6.9 answers otherwise than Incus. This is written from its source (`tests/data/lxd/README.md`).

use serde_json::{Value, json};

use crate::incus::cluster::{Cluster, ClusterError};
use crate::incus::cluster_state::ClusterState;

/// The key that LXD deletes before a move to a named member.
pub(super) const CLUSTER_GROUP: &str = "volatile.cluster.group";

impl ClusterState {
    /// Makes the `environment` of `GET /1.0` that of LXD, if the cluster is LXD.
    pub(super) fn name_lxd(&self, environment: &mut Value) {
        if self.plan.is_lxd {
            (environment["server"], environment["server_version"]) = ("lxd".into(), "6.9".into());
        }
    }

    pub(super) fn placement_groups_json(&self, project: &str) -> Value {
        let groups = self.plan.placement_groups.iter().filter(|group| group.project == project);
        let describe = |group: &PlacementGroupPlan| {
            let config = json!({"policy": group.policy, "rigor": group.rigor});
            json!({"name": group.name, "description": "", "config": config, "project": project, "used_by": []})
        };
        groups.map(describe).collect()
    }
}

/// One of LXD's placement groups. LXD does not check it in a move to a named member.
#[derive(Debug, Clone)]
pub struct PlacementGroupPlan {
    /// Its project.
    pub project: String,
    /// Its name.
    pub name: String,
    /// `spread` or `compact`.
    pub policy: String,
    /// `strict` or `permissive`.
    pub rigor: String,
}

impl PlacementGroupPlan {
    /// Describes a group of the project `default`.
    #[must_use]
    pub fn new(name: &str, policy: &str, rigor: &str) -> Self {
        let [project, name, policy, rigor] = ["default", name, policy, rigor].map(str::to_owned);
        Self { project, name, policy, rigor }
    }
}

impl Cluster {
    /// Returns an instance's `volatile.cluster.group`.
    pub fn cluster_group(&self, project: &str, instance: &str) -> Result<Option<String>, ClusterError> {
        self.with_instance(project, instance, |found| found.plan.config.get(CLUSTER_GROUP).cloned())
    }
}
