//! The configuration of `apelora user`.

use std::path::PathBuf;

use super::error::UsageError;
use super::policy::PolicySettings;
use super::resolve::{Configuration, RawValues};
use super::server::ServerSettings;
use super::setting::SettingSpec;

/// Configuration of `apelora user`.
#[derive(Debug, Clone)]
pub struct UserOptions {
    /// The user file. Unlike for the server, it need not exist yet.
    pub file: PathBuf,
    pub machine_accounts: Vec<String>,
}

impl Configuration for UserOptions {
    fn settings() -> Vec<&'static SettingSpec> {
        vec![ServerSettings::http_basic_user_file(), PolicySettings::machine_accounts()]
    }

    fn build(values: &RawValues) -> Result<Self, UsageError> {
        let file = values.optional(ServerSettings::http_basic_user_file())?.ok_or_else(|| {
            UsageError::new(
                "http_basic_user_file: not set; run `apelora setup` as root, or set it in the server's configuration \
                 file and give that with --config, or give --http-basic-user-file FILE",
            )
        })?;
        Ok(Self { file: file.into(), machine_accounts: values.list(PolicySettings::machine_accounts())? })
    }
}
