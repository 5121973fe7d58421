//! Loads the certificates and the storage lease file that the settings name, with the services' own loaders.

use std::path::{Path, PathBuf};

use apelora_http::{ClientIdentity, LeafCertificate, Trust};
use apelora_server::TlsFiles;
use apelora_sharing::{Items, Key};
use apelora_worker::storage_leases::load_hosts;

use super::draft::Scratch;
use crate::command_error::CommandError;
use crate::config::Installation;
use crate::local::files::{Files, Readers};
use crate::local::settings::Settings;
use crate::local::snapshot::{bmc_ca_files, content, file_key, map_file, path_of};

/// Checks the files that a change from `before` to `after` edits, or newly names. `settings` are this host's afterwards.
pub(super) fn check_change(
    files: &Files,
    settings: &Settings,
    before: &Items,
    after: &Items,
) -> Result<(), CommandError> {
    let (installation, old, new) = (&files.installation, Settings::of(before), Settings::of(after));
    let is_edited = |key: &Key| before.get(key) != after.get(key);
    let staged = StagedFiles { files, scratch: Scratch::new(files)?, items: after };
    staged.check_settings(settings, |setting| {
        old.get(setting) != new.get(setting)
            || file_key(installation, settings, setting).is_some_and(|key| is_edited(&key))
    })?;
    let named_before = map_ca_files(installation, before);
    staged
        .check_map(|path| !named_before.contains(path) || staged.key(path).is_some_and(|key| is_edited(&key)))
}

fn map_ca_files(installation: &Installation, items: &Items) -> Vec<PathBuf> {
    let map = map_file(installation, items).map(|(_, map)| map);
    bmc_ca_files(map.as_deref()).into_iter().map(PathBuf::from).collect()
}

/// Checks the files of the settings that `is_wanted` accepts. A file among `items` need not be in place yet.
///
/// # Errors
/// Fails if a service could not use one of them.
pub fn check_named_files(
    files: &Files,
    settings: &Settings,
    items: &Items,
    is_wanted: impl Fn(&str) -> bool,
) -> Result<(), CommandError> {
    let staged = StagedFiles { files, scratch: Scratch::new(files)?, items };
    staged.check_map(|_| is_wanted("bmc_map"))?;
    staged.check_settings(settings, is_wanted)
}

/// The files of a configuration, copied to where the loaders can read them.
struct StagedFiles<'a> {
    files: &'a Files,
    scratch: Scratch,
    items: &'a Items,
}

impl StagedFiles<'_> {
    fn check_settings(
        &self,
        settings: &Settings,
        is_wanted: impl Fn(&str) -> bool,
    ) -> Result<(), CommandError> {
        let file = |setting: &str| self.file_of(settings, setting);
        let single = |setting: &str| if is_wanted(setting) { file(setting) } else { Ok(None) };
        if let Some(path) = single("sanlock_hosts")? {
            self.explain("sanlock_hosts", load_hosts(&path))?;
        }
        if let Some(path) = single("incus_server_cert")? {
            self.explain("incus_server_cert", LeafCertificate::from_file(&path))?;
        }
        for setting in ["keystone_ca_file", "ca_file"] {
            if let Some(path) = single(setting)? {
                self.explain(setting, Trust::check_ca_file(&path))?;
            }
        }
        let pair = |cert: &str, key: &str| -> Result<_, CommandError> {
            Ok(if is_wanted(cert) || is_wanted(key) { file(cert)?.zip(file(key)?) } else { None })
        };
        if let Some((cert, key)) = pair("tls_cert", "tls_key")? {
            self.explain("HTTPS", TlsFiles { cert, key }.check())?;
        }
        if let Some((cert, key)) = pair("incus_client_cert", "incus_client_key")? {
            self.explain("incus_client_cert and incus_client_key", ClientIdentity::from_files(&cert, &key))?;
        }
        Ok(())
    }

    /// Checks the wanted CA files of the BMC map. Other checks report a missing file.
    fn check_map(&self, is_wanted: impl Fn(&PathBuf) -> bool) -> Result<(), CommandError> {
        for path in map_ca_files(&self.files.installation, self.items).into_iter().filter(is_wanted) {
            let copy = self.copy(&path)?;
            if copy.exists() {
                self.explain("ca_file in the BMC map", Trust::check_ca_file(&copy))?;
            }
        }
        Ok(())
    }

    /// Returns the file to load for a setting. Other checks report a missing file.
    fn file_of(&self, settings: &Settings, setting: &str) -> Result<Option<PathBuf>, CommandError> {
        let path =
            path_of(&self.files.installation, settings, setting).map(|path| self.copy(&path)).transpose()?;
        Ok(path.filter(|path| path.exists()))
    }

    fn key(&self, path: &Path) -> Option<Key> {
        Some(Key::File(path.strip_prefix(self.files.installation.file("")).ok()?.to_str()?.to_owned()))
    }

    /// Returns a copy of the new content of `path`, or `path` itself if the file is not shared.
    fn copy(&self, path: &Path) -> Result<PathBuf, CommandError> {
        let Some(key @ Key::File(name)) = &self.key(path) else { return Ok(path.to_owned()) };
        let Some(content) = content(self.items, key) else { return Ok(path.to_owned()) };
        self.files.write(&self.scratch.path(name), &content, Readers::Nobody)?;
        Ok(self.scratch.path(name))
    }

    /// Converts a loader's error, so that it names the operator's file instead of the copy.
    fn explain<T>(&self, subject: &str, loaded: Result<T, impl ToString>) -> Result<(), CommandError> {
        let (copies, originals) = (self.scratch.path(""), self.files.installation.file(""));
        loaded.map(drop).map_err(|error| {
            let problem = error.to_string().replace(&*copies.to_string_lossy(), &originals.to_string_lossy());
            CommandError::usage(format_args!("{subject}: {problem}"))
        })
    }
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;
    use base64::prelude::BASE64_STANDARD;

    use super::*;
    use crate::sharing::network_lease::tests::host;

    #[test]
    fn edit_that_a_service_cannot_load_is_refused() {
        let root = tempfile::tempdir().unwrap();
        let files = host(root.path());
        let [own, other] = [(); 2].map(|()| rcgen::generate_simple_self_signed(["s1".to_owned()]).unwrap());
        let (certificate, key) = (own.cert.pem(), own.signing_key.serialize_pem());
        let truncated = certificate.replace(certificate.lines().nth(3).unwrap(), "");
        let leases = r#"{"lockspaces": ["lvm_vg0"], "members": {"s1": {"host_ids": {"lvm_vg0": 1}}}}"#;
        let cases = [
            ("sanlock_hosts", leases, leases.replace("], ", "] ")),
            ("incus_server_cert", &certificate, truncated.clone()),
            ("keystone_ca_file", &certificate, truncated.clone()),
            ("tls_cert", &certificate, truncated.clone()),
            ("tls_key", &key, other.signing_key.serialize_pem()),
            ("incus_client_cert", &certificate, truncated),
            ("incus_client_key", &key, other.signing_key.serialize_pem()),
        ];
        let file = |name: &str, content: &str| (Key::File(name.to_owned()), BASE64_STANDARD.encode(content));
        let good: Items = cases.iter().map(|(name, content, _)| file(name, content)).collect();
        let mut settings = Settings::default();
        for (name, ..) in &cases {
            settings.set(name, &files.installation.file(name).to_string_lossy().into());
        }
        check_change(&files, &settings, &Items::new(), &good).unwrap();
        for (name, _, damaged) in &cases {
            let bad: Items = good.clone().into_iter().chain([file(name, damaged)]).collect();
            let refusal = check_change(&files, &settings, &good, &bad).unwrap_err().to_string();
            assert!(refusal.contains(&*files.installation.file(name).to_string_lossy()), "{refusal}");
            // An existing defect blocks no other change.
            check_change(&files, &settings, &bad, &bad).unwrap();
        }
    }
}
