//! Reads a copy of `/etc/apelora`, and checks that it is whole.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use apelora_server::user_file::{self, HOST_ACCOUNTS};
use apelora_sharing::Items;
use serde_json::json;

use super::refusal;
use crate::command_error::CommandError;
use crate::commands::setup::incus::trust::Identity;
use crate::commands::setup::step::list;
use crate::local::files::Files;
use crate::local::host::Host;
use crate::local::settings::{NAMES, Settings};
use crate::local::snapshot::{Snapshot, files_left_out, path_of};
use crate::sharing::check::{check_files, missing_passwords};
use crate::sharing::install::{HEAD_FILE, HeadFile};
use crate::sharing::root_login;

pub(super) const IDENTITY: [&str; 2] = ["incus_client_cert", "incus_client_key"];

pub(super) struct ConfigCopy {
    pub(super) folder: PathBuf,
    /// Its files have the paths that they had on the old host.
    pub(super) old: Snapshot,
}

impl ConfigCopy {
    /// `given` may also be the folder into which an archive of `/etc` or `/` was unpacked.
    pub(super) fn read(given: &Path, files: &Files) -> Result<Self, CommandError> {
        let mut folders = ["", "apelora", "etc/apelora"].into_iter().map(|below| given.join(below));
        let folder = folders.find(|folder| folder.join(NAMES[0]).exists()).ok_or_else(|| {
            refusal(format!(
                "{} is no directory with {}. Give --restore the unpacked copy of /etc/apelora, and --backup the \
                 database's backup",
                given.display(),
                NAMES[0]
            ))
        })?;
        let (folder, installation) = (folder.canonicalize()?, files.installation.clone());
        let moved = files.read_folder(folder.clone())?.into_iter().filter_map(|(path, file)| {
            Some((installation.file("").join(path.strip_prefix(&folder).ok()?), file))
        });
        let old = Snapshot {
            settings: Settings::read_folder(&folder)?,
            files: moved.collect(),
            galera: None,
            installation,
        };
        let copy = Self { folder, old };
        copy.check()
            .map_err(|problem| refusal(format!("the copy in {}: {problem}", copy.folder.display())))?;
        Ok(copy)
    }

    fn check(&self) -> Result<(), CommandError> {
        let Snapshot { installation, settings, .. } = &self.old;
        // Without that setting, a worker uses the socket. A member has the map too, and no accounts of hosts.
        let is_member = self.text_of(root_login::FILE).is_some() && self.hosts().is_empty();
        if settings.get("incus_url").is_none() && (is_member || settings.get("bmc_map").is_none()) {
            return Err(CommandError::escaped(
                "these are the files of a host that ran no worker; name the copy of one that did. In a site without a \
                 cluster, put the files back, and run `apelora db restore`",
            ));
        }
        let items = self
            .old
            .items()
            .map_err(|_| CommandError::escaped("its BMC passwords are damaged; take another"))?;
        check_files(installation, settings, &Items::new(), &items)?;
        let listed =
            self.head_file().into_iter().flat_map(|it| it.files).map(|name| installation.file(&name));
        let mut missing: BTreeSet<_> = listed.filter(|path| !self.old.files.contains_key(path)).collect();
        missing.extend(files_left_out(installation, &items));
        missing.retain(|path| !path.exists() && !self.is_identity(path));
        match missing.is_empty() {
            true => Ok(()),
            false => Err(CommandError::escaped(format_args!(
                "it lacks files of the configuration; take a whole copy, or put them on this host: {}",
                list(missing.iter().map(|path| path.display()))
            ))),
        }
    }

    pub(super) fn named(&self, setting: &str) -> Option<PathBuf> {
        path_of(&self.old.installation, &self.old.settings, setting)
    }

    fn text(&self, path: &Path) -> Option<String> {
        apelora_text::decode(&self.old.files.get(path)?.content).ok()
    }

    pub(super) fn text_of(&self, name: &str) -> Option<String> {
        self.text(&self.old.installation.file(name))
    }

    /// Makes the paths in `text` lead into the copy.
    pub(super) fn relocated(&self, text: &str) -> String {
        text.replace(
            &*self.old.installation.file("").to_string_lossy(),
            &self.folder.join("").to_string_lossy(),
        )
    }

    /// The old workers' certificate for the cluster. The files may be missing.
    pub(super) fn identity(&self) -> Identity {
        let [certificate, key] = IDENTITY
            .map(|name| self.relocated(&self.named(name).unwrap_or_default().to_string_lossy()).into());
        Identity { certificate, key }
    }

    pub(super) fn is_identity(&self, path: &Path) -> bool {
        IDENTITY.iter().any(|name| self.named(name).as_deref() == Some(path))
    }

    /// Returns `host` with settings that reach the cluster as the old workers did.
    pub(super) fn seen_from(&self, host: &Host) -> Host {
        let mut settings = self.old.settings.clone();
        if let Some(pin) = settings.get("incus_server_cert") {
            settings.set("incus_server_cert", &json!(self.relocated(&pin)));
        }
        settings.copy_from(&host.settings, "host");
        Host { settings, ..host.clone() }
    }

    pub(super) fn head_file(&self) -> Option<HeadFile> {
        serde_json::from_str(&self.text_of(HEAD_FILE)?).ok()
    }

    /// The hosts whose root has an account.
    pub(super) fn hosts(&self) -> BTreeSet<String> {
        let text = self
            .named("http_basic_user_file")
            .and_then(|users| self.text(&users.with_file_name(HOST_ACCOUNTS)));
        let users = text.and_then(|text| user_file::parse(&text).ok()).unwrap_or_default().into_keys();
        users.filter_map(|user| Some(user.strip_prefix(&root_login::user(""))?.to_owned())).collect()
    }

    pub(super) fn members_without_password(&self) -> Result<BTreeSet<String>, CommandError> {
        Ok(missing_passwords(&self.old.installation, &self.old.items()?)
            .into_iter()
            .map(|(member, _)| member)
            .collect())
    }
}
