//! A member's hardware inventory. The answer is large, and only the system UUID is kept.

use serde::Deserialize;

use crate::strict_json::Object;

#[derive(Deserialize)]
pub(crate) struct Resources {
    system: Option<Object<System>>,
}

#[derive(Deserialize)]
struct System {
    uuid: Option<String>,
}

impl Resources {
    /// The hardware UUID. Returns `None` if it is missing or empty, which means that the firmware has none.
    pub(crate) fn uuid(self) -> Option<String> {
        let Object(system) = self.system?;
        system.uuid.filter(|uuid| !uuid.is_empty())
    }
}
