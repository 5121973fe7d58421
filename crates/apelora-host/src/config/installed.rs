//! Finds the configuration that the package has installed, so that a command sees what the services see.

use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};

use apelora_status::document::ValueSource;
use apelora_text::env_file;
use apelora_worker::IncusConfig;

use super::error::UsageError;
use super::resolve::{Configuration, Provenance};
use super::server::ServerSettings;
use super::setting::{BMC_SECRET_PREFIX, CONFIG_FILE_ENV, ENV_PREFIX};
use super::{ClientSettings, DatabaseSettings, EnvVars, PolicyOptions, Sources, Warn, load};
use crate::account::Account;
use crate::system;

/// The environment variable with the directory that stands for `/` in the paths of the installation.
pub(super) const ROOT_ENV: &str = "APELORA_INSTALL_ROOT";
/// The variables with which a user names a server. The installed file must not send that user elsewhere.
const SERVER_VARIABLES: [&str; 3] = ["OS_ENDPOINT", "OS_AUTH_URL", "OS_CLOUD"];
/// Maximum size of an environment file in bytes.
const FILE_MAX: u64 = 1 << 20;

/// The places of the package's files.
#[derive(Debug, Clone)]
pub struct Installation {
    root: PathBuf,
}

/// A service of the package.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Service {
    Server,
    Worker,
}

/// A command's configuration.
pub struct Loaded<C> {
    pub config: C,
    pub provenance: Provenance,
    /// The user as whom root must open the database, if that is the database of the services.
    pub account: Option<Account>,
}

impl Service {
    /// The service whose environment a command with these settings shares.
    fn of<C: Configuration>() -> Option<Self> {
        let settings = C::settings();
        let of_server = [DatabaseSettings::database_url(), ServerSettings::http_basic_user_file()];
        if settings
            .iter()
            .any(|setting| IncusConfig::settings().contains(setting) || setting.name.starts_with("sanlock_"))
        {
            Some(Self::Worker)
        } else {
            let is_server = of_server.iter().any(|setting| settings.contains(setting));
            (is_server || settings == PolicyOptions::settings()).then_some(Self::Server)
        }
    }

    const fn user(self) -> &'static str {
        match self {
            Self::Server => "apelora",
            Self::Worker => "apelora-worker",
        }
    }

    const fn env_file(self) -> &'static str {
        match self {
            Self::Server => "server.env",
            Self::Worker => "worker.env",
        }
    }
}

impl Installation {
    pub fn new(environment: &EnvVars) -> Self {
        Self { root: variable(environment, ROOT_ENV).map_or_else(|| "/".into(), PathBuf::from) }
    }

    /// The directory that stands for `/`.
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// The path of a file in `/etc/apelora`.
    pub fn file(&self, name: &str) -> PathBuf {
        self.root.join("etc/apelora").join(name)
    }

    /// The working directory of the services.
    pub fn state_folder(&self) -> PathBuf {
        self.root.join("var/lib/apelora")
    }

    /// The usual place of backups.
    pub fn backup_folder(&self) -> PathBuf {
        self.root.join("var/backups/apelora")
    }

    /// The folder to which only the worker may write.
    pub fn worker_folder(&self) -> PathBuf {
        self.root.join("var/lib/apelora-worker")
    }

    /// The folder in which root keeps this host's part of the shared configuration.
    pub(crate) fn agent_folder(&self) -> PathBuf {
        self.root.join("var/lib/apelora-agent")
    }

    /// Reads Apelora's variables from a service's environment file. The file is optional, as in the units.
    fn variables(&self, service: Service, warn: Warn) -> io::Result<EnvVars> {
        let file = match env_file::read_file(&self.file(service.env_file()), FILE_MAX) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            file => file?,
        };
        for warning in &file.warnings {
            warn(&format!("warning: {}, {warning}", self.file(service.env_file()).display()));
        }
        let own = file
            .variables
            .into_iter()
            .filter(|(name, _)| name.starts_with(ENV_PREFIX) && name != CONFIG_FILE_ENV);
        Ok(own.map(|(name, value)| (name.into(), value.into())).collect())
    }

    /// Returns the service whose environment counts, and its variables.
    ///
    /// On a host that runs no server, only the worker's file names the database.
    fn environment_of<C: Configuration>(
        &self,
        service: Service,
        warn: Warn,
    ) -> (Service, io::Result<EnvVars>) {
        let (own, url) = (self.variables(service, warn), DatabaseSettings::database_url().env());
        let is_unnamed = own.as_ref().is_ok_and(|own| variable(own, &url).is_none());
        if is_unnamed && C::settings() == super::DatabaseOptions::settings() {
            let worker = self.variables(Service::Worker, warn);
            if worker.as_ref().is_ok_and(|worker| variable(worker, &url).is_some()) {
                return (Service::Worker, worker);
            }
        }
        (service, own)
    }
}

/// The last value of a variable, unless it is empty.
pub(super) fn variable<'a>(environment: &'a [(OsString, OsString)], name: &str) -> Option<&'a OsString> {
    environment.iter().rfind(|(n, _)| n == name).map(|(_, value)| value).filter(|value| !value.is_empty())
}

impl Sources {
    /// The configuration file that the caller has named.
    pub fn named_file(&self) -> Option<PathBuf> {
        let from_environment = self.environment.iter().rfind(|(name, _)| name == CONFIG_FILE_ENV);
        self.file.clone().or_else(|| from_environment.map(|(_, path)| path.into()))
    }

    fn names_database(&self) -> bool {
        let setting = DatabaseSettings::database_url();
        self.flags.iter().any(|(flag, _)| *flag == setting)
            || variable(&self.environment, &setting.env()).is_some()
    }
}

/// Loads a command's configuration. Unless another file is named, the installed one is used if it exists, with
/// the environment file of the service that the command belongs to.
///
/// The caller's own environment and flags override both. A file that the user may not read is left out.
///
/// # Errors
/// Fails like [`load`], and if an environment file is no text.
pub fn load_installed<C: Configuration>(sources: Sources, warn: Warn) -> Result<Loaded<C>, UsageError> {
    load_with(sources, false, warn)
}

/// Like [`load_installed`], for a command that works on the database. The caller enters the account.
///
/// # Errors
/// Also fails if the database may be named in a file that the user may not read.
pub fn load_with_account<C: Configuration>(sources: Sources, warn: Warn) -> Result<Loaded<C>, UsageError> {
    load_with(sources, true, warn)
}

fn load_with<C: Configuration>(
    mut sources: Sources,
    needs_database: bool,
    warn: Warn,
) -> Result<Loaded<C>, UsageError> {
    let plain = |sources: &Sources| {
        load(sources).map(|(config, provenance)| Loaded { config, provenance, account: None })
    };
    let installation = Installation::new(&sources.environment);
    let (file, is_root) = (installation.file("apelora.toml"), rustix::process::geteuid().is_root());
    let is_used = match sources.named_file() {
        Some(named) => named == file && is_root,
        None => file.try_exists().unwrap_or(true),
    };
    if !is_used {
        return plain(&sources);
    }
    let is_denied = |error: &io::Error| error.kind() == io::ErrorKind::PermissionDenied;
    let is_file_denied = std::fs::File::open(&file).is_err_and(|error| is_denied(&error));
    if C::settings() == ClientSettings::settings() {
        let names_server = SERVER_VARIABLES.iter().any(|name| variable(&sources.environment, name).is_some());
        if sources.named_file().is_some() || is_file_denied || names_server {
            return plain(&sources);
        }
        // A mistake in the services' file must not keep anybody from `status` or `disable`.
        let mut with_file = Sources { file: Some(file.clone()), ..sources.clone() };
        resolve_paths::<C>(&mut with_file, &file, &installation.state_folder());
        return plain(&with_file).or_else(|error| {
            let loaded = plain(&sources)?;
            warn(&format!("warning: the installed configuration is left out: {error}"));
            Ok(loaded)
        });
    }
    if is_file_denied {
        warn_of_denied(&file, needs_database && !sources.names_database(), warn)?;
        return plain(&sources);
    }
    sources.file = Some(file.clone());
    let Some(service) = Service::of::<C>() else {
        resolve_paths::<C>(&mut sources, &file, &installation.state_folder());
        return plain(&sources);
    };
    let (service, variables) = installation.environment_of::<C>(service, warn);
    let (env_file, names_database) = (installation.file(service.env_file()), sources.names_database());
    let mut variables = match variables {
        Ok(variables) => variables,
        Err(error) if is_denied(&error) => {
            if !names_database {
                warn_of_denied(&env_file, needs_database, warn)?;
            }
            Vec::new()
        }
        Err(error) => return Err(UsageError::new(format_args!("{}: {error}", env_file.display()))),
    };
    let installed_url = variable(&variables, &DatabaseSettings::database_url().env()).cloned();
    variables.retain(|(name, _)| sources.environment.iter().all(|(own, _)| own != name));
    sources.variable_files =
        variables.iter().map(|(name, _)| (name.to_string_lossy().into_owned(), env_file.clone())).collect();
    sources.environment.extend(set_secrets_aside(variables));
    resolve_paths::<C>(&mut sources, &file, &installation.state_folder());
    let mut loaded = plain(&sources)?;

    let Some(url) = database_url(&loaded.provenance) else { return Ok(loaded) };
    let (path, folder) = (url.strip_prefix("sqlite://").map(Path::new), installation.state_folder());
    if let Some(path) = path.filter(|path| path.is_relative() && !names_database) {
        let url = format!("sqlite://{}", folder.join(path).display());
        sources.environment.push((DatabaseSettings::database_url().env().into(), url.into()));
        loaded = plain(&sources)?;
    }
    let is_of_services = !names_database
        || path.is_some_and(|path| path.starts_with(&folder))
        || installed_url.is_some_and(|installed| installed == *url);
    if is_root && is_of_services {
        loaded.account = Account::find(&installation.root, service.user());
    }
    Ok(loaded)
}

/// Makes the relative paths in the installed files mean what they mean to the services, which run in `folder`.
///
/// `file` is the installed configuration file.
fn resolve_paths<C: Configuration>(sources: &mut Sources, file: &Path, folder: &Path) {
    // Loading the configuration reports the error.
    let Ok(values) = super::raw_values(sources) else { return };
    for setting in C::settings().into_iter().filter(|setting| ["FILE", "PATH"].contains(&setting.placeholder))
    {
        let (name, Some(value)) = (setting.env(), values.get(setting)) else { continue };
        let is_installed = value.origin == ValueSource::File
            || (value.origin == ValueSource::Environment
                && sources.variable_files.iter().any(|(known, _)| *known == name));
        let is_no_path =
            value.text.is_empty() || (setting.name == "incus_server_cert" && value.text == "system");
        if is_installed && !is_no_path && Path::new(&value.text).is_relative() {
            sources.environment.push((name.clone().into(), folder.join(&value.text).into()));
            sources.variable_files.push((name, file.to_owned()));
        }
    }
}

/// Says that an installed file is left out. Fails instead if the command would then use the wrong database.
fn warn_of_denied(path: &Path, is_needed: bool, warn: Warn) -> Result<(), UsageError> {
    let path = path.display();
    if is_needed {
        return Err(UsageError::new(format_args!(
            "this user may not read {path}, which can name the database; run the command as root, or give \
             --database-url or --config"
        )));
    }
    warn(&format!("warning: this user may not read {path}, so its settings are left out; root may"));
    Ok(())
}

/// Hands the BMC passwords to [`system::bmc_secret`], and blanks them like those of the process's environment.
fn set_secrets_aside(mut variables: EnvVars) -> EnvVars {
    let secrets =
        variables.iter_mut().filter(|(name, _)| name.to_string_lossy().starts_with(BMC_SECRET_PREFIX));
    system::add_bmc_secrets(secrets.map(|(name, value)| (name.clone(), std::mem::take(value))).collect());
    variables
}

/// The effective database URL without its password, if the command has that setting.
fn database_url(provenance: &Provenance) -> Option<String> {
    let name = DatabaseSettings::database_url().env();
    provenance.effective.iter().find(|setting| setting.name == name).map(|setting| setting.value.clone())
}
