//! Keeps power locks off nodes that only look like a member's, and says how to bind a member to a node.

use apelora_api::ShortRefusal;
use apelora_fencing::MemberName;
use apelora_status::foreign_text::shell_quote;
use apelora_store::{MemberNode, NodeColumn, NodeKey, NodeRow, Store};

use super::{App, store_error};
use crate::error::ApiError;

impl App {
    /// Refuses a power lock on a node that has a member's name, but is not bound to that member.
    ///
    /// Call it only for operators: the error reveals the member.
    pub(super) async fn check_power_lock(&self, node: &NodeRow) -> Result<(), ApiError> {
        let Some(member) = self.store.unbound_namesake(node).await.map_err(store_error)? else {
            return Ok(());
        };
        let own = self.store.member_nodes().await.map_err(store_error)?.remove(&member).unwrap_or_default();
        let start = format!("`apelora member work start {member} --reason TEXT`");
        let remedy = match &own.node {
            Some(own) => format!(
                "The member's node is {}: lock that one with {start}. If this node is another server, rename it",
                own.name.as_ref().unwrap_or(&own.uuid)
            ),
            None => {
                format!("{}. Then lock it with {start}", binding_remedy(&self.store, &member, &own).await?)
            }
        };
        let short = ShortRefusal::new(format!(
            "this node has the name of the cluster member {member}, but is not bound to it; to lock the member, run:"
        ))
        .advising(format!("apelora member work start {} --reason TEXT", shell_quote(&member)));
        let text = format!(
            "No power lock was set: node {} has the name of the cluster member {member}, but is not bound to it. {remedy}",
            node.text(NodeColumn::Uuid).unwrap_or_default()
        );
        Err(ApiError::conflict(text).shortened(short))
    }
}

/// Says why `member` has no node, and how it gets one. The text has no final full stop.
pub(crate) async fn binding_remedy(
    store: &Store,
    member: &MemberName,
    unbound: &MemberNode,
) -> Result<String, ApiError> {
    if let Some(mapped) = &unbound.mapped_uuid {
        return Ok(format!(
            "The BMC map names node {mapped} for {member}, and that node does not exist. Correct `node` in the member's \
             entry, and wait until the worker has read the map"
        ));
    }
    let find = async |key: NodeKey| store.node(&key, &[NodeColumn::Uuid]).await.map_err(store_error);
    let namesake = find(NodeKey::Name(member.to_string())).await?;
    if store.is_adopted() {
        let (uuid, condition) = match namesake.as_ref().and_then(|node| node.text(NodeColumn::Uuid)) {
            Some(uuid) => (uuid, format!("If the node called {member} is this server")),
            None => ("UUID", "With the UUID of the server's node".to_owned()),
        };
        return Ok(format!(
            "Apelora creates no nodes in Ironic's database. {condition}, add `\"node\": \"{uuid}\"` to the entry of \
             {member} in the BMC map, and wait until the worker has read the map"
        ));
    }
    let mut remedy = format!(
        "The leading worker creates the node of {member} within about a minute, while the BMC map is valid. `apelora member \
         list` shows whether a worker leads"
    );
    if let Some(uuid) = &unbound.hardware_uuid
        && find(NodeKey::Uuid(uuid.clone())).await?.is_none()
    {
        let name = if namesake.is_none() { format!(" --name {member}") } else { String::new() };
        remedy.push_str(&format!(
            ". To create the node yourself, run `apelora node create --driver fake-hardware{name} --uuid {uuid}`"
        ));
    }
    Ok(remedy)
}
