//! Enabling and disabling protection: `POST /apelora/v1/enable` and `/apelora/v1/disable`.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A request to enable or disable HA for the whole cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct SetSwitch {
    /// Why, for the audit trail, in 1 to 4,096 characters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// The switch after a request to set it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Switch {
    /// Whether HA is enabled.
    pub enabled: bool,
    /// Whether this request has changed the switch.
    pub changed: bool,
    /// The running workers that do the opposite of what the switch says.
    pub not_following: Vec<ContraryWorker>,
    /// Whether a worker reports that the network lease is on. Its members are released a few seconds after `disable`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_network_lease: bool,
}

/// A worker that does not follow the switch.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ContraryWorker {
    /// The worker's host name.
    pub worker: String,
    /// Whether it is the leader.
    pub leads: bool,
    /// `flag`: it runs with `--dry-run`.
    pub cause: String,
    /// The cause and its remedy, for people.
    pub sentence: String,
}
