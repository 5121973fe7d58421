//! The caller's credentials, on which rules are evaluated.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::python_format;

/// The scope of a caller's token: system, domain or project.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, strum::Display)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum TokenScope {
    /// A token with `system_scope`.
    System,
    /// A token with `domain_id` and without system scope.
    Domain,
    /// A project-scoped token. Unscoped tokens count as project-scoped too.
    Project,
}

/// An authenticated caller. The values never come from identity headers sent by the client.
///
/// The fields match the credentials that Ironic passes to its policy rules (see `docs/policy.md`).
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[expect(missing_docs, reason = "the names are the rule language's own names of these credentials")]
pub struct Identity {
    pub user_id: Option<String>,
    pub user_domain_id: Option<String>,
    /// `all` for a system-scoped token. The value comes from the user's token, never from a service token.
    pub system_scope: Option<String>,
    pub domain_id: Option<String>,
    pub project_id: Option<String>,
    pub project_name: Option<String>,
    pub project_domain_id: Option<String>,
    pub roles: Vec<String>,
    /// Keystone's `is_admin_project` flag. The value is true unless the token says otherwise.
    pub is_admin_project: bool,
    /// Whether the request's path is accessible without authentication.
    pub is_public_api: bool,
    pub service_user_id: Option<String>,
    pub service_user_domain_id: Option<String>,
    pub service_project_id: Option<String>,
    pub service_project_domain_id: Option<String>,
    pub service_roles: Vec<String>,
}

impl Default for Identity {
    /// A caller without user, scope and roles.
    fn default() -> Self {
        Self {
            user_id: None,
            user_domain_id: None,
            system_scope: None,
            domain_id: None,
            project_id: None,
            project_name: None,
            project_domain_id: None,
            roles: Vec::new(),
            is_admin_project: true,
            is_public_api: false,
            service_user_id: None,
            service_user_domain_id: None,
            service_project_id: None,
            service_project_domain_id: None,
            service_roles: Vec::new(),
        }
    }
}

/// The credential key for the trusted service project. The key is set only if `APELORA_SERVICE_ROLE_ELEVATED`
/// is on.
pub(crate) const SERVICE_PROJECT_KEY: &str = "config.service_project_name";

/// The attributes of an [`Identity`] that a policy rule can refer to.
pub(crate) const NAMES: [&str; 17] = [
    "user_id",
    "user_domain_id",
    "system_scope",
    "domain_id",
    "project_id",
    "project_name",
    "project_domain_id",
    "roles",
    "is_admin_project",
    "is_public_api",
    "service_user_id",
    "service_user_domain_id",
    "service_project_id",
    "service_project_domain_id",
    "service_roles",
    "system",
    SERVICE_PROJECT_KEY,
];

/// A caller's credentials, prepared for rule evaluation. Create them once per request.
#[derive(Debug, Clone)]
pub struct Creds {
    values: Map<String, Value>,
    roles: Roles,
}

/// The role names in lower case, because they are compared case-insensitively.
#[derive(Debug, Clone)]
pub(crate) enum Roles {
    /// The credentials have no key `roles`.
    Absent,
    /// The role names in lower case.
    Names(Vec<String>),
    /// The value is not a list of strings, so role checks cannot be evaluated.
    Unusable,
}

impl Creds {
    /// Creates the credentials of a caller.
    ///
    /// Service accounts in `elevated_service_project` are treated as operators. Pass `None` if
    /// `APELORA_SERVICE_ROLE_ELEVATED` is off.
    pub fn from_identity(identity: &Identity, elevated_service_project: Option<&str>) -> Self {
        let Value::Object(mut values) = json!(identity) else { unreachable!("a struct is a JSON object") };
        if let Some(project) = elevated_service_project {
            values.insert(SERVICE_PROJECT_KEY.to_owned(), Value::String(project.to_owned()));
        }
        Self::from_map(values)
    }

    /// Creates credentials from an arbitrary JSON object. The value of `system_scope`, if set, is copied to
    /// the key `system`.
    pub fn from_map(mut values: Map<String, Value>) -> Self {
        if let Some(scope) =
            values.get("system_scope").filter(|scope| python_format::is_truthy(scope)).cloned()
        {
            values.insert("system".to_owned(), scope);
        }
        let roles = Roles::from_value(values.get("roles"));
        Self { values, roles }
    }

    /// The scope of the caller's token.
    pub fn token_scope(&self) -> TokenScope {
        let is_set = |name| self.values.get(name).is_some_and(python_format::is_truthy);
        if is_set("system_scope") {
            TokenScope::System
        } else if is_set("domain_id") {
            TokenScope::Domain
        } else {
            TokenScope::Project
        }
    }

    /// Returns a credential if it is a non-empty string.
    pub fn get_str(&self, name: &str) -> Option<&str> {
        self.values.get(name).and_then(Value::as_str).filter(|text| !text.is_empty())
    }

    /// Whether the caller has the role. The comparison is case-insensitive.
    pub fn has_role(&self, role: &str) -> bool {
        let expected = role.to_lowercase();
        matches!(&self.roles, Roles::Names(names) if names.contains(&expected))
    }

    pub(crate) fn value(&self, name: &str) -> Option<&Value> {
        self.values.get(name)
    }

    pub(crate) const fn roles(&self) -> &Roles {
        &self.roles
    }
}

impl Roles {
    /// Extracts the role names by iterating over `roles` as Python would.
    ///
    /// A list yields its elements, a mapping its keys, and a string its characters.
    fn from_value(value: Option<&Value>) -> Self {
        match value {
            None => Self::Absent,
            Some(Value::Array(items)) => items
                .iter()
                .map(|item| item.as_str().map(str::to_lowercase))
                .collect::<Option<_>>()
                .map_or(Self::Unusable, Self::Names),
            Some(Value::Object(fields)) => Self::Names(fields.keys().map(|key| key.to_lowercase()).collect()),
            Some(Value::String(text)) => {
                Self::Names(text.chars().map(|c| c.to_lowercase().collect()).collect())
            }
            Some(Value::Null | Value::Bool(_) | Value::Number(_)) => Self::Unusable,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn creds(values: Value) -> Creds {
        let Value::Object(values) = values else { panic!("not a mapping") };
        Creds::from_map(values)
    }

    #[test]
    fn every_name_of_an_identity_is_listed() {
        let identity = Identity { system_scope: Some("all".to_owned()), ..Identity::default() };
        let all = Creds::from_identity(&identity, Some("service"));
        let mut names: Vec<_> = all.values.keys().map(String::as_str).collect();
        let mut listed = NAMES.to_vec();
        names.sort_unstable();
        listed.sort_unstable();
        assert_eq!(names, listed);
    }

    #[test]
    fn a_system_scope_outranks_a_domain() {
        assert_eq!(creds(json!({"system_scope": "all", "domain_id": "d"})).token_scope(), TokenScope::System);
        assert_eq!(creds(json!({"system_scope": "", "domain_id": "d"})).token_scope(), TokenScope::Domain);
        assert_eq!(creds(json!({"system_scope": null, "domain_id": ""})).token_scope(), TokenScope::Project);
        assert_eq!(creds(json!({})).token_scope(), TokenScope::Project);
    }

    #[test]
    fn roles_of_odd_types_are_no_roles() {
        assert!(creds(json!({"roles": ["ADMIN"]})).has_role("Admin"));
        for odd in [json!({"roles": null}), json!({"roles": ["admin", 1]}), json!({"roles": true}), json!({})]
        {
            assert!(!creds(odd).has_role("admin"));
        }
    }
}
