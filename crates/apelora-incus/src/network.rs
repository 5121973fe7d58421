//! Networks, reduced to whether they are managed bridges, and whether they use the kernel's network stack.

use serde::Deserialize;

use crate::error::Problem;

/// A part of the error for an interface that Incus does not manage, and whose type it cannot find out.
const UNKNOWN_TYPE: &str = "Failed to connect to OVS";

#[derive(Deserialize)]
pub(crate) struct RawNetwork {
    #[serde(rename = "type")]
    kind: String,
    managed: bool,
}

impl RawNetwork {
    /// Whether it is a bridge that Incus creates on every member.
    pub(crate) fn is_managed_bridge(&self) -> bool {
        self.managed && self.kind == "bridge"
    }

    /// Whether it is a bridge, a macvlan or an OVN network.
    pub(crate) fn uses_kernel(&self) -> bool {
        matches!(self.kind.as_str(), "bridge" | "macvlan" | "ovn")
    }
}

/// Whether Incus fails in this way only for an interface that it does not manage.
pub(crate) fn shows_unmanaged(problem: &Problem) -> bool {
    matches!(problem, Problem::Refused { text, .. } if text.contains(UNKNOWN_TYPE))
}
