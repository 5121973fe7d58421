//! Finds a system by its UUID.

use tokio::time::Instant;
use uuid::Uuid;

use crate::connection::BmcConnection;
use crate::resource::{parse_system, parse_system_paths};
use crate::system_path::SYSTEMS;
use crate::{RedfishError, SystemPath};

/// Maximum number of systems that are searched.
pub(crate) const MAX_SYSTEMS: usize = 16;

/// Returns the path of the BMC's system whose UUID is `expected`.
///
/// Exactly one system must match. The search also fails if any system is unreadable, because that system
/// could be a second match.
pub(crate) async fn find(
    connection: &mut BmcConnection,
    expected: Uuid,
    deadline: Instant,
) -> Result<SystemPath, RedfishError> {
    let collection = connection.read(SYSTEMS, deadline).await?;
    let mut found = Vec::new();
    for path in parse_system_paths(&collection, SYSTEMS, MAX_SYSTEMS)? {
        let body = connection.read(path.as_str(), deadline).await?;
        let system = parse_system(&body, &path)?;
        found.push((path, system.uuid.text().map(str::to_owned)));
    }
    let text = expected.hyphenated().to_string();
    let mut matching =
        found.iter().filter(|(_, uuid)| uuid.as_ref().is_some_and(|uuid| uuid.eq_ignore_ascii_case(&text)));
    match (matching.next(), matching.next()) {
        (Some((path, _)), None) => Ok(path.clone()),
        (Some(_), Some(_)) => Err(RedfishError::Ambiguous(expected)),
        (None, _) => Err(RedfishError::UuidNotFound { expected, found }),
    }
}
