//! Parses and validates the JSON file that `APELORA_SANLOCK_HOSTS` names.

use std::collections::BTreeMap;

use apelora_fencing::ids::MemberName;
use apelora_fencing::storage_lease::{LeaseConfig, LeaseHost};
use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer};
use thiserror::Error;

use crate::strict_json::{self, UniqueKeys};

const MAX_BYTES: usize = 4 << 20;
/// The maximum length of a lockspace's name in sanlock, in bytes.
const MAX_NAME_BYTES: usize = 48;
/// The highest host id of a lockspace.
const MAX_HOST_ID: u64 = 2000;

/// Why the sanlock hosts file is invalid. Without a valid file, storage leases cannot prove a member off.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum LeaseConfigError {
    /// The file is too large.
    #[error("it has {0} bytes; at most 4 MiB are read")]
    TooLarge(usize),
    /// The file is not valid JSON, or has unexpected keys or values.
    #[error("it is not valid: {0}")]
    Json(String),
    /// The list of lockspaces is invalid.
    #[error("`lockspaces` {0}")]
    Lockspaces(String),
    /// The entry of one member is invalid.
    #[error("member `{member}`: `{key}` {problem}")]
    Member {
        /// The name of the member whose entry is invalid.
        member: String,
        /// The JSON key whose value is invalid.
        key: &'static str,
        /// What is wrong and what is expected.
        problem: String,
    },
    /// Two members have the same host id.
    #[error(
        "members `{a}` and `{b}`: `host_ids` give both the id {host_id} in `{lockspace}`; each server has its own (host_id \
         in its /etc/lvm/lvmlocal.conf)"
    )]
    Conflict {
        /// One of the two members that have the same host id.
        a: String,
        /// The other member with that host id.
        b: String,
        /// The lockspace.
        lockspace: String,
        /// The host id that both members have.
        host_id: u64,
    },
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawFile {
    lockspaces: Vec<String>,
    #[serde(deserialize_with = "unique_keys")]
    members: Vec<(String, RawHost)>,
    #[serde(default, rename = "remarks", alias = "comment")]
    _remarks: IgnoredAny,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawHost {
    #[serde(deserialize_with = "host_ids")]
    host_ids: Vec<(String, u64)>,
    #[serde(default)]
    watchdog: bool,
    #[serde(default, rename = "remarks", alias = "comment")]
    _remarks: IgnoredAny,
}

fn host_ids<'de, D: Deserializer<'de>>(d: D) -> Result<Vec<(String, u64)>, D::Error> {
    Ok(unique_keys(d)?.into_iter().map(|(lockspace, HostId(id))| (lockspace, id)).collect())
}

#[derive(Deserialize)]
#[serde(try_from = "serde_json::Value")]
struct HostId(u64);

impl TryFrom<serde_json::Value> for HostId {
    type Error = &'static str;

    fn try_from(value: serde_json::Value) -> Result<Self, &'static str> {
        strict_json::whole_number(&value).map(Self).ok_or("must be a whole number")
    }
}

fn unique_keys<'de, D: Deserializer<'de>, T: Deserialize<'de>>(d: D) -> Result<Vec<(String, T)>, D::Error> {
    d.deserialize_map(UniqueKeys::new("an object", ""))
}

/// Parses the configuration file.
///
/// Example:
/// `{"lockspaces": ["lvm_vg0"], "members": {"s1": {"host_ids": {"lvm_vg0": 1}, "watchdog": true}}}`. The
/// default of `watchdog` is `false`.
///
/// # Errors
/// Fails if any part of the file is invalid. With a partly valid file, Apelora could mistake one server
/// for another.
pub fn parse(bytes: &[u8]) -> Result<LeaseConfig, LeaseConfigError> {
    if bytes.len() > MAX_BYTES {
        return Err(LeaseConfigError::TooLarge(bytes.len()));
    }
    let raw: RawFile = strict_json::from_slice(bytes).map_err(LeaseConfigError::Json)?;
    let lockspaces = check_lockspaces(raw.lockspaces)?;

    let mut owners: BTreeMap<(String, u64), String> = BTreeMap::new();
    let mut members = BTreeMap::new();
    for (name, host) in raw.members {
        let host = check_member(&name, host, &lockspaces)?;
        for (lockspace, host_id) in &host.host_ids {
            if let Some(other) = owners.insert((lockspace.clone(), *host_id), name.clone()) {
                let (lockspace, host_id) = (lockspace.clone(), *host_id);
                return Err(LeaseConfigError::Conflict { a: other, b: name, lockspace, host_id });
            }
        }
        members.insert(MemberName::from(name.as_str()), host);
    }
    Ok(LeaseConfig { lockspaces, members })
}

fn check_lockspaces(names: Vec<String>) -> Result<Vec<String>, LeaseConfigError> {
    let invalid = |problem: String| Err(LeaseConfigError::Lockspaces(problem));
    if names.is_empty() {
        return invalid("is empty: name every lockspace that holds volumes, such as lvm_vg0".into());
    }
    for (i, name) in names.iter().enumerate() {
        if name.is_empty() {
            return invalid("has an empty name".into());
        }
        if name.len() > MAX_NAME_BYTES {
            return invalid(format!("has `{name}`, which is longer than 48 bytes"));
        }
        if name.contains(|c: char| c.is_control() || c.is_whitespace() || c == ':') {
            return invalid(format!("has {name:?}: a name has no spaces, colons or control characters"));
        }
        if names[..i].contains(name) {
            return invalid(format!("has `{name}` twice"));
        }
    }
    Ok(names)
}

fn check_member(name: &str, raw: RawHost, lockspaces: &[String]) -> Result<LeaseHost, LeaseConfigError> {
    let invalid = |key, problem: String| Err(LeaseConfigError::Member { member: name.into(), key, problem });
    if !MemberName::is_valid(name) {
        return invalid("members", "has a name that no cluster member can have".into());
    }
    if raw.host_ids.is_empty() {
        return invalid(
            "host_ids",
            "is empty: give the host id in each lockspace, or leave the member out".into(),
        );
    }
    let mut host_ids = BTreeMap::new();
    for (lockspace, host_id) in raw.host_ids {
        if !lockspaces.contains(&lockspace) {
            return invalid("host_ids", format!("has `{lockspace}`, which `lockspaces` does not name"));
        }
        if !(1..=MAX_HOST_ID).contains(&host_id) {
            return invalid("host_ids", format!("gives `{lockspace}` the id {host_id}; ids are 1 to 2000"));
        }
        host_ids.insert(lockspace, host_id);
    }
    Ok(LeaseHost { host_ids, watchdog: raw.watchdog })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<LeaseConfig, String> {
        super::parse(text.as_bytes()).map_err(|e| e.to_string())
    }

    #[test]
    fn the_documented_file() {
        let config = parse(
            r#"{"lockspaces": ["lvm_vg0", "lvm_vg1"],
                "members": {"s1": {"host_ids": {"lvm_vg0": 1, "lvm_vg1": 2000}, "watchdog": true},
                            "s2": {"host_ids": {"lvm_vg0": 2}}}}"#,
        )
        .unwrap();
        assert_eq!(config.lockspaces, ["lvm_vg0", "lvm_vg1"]);
        let (one, two) = (&config.members[&"s1".into()], &config.members[&"s2".into()]);
        assert_eq!((one.host_ids["lvm_vg0"], one.host_ids["lvm_vg1"], one.watchdog), (1, 2000, true));
        assert_eq!((two.host_ids.len(), two.watchdog), (1, false));
        assert!(parse(r#"{"lockspaces": ["vg"], "members": {}}"#).unwrap().members.is_empty());
    }

    #[test]
    fn a_pasted_file_with_remarks_and_numbers_in_any_spelling_is_read() {
        let file =
            |id| format!(r#"{{"lockspaces": ["vg"], "members": {{"s1": {{"host_ids": {{"vg": {id}}}}}}}}}"#);
        let plain = super::parse(file("1").as_bytes()).unwrap();
        let pasted = format!(
            "```json\n{}\n```",
            file("\u{a0}1").replace("\"host_ids", "\"remarks\": \"new\", \"host_ids")
        );
        for text in [file("1.0"), file("\"1\""), pasted] {
            assert_eq!(super::parse(text.as_bytes()).as_ref(), Ok(&plain), "{text}");
        }
    }

    #[test]
    fn what_is_refused_names_the_place() {
        let with = |members: &str| format!(r#"{{"lockspaces": ["vg"], "members": {{{members}}}}}"#);
        let long = "x".repeat(49);
        let cases: Vec<(String, &[&str])> = vec![
            ("".into(), &["not valid"]),
            ("[]".into(), &["not valid"]),
            (with("") + "x", &["trailing"]),
            (r#"{"members": {}}"#.into(), &["lockspaces"]),
            (r#"{"lockspaces": ["vg"]}"#.into(), &["members"]),
            (r#"{"lockspaces": [], "members": {}}"#.into(), &["`lockspaces` is empty"]),
            (r#"{"lockspaces": [""], "members": {}}"#.into(), &["empty name"]),
            (format!(r#"{{"lockspaces": ["{long}"], "members": {{}}}}"#), &["48 bytes"]),
            (r#"{"lockspaces": ["a:b"], "members": {}}"#.into(), &["a:b", "colons"]),
            (r#"{"lockspaces": ["a b"], "members": {}}"#.into(), &["a b", "spaces"]),
            (r#"{"lockspaces": ["vg", "vg"], "members": {}}"#.into(), &["`vg` twice"]),
            (r#"{"lockspaces": ["vg"], "lockspaces": ["vg"], "members": {}}"#.into(), &["duplicate"]),
            (r#"{"lockspaces": ["vg"], "members": {}, "watchdog": true}"#.into(), &["unknown", "watchdog"]),
            (with(r#""": {"host_ids": {"vg": 1}}"#), &["name that no cluster member"]),
            (with(r#""s1": {}"#), &["members.s1", "host_ids"]),
            (with(r#""s1": {"host_ids": {}}"#), &["`s1`", "`host_ids` is empty"]),
            (with(r#""s1": {"host_ids": {"vg": 0}}"#), &["`s1`", "host_ids", "`vg`", "0", "1 to 2000"]),
            (with(r#""s1": {"host_ids": {"vg": 2001}}"#), &["`s1`", "2001"]),
            (with(r#""s1": {"host_ids": {"vg": -1}}"#), &["members.s1.host_ids.vg"]),
            (with(r#""s1": {"host_ids": {"vg": 1.5}}"#), &["members.s1.host_ids.vg"]),
            (with(r#""s1": {"host_ids": {"vg": "one"}}"#), &["members.s1.host_ids.vg"]),
            (with(r#""s1": {"host_ids": {"vh": 1}}"#), &["`s1`", "`vh`", "`lockspaces`"]),
            (
                with(r#""s1": {"host_ids": {"vg": 1, "vg": 1}}"#),
                &["members.s1.host_ids", "`vg` is there twice"],
            ),
            (with(r#""s1": {"host_ids": {"vg": 1}, "watchdogs": true}"#), &["members.s1", "watchdogs"]),
            (with(r#""s1": {"host_ids": {"vg": 1}, "watchdog": 1}"#), &["members.s1.watchdog"]),
            (with(r#""s1": {"host_ids": {"vg": 1}, "watchdog": null}"#), &["members.s1.watchdog"]),
            (
                with(r#""s1": {"host_ids": {"vg": 1}, "watchdog": true, "watchdog": false}"#),
                &["members.s1", "duplicate"],
            ),
            (
                with(r#""s1": {"host_ids": {"vg": 1}}, "s1": {"host_ids": {"vg": 2}}"#),
                &["`s1` is there twice"],
            ),
            (
                with(r#""s1": {"host_ids": {"vg": 7}}, "s2": {"host_ids": {"vg": 7}}"#),
                &["`s1` and `s2`", "id 7", "`vg`"],
            ),
        ];
        for (text, expected) in cases {
            let error = parse(&text).expect_err(&text);
            for part in expected {
                assert!(error.contains(part), "{text}: {error} lacks {part}");
            }
        }
        let too_large = " ".repeat(MAX_BYTES + 1);
        assert_eq!(super::parse(too_large.as_bytes()), Err(LeaseConfigError::TooLarge(MAX_BYTES + 1)));
    }
}
