//! Projects, reduced to what decides where their instances may run.

use serde::Deserialize;

use crate::strict_json::{JsonObject, is_true};

/// A project.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Project {
    /// The project's name.
    pub name: String,
    /// The cluster groups that may host the project's instances; `None` allows every member.
    ///
    /// This is `restricted.cluster.groups`, if it is not empty and the project has `restricted=true`.
    pub allowed_groups: Option<Vec<String>>,
    /// Whether the project uses the custom volumes of the project `default` (`features.storage.volumes` is off).
    pub shares_default_volumes: bool,
    /// Whether it uses the profiles of that project (`features.profiles` is off).
    pub shares_default_profiles: bool,
}

#[derive(Deserialize)]
pub(crate) struct RawProject {
    name: String,
    config: Option<JsonObject<Settings>>,
}

#[derive(Default, Deserialize)]
struct Settings {
    restricted: Option<String>,
    #[serde(rename = "restricted.cluster.groups")]
    groups: Option<String>,
    #[serde(rename = "features.storage.volumes")]
    own_volumes: Option<String>,
    #[serde(rename = "features.profiles")]
    own_profiles: Option<String>,
}

impl From<RawProject> for Project {
    fn from(raw: RawProject) -> Self {
        let settings = raw.config.map(|JsonObject(settings)| settings).unwrap_or_default();
        let allowed_groups = settings
            .groups
            .filter(|groups| is_true(settings.restricted.as_deref()) && !groups.trim().is_empty())
            .map(|groups| groups.split(',').map(|group| group.trim().to_owned()).collect());
        let shares_default_volumes = !is_true(settings.own_volumes.as_deref());
        let shares_default_profiles = !is_true(settings.own_profiles.as_deref());
        Self { name: raw.name, allowed_groups, shares_default_volumes, shares_default_profiles }
    }
}
