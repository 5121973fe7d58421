//! The file with everything that a further host needs.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Component, Path, PathBuf};

use apelora_fencing_config::bmc_map::parse_fingerprint;
use apelora_http::{CertificateSummary, pem};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde::{Deserialize, Serialize};

use super::files::{Files, Readers, StoredFile};
use super::host::{Host, Services};
use super::mariadb::Series;
use super::settings::{DATABASE_URL, OWN_SETTINGS, Settings, is_sqlite};
use super::snapshot::{named_files, needed_files, passwords_path};
use crate::command_error::CommandError;
use crate::config::{EnvVars, Installation, SavedAccount};

/// The version of the format. A reader refuses any other.
const VERSION: u32 = 1;

/// The content of `join.json`. It has no `Debug`, because it holds every secret.
#[derive(Serialize, Deserialize)]
pub struct JoinFile {
    apelora_join: u32,
    pub settings: Settings,
    /// The files by their paths in `/etc/apelora`.
    pub files: BTreeMap<PathBuf, CarriedFile>,
    /// The certificate and key of the replicated database.
    pub galera: Option<String>,
    pub login: Option<SavedAccount>,
    /// The version of MariaDB on the host that has written the file.
    #[serde(default)]
    pub mariadb: Option<Series>,
}

#[derive(Serialize, Deserialize)]
pub struct CarriedFile {
    readers: Readers,
    base64: String,
}

impl JoinFile {
    pub fn path(installation: &Installation) -> PathBuf {
        installation.file("join.json")
    }

    /// Returns the file's text for `host`, or `None` if no other host can use its database.
    pub fn text(host: &Host) -> Option<String> {
        if is_sqlite(&host.database_url()) {
            return None;
        }
        let mut settings = host.settings.clone();
        OWN_SETTINGS.iter().for_each(|name| settings.unset(name));
        let (folder, secrets) = (host.installation.file(""), passwords_path(&host.installation, &settings));
        let named = named_files(&host.installation, &settings, &host.files);
        let files = host.files.iter().filter(|(path, _)| named.contains(path) || **path == secrets);
        let files = files.filter_map(|(path, file)| {
            let readers = if *path == secrets { Readers::Worker } else { file.readers };
            let carried = CarriedFile { readers, base64: BASE64_STANDARD.encode(&file.content) };
            Some((path.strip_prefix(&folder).ok()?.to_owned(), carried))
        });
        let login = host.login.as_ref().filter(|_| !host.has_foreign_login());
        let file = Self {
            apelora_join: VERSION,
            files: files.collect(),
            settings,
            galera: host.galera.clone().filter(|_| host.uses_galera()),
            login: login.and_then(|login| login.account.clone()),
            mariadb: host.mariadb.filter(|_| host.uses_galera()),
        };
        serde_json::to_string_pretty(&file).ok()
    }

    pub fn is_current(host: &Host) -> bool {
        let stored = host.files.get(&Self::path(&host.installation));
        stored.map(|file| file.content.as_slice()) == Self::text(host).as_ref().map(String::as_bytes)
    }

    /// Parses the file. An error quotes nothing from it.
    pub fn parse(text: &str) -> Result<Self, String> {
        let remedy = "copy /etc/apelora/join.json again from a host on which `apelora setup` has run";
        let damaged = || format!("it is no join file, or not the whole of one; {remedy}");
        let value: serde_json::Value = serde_json::from_str(text).map_err(|_| damaged())?;
        if value["apelora_join"].as_u64().is_some_and(|version| version > VERSION.into()) {
            return Err("a newer Apelora has written it; install that version here too".to_owned());
        }
        let file: Self = serde_json::from_value(value).map_err(|_| damaged())?;
        let is_inside = |path: &Path| path.components().all(|part| matches!(part, Component::Normal(_)));
        let is_whole = file.files.iter().all(|(path, file)| is_inside(path) && file.stored().is_some())
            && file.settings.check().is_ok()
            && file.settings.get(DATABASE_URL).is_some_and(|url| !is_sqlite(&url));
        if is_whole { Ok(file) } else { Err(damaged()) }
    }

    /// The carried file that has `path` on a host.
    pub fn carried(&self, path: &Path, installation: &Installation) -> Option<StoredFile> {
        self.files.get(path.strip_prefix(installation.file("")).ok()?)?.stored()
    }

    pub fn named_by(&self, setting: &str, installation: &Installation) -> Option<StoredFile> {
        self.carried(Path::new(&self.settings.get(setting)?), installation)
    }

    /// Whether the file may be for the cluster that presents the certificate with this SHA-256 digest.
    pub fn is_for(&self, fingerprint: &str, installation: &Installation) -> bool {
        let pins = || {
            let pinned =
                pem::certificates(&self.named_by("incus_server_cert", installation)?.content).ok()?;
            let presented = parse_fingerprint(fingerprint)?;
            Some(pinned.iter().any(|der| CertificateSummary::from_der(der).sha256 == presented))
        };
        pins().unwrap_or(true)
    }

    /// The files that the settings or the map need, and that are not carried.
    pub fn left_out(&self, installation: &Installation) -> BTreeSet<PathBuf> {
        let map = self.named_by("bmc_map", installation).map(|map| map.content);
        let paths = needed_files(installation, &self.settings, map.as_deref()).into_iter();
        paths.filter(|path| self.carried(path, installation).is_none()).collect()
    }

    /// Whether the file has accounts, and none for root.
    pub fn lacks_login(&self) -> bool {
        self.login.is_none() && self.settings.get("http_basic_user_file").is_some()
    }
}

impl CarriedFile {
    pub fn stored(&self) -> Option<StoredFile> {
        Some(StoredFile { content: BASE64_STANDARD.decode(&self.base64).ok()?, readers: self.readers })
    }
}

/// Writes the join file for this host's present state, if other hosts can share its database.
pub fn write_join_file(files: &Files, environment: &EnvVars) -> Result<(), CommandError> {
    let Some(text) = JoinFile::text(&Host::read(files, Services::default(), environment)?) else {
        return Ok(());
    };
    files.write(&JoinFile::path(&files.installation), text.as_bytes(), Readers::Nobody)
}

/// Rewrites the join file after a change of `file`. Returns how to spread that change, if the host has a join file.
pub fn refresh_join_file(file: &Path, environment: &EnvVars) -> Result<Option<String>, CommandError> {
    let installation = Installation::new(environment);
    let path = JoinFile::path(&installation);
    if !file.starts_with(installation.file("")) || !path.exists() {
        return Ok(None);
    }
    write_join_file(&Files::open(installation)?, environment)?;
    Ok(Some(format!(
        "This counts on this host only. If others have joined by a file, copy {} to them, and run `apelora setup --join \
         join.json` there.",
        path.display()
    )))
}
