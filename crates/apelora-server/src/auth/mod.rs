//! Authenticates requests.
//!
//! The resulting [`Caller`] is derived only from the credentials. Headers that merely claim an identity are
//! ignored.

mod access_rules;
mod basic;
mod keystone;
mod login_limit;
mod origin;
mod role;
pub mod user_file;

use std::path::Path;
use std::sync::Arc;

use apelora_keystone::ServiceIdentity;
use apelora_policy::{AuthoritySettings, Creds, Identity, Rules};
use http::request;
use time::PrimitiveDateTime;

use crate::config::{AuthStrategy, ClockAndIds, StartError};
use crate::error::ApiError;
use crate::policy::Policy;
use crate::public_address::PublicAddress;
pub(crate) use access_rules::CLIENT_REQUEST;
pub(crate) use keystone::{AuthFailure, TOKEN, TokenAuth};
pub(crate) use login_limit::{LoginLimit, name_client};
pub(crate) use origin::{check_origin, has_own_origin};
pub use role::Role;

/// An authenticated caller, with the policy rules that applied when the request arrived.
#[derive(Debug, Clone)]
pub(crate) struct Caller {
    /// The user, as stored in `asserted_by` and in the history.
    pub(crate) user: String,
    /// The user's display name. Equal to `user` if there is none.
    pub(crate) name: String,
    /// The user's project. Empty if there is none.
    pub(crate) project: String,
    /// How the caller was authenticated.
    pub(crate) kind: CallerKind,
    /// The role of an `http_basic` account.
    pub(crate) role: Option<Role>,
    /// The credentials that policy rules evaluate.
    pub(crate) creds: Creds,
    pub(crate) rules: Arc<Rules>,
    /// The settings that define who counts as an operator.
    pub(crate) authority_settings: Arc<AuthoritySettings>,
}

/// How a caller was authenticated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CallerKind {
    /// Not authenticated (`noauth`): everybody has system authority.
    NoAuth,
    /// The caller sent a user name and password. Every such caller has system authority. Policy rules apply.
    HttpBasic,
    /// The caller sent a Keystone token. Policy rules apply.
    Keystone,
    /// Not authenticated, because the path is open to everybody.
    Public,
}

impl Caller {
    fn new(kind: CallerKind, identity: &Identity, policy: &Policy) -> Self {
        let authority_settings = policy.authority();
        Self {
            user: identity.user_id.clone().unwrap_or_default(),
            name: identity.user_id.clone().unwrap_or_default(),
            project: identity.project_id.clone().unwrap_or_default(),
            kind,
            role: None,
            creds: Creds::from_identity(identity, authority_settings.elevated_service_project.as_deref()),
            rules: policy.rules(),
            authority_settings,
        }
    }

    fn no_auth(policy: &Policy) -> Self {
        let identity = Identity { user_id: Some(NOAUTH_USER.to_owned()), ..Identity::default() };
        Self::new(CallerKind::NoAuth, &identity, policy)
    }

    /// Whether the setting `machine_accounts` names the caller.
    pub(crate) fn is_machine(&self) -> bool {
        self.authority_settings.machine_accounts.contains(&self.user)
    }

    fn public(policy: &Policy) -> Self {
        Self::new(CallerKind::Public, &Identity { is_public_api: true, ..Identity::default() }, policy)
    }
}

pub(crate) use apelora_api::NOAUTH_USER;

/// User names that are reserved for the service itself.
const RESERVED_USERS: [&str; 3] =
    [apelora_maintenance::CONDUCTOR, apelora_maintenance::MIGRATION, NOAUTH_USER];

/// Maximum length of a user or project id in characters, as the database stores it.
const ID_MAX: usize = 255;

/// Authenticates callers.
#[derive(Debug)]
pub(crate) enum Authenticator {
    NoAuth,
    HttpBasic(Box<basic::BasicAuth>),
    Keystone(Box<TokenAuth>),
}

impl Authenticator {
    /// Creates the authenticator.
    ///
    /// # Errors
    /// Fails if the user file or the Keystone address is unusable.
    pub(crate) fn new(strategy: &AuthStrategy, clock_and_ids: &ClockAndIds) -> Result<Self, StartError> {
        match strategy {
            AuthStrategy::NoAuth => Ok(Self::NoAuth),
            AuthStrategy::HttpBasic { user_file } => {
                let users = basic::BasicAuth::open(user_file, clock_and_ids).map_err(StartError::Users)?;
                Ok(Self::HttpBasic(Box::new(users)))
            }
            AuthStrategy::Keystone(config) => Ok(Self::Keystone(Box::new(TokenAuth::new(config)?))),
        }
    }

    /// Whether this authentication mode gives every caller full access.
    pub(crate) fn is_one_trust_domain(&self) -> bool {
        matches!(self, Self::NoAuth)
    }

    /// Returns the validator of Keystone tokens, if they are used.
    pub(crate) fn keystone(&self) -> Option<&TokenAuth> {
        match self {
            Self::Keystone(tokens) => Some(tokens),
            Self::NoAuth | Self::HttpBasic(_) => None,
        }
    }

    /// Authenticates the sender of a request and attaches the current policy rules. `now` is the time in UTC.
    ///
    /// `address` has the path prefix that the access rules of application credentials may contain.
    ///
    /// # Errors
    /// Returns 401 or 400 for missing or invalid credentials. Returns 429 after too many wrong passwords, and
    /// 503 if the credentials could not be validated.
    pub(crate) async fn authenticate(
        &self,
        parts: &request::Parts,
        address: &PublicAddress,
        now: impl FnOnce() -> PrimitiveDateTime,
        policy: &Policy,
        limit: &LoginLimit,
    ) -> Result<Caller, (AuthFailure, ApiError)> {
        match self {
            Self::NoAuth => Ok(Caller::no_auth(policy)),
            Self::HttpBasic(_) | Self::Keystone(_) if is_public(parts.uri.path()) => {
                Ok(Caller::public(policy))
            }
            Self::HttpBasic(basic) => {
                let (user, role) = basic
                    .authenticate(parts, limit)
                    .await
                    .map_err(|error| (AuthFailure::InvalidCredentials, error))?;
                Ok(Caller {
                    role: Some(role),
                    ..Caller::new(CallerKind::HttpBasic, &role.identity(user), policy)
                })
            }
            Self::Keystone(tokens) => {
                let prefix = address.trusted_prefix(&parts.headers);
                let mut identity = tokens.authenticate(parts, prefix.as_deref(), now().assume_utc()).await?;
                let name = std::mem::take(&mut identity.user_name);
                let id = identity.user_id.as_str();
                let too_long = |id: &str| id.chars().count() > ID_MAX;
                if RESERVED_USERS.contains(&id)
                    || too_long(id)
                    || identity.project_id.as_deref().is_some_and(too_long)
                {
                    return Err((AuthFailure::InvalidCredentials, tokens.token_required()));
                }
                let caller = Caller::new(CallerKind::Keystone, &policy_identity(identity), policy);
                Ok(if is_fit_to_show(&name) { Caller { name, ..caller } } else { caller })
            }
        }
    }

    /// Returns the path of the htpasswd file, if one is used, so that it can be watched for changes.
    pub(crate) fn user_file(&self) -> Option<&Path> {
        match self {
            Self::NoAuth | Self::Keystone(_) => None,
            Self::HttpBasic(basic) => Some(basic.path()),
        }
    }

    /// Reads the user file again. After an error, the previous users stay in force.
    ///
    /// # Errors
    /// Fails if the file is unreadable or invalid.
    pub(crate) fn reload(&self) -> Result<(), String> {
        match self {
            Self::NoAuth | Self::Keystone(_) => Ok(()),
            Self::HttpBasic(basic) => basic.reload(),
        }
    }
}

/// Whether a user's name in Keystone can be stored, and cannot be taken for Apelora's or Ironic's own.
fn is_fit_to_show(name: &str) -> bool {
    (1..=ID_MAX).contains(&name.chars().count())
        && !name.chars().any(char::is_control)
        && !name.starts_with("system:")
        && !RESERVED_USERS.iter().chain(&["Apelora", "Ironic"]).any(|reserved| *reserved == name)
}

/// Converts a Keystone identity to the type that policy rules use.
fn policy_identity(identity: apelora_keystone::Identity) -> Identity {
    // Keystone returns no roles for an unscoped token. Drop them anyway, as a precaution. They would apply to
    // nodes without an owner, because policy rules treat a missing project as equal to a missing owner.
    let scoped =
        identity.system_scope.is_some() || identity.domain_id.is_some() || identity.project_id.is_some();
    let service = identity.service;
    let service_field = |field: fn(&ServiceIdentity) -> Option<String>| service.as_ref().and_then(field);
    Identity {
        user_id: Some(identity.user_id),
        user_domain_id: identity.user_domain_id,
        system_scope: identity.system_scope,
        domain_id: identity.domain_id,
        project_id: identity.project_id,
        project_name: identity.project_name,
        project_domain_id: identity.project_domain_id,
        roles: if scoped { identity.roles } else { Vec::new() },
        is_admin_project: identity.is_admin_project,
        is_public_api: false,
        service_user_id: service_field(|service| Some(service.user_id.clone())),
        service_user_domain_id: service_field(|service| service.user_domain_id.clone()),
        service_project_id: service_field(|service| service.project_id.clone()),
        service_project_domain_id: service_field(|service| service.project_domain_id.clone()),
        service_roles: service.as_ref().map(|service| service.roles.clone()).unwrap_or_default(),
    }
}

/// Whether a path of the Bare Metal API is open to everybody. Source: tests/data/policy/README.md section 4.
fn is_public(path: &str) -> bool {
    let Some(rest) = path.strip_prefix('/') else { return false };
    let rest = ["/", ".json", ".xml"].iter().find_map(|suffix| rest.strip_suffix(suffix)).unwrap_or(rest);
    let Some(rest) = rest.strip_prefix("v1") else { return rest.is_empty() };
    match rest.split('/').collect::<Vec<_>>().as_slice() {
        [""] | ["", "lookup" | "continue_inspection"] => true,
        ["", "heartbeat", id] => {
            !id.is_empty() && id.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-')
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Caller {
        /// Creates a caller who may do everything.
        pub(crate) fn operator() -> Self {
            Self::no_auth(&Policy::load(crate::PolicyFiles::default(), true).unwrap())
        }
    }

    #[test]
    fn public_paths() {
        for path in
            ["/", "/v1", "/v1/", "/v1.json", "/v1/lookup", "/v1/heartbeat/a-1", "/v1/continue_inspection/"]
        {
            assert!(is_public(path), "{path}");
        }
        for path in [
            "/v1/nodes",
            "/nope",
            "/v1/nope",
            "/v1/heartbeat/A",
            "/v1/heartbeat",
            "",
            "/v1/lookup/x",
            "/v1nodes",
            "/v1//",
        ] {
            assert!(!is_public(path), "{path}");
        }
    }
}
