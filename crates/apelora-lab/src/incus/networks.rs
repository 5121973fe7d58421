//! The networks of a member: `GET /1.0/networks`.

use serde_json::{Value, json};

use crate::incus::cluster_state::ClusterState;

/// The name and type of each network, and whether Incus manages it.
const NETWORKS: [(&str, &str, bool); 4] = [
    ("lo", "loopback", false),
    ("eth0", "physical", false),
    ("br0", "bridge", false),
    ("incusbr0", "bridge", true),
];

impl ClusterState {
    /// Lists the networks that `project` can use. A project with networks of its own sees none of these.
    pub(super) fn networks_json(&self, project: &str, recursion: u8) -> Value {
        if project != "default" && self.project(project).is_set("features.networks") {
            return json!([]);
        }
        let members: Vec<&str> = self.machines.iter().map(|machine| machine.name.as_str()).collect();
        let describe = |(name, kind, managed): (&str, &str, bool)| {
            if recursion == 0 {
                return json!(format!("/1.0/networks/{name}"));
            }
            json!({
                "config": {}, "description": "", "name": name, "type": kind, "used_by": [], "managed": managed,
                "status": if managed { "Created" } else { "" }, "locations": managed.then_some(&members),
                "project": "default",
            })
        };
        NETWORKS.into_iter().map(describe).collect()
    }
}
