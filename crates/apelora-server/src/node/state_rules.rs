//! Decides which changes a node's state allows.
//!
//! Source: tests/data/ironic/README.md sections 3.6, 3.7.

use apelora_maintenance::Entry;
use apelora_store::{Cell, NodeColumn, NodePatch, NodeRow};

use super::drivers::{self, Driver};
use crate::error::ApiError;
use crate::{Microversion, python_format};

/// Provision states in which a node can be updated even though a state transition is in progress.
const UPDATE_ALLOWED: [&str; 8] = [
    "deploy failed",
    "inspecting",
    "inspect failed",
    "inspect wait",
    "clean failed",
    "error",
    "verifying",
    "adopt failed",
];

/// Provision states in which a node can be deleted even if it is not in maintenance.
const DELETE_ALLOWED: [&str; 4] = ["manageable", "enroll", "adopt failed", "available"];

/// Provision states in which a node's driver and interfaces can be changed even if it is not in maintenance.
const RECONFIGURE_ALLOWED: [&str; 5] = ["enroll", "inspecting", "inspect wait", "manageable", "available"];

/// The provision state of a node that runs an instance.
pub(crate) const IN_USE: &str = "active";

/// All provision states: the valid values for filtering a node list by `provision_state`.
pub(crate) const PROVISION_STATES: [&str; 33] = [
    "active",
    "adopt failed",
    "adopting",
    "available",
    "clean failed",
    "clean hold",
    "clean wait",
    "cleaning",
    "deleted",
    "deleting",
    "deploy complete",
    "deploy failed",
    "deploy hold",
    "deploying",
    "enroll",
    "error",
    "inspect failed",
    "inspect wait",
    "inspecting",
    "manageable",
    "rebuild",
    "rescue",
    "rescue failed",
    "rescue wait",
    "rescuing",
    "service failed",
    "service hold",
    "service wait",
    "servicing",
    "unrescue failed",
    "unrescuing",
    "verifying",
    "wait call-back",
];

/// The valid values of `fault`.
pub(crate) const FAULTS: [&str; 4] =
    ["power failure", "clean failure", "rescue abort failure", "service failure"];

/// Checks whether a node can be updated now.
///
/// `only_frees_instance` is true if the patch only removes the node's instance. Such a patch is always
/// allowed while the node is in maintenance.
///
/// # Errors
/// Returns 409 if the node's state forbids the update.
pub(crate) fn check_updatable(
    row: &NodeRow,
    ident: &str,
    only_frees_instance: bool,
    version: Microversion,
) -> Result<(), ApiError> {
    if only_frees_instance && in_maintenance(row) {
        return Ok(());
    }
    let state = row.text(NodeColumn::ProvisionState).unwrap_or_default();
    if row.text(NodeColumn::TargetProvisionState).is_some_and(|t| !t.is_empty())
        && !UPDATE_ALLOWED.contains(&state)
    {
        return Err(ApiError::conflict(format!(
            "Node {ident} can not be updated while a state transition is in progress."
        )));
    }
    if state == "inspecting" && version >= Microversion::new(39) {
        return Err(ApiError::conflict(format!(
            "Cannot update node \"{}\" while it is in state \"inspecting\".",
            uuid(row)
        )));
    }
    Ok(())
}

/// Checks whether the state of a node with these `entries` allows its deletion.
///
/// Ironic deletes a node in any state if its flag is set. Here only a `legacy` or `fault` entry has that effect,
/// because whoever places a hold does not mean to give up the instance.
///
/// # Errors
/// Returns 409 or 403 if the node's state forbids the deletion.
pub(crate) fn check_deletable(row: &NodeRow, entries: &[Entry]) -> Result<(), ApiError> {
    let uuid = uuid(row);
    if row.bool(NodeColumn::Protected) == Some(true) {
        return Err(ApiError::forbidden(format!(
            "Node {uuid} is protected and cannot be undeployed, rebuilt or deleted"
        )));
    }
    if entries.iter().any(Entry::is_reserved) {
        return Ok(());
    }
    let Err(error) = check_unused(row) else { return Ok(()) };
    if entries.is_empty() {
        return Err(error);
    }
    let short = apelora_api::ShortRefusal::new(
        "the node is in use, and a hold does not make it deletable; undeploy it, or to delete it as it is, with everybody's \
         holds, first run:",
    )
    .advising(format!("apelora node maintenance set {uuid}"));
    Err(ApiError::conflict(format!(
        "{}. A hold does not make the node deletable: undeploy it first, or run `maintenance set` to delete it as it \
         is. The deletion also ends other people's holds.",
        error.text().unwrap_or_default().trim_end_matches('.'))).shortened(short))
}

/// Checks that the node has no instance and is in a state in which it can be deleted.
fn check_unused(row: &NodeRow) -> Result<(), ApiError> {
    let uuid = uuid(row);
    if let Some(instance) = row.text(NodeColumn::InstanceUuid) {
        return Err(instance_conflict(uuid, instance));
    }
    let state = row.text(NodeColumn::ProvisionState).unwrap_or_default();
    if !DELETE_ALLOWED.contains(&state) {
        return Err(ApiError::conflict(format!(
            "Can not delete node \"{uuid}\" while it is in provision state \"{state}\". Valid provision states to \
             perform deletion are: \"{}\", or set the node into maintenance mode",
            python_format::repr_tuple(&DELETE_ALLOWED)
        )));
    }
    Ok(())
}

/// Validates `changes` against the node, and extends them with the further changes that they imply.
///
/// # Errors
/// Returns 400 or 409 if a new value is not allowed.
pub(crate) fn complete_update(
    row: &NodeRow,
    changes: &mut NodePatch,
    reset_interfaces: bool,
) -> Result<(), ApiError> {
    check_protection(row, changes)?;
    check_retirement(row, changes)?;
    let new_instance = changes.text(NodeColumn::InstanceUuid);
    if let (Some(new), Some(old)) = (new_instance, row.text(NodeColumn::InstanceUuid))
        && new != old
    {
        return Err(instance_conflict(uuid(row), old));
    }
    complete_hardware(row, changes, reset_interfaces)
}

fn check_protection(row: &NodeRow, changes: &mut NodePatch) -> Result<(), ApiError> {
    let new = changes.get(NodeColumn::Protected).and_then(Cell::as_bool);
    match new {
        Some(true) => {
            let state = row.text(NodeColumn::ProvisionState).unwrap_or_default();
            if !matches!(state, "active" | "rescue") {
                return Err(ApiError::conflict(format!(
                    "Node {} can only be made protected in provision states 'active' or 'rescue', the current state \
                     is '{state}'",
                    uuid(row)
                )));
            }
        }
        Some(false) => changes.set(NodeColumn::ProtectedReason, Cell::Null),
        None => {}
    }
    let protected = new.or(row.bool(NodeColumn::Protected)).unwrap_or(false);
    if !protected && changes.text(NodeColumn::ProtectedReason).is_some_and(|r| !r.is_empty()) {
        return Err(ApiError::bad_request(
            "The protected_reason field can only be set when protected is True",
        ));
    }
    Ok(())
}

fn check_retirement(row: &NodeRow, changes: &mut NodePatch) -> Result<(), ApiError> {
    let new = changes.get(NodeColumn::Retired).and_then(Cell::as_bool);
    match new {
        Some(true) if row.text(NodeColumn::ProvisionState) == Some("available") => {
            return Err(ApiError::conflict(format!(
                "Node {} can not have 'retired' set to True while in provision state 'available'. Move it to \
                 'manageable' first",
                uuid(row)
            )));
        }
        Some(false) => changes.set(NodeColumn::RetiredReason, Cell::Null),
        _ => {}
    }
    let retired = new.or(row.bool(NodeColumn::Retired)).unwrap_or(false);
    if !retired && changes.text(NodeColumn::RetiredReason).is_some_and(|r| !r.is_empty()) {
        return Err(ApiError::bad_request("The retired_reason field can only be set when retired is True"));
    }
    Ok(())
}

/// Validates driver, conductor group and interfaces together, and fills in defaults.
///
/// Does nothing if none of these fields changes. This keeps a node editable even if its hardware type is
/// unknown.
fn complete_hardware(row: &NodeRow, changes: &mut NodePatch, reset_interfaces: bool) -> Result<(), ApiError> {
    let columns = || changes.cells().iter().map(|(column, _)| *column);
    let hardware: Vec<_> = columns().filter(|c| *c == NodeColumn::Driver || is_interface(*c)).collect();
    let group_changes = columns().any(|c| c == NodeColumn::ConductorGroup);
    if hardware.is_empty() && !group_changes && !reset_interfaces {
        return Ok(());
    }
    let state = row.text(NodeColumn::ProvisionState).unwrap_or_default();
    if !hardware.is_empty() && !in_maintenance(row) && !RECONFIGURE_ALLOWED.contains(&state) {
        let names: Vec<_> = hardware.iter().map(|c| c.name()).collect();
        return Err(ApiError::conflict(format!(
            "Node {} can not have {} updated unless it is in one of allowed ({}) states or in maintenance mode.",
            uuid(row),
            names.join(", "),
            RECONFIGURE_ALLOWED.join(", ")
        )));
    }
    let group = match changes.get(NodeColumn::ConductorGroup) {
        None => row.text(NodeColumn::ConductorGroup),
        Some(cell) => cell.as_text(),
    };
    let name = changes.text(NodeColumn::Driver).or(row.text(NodeColumn::Driver));
    let driver = find_driver(name.unwrap_or_default(), group.unwrap_or_default())?;
    let new_driver = changes.get(NodeColumn::Driver).is_some();
    for interface in driver.interfaces {
        let new_cell = changes.get(interface.column);
        let value = match new_cell {
            Some(cell) => cell.as_text(),
            None if reset_interfaces => None,
            None => row.text(interface.column),
        };
        match value {
            None if new_cell.is_some() || reset_interfaces => {
                changes.set(interface.column, interface.default_name());
            }
            Some(value) if new_cell.is_some() || new_driver => check_interface(interface, value)?,
            _ => {}
        }
    }
    Ok(())
}

/// Looks up the hardware type called `name`.
///
/// # Errors
/// Returns 400 if `name` is unknown. Also returns 400 for a non-empty `group`, because Apelora has no
/// conductor groups.
pub(crate) fn find_driver(name: &str, group: &str) -> Result<&'static Driver, ApiError> {
    drivers::find(name).filter(|_| group.is_empty()).ok_or_else(|| {
        ApiError::bad_request(format!(
            "No valid host was found. Reason: No conductor service registered which supports driver {name} for \
             conductor group \"{group}\". Ensure the driver is valid and enabled."
        ))
    })
}

/// Checks that `value` is a supported implementation of `interface`.
///
/// # Errors
/// Returns 400 if it is not.
pub(crate) fn check_interface(interface: &drivers::Interface, value: &str) -> Result<(), ApiError> {
    if interface.implementations.contains(&value) {
        return Ok(());
    }
    let mut implementations = interface.implementations.to_vec();
    implementations.sort_unstable();
    Err(ApiError::bad_request(format!(
        "Could not find the following interface in the 'ironic.hardware.interfaces.{}' entrypoint: {value}. Valid \
         interfaces are {}.",
        interface.kind,
        python_format::repr_list(&implementations)
    )))
}

/// 409 because the node has an instance.
fn instance_conflict(uuid: &str, instance: &str) -> ApiError {
    ApiError::conflict(format!("Node {uuid} is associated with instance {instance}."))
}

fn is_interface(column: NodeColumn) -> bool {
    column.name().ends_with("_interface")
}

fn in_maintenance(row: &NodeRow) -> bool {
    row.bool(NodeColumn::Maintenance) == Some(true)
}

fn uuid(row: &NodeRow) -> &str {
    row.text(NodeColumn::Uuid).unwrap_or_default()
}
