//! Helper rules, which do not belong to a particular API request.

use crate::built_in_rule::{BuiltInRule, ScopeTypes, rule};
use crate::rule_names;

const fn helper(name: &'static str, check: &'static str, description: &'static str) -> BuiltInRule<'static> {
    rule(name, check, description, &[]).with_scopes(ScopeTypes::ANY)
}

/// The built-in helper rules.
pub(super) const HELPERS: &[BuiltInRule<'static>] = &[
    helper(
        "service_role",
        "role:service and project_name:%(config.service_project_name)s",
        "A service of the trusted project. Holds only while APELORA_SERVICE_ROLE_ELEVATED is on.",
    ),
    helper("public_api", "is_public_api:True", "A request to a path that needs no authentication."),
    helper(
        rule_names::SHOW_PASSWORD,
        "!",
        "See the secrets among the driver settings. Nobody, unless a file says otherwise.",
    ),
    helper(
        rule_names::SHOW_INSTANCE_SECRETS,
        "!",
        "See the secrets among the instance settings. Nobody, unless a file says otherwise.",
    ),
    helper(
        "is_admin",
        "rule:admin_api or (rule:is_member and role:baremetal_admin)",
        "An administrator of the time before scopes. Counts while APELORA_ENFORCE_NEW_DEFAULTS is off.",
    ),
    helper(
        "admin_api",
        "role:admin or role:administrator",
        "Older helper of is_admin. An operator on every node while APELORA_ENFORCE_SCOPE is off.",
    ),
    helper(
        "is_member",
        "(project_domain_id:default or project_domain_id:None) and (project_name:demo or project_name:baremetal)",
        "Older helper: a member of one of the two projects of the time before scopes.",
    ),
    helper(
        "is_observer",
        "rule:is_member and (role:observer or role:baremetal_observer)",
        "Older helper: an observer of the time before scopes.",
    ),
    helper("is_node_owner", "project_id:%(node.owner)s", "Older helper: the node's owner."),
    helper("is_node_lessee", "project_id:%(node.lessee)s", "Older helper: the node's lessee."),
    helper("is_allocation_owner", "project_id:%(allocation.owner)s", "Older helper, without use here."),
];
