//! The built-in rules. Policy files can override them.
//!
//! The rules, including deprecated ones, match Ironic 39.0, so Ironic's policy files work unchanged. Apelora
//! adds rules for typed maintenance entries, hardware types and the cluster.

mod actions;
mod cluster;
mod helpers;
mod maintenance;
mod nodes;

use crate::built_in_rule::{BuiltInRule, DeprecatedRule, ScopeTypes};

/// Returns all built-in rules, starting with the helper rules that other rules refer to.
pub fn all() -> impl Iterator<Item = BuiltInRule<'static>> {
    groups().flat_map(|(_, rules)| rules.iter().copied())
}

/// Returns the built-in rules by group, with a heading for each.
pub(crate) fn groups() -> impl Iterator<Item = (&'static str, &'static [BuiltInRule<'static>])> {
    [
        ("Helpers that other rules refer to", helpers::HELPERS),
        ("Maintenance", maintenance::MAINTENANCE),
        ("Nodes", nodes::NODES),
        ("Actions on nodes, and agents", actions::ACTIONS),
        ("The cluster: members, audit, settings", cluster::CLUSTER),
    ]
    .into_iter()
}

/// Creates a rule for system-scoped and project-scoped tokens. The rule has no deprecated predecessor.
const fn rule(
    name: &'static str,
    check: &'static str,
    description: &'static str,
    operations: &'static [(&'static str, &'static str)],
) -> BuiltInRule<'static> {
    let scopes = ScopeTypes::SYSTEM_OR_PROJECT;
    BuiltInRule { name, check, scopes, deprecated: None, description, operations }
}

impl BuiltInRule<'static> {
    /// Adds the deprecated rule that this one replaces.
    const fn replaces(self, name: &'static str, check: &'static str) -> Self {
        Self { deprecated: Some(DeprecatedRule { name, check }), ..self }
    }

    /// Adds this rule's former default expression, which is now deprecated.
    const fn with_deprecated(self, check: &'static str) -> Self {
        self.replaces(self.name, check)
    }

    const fn with_scopes(self, scopes: ScopeTypes) -> Self {
        Self { scopes, ..self }
    }
}

// Deprecated rule expressions, which predate token scopes.

const DEPRECATED_READER: &str = "rule:is_admin or rule:is_observer";
const DEPRECATED_ADMIN: &str = "rule:is_admin";

// Shared rule expressions. Operators have a system-scoped token. `service_role` matches the services of one
// trusted project, if `APELORA_SERVICE_ROLE_ELEVATED` is on.

const SYSTEM_ADMIN: &str = "role:admin and system_scope:all";

const SYSTEM_MEMBER: &str = "(role:member and system_scope:all) or rule:service_role";

const SYSTEM_READER: &str =
    "(role:reader and system_scope:all) or (role:service and system_scope:all) or rule:service_role";

const NODE_CREATOR: &str = "(role:admin and system_scope:all) or (role:service and system_scope:all)";

const PROJECT_ADMIN: &str = "role:admin and project_id:%(node.owner)s";

const SYSTEM_MEMBER_OR_OWNER_ADMIN: &str = "((role:member and system_scope:all) or rule:service_role) \
    or (role:service and system_scope:all) or (role:admin and project_id:%(node.owner)s) \
    or (role:manager and project_id:%(node.owner)s) or (role:service and project_id:%(node.owner)s)";

const SYSTEM_MEMBER_OR_OWNER_MEMBER: &str = "((role:member and system_scope:all) or rule:service_role) \
    or (role:service and system_scope:all) or (role:member and project_id:%(node.owner)s) \
    or (role:service and project_id:%(node.owner)s)";

const SYSTEM_OR_OWNER_MEMBER_AND_LESSEE_ADMIN: &str = "((role:member and system_scope:all) or rule:service_role) \
    or (role:service and system_scope:all) or (role:member and project_id:%(node.owner)s) \
    or (role:admin and project_id:%(node.lessee)s) or (role:manager and project_id:%(node.lessee)s) \
    or (role:service and project_id:%(node.owner)s)";

const SYSTEM_OR_PROJECT_MEMBER: &str = "((role:member and system_scope:all) or rule:service_role) \
    or (role:member and (project_id:%(node.owner)s or project_id:%(node.lessee)s)) \
    or (role:service and system_scope:all)";

const SYSTEM_OR_OWNER_READER: &str = "((role:reader and system_scope:all) or (role:service and system_scope:all) \
    or rule:service_role) or (role:service and system_scope:all) or (role:reader and project_id:%(node.owner)s) \
    or (role:service and project_id:%(node.owner)s)";

const SYSTEM_OR_PROJECT_READER: &str = "((role:reader and system_scope:all) or (role:service and system_scope:all) \
    or rule:service_role) or (role:reader and (project_id:%(node.owner)s or project_id:%(node.lessee)s)) \
    or (role:service and project_id:%(node.owner)s)";

const ADMIN_OR_SERVICE: &str = "(role:admin) or (role:service)";

const API_READER: &str = "(role:reader) or (role:service)";
