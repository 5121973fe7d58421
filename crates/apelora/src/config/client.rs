//! Settings of the client commands, which call the HTTP API. They are combined with the `OS_*` variables.

mod clouds;

use std::ffi::OsString;
use std::path::PathBuf;
use std::sync::Once;
use std::time::Duration;

use apelora_client::{Auth, ClientConfig, OpenStackEnv, Trust, parse_openstack_env};

use super::error::UsageError;
use super::login::SavedLogin;
use super::parse::number;
use super::resolve::RawValues;
use super::setting::settings;
use crate::output::print_message;
use crate::printable::printable;

settings! {
    /// The client's settings, without credentials.
    struct ClientSettings {
        /// Address of the API (default: OS_ENDPOINT, else the address in Keystone's catalog; without Keystone
        /// the address of `apelora login`, else http://127.0.0.1:6385)
        endpoint: Option<String> = Example("https://apelora.example.org:6385"), "URL", RawValues::optional;
        /// PEM file with the only certificates to trust. Applies to the API, Keystone and the services behind
        /// the gateway (default: the system's certificates; client commands use OS_CACERT if it is set)
        ca_file: Option<String> = Example("/etc/apelora/ca.pem"), "FILE", RawValues::optional;
        /// If 1, plain HTTP to other hosts is allowed. Anybody on the network path can then read passwords
        /// and tokens, and change responses
        plain_http: bool = Default("0"), "0|1", RawValues::flag;
        /// Timeout of a request in seconds (1 to 3600)
        request_timeout_secs: u32 = Default("60"), "SECONDS", number(1..=3_600);
    }
}

/// Who the user of a client command is: the `OS_*` variables or, if these name no way to authenticate, what
/// `apelora login` has stored.
pub(crate) struct ClientUser {
    variables: OpenStackEnv,
    login: Option<SavedLogin>,
}

impl ClientUser {
    /// # Errors
    /// Fails if the variables or the stored login are invalid.
    pub(crate) fn read(environment: &[(OsString, OsString)]) -> Result<Self, UsageError> {
        let variables = openstack_env(environment)?;
        let has_auth_type = environment
            .iter()
            .any(|(name, value)| (name == "OS_AUTH_TYPE" || name == "OS_CLOUD") && !value.is_empty());
        let has_own_way = has_auth_type || !matches!(variables.auth, Auth::None);
        Ok(Self { variables, login: if has_own_way { None } else { SavedLogin::read(environment)? } })
    }

    /// Returns the configuration of this user's client.
    pub(crate) fn config(self, settings: ClientSettings) -> ClientConfig {
        let config = settings.into_config(self.variables);
        match self.login {
            Some(login) => login.complete(config),
            None => config,
        }
    }
}

impl ClientSettings {
    /// Combines the settings with the user's `OS_*` variables.
    pub(crate) fn into_config(self, variables: OpenStackEnv) -> ClientConfig {
        let ca_file = self.ca_file.map(PathBuf::from).or(variables.ca_file);
        ClientConfig {
            endpoint: self.endpoint.or(variables.endpoint),
            auth: variables.auth,
            trust: ca_file.map_or(Trust::SystemRoots, Trust::CaFile),
            plain_http: self.plain_http,
            timeout: Duration::from_secs(self.request_timeout_secs.into()),
            ..ClientConfig::default()
        }
    }
}

/// Parses the `OS_*` variables, or the entry of `clouds.yaml` that `OS_CLOUD` names.
///
/// # Errors
/// Fails if a variable is missing, contradicts another one, or is not UTF-8.
pub(crate) fn openstack_env(environment: &[(OsString, OsString)]) -> Result<OpenStackEnv, UsageError> {
    let os_vars =
        || environment.iter().filter(|(name, _)| name.to_str().is_some_and(|name| name.starts_with("OS_")));
    if let Some((name, _)) = os_vars().find(|(_, value)| value.to_str().is_none()) {
        return Err(UsageError::new(format_args!(
            "{} (environment): not valid UTF-8; set it to plain text or unset it",
            name.to_string_lossy()
        )));
    }
    let get = |key: &str| {
        let (_, value) = os_vars().find(|(name, _)| name == key)?;
        value.to_str().map(str::to_owned)
    };
    let Some(name) = get("OS_CLOUD").filter(|name| !name.is_empty()) else {
        return parse_openstack_env(&get).map_err(UsageError::new);
    };
    let (variables, warnings) = clouds::read(&name, environment).map_err(UsageError::new)?;
    // Some commands ask twice.
    static WARNED: Once = Once::new();
    WARNED.call_once(|| {
        warnings.iter().for_each(|warning| print_message(&format!("warning: {}", printable(warning))));
    });
    Ok(variables)
}
