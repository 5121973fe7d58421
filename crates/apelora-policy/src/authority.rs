//! Computes a caller's rank on a node. Policy files cannot change this rank.
//!
//! Source: `docs/maintenance.md`, *Who may release what*. The algorithm is in `docs/policy.md`, *Authority*.
//!
//! The rank is no rule, because no file may let a lessee release an operator's hold. Also,
//! `project_id:%(node.owner)s` passes if there is neither a project nor an owner.

use strum::IntoStaticStr;

use crate::creds::Creds;

/// A caller's rank on one node.
///
/// This mirrors `Scope` in `apelora-maintenance`, to avoid depending on that crate. The API server converts
/// between the two.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum Rank {
    /// The caller's project is the node's lessee.
    Lessee,
    /// The caller's project is the node's owner.
    Owner,
    /// An operator of the whole deployment.
    System,
}

/// The settings that decide which callers are operators.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AuthoritySettings {
    /// Whether every API user counts as an operator. This is the case with `noauth`.
    pub one_trust_domain: bool,
    /// Whether project administrators have system authority, as in older deployments.
    ///
    /// True if `APELORA_ENFORCE_NEW_DEFAULTS` or `APELORA_ENFORCE_SCOPE` is 0.
    pub project_admin_is_system: bool,
    /// The project whose service accounts count as operators.
    ///
    /// The value comes from `APELORA_SERVICE_PROJECT` if `APELORA_SERVICE_ROLE_ELEVATED` is on.
    pub elevated_service_project: Option<String>,
    /// Accounts used by automation. They may release only `legacy` entries.
    pub machine_accounts: Vec<String>,
}

/// Returns the caller's highest rank on a node, if any, given the node's `owner` and `lessee`.
///
/// Take the owner and lessee from the node's row while that row is locked. Roles matter only for
/// [`Rank::System`]; policy rules decide what each role of an owner or lessee may do. An empty owner,
/// lessee or project counts as absent and never matches.
pub fn authority(
    creds: &Creds,
    owner: Option<&str>,
    lessee: Option<&str>,
    settings: &AuthoritySettings,
) -> Option<Rank> {
    if settings.one_trust_domain || creds.get_str("system_scope") == Some("all") {
        return Some(Rank::System);
    }
    if creds.get_str("domain_id").is_some() {
        return None;
    }
    let is_admin = || creds.has_role("admin") || creds.has_role("administrator");
    if settings.project_admin_is_system && is_admin() {
        return Some(Rank::System);
    }
    let project_name = creds.get_str("project_name");
    let is_service = project_name.is_some()
        && project_name == settings.elevated_service_project.as_deref()
        && creds.has_role("service");
    if is_service {
        return Some(Rank::System);
    }
    let project = creds.get_str("project_id")?;
    if owner == Some(project) {
        Some(Rank::Owner)
    } else if lessee == Some(project) {
        Some(Rank::Lessee)
    } else {
        None
    }
}
