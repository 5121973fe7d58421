//! Test data: recorded cases, BMC maps and UUIDs.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use apelora_fencing::MemberName;
use apelora_fencing::bmc_map::MapState;
use apelora_fencing::identity::SystemUuid;
use apelora_fencing_config::parse_bmc_map;

/// The directory of the recorded cases: `APELORA_TEST_DATA`, or the workspace's `tests/data`.
pub(crate) fn folder() -> PathBuf {
    if let Some(named) = setting("APELORA_TEST_DATA") {
        return named.into();
    }
    root().join("tests/data")
}

/// The workspace's root directory.
pub(crate) fn root() -> PathBuf {
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    here.ancestors().find(|a| a.join("Cargo.lock").is_file()).expect("a workspace root above").into()
}

/// Reads an environment variable that configures the test run.
#[expect(clippy::disallowed_methods, reason = "the one place where the tests read the environment")]
pub(crate) fn setting(name: &str) -> Option<String> {
    std::env::var(name).ok()
}

pub(crate) fn text(path: &str) -> String {
    let path = folder().join(path);
    std::fs::read_to_string(&path).unwrap_or_else(|e| panic!("{}: {e}", path.display()))
}

/// Builds a valid BMC map of lab VMs. Different values of `edit` give different digests but the same entries.
pub(crate) fn lab_map(names: &[MemberName], edit: usize) -> MapState {
    swapped_lab_map(names, names, edit)
}

/// Like [`lab_map`], but maps each of `names` to the VM at the same index in `machines`.
pub(crate) fn swapped_lab_map(names: &[MemberName], machines: &[MemberName], edit: usize) -> MapState {
    let entry = |(name, machine): (&MemberName, &MemberName)| {
        format!("\"{name}\": {{\"provider\": \"lima\", \"address\": \"apelora-{machine}\"}}")
    };
    let entries: Vec<_> = names.iter().zip(machines).map(entry).collect();
    bmc_map(&entries, edit)
}

/// Builds a valid BMC map from the JSON text of its entries. Changing `edit` changes only the map's digest.
pub(crate) fn bmc_map(entries: &[String], edit: usize) -> MapState {
    let json = format!("{{\"members\": {{{}}}}}{}", entries.join(","), " ".repeat(edit));
    MapState::Valid(Arc::new(parse_bmc_map(json.as_bytes(), &[]).expect("a valid map")))
}

/// The hardware UUID of server `n`.
pub(crate) fn uuid(n: u8) -> SystemUuid {
    format!("4c4c4544-0042-4a10-8038-b4c04f5a33{n:02x}").parse().expect("a UUID")
}

/// Builds a valid Redfish BMC map that maps each of `names` to the server at the same index in `servers`.
///
/// Changing `edit` changes the map's digest but not its entries.
pub(crate) fn redfish_map(names: &[MemberName], servers: &[u8], edit: usize) -> MapState {
    let entry = |(name, server): (&MemberName, &u8)| {
        format!(
            r#""{name}": {{"provider": "redfish", "address": "10.0.0.{server}", "user": "apelora", "secret": "APELORA_BMC_SECRET_ALL", "uuid": "{}"}}"#,
            uuid(*server)
        )
    };
    let entries: Vec<_> = names.iter().zip(servers).map(entry).collect();
    bmc_map(&entries, edit)
}
