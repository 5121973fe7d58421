//! Decides what a caller may do: policy rules, and the caller's authority over a node.
//!
//! Each check runs twice. The first one reads the node without a lock, so that forbidden requests never take the lock.
//! The second one runs under the lock. Source: tests/data/policy/README.md sections 2 to 4.

use apelora_maintenance::{Authority, Entry, NodeFacts, Scope};
use apelora_policy::{EntryTarget, Standing, Target};
use tracing::debug;

use crate::auth::{Caller, CallerKind};
use crate::error::ApiError;

/// The name of a policy rule.
pub(crate) type Rule = &'static str;

pub(crate) const NODE_CREATE: Rule = "baremetal:node:create";
pub(crate) const NODE_CREATE_OWN: Rule = "baremetal:node:create:self_owned_node";
pub(crate) const NODE_DELETE: Rule = "baremetal:node:delete";
pub(crate) const NODE_DELETE_OWN: Rule = "baremetal:node:delete:self_owned_node";
pub(crate) const NODE_GET: Rule = "baremetal:node:get";
pub(crate) const NODE_GET_WHOLE: Rule = "baremetal:node:get:filter_threshold";
pub(crate) const NODE_LIST: Rule = "baremetal:node:list";
pub(crate) const NODE_LIST_ALL: Rule = "baremetal:node:list_all";
pub(crate) const NODE_UPDATE: Rule = "baremetal:node:update";
pub(crate) const NODE_UPDATE_OWNER_IN_USE: Rule = "baremetal:node:update_owner_provisioned";
pub(crate) const NODE_STATES_GET: Rule = "baremetal:node:get_states";
pub(crate) const NODE_SET_POWER: Rule = "baremetal:node:set_power_state";
pub(crate) const HISTORY_GET: Rule = "baremetal:node:history:get";
pub(crate) const MAINTENANCE_SET: Rule = "baremetal:node:set_maintenance";
pub(crate) const MAINTENANCE_CLEAR: Rule = "baremetal:node:clear_maintenance";
pub(crate) const ENTRY_GET: Rule = "baremetal:node:maintenance:get";
pub(crate) const ENTRY_ADD: Rule = "baremetal:node:maintenance:add";
pub(crate) const ENTRY_REMOVE: Rule = "baremetal:node:maintenance:remove";
pub(crate) const ENTRIES_LIST: Rule = "apelora:maintenance:list";
pub(crate) const ENTRIES_LIST_ALL: Rule = "apelora:maintenance:list_all";
pub(crate) const MEMBER_GET: Rule = "apelora:member:get";
pub(crate) const MEMBER_CONFIRM_OFF: Rule = "apelora:member:confirm_off";
pub(crate) const MEMBER_TRUST: Rule = "apelora:member:trust";
pub(crate) const MEMBER_END_BOOT: Rule = "apelora:member:end_boot";
pub(crate) const AUDIT_GET: Rule = "apelora:audit:get";
pub(crate) const SETTINGS_GET: Rule = "apelora:settings:get";
pub(crate) const DRIVER_GET: Rule = "baremetal:driver:get";
pub(crate) const SHOW_PASSWORD: Rule = "show_password";
pub(crate) const SHOW_INSTANCE_SECRETS: Rule = "show_instance_secrets";

/// The policy rules that a request about a node needs.
#[derive(Debug, Clone, Copy)]
pub(crate) enum RequiredRules<'a> {
    /// This rule.
    One(Rule),
    /// All of these rules. The error names the first one that denies.
    All(&'a [Rule]),
    /// One of these two rules. The error names the second one.
    Either(Rule, Rule),
}

impl From<Rule> for RequiredRules<'_> {
    fn from(rule: Rule) -> Self {
        Self::One(rule)
    }
}

impl RequiredRules<'_> {
    /// Checks the rules.
    ///
    /// # Errors
    /// 403 that names a rule.
    pub(crate) fn check(self, caller: &Caller, node: &NodeFacts) -> Result<(), ApiError> {
        match self {
            Self::One(rule) => authorise(caller, rule, Some(node)),
            Self::All(rules) => rules.iter().try_for_each(|rule| authorise(caller, rule, Some(node))),
            Self::Either(first, second) => {
                authorise(caller, first, Some(node)).or_else(|_| authorise(caller, second, Some(node)))
            }
        }
    }
}

/// Checks a policy rule, for a node if the request is about one.
///
/// # Errors
/// 403 that names the rule.
pub(crate) fn authorise(caller: &Caller, rule: Rule, node: Option<&NodeFacts>) -> Result<(), ApiError> {
    if is_allowed(caller, rule, node, None) {
        return Ok(());
    }
    Err(ApiError::forbidden(format!("Access was denied to the following resource: {rule}")))
}

fn is_allowed(caller: &Caller, rule: Rule, node: Option<&NodeFacts>, entry: Option<&Entry>) -> bool {
    match caller.kind {
        // As in Ironic, policy does not apply with `noauth` and `http_basic`.
        CallerKind::NoAuth | CallerKind::HttpBasic => true,
        CallerKind::Public => false,
        CallerKind::Keystone => {
            let place = node.map(|node| (node.owner.as_deref(), node.lessee.as_deref()));
            evaluate(caller, rule, place, entry)
        }
    }
}

/// Evaluates the rule, whatever the kind of caller. `place` is the node's owner and lessee.
fn evaluate(
    caller: &Caller,
    rule: Rule,
    place: Option<(Option<&str>, Option<&str>)>,
    entry: Option<&Entry>,
) -> bool {
    let creds = &caller.creds;
    let target = match place {
        Some((owner, lessee)) => Target::node(creds, owner, lessee),
        None => Target::caller(creds),
    };
    let uuid = entry.map(|entry| entry.uuid.to_string()).unwrap_or_default();
    let target = match entry {
        Some(entry) => target.with_entry(EntryTarget {
            uuid: &uuid,
            kind: &entry.entry_type,
            scope: entry.scope.as_str(),
            asserted_by: &entry.asserted_by,
            asserted_by_project: &entry.asserted_by_project,
        }),
        None => target,
    };
    match caller.rules.authorize(rule, creds, &target) {
        Ok(decision) => {
            if !decision.allowed {
                debug!(because = %decision.because, "policy says no");
            }
            decision.allowed
        }
        Err(unknown) => {
            tracing::error!(%unknown, "a rule is asked for that is not registered");
            false
        }
    }
}

/// Whether policy lets the caller release this entry.
///
/// `governed_by` is the rule of the request itself. It is enough for legacy and fault entries. Typed entries need their
/// own rule, which is evaluated for the stored entry.
pub(crate) fn may_release(caller: &Caller, node: &NodeFacts, entry: &Entry, governed_by: Rule) -> bool {
    is_allowed(caller, ENTRY_REMOVE, Some(node), Some(entry))
        || (entry.is_reserved() && is_allowed(caller, governed_by, Some(node), None))
}

/// Returns the caller's authority over this node.
pub(crate) fn authority(caller: &Caller, node: &NodeFacts) -> Authority {
    let scope = match caller.kind {
        CallerKind::Public => None,
        CallerKind::NoAuth | CallerKind::HttpBasic | CallerKind::Keystone => {
            let (owner, lessee) = (node.owner.as_deref(), node.lessee.as_deref());
            apelora_policy::authority(&caller.creds, owner, lessee, &caller.operators).map(scope)
        }
    };
    Authority { scope, user: caller.user.clone(), project: caller.project.clone() }
}

fn scope(standing: Standing) -> Scope {
    match standing {
        Standing::System => Scope::System,
        Standing::Owner => Scope::Owner,
        Standing::Lessee => Scope::Lessee,
    }
}

/// Which nodes a list contains.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum VisibleNodes {
    /// All nodes.
    All,
    /// The nodes that this project owns or leases.
    Project(String),
}

/// Decides which nodes a list contains for this caller.
///
/// The rule `all` grants all nodes, and `own` those of the caller's project. `asked` is the project that the caller
/// filters by.
///
/// # Errors
/// 403 if the caller may not list these nodes.
pub(crate) fn visible_nodes(
    caller: &Caller,
    all: Rule,
    own: Rule,
    asked: Option<&str>,
) -> Result<VisibleNodes, ApiError> {
    let refused = match authorise(caller, all, None) {
        Ok(()) => return Ok(VisibleNodes::All),
        Err(refused) => refused,
    };
    let project = caller.project.as_str();
    if project.is_empty() || asked.is_some_and(|asked| asked != project) {
        return Err(refused);
    }
    authorise(caller, own, None)?;
    Ok(VisibleNodes::Project(project.to_owned()))
}

/// Decides the owner of a new node. `rule` allows any owner.
///
/// A caller without system scope who passes the rule for self-owned nodes must use their own project as the
/// owner. Ironic applies this even to callers without a project, although they may set the owner afterwards.
/// Source: tests/data/ironic/README.md section 3.1; tests/data/policy/README.md, rows of `POST /v1/nodes`.
///
/// # Errors
/// 403 if policy denies the request, 400 if the requested owner is not the caller's project.
pub(crate) fn owner_at_creation(
    caller: &Caller,
    rule: Rule,
    asked: Option<String>,
) -> Result<Option<String>, ApiError> {
    if caller.creds.text("system_scope") == Some("all") || !is_allowed(caller, NODE_CREATE_OWN, None, None) {
        authorise(caller, rule, None)?;
        return Ok(asked);
    }
    let own = Some(caller.project.clone()).filter(|project| !project.is_empty());
    if asked.is_some() && asked != own {
        return Err(ApiError::bad_request(
            "Cannot create a node as a project scoped admin with an owner other than your own project.",
        ));
    }
    Ok(own)
}

/// Decides which parts of a node its reader may see.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FieldVisibility<'a> {
    caller: &'a Caller,
    owner: Option<&'a str>,
    lessee: Option<&'a str>,
    whole: bool,
}

impl<'a> FieldVisibility<'a> {
    /// Creates the filter for a node with this owner and lessee.
    pub(crate) fn new(caller: &'a Caller, owner: Option<&'a str>, lessee: Option<&'a str>) -> Self {
        let whole = caller.kind != CallerKind::Keystone
            || evaluate(caller, NODE_GET_WHOLE, Some((owner, lessee)), None);
        Self { caller, owner, lessee, whole }
    }

    /// Whether the field that this rule guards is shown.
    pub(crate) fn shows(&self, rule: Rule) -> bool {
        self.whole || evaluate(self.caller, rule, Some((self.owner, self.lessee)), None)
    }

    /// Whether the secrets that this rule guards are shown. Applies to all kinds of callers.
    pub(crate) fn reveals(&self, rule: Rule) -> bool {
        evaluate(self.caller, rule, Some((self.owner, self.lessee)), None)
    }
}
