//! The file in which `apelora login` keeps a server's address and an account.

use std::ffi::OsString;
use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use apelora_client::{Auth, ClientConfig, Trust, api_address};
use serde::{Deserialize, Serialize};

use super::error::UsageError;
use crate::file_update::write_file;

/// Maximum size of the file in bytes.
const FILE_MAX: u64 = 64 << 10;

/// What `apelora login` stores. It has no `Debug`, because it holds a password.
#[derive(Clone, Serialize, Deserialize)]
pub struct SavedLogin {
    pub endpoint: String,
    /// `None` for a server without authentication.
    pub account: Option<SavedAccount>,
    pub ca_file: Option<PathBuf>,
    pub plain_http: bool,
    /// The digest of the certificate of this host's own server, if that is the endpoint.
    #[serde(skip)]
    pub pin: Option<[u8; 32]>,
}

/// An `http_basic` account.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedAccount {
    pub user: String,
    pub password: String,
}

impl SavedAccount {
    pub fn auth(&self) -> Auth {
        Auth::HttpBasic { user: self.user.clone(), password: self.password.as_str().into() }
    }
}

impl SavedLogin {
    /// Returns the file's path, or `None` for a process without a home directory.
    pub fn path(environment: &[(OsString, OsString)]) -> Option<PathBuf> {
        let folder = |name: &str| {
            let (_, value) = environment.iter().find(|(key, _)| key == name)?;
            Some(PathBuf::from(value)).filter(|path| path.is_absolute())
        };
        let base = folder("XDG_CONFIG_HOME").or_else(|| Some(folder("HOME")?.join(".config")))?;
        Some(base.join("apelora/login.json"))
    }

    /// Reads the login of this user, if there is one.
    ///
    /// # Errors
    /// Fails if the file is damaged, or if others can read or change it.
    pub fn read(environment: &[(OsString, OsString)]) -> Result<Option<Self>, UsageError> {
        // A service may have a home directory that it cannot enter.
        let Some(path) = Self::path(environment).filter(|path| path.is_file()) else { return Ok(None) };
        Self::read_file(&path).map(Some).map_err(|problem| {
            UsageError::new(format_args!("{}: {problem}; run `apelora login` again", path.display()))
        })
    }

    /// Like [`Self::read`], but follows this host's server to HTTPS. Without a login, root has the host's account.
    pub(crate) fn read_or_root(environment: &super::EnvVars) -> Result<Option<Self>, UsageError> {
        let (saved, installation) = (Self::read(environment)?, super::Installation::new(environment));
        let Some(root) = crate::sharing::root_login::read(&installation) else { return Ok(saved) };
        let Ok(settings) = crate::local::settings::Settings::read(&installation) else {
            // A mistake in the services' file must not keep root from `status` or `disable`.
            return Ok(saved.or_else(|| Some(Self::at(apelora_client::DEFAULT_ENDPOINT.to_owned(), root))));
        };
        let (plain, pin) =
            (format!("http://{}", settings.own_server()), settings.own_server_pin(&installation));
        let is_forwarded = crate::upgrade::standby::is_forwarding(&installation);
        let login = saved
            .unwrap_or_else(|| Self::at(settings.get("endpoint").unwrap_or_else(|| plain.clone()), root));
        Ok(Some(match pin {
            Some(_) if login.endpoint == plain && !is_forwarded => {
                Self { endpoint: plain.replacen("http", "https", 1), pin, ..login }
            }
            _ => login,
        }))
    }

    const fn at(endpoint: String, account: SavedAccount) -> Self {
        Self { endpoint, account: Some(account), ca_file: None, plain_http: false, pin: None }
    }

    fn read_file(path: &Path) -> io::Result<Self> {
        if fs::metadata(path)?.permissions().mode() & 0o077 != 0 {
            return Err(io::Error::other("other users have access to it, so consider a new password"));
        }
        // The parser's message could quote the password.
        serde_json::from_str(&apelora_text::read_file(path, FILE_MAX)?)
            .map_err(|_| io::Error::other("it is damaged"))
    }

    /// Replaces the file at `path`.
    pub fn write(&self, path: &Path) -> io::Result<()> {
        if let Some(folder) = path.parent() {
            DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
        }
        write_file(path, serde_json::to_string_pretty(self)?.as_bytes(), None)
    }

    /// Completes `config` with this login, unless `config` names another server: that must not get the password.
    pub fn complete(self, config: ClientConfig) -> ClientConfig {
        let address = |url: &str| api_address("endpoint", url, true).ok().map(|address| address.to_string());
        if config.endpoint.as_deref().is_some_and(|url| address(url) != address(&self.endpoint)) {
            return config;
        }
        let trust = match (config.trust, self.ca_file) {
            _ if self.pin.is_some() => Trust::PinnedLeaf(self.pin.into_iter().collect()),
            (Trust::SystemRoots, Some(file)) => Trust::CaFile(file),
            (trust, _) => trust,
        };
        ClientConfig {
            endpoint: Some(self.endpoint),
            auth: self.account.as_ref().map_or(Auth::None, SavedAccount::auth),
            trust,
            plain_http: config.plain_http || self.plain_http,
            ..config
        }
    }
}
