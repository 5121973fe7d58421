//! Finds a system by its UUID.

use tokio::time::Instant;
use uuid::Uuid;

use crate::connection::BmcConnection;
use crate::resource::{computer_system, systems};
use crate::system_path::SYSTEMS;
use crate::{RedfishError, SystemPath};

/// Maximum number of systems that are searched.
const MAX_SYSTEMS: usize = 16;

/// Reads all systems of the BMC and returns the path of the system whose UUID is `wanted`.
///
/// Every system must be readable, and exactly one must have the UUID. Otherwise the result would not be
/// certain.
pub(crate) async fn find(
    link: &mut BmcConnection,
    wanted: Uuid,
    by: Instant,
) -> Result<SystemPath, RedfishError> {
    let collection = link.read(SYSTEMS, by).await?;
    let mut seen = Vec::new();
    for path in systems(&collection, SYSTEMS, MAX_SYSTEMS)? {
        let body = link.read(path.as_str(), by).await?;
        let system = computer_system(&body, &path)?;
        seen.push((path, system.uuid.text().map(str::to_owned)));
    }
    let text = wanted.hyphenated().to_string();
    let mut carrying =
        seen.iter().filter(|(_, uuid)| uuid.as_ref().is_some_and(|uuid| uuid.eq_ignore_ascii_case(&text)));
    match (carrying.next(), carrying.next()) {
        (Some((path, _)), None) => Ok(path.clone()),
        (Some(_), Some(_)) => Err(RedfishError::Ambiguous(wanted)),
        (None, _) => Err(RedfishError::NoneCarries { wanted, seen }),
    }
}
