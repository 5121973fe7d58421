//! Works out what this host gets of a copy of `/etc/apelora`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::PathBuf;

use apelora_server::user_file::HOST_ACCOUNTS;
use apelora_sharing::{Items, Key};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde_json::json;

use super::copy::{ConfigCopy, IDENTITY};
use super::database::Source;
use super::refusal;
use crate::command_error::CommandError;
use crate::commands::setup::incus::Cluster;
use crate::commands::setup::step::list;
use crate::config::SavedAccount;
use crate::local::files::{Files, StoredFile, settings_readers};
use crate::local::host::{Host, UNFINISHED};
use crate::local::network;
use crate::local::settings::{DATABASE_URL, NAMES, OWN_SETTINGS, Settings};
use crate::local::snapshot::{Snapshot, named_files, passwords_path, path_of};
use crate::sharing::check::check_settings;
use crate::sharing::file_check::check_named_files;
use crate::sharing::https::{self, AUTHORITY_FILE, Https, SERVER_FILE};
use crate::sharing::install::{HEAD_FILE, is_kept_copy, readers_of_file};
use crate::sharing::state::State;
use crate::sharing::{network_lease, root_login};

/// The files that a restore makes anew, or that are no longer used.
const MADE_ANEW: [&str; 8] = [
    "join.json",
    UNFINISHED,
    HEAD_FILE,
    HOST_ACCOUNTS,
    root_login::FILE,
    network_lease::FILE,
    AUTHORITY_FILE,
    SERVER_FILE,
];

/// The files for this host, by their paths.
pub(super) type Written = BTreeMap<PathBuf, StoredFile>;

impl ConfigCopy {
    /// Returns the files for the host `name`, if its services could use them.
    pub(super) fn for_host(
        &self,
        host: &Host,
        name: &str,
        source: &Source,
        files: &Files,
        notes: &mut Vec<String>,
    ) -> Result<Written, CommandError> {
        let Snapshot { installation, files: copied, .. } = &self.old;
        let mut settings = self.settings_for(host, name, notes);
        if let Source::External(url) = source
            && settings.database_url() != *url
        {
            settings.set_variable(DATABASE_URL, Some(url));
        }
        let own =
            ["tls_cert", "tls_key"].into_iter().filter_map(|name| path_of(installation, &settings, name));
        let mut wanted: BTreeSet<_> =
            named_files(installation, &settings, copied).into_iter().cloned().collect();
        wanted.extend(own.chain([passwords_path(installation, &settings)]));
        let (mut written, mut items, mut others) = (Written::new(), Items::new(), Vec::new());
        for (path, file) in copied.iter().filter(|(path, _)| !self.is_identity(path)) {
            let name = path.strip_prefix(installation.file("")).unwrap_or(path).to_string_lossy();
            if wanted.contains(path) {
                items.insert(Key::File(name.to_string()), BASE64_STANDARD.encode(&file.content));
                let readers = readers_of_file(installation, &settings, &name);
                written.insert(path.clone(), StoredFile { readers, ..file.clone() });
            } else if !path.exists() && !is_kept_copy(&name) && !MADE_ANEW.iter().any(|it| path.ends_with(it))
            {
                others.push(name);
            }
        }
        notes.extend(
            (!others.is_empty())
                .then(|| format!("No setting names these files, so they are left out: {}.", list(others))),
        );
        for (index, text) in settings.texts().into_iter().enumerate() {
            let file = StoredFile { content: text.into(), readers: settings_readers(index) };
            written.insert(installation.file(NAMES[index]), file);
        }
        // A later step sets these anew.
        IDENTITY.into_iter().chain(["incus_url", "incus_server_cert"]).for_each(|name| settings.unset(name));
        check_settings(files, &settings, &items)
            .and_then(|()| check_named_files(files, &settings, &items, |_| true))
            .map_err(|problem| refusal(format!("the copy's settings: {problem}")))?;
        Ok(written)
    }

    /// A setting that belongs to one host is taken only from that host's copy, and only if this one has not set it.
    fn settings_for(&self, host: &Host, name: &str, notes: &mut Vec<String>) -> Settings {
        let login =
            self.text_of(root_login::FILE).and_then(|json| serde_json::from_str::<SavedAccount>(&json).ok());
        let is_own_copy = login.is_none_or(|login| login.user == root_login::user(name));
        let (mut settings, mut left_out) = (self.old.settings.clone(), Vec::new());
        // The restore disables HA.
        settings.unset(crate::upgrade::dry_run::NAME);
        if self.has_https() {
            https::set(&mut settings, false, &host.installation);
        }
        for setting in OWN_SETTINGS {
            let is_foreign = |it: &String| {
                it.parse::<SocketAddr>()
                    .is_ok_and(|it| !it.ip().is_unspecified() && !network::is_own(it.ip()))
            };
            let is_usable = |it: &String| {
                !is_foreign(it)
                    && (is_own_copy || setting.ends_with("listen") && settings.get("tls_cert").is_none())
            };
            if host.settings.get(setting).is_some_and(|it| !is_foreign(&it)) || setting == "host" {
                settings.copy_from(&host.settings, setting);
            } else if settings.get(setting).is_some_and(|it| !is_usable(&it)) {
                settings.unset(setting);
                left_out.push(setting);
            }
        }
        if name != host.name || settings.get("host").is_some() {
            settings.set("host", &json!(name));
        }
        notes.extend((!left_out.is_empty()).then(|| {
            format!("These settings were for another host or address, and are left out: {}.", list(left_out))
        }));
        settings
    }

    fn has_https(&self) -> bool {
        self.named("tls_cert") == Some(self.old.installation.file(SERVER_FILE))
    }

    /// Returns the value of [`Key::Https`]. The key of Apelora's authority is in no copy, but a survivor still has it.
    pub(super) fn https(
        &self,
        files: &Files,
        cluster: &Cluster,
        notes: &mut Vec<String>,
    ) -> Result<Option<String>, CommandError> {
        let Some(served) = self.text_of(SERVER_FILE).filter(|_| self.has_https()) else { return Ok(None) };
        let kept = State(files).joined_if_whole()?.and_then(|old| Https::of(&old));
        let https = match (Https::issued_names(&served), kept) {
            (None, _) => {
                notes.push("To have renewals of your certificate followed, repeat `apelora https enable` with its files.".to_owned());
                Https {
                    certificate: served,
                    key: String::new(),
                    authority: None,
                    names: Vec::new(),
                    source: None,
                }
            }
            (Some(_), Some(kept)) if kept.authority.is_some() => kept,
            (Some(names), _) => {
                notes.push(format!(
                    "HTTPS gets a new authority. Install /etc/apelora/{AUTHORITY_FILE} on each device again."
                ));
                let mut constraints = https::own_constraints();
                for server in &cluster.servers {
                    constraints.add_host(&server.name);
                    if let Some(address) = server.address {
                        constraints.add_name(&address.to_string());
                    }
                }
                for name in names.iter().chain([&cluster.host_name]) {
                    constraints.add_name(name);
                }
                Https { names, ..Https::new_authority(&constraints)? }
            }
        };
        Ok(Some(json!(https).to_string()))
    }
}
