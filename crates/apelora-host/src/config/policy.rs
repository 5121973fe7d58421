//! Policy settings, and the configuration of `apelora policy check`.

use std::path::PathBuf;

use apelora_policy::{AuthoritySettings, RuleSettings};
use apelora_server::PolicyFiles;

use super::client::ClientSettings;
use super::error::UsageError;
use super::resolve::{Configuration, RawValues};
use super::setting::{SettingSpec, settings};

settings! {
    /// The settings of the authorization policy.
    struct PolicySettings {
        /// Policy file: a YAML map of rule names to rules. Files in the adjacent directory `policy.d`
        /// override it
        policy_file: Option<PathBuf> = Example("/etc/apelora/policy.yaml"), "FILE", RawValues::readable_file;
        /// If 0, the older default rules also grant access, and project administrators count as operators
        enforce_new_defaults: bool = Default("1"), "0|1", RawValues::flag;
        /// If 0, an administrator of any project is an operator on every node. The rules of the cluster, the
        /// audit trail and the settings stay as they are
        enforce_scope: bool = Default("1"), "0|1", RawValues::flag;
        /// If 1, callers count as operators if they have the role `service` in the project named by
        /// service_project
        service_role_elevated: bool = Default("0"), "0|1", RawValues::flag;
        /// Name of the Keystone service project. Used only if service_role_elevated is 1
        service_project: String = Default("service"), "NAME", RawValues::text;
        /// Comma-separated accounts used by programs: user names with http_basic, user ids with keystone.
        /// These accounts release no holds of others, and never confirm a server off, trust a BMC or end a boot
        machine_accounts: Vec<String> = Example("metal3"), "USER,…", RawValues::list;
    }
}

impl From<PolicySettings> for PolicyFiles {
    fn from(settings: PolicySettings) -> Self {
        let PolicySettings { enforce_new_defaults, enforce_scope, .. } = settings;
        Self {
            file: settings.policy_file,
            settings: RuleSettings { enforce_new_defaults, enforce_scope, ..RuleSettings::default() },
            authority: AuthoritySettings {
                one_trust_domain: false,
                project_admin_is_system: !(enforce_new_defaults && enforce_scope),
                elevated_service_project: settings.service_role_elevated.then_some(settings.service_project),
                machine_accounts: settings.machine_accounts,
            },
        }
    }
}

/// Configuration of `apelora policy check`.
#[derive(Debug, Clone)]
pub struct PolicyOptions {
    /// The policy files.
    pub policy: PolicyFiles,
    /// The client settings for reading a node from the server.
    pub client: ClientSettings,
}

impl Configuration for PolicyOptions {
    fn settings() -> Vec<&'static SettingSpec> {
        [PolicySettings::settings(), ClientSettings::settings()].concat()
    }

    fn build(values: &RawValues) -> Result<Self, UsageError> {
        Ok(Self { policy: PolicySettings::build(values)?.into(), client: ClientSettings::build(values)? })
    }
}
