//! Tests the sample configuration file, and checks that every setting named in the documentation exists.

use std::fs;
use std::path::Path;

use super::{find, sources};
use crate::config::setting::{BMC_SECRET_PREFIX, CONFIG_FILE_ENV, ENV_PREFIX, Preset};
use crate::config::{
    Configuration, DatabaseOptions, GatewayOptions, PolicyOptions, SETTINGS, ServerOptions, SettingSpec,
    UsageError, WorkerOptions, load, sample,
};

/// Returns the settings that must be set together with `setting`.
fn required_with(setting: &SettingSpec) -> Vec<&'static SettingSpec> {
    let names: &[&str] = match setting.name {
        "keystone_url"
        | "keystone_public_url"
        | "keystone_username"
        | "keystone_password"
        | "keystone_ca_file" => &["keystone_url", "keystone_username", "keystone_password"],
        "auth_strategy" => &["http_basic_user_file"],
        "tls_cert" | "tls_key" => &["tls_cert", "tls_key"],
        "incus_client_cert" | "incus_client_key" | "incus_server_cert" => {
            &["incus_client_cert", "incus_client_key", "incus_server_cert"]
        }
        _ => &[],
    };
    names.iter().filter_map(|name| find(name)).collect()
}

/// Returns the sample configuration file with the lines of `settings` uncommented.
///
/// `/etc/apelora` is replaced by `folder`, which holds the files that the sample refers to.
fn uncommented(settings: &[&SettingSpec], folder: &Path) -> String {
    let line = |line: &str| {
        let is_assignment = |setting: &&SettingSpec| line.starts_with(&format!("#{} = ", setting.name));
        if settings.iter().any(is_assignment) { line[1..].to_owned() } else { line.to_owned() }
    };
    let text: String = sample().lines().map(|l| line(l) + "\n").collect();
    let mut text = text.replace("/etc/apelora/", &format!("{}/", folder.display()));
    let name = settings.first().map_or("", |setting| setting.name);
    match name {
        "auth_strategy" => {}
        "http_basic_user_file" => text.push_str("auth_strategy = 'http_basic'\n"),
        _ if name.starts_with("keystone_") && required_with(settings[0]).len() > 1 => {
            text.push_str("auth_strategy = 'keystone'\n");
        }
        _ => text.push_str("auth_strategy = 'noauth'\n"),
    }
    if matches!(name, "incus_client_cert" | "incus_client_key" | "incus_server_cert") {
        text.push_str("incus_url = 'https://s1,https://s2'\n");
    }
    text
}

#[test]
fn every_setting_in_the_sample_is_accepted_as_written() {
    let folder = tempfile::tempdir().unwrap();
    let key = rcgen::generate_simple_self_signed(vec!["s1".to_owned()]).unwrap();
    for setting in SETTINGS.iter() {
        if let Preset::Example(example) = setting.preset
            && let Some(file) = example.strip_prefix("/etc/apelora/")
        {
            let text = if file.ends_with(".key") { key.signing_key.serialize_pem() } else { key.cert.pem() };
            fs::write(folder.path().join(file), text).unwrap();
        }
    }
    let accepted = |settings: &[&SettingSpec]| {
        let text = uncommented(settings, folder.path());
        let check = |line: Result<String, UsageError>| {
            line.unwrap_or_else(|error| panic!("{error}, with these lines set: {settings:?}"))
        };
        let mut explicit = String::new();
        explicit.push_str(&check(explicit_values::<ServerOptions>(&text)));
        explicit.push_str(&check(explicit_values::<GatewayOptions>(&text)));
        explicit.push_str(&check(explicit_values::<WorkerOptions>(&text)));
        explicit.push_str(&check(explicit_values::<PolicyOptions>(&text)));
        explicit.push_str(&check(explicit_values::<DatabaseOptions>(&text)));
        for setting in settings {
            assert!(
                explicit.contains(&format!("\n{} ", setting.name)),
                "{setting} is not taken from the file"
            );
        }
        explicit
    };
    let as_installed = accepted(&[]);
    assert!(as_installed.contains("\ndatabase_url sqlite:///var/lib/apelora/apelora.db"), "{as_installed}");
    let mut count = 0;
    for setting in SETTINGS.iter() {
        let lines = sample();
        let lines = lines.lines().filter(|line| {
            line.starts_with(&format!("{setting} = ")) || line.starts_with(&format!("#{setting} = "))
        });
        assert_eq!(lines.count(), 1, "{setting} stands in the sample once");
        accepted(&[vec![*setting], required_with(setting)].concat());
        count += 1;
    }
    assert_eq!(sample().lines().filter(|line| line.contains(" = ")).count(), count);
}

/// Loads `text` as the configuration file for `C`. Returns the explicitly set values, one per line.
fn explicit_values<C: Configuration>(text: &str) -> Result<String, UsageError> {
    let (_, provenance) = load::<C>(&sources(Some(text), &[], &[]))?;
    Ok(provenance.explicit.iter().map(|(name, value, _)| format!("\n{name} {value}")).collect())
}

/// Prefixes of environment variables that only tests read. These are documented with the tests.
const TEST_PREFIXES: [&str; 5] =
    ["APELORA_TEST_", "APELORA_THREE", "APELORA_REAL_BMC_", "APELORA_NIGHT", "APELORA_FAILURES_TIMES"];

/// Whether an `APELORA_*` variable mentioned in the documentation exists.
///
/// Accepts settings, the variables that find them, BMC secrets, and wildcards such as `APELORA_INCUS_*`.
fn is_known(name: &str) -> bool {
    let mut known: Vec<_> = SETTINGS.iter().map(|setting| setting.env()).collect();
    known.extend(
        [CONFIG_FILE_ENV, crate::config::installed::ROOT_ENV, crate::upgrade::dry_run::VARIABLE]
            .map(str::to_owned),
    );
    name.starts_with(BMC_SECRET_PREFIX)
        || TEST_PREFIXES.iter().any(|tests| name.starts_with(tests))
        || known.iter().any(|known| known == name || (name.ends_with('_') && known.starts_with(name)))
}

#[test]
fn every_documented_setting_exists() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let mut files = vec![root.join("README.md"), root.join("CHANGELOG.md")];
    for folder in ["docs", "docs/runbooks", "docs/decisions", "packaging/debian", "packaging/systemd"] {
        files.extend(fs::read_dir(root.join(folder)).unwrap().map(|file| file.unwrap().path()));
    }
    let mut names = 0;
    for file in files.iter().filter(|file| file.is_file()) {
        let text = fs::read_to_string(file).unwrap();
        // Skip matches in the middle of a name, as in `APELORA_GATEWAY_APELORA_URL`.
        for (at, _) in text.match_indices(ENV_PREFIX).filter(|(at, _)| !text[..*at].ends_with('_')) {
            let name: String = text[at..]
                .chars()
                .take_while(|c| c.is_ascii_uppercase() || c.is_ascii_digit() || *c == '_')
                .collect();
            assert!(is_known(&name), "{name} in {} is no setting", file.display());
            names += 1;
        }
    }
    assert!(names > SETTINGS.len(), "only {names} names were found");
    assert!(!is_known("APELORA_LISTNE") && !is_known("APELORA_LISTEN_"));
}
