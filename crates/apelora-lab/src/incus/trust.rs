//! The trust store below `/1.0/certificates`, after Incus' source code. All members learn of a change at once.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};

use crate::incus::cluster_state::ClusterState;
use crate::incus::envelope::Answer;
use crate::stable_ids::fingerprint;

/// A client's certificate.
#[derive(Debug, Clone)]
pub(super) struct Trusted {
    pub(super) name: String,
    /// The projects to which it is restricted.
    pub(super) projects: Option<Vec<String>>,
}

impl ClusterState {
    pub(super) fn answer_about_trust(&mut self, method: &str, path: &[&str], body: &Value) -> Answer {
        let given = body["certificate"].as_str().and_then(|text| BASE64_STANDARD.decode(text).ok());
        match (method, path, given.map(|der| fingerprint(&der))) {
            ("GET", [], _) => {
                let entry = |(id, it): (&String, &Trusted)| json!({"fingerprint": id, "name": it.name, "type": "client"});
                Answer::sync(&self.trusted.iter().map(entry).collect::<Value>())
            }
            ("POST", [], Some(id)) if self.trusted.contains_key(&id) => {
                Answer::error(409, "Certificate already in trust store")
            }
            ("POST", [], Some(id)) => {
                let name = body["name"].as_str().unwrap_or_default().to_owned();
                self.trusted.insert(id, Trusted { name, projects: None });
                Answer::sync(&json!({}))
            }
            ("DELETE", [id], _) if self.trusted.remove(*id).is_some() => Answer::sync(&json!({})),
            _ => Answer::error(404, "not found"),
        }
    }
}
