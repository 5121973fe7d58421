//! The settings of `auth_strategy = "keystone"`.

use std::path::PathBuf;
use std::time::Duration;

use apelora_keystone::{Config, Credentials, Trust, Validator, ValidatorLimits};
use apelora_server::KeystoneAuth;
use secrecy::SecretString;

use super::error::UsageError;
use super::parse::number;
use super::resolve::{Configuration as _, RawValues};
use super::setting::{SettingSpec, settings};

/// This service's type in Keystone's catalog.
const SERVICE_TYPE: &str = "baremetal";

settings! {
    /// How the server uses Keystone.
    struct KeystoneSettings {
        /// Address of Keystone for checking tokens, such as https://HOST:5000/v3; a missing /v3 is added
        keystone_url: Option<String> = Example("https://keystone.example.org:5000/v3"), "URL", RawValues::optional;
        /// Address of Keystone for clients, sent with each 401 response (default: keystone_url)
        keystone_public_url: Option<String> = Example("https://keystone.example.org:5000/v3"), "URL", public_url;
        /// This service's user in Keystone. It needs the role `service` in keystone_project_name
        keystone_username: Option<String> = Example("apelora"), "NAME", RawValues::optional;
        /// Password of keystone_username. It is never shown. Set it in the file or the environment, not on the command
        /// line
        keystone_password: Option<SecretString> = Example("the service's password"), "PASSWORD", secret, Hidden;
        /// Project that keystone_username logs in to
        keystone_project_name: String = Default("service"), "NAME", RawValues::text;
        /// Domain of keystone_username
        keystone_user_domain_name: String = Default("Default"), "NAME", RawValues::text;
        /// Domain of keystone_project_name
        keystone_project_domain_name: String = Default("Default"), "NAME", RawValues::text;
        /// PEM file with the only certificates to trust for Keystone (default: the system's)
        keystone_ca_file: Option<PathBuf> = Example("/etc/apelora/keystone-ca.pem"), "FILE", RawValues::readable_file;
        /// Set to 1 to allow unencrypted HTTP to a remote Keystone. Anybody on the network path can then read
        /// the password and all tokens
        keystone_plain_http: bool = Default("0"), "0|1", RawValues::flag;
        /// Seconds for which a valid token is cached. A revoked token can remain usable for that long (0 to
        /// 3600; 0 disables the cache)
        keystone_cache_secs: u32 = Default("300"), "SECONDS", number(0..=3_600);
        /// Comma-separated roles. A token in X-Service-Token must have one of them
        keystone_service_token_roles: Vec<String> = Default("service"), "ROLE,…", RawValues::list;
    }
}

impl KeystoneSettings {
    /// Rejects Keystone settings when Keystone authentication is off. Settings that have a default are
    /// exempt.
    pub(super) fn reject_if_set(values: &RawValues) -> Result<(), UsageError> {
        match Self::settings()
            .iter()
            .find(|setting| values.is_explicit(setting) && setting.default().is_none())
        {
            None => Ok(()),
            Some(setting) => Err(values.invalid(
                setting,
                "has no effect without auth_strategy keystone",
                "set auth_strategy to keystone, or remove this setting",
            )),
        }
    }

    /// Builds the Keystone configuration. `strategy` is the setting that enabled Keystone authentication;
    /// error messages name it.
    ///
    /// # Errors
    /// Fails if a setting is missing or invalid.
    pub(super) fn auth(self, values: &RawValues, strategy: &SettingSpec) -> Result<KeystoneAuth, UsageError> {
        let missing = |setting: &SettingSpec| {
            values.invalid(
                strategy,
                &format!("keystone needs {setting}"),
                &format!("set {setting} ({})", setting.env()),
            )
        };
        let validation = Config {
            url: self.keystone_url.ok_or_else(|| missing(Self::keystone_url()))?,
            trust: self.keystone_ca_file.map_or(Trust::SystemRoots, Trust::CaFile),
            allow_plain_http: self.keystone_plain_http,
            credentials: Credentials {
                username: self.keystone_username.ok_or_else(|| missing(Self::keystone_username()))?,
                password: self.keystone_password.ok_or_else(|| missing(Self::keystone_password()))?,
                user_domain_name: self.keystone_user_domain_name,
                project_name: self.keystone_project_name,
                project_domain_name: self.keystone_project_domain_name,
            },
            service_type: SERVICE_TYPE.to_owned(),
            service_token_roles: self.keystone_service_token_roles,
            limits: ValidatorLimits {
                cache: Duration::from_secs(self.keystone_cache_secs.into()),
                ..ValidatorLimits::default()
            },
        };
        // Check the address here, so that the error can name the setting.
        Validator::new(validation.clone()).map_err(|error| {
            UsageError::new(format_args!("{}: {error}", values.label(Self::keystone_url())))
        })?;
        Ok(KeystoneAuth { validation, public_url: self.keystone_public_url })
    }
}

fn secret(values: &RawValues, setting: &SettingSpec) -> Result<Option<SecretString>, UsageError> {
    Ok(values.optional(setting)?.map(SecretString::from))
}

fn public_url(values: &RawValues, setting: &SettingSpec) -> Result<Option<String>, UsageError> {
    let url = values.optional(setting)?;
    let fits_header = |url: &String| url.chars().all(|c| c.is_ascii_graphic() && c != '"' && c != '\\');
    if url.as_ref().is_some_and(|url| !fits_header(url)) {
        return Err(values.invalid(
            setting,
            "contains characters that are not allowed in an HTTP header",
            "write https://HOST:5000/v3",
        ));
    }
    Ok(url)
}
