//! Refuses the changes that Ironic allows only because a typed hold has set the flag.

use apelora_api::ShortRefusal;
use apelora_maintenance::flag_permission::{self, Request};
use apelora_maintenance::{Authority, Entry, LockedNode, MIGRATION, Operation, RefusedRequest, Stamp, plan};
use apelora_store::{Cell, LockedRow, NodeColumn, NodeKey, NodePart, NodeRow};
use serde_json::Value;

use super::{App, key, store_error};
use crate::Microversion;
use crate::auth::Caller;
use crate::authorise;
use crate::error::ApiError;

impl App {
    /// Checks a request before Ironic gets it. `ident` is the node, port, port group or allocation in its path.
    ///
    /// A caller who may not read the node's entries gets no decision, so that the door asks Ironic for the flag. Unless
    /// the caller may read those of all nodes, a resource that does not exist gets the same answer.
    pub(crate) async fn check_change(
        &self,
        caller: &Caller,
        request: Request,
        ident: &str,
        patch: &[Value],
    ) -> Result<(), ApiError> {
        // Whether Ironic removes this suffix depends on its release and on the client's version.
        let idents: Vec<_> = [ident].into_iter().chain(ident.strip_suffix(".json")).collect();
        let part = match request {
            Request::UpdatePort | Request::DeletePort => Some(NodePart::Port),
            Request::UpdatePortgroup => Some(NodePart::Portgroup),
            Request::DeleteAllocation => Some(NodePart::Allocation),
            Request::UpdateNode | Request::DeleteNodeAllocation | Request::BootIntoIso => None,
        };
        let resources = match part {
            Some(part) => self.store.node_parts(part, &idents).await.map_err(store_error)?,
            None => Vec::new(),
        };
        let mut nodes: Vec<_> = idents.iter().filter(|_| part.is_none()).map(|node| (*node, None)).collect();
        for resource in &resources {
            let own = resource["node_uuid"]
                .as_str()
                .filter(|_| flag_permission::destinations(patch).next().is_none());
            nodes.extend(flag_permission::destinations(patch).chain(own).map(|node| (node, Some(resource))));
        }
        let mut has_found = false;
        for (node, resource) in nodes {
            let Ok(Some(key)) = key(node, Microversion::MAX) else { continue };
            let columns = [NodeColumn::Uuid, NodeColumn::Owner, NodeColumn::Lessee, NodeColumn::Maintenance];
            let Some(row) = self.store.node(&key, &columns).await.map_err(store_error)? else { continue };
            let facts = row.facts();
            authorise::authorise(caller, authorise::ENTRY_GET, Some(&facts))?;
            has_found = true;
            if facts.maintenance {
                self.check_in_maintenance(caller, request, facts.uuid, resource, patch).await?;
            }
        }
        if has_found { Ok(()) } else { authorise::authorise(caller, authorise::ENTRY_GET, None) }
    }

    /// Checks a request against one node. `part` is what the request changes, unless that is the node itself.
    async fn check_in_maintenance(
        &self,
        caller: &Caller,
        request: Request,
        uuid: String,
        part: Option<&Value>,
        patch: &[Value],
    ) -> Result<(), ApiError> {
        let current = self.read_entries(&uuid).await?;
        let row = self.store.node(&NodeKey::Uuid(uuid), NodeColumn::ALL).await.map_err(store_error)?;
        let Some((current, fields)) = current.zip(row.as_ref().map(NodeRow::to_json)) else { return Ok(()) };
        let change = request.needs_flag(part.unwrap_or(&fields), &fields, patch);
        let Some((change, holds)) = change.zip(sole_holds(&current, &self.stamp())) else { return Ok(()) };
        let text = format!(
            "Cannot {change} while node {} is in state \"{}\"",
            current.node.name.as_ref().unwrap_or(&current.node.uuid),
            current.node.provision_state.as_deref().unwrap_or_default(),
        );
        Err(refusal(caller, &current, request, &holds, &text).by_gate())
    }
}

/// Runs `check` on the node as it would be without its typed holds, if only those have set its flag.
pub(super) fn check_without_flag(
    caller: &Caller,
    locked: &LockedRow,
    stamp: &Stamp,
    check: impl FnOnce(&NodeRow) -> Result<(), ApiError>,
) -> Result<(), ApiError> {
    let Some(holds) = sole_holds(&locked.node, stamp) else { return Ok(()) };
    let cell = |column| {
        if column == NodeColumn::Maintenance { Cell::Bool(false) } else { locked.row.get(column).clone() }
    };
    let in_service = NodeRow::from_cells(locked.row.columns().iter().map(|column| (*column, cell(*column))));
    check(&in_service).map_err(|error| {
        refusal(caller, &locked.node, Request::UpdateNode, &holds, error.text().unwrap_or_default())
    })
}

/// Returns the node's entries if all of them are typed holds. A flag that Ironic has only just set counts as `legacy`.
fn sole_holds(node: &LockedNode, stamp: &Stamp) -> Option<Vec<Entry>> {
    if node.entries.is_empty() {
        return None;
    }
    let plan =
        plan(&Operation::Reconcile, node, &Authority::service(MIGRATION), &mut |_| false, stamp).ok()?;
    flag_permission::is_only_held(plan.entries()).then(|| plan.entries().to_vec())
}

fn refusal(caller: &Caller, node: &LockedNode, request: Request, holds: &[Entry], text: &str) -> ApiError {
    let actor = authorise::authority(caller, &node.node);
    let name = super::maintenance::command_argument(&node.node);
    let short = ShortRefusal::new(format!(
        "in its present state, {name} allows this change only in maintenance, and a hold does not give that \
         permission; if you mean it, first run:"
    ))
    .advising(format!("apelora node maintenance set {name}"));
    ApiError::conflict(format!(
        "{}. Ironic allows this only in maintenance, and a hold does not give that permission. If you mean it, run \
         `maintenance set` first. Afterwards, release its legacy entry with `maintenance remove NODE UUID`, because \
         `maintenance unset` also releases other people's holds that have no reference.",
        text.trim_end_matches('.')
    ))
    .shortened(short).traced(RefusedRequest::new(&actor, &node.node, request.into(), holds))
}
