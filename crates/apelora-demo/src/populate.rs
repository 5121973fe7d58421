//! Fills an empty database with the demo's nodes, using the store's regular write functions.

use std::cmp::Reverse;

use apelora_maintenance::{Denial, Stamp, plan};
use apelora_store::{Cell, ChangeError, NodeChange, NodeColumn, NodeKey, NodePatch, Store};

use super::nodes::{DemoNode, MEMBERS, NODES, entries};

/// How many hours ago the demo's nodes were enrolled. This predates all of their maintenance entries.
const ENROLLED_HOURS_AGO: i64 = 24 * 30;

/// Why the demo's data could not be created.
#[derive(Debug, thiserror::Error)]
pub enum PopulateError {
    /// Creating a node failed.
    #[error("node {0} could not be made")]
    Node(&'static str, #[source] ChangeError<!>),
    /// Asserting a maintenance entry failed.
    #[error("maintenance of node {0} could not be asserted")]
    Entry(&'static str, #[source] ChangeError<Denial>),
}

/// Creates the nodes and their maintenance entries.
///
/// `stamp(hours)` returns new ids and a time `hours` in the past. `hardware_uuid` returns the hardware UUID
/// of a cluster server, which becomes the UUID of its node.
///
/// # Errors
/// Fails on the first node or maintenance entry that the store refuses.
pub async fn populate(
    store: &Store,
    stamp: &dyn Fn(i64) -> Stamp,
    hardware_uuid: &dyn Fn(&str) -> Option<String>,
) -> Result<(), PopulateError> {
    for node in NODES {
        let stamp = stamp(ENROLLED_HOURS_AGO);
        let uuid = hardware_uuid(node.name).unwrap_or_else(|| stamp.entry.to_string());
        let patch = node_columns(node, &stamp).with(NodeColumn::Uuid, uuid);
        store.create_node(&stamp, patch, None).await.map_err(|e| PopulateError::Node(node.name, e))?;
    }
    let mut entries = entries(stamp(0).at);
    // Insert the oldest entries first, so that the audit trail is chronological.
    entries.sort_by_key(|(_, hours_ago, ..)| Reverse(*hours_ago));
    for (name, hours_ago, operation, authority) in entries {
        let stamp = stamp(hours_ago);
        let key = NodeKey::Name(name.to_owned());
        let decide = |row: &apelora_store::LockedRow| {
            plan(&operation, &row.node, &authority, &mut |_| true, &stamp).map(NodeChange::from)
        };
        store.change_node(&key, &stamp, decide).await.map_err(|e| PopulateError::Entry(name, e))?;
    }
    Ok(())
}

/// Returns the database column values for a demo node, which uses the `fake-hardware` driver.
fn node_columns(node: &DemoNode, stamp: &Stamp) -> NodePatch {
    use NodeColumn as C;
    let in_use = node.lessee.is_some() || MEMBERS.contains(&node.name);
    // Nothing updates a node's power state. The servers of the cluster get none, because their power changes.
    let power = match node.lessee {
        _ if MEMBERS.contains(&node.name) => None,
        Some(_) => Some("power on"),
        None => Some("power off"),
    };
    NodePatch::fake_hardware()
        .with(C::Name, node.name)
        .with(C::ResourceClass, node.resource_class)
        .with(C::Description, node.description)
        .with(C::Owner, Cell::opt_text(node.owner))
        .with(C::Lessee, Cell::opt_text(node.lessee))
        .with(C::ProvisionState, if in_use { "active" } else { "available" })
        .with(C::ProvisionUpdatedAt, stamp.at)
        .with(C::PowerState, Cell::opt_text(power))
}
