//! The placement groups of LXD 6.6 and later.

use serde::Deserialize;

use crate::strict_json::JsonObject;

/// The settings of a placement group. A missing one is empty.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct PlacementPolicy {
    /// `spread` or `compact`.
    pub policy: String,
    /// `strict` or `permissive`.
    pub rigor: String,
}

#[derive(Deserialize)]
pub(crate) struct RawPlacementGroup {
    pub(crate) config: JsonObject<PlacementPolicy>,
}
