//! Decides on the requests that the plugin and the gateway are about to pass to Ironic.

use apelora_maintenance::gate::{self, Action};
use apelora_maintenance::{MaintenanceAction, NodeFacts, Operation, RefusedRequest, deletion};
use apelora_store::{AuditQuery, Direction, NodeColumn, NodeKey, Store};
use serde_json::Value;

use super::maintenance::plan_operation;
use super::nodes::plan_deletion;
use super::{App, FACT_COLUMNS, RequestContext, check_access, key, store_error};
use crate::authorise::{self, RequiredRules};
use crate::baremetal_route::Ident;
use crate::error::ApiError;
use crate::node_ident;

impl App {
    /// Checks that no entry of the node or of its relatives forbids `action`.
    ///
    /// `target` is the state that the request asks for, if the door knows it.
    pub(crate) async fn check_gate(
        &self,
        cx: RequestContext<'_>,
        ident: &Ident,
        action: Action,
        target: Option<&str>,
    ) -> Result<(), ApiError> {
        if self.is_free(cx, ident).await? {
            return Ok(());
        }
        let row = self.node(cx, ident, cx.rule, &Store::FAMILY_COLUMNS).await?;
        let node = row.facts();
        let actor = authorise::authority(cx.caller, &node);
        let family = self.store.family(row).await.map_err(store_error)?;
        gate::check(action, &actor, &family).map_err(|refusal| {
            let holds = refusal.obstacles.iter().map(|obstacle| obstacle.entry);
            let request = RefusedRequest::new(&actor, &node, action.into(), holds).with_target(target);
            ApiError::forbidden(refusal.to_string()).by_gate().traced(request)
        })
    }

    /// Whether the node exists, and no hold can concern it. Fails if the caller may not ask about such a node.
    async fn is_free(&self, cx: RequestContext<'_>, ident: &Ident) -> Result<bool, ApiError> {
        let Some(key) = key(&ident.text, cx.version)? else { return Ok(false) };
        let Some(row) = self.store.free_node(&key, &FACT_COLUMNS).await.map_err(store_error)? else {
            return Ok(false);
        };
        check_access(cx, &ident.text, cx.rule.into(), &row.facts()).map(|()| true)
    }

    /// Checks that Ironic may delete a node, and writes its entries into the audit trail.
    ///
    /// Returns the node's UUID, or `None` if the node has nothing to record.
    pub(crate) async fn begin_deletion(
        &self,
        cx: RequestContext<'_>,
        ident: &Ident,
    ) -> Result<Option<String>, ApiError> {
        if self.is_free(cx, ident).await? {
            return Ok(None);
        }
        let columns = [NodeColumn::Protected, NodeColumn::InstanceUuid, NodeColumn::ProvisionState];
        let row = self.node(cx, ident, cx.rule, &columns).await?;
        let key = NodeKey::Uuid(row.facts().uuid);
        let current = self.store.entries(&key).await.map_err(store_error)?;
        let current = current.ok_or_else(|| ApiError::node_not_found(&ident.text))?;
        let is_in_service = !current.node.maintenance && current.entries.is_empty();
        if is_in_service && current.planned.is_empty() {
            return Ok(None);
        }
        // Otherwise everybody who sees the node could write rows about deleting it.
        let rules = RequiredRules::Either(authorise::NODE_DELETE, authorise::NODE_DELETE_OWN);
        rules.check(cx.caller, &current.node).map_err(ApiError::by_gate)?;
        let stamp = self.stamp();
        if is_in_service {
            // Ironic judges the node's state itself, and each window is audited when it is missed.
            plan_operation(cx.caller, &Operation::DeleteNode, &current, &stamp).map_err(ApiError::by_gate)?;
            return Ok(None);
        }
        let plan = plan_deletion(cx.caller, &row, &current, &stamp).map_err(ApiError::by_gate)?;
        let request = deletion::requested(&plan).ok_or_else(ApiError::internal)?;
        self.store.request_deletion(&stamp, request).await.map_err(store_error)?;
        Ok(Some(current.node.uuid))
    }

    /// Records that Ironic has deleted a node after [`Self::begin_deletion`], if the node is really gone.
    pub(crate) async fn end_deletion(&self, cx: RequestContext<'_>, ident: &str) -> Result<(), ApiError> {
        if !node_ident::is_uuid_like(ident) {
            return Err(ApiError::bad_request("A deleted node has no name any more. Give its UUID"));
        }
        let query = AuditQuery {
            node_uuid: Some(ident.to_owned()),
            action: Some(MaintenanceAction::DeletionRequested.as_str().to_owned()),
            direction: Direction::Descending,
            limit: 1,
            ..AuditQuery::default()
        };
        let request = self.store.audit(&query).await.map_err(store_error)?.pop();
        let request = request.ok_or_else(|| ApiError::node_not_found(ident))?;
        let evidence: Value = serde_json::from_str(&request.evidence).unwrap_or_default();
        let project = |key: &str| evidence[key].as_str().map(str::to_owned);
        let node = NodeFacts { owner: project("owner"), lessee: project("lessee"), ..NodeFacts::default() };
        check_access(cx, ident, cx.rule.into(), &node)?;
        if self.store.complete_deletion(&self.stamp(), ident, true).await.map_err(store_error)? {
            return Ok(());
        }
        Err(ApiError::conflict(format!(
            "Node {ident} still exists. Report the deletion after Ironic has made it"
        )))
    }
}
