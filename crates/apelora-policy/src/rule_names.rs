//! Constants for the names of the built-in rules that routes check.

// Each rule is described where it is defined, in `defaults`.
#![allow(missing_docs)]

pub const NODE_CREATE: &str = "baremetal:node:create";
pub const NODE_CREATE_OWN: &str = "baremetal:node:create:self_owned_node";
pub const NODE_DELETE: &str = "baremetal:node:delete";
pub const NODE_DELETE_OWN: &str = "baremetal:node:delete:self_owned_node";
pub const NODE_GET: &str = "baremetal:node:get";
pub const NODE_GET_UNFILTERED: &str = "baremetal:node:get:filter_threshold";
pub const NODE_LIST: &str = "baremetal:node:list";
pub const NODE_LIST_ALL: &str = "baremetal:node:list_all";
pub const NODE_UPDATE: &str = "baremetal:node:update";
pub const NODE_UPDATE_OWNER_IN_USE: &str = "baremetal:node:update_owner_provisioned";
pub const NODE_STATES_GET: &str = "baremetal:node:get_states";
pub const NODE_SET_POWER: &str = "baremetal:node:set_power_state";
pub const HISTORY_GET: &str = "baremetal:node:history:get";
pub const MAINTENANCE_SET: &str = "baremetal:node:set_maintenance";
pub const MAINTENANCE_CLEAR: &str = "baremetal:node:clear_maintenance";
pub const ENTRY_GET: &str = "baremetal:node:maintenance:get";
pub const ENTRY_ADD: &str = "baremetal:node:maintenance:add";
pub const ENTRY_REMOVE: &str = "baremetal:node:maintenance:remove";
pub const ENTRIES_LIST: &str = "apelora:maintenance:list";
pub const ENTRIES_LIST_ALL: &str = "apelora:maintenance:list_all";
pub const MEMBER_GET: &str = "apelora:member:get";
pub const MEMBER_CONFIRM_OFF: &str = "apelora:member:confirm_off";
pub const MEMBER_TRUST: &str = "apelora:member:trust";
pub const MEMBER_END_BOOT: &str = "apelora:member:end_boot";
/// Dismiss the finding that a member may run instances twice.
pub const MEMBER_DISMISS: &str = "apelora:member:dismiss";
/// Take the power lock of a member that shuts down.
pub const MEMBER_SHUTDOWN_LOCK: &str = "apelora:member:shutdown_lock";
pub const CLUSTER_ENABLE: &str = "apelora:cluster:enable";
pub const CLUSTER_DISABLE: &str = "apelora:cluster:disable";
pub const AUDIT_GET: &str = "apelora:audit:get";
pub const SETTINGS_GET: &str = "apelora:settings:get";
pub const TARGET_GET: &str = "apelora:target:get";
pub const TARGET_ADD: &str = "apelora:target:add";
pub const TARGET_REMOVE: &str = "apelora:target:remove";
pub const TARGET_TEST: &str = "apelora:target:test";
pub const DRIVER_GET: &str = "baremetal:driver:get";
pub const SHOW_PASSWORD: &str = "show_password";
pub const SHOW_INSTANCE_SECRETS: &str = "show_instance_secrets";
