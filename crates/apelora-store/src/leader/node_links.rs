//! The rules that link a member to nodes.
//!
//! A member is bound to a node by UUID, never by name, because anyone who may create a node can choose its
//! name. The Bare Metal API stores a UUID as the client spelt it, so UUIDs are compared by value.
//!
//! Holds on a project's node could otherwise block all restarts, and `fault` entries would reveal failures. A
//! project can also give its node a member's hardware UUID, so its node counts only if the BMC map names it.
//!
//! * A power lock survives changes during the work. It counts on the mapped node, on the kept node and on the
//!   node with the hardware UUID, whoever owns them. It also counts on a node that only has the member's
//!   name, unless that has an owner or lessee.
//! * A locked member keeps its node, because a firmware update can change or erase the hardware UUID. A new
//!   UUID is still stored at once, so that a new server's failure never switches off the old one.
//! * A `fault` entry is released when the member returns, even if it has another node by then.

use apelora_fencing::identity::{ByteOrder, SystemUuid};
use apelora_fencing::ids::MemberName;
use uuid::Uuid;

use super::member::MemberWithProof;
use crate::table::node;
use crate::{EntryNode, NodeColumn, NodeRow};

/// The columns of a node that decide which members it is linked to.
#[derive(Debug, Clone)]
pub(super) struct LinkedNode {
    pub(super) id: i64,
    pub(super) columns: EntryNode,
    /// The value of the node's `uuid`; `None` if that text is no UUID.
    value: Option<SystemUuid>,
}

impl LinkedNode {
    pub(super) fn new(row: &NodeRow) -> Self {
        let text = |column| row.text(column).map(str::to_owned);
        let uuid = text(NodeColumn::Uuid).unwrap_or_default();
        let value = SystemUuid::from_any_spelling(&uuid).ok();
        let (name, owner, lessee) =
            (text(NodeColumn::Name), text(NodeColumn::Owner), text(NodeColumn::Lessee));
        Self { id: node::id(row), columns: EntryNode { uuid, name, owner, lessee }, value }
    }

    pub(super) const fn is_owned(&self) -> bool {
        self.columns.owner.is_some()
    }

    const fn has_no_project(&self) -> bool {
        self.columns.owner.is_none() && self.columns.lessee.is_none()
    }

    /// Whether the node has `uuid`, in any spelling and byte order.
    pub(super) fn has_uuid(&self, uuid: SystemUuid) -> bool {
        self.value.is_some_and(|value| value.could_be(uuid))
    }

    /// Orders nodes that have the same UUID; the smallest is bound.
    ///
    /// Among owned nodes the oldest wins, so that a project gains nothing by creating another spelling.
    fn rank(&self, uuid: SystemUuid) -> (bool, bool, i64) {
        (self.is_owned(), !self.is_owned() && self.columns.uuid != uuid.to_string(), self.id)
    }
}

/// Everything by which a member's nodes are found.
#[derive(Debug, Clone, Copy)]
pub(super) struct NodeLinks<'a> {
    pub(super) member: &'a MemberName,
    /// The node UUID in the BMC map.
    pub(super) mapped: Option<SystemUuid>,
    /// See [`MemberWithProof::kept_node`].
    pub(super) kept: Option<&'a str>,
    pub(super) hardware: Option<SystemUuid>,
}

impl<'a> NodeLinks<'a> {
    pub(super) fn new(member: &'a MemberName, row: &'a MemberWithProof) -> Self {
        let mapped = row.model.node.map(|uuid| SystemUuid::from_bytes(uuid.into_bytes()));
        Self { member, mapped, kept: row.kept_node.as_deref(), hardware: row.model.hardware }
    }

    /// Returns the texts to look for in `nodes.uuid`.
    ///
    /// A list of spellings can use the column's index. Longer spellings, such as a URN, do not fit the column.
    pub(super) fn spellings(self) -> impl Iterator<Item = String> {
        let uuids = self.mapped.into_iter().chain(self.hardware);
        let orders = uuids.flat_map(|uuid| ByteOrder::ALL.map(|order| Uuid::from_bytes(uuid.encoded(order))));
        let forms = orders
            .flat_map(|uuid| [uuid.to_string(), uuid.simple().to_string(), format!("{{{}}}", uuid.simple())]);
        forms.flat_map(|form| [form.to_uppercase(), form]).chain(self.kept.map(str::to_owned))
    }

    /// Chooses the member's own node among `nodes`.
    ///
    /// If the BMC map names a node, only that node counts. Otherwise it is the kept node, or else the node
    /// with the member's hardware UUID. These two count only while no project owns them.
    pub(super) fn bound_node<'n>(
        self,
        nodes: impl Iterator<Item = &'n LinkedNode> + Clone,
    ) -> Option<&'n LinkedNode> {
        if let Some(mapped) = self.mapped {
            // A power lock turns a hardware UUID that has changed into the mapped one, so byte orders count.
            let is_mapped = |node: &&LinkedNode| {
                node.value == Some(mapped) || (!node.is_owned() && node.has_uuid(mapped))
            };
            return nodes.filter(is_mapped).min_by_key(|node| node.rank(mapped));
        }
        let unowned = || nodes.clone().filter(|node| !node.is_owned());
        let by_hardware = || {
            let hardware = self.hardware?;
            unowned().filter(|node| node.has_uuid(hardware)).min_by_key(|node| node.rank(hardware))
        };
        unowned().find(|node| self.keeps(node)).or_else(by_hardware)
    }

    pub(super) fn keeps(self, node: &LinkedNode) -> bool {
        self.kept == Some(node.columns.uuid.as_str())
    }

    /// Whether `node` has the mapped, the kept or the hardware UUID.
    pub(super) fn shares_uuid_with(self, node: &LinkedNode) -> bool {
        self.keeps(node) || self.mapped.into_iter().chain(self.hardware).any(|uuid| node.has_uuid(uuid))
    }

    /// Whether a power lock on `node` applies to the member.
    ///
    /// This is deliberately less strict than [`Self::bound_node`]: editing the BMC map or giving the node an
    /// owner must not disable a power lock. The API refuses a lock on a node that only has the member's name,
    /// but such a lock can be older than the member's row. It counts if no project can rename the node.
    pub(super) fn is_locked_by(self, node: &LinkedNode) -> bool {
        let is_namesake = node.columns.name.as_deref() == Some(self.member.as_str()) && node.has_no_project();
        is_namesake || self.shares_uuid_with(node)
    }
}
