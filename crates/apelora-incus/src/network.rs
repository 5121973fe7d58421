//! Networks, reduced to whether they are managed bridges, and whether they use the kernel's network stack.

use serde::Deserialize;

use crate::error::Problem;
use crate::strict_json::JsonObject;

/// A part of the error for an interface that Incus does not manage, and whose type it cannot find out.
const UNKNOWN_TYPE: &str = "Failed to connect to OVS";

#[derive(Deserialize)]
pub(crate) struct RawNetwork {
    #[serde(rename = "type")]
    kind: String,
    managed: bool,
    config: Option<JsonObject<Settings>>,
}

#[derive(Deserialize)]
struct Settings {
    #[serde(rename = "bridge.driver")]
    driver: Option<String>,
}

impl RawNetwork {
    /// Whether it is a bridge that Incus creates on every member.
    pub(crate) fn is_managed_bridge(&self) -> bool {
        self.managed && self.kind == "bridge"
    }

    /// Whether it is a macvlan network, or a bridge that is not said to be one of Open vSwitch.
    pub(crate) fn uses_kernel(&self) -> bool {
        let driver = self.config.as_ref().and_then(|JsonObject(settings)| settings.driver.as_deref());
        matches!((self.kind.as_str(), driver), ("macvlan", _) | ("bridge", None | Some("" | "native")))
    }
}

/// Whether Incus fails in this way only for an interface that it does not manage.
pub(crate) fn shows_unmanaged(problem: &Problem) -> bool {
    matches!(problem, Problem::Refused { text, .. } if text.contains(UNKNOWN_TYPE))
}
