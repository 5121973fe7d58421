//! The file with everything that a further host needs, and the steps that make a host agree with it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Component, Path, PathBuf};

use apelora_fencing::bmc_map::{BmcMap, parse_fingerprint};
use apelora_http::{CertificateSummary, pem};
use apelora_server::user_file;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::host::{Host, galera_hosts};
use super::plan::{NO_DRY_RUN, finish};
use super::step::{Plan, Step, list};
use crate::config::{self, Installation, SavedAccount};
use crate::local::files::{Readers, StoredFile, settings_readers};
use crate::local::mariadb::Series;
use crate::local::settings::{DATABASE_URL, NAMES, OWN_SETTINGS, Settings, is_sqlite};
use crate::local::snapshot::{GALERA_PEM, named_files, needed_files, passwords, passwords_path};

/// The version of the format. A reader refuses any other.
const VERSION: u32 = 1;

/// The content of `join.json`. It has no `Debug`, because it holds every secret.
#[derive(Serialize, Deserialize)]
pub(super) struct JoinFile {
    apelora_join: u32,
    settings: Settings,
    /// The files by their paths in `/etc/apelora`.
    files: BTreeMap<PathBuf, CarriedFile>,
    /// The certificate and key of the replicated database.
    galera: Option<String>,
    login: Option<SavedAccount>,
    /// The version of MariaDB on the host that has written the file.
    #[serde(default)]
    pub(super) mariadb: Option<Series>,
}

#[derive(Serialize, Deserialize)]
struct CarriedFile {
    readers: Readers,
    base64: String,
}

impl JoinFile {
    pub(super) fn path(installation: &Installation) -> PathBuf {
        installation.file("join.json")
    }

    /// Returns the file's text for `host`, or `None` if no other host can use its database.
    pub(super) fn text(host: &Host) -> Option<String> {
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

    pub(super) fn is_current(host: &Host) -> bool {
        let stored = host.files.get(&Self::path(&host.installation));
        stored.map(|file| file.content.as_slice()) == Self::text(host).as_ref().map(String::as_bytes)
    }

    /// Parses the file. An error quotes nothing from it.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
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
    fn carried(&self, path: &Path, installation: &Installation) -> Option<StoredFile> {
        self.files.get(path.strip_prefix(installation.file("")).ok()?)?.stored()
    }

    fn named_by(&self, setting: &str, installation: &Installation) -> Option<StoredFile> {
        self.carried(Path::new(&self.settings.get(setting)?), installation)
    }

    /// Whether the file may be for the cluster that presents the certificate with this SHA-256 digest.
    pub(super) fn is_for(&self, fingerprint: &str, installation: &Installation) -> bool {
        let pins = || {
            let pinned =
                pem::certificates(&self.named_by("incus_server_cert", installation)?.content).ok()?;
            let presented = parse_fingerprint(fingerprint)?;
            Some(pinned.iter().any(|der| CertificateSummary::from_der(der).sha256 == presented))
        };
        pins().unwrap_or(true)
    }

    /// The files that the settings or the map need, and that are not carried.
    pub(super) fn left_out(&self, installation: &Installation) -> BTreeSet<PathBuf> {
        let map = self.named_by("bmc_map", installation).map(|map| map.content);
        let paths = needed_files(installation, &self.settings, map.as_deref()).into_iter();
        paths.filter(|path| self.carried(path, installation).is_none()).collect()
    }

    /// Says which BMCs and accounts the host has and the file has not, or not in the same form.
    fn losses(&self, host: &Host) -> Option<String> {
        let own = |path| host.files.get(&path).map(|file| file.content.as_slice()).unwrap_or_default();
        let new = |setting| self.named_by(setting, &host.installation).map(|file| file.content);
        let (mut lost, mut added) = (Vec::new(), Vec::new());
        let map = |bytes: &[u8]| BmcMap::parse(bytes, &[]).ok();
        if let (Some(own), Some(new)) = (map(own(host.map_file())), new("bmc_map").as_deref().and_then(map)) {
            let members = own.iter().filter(|(member, entry)| new.get(member) != Some(entry));
            lost.extend(members.map(|(member, _)| format!("the BMC of {member}")));
        }
        let accounts = |bytes: &[u8]| user_file::parse(&apelora_text::decode(bytes).ok()?).ok();
        if let (Some(own), Some(new)) =
            (accounts(own(host.user_file())), new("http_basic_user_file").as_deref().and_then(accounts))
        {
            let names = own.iter().filter(|(name, account)| new.get(*name) != Some(account));
            lost.extend(names.map(|(name, _)| format!("the account {name}")));
            added.extend(new.into_keys().filter(|name| !own.is_empty() && !own.contains_key(name)));
        }
        let path = passwords_path(&host.installation, &host.settings);
        let carried = self.carried(&path, &host.installation).and_then(|file| passwords(&file.content));
        if let (Some(own), Some(new)) = (passwords(own(path)), carried) {
            let names = own.iter().filter(|(name, password)| new.get(*name) != Some(password));
            lost.extend(names.map(|(name, _)| format!("the password {name}")));
        }
        let effects = [("changes or removes", lost), ("adds the accounts", added)];
        let effects = effects.into_iter().filter(|(_, names)| !names.is_empty());
        let effects: Vec<_> = effects.map(|(verb, names)| format!("{verb} {}", list(names))).collect();
        (!effects.is_empty()).then(|| {
            format!(
                "The join file {}. Go on only if it is newer than this host's files.",
                effects.join(", and ")
            )
        })
    }

    /// Whether the file has accounts, and none for root.
    pub(super) fn lacks_login(&self) -> bool {
        self.login.is_none() && self.settings.get("http_basic_user_file").is_some()
    }

    /// Plans `setup --join`. `member` is the member that this host is.
    pub(super) fn plan(&self, host: &Host, member: Option<&str>) -> Result<Plan, String> {
        let mut plan = Plan::default();
        let mut settings = self.settings.clone();
        OWN_SETTINGS.iter().for_each(|name| settings.copy_from(&host.settings, name));
        if let Some(member) = member.filter(|member| *member != host.name && settings.get("host").is_none()) {
            settings.set("host", &json!(member));
        }
        let is_new_database = settings.get(DATABASE_URL) != Some(host.database_url());
        let (mut before, mut after) = (Vec::new(), Vec::new());
        match (&self.galera, &host.galera) {
            (Some(pem), None) => {
                plan.steps.extend((!host.has_mariadb).then_some(Step::InstallMariadb));
                // `apelora-galera` names the database itself, once it has joined.
                settings.set_variable(DATABASE_URL, None);
                let file = StoredFile { content: pem.clone().into_bytes(), readers: Readers::Nobody };
                after.push(Step::Write {
                    path: host.installation.root().join(GALERA_PEM),
                    file,
                    backup: None,
                });
                after.push(Step::JoinGalera(galera_hosts(pem)));
            }
            (Some(pem), Some(own)) if pem != own => {
                return Err(format!(
                    "this host belongs to another replicated database, on {}. `apelora setup` is for one host only, and \
                     the others join it. See 'Start again on a host' in three-servers.md",
                    list(galera_hosts(own))
                ));
            }
            (Some(pem), Some(_)) if is_new_database => before.push(Step::RejoinGalera(galera_hosts(pem))),
            _ => {}
        }
        if is_new_database && host.services.are_used {
            plan.steps.push(Step::StopServices { moving_from: None });
        }
        if is_new_database && host.has_sqlite_data {
            plan.notes.push(format!(
                "This host has data of its own in {}. The file stays, but its holds and locks no longer count.",
                host.database_url()
            ));
        }
        let is_dry = |settings: &Settings| {
            settings.get("dry_run").and_then(|value| config::truth(&value)) == Some(true)
        };
        match (host.is_live() && !is_dry(&host.settings), is_dry(&settings)) {
            (false, false) => plan.notes.push(NO_DRY_RUN.to_owned()),
            (true, true) => plan.notes.push(
                "The worker of this host will be in a dry run like the others, unless `apelora enable` was run.".to_owned(),
            ),
            _ => {}
        }
        plan.steps.extend(before);

        plan.notes.extend(self.losses(host));

        // The package's own files are not worth a copy.
        let is_configured = host.settings.values().iter().map(BTreeMap::len).sum::<usize>() > 1;
        for (name, carried) in &self.files {
            let (path, file) = (host.installation.file("").join(name), carried.stored());
            let old = host.files.get(&path);
            if let Some(file) = file.filter(|file| old.is_none_or(|old| old.content != file.content)) {
                plan.steps.push(Step::Write { backup: backup(host, &path), path, file });
            }
        }
        let (old, new) = (host.settings.values(), settings.values());
        for index in (0..NAMES.len()).filter(|index| old[*index] != new[*index]) {
            let file =
                StoredFile { content: settings.texts()[index].into(), readers: settings_readers(index) };
            let path = host.installation.file(NAMES[index]);
            plan.steps.push(Step::Write {
                backup: backup(host, &path).filter(|_| is_configured),
                path,
                file,
            });
        }
        plan.steps.extend(after);
        let needs_restart = !plan.steps.is_empty();
        let own_login = host.login.as_ref().and_then(|login| login.account.as_ref());
        if !host.has_foreign_login() && own_login != self.login.as_ref() {
            plan.steps.extend(self.login.clone().map(Step::StoreLogin));
        }
        Ok(finish(plan, host, needs_restart, true))
    }
}

impl CarriedFile {
    fn stored(&self) -> Option<StoredFile> {
        Some(StoredFile { content: BASE64_STANDARD.decode(&self.base64).ok()?, readers: self.readers })
    }
}

/// A free name for the copy of a file that is replaced, if the host has that file.
fn backup(host: &Host, path: &Path) -> Option<PathBuf> {
    let endings = std::iter::once(String::new()).chain((2..).map(|number: u32| format!("-{number}")));
    let mut names = endings.map(|ending| path.with_added_extension(format!("before-join{ending}")));
    names.find(|name| !host.files.contains_key(name)).filter(|_| host.files.contains_key(path))
}
