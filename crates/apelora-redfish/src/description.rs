//! The make, model and firmware of a system and its BMC, for display only.

use serde_json::Value;

use crate::connection::BmcConnection;

/// What a BMC reports about its hardware. Each text is one bounded line without the credentials.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Description {
    /// The system's `Manufacturer`.
    pub manufacturer: Option<String>,
    /// The system's `Model`.
    pub model: Option<String>,
    /// The manager's `Model`.
    pub bmc_model: Option<String>,
    /// The manager's `FirmwareVersion`.
    pub firmware: Option<String>,
}

impl Description {
    /// Reads the body of a `ComputerSystem`. A property that is no text counts as missing.
    pub(crate) fn of_system(body: &[u8], connection: &BmcConnection) -> Self {
        let system: Value = serde_json::from_slice(body).unwrap_or_default();
        Self {
            manufacturer: text(&system["Manufacturer"], connection),
            model: text(&system["Model"], connection),
            ..Self::default()
        }
    }

    /// Adds the properties of a `Manager`.
    pub(crate) fn with_manager(self, manager: &Value, connection: &BmcConnection) -> Self {
        Self {
            bmc_model: text(&manager["Model"], connection),
            firmware: text(&manager["FirmwareVersion"], connection),
            ..self
        }
    }
}

fn text(value: &Value, connection: &BmcConnection) -> Option<String> {
    Some(connection.quote(value.as_str()?)).filter(|text| !text.trim().is_empty())
}
