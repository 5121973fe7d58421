//! What setup finds on this host.

use std::collections::BTreeMap;
use std::fs;
use std::net::Ipv4Addr;
use std::path::PathBuf;

use apelora_server::user_file;
use apelora_store::DatabaseUrl;
use serde::{Deserialize, Serialize};

use crate::command_error::CommandError;
use crate::config::{EnvVars, Installation, SavedLogin};
use crate::local::files::{Files, StoredFile, at, optional};
use crate::local::programs::{MARIADB, SERVER, WORKER, property};
use crate::local::settings::{NAMES, Settings};
use crate::local::snapshot::{Snapshot, is_local_mariadb, split_pem};
use crate::system::host_name;

/// The file in `/etc/apelora` that holds [`Unfinished`].
pub const UNFINISHED: &str = "setup-unfinished";

const MARIADB_FILES: [&str; 4] =
    ["usr/sbin/mariadbd", "usr/bin/mariadb-backup", "usr/bin/socat", "usr/lib/galera/libgalera_smm.so"];

/// What a run that was interrupted leaves for the next one.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Unfinished {
    /// [`Host::is_live`] before the services were stopped.
    pub was_live: bool,
    /// The SQLite database whose data are still to be copied.
    pub moving_from: Option<String>,
    /// Whether the host was new, and so is to share its configuration.
    #[serde(default)]
    pub begins_sharing: bool,
}

/// The state of this host.
#[derive(Clone)]
pub struct Host {
    pub installation: Installation,
    pub name: String,
    pub settings: Settings,
    /// The files in `/etc/apelora`.
    pub files: BTreeMap<PathBuf, StoredFile>,
    /// The names in the user file.
    pub accounts: Vec<String>,
    pub login: Option<SavedLogin>,
    /// Whether the settings name an SQLite file that is not empty.
    pub has_sqlite_data: bool,
    pub has_mariadb: bool,
    /// The certificate of the replicated database, if this host is configured for one.
    pub galera: Option<String>,
    pub services: Services,
    pub unfinished: Option<Unfinished>,
}

/// What systemd says about the server and the worker.
#[derive(Debug, Clone, Copy, Default)]
pub struct Services {
    /// Both are enabled and active.
    pub are_running: bool,
    /// One of them is enabled or active.
    pub are_used: bool,
    pub is_worker_used: bool,
    pub has_dry_run_flag: bool,
    pub is_mariadb_active: bool,
}

impl Services {
    pub fn read() -> Result<Self, CommandError> {
        let states =
            [SERVER, WORKER].map(|unit| (property(unit, "UnitFileState"), property(unit, "ActiveState")));
        if states.iter().any(|(_, active)| active.is_empty()) {
            return Err(CommandError::escaped(
                "systemd does not answer; run the command on a host that it has booted",
            ));
        }
        for unit in [SERVER, WORKER] {
            let [command, variables, files] =
                ["ExecStart", "Environment", "EnvironmentFiles"].map(|name| property(unit, name));
            if let Some(setting) = setting_in_unit(&command, &variables, &files) {
                return Err(CommandError::escaped(format_args!(
                    "the unit {unit} has {setting}, which setup would neither see nor pass on to other hosts; move that \
                     to the files in /etc/apelora, and remove it with:"
                ))
                .advising(format_args!("systemctl edit {unit}")));
            }
        }
        let is_used =
            |(enabled, active): &(String, String)| enabled == "enabled" || active.starts_with("activ");
        Ok(Self {
            are_running: states.iter().all(|(enabled, active)| enabled == "enabled" && active == "active"),
            are_used: states.iter().any(is_used),
            is_worker_used: is_used(&states[1]),
            has_dry_run_flag: property(WORKER, "ExecStart").contains("--dry-run"),
            is_mariadb_active: property(MARIADB, "ActiveState") == "active",
        })
    }
}

/// Finds a setting in the properties `ExecStart`, `Environment` and `EnvironmentFiles` of a unit. Returns its name.
pub fn setting_in_unit<'a>(command: &'a str, variables: &'a str, files: &'a str) -> Option<&'a str> {
    let arguments = command.split(" ; ").find_map(|field| field.strip_prefix("argv[]=")).unwrap_or_default();
    let words = |text: &'a str| text.split([' ', '=', '"', '\n']);
    let flag =
        words(arguments).find(|word| word.starts_with("--") && !["--config", "--dry-run"].contains(word));
    let variable = words(variables).find(|word| word.starts_with("APELORA_"));
    let is_own = |path: &str| path.strip_prefix("/etc/apelora/").is_some_and(|name| NAMES.contains(&name));
    let file =
        words(arguments).skip(1).chain(words(files)).find(|word| word.starts_with('/') && !is_own(word));
    flag.or(variable).or(file)
}

impl Host {
    pub fn read(files: &Files, services: Services, environment: &EnvVars) -> Result<Self, CommandError> {
        let Snapshot { installation, settings, files, galera } = Snapshot::read(files)?;
        let has_mariadb = MARIADB_FILES.iter().all(|path| installation.root().join(path).exists());
        let marker = installation.file(UNFINISHED);
        let unfinished = optional(fs::read(&marker).and_then(|json| Ok(serde_json::from_slice(&json)?)));

        let mut host = Self {
            name: host_name(),
            files,
            accounts: Vec::new(),
            // A login that cannot be read is replaced.
            login: SavedLogin::read(environment).ok().flatten(),
            has_sqlite_data: false,
            has_mariadb,
            galera,
            services,
            unfinished: unfinished.map_err(at(&marker))?,
            installation,
            settings,
        };
        let users = host.user_file();
        if host.auth_strategy() == "http_basic" && users.exists() {
            host.accounts = user_file::read(&users).map_err(CommandError::escaped)?.into_keys().collect();
        }
        let sqlite = DatabaseUrl::parse(&host.database_url()).ok().and_then(|url| url.file());
        let sqlite = sqlite.and_then(|file| fs::metadata(host.installation.state_folder().join(file)).ok());
        host.has_sqlite_data = sqlite.is_some_and(|metadata| metadata.len() > 0);
        Ok(host)
    }

    /// The file that a setting names, or else the file `default` in `/etc/apelora`.
    pub fn path(&self, setting: &str, default: &str) -> PathBuf {
        let named = self.settings.get(setting).map(|path| self.installation.state_folder().join(path));
        named.unwrap_or_else(|| self.installation.file(default))
    }

    pub fn user_file(&self) -> PathBuf {
        self.path("http_basic_user_file", "users")
    }

    pub fn map_file(&self) -> PathBuf {
        self.path("bmc_map", "bmc.json")
    }

    /// The strategy after setup.
    pub fn auth_strategy(&self) -> String {
        self.settings.get("auth_strategy").map_or_else(|| "http_basic".to_owned(), |name| name.to_lowercase())
    }

    pub fn database_url(&self) -> String {
        self.settings.database_url()
    }

    /// Whether the services use the replicated database of this host.
    pub fn uses_galera(&self) -> bool {
        self.galera.is_some() && is_local_mariadb(&self.settings)
    }

    /// Whether this host has a worker that its unit allows to act.
    pub fn is_live(&self) -> bool {
        let was_live = self.unfinished.as_ref().is_some_and(|unfinished| unfinished.was_live);
        was_live || self.services.is_worker_used && !self.services.has_dry_run_flag
    }

    /// The address at which commands on this host reach its server.
    pub fn endpoint(&self) -> String {
        let has_tls = self.settings.get("tls_cert").is_some();
        // A certificate rarely names the loopback address.
        let public = || self.settings.get("public_endpoint").filter(|_| has_tls);
        self.settings.get("endpoint").or_else(public).unwrap_or_else(|| {
            format!("{}://{}", if has_tls { "https" } else { "http" }, self.settings.own_server())
        })
    }

    /// Whether root has logged in to another server. Setup leaves that login alone.
    pub fn has_foreign_login(&self) -> bool {
        let endpoint = self.endpoint();
        self.login
            .as_ref()
            .is_some_and(|login| login.endpoint.trim_end_matches('/') != endpoint.trim_end_matches('/'))
    }
}

/// The hosts of the replicated database, which `apelora-galera` notes in its certificate's file.
pub fn galera_hosts(pem: &str) -> Vec<Ipv4Addr> {
    split_pem(pem).0.split_whitespace().filter_map(|address| address.parse().ok()).collect()
}
