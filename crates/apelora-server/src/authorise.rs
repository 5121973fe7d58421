//! Decides what a caller may do, based on the policy rules and the caller's authority.
//!
//! A change to a node is checked twice: before locking the node's row, and again under that lock. The first
//! check keeps forbidden requests from taking the lock. Source: docs/policy.md;
//! tests/data/policy/README.md section 2.

use apelora_api::ShortRefusal;
use apelora_maintenance::{Authority, Entry, NodeFacts, Scope};
pub(crate) use apelora_policy::rule_names::*;
use apelora_policy::{EntryTarget, PolicyTarget, Rank};
use tracing::debug;

use crate::auth::{Caller, CallerKind, Role};
use crate::error::ApiError;

/// The name of a policy rule.
pub(crate) type RuleName = &'static str;

/// The rules for overriding a safeguard of fencing, and for the switch of protection. Each needs a person who has
/// looked at the servers, so no policy file can grant them to a machine account.
const FOR_PEOPLE_ONLY: [RuleName; 6] =
    [MEMBER_CONFIRM_OFF, MEMBER_TRUST, MEMBER_END_BOOT, MEMBER_DISMISS, CLUSTER_ENABLE, CLUSTER_DISABLE];

/// The policy rules that a request about a node needs.
#[derive(Debug, Clone, Copy)]
pub(crate) enum RequiredRules<'a> {
    /// A single rule that must allow the request.
    Single(RuleName),
    /// Every listed rule must allow the request. The error names the first rule that denies it.
    All(&'a [RuleName]),
    /// At least one of the two rules must allow the request. If both deny it, the error names the second.
    Either(RuleName, RuleName),
}

impl From<RuleName> for RequiredRules<'_> {
    fn from(rule: RuleName) -> Self {
        Self::Single(rule)
    }
}

impl RequiredRules<'_> {
    /// Checks the rules.
    ///
    /// # Errors
    /// Returns 403 if policy denies the request. The message names the denying rule.
    pub(crate) fn check(self, caller: &Caller, node: &NodeFacts) -> Result<(), ApiError> {
        match self {
            Self::Single(rule) => authorise(caller, rule, Some(node)),
            Self::All(rules) => rules.iter().try_for_each(|rule| authorise(caller, rule, Some(node))),
            Self::Either(first, second) => {
                authorise(caller, first, Some(node)).or_else(|_| authorise(caller, second, Some(node)))
            }
        }
    }
}

/// Checks that `rule` allows the request. `node` is the node that the request concerns, if any.
///
/// # Errors
/// Returns 403 if `rule` denies the request. The message names the rule.
pub(crate) fn authorise(caller: &Caller, rule: RuleName, node: Option<&NodeFacts>) -> Result<(), ApiError> {
    if is_allowed(caller, rule, node, None) {
        return Ok(());
    }
    let name = &caller.name;
    let denied = format!("Access was denied to the following resource: {rule}");
    let why = match caller.role {
        _ if needs_a_person(caller, rule) => {
            format!("The user {name} is in machine_accounts, and only a person may do this")
        }
        Some(Role::Administrator) => "The server's policy file forbids it".to_owned(),
        Some(role) => format!("The account {name} has the role {role}; ask an administrator"),
        None => return Err(ApiError::forbidden(denied)),
    };
    Err(ApiError::forbidden(format!("{denied}. {why}")).shortened(ShortRefusal::new(why).with_code(rule)))
}

fn needs_a_person(caller: &Caller, rule: RuleName) -> bool {
    FOR_PEOPLE_ONLY.contains(&rule) && caller.is_machine()
}

fn is_allowed(caller: &Caller, rule: RuleName, node: Option<&NodeFacts>, entry: Option<&Entry>) -> bool {
    match caller.kind {
        _ if needs_a_person(caller, rule) => false,
        // As in Ironic, policy does not apply with `noauth`.
        CallerKind::NoAuth => true,
        CallerKind::Public => false,
        CallerKind::HttpBasic | CallerKind::Keystone => {
            let owner_and_lessee = node.map(|node| (node.owner.as_deref(), node.lessee.as_deref()));
            evaluate(caller, rule, owner_and_lessee, entry)
        }
    }
}

/// Evaluates the rule regardless of how the caller was authenticated.
///
/// `owner_and_lessee` is `None` if the request concerns no particular node.
fn evaluate(
    caller: &Caller,
    rule: RuleName,
    owner_and_lessee: Option<(Option<&str>, Option<&str>)>,
    entry: Option<&Entry>,
) -> bool {
    let creds = &caller.creds;
    let target = match owner_and_lessee {
        Some((owner, lessee)) => PolicyTarget::node(creds, owner, lessee),
        None => PolicyTarget::caller(creds),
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
                debug!(because = %decision.reason, "policy says no");
            }
            decision.allowed
        }
        Err(unknown) => {
            tracing::error!(%unknown, "the requested policy rule is not registered");
            false
        }
    }
}

/// Whether policy lets the caller release `entry`.
///
/// The rule for clearing the flag is enough for the reserved types `legacy` and `fault`. The rule of another
/// endpoint, such as editing the node, is not.
pub(crate) fn may_release(caller: &Caller, node: &NodeFacts, entry: &Entry) -> bool {
    is_allowed(caller, ENTRY_REMOVE, Some(node), Some(entry))
        || (entry.is_reserved() && is_allowed(caller, MAINTENANCE_CLEAR, Some(node), None))
}

/// Returns the caller's authority over `node`.
pub(crate) fn authority(caller: &Caller, node: &NodeFacts) -> Authority {
    let scope = match caller.kind {
        CallerKind::Public => None,
        CallerKind::NoAuth | CallerKind::HttpBasic | CallerKind::Keystone => {
            let (owner, lessee) = (node.owner.as_deref(), node.lessee.as_deref());
            apelora_policy::authority(&caller.creds, owner, lessee, &caller.authority_settings).map(scope)
        }
    };
    let name = Some(caller.name.clone()).filter(|name| *name != caller.user);
    Authority { scope, user: caller.user.clone(), name, project: caller.project.clone() }
}

fn scope(rank: Rank) -> Scope {
    match rank {
        Rank::System => Scope::System,
        Rank::Owner => Scope::Owner,
        Rank::Lessee => Scope::Lessee,
    }
}

/// The nodes that a user may see when listing nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum VisibleNodes {
    /// All nodes.
    All,
    /// The nodes that the given project owns or leases.
    Project(String),
}

/// Decides which nodes `caller` may see in a list.
///
/// A caller who passes the rule `all` sees every node. A caller who passes only `own` sees their project's
/// nodes. `requested` is the project that the caller filters by.
///
/// # Errors
/// Returns 403 if the caller may not list the requested nodes.
pub(crate) fn visible_nodes(
    caller: &Caller,
    all: RuleName,
    own: RuleName,
    requested: Option<&str>,
) -> Result<VisibleNodes, ApiError> {
    let error = match authorise(caller, all, None) {
        Ok(()) => return Ok(VisibleNodes::All),
        Err(error) => error,
    };
    let project = caller.project.as_str();
    if project.is_empty() || requested.is_some_and(|requested| requested != project) {
        return Err(error);
    }
    authorise(caller, own, None)?;
    Ok(VisibleNodes::Project(project.to_owned()))
}

/// Decides the owner of a new node. `requested` is the owner in the request.
///
/// * If the caller has no system scope and passes `NODE_CREATE_OWN`, the owner is the caller's project, if
///   any.
/// * Any other caller must pass `rule`, and may choose any owner. As in Ironic, an `http_basic` account may
///   choose none.
///
/// Source: tests/data/ironic/README.md section 3.1; tests/data/policy/rbac-matrix.json, rows of `POST /v1/nodes`.
///
/// # Errors
/// Returns 403 if policy denies the request, and 400 if the caller may not choose the requested owner.
pub(crate) fn new_node_owner(
    caller: &Caller,
    rule: RuleName,
    requested: Option<String>,
) -> Result<Option<String>, ApiError> {
    if caller.creds.get_str("system_scope") == Some("all") || !is_allowed(caller, NODE_CREATE_OWN, None, None)
    {
        authorise(caller, rule, None)?;
        if caller.kind != CallerKind::HttpBasic {
            return Ok(requested);
        }
    }
    let own = Some(caller.project.clone()).filter(|project| !project.is_empty());
    if requested.is_some() && requested != own {
        return Err(ApiError::bad_request(
            "Cannot create a node as a project scoped admin with an owner other than your own project.",
        ));
    }
    Ok(own)
}

/// Decides which fields of a node the caller may see.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FieldVisibility<'a> {
    caller: &'a Caller,
    owner: Option<&'a str>,
    lessee: Option<&'a str>,
    unfiltered: bool,
}

impl<'a> FieldVisibility<'a> {
    /// Determines which fields `caller` may see on a node with the given `owner` and `lessee`.
    pub(crate) fn new(caller: &'a Caller, owner: Option<&'a str>, lessee: Option<&'a str>) -> Self {
        let unfiltered = caller.kind == CallerKind::NoAuth
            || evaluate(caller, NODE_GET_UNFILTERED, Some((owner, lessee)), None);
        Self { caller, owner, lessee, unfiltered }
    }

    /// Whether the caller may see the field protected by `rule`.
    pub(crate) fn may_see(&self, rule: RuleName) -> bool {
        self.unfiltered || evaluate(self.caller, rule, Some((self.owner, self.lessee)), None)
    }

    /// Whether the caller may see the secrets protected by `rule`. The rule is evaluated in every
    /// authentication mode.
    pub(crate) fn may_see_secrets(&self, rule: RuleName) -> bool {
        evaluate(self.caller, rule, Some((self.owner, self.lessee)), None)
    }
}
