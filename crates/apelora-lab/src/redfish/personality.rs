//! The answers of real vendors' BMCs, recorded and anonymised (`tests/data/redfish/vendors`).

use serde_json::{Value, json};

/// The built-in vendor recordings, as pairs of name and JSON text.
const RECORDINGS: [(&str, &str); 9] = [
    ("dell-idrac9-r750", include_str!("../../../../tests/data/redfish/vendors/dell-idrac9-r750.json")),
    (
        "hpe-ilo5-dl385-gen10plus",
        include_str!("../../../../tests/data/redfish/vendors/hpe-ilo5-dl385-gen10plus.json"),
    ),
    ("lenovo-xcc-sr670v2", include_str!("../../../../tests/data/redfish/vendors/lenovo-xcc-sr670v2.json")),
    ("supermicro-x12-510t", include_str!("../../../../tests/data/redfish/vendors/supermicro-x12-510t.json")),
    (
        "supermicro-x13-821ge",
        include_str!("../../../../tests/data/redfish/vendors/supermicro-x13-821ge.json"),
    ),
    ("gigabyte-h262", include_str!("../../../../tests/data/redfish/vendors/gigabyte-h262.json")),
    ("cisco-cimc-c220m4", include_str!("../../../../tests/data/redfish/vendors/cisco-cimc-c220m4.json")),
    ("nvidia-dgx-h100", include_str!("../../../../tests/data/redfish/vendors/nvidia-dgx-h100.json")),
    ("cray-nc-two-nodes", include_str!("../../../../tests/data/redfish/vendors/cray-nc-two-nodes.json")),
];

/// Why a recording of a BMC's answers cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum PersonalityError {
    /// There is no built-in recording with the given name.
    #[error("no recorded BMC is called `{0}`; there are {known}", known = RECORDINGS.map(|(name, _)| name).join(", "))]
    Unknown(String),
    /// The recording is not valid JSON, or contains no Redfish system with a resource path.
    #[error("this is no recording of a BMC: {0}")]
    Recording(String),
}

/// The recorded answers and behaviour of a vendor's BMC.
#[derive(Debug, Clone)]
pub struct Personality {
    pub(crate) root: Value,
    pub(crate) collection: Value,
    /// The URL path and JSON body of each Redfish `ComputerSystem`.
    pub(crate) systems: Vec<(String, Value)>,
    /// The recorded answers to `ForceOff` requests, as `(prior power state, HTTP status, body)`.
    pub(crate) answers: Vec<(String, u16, Value)>,
    /// Whether paths without a trailing slash are redirected, as in HPE iLO 5.
    pub(crate) requires_trailing_slash: bool,
}

impl Personality {
    /// The names of the built-in recordings.
    pub fn names() -> impl Iterator<Item = &'static str> {
        RECORDINGS.iter().map(|(name, _)| *name)
    }

    /// Loads the built-in BMC recording called `name`.
    ///
    /// # Errors
    /// Fails if there is no such recording.
    pub fn named(name: &str) -> Result<Self, PersonalityError> {
        let (_, text) = RECORDINGS
            .iter()
            .find(|(key, _)| *key == name)
            .ok_or_else(|| PersonalityError::Unknown(name.to_owned()))?;
        Self::parse(text)
    }

    /// Parses a recording in the format of `tests/data/redfish/vendors`.
    ///
    /// # Errors
    /// Fails if the text is not JSON, or has no system with a path.
    pub fn parse(text: &str) -> Result<Self, PersonalityError> {
        let recording: Value =
            serde_json::from_str(text).map_err(|error| PersonalityError::Recording(error.to_string()))?;
        let mut systems = Vec::new();
        for system in recording["system"].as_array().into_iter().flatten() {
            let path = system["@odata.id"]
                .as_str()
                .ok_or_else(|| PersonalityError::Recording("no path".to_owned()))?;
            systems.push((path.trim_end_matches('/').to_owned(), system.clone()));
        }
        if systems.is_empty() {
            return Err(PersonalityError::Recording("no system".to_owned()));
        }
        let members: Vec<Value> = systems.iter().map(|(path, _)| json!({ "@odata.id": path })).collect();
        let default_collection = json!({
            "@odata.id": "/redfish/v1/Systems", "Members@odata.count": members.len(), "Members": members,
        });
        let object_or = |recorded: &Value, fallback: Value| {
            if recorded.is_object() { recorded.clone() } else { fallback }
        };
        let answers = recording["reset_responses"].as_array().into_iter().flatten();
        Ok(Self {
            root: object_or(&recording["service_root"], json!({ "@odata.id": "/redfish/v1/" })),
            collection: object_or(&recording["systems"], default_collection),
            systems,
            answers: answers.filter_map(force_off_answer).collect(),
            requires_trailing_slash: recording["bmc"].as_str().is_some_and(|bmc| bmc.contains("iLO 5")),
        })
    }
}

fn force_off_answer(answer: &Value) -> Option<(String, u16, Value)> {
    let before = answer["state_before"].as_str()?.to_owned();
    let status = u16::try_from(answer["status"].as_u64()?).ok()?;
    (answer["request"]["ResetType"] == "ForceOff").then(|| (before, status, answer["body"].clone()))
}
