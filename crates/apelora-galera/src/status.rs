//! Galera's status variables, and what they say about this host's node.

use std::collections::BTreeMap;

use crate::Position;

/// MariaDB's status and settings by name. It is empty if MariaDB does not answer.
#[derive(Clone, Debug, Default)]
pub struct Status(pub BTreeMap<String, String>);

impl Status {
    /// The value of a variable. An unknown one is empty.
    pub fn get(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }

    /// Galera's name for the node's state, such as `Synced`. It is empty without replication.
    pub fn state(&self) -> &str {
        self.get("wsrep_local_state_comment")
    }

    /// Whether the node's component has quorum.
    pub fn is_primary(&self) -> bool {
        self.get("wsrep_cluster_status") == "Primary"
    }

    /// Whether the node takes part in group communication. One that is only cut off does, and reconnects by itself.
    pub fn is_connected(&self) -> bool {
        !self.get("wsrep_gcomm_uuid").is_empty()
    }

    /// Whether an administrator has started MariaDB without Galera, or has cleared `wsrep_cluster_address`.
    pub fn is_unreplicated(&self) -> bool {
        self.state().is_empty() || self.get("wsrep_cluster_address").is_empty()
    }

    /// The number of nodes in the node's component.
    pub fn size(&self) -> usize {
        self.get("wsrep_cluster_size").parse().unwrap_or_default()
    }

    /// The position up to which every commit is applied and flushed.
    pub fn position(&self) -> Option<Position> {
        Position::parse(&format!(
            "{}:{}",
            self.get("wsrep_cluster_state_uuid"),
            self.get("wsrep_last_committed")
        ))
    }

    /// Describes the node's health on one of `hosts` hosts. Programs read the words before the colon.
    pub fn describe(&self, hosts: usize) -> String {
        let (state, size) = (self.state(), self.size());
        if self.is_healthy(hosts) {
            format!("healthy: all {size} hosts are connected")
        } else if self.is_primary() {
            format!("works: {size} of {hosts} hosts are connected, and this one is {state}")
        } else if state == "Inconsistent" {
            "inconsistent: this host's data differ from the other hosts' data, so its database has left the cluster".to_owned()
        } else if state.is_empty() {
            "not started, or waiting for the other hosts".to_owned()
        } else if !self.is_connected() {
            "disconnected: the database of this host has left the cluster; `journalctl -u mariadb` says why"
                .to_owned()
        } else if state.starts_with("Join") {
            "catching up: this host receives the changes that it missed".to_owned()
        } else {
            format!(
                "no majority: no database quorum, so this host accepts no change. Its component has {size} of {hosts} hosts"
            )
        }
    }

    /// What to do about a node that has left the cluster.
    pub fn remedy(&self) -> Option<&'static str> {
        match self.state() {
            "Inconsistent" => Some(
                "If the other hosts work, run `systemctl restart mariadb` here. That replaces this host's data with theirs.",
            ),
            state if state.is_empty() || self.is_connected() => None,
            _ => Some(
                "The watchdog normally restarts it within 15 s. If not, see 'A host does not rejoin the cluster' in three-servers.md.",
            ),
        }
    }

    /// Whether the node is synced with all `hosts`.
    pub fn is_healthy(&self, hosts: usize) -> bool {
        self.is_primary() && self.state() == "Synced" && self.size() == hosts
    }
}
