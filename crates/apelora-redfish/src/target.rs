//! The configuration of a BMC and of the Redfish system that it controls.

use apelora_http::{Endpoint, Trust};
use uuid::Uuid;

use crate::SystemPath;

/// A configured BMC.
#[derive(Debug, Clone)]
pub struct Target {
    /// The BMC's endpoint.
    pub endpoint: Endpoint,
    /// The trusted certificates.
    pub trust: Trust,
    /// The user name. The account needs the right to reset the system (the `Operator` role).
    pub user: String,
    /// The system to use.
    pub system: SystemChoice,
}

/// How to select the server among the systems that a BMC lists.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SystemChoice {
    /// Selects the system by its path. This saves two requests and never reads other systems.
    Path(SystemPath),
    /// Searches for the system by its UUID, compared case-insensitively. The search fails if the BMC has more
    /// than 16 systems.
    ByUuid(Uuid),
}
