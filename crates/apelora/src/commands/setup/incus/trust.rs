//! Moves the cluster's trust from the workers of a lost installation to those of the restored one.

use std::fs;
use std::path::{Path, PathBuf};

use apelora_http::pem;
use apelora_sharing::{hex, restore};
use apelora_worker::IncusConfig;
use apelora_worker::enrolment::{self, Token};

use super::{Connection, new_identity, pin_file, views};
use crate::command_error::CommandError;
use crate::commands::setup::say;
use crate::config::Installation;
use crate::local::files::{Files, Readers, at};
use crate::local::host::Host;
use crate::sharing::https::first_certificate;
use crate::sharing::state::{Installed, State};
use crate::system::single_thread_runtime;

pub(in crate::commands::setup) const IDENTITY_FILES: [&str; 2] = ["incus-client.crt", "incus-client.key"];

/// The files of a client certificate.
#[derive(Clone)]
pub(in crate::commands::setup) struct Identity {
    pub(in crate::commands::setup) certificate: PathBuf,
    pub(in crate::commands::setup) key: PathBuf,
}

impl Identity {
    /// The new one of a restore that is not finished. A repeat goes on with it.
    pub(in crate::commands::setup) fn pending(files: &Files) -> Self {
        let [certificate, key] = IDENTITY_FILES.map(|name| State(files).path(name));
        Self { certificate, key }
    }

    fn usual(files: &Files) -> Self {
        let [certificate, key] = IDENTITY_FILES.map(|name| files.installation.file(name));
        Self { certificate, key }
    }

    fn exists(&self) -> bool {
        self.certificate.exists() && self.key.exists()
    }

    pub(super) fn make(&self, files: &Files, readers: Readers) -> Result<(), CommandError> {
        let (certificate, key) = new_identity().map_err(|error| CommandError::from_error(&error))?;
        files.write(&self.key, key.as_bytes(), readers)?;
        files.write(&self.certificate, certificate.as_bytes(), readers)
    }

    fn copy_to(&self, other: &Self, files: &Files, readers: Readers) -> Result<(), CommandError> {
        let pairs = [(&self.certificate, &other.certificate), (&self.key, &other.key)];
        pairs
            .into_iter()
            .try_for_each(|(from, to)| files.replace(to, &fs::read(from).map_err(at(from))?, readers))
    }
}

/// When this host's installation was restored; 0 if it never was.
pub(super) fn restored_at(installation: &Installation) -> u64 {
    Installed::read(installation).map_or(0, |own| restore::restored_at(&own.installation))
}

fn fingerprint(path: &Path) -> Option<String> {
    Some(hex(&first_certificate(fs::read(path).ok()?)?.sha256))
}

fn ask<T>(what: &str, request: impl Future<Output = Result<T, String>>) -> Result<T, CommandError> {
    single_thread_runtime()?
        .block_on(request)
        .map_err(|causes| CommandError::escaped(format_args!("{what}: {causes}")))
}

impl Connection {
    pub(in crate::commands::setup) fn with_identity(&self, Identity { certificate, key }: Identity) -> Self {
        let https =
            IncusConfig { client_cert: Some(certificate), client_key: Some(key), ..self.https.clone() };
        Self { https, ..self.clone() }
    }

    /// The way to the cluster that has the most rights.
    fn door(&self) -> &IncusConfig {
        self.socket.as_ref().unwrap_or(&self.https)
    }

    /// Finds the certificate of an installation that was restored after the time `known`, unless `own` is trusted.
    pub(in crate::commands::setup) fn later_restore(
        &self,
        known: u64,
        own: Option<&Path>,
    ) -> Result<Option<String>, CommandError> {
        let trusted =
            ask("the cluster's trusted certificates cannot be read", enrolment::trusted(self.door()))?;
        let own = own.and_then(fingerprint);
        let is_trusted = trusted.iter().any(|it| own.as_ref() == Some(&it.fingerprint));
        Ok(trusted
            .into_iter()
            .map(|it| it.name)
            .find(|name| !is_trusted && enrolment::restored_at(name) > Some(known)))
    }

    /// Keeps a host of a lost installation from having itself trusted again through its socket.
    pub(in crate::commands::setup) fn refuse_if_superseded(&self, host: &Host) -> Result<(), CommandError> {
        if self.socket.is_none() || host.settings.get("bmc_map").is_none() {
            return Ok(());
        }
        match self.later_restore(restored_at(&host.installation), self.https.client_cert.as_deref())? {
            None => Ok(()),
            Some(name) => Err(CommandError::escaped(format_args!(
                "the installation was restored without this host; run `apelora host leave`, and join it by a token. If the \
                 restored one is gone, remove {name} from the cluster's trusted certificates"
            ))),
        }
    }

    /// In PKI mode, only a person can get the certificate that replaces `old`.
    pub(in crate::commands::setup) fn check_pki(
        &self,
        files: &Files,
        old: &Identity,
    ) -> Result<(), CommandError> {
        let own = Identity::usual(files);
        let is_new = own.exists() && fingerprint(&own.certificate) != fingerprint(&old.certificate);
        match self.with_identity(own).pki_refusal().filter(|_| !is_new) {
            Some(refusal) => Err(CommandError::Failed(format!(
                "{refusal}. It must be a new one, because the restore withdraws that of the copy"
            ))),
            None => Ok(()),
        }
    }

    /// Has a new certificate trusted, withdraws those of the old workers, and then stores the new one.
    pub(in crate::commands::setup) fn replace_trust(
        &self,
        files: &Files,
        host: &Host,
        (old, name): (&Identity, &str),
        token: Option<&Token>,
    ) -> Result<(), CommandError> {
        let (pending, usual) = (Identity::pending(files), Identity::usual(files));
        if self.authority.is_some() {
            usual.copy_to(&pending, files, Readers::Nobody)?;
        } else if !pending.exists() {
            pending.make(files, Readers::Nobody)?;
        }
        let chain = pem::certificates(&fs::read(&pending.certificate)?).map_err(CommandError::escaped)?;
        if let Some(leaf) = chain.first().filter(|_| token.is_none()) {
            ask("the cluster has not taken the new certificate", enrolment::trust(self.door(), name, leaf))?;
        }
        let mut new = self.with_identity(pending.clone());
        new.https.server_cert = pin_file(host);
        (_, new.https.urls) = new.enrol(files, token)?;
        new.withdraw_others(old)?;
        pending.copy_to(&usual, files, Readers::Worker)?;
        new.with_identity(usual).store(files, &new.https.urls)
    }

    /// The old workers may have had a newer certificate than `old`, so those with Apelora's names go too.
    fn withdraw_others(&self, old: &Identity) -> Result<(), CommandError> {
        let (own, copied) =
            (self.https.client_cert.as_deref().and_then(fingerprint), fingerprint(&old.certificate));
        let (door, failure) = (self.door(), "the old workers' trust cannot be withdrawn");
        for it in ask(failure, enrolment::trusted(door))? {
            let is = |fingerprint: &Option<String>| fingerprint.as_ref() == Some(&it.fingerprint);
            if !is(&own) && (is(&copied) || enrolment::restored_at(&it.name).is_some()) {
                ask(failure, enrolment::withdraw(door, &it.fingerprint))?;
                say("", &format!("The cluster no longer trusts {} ({:.12}).", it.name, it.fingerprint))?;
            }
        }
        let answers = views(&self.with_identity(old.clone()).https).unwrap_or_default();
        match answers.iter().flatten().next().filter(|_| own != copied) {
            None => Ok(()),
            Some(view) => Err(CommandError::escaped(format_args!(
                "{} still accepts the old workers' certificate. {}",
                view.server.name,
                withdrawal_advice(view.server.is_lxd, copied.as_deref())
            ))),
        }
    }
}

/// Explains how to withdraw a certificate that the cluster trusts, but does not list.
fn withdrawal_advice(is_lxd: bool, fingerprint: Option<&str>) -> String {
    const OTHER_CAUSES: &str = "there, or revoke the certificate if the cluster trusts its authority";
    if !is_lxd {
        return format!("Restart Incus {OTHER_CAUSES}");
    }
    // LXD omits its identities from the list of certificates.
    format!(
        "If `lxc auth identity list` has it, run `lxc auth identity delete tls/{}`. Otherwise restart LXD {OTHER_CAUSES}. \
         Then repeat this",
        fingerprint.unwrap_or("FINGERPRINT")
    )
}

#[cfg(test)]
mod tests {
    use super::withdrawal_advice;

    #[test]
    fn advice_names_the_identity_only_on_lxd() {
        assert!(withdrawal_advice(true, Some("ab12")).contains("`lxc auth identity delete tls/ab12`"));
        assert!(!withdrawal_advice(false, Some("ab12")).contains("identity"));
    }
}
