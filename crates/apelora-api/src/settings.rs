//! The effective settings: `GET /apelora/v1/settings`.

use apelora_status::document::{SettingStatus, ValueSource};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{BmcMapStatus, Leader, MapEntry};

/// The effective settings.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Settings {
    /// The current leader, and the age of its report.
    pub leader: Leader,
    /// Whether the leader is in a dry run from its next pass on. `leader.dry_run` follows `enable` and `disable` only
    /// then. Absent if the leader has not reported about itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_dry_run: Option<bool>,
    /// The settings of the worker that wrote the latest report.
    pub worker: Vec<Setting>,
    /// The settings of the Apelora server that sent this response.
    pub server: Vec<Setting>,
    /// The status of the BMC map that the leader uses. Null until a leader has written a report.
    pub map: Option<BmcMapStatus>,
    /// The entries of the BMC map, sorted by member.
    pub map_entries: Vec<MapEntry>,
}

/// An effective setting.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Setting {
    /// The name of its environment variable.
    pub name: String,
    /// The value. Values of secrets are never shown.
    pub value: String,
    /// Where the value was set: `default`, `file`, `environment` or `flag`. It is `switch` if `apelora enable` or
    /// `disable` overrides the setting.
    #[schema(value_type = String)]
    pub source: ValueSource,
}

impl From<&SettingStatus> for Setting {
    fn from(setting: &SettingStatus) -> Self {
        let SettingStatus { name, value, source } = setting.clone();
        Self { name, value, source }
    }
}
