//! Gives each member a node of its own, so that its power can be locked.
//!
//! The member keeps that node when its hardware UUID changes. Nothing is done in a database that Ironic
//! created: its nodes describe the same servers under other UUIDs.
//!
//! A node is created in a transaction of its own, and none begins during a power-off, so an insert that waits
//! delays no other write.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use apelora_fencing::identity::SystemUuid;
use apelora_fencing::ids::MemberName;
use apelora_fencing::write::CommitError;
use futures_util::future::BoxFuture;
use serde_json::{Value, json};
use uuid::Uuid;

use super::LeaderHandle;
use super::audit_rows::AuditDetails;
use super::member::{self, MemberMap};
use super::member_node::{self, NodeWithEntries};
use super::node_links::NodeLinks;
use super::transaction::{IdGenerator, LeaderTx, lock_lease};
use crate::engine::{Conn, DbError, DbTime, ErrorClass, clock};
use crate::retry::{Abort, RetryLimits, RetryableWrite, WriteError, transact};
use crate::table::{audit, change_feed, node};
use crate::{Cell, CellKind, NodeColumn, NodeKey, NodePatch, NodeRow};

/// The audit action.
const NODE_CREATED: &str = "cluster.member.node_created";
/// The key in `driver_internal_info` that marks a node that the leader created. Clients cannot write that field.
const CREATED_FOR: &str = "apelora_member";

/// A node that the leader has created for a member. `Display` formats it as the audit row's summary.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CreatedNode {
    /// The member.
    pub member: MemberName,
    /// The node's UUID.
    pub uuid: String,
    /// The node's name. It differs from the member's if that one is taken, or is not valid for a node.
    pub name: Option<String>,
}

impl fmt::Display for CreatedNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { member, uuid, name } = self;
        match name {
            Some(name) if name == member.as_str() => write!(f, "Created the node of {member} ({uuid})."),
            Some(name) => write!(
                f,
                "Created the node of {member} ({uuid}) under the name {name}. The node called {member} is not bound to it."
            ),
            None => write!(f, "Created the node of {member} ({uuid}) without a name."),
        }
    }
}

impl NodeRow {
    /// Whether the leader created this node for a member, and nobody has changed it since.
    pub fn is_unchanged_member_node(&self) -> bool {
        let Cell::Json(info) = self.get(NodeColumn::DriverInternalInfo) else { return false };
        self.get(NodeColumn::UpdatedAt).is_null()
            && serde_json::from_str::<Value>(info).is_ok_and(|info| info.get(CREATED_FOR).is_some())
    }
}

impl NodePatch {
    /// Returns the columns that the Bare Metal API gives a new node with the driver `fake-hardware`.
    pub fn fake_hardware() -> Self {
        use NodeColumn as C;
        let mut patch = Self::new()
            .with(C::Driver, "fake-hardware")
            .with(C::ProvisionState, "enroll")
            .with(C::ConsoleEnabled, false)
            .with(C::NetworkInterface, "noop")
            .with(C::StorageInterface, "noop");
        for column in C::ALL.iter().copied() {
            if column.kind() == CellKind::Json {
                patch.set(column, Cell::Json("{}".to_owned()));
            } else if column.name().ends_with("_interface") && patch.get(column).is_none() {
                patch.set(column, "fake");
            }
        }
        patch
    }
}

/// How a member gets a node of its own.
#[derive(Debug, Clone, PartialEq, Eq)]
enum NodeTask {
    /// Keep the node with this `uuid`, which the member is bound to by its hardware UUID, or was by its name.
    Keep(String),
    /// Create a node with the member's hardware UUID, or with a new UUID.
    Create(Option<SystemUuid>),
}

/// Decides what the member `name` needs. `listed` are the members that the cluster is known to list.
fn plan_task(
    name: &MemberName,
    listed: &BTreeSet<MemberName>,
    members: &MemberMap,
    nodes: &[NodeWithEntries],
) -> Option<NodeTask> {
    let links = NodeLinks::new(name, members.get(name)?);
    let bound = member_node::bound(links, nodes);
    // A kept node that has been given an owner is no longer bound. It is not replaced while it has a lock.
    let has_kept_node = bound.is_some_and(|bound| links.keeps(&bound.node))
        || nodes.iter().any(|node| links.keeps(&node.node) && node.has_power_lock());
    if links.mapped.is_some() || has_kept_node {
        return None;
    }
    let Some(hardware) = links.hardware else { return Some(NodeTask::Create(None)) };
    let others = || members.iter().filter(|(other, _)| *other != name);
    let is_claimed = others().any(|(other, row)| {
        let other = NodeLinks::new(other, row);
        let claim = other.mapped.or_else(|| SystemUuid::from_any_spelling(other.kept?).ok());
        claim.is_some_and(|claim| claim.could_be(hardware))
    });
    let mut clones = others().filter(|(other, row)| {
        (row.model.online || listed.contains(*other))
            && row.model.hardware.is_some_and(|uuid| uuid.could_be(hardware))
    });
    let Some(bound) = bound else {
        let is_taken =
            is_claimed || clones.next().is_some() || nodes.iter().any(|n| n.node.has_uuid(hardware));
        return Some(NodeTask::Create((!is_taken).then_some(hardware)));
    };
    let node = &bound.node.columns;
    if is_claimed || clones.any(|(other, _)| node.name.as_deref() == Some(other.as_str())) {
        // An entry on the shared node may be meant for this member.
        return (!bound.in_maintenance).then_some(NodeTask::Create(None));
    }
    Some(NodeTask::Keep(node.uuid.clone()))
}

impl LeaderHandle {
    /// Makes sure that each of `listed` has a node of its own. Returns the nodes that were created.
    ///
    /// Members whose node the BMC map names are skipped. If nothing is to do, this only reads. A member whose
    /// transaction fails is logged, and is left for the next call.
    ///
    /// # Errors
    /// Fails if the database cannot be read, or if another worker leads.
    pub fn ensure_nodes<'a>(
        &'a self,
        listed: &'a BTreeSet<MemberName>,
    ) -> BoxFuture<'a, Result<Vec<CreatedNode>, CommitError>> {
        Box::pin(async move {
            let mut created = Vec::new();
            if self.store.is_adopted() {
                return Ok(created);
            }
            let (mut members, nodes) = self.store.members_and_nodes().await.map_err(|error| {
                tracing::debug!(%error, "the nodes of the members could not be read");
                CommitError::Unavailable
            })?;
            let statement = self.config.limits.lease_statement;
            let limits =
                RetryLimits { statement, total: self.write_timeout(), commit_budget: Duration::ZERO };
            for name in listed {
                let Some(task) = plan_task(name, listed, &members, &nodes) else { continue };
                let change = self.next_change();
                let mut write = GiveNode { leader: self, member: name, task, change };
                match transact(self.store.pools(), limits, self.store.counters(), &mut write).await {
                    Ok((uuid, node)) => {
                        members.entry(name.clone()).and_modify(|member| member.kept_node = Some(uuid));
                        created.extend(node);
                    }
                    Err(WriteError::Refused(GiveNodeRefusal::Deposed)) => {
                        self.depose();
                        return Err(CommitError::Deposed);
                    }
                    Err(WriteError::Refused(GiveNodeRefusal::Duplicate)) => {}
                    Err(WriteError::Failed(error)) => {
                        tracing::error!(member = %name, %error, "the member's node could not be created");
                    }
                    Err(error) => {
                        tracing::warn!(member = %name, ?error, "the member's node was not created yet");
                        break;
                    }
                }
            }
            Ok(created)
        })
    }
}

/// The transaction that carries out a [`NodeTask`].
///
/// It inserts the node before it locks the leader lease. The insert may wait for another transaction, and every
/// write of a power-off needs that lock. No other transaction can wait for the new row's lock.
struct GiveNode<'a> {
    leader: &'a LeaderHandle,
    member: &'a MemberName,
    task: NodeTask,
    change: Uuid,
}

#[derive(Debug)]
enum GiveNodeRefusal {
    Deposed,
    /// A client has just created a node with the same UUID or name.
    Duplicate,
}

impl RetryableWrite for GiveNode<'_> {
    const TAKES_LOCK: bool = false;
    const UNDER_LEASE: bool = true;
    type Locked = ();
    /// The `uuid` of the member's node, and the node if it is new.
    type Output = (String, Option<CreatedNode>);
    type Refusal = GiveNodeRefusal;

    async fn lock(&mut self, _conn: &mut Conn) -> Result<(), DbError> {
        Ok(())
    }

    async fn write(&mut self, conn: &mut Conn, (): ()) -> Result<Self::Output, Abort<GiveNodeRefusal>> {
        let Self { leader, member, change, .. } = *self;
        let clock_offset = leader.store.clock_offset();
        let mut ids = IdGenerator::new(change);
        let (uuid, created) = match &self.task {
            NodeTask::Keep(uuid) => (uuid.clone(), None),
            NodeTask::Create(hardware) => {
                let uuid = hardware.map_or_else(|| ids.next(), SystemUuid::to_uuid).to_string();
                let node = CreatedNode { member: member.clone(), name: free_name(conn, member).await?, uuid };
                let now = clock::read(conn, clock_offset).await?;
                insert_node(conn, &node, now).await.map_err(|error| match error.class {
                    ErrorClass::Unique(_) => Abort::Refused(GiveNodeRefusal::Duplicate),
                    _ => Abort::Database(error),
                })?;
                (node.uuid.clone(), Some(node))
            }
        };
        let lease = lock_lease(conn, leader.author(), clock_offset).await?;
        let mut tx = LeaderTx::new(conn, lease.ok_or(Abort::Refused(GiveNodeRefusal::Deposed))?);
        member::set_kept_node(&mut tx, member, &uuid).await?;
        if let Some(node) = &created {
            let at = tx.now().utc_seconds();
            let details = AuditDetails {
                summary: node.to_string(),
                evidence: json!({}),
                node: (Some(node.uuid.clone()), node.name.clone()),
                ..AuditDetails::default()
            };
            let row = leader.identity.row_for_action(ids.next(), at, NODE_CREATED, member, details);
            audit::insert_rows(tx.conn(), vec![row]).await?;
            change_feed::insert(tx.conn(), change, change_feed::NODE, &uuid, at).await?;
        }
        Ok((uuid, created))
    }
}

/// Returns the member's name, or `member-NAME` if a node has it. `None` if neither can be used.
async fn free_name(conn: &mut Conn, member: &MemberName) -> Result<Option<String>, DbError> {
    // The Bare Metal API allows only these characters in a name.
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte);
    for name in [member.to_string(), format!("member-{member}")] {
        let fits = NodePatch::new().with(NodeColumn::Name, name.as_str()).check().is_ok();
        if fits
            && name.bytes().all(is_allowed)
            && node::read(conn, &NodeKey::Name(name.clone()), &[]).await?.is_none()
        {
            return Ok(Some(name));
        }
    }
    Ok(None)
}

async fn insert_node(conn: &mut Conn, node: &CreatedNode, now: DbTime) -> Result<(), DbError> {
    let CreatedNode { member, uuid, name } = node;
    let fields = NodePatch::fake_hardware()
        .with(NodeColumn::Uuid, uuid.as_str())
        .with(NodeColumn::Name, Cell::opt_text(name.as_deref()))
        .with(NodeColumn::Description, format!("member {member} of the cluster"))
        .with(
            NodeColumn::DriverInternalInfo,
            Cell::Json(json!({ CREATED_FOR: member.as_str() }).to_string()),
        );
    node::insert(conn, &fields, None, now.utc_seconds()).await
}
