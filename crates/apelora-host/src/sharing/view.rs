//! Decides what a host without a worker may know.

use apelora_sharing::{Key, Role, Version};

use crate::config::Installation;
use crate::local::settings::{Settings, variable_name};
use crate::local::snapshot::{map_file, needed_files, path_of};

/// The settings that `apelora user` and `apelora bmc add` need.
const MEMBER_SETTINGS: [&str; 5] =
    ["auth_strategy", "http_basic_user_file", "machine_accounts", "bmc_map", "lab_san_vms"];

/// Returns the version as a host with this role gets it. A part that is not named here stays with the workers.
pub(super) fn for_role(version: &Version, role: Role, installation: &Installation) -> Version {
    if role == Role::Worker {
        return version.clone();
    }
    let (settings, map) = (Settings::of(version.items()), map_file(installation, version.items()));
    let named = ["http_basic_user_file", "bmc_map"].map(|name| path_of(installation, &settings, name));
    let authorities =
        needed_files(installation, &Settings::default(), map.as_ref().map(|(_, map)| map.as_slice()));
    version.restricted(|key| match key {
        Key::Host(_) | Key::DatabaseHosts | Key::NetworkLease => true,
        Key::Setting(name) => MEMBER_SETTINGS.contains(&name.as_str()),
        Key::ServerVariable(name) | Key::WorkerVariable(name) => {
            MEMBER_SETTINGS.iter().any(|it| variable_name(it) == *name)
        }
        Key::File(name) => {
            named.iter().flatten().chain(&authorities).any(|path| *path == installation.file(name))
        }
        Key::Password(_) | Key::DatabaseKey | Key::Https | Key::Other(_) => false,
    })
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;
    use base64::prelude::BASE64_STANDARD;

    use super::*;

    #[test]
    fn a_host_without_a_worker_gets_no_secret() {
        let map = BASE64_STANDARD.encode(r#"// See /etc/apelora/incus-client.key
            {"members": {"s1": {"provider": "redfish", "address": "bmc1", "user": "u", "secret": "APELORA_BMC_SECRET_S1",
            "uuid": "4c4c4544-0042-3510-8051-b7c04f4d3232", "ca_file": "/etc/apelora/ca.pem"}}}"#);
        let open =
            [("setting/bmc_map", "\"/etc/apelora/bmc.json\""), ("file/bmc.json", &map), ("file/ca.pem", "")];
        let secret = [
            "password/APELORA_BMC_SECRET_S1",
            "worker/APELORA_BMC_SECRET_S2",
            "worker/APELORA_DATABASE_URL",
            "server/APELORA_KEYSTONE_PASSWORD",
            "setting/database_url",
            "file/incus-client.key",
            "database/key",
            "https",
            "newer/kind",
        ];
        let items = open.into_iter().chain(secret.map(|key| (key, "\"hunter2\"")));
        let items = items.map(|(key, value)| (Key::from(key.to_owned()), value.to_owned()));
        let version = Version::first("site".into(), items.collect(), "hunter2".into());
        let view = for_role(&version, Role::Member, &Installation::new(&Vec::new()));
        assert_eq!(view.items().len(), open.len());
        assert!(!serde_json::to_string(&view).unwrap().contains("hunter2"));
    }
}
