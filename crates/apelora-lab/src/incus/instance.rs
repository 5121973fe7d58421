//! An instance: its row in the database, and the machines on which it really runs.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

use crate::incus::clock::{UnixNanos, rfc3339};
use crate::incus::event::InstanceName;
use crate::incus::instance_fault::InstanceFault;
use crate::incus::instance_plan::{InstancePlan, is_true};
use crate::stable_ids::{digest, hex, uuid, uuid_text};

/// The UID and GID map of all simulated containers, recorded from real Incus.
const IDMAP: &str = r#"[{"Isuid":true,"Isgid":false,"Hostid":1000000,"Nsid":0,"Maprange":1000000000},{"Isuid":false,"Isgid":true,"Hostid":1000000,"Nsid":0,"Maprange":1000000000}]"#;
/// Go's zero time, which Incus sends for an unset timestamp.
const ZERO_TIME: &str = "0001-01-01T00:00:00Z";

/// The state of an instance, as another member sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ObservedState {
    /// The instance runs on its member.
    Running,
    /// The instance is not running.
    Stopped,
    /// The state is unknown because the instance's member cannot be reached.
    Unknown,
}

#[derive(Debug)]
pub(super) struct Instance {
    pub(super) plan: InstancePlan,
    /// The index of the member that hosts the instance according to the cluster database.
    pub(super) location: usize,
    /// Whether `volatile.last_state.power` is `RUNNING`.
    pub(super) was_running: bool,
    /// The machines on which the instance is actually running.
    pub(super) runs_on: BTreeSet<usize>,
    /// The index of the machine that holds the lease on the instance's storage volume.
    pub(super) lease: Option<usize>,
    /// Whether a stateful stop has saved its memory.
    pub(super) saved_state: bool,
    pub(super) fault: Option<InstanceFault>,
    pub(super) created: UnixNanos,
    pub(super) last_used: UnixNanos,
}

impl Instance {
    /// Creates a stopped instance.
    pub(super) fn new(plan: &InstancePlan, location: usize, created: UnixNanos) -> Self {
        Self {
            plan: plan.clone(),
            location,
            was_running: false,
            runs_on: BTreeSet::new(),
            lease: None,
            saved_state: plan.saved_state,
            fault: None,
            created,
            last_used: created,
        }
    }

    pub(super) fn name(&self) -> InstanceName {
        InstanceName::new(&self.plan.project, &self.plan.name)
    }

    /// The instance's URL, as it appears in Incus operations.
    pub(super) fn url(&self) -> String {
        match self.plan.project.as_str() {
            "default" => format!("/1.0/instances/{}", self.plan.name),
            project => format!("/1.0/instances/{}?project={project}", self.plan.name),
        }
    }

    /// The name of the instance's volume.
    pub(super) fn volume(&self) -> String {
        let kind = if self.plan.virtual_machine { "virtual-machines" } else { "containers" };
        let name = match self.plan.project.as_str() {
            "default" => self.plan.name.clone(),
            project => format!("{project}_{}", self.plan.name),
        };
        format!("{kind}_{}", name.replace('-', "--"))
    }

    /// Whether Incus starts the instance automatically when its member boots.
    pub(super) fn starts_at_boot(&self) -> bool {
        match self.plan.config.get("boot.autostart") {
            None => self.plan.autostart.unwrap_or(self.was_running),
            Some(value) if value == "last-state" => self.was_running,
            value => is_true(value),
        }
    }

    fn config(&self) -> Map<String, Value> {
        let mut config = Map::new();
        let mut set = |key: &str, value: String| drop(config.insert(key.to_owned(), value.into()));
        if let Some(autostart) = self.plan.autostart {
            set("boot.autostart", autostart.to_string());
        }
        if let Some(mode) = &self.plan.evacuate {
            set("cluster.evacuate", mode.clone());
        }
        set("image.description", "tiny lab image".to_owned());
        set("image.os", "busybox".to_owned());
        if let Some(memory) = self.plan.memory {
            set("limits.memory", format!("{memory}MiB"));
        }
        let own = uuid_text(uuid(&[b"instance", self.url().as_bytes()]));
        set("volatile.base_image", hex(&digest(&[b"tiny"])));
        set("volatile.cloud-init.instance-id", uuid_text(uuid(&[b"cloud-init", self.url().as_bytes()])));
        if !self.plan.virtual_machine {
            set("volatile.idmap.base", "0".to_owned());
            set("volatile.idmap.current", IDMAP.to_owned());
            set("volatile.idmap.next", IDMAP.to_owned());
            set("volatile.last_state.idmap", "[]".to_owned());
        }
        set("volatile.last_state.power", if self.was_running { "RUNNING" } else { "STOPPED" }.to_owned());
        set("volatile.uuid", own.clone());
        set("volatile.uuid.generation", own);
        for (key, value) in &self.plan.config {
            set(key, value.clone());
        }
        config
    }

    /// Returns the instance's `devices` and `expanded_devices`.
    ///
    /// The expanded devices include those from the profile, which has a root disk on the pool `local`.
    fn devices(&self) -> (Map<String, Value>, Map<String, Value>) {
        let mut own = Map::new();
        let root = json!({"path": "/", "pool": self.plan.pool, "type": "disk"});
        if self.plan.pool != "local" {
            own.insert("root".to_owned(), root.clone());
        }
        if self.plan.local_device {
            own.insert("key".to_owned(), json!({"type": "usb", "vendorid": "1050", "productid": "0407"}));
        }
        own.extend(self.plan.devices.iter().map(|(name, keys)| (name.clone(), json!(keys))));
        let mut expanded = own.clone();
        expanded.insert("root".to_owned(), root);
        (own, expanded)
    }

    /// Builds the instance's JSON for API responses. If `full` is set, includes state, snapshots and
    /// backups.
    pub(super) fn to_json(&self, location: &str, observed: ObservedState, full: bool) -> Value {
        let observed =
            if self.fault == Some(InstanceFault::NoConfig) { ObservedState::Unknown } else { observed };
        let kind = if self.plan.virtual_machine { "virtual-machine" } else { "container" };
        let (status, code) = match observed {
            ObservedState::Running => ("Running", 103),
            ObservedState::Stopped => ("Stopped", 102),
            ObservedState::Unknown => ("Error", 112),
        };
        // If the member cannot be reached, Incus only knows the fields that identify the instance.
        let mut body = if observed == ObservedState::Unknown {
            json!({
                "architecture": "", "config": null, "devices": null, "ephemeral": false, "profiles": null,
                "stateful": false, "description": "", "created_at": ZERO_TIME,
                "name": self.plan.name, "status": status, "status_code": code, "last_used_at": ZERO_TIME,
                "location": location, "type": kind, "project": self.plan.project,
            })
        } else {
            let (config, (own, expanded)) = (self.config(), self.devices());
            json!({
                "architecture": self.plan.architecture, "config": config, "devices": own,
                "ephemeral": self.plan.ephemeral,
                "profiles": ["default"], "stateful": self.saved_state, "description": "",
                "created_at": rfc3339(self.created), "expanded_config": config, "expanded_devices": expanded,
                "name": self.plan.name, "status": status, "status_code": code,
                "last_used_at": rfc3339(self.last_used), "location": location, "type": kind,
                "project": self.plan.project,
            })
        };
        if full && observed == ObservedState::Unknown {
            for key in ["backups", "state", "snapshots"] {
                body[key] = Value::Null;
            }
        } else if full {
            let backup = json!({"name": "backup0", "created_at": rfc3339(self.created), "expires_at": ZERO_TIME,
                "instance_only": false, "container_only": false, "optimized_storage": false});
            body["backups"] = if self.plan.backup { json!([backup]) } else { json!([]) };
            body["state"] = json!({"status": status, "status_code": code, "disk": {}, "memory": {},
                "network": null, "pid": 0, "processes": 0, "cpu": {"usage": 0}});
            body["snapshots"] = json!([]);
        }
        match &self.fault {
            Some(fault) if observed != ObservedState::Unknown => fault.distort(body),
            _ => body,
        }
    }
}
