//! The changes that Ironic allows only while a node's maintenance flag is set.
//!
//! Whoever runs `maintenance set` may mean that permission, so a `legacy` or `fault` entry gives it. Whoever places a
//! typed hold does not. The deletion of the node itself is planned as [`Operation::DeleteNode`](crate::Operation).
//!
//! Source: tests/data/beside-ironic/README.md, *Where the flag is a permission*.

use serde_json::Value;
use strum::{EnumString, IntoStaticStr};

use crate::{Entry, json};

/// The states in which a node's ports may be rewired.
const REWIRABLE: [&str; 4] = ["enroll", "inspecting", "inspect wait", "manageable"];
/// The states in which a node can be updated although it has a target state.
const UPDATABLE: [&str; 13] = [
    "adopt failed",
    "clean failed",
    "deploy failed",
    "error",
    "inspect failed",
    "inspect wait",
    "inspecting",
    "rescue failed",
    "service",
    "service failed",
    "service hold",
    "unrescue failed",
    "verifying",
];
/// The fields of a port that say how it is connected.
const WIRING: [&str; 4] = ["local_link_connection", "physical_network", "portgroup_uuid", "pxe_enabled"];

/// A request to Ironic that may need the flag.
#[derive(Debug, Clone, Copy, PartialEq, Eq, EnumString, IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum Request {
    /// A PATCH of a node.
    UpdateNode,
    /// A PATCH of a port.
    UpdatePort,
    /// A PATCH of a port group.
    UpdatePortgroup,
    /// The deletion of a port.
    DeletePort,
    /// The deletion of an allocation.
    DeleteAllocation,
    /// The deletion of the allocation that a node has.
    DeleteNodeAllocation,
    /// The method `boot_into_iso` of iLO's vendor interface.
    BootIntoIso,
}

impl Request {
    /// Whether the request can need the flag with this JSON Patch. If not, nobody has to ask Apelora.
    pub fn may_need_flag(self, patch: &[Value]) -> bool {
        !self.has_patch() || patch.iter().any(|operation| self.is_guarded(operation))
    }

    /// Whether the request's body is a JSON Patch.
    pub const fn has_patch(self) -> bool {
        matches!(self, Self::UpdateNode | Self::UpdatePort | Self::UpdatePortgroup)
    }

    fn is_guarded(self, operation: &Value) -> bool {
        match (self, field(operation)) {
            (Self::UpdateNode, "instance_uuid") => written(operation).is_null(),
            (Self::UpdateNode, field) => field.ends_with("_interface"),
            (Self::UpdatePort, field) => field == "address" || WIRING.contains(&field),
            (Self::UpdatePortgroup, field) => field == "node_uuid",
            _ => false,
        }
    }

    /// Says what the request does that needs the flag, as in "delete the allocation". `None` if Ironic allows it anyway.
    ///
    /// `resource` is what the request names, and `node` the node that it belongs to afterwards. Both are objects with
    /// the fields of Ironic's API, but a node has `allocation_id`.
    pub fn needs_flag(self, resource: &Value, node: &Value, patch: &[Value]) -> Option<&'static str> {
        let state = node["provision_state"].as_str().unwrap_or_default();
        let is_busy = is_set(&node["target_provision_state"]) && !UPDATABLE.contains(&state);
        let is_rewirable = REWIRABLE.contains(&state);
        let is_unused = is_rewirable || state == "available";
        let changed: Vec<_> =
            patch.iter().filter(|it| self.is_guarded(it) && changes(it, resource)).map(field).collect();
        let changes_any = |is_meant: fn(&str) -> bool| changed.iter().any(|field| is_meant(field));
        let cases: &[(bool, &str)] = match self {
            Self::UpdateNode => &[
                (
                    changes_any(|field| field.ends_with("_interface")) && !is_unused && !sets_flag(patch),
                    "change an interface",
                ),
                (
                    (changed.contains(&"instance_uuid") && is_set(&node["allocation_id"]) && !is_unused)
                        || (only_removes_instance(patch) && (is_busy || state == "inspecting")),
                    "remove the instance",
                ),
            ],
            Self::UpdatePort => &[
                (
                    changed.contains(&"address") && (state == "active" || is_set(&node["instance_uuid"])),
                    "change a port's address",
                ),
                (
                    changes_any(|field| WIRING.contains(&field)) && !is_rewirable,
                    "change how a port is connected",
                ),
            ],
            Self::UpdatePortgroup => &[(
                !changed.is_empty() && resource["node_uuid"] != node["uuid"] && !is_rewirable,
                "add a port group",
            )],
            Self::DeletePort => &[(has_vif(resource), "delete a port with an attached VIF")],
            Self::DeleteAllocation | Self::DeleteNodeAllocation => {
                &[(is_set(&node["allocation_id"]) && (is_busy || state == "active"), "delete the allocation")]
            }
            Self::BootIntoIso => {
                &[(node["vendor_interface"] == "ilo" && state != "manageable", "boot into an ISO")]
            }
        };
        cases.iter().find(|(applies, _)| *applies).map(|(_, change)| *change)
    }
}

/// Whether the flag of a node with these active entries is set for typed holds alone.
pub fn is_only_held(entries: &[Entry]) -> bool {
    !entries.is_empty() && !entries.iter().any(Entry::is_reserved)
}

/// Returns the nodes to which a patch moves a port or port group. Releases differ in which of several counts.
pub fn destinations(patch: &[Value]) -> impl Iterator<Item = &str> {
    patch.iter().filter(|operation| operation["path"] == "/node_uuid").filter_map(|it| written(it).as_str())
}

/// Returns the field that an operation writes, or writes into.
fn field(operation: &Value) -> &str {
    operation["path"].as_str().and_then(|path| path.split('/').nth(1)).unwrap_or_default()
}

fn written(operation: &Value) -> &Value {
    if operation["op"] == "remove" { &Value::Null } else { &operation["value"] }
}

/// Whether an operation writes another value than `resource` has.
fn changes(operation: &Value, resource: &Value) -> bool {
    let stored = operation["path"].as_str().and_then(|path| resource.pointer(path)).unwrap_or(&Value::Null);
    match (stored, written(operation)) {
        (Value::Bool(old), new) => truth(new) != Some(*old),
        (Value::String(old), Value::String(new)) if field(operation) == "address" => {
            !old.eq_ignore_ascii_case(new)
        }
        (old, new) => old != new,
    }
}

/// Reads a boolean as Ironic does.
fn truth(value: &Value) -> Option<bool> {
    value.as_str().map_or(value.as_bool(), json::parse_bool)
}

/// Whether the patch itself sets the flag, with which Ironic allows it to change interfaces.
fn sets_flag(patch: &[Value]) -> bool {
    patch.iter().rfind(|operation| field(operation) == "maintenance").and_then(|it| truth(written(it)))
        == Some(true)
}

/// The plugin and the gateway take the operations on the flag out before Ironic sees a patch.
fn only_removes_instance(patch: &[Value]) -> bool {
    let others: Vec<_> = patch.iter().filter(|operation| field(operation) != "maintenance").collect();
    matches!(others[..], [only] if only["op"] == "remove" && only["path"] == "/instance_uuid")
}

fn has_vif(port: &Value) -> bool {
    let mut keys = port["internal_info"].as_object().into_iter().flatten();
    keys.any(|(key, vif)| key.ends_with("_vif_port_id") && is_set(vif))
}

fn is_set(value: &Value) -> bool {
    !value.is_null() && value != ""
}
