//! Faults that concern one instance.

use serde_json::{Value, json};

/// A fault of one instance. Only one fault can be active at a time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum InstanceFault {
    /// Its configuration and devices have the wrong JSON types.
    Malformed,
    /// It is reported with the status `Error` and without a configuration, although its member answers.
    NoConfig,
    /// The fields of this JSON object replace those of its description. Any other value replaces all of it.
    Reports(Value),
    /// Its moves, and evacuations of its member, are accepted, and do not end while the fault lasts.
    MoveHangs,
    /// Its starts are accepted, and do not end while the fault lasts.
    StartHangs,
}

impl InstanceFault {
    /// Applies the fault to the JSON description of an instance.
    pub(super) fn distort(&self, mut body: Value) -> Value {
        match self {
            Self::Malformed => {
                for key in ["config", "expanded_config", "devices", "expanded_devices"] {
                    body[key] = json!(["unreadable", 7]);
                }
            }
            Self::Reports(Value::Object(fields)) => {
                for (key, value) in fields {
                    body[key] = value.clone();
                }
            }
            Self::Reports(other) => return other.clone(),
            Self::NoConfig | Self::MoveHangs | Self::StartHangs => {}
        }
        body
    }
}
