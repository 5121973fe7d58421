//! The expressions that the built-in rules share.

// Deprecated rule expressions, which predate token scopes.

pub(super) const DEPRECATED_READER: &str = "rule:is_admin or rule:is_observer";
pub(super) const DEPRECATED_ADMIN: &str = "rule:is_admin";

// Shared rule expressions. Operators have a system-scoped token. `service_role` matches the services of one
// trusted project, if `APELORA_SERVICE_ROLE_ELEVATED` is on.

pub(super) const SYSTEM_ADMIN: &str = "role:admin and system_scope:all";

pub(super) const SYSTEM_MEMBER: &str = "(role:member and system_scope:all) or rule:service_role";

pub(super) const SYSTEM_READER: &str =
    "(role:reader and system_scope:all) or (role:service and system_scope:all) or rule:service_role";

pub(super) const NODE_CREATOR: &str =
    "(role:admin and system_scope:all) or (role:service and system_scope:all)";

pub(super) const PROJECT_ADMIN: &str = "role:admin and project_id:%(node.owner)s";

pub(super) const SYSTEM_MEMBER_OR_OWNER_ADMIN: &str = "((role:member and system_scope:all) or rule:service_role) \
    or (role:service and system_scope:all) or (role:admin and project_id:%(node.owner)s) \
    or (role:manager and project_id:%(node.owner)s) or (role:service and project_id:%(node.owner)s)";

pub(super) const SYSTEM_MEMBER_OR_OWNER_MEMBER: &str = "((role:member and system_scope:all) or rule:service_role) \
    or (role:service and system_scope:all) or (role:member and project_id:%(node.owner)s) \
    or (role:service and project_id:%(node.owner)s)";

pub(super) const SYSTEM_OR_OWNER_MEMBER_AND_LESSEE_ADMIN: &str = "((role:member and system_scope:all) or rule:service_role) \
    or (role:service and system_scope:all) or (role:member and project_id:%(node.owner)s) \
    or (role:admin and project_id:%(node.lessee)s) or (role:manager and project_id:%(node.lessee)s) \
    or (role:service and project_id:%(node.owner)s)";

pub(super) const SYSTEM_OR_PROJECT_MEMBER: &str = "((role:member and system_scope:all) or rule:service_role) \
    or (role:member and (project_id:%(node.owner)s or project_id:%(node.lessee)s)) \
    or (role:service and system_scope:all)";

pub(super) const SYSTEM_OR_OWNER_READER: &str = "((role:reader and system_scope:all) or (role:service and system_scope:all) \
    or rule:service_role) or (role:service and system_scope:all) or (role:reader and project_id:%(node.owner)s) \
    or (role:service and project_id:%(node.owner)s)";

pub(super) const SYSTEM_OR_PROJECT_READER: &str = "((role:reader and system_scope:all) or (role:service and system_scope:all) \
    or rule:service_role) or (role:reader and (project_id:%(node.owner)s or project_id:%(node.lessee)s)) \
    or (role:service and project_id:%(node.owner)s)";

pub(super) const ADMIN_OR_SERVICE: &str = "(role:admin) or (role:service)";

pub(super) const API_READER: &str = "(role:reader) or (role:service)";
