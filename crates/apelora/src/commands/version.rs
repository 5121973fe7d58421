//! `apelora version`: prints the program and API versions, and the commit.

use apelora_server::Microversion;
use serde_json::json;

use crate::command_error::CommandError;
use crate::output::{self, Format};

pub(super) fn print(format: Format) -> Result<(), CommandError> {
    let version = env!("CARGO_PKG_VERSION");
    let commit = Some(env!("BUILD_COMMIT")).filter(|commit| !commit.is_empty());
    let (min, max) = (Microversion::MIN, Microversion::MAX);
    output::print(
        format,
        &format!("apelora {version}\nBare Metal API {min} to {max}\ncommit {}", commit.unwrap_or("unknown")),
        &json!({"version": version, "api_min_version": min.to_string(), "api_max_version": max.to_string(), "commit": commit}),
    )
}
