//! Projects and their restrictions. A project exists as soon as an instance or a setting names it.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use crate::incus::cluster_state::ClusterState;
use crate::incus::instance::Instance;
use crate::incus::instance_plan::is_true;

/// The configuration of a project.
pub(super) struct ProjectConfig(BTreeMap<String, String>);

impl ProjectConfig {
    pub(super) fn is_set(&self, key: &str) -> bool {
        is_true(self.0.get(key))
    }

    /// Whether a restriction allows one of `names`. It allows all unless the project is restricted and has `key`.
    fn allows_any<'a>(&self, key: &str, mut names: impl Iterator<Item = &'a str>) -> bool {
        let allowed = self.0.get(key).filter(|list| self.is_set("restricted") && !list.is_empty());
        allowed.is_none_or(|list| names.any(|name| list.split(',').any(|allowed| allowed.trim() == name)))
    }

    /// Whether the project's instances may be on a member of these cluster groups.
    pub(super) fn allows_groups(&self, groups: &[String]) -> bool {
        self.allows_any("restricted.cluster.groups", groups.iter().map(String::as_str))
    }

    /// Whether a restricted certificate may name the target of a move.
    pub(super) fn allows_targeting(&self) -> bool {
        !self.is_set("restricted")
            || self.0.get("restricted.cluster.target").is_some_and(|value| value == "allow")
    }

    pub(super) fn sees_pool(&self, pool: &str) -> bool {
        self.0.get(&format!("limits.disk.pool.{pool}")).is_none_or(|limit| limit != "0")
            && self.allows_any("restricted.storage-pools.access", [pool].into_iter())
    }
}

impl ClusterState {
    /// The configuration of a project, with the features that Incus gives to a new one.
    pub(super) fn project(&self, name: &str) -> ProjectConfig {
        let mut features = vec!["images", "profiles", "storage.buckets", "storage.volumes"];
        if name == "default" {
            features.extend(["networks", "networks.zones"]);
        }
        let mut config: BTreeMap<String, String> =
            features.iter().map(|feature| (format!("features.{feature}"), "true".to_owned())).collect();
        config.extend(self.projects.get(name).cloned().unwrap_or_default());
        ProjectConfig(config)
    }

    /// Lists the projects. `allowed` are the projects of a restricted certificate.
    pub(super) fn projects_json(&self, allowed: Option<&[String]>, recursion: u8) -> Value {
        let mut names: BTreeSet<&str> = self.projects.keys().map(String::as_str).collect();
        names.extend(self.instances.iter().map(|instance| instance.plan.project.as_str()));
        names.insert("default");
        names.retain(|name| allowed.is_none_or(|allowed| allowed.iter().any(|project| project == name)));
        let describe = |name: &str| {
            if recursion == 0 {
                return json!(format!("/1.0/projects/{name}"));
            }
            let instances = self.instances.iter().filter(|instance| instance.plan.project == name);
            let used_by: Vec<String> = instances.map(Instance::url).collect();
            json!({"config": self.project(name).0, "description": "", "name": name, "used_by": used_by})
        };
        names.into_iter().map(describe).collect()
    }
}
