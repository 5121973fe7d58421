//! Networks, reduced to the question whether Incus manages a bridge.

use serde::Deserialize;

#[derive(Deserialize)]
pub(crate) struct RawNetwork {
    name: String,
    #[serde(rename = "type")]
    kind: String,
    managed: bool,
}

impl RawNetwork {
    /// The network's name, if it is a bridge that Incus creates on every member.
    pub(crate) fn managed_bridge(self) -> Option<String> {
        (self.managed && self.kind == "bridge").then_some(self.name)
    }
}
