//! Changes the maintenance flag and entries, and decides who may see and release them.

use std::collections::BTreeSet;

use apelora_api::ShortRefusal;
use apelora_fencing::MemberName;
use apelora_maintenance::{
    Authority, Denial, Entry, LockedNode, NodeFacts, Operation, Plan, RefusedRequest, Scope, Stamp,
    entry_types, plan,
};
use apelora_status::foreign_text::shell_quote;
use apelora_store::{ChangedNode, NodeColumn, NodeKey};
use time::PrimitiveDateTime;
use uuid::Uuid;

use super::{App, RequestContext, check_access, refused_change, store_error};
use crate::auth::{Caller, CallerKind};
use crate::authorise::{self, RuleName};
use crate::baremetal_route::Ident;
use crate::error::ApiError;
use crate::{machine_accounts, node_ident};

/// The entries of one node, limited to what the caller may see.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct NodeEntries {
    pub(crate) node_uuid: String,
    pub(crate) entries: Vec<RedactedEntry>,
}

/// An entry from which the details that the caller may not see have been removed.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct RedactedEntry {
    /// The entry. Its user and project are removed if the reader may not see them.
    pub(crate) entry: Entry,
    /// Whether the user who created the entry is hidden from the caller.
    pub(crate) asserter_hidden: bool,
    /// Whether this is a window that has not started.
    pub(crate) planned: bool,
    /// Whether the planned end has passed.
    pub(crate) overdue: bool,
    /// Whether the reader is the entry's author, and may know it.
    pub(crate) own: bool,
}

/// The changes that an API caller may make to a node's entries.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct PermittedChanges {
    /// The types that the caller may add.
    pub(crate) add: Vec<&'static str>,
    /// The entries that the caller may release, and the planned windows that they may cancel.
    pub(crate) release: Vec<Uuid>,
}

impl App {
    /// Returns which entry types the caller may add to the node, and which entries they may release.
    pub(crate) async fn permitted_changes(
        &self,
        caller: &Caller,
        node_uuid: &str,
    ) -> Result<PermittedChanges, ApiError> {
        let Some(current) = self.read_entries(node_uuid).await? else {
            return Ok(PermittedChanges::default());
        };
        let authority = authorise::authority(caller, &current.node);
        let is_operator = authority.scope == Some(Scope::System);
        let may_add = authority.scope.is_some()
            && authorise::authorise(caller, authorise::ENTRY_ADD, Some(&current.node)).is_ok();
        let stamp = self.stamp();
        let may_release = |entry: &Entry| {
            // Pass a dummy note, because some releases require one.
            let operation = Operation::Release { entry: entry.uuid, note: Some("preview".to_owned()) };
            plan_operation(caller, &operation, &current, &stamp).is_ok()
        };
        Ok(PermittedChanges {
            add: entry_types::assertable()
                .filter(|entry_type| may_add && (is_operator || !entry_type.system_only))
                .map(|entry_type| entry_type.name)
                .collect(),
            release: current
                .entries
                .iter()
                .chain(&current.planned)
                .filter(|entry| may_release(entry))
                .map(|entry| entry.uuid)
                .collect(),
        })
    }

    /// Sets a node's maintenance flag (PUT …/maintenance).
    pub(crate) async fn set_maintenance(
        &self,
        cx: RequestContext<'_>,
        ident: &Ident,
        reason: Option<String>,
    ) -> Result<(), ApiError> {
        let operation = Operation::Set { reason };
        self.change_entries(cx, ident, cx.rule, &operation).await.map(drop)
    }

    /// Releases all entries of a node, which clears its flag (DELETE …/maintenance).
    pub(crate) async fn clear_maintenance(
        &self,
        cx: RequestContext<'_>,
        ident: &Ident,
    ) -> Result<(), ApiError> {
        self.change_entries(cx, ident, cx.rule, &Operation::ReleaseAll).await.map(drop)
    }

    /// Executes an [`Operation::Add`] (POST …/maintenance).
    ///
    /// Returns the entry, and whether this request created it.
    pub(crate) async fn add_entry(
        &self,
        cx: RequestContext<'_>,
        ident: &Ident,
        operation: &Operation,
    ) -> Result<(NodeEntries, bool), ApiError> {
        let changed = self.change_entries(cx, ident, cx.rule, operation).await?;
        let entry = changed.entry.ok_or_else(ApiError::internal)?;
        let facts = changed.row.facts();
        let reader = authorise::authority(cx.caller, &facts);
        let is_planned = changed.entries.iter().all(|active| active.uuid != entry.uuid);
        let entries = vec![redact_entry(entry, is_planned, &reader, self.now())];
        Ok((NodeEntries { node_uuid: facts.uuid, entries }, changed.is_new))
    }

    /// Adds a power lock if `admit` accepts the members that are locked at that moment. Such requests run one at a time.
    pub(crate) async fn add_lock_exclusively(
        &self,
        cx: RequestContext<'_>,
        node_uuid: &str,
        operation: &Operation,
        admit: impl Fn(&BTreeSet<MemberName>) -> Result<(), ApiError> + Sync,
    ) -> Result<Entry, ApiError> {
        let (key, stamp) = (NodeKey::Uuid(node_uuid.to_owned()), self.stamp());
        let changed = self.store.change_node_exclusively(&key, &stamp, |row, locked_members| {
            check_access(cx, node_uuid, cx.rule.into(), &row.node.node)?;
            admit(locked_members)?;
            Ok(plan_operation(cx.caller, operation, &row.node, &stamp)?.into())
        });
        let changed = changed.await.map_err(|error| refused_change(error, node_uuid, node_uuid))?;
        changed.entry.ok_or_else(ApiError::internal)
    }

    /// Releases one entry (DELETE …/maintenance/{entry}).
    ///
    /// The caller must be allowed to read the node's entries. `cx.rule` is then checked against the entry.
    /// Only `switch_off` releases the last power lock of a member that needs it.
    pub(crate) async fn release_entry(
        &self,
        cx: RequestContext<'_>,
        ident: &Ident,
        entry: &str,
        note: Option<String>,
        switch_off: bool,
    ) -> Result<(), ApiError> {
        let Some(uuid) = entry_uuid(entry) else {
            // Check access first, so that a caller who may not see the node always gets the same 404.
            self.node(cx, ident, authorise::ENTRY_GET, &[]).await?;
            return Err(entry_not_found(entry));
        };
        let operation = Operation::Release { entry: uuid, note };
        let row = self.node(cx, ident, authorise::ENTRY_GET, &[NodeColumn::Id]).await?;
        let (node, stamp) = (row.text(NodeColumn::Uuid).unwrap_or_default(), self.stamp());
        let plan = |current: &LockedNode| plan_operation(cx.caller, &operation, current, &stamp);
        let current = self.read_entries(node).await?.ok_or_else(|| ApiError::node_not_found(&ident.text))?;
        // Callers who may not release the entry never take the lock.
        plan(&current)?;
        let is_lock = current.entries.iter().any(|entry| entry.uuid == uuid && entry.locks_power());
        let needed = if is_lock && !switch_off { self.needed_lock(uuid).await? } else { None };
        let changed = self.change(cx, &ident.text, node, authorise::ENTRY_GET.into(), &stamp, |locked| {
            let plan = plan(&locked.node)?;
            needed.iter().try_for_each(|needed| needed.check(&plan))?;
            Ok(plan.into())
        });
        changed.await.map(drop)
    }

    /// Checks whether the caller may release all entries of the node now. It changes nothing and takes no lock.
    ///
    /// # Errors
    /// Returns the error that [`Self::clear_maintenance`] would return.
    pub(crate) async fn check_release(&self, cx: RequestContext<'_>, ident: &Ident) -> Result<(), ApiError> {
        let current = self.node_with_entries(cx, ident).await?;
        plan_operation(cx.caller, &Operation::ReleaseAll, &current, &self.stamp()).map(drop)
    }

    /// Lists a node's active entries, followed by its planned windows (GET …/maintenance).
    pub(crate) async fn entries(
        &self,
        cx: RequestContext<'_>,
        ident: &Ident,
    ) -> Result<NodeEntries, ApiError> {
        let LockedNode { node, entries, planned } = self.node_with_entries(cx, ident).await?;
        check_access(cx, &ident.text, cx.rule.into(), &node)?;
        let reader = authorise::authority(cx.caller, &node);
        let now = self.now();
        let active = entries.into_iter().map(|entry| redact_entry(entry, false, &reader, now));
        let planned = planned.into_iter().map(|window| redact_entry(window, true, &reader, now));
        Ok(NodeEntries { node_uuid: node.uuid, entries: active.chain(planned).collect() })
    }

    /// Reads one entry (GET …/maintenance/{entry}).
    pub(crate) async fn entry(
        &self,
        cx: RequestContext<'_>,
        ident: &Ident,
        entry: &str,
    ) -> Result<NodeEntries, ApiError> {
        let mut node = self.entries(cx, ident).await?;
        let uuid = entry_uuid(entry);
        node.entries.retain(|redacted| Some(redacted.entry.uuid) == uuid);
        if node.entries.is_empty() { Err(entry_not_found(entry)) } else { Ok(node) }
    }

    /// Reads a node with its entries, after checking visibility and policy. It takes no lock.
    async fn node_with_entries(&self, cx: RequestContext<'_>, ident: &Ident) -> Result<LockedNode, ApiError> {
        let row = self.node(cx, ident, cx.rule, &[]).await?;
        let uuid = row.text(NodeColumn::Uuid).unwrap_or_default();
        self.read_entries(uuid).await?.ok_or_else(|| ApiError::node_not_found(&ident.text))
    }

    pub(super) async fn read_entries(&self, node_uuid: &str) -> Result<Option<LockedNode>, ApiError> {
        self.store.entries(&NodeKey::Uuid(node_uuid.to_owned())).await.map_err(store_error)
    }

    async fn change_entries(
        &self,
        cx: RequestContext<'_>,
        ident: &Ident,
        rule: RuleName,
        operation: &Operation,
    ) -> Result<ChangedNode, ApiError> {
        let row = self.node(cx, ident, rule, &[NodeColumn::Id]).await?;
        // The planner refuses a power lock of any other caller.
        if matches!(operation, Operation::Add(new) if entry_types::locks_power(&new.entry_type))
            && authorise::authority(cx.caller, &row.facts()).scope == Some(Scope::System)
        {
            self.check_power_lock(&row).await?;
        }
        let uuid = row.text(NodeColumn::Uuid).unwrap_or_default();
        let stamp = self.stamp();
        let plan = |current: &LockedNode| plan_operation(cx.caller, operation, current, &stamp);
        // Callers who may not release the current entries never take the lock.
        if cx.caller.kind != CallerKind::NoAuth
            && matches!(operation, Operation::ReleaseAll)
            && let Some(current) = self.read_entries(uuid).await?
        {
            plan(&current)?;
        }
        self.change(cx, &ident.text, uuid, rule.into(), &stamp, |locked| Ok(plan(&locked.node)?.into())).await
    }
}

/// Plans the operation, using the policy rules to decide which entries the caller may release.
///
/// The caller's authority depends on `current`. If the plan will be stored, read `current` under a row lock.
pub(super) fn plan_operation(
    caller: &Caller,
    operation: &Operation,
    current: &LockedNode,
    stamp: &Stamp,
) -> Result<Plan, ApiError> {
    let authority = authorise::authority(caller, &current.node);
    let mut may_release = |entry: &Entry| authorise::may_release(caller, &current.node, entry);
    let request = match operation {
        Operation::DeleteNode => "delete_node",
        Operation::ReleaseAll => "unset_maintenance",
        _ => "release",
    };
    let trace = |holds: Vec<&Entry>| RefusedRequest::new(&authority, &current.node, request, holds);
    let (node, is_unset) = (command_argument(&current.node), *operation == Operation::ReleaseAll);
    let lead = if is_unset { "nothing was released, because " } else { "" };
    let refuse = |text: String, obstacle: &str, short: ShortRefusal, holds: Vec<&Entry>| {
        let is_releasable =
            |entry: &&Entry| entry.entry_type == entry_types::LEGACY && !holds.contains(entry);
        let short = match current.entries.iter().find(is_releasable).filter(|_| is_unset) {
            Some(legacy) => ShortRefusal::new(format!(
                "{lead}{obstacle}; to release only what `maintenance set` has added, run:"
            ))
            .advising(format!("apelora node maintenance remove {node} {}", legacy.uuid)),
            None => short,
        };
        let unreleased =
            if is_unset { describe_unreleased(current, &holds, &authority) } else { String::new() };
        ApiError::forbidden(text + &unreleased).shortened(short).traced(trace(holds))
    };
    let plan = plan(operation, current, &authority, &mut may_release, stamp).map_err(|denial| {
        let Denial::Blocked(blockers) = &denial else {
            let short = ShortRefusal::of_denial(&denial, node);
            return ApiError::from(denial).shortened(short);
        };
        let is_blocker = |entry: &&Entry| blockers.iter().any(|blocker| blocker.uuid == entry.uuid);
        let holds = current.entries.iter().chain(&current.planned).filter(is_blocker).collect();
        let short = ShortRefusal::blocked(lead, blockers, node);
        refuse(denial.to_string(), &ShortRefusal::obstacles(blockers, node), short, holds)
            .with_field(apelora_pages::denial_field(&denial))
    })?;
    let Some(entry) = machine_accounts::find_forbidden(caller, operation, current, &plan) else {
        return Ok(plan);
    };
    let obstacle = format!(
        "{} is in machine_accounts, and only a person may release the {} entry of {node}",
        caller.name, entry.entry_type
    );
    let short = ShortRefusal::listing(&format!("{lead}{obstacle}"), node);
    Err(refuse(machine_accounts::refusal(caller, current, entry), &obstacle, short, vec![entry]))
}

/// Continues the refusal of an `unset` with the entries that stay although they were not `refused`.
///
/// The specification fixes a tenant's refusal word for word, so a tenant is told only of the plain flag.
fn describe_unreleased(node: &LockedNode, refused: &[&Entry], caller: &Authority) -> String {
    let is_told =
        |entry: &&Entry| caller.scope == Some(Scope::System) || entry.entry_type == entry_types::LEGACY;
    let unreleased: Vec<_> = node
        .entries
        .iter()
        .filter(|entry| !refused.contains(entry))
        .filter(is_told)
        .map(|entry| format!("the {} entry {}", entry.entry_type, entry.uuid))
        .collect();
    if unreleased.is_empty() {
        return String::new();
    }
    let legacy = node.entries.iter().find(|entry| entry.entry_type == entry_types::LEGACY);
    let remedy = match legacy {
        Some(legacy) => format!(
            "To release only the legacy entry, which `maintenance set` creates: \
             `apelora node maintenance remove {} {}`",
            command_argument(&node.node),
            legacy.uuid
        ),
        None => "Release what is yours by its UUID".to_owned(),
    };
    format!(". Nothing was released, so the node also keeps {}. {remedy}", unreleased.join(", and "))
}

/// The node's name, or its UUID if a shell or the command would interpret the name.
pub(super) fn command_argument(node: &NodeFacts) -> &str {
    node.name.as_deref().filter(|name| shell_quote(name) == *name).unwrap_or(&node.uuid)
}

/// Removes what the caller may not see of an entry or a planned window. Every entry in a response passes here.
pub(super) fn redact_entry(
    entry: Entry,
    planned: bool,
    reader: &Authority,
    now: PrimitiveDateTime,
) -> RedactedEntry {
    let asserter_hidden = entry.hides_asserter_from(reader.scope);
    let entry = entry.redacted_for(reader.scope);
    let own = !asserter_hidden && entry.belongs_to(&reader.user);
    RedactedEntry { overdue: entry.is_overdue(now), own, entry, asserter_hidden, planned }
}

/// Parses an entry id, which must be a complete UUID.
fn entry_uuid(text: &str) -> Option<Uuid> {
    node_ident::canonical_uuid(text)?.parse().ok()
}

fn entry_not_found(entry: &str) -> ApiError {
    ApiError::not_found(format!("Maintenance entry {entry} could not be found."))
}

#[cfg(test)]
mod tests {
    use time::macros::datetime;

    use super::*;

    fn asserter_shown_to(
        entry_scope: Scope,
        reader: Option<Scope>,
        reader_project: &str,
    ) -> Option<(String, String)> {
        let entry = Entry {
            uuid: Uuid::nil(),
            entry_type: "operator_hold".to_owned(),
            reason: None,
            scope: entry_scope,
            asserted_by: "somebody".to_owned(),
            asserted_by_name: Some("anna".to_owned()),
            asserted_by_project: "p1".to_owned(),
            asserted_at: datetime!(2026-07-01 00:00:00),
            extra: None,
            reference: String::new(),
        };
        let reader = Authority {
            scope: reader,
            user: "reader".to_owned(),
            name: None,
            project: reader_project.to_owned(),
        };
        let redacted = redact_entry(entry, false, &reader, datetime!(2026-07-01 00:00:00));
        assert_eq!(redacted.asserter_hidden, redacted.entry.asserted_by.is_empty());
        assert_eq!(redacted.asserter_hidden, redacted.entry.asserted_by_name.is_none());
        (!redacted.asserter_hidden)
            .then_some((redacted.entry.asserted_by, redacted.entry.asserted_by_project))
    }

    #[test]
    fn asserters_are_hidden_from_those_whom_the_entry_outranks() {
        for entry in Scope::ALL {
            assert_eq!(asserter_shown_to(entry, None, "p1"), None);
            for reader in Scope::ALL {
                // Readers of equal rank see the asserter, even from another project, so that they know whom to ask.
                let shown = asserter_shown_to(entry, Some(reader), "p2").is_some();
                assert_eq!(shown, reader >= entry, "{entry} entry, {reader} reader");
            }
        }
    }

    #[test]
    fn entries_are_named_by_their_whole_uuid() {
        let uuid = "0000000e-0000-4000-8000-0000000000AE";
        assert_eq!(entry_uuid(uuid).map(|u| u.to_string()), Some(uuid.to_lowercase()));
        for text in
            ["", "x", "0000000e000040008000000000000000", "{0000000e-0000-4000-8000-000000000000}", "\0"]
        {
            assert_eq!(entry_uuid(text), None, "{text}");
        }
    }
}
