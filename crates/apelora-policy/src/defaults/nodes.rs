//! Rules to create, read, change and delete nodes.

use super::expressions::{
    ADMIN_OR_SERVICE, API_READER, DEPRECATED_ADMIN, DEPRECATED_READER, NODE_CREATOR, PROJECT_ADMIN,
    SYSTEM_ADMIN, SYSTEM_MEMBER, SYSTEM_MEMBER_OR_OWNER_ADMIN, SYSTEM_MEMBER_OR_OWNER_MEMBER,
    SYSTEM_OR_OWNER_MEMBER_AND_LESSEE_ADMIN, SYSTEM_OR_OWNER_READER, SYSTEM_OR_PROJECT_MEMBER,
    SYSTEM_OR_PROJECT_READER, SYSTEM_READER,
};
use crate::built_in_rule::{BuiltInRule, ScopeTypes, rule};
use crate::rule_names;

const PATCH_NODE: &[(&str, &str)] = &[("PATCH", "/nodes/{node_ident}")];

/// Creates a rule for reading a node. The rule replaces the deprecated `baremetal:node:get`.
const fn get(name: &'static str, check: &'static str, description: &'static str) -> BuiltInRule<'static> {
    rule(name, check, description, &[("GET", "/nodes/{node_ident}")])
        .replaces(rule_names::NODE_GET, DEPRECATED_READER)
}

/// Creates a rule for changing a node. The rule replaces the deprecated `baremetal:node:update`.
const fn update(name: &'static str, check: &'static str, description: &'static str) -> BuiltInRule<'static> {
    rule(name, check, description, PATCH_NODE).replaces(rule_names::NODE_UPDATE, DEPRECATED_ADMIN)
}

/// The built-in rules for nodes.
pub(super) const NODES: &[BuiltInRule<'static>] = &[
    rule(rule_names::NODE_CREATE, NODE_CREATOR, "Create a node, with any owner.", &[("POST", "/nodes")])
        .with_deprecated(DEPRECATED_ADMIN),
    rule(
        rule_names::NODE_CREATE_OWN,
        ADMIN_OR_SERVICE,
        "Create a node that belongs to the caller's own project.",
        &[("POST", "/nodes")],
    ),
    rule(
        rule_names::NODE_LIST,
        API_READER,
        "List the nodes of the caller's own project, owned or leased.",
        &[("GET", "/nodes"), ("GET", "/nodes/detail")],
    )
    .with_deprecated("rule:baremetal:node:get"),
    rule(
        rule_names::NODE_LIST_ALL,
        SYSTEM_READER,
        "List all nodes.",
        &[("GET", "/nodes"), ("GET", "/nodes/detail")],
    )
    .with_deprecated("rule:baremetal:node:get"),
    get(
        rule_names::NODE_GET,
        SYSTEM_OR_PROJECT_READER,
        "See a node. Callers without this right get a 404, as if it did not exist.",
    ),
    get(
        rule_names::NODE_GET_UNFILTERED,
        SYSTEM_READER,
        "See all fields of a node. Other callers need the rules of single fields.",
    ),
    get("baremetal:node:get:last_error", SYSTEM_OR_OWNER_READER, "See a node's last error."),
    get("baremetal:node:get:reservation", SYSTEM_OR_OWNER_READER, "See which service holds a node's lock."),
    get(
        "baremetal:node:get:driver_internal_info",
        SYSTEM_OR_OWNER_READER,
        "See the internal data of a node's driver.",
    ),
    get(
        "baremetal:node:get:driver_info",
        SYSTEM_OR_OWNER_READER,
        "See the driver settings of a node; secrets stay masked.",
    ),
    update(
        "baremetal:node:update:driver_info",
        SYSTEM_MEMBER_OR_OWNER_MEMBER,
        "Change the driver settings of a node.",
    ),
    update(
        "baremetal:node:update:properties",
        SYSTEM_MEMBER_OR_OWNER_MEMBER,
        "Change the properties of a node.",
    ),
    update("baremetal:node:update:chassis_uuid", SYSTEM_ADMIN, "Move a node to another chassis."),
    update(
        "baremetal:node:update:instance_uuid",
        SYSTEM_MEMBER_OR_OWNER_MEMBER,
        "Set which instance uses a node.",
    ),
    update("baremetal:node:update:lessee", SYSTEM_MEMBER_OR_OWNER_MEMBER, "Lease a node to a project."),
    update("baremetal:node:update:owner", SYSTEM_MEMBER, "Give a node to a project."),
    update(
        "baremetal:node:update:driver_interfaces",
        SYSTEM_MEMBER_OR_OWNER_ADMIN,
        "Change the driver of a node or its interfaces.",
    ),
    update(
        "baremetal:node:update:network_data",
        SYSTEM_MEMBER_OR_OWNER_MEMBER,
        "Change the network data of a node.",
    ),
    update(
        "baremetal:node:update:conductor_group",
        SYSTEM_MEMBER,
        "Move a node to another group of conductors.",
    ),
    update("baremetal:node:update:name", SYSTEM_MEMBER_OR_OWNER_MEMBER, "Rename a node."),
    update(
        "baremetal:node:update:retired",
        SYSTEM_MEMBER_OR_OWNER_MEMBER,
        "Retire a node, or take it back into service.",
    ),
    update(
        rule_names::NODE_UPDATE,
        SYSTEM_OR_PROJECT_MEMBER,
        "Change the fields of a node that have no rule of their own.",
    ),
    rule(
        "baremetal:node:update_extra",
        SYSTEM_OR_PROJECT_MEMBER,
        "Change the extra metadata of a node.",
        PATCH_NODE,
    )
    .with_deprecated("rule:baremetal:node:update"),
    rule(
        "baremetal:node:update_instance_info",
        SYSTEM_OR_OWNER_MEMBER_AND_LESSEE_ADMIN,
        "Change the instance settings of a node.",
        PATCH_NODE,
    )
    .with_deprecated("rule:baremetal:node:update"),
    rule(
        rule_names::NODE_UPDATE_OWNER_IN_USE,
        SYSTEM_ADMIN,
        "Change the owner of a node that is in use.",
        PATCH_NODE,
    )
    .with_deprecated(DEPRECATED_ADMIN)
    .with_scopes(ScopeTypes { system: true, ..ScopeTypes::ANY }),
    rule(rule_names::NODE_DELETE, SYSTEM_ADMIN, "Delete a node.", &[("DELETE", "/nodes/{node_ident}")])
        .with_deprecated(DEPRECATED_ADMIN),
    rule(
        rule_names::NODE_DELETE_OWN,
        PROJECT_ADMIN,
        "Delete a node that belongs to the caller's own project.",
        &[("DELETE", "/nodes/{node_ident}")],
    ),
    rule("baremetal:node:disable_cleaning", SYSTEM_ADMIN, "Switch cleaning of a node off.", PATCH_NODE)
        .with_deprecated("rule:baremetal:node:update"),
    rule(
        rule_names::HISTORY_GET,
        SYSTEM_OR_OWNER_READER,
        "Read the history of a node.",
        &[("GET", "/nodes/{node_ident}/history"), ("GET", "/nodes/{node_ident}/history/{event_ident}")],
    )
    .replaces(rule_names::NODE_GET, DEPRECATED_READER),
    rule(
        "baremetal:node:inventory:get",
        SYSTEM_OR_OWNER_READER,
        "Read the inventory of a node.",
        &[("GET", "/nodes/{node_ident}/inventory")],
    )
    .replaces(rule_names::NODE_GET, DEPRECATED_READER),
    rule("baremetal:node:update:shard", SYSTEM_ADMIN, "Move a node to another shard.", PATCH_NODE),
    rule(
        "baremetal:node:update:parent_node",
        SYSTEM_MEMBER,
        "Say which node a node is a part of.",
        PATCH_NODE,
    ),
    rule("baremetal:node:update:disable_power_off", SYSTEM_ADMIN, "Forbid powering off a node.", PATCH_NODE),
];
