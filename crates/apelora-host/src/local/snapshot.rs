//! This host's files, seen as the parts of a shared configuration.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use apelora_fencing::bmc_map::{Access, BmcMap};
use apelora_fencing_config::parse_bmc_map;
use apelora_fencing_config::strict_json::plain_json;
use apelora_sharing::{Items, Key};
use apelora_worker::secret::PASSWORDS_FILE;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;

use super::files::{Files, StoredFile, at};
use super::settings::{NAMES, OWN_SETTINGS, Settings};
use crate::command_error::CommandError;
use crate::config::{self, Installation};
use crate::sharing::network_lease;

/// The files of `apelora-galera`, below `/`.
pub const GALERA_PEM: &str = "etc/mysql/apelora.pem";
pub const GALERA_CONFIG: &str = "etc/mysql/mariadb.conf.d/90-apelora.cnf";
/// Begins the line of [`GALERA_PEM`] that names the database's hosts.
pub(crate) const HOSTS_LINE: &str = "Hosts: ";

/// The files as they were at one moment. It has no `Debug`, because it holds every secret.
#[derive(Clone)]
pub struct Snapshot {
    pub installation: Installation,
    pub settings: Settings,
    /// The files in `/etc/apelora`.
    pub files: BTreeMap<PathBuf, StoredFile>,
    /// The content of [`GALERA_PEM`], if this host is configured for a replicated database.
    pub galera: Option<String>,
}

impl Snapshot {
    pub fn read(files: &Files) -> Result<Self, CommandError> {
        let installation = files.installation.clone();
        let pem = installation.root().join(GALERA_PEM);
        let galera = installation.root().join(GALERA_CONFIG).exists().then(|| fs::read_to_string(&pem));
        let galera = galera.transpose().map_err(at(&pem))?;
        Ok(Self { settings: files.settings()?, files: files.read_all()?, galera, installation })
    }

    /// Returns the shared settings, the files that they name, the BMC passwords and the replicated database.
    ///
    /// # Errors
    /// Fails if the passwords cannot be read.
    pub fn items(&self) -> Result<Items, CommandError> {
        let mut items = self.settings.items();
        let folder = self.installation.file("");
        for path in named_files(&self.installation, &self.settings, &self.files) {
            let name = path.strip_prefix(&folder).unwrap_or(path).to_string_lossy().into_owned();
            items.insert(Key::File(name), BASE64_STANDARD.encode(&self.files[path].content));
        }
        let path = passwords_path(&self.installation, &self.settings);
        let stored =
            self.files.get(&path).map(|file| passwords(&file.content)).unwrap_or(Some(BTreeMap::new()));
        let stored = stored.ok_or_else(|| {
            CommandError::escaped(format_args!("{} cannot be read; see why:", path.display()))
                .advising("apelora bmc check")
        })?;
        items.extend(stored.into_iter().map(|(name, password)| (Key::Password(name), password)));
        if let Some((hosts, key)) =
            self.galera.as_deref().filter(|_| is_local_mariadb(&self.settings)).map(split_pem)
        {
            items.extend([(Key::DatabaseHosts, hosts), (Key::DatabaseKey, key)]);
        }
        Ok(items)
    }
}

pub fn is_local_mariadb(settings: &Settings) -> bool {
    settings.database_url().contains("socket=/run/mysqld/")
}

/// Splits [`GALERA_PEM`] into its hosts and the rest.
pub(crate) fn split_pem(pem: &str) -> (String, String) {
    let hosts = pem.lines().find_map(|line| line.strip_prefix(HOSTS_LINE)).unwrap_or_default();
    let rest = pem.split_inclusive('\n').filter(|line| !line.starts_with(HOSTS_LINE));
    (hosts.split_whitespace().collect::<Vec<_>>().join(" "), rest.collect())
}

/// Returns the content of [`GALERA_PEM`] for a configuration with a replicated database.
pub fn galera_pem(items: &Items) -> Option<String> {
    Some(format!("{HOSTS_LINE}{}\n{}", items.get(&Key::DatabaseHosts)?, items.get(&Key::DatabaseKey)?))
}

/// The file that a setting names. A relative path starts where the services run.
pub fn path_of(installation: &Installation, settings: &Settings, setting: &str) -> Option<PathBuf> {
    settings.get(setting).map(|path| installation.state_folder().join(path))
}

pub fn passwords_path(installation: &Installation, settings: &Settings) -> PathBuf {
    let map = path_of(installation, settings, "bmc_map").unwrap_or_else(|| installation.file("bmc.json"));
    map.with_file_name(PASSWORDS_FILE)
}

fn without_comments(json: &[u8]) -> Option<String> {
    plain_json(&apelora_text::decode(json).ok()?).ok()
}

/// The BMC map among `items`: its key and its content.
pub fn map_file(installation: &Installation, items: &Items) -> Option<(Key, Vec<u8>)> {
    let key = file_key(installation, &Settings::of(items), "bmc_map")?;
    content(items, &key).map(|content| (key, content))
}

/// Reads the content of a passwords file.
pub(crate) fn passwords(content: &[u8]) -> Option<BTreeMap<String, String>> {
    let plain = without_comments(content)?;
    if plain.trim().is_empty() { Some(BTreeMap::new()) } else { serde_json::from_str(&plain).ok() }
}

/// The key of the file that a setting names, if that is in `/etc/apelora`.
pub fn file_key(installation: &Installation, settings: &Settings, setting: &str) -> Option<Key> {
    let path = path_of(installation, settings, setting)?;
    Some(Key::File(path.strip_prefix(installation.file("")).ok()?.to_str()?.to_owned()))
}

/// The content of a file among `items`.
pub(crate) fn content(items: &Items, key: &Key) -> Option<Vec<u8>> {
    BASE64_STANDARD.decode(items.get(key)?).ok()
}

/// The files that a shared setting or the map names, and those of `policy.d`.
pub fn named_files<'a>(
    installation: &Installation,
    settings: &Settings,
    files: &'a BTreeMap<PathBuf, StoredFile>,
) -> Vec<&'a PathBuf> {
    let mut texts: Vec<_> = settings.items().into_values().collect();
    let map = path_of(installation, settings, "bmc_map").and_then(|map| files.get(&map));
    texts.extend(map.and_then(|map| without_comments(&map.content)));
    let overrides =
        path_of(installation, settings, "policy_file").map(|file| file.with_file_name("policy.d"));
    let is_override = |path: &Path| {
        path.parent() == overrides.as_deref()
            && !path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"."))
    };
    let is_named =
        |path: &Path| path.to_str().is_some_and(|path| texts.iter().any(|text| mentions(text, path)));
    let is_other_part = |path: &Path| {
        NAMES.into_iter().chain([PASSWORDS_FILE, network_lease::FILE]).any(|name| path.ends_with(name))
    };
    files.keys().filter(|path| (is_override(path) || is_named(path)) && !is_other_part(path)).collect()
}

/// The files that the shared settings and the BMC map need.
pub(crate) fn needed_files(
    installation: &Installation,
    settings: &Settings,
    map: Option<&[u8]>,
) -> BTreeSet<PathBuf> {
    let names = config::file_settings().filter(|name| !OWN_SETTINGS.contains(name));
    let mut paths: BTreeSet<_> = names.filter_map(|name| settings.get(name)).collect();
    paths.remove("system");
    paths.extend(bmc_ca_files(map));
    paths.into_iter().map(|path| installation.state_folder().join(path)).collect()
}

/// Returns the CA files that a valid BMC map names.
pub(crate) fn bmc_ca_files(map: Option<&[u8]>) -> BTreeSet<String> {
    let map = map.and_then(|map| parse_bmc_map(map, &[]).ok());
    let mut paths = BTreeSet::new();
    for entry in map.iter().flat_map(BmcMap::iter).flat_map(|(_, entry)| entry.with_fallback()) {
        if let Access::Redfish { ca_file, .. } | Access::Maas { ca_file, .. } = &entry.access {
            paths.extend(ca_file.clone());
        }
    }
    paths
}

/// The files that a configuration needs and does not hold. Each host must have its own copy.
pub fn files_left_out(installation: &Installation, items: &Items) -> Vec<PathBuf> {
    let settings = Settings::of(items);
    let map = map_file(installation, items).map(|(_, map)| map);
    let is_held = |path: &Path| {
        let name = path.strip_prefix(installation.file(""));
        name.is_ok_and(|name| items.contains_key(&Key::File(name.to_string_lossy().into_owned())))
    };
    let needed = needed_files(installation, &settings, map.as_deref()).into_iter();
    needed.filter(|path| !is_held(path) && !path.starts_with("/run/credentials")).collect()
}

/// Whether `text` has the whole of `path`, and not only a longer one that begins with it.
pub(crate) fn mentions(text: &str, path: &str) -> bool {
    let continues = |c: char| c.is_alphanumeric() || "-_./".contains(c);
    text.match_indices(path).any(|(at, _)| !text[at + path.len()..].starts_with(continues))
}
