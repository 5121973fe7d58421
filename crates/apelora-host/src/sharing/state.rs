//! What a host keeps in `/var/lib/apelora-agent`.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use apelora_http::ClientIdentity;
use apelora_sharing::agreement::keep;
use apelora_sharing::{
    Database, Edits, Host, Invitation, Items, Key, Role, TOKEN_LIFETIME, Token, Version, Wish, edits_between,
};
use rcgen::{CertificateParams, KeyPair, PKCS_ECDSA_P256_SHA256};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::protocol::{Proposal, Refusal};
use crate::command_error::CommandError;
use crate::config::Installation;
use crate::file_update::Staged;
use crate::local::files::{Files, Readers, at, optional};
use crate::local::settings::{Settings, is_sqlite};
use crate::local::snapshot::{Snapshot, is_local_mariadb};
use crate::system;

const IDENTITY: &str = "identity.pem";
const CONFIGURATION: &str = "configuration.json";
const INSTALLED: &str = "installed.json";
const INVITATIONS: &str = "invitations.json";
pub(super) const PROPOSAL: &str = "proposal-";
const USED_TOKEN: &str = "used-token.json";
const LEFT: &str = "left.json";
const RESTORED: &str = "restored.json";
const UNDO: &str = "undo.json";
const UNFINISHED_ROLE: &str = "unfinished-role.json";
const TOKENS_PENDING: &str = "tokens-pending.json";
/// How long a token is remembered after its end, so that its error can say why it does not work.
const REMEMBERED: Duration = Duration::from_secs(7 * 86_400);

/// This host's name, and the version that its files have.
#[derive(Clone, Serialize, Deserialize)]
pub struct Joined {
    pub name: String,
    pub version: Version,
}

/// The part of [`Joined`] that the services and the shutdown script may read.
#[derive(Serialize, Deserialize)]
pub struct Installed {
    pub installation: String,
    pub(crate) number: u64,
    pub role: Option<Role>,
}

/// Who must still run `apelora setup` on a host that was given the role of a worker.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Finisher {
    Person,
    Agent,
}

/// The folder. Only root may read its files, except for [`Installed`].
pub struct State<'a>(pub &'a Files);

pub(super) fn read<T: DeserializeOwned>(path: &Path) -> Result<Option<T>, CommandError> {
    // The parser's message could quote a secret.
    let parse = |json: Vec<u8>| serde_json::from_slice(&json).map_err(|_| io::Error::other("it is damaged"));
    optional(fs::read(path).and_then(parse)).map_err(at(path))
}

impl Installed {
    pub fn read(installation: &Installation) -> Option<Self> {
        read(&installation.agent_folder().join(INSTALLED)).ok().flatten()
    }
}

impl Joined {
    /// This host with another version, in which its key may have another name.
    pub(super) fn with(&self, version: Version) -> Self {
        let roster = version.roster();
        let renamed = self
            .host()
            .filter(|_| !roster.hosts.contains_key(&self.name))
            .and_then(|own| roster.find(own.key).filter(|(_, host)| host.address == own.address));
        Self { name: renamed.map_or(&self.name, |(name, _)| name).clone(), version }
    }

    /// This host's entry. It has none once it was removed.
    pub fn host(&self) -> Option<Host> {
        self.version.roster().hosts.remove(&self.name)
    }

    pub fn role(&self) -> Option<Role> {
        self.host().map(|host| host.role)
    }

    /// The hosts that run a worker. Only their agents have the whole configuration and the database.
    pub fn workers(&self) -> impl Iterator<Item = (String, Host)> + use<> {
        self.version.roster().hosts.into_iter().filter(|(_, host)| host.role == Role::Worker)
    }

    pub(crate) fn other_workers(&self) -> impl Iterator<Item = (String, Host)> {
        self.workers().filter(|(name, _)| *name != self.name)
    }

    /// Whether no other host has joined. Then this host's files count as they are, whoever writes them.
    pub fn is_alone(&self) -> bool {
        self.version.roster().hosts.len() == 1
    }

    /// Returns the parts for which the files say something else than the version.
    pub fn edits(&self, local: &Items) -> Edits {
        let mut edits = edits_between(self.version.items(), local);
        // Once other hosts use the replicated database, only `apelora host` changes it, unless they all leave it.
        let has_left = database_of(self.version.items()) == Database::Replicated
            && database_of(local) == Database::External
            && !is_local_mariadb(&Settings::of(local));
        let is_open = self.is_alone() || has_left || !self.version.items().contains_key(&Key::DatabaseHosts);
        edits.retain(|key, _| {
            is_in_files(key) || is_open && matches!(key, Key::DatabaseHosts | Key::DatabaseKey)
        });
        edits
    }
}

/// Whether a person can edit this part in `/etc/apelora`.
pub const fn is_in_files(key: &Key) -> bool {
    matches!(
        key,
        Key::Setting(_) | Key::ServerVariable(_) | Key::WorkerVariable(_) | Key::File(_) | Key::Password(_)
    )
}

/// The kind of database that a whole configuration names.
pub fn database_of(items: &Items) -> Database {
    match () {
        () if items.contains_key(&Key::DatabaseKey) => Database::Replicated,
        () if is_sqlite(&Settings::of(items).database_url()) => Database::File,
        () => Database::External,
    }
}

impl State<'_> {
    pub fn path(&self, name: &str) -> PathBuf {
        self.0.installation.agent_folder().join(name)
    }

    fn stage(&self, name: &str, value: &impl Serialize, readers: Readers) -> Result<Staged, CommandError> {
        self.0.stage(&self.path(name), &serde_json::to_vec(value).map_err(io::Error::from)?, readers)
    }

    pub(super) fn write(&self, name: &str, value: &impl Serialize) -> Result<(), CommandError> {
        self.stage(name, value, Readers::Nobody)?.commit().map_err(at(&self.path(name)))
    }

    /// Returns `None` if this host shares nothing.
    pub fn joined(&self) -> Result<Option<Joined>, CommandError> {
        read(&self.path(CONFIGURATION)).map_err(|error| match self.joined_if_whole() {
            Ok(_) => CommandError::Failed(format!(
                "{error}. Join this host again: stop apelora-agent here, and get a token with `apelora host add` on another. \
                 If no other runs a worker, see restore.md"
            )),
            Err(_) => error,
        })
    }

    /// Like [`Self::joined`], for those who replace the version. A damaged one counts as none.
    pub fn joined_if_whole(&self) -> Result<Option<Joined>, CommandError> {
        let path = self.path(CONFIGURATION);
        Ok(optional(fs::read(&path)).map_err(at(&path))?.and_then(|json| serde_json::from_slice(&json).ok()))
    }

    /// Like [`Self::joined`], for a command that cannot do without.
    pub fn required(&self) -> Result<Joined, CommandError> {
        self.refuse_if_left()?;
        self.joined()?.ok_or_else(|| {
            CommandError::escaped(
                "this host shares no configuration; run the command on a host that has joined, or if there is none, \
                 begin with:",
            )
            .advising("apelora config share")
        })
    }

    /// Whether `host leave` was run, or a restore has begun. The host's files then belong to no running installation.
    pub fn has_left(&self) -> bool {
        self.path(LEFT).exists()
    }

    pub fn refuse_if_left(&self) -> Result<(), CommandError> {
        match self.has_left() {
            true => Err(CommandError::escaped(
                "this host has left its installation, or its restore is not finished. Run `apelora setup --join TOKEN`, or \
                 `apelora setup --restore` as restore.md says",
            )),
            false => Ok(()),
        }
    }

    /// Also deletes this host's key. Otherwise a host of the old installation would believe what this one later says.
    pub fn leave(&self) -> Result<(), CommandError> {
        self.write(LEFT, &())?;
        [IDENTITY, INVITATIONS, TOKENS_PENDING, USED_TOKEN, UNDO, RESTORED]
            .into_iter()
            .try_for_each(|name| self.remove(name))?;
        self.drop_proposals(u64::MAX);
        self.set_finisher(None)
    }

    /// Notes that the host's files are those of an installation again.
    pub fn arrive(&self) -> Result<(), CommandError> {
        self.remove(LEFT)
    }

    /// Whether this host's installation was restored here from these files.
    pub fn was_restored_from(&self, sources: &[PathBuf]) -> bool {
        !self.has_left()
            && read::<Vec<PathBuf>>(&self.path(RESTORED)).ok().flatten().as_deref() == Some(sources)
    }

    pub fn set_restored_from(&self, sources: &[PathBuf]) -> Result<(), CommandError> {
        self.write(RESTORED, &sources)
    }

    pub fn remove(&self, name: &str) -> Result<(), CommandError> {
        let path = self.path(name);
        optional(fs::remove_file(&path)).map(drop).map_err(at(&path))
    }

    /// Reads the version and the files of the same moment.
    pub fn with_files(&self) -> Result<(Joined, Snapshot), CommandError> {
        self.required()?;
        let _lock = self.lock()?;
        Ok((self.required()?, Snapshot::read(self.0)?))
    }

    /// Waits until nobody else reads or changes the version together with the files.
    pub(crate) fn lock(&self) -> Result<File, CommandError> {
        let path = self.path(IDENTITY);
        File::open(&path).and_then(|file| file.lock().map(|()| file)).map_err(at(&path))
    }

    /// Prepares the files that say which version this host has.
    pub(crate) fn stage_joined(&self, joined: &Joined) -> Result<[Staged; 2], CommandError> {
        let Version { installation, number, .. } = &joined.version;
        let installed =
            Installed { installation: installation.clone(), number: *number, role: joined.role() };
        Ok([
            self.stage(INSTALLED, &installed, Readers::Services)?,
            self.stage(CONFIGURATION, joined, Readers::Nobody)?,
        ])
    }

    pub fn has_identity(&self) -> bool {
        self.path(IDENTITY).exists()
    }

    /// Returns this host's certificate and key, and makes them if it has none.
    pub fn identity(&self) -> Result<ClientIdentity, CommandError> {
        let path = self.path(IDENTITY);
        if !self.has_identity() {
            self.0.write(&path, new_identity()?.as_bytes(), Readers::Nobody)?;
        }
        ClientIdentity::from_files(&path, &path).map_err(CommandError::escaped)
    }

    pub(crate) fn invitations(&self) -> Result<Vec<Invitation>, CommandError> {
        Ok(read(&self.path(INVITATIONS))?.unwrap_or_default())
    }

    /// Issues a token with which the host `name` can join through this host's agent. `by` is the requesting host.
    ///
    /// It only writes a local file. The agent checks the database when the token is used.
    pub fn issue_token(
        &self,
        joined: &Joined,
        by: &str,
        name: String,
        wish: Wish,
    ) -> Result<Token, CommandError> {
        let own = joined.host().ok_or_else(|| CommandError::escaped("this host was removed"))?;
        let (secret, now) = (system::random()?, system::unix_time());
        // Both the agent and `apelora setup` update the file.
        let _lock = self.lock()?;
        let mut invitations = self.invitations()?;
        invitations.retain(|old| old.issued_at + TOKEN_LIFETIME + REMEMBERED > now);
        let (digest, by) = (Invitation::digest_of(&secret), by.to_owned());
        invitations.push(Invitation { digest, name, wish, by, base: joined.version.number, issued_at: now });
        self.write(INVITATIONS, &invitations)?;
        Ok(Token { address: own.address, issuer: own.key, secret })
    }

    /// Whether `apelora setup` has created the first version here, but has not yet printed the join tokens.
    pub fn are_tokens_pending(&self) -> bool {
        self.path(TOKENS_PENDING).exists()
    }

    pub fn set_tokens_pending(&self, are_pending: bool) -> Result<(), CommandError> {
        if are_pending { self.write(TOKENS_PENDING, &()) } else { self.remove(TOKENS_PENDING) }
    }

    /// An installation stores its version, drops the proposals, and only then makes the version `known` to the agent.
    /// This reads the files in the opposite order, so it finds the version in one of them.
    pub(super) fn may_keep(&self, known: &Joined, proposal: &Proposal) -> Result<(), Refusal> {
        let kept = self.kept();
        keep(&self.joined_if_whole()?.as_ref().unwrap_or(known).version, kept, proposal)
    }

    /// Keeps a version that may come to count. The file's name must not give its digest away.
    pub(crate) fn keep_proposal(&self, proposal: &Proposal) -> Result<(), CommandError> {
        self.write(&format!("{PROPOSAL}{}", system::random_text()?), proposal)
    }

    pub(crate) fn kept(&self) -> Vec<Proposal> {
        self.proposals().map(|(_, proposal)| proposal).collect()
    }

    /// Deletes the kept versions that were made from an older one than `own`. They would undo changes.
    pub(crate) fn drop_proposals(&self, own: u64) {
        for (path, _) in self.proposals().filter(|(_, proposal)| proposal.is_outdated(own)) {
            // The next version tries again.
            drop(fs::remove_file(path));
        }
    }

    /// Deletes what killed agents have left of the files whose names begin with `start`. None may be in the making.
    pub(super) fn drop_unfinished(&self, start: &str) -> Result<(), CommandError> {
        let (folder, hidden) = (self.path(""), format!(".{start}"));
        let entries = fs::read_dir(&folder).into_iter().flatten().flatten();
        let mut left = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(&hidden));
        left.try_for_each(|entry| optional(fs::remove_file(entry.path())).map(drop)).map_err(at(&folder))
    }

    fn proposals(&self) -> impl Iterator<Item = (PathBuf, Proposal)> {
        let entries = fs::read_dir(self.path("")).into_iter().flatten().flatten();
        let entries = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(PROPOSAL));
        entries.filter_map(|entry| Some((entry.path(), read(&entry.path()).ok()??)))
    }

    /// Whether this host has joined with this token.
    pub fn has_used(&self, token: &Token) -> bool {
        read(&self.path(USED_TOKEN)).ok().flatten() == Some(Invitation::digest_of(&token.secret))
    }

    pub fn set_used(&self, token: &Token) -> Result<(), CommandError> {
        self.write(USED_TOKEN, &Invitation::digest_of(&token.secret))
    }

    /// The version from which this host's latest undo began, and the one to which it was to return.
    pub fn latest_undo(&self) -> Option<(u64, u64)> {
        read(&self.path(UNDO)).ok().flatten()
    }

    pub fn set_latest_undo(&self, from: u64, to: u64) -> Result<(), CommandError> {
        self.write(UNDO, &(from, to))
    }

    pub fn finisher(&self) -> Option<Finisher> {
        read(&self.path(UNFINISHED_ROLE)).ok().flatten()
    }

    pub fn set_finisher(&self, finisher: Option<Finisher>) -> Result<(), CommandError> {
        match finisher {
            Some(finisher) => self.write(UNFINISHED_ROLE, &finisher),
            None => self.remove(UNFINISHED_ROLE),
        }
    }

    /// Deletes everything. The host then shares nothing.
    pub(crate) fn forget(&self) -> Result<(), CommandError> {
        let folder = self.path("");
        let remove =
            |path: PathBuf| if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
        fs::read_dir(&folder)
            .and_then(|mut all| all.try_for_each(|entry| remove(entry?.path())))
            .map_err(at(&folder))
    }
}

/// Makes a self-signed certificate, and returns it with its key as PEM.
pub fn new_identity() -> Result<String, CommandError> {
    let key = new_key()?;
    let certificate =
        CertificateParams::default().self_signed(&key).map_err(|error| CommandError::from_error(&error))?;
    Ok(certificate.pem() + &key.serialize_pem())
}

/// Makes a key for TLS. It is P-256, because a handshake with P-384 takes `ring` many times as long.
pub(super) fn new_key() -> Result<KeyPair, CommandError> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(|error| CommandError::from_error(&error))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sharing::network_lease::tests::{host, install};

    #[test]
    fn a_version_is_not_given_up_while_it_is_being_installed() {
        let root = tempfile::tempdir().unwrap();
        let (files, first) = (host(root.path()), Version::first("site".into(), Items::new(), "k".into()));
        let [confirmed, rival] = [2, 3].map(|number| {
            let edits = Edits::from([(Key::Other(format!("part {number}")), Some(String::new()))]);
            first.next(number, 1, &edits, "k".into()).unwrap().unwrap()
        });
        let (state, known) = (State(&files), Joined { name: "s1".into(), version: first.clone() });
        let skipping = Proposal::new(&first, &rival, &confirmed.head());
        state.may_keep(&known, &skipping).unwrap();

        state.keep_proposal(&Proposal::new(&first, &confirmed, &first.head())).unwrap();
        assert!(matches!(state.may_keep(&known, &skipping), Err(Refusal::Final(_))));
        install(&files, &known.with(confirmed));
        assert!(keep(&known.version, state.kept(), &skipping).is_ok(), "what the agent knows is not enough");
        assert!(matches!(state.may_keep(&known, &skipping), Err(Refusal::Final(_))));
    }
}
