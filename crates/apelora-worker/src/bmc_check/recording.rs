//! Builds the recording for `apelora bmc record`: the results of a check and, for Redfish, the BMC's answers.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

use apelora_fencing::ReasonCode;
use apelora_fencing::bmc_map::{Access, Address};
use apelora_fencing::identity::SystemUuid;
use apelora_leader::event::Target;
use apelora_redfish::{LEFT_OUT, Recording};
use serde_json::{Value, json};
use tokio::time::Instant;
use uuid::fmt::Hyphenated;

use super::{CheckFailure, CheckRow};
use crate::provider::{Providers, replace_texts};

/// An anonymised recording of one BMC.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BmcRecording {
    /// The content of the file.
    pub document: Value,
    /// Why the BMC's answers are missing.
    pub failure: Option<CheckFailure>,
}

impl BmcRecording {
    /// Whether a text was removed because it resembles the password. A reader who knows that text can guess the password.
    #[must_use]
    pub fn hints_at_password(&self) -> bool {
        self.document.to_string().contains(LEFT_OUT)
    }
}

/// Records the BMC of `target`, whose check has just returned `rows`. Changes no power state.
pub async fn record(
    providers: &Providers,
    target: &Target,
    rows: &[CheckRow],
    timeout: Duration,
) -> BmcRecording {
    // Another refused login could lock the account, and a retry would time out again.
    let is_final = |failure: &&CheckFailure| {
        failure.reason.is_refused_login() || failure.reason == ReasonCode::BmcUnreachable
    };
    let unread = rows.iter().filter(|row| row.power.is_none() && row.reported.is_none());
    let earlier = unread.filter_map(|row| row.failure.as_ref()).find(is_final);
    let result = match (&target.entry.access, earlier) {
        (_, Some(failure)) => Err(failure.clone()),
        (Access::Redfish { .. }, None) => {
            providers.record(target, Instant::now() + timeout).await.map_err(Into::into)
        }
        _ => Ok(Recording::default()),
    };
    let failure = result.as_ref().err().cloned();
    let Recording { mut answers, private } = result.unwrap_or_default();
    answers.insert("check".to_owned(), rows.iter().map(summarize).collect());
    answers.insert("apelora_version".to_owned(), env!("CARGO_PKG_VERSION").into());
    let address = match &target.entry.access {
        Access::Redfish { address, .. } | Access::Ipmi { address, .. } | Access::Maas { address, .. } => {
            Some(address)
        }
        Access::Lima { .. } => None,
    };
    let (mut document, mut anonymiser) = (Value::Object(answers), Anonymiser::new(address, private));
    replace_texts(&mut document, &mut |text| anonymiser.apply(text));
    BmcRecording { document, failure }
}

/// The part of a check that is about the BMC's model, and not about the installation.
///
/// It has no free text, which may quote serial numbers, host names and paths.
fn summarize(row: &CheckRow) -> Value {
    json!({
        "provider": row.provider,
        "manufacturer": row.manufacturer,
        "model": row.model,
        "bmc_model": row.bmc_model,
        "firmware": row.firmware,
        "failure": row.failure.as_ref().map(|failure| failure.reason),
        "unverified": row.unverified,
        "power": row.power,
        "byte_order": row.byte_order,
        "suite": row.suite,
        "privilege": row.privilege,
        "round_trip_ms": row.round_trip_ms,
        "took_ms": row.took_ms,
    })
}

/// Replaces the BMC's address, serial numbers and UUIDs. Equal values get equal replacements, so links stay valid.
struct Anonymiser {
    /// Each text and its replacement, the longest first, because a short one may be a part of it.
    replacements: Vec<(String, String)>,
    /// The UUIDs seen so far. Each is replaced by one that has its position.
    uuids: Vec<SystemUuid>,
}

impl Anonymiser {
    fn new(address: Option<&Address>, private: BTreeSet<String>) -> Self {
        // A short value, or one without a digit, may be a word of the format, such as "System".
        let is_distinctive = |value: &String| value.len() > 3 && value.contains(|c| ('1'..='9').contains(&c));
        let values =
            private.into_iter().filter(|value| is_distinctive(value) && value.parse::<SystemUuid>().is_err());
        let mut replacements = Vec::new();
        for (number, value) in (1..).zip(values) {
            let spellings = [value.to_lowercase(), value.to_uppercase(), value];
            replacements.extend(spellings.map(|spelling| (spelling, format!("PRIVATE{number}"))));
        }
        if let Some(address) = address {
            let host = Some(address.host()).filter(|host| host.contains(['.', ':']));
            let names = host.into_iter().chain([address.to_string()]);
            replacements.extend(names.map(|name| (name, "bmc.invalid".to_owned())));
        }
        replacements.sort_by_key(|(text, _)| Reverse(text.len()));
        Self { replacements, uuids: Vec::new() }
    }

    fn apply(&mut self, text: &str) -> String {
        let (mut result, mut rest) = (String::new(), text);
        while let Some(first) = rest.chars().next() {
            let (length, replacement) =
                self.replace_prefix(rest).unwrap_or_else(|| (first.len_utf8(), first.into()));
            result.push_str(&replacement);
            rest = &rest[length..];
        }
        result
    }

    /// Returns the length of the private value with which `text` begins, and its replacement.
    fn replace_prefix(&mut self, text: &str) -> Option<(usize, String)> {
        if let Some(spelling) = text.get(..Hyphenated::LENGTH)
            && let Ok(uuid) = spelling.parse::<SystemUuid>()
        {
            return Some((spelling.len(), self.replace_uuid(uuid, spelling)));
        }
        let (value, replacement) = self.replacements.iter().find(|(value, _)| text.starts_with(value))?;
        Some((value.len(), replacement.clone()))
    }

    /// A placeholder identifies no server, and is itself a finding, so it stays.
    fn replace_uuid(&mut self, uuid: SystemUuid, spelling: &str) -> String {
        if uuid.is_placeholder() {
            return spelling.to_owned();
        }
        let position = self.uuids.iter().position(|seen| *seen == uuid).unwrap_or_else(|| {
            self.uuids.push(uuid);
            self.uuids.len() - 1
        });
        let replacement = format!("abcdef00-0000-4000-8000-{:012}", position + 1);
        if spelling.contains(char::is_uppercase) { replacement.to_uppercase() } else { replacement }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn identifiers_are_replaced_consistently_and_placeholders_stay() {
        let address = Address::parse("10.0.0.11", 443).unwrap();
        let private = ["CZ4711X", "System", "CZ4711X-2"].map(String::from).into();
        let mut anonymiser = Anonymiser::new(Some(&address), private);
        for (text, wanted) in [
            ("/redfish/v1/Systems/cz4711x é CZ4711X-2", "/redfish/v1/Systems/PRIVATE1 é PRIVATE2"),
            ("10.0.0.11:443 and https://10.0.0.11/", "bmc.invalid and https://bmc.invalid/"),
            ("/5d1c0f6e-3b7a-4c02-9a41-0c4de99a1b27/", "/abcdef00-0000-4000-8000-000000000001/"),
            ("5d1c0f6e-3b7a-4c02-9a41-0c4de99a1b28", "abcdef00-0000-4000-8000-000000000002"),
            ("5D1C0F6E-3B7A-4C02-9A41-0C4DE99A1B27", "ABCDEF00-0000-4000-8000-000000000001"),
            ("03000200-0400-0500-0006-000700080009", "03000200-0400-0500-0006-000700080009"),
        ] {
            assert_eq!(anonymiser.apply(text), wanted);
        }
    }
}
