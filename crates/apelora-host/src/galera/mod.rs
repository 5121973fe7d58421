//! This host's node of the replicated database. The crate `apelora-galera` has the decisions, and describes the protocol.
//!
//! The agent only reads MariaDB's state, changes the record and kills MariaDB. Everything that touches the data
//! runs in the [`gate`], inside MariaDB's unit, as does the [`stop`]. [`manual`], [`membership`] and [`backup`] have the
//! commands of an operator and of `apelora setup`.

pub mod backup;
mod bootstrap;
pub mod confirmation;
mod data_directory;
pub mod gate;
pub mod manual;
pub mod membership;
pub(crate) mod node;
pub(crate) mod peers;
mod private_server;
pub mod stop;
pub mod watchdog;

use std::collections::BTreeSet;
use std::fs::{self, File, Permissions};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use apelora_galera::Record;
use apelora_status::upkeep::DatabaseOutage;
use apelora_store::{DatabaseUrl, Engine};

use crate::command_error::CommandError;
use crate::config::Installation;
use crate::file_update::{write_file, write_public_file};
use crate::local::files::{at, optional};
use crate::local::snapshot::{GALERA_CONFIG, GALERA_PEM, split_pem};

/// The socket in Apelora's database URLs. If MariaDB's own is elsewhere, `apelora-galera` makes this a link to it.
pub const SOCKET: &str = "/run/mysqld/mysqld.sock";
/// The TCP port of Galera's group communication.
pub(crate) const GALERA_PORT: u16 = 4567;
/// The directory of the record, below `/`.
const STATE_DIRECTORY: &str = "var/lib/apelora-galera";
const RECORD: &str = "recovery.json";

/// A host that is configured for the replicated database.
#[derive(Clone)]
pub struct Galera {
    installation: Installation,
    /// This host's address in the database.
    pub(crate) address: IpAddr,
    /// The addresses of all hosts, including this one.
    pub(crate) hosts: BTreeSet<IpAddr>,
}

impl Galera {
    /// Returns `None` if this host has no Galera node.
    pub fn find(installation: &Installation) -> Result<Option<Self>, CommandError> {
        let [config, pem] = [GALERA_CONFIG, GALERA_PEM].map(|path| installation.root().join(path));
        let Some(settings) = optional(fs::read_to_string(&config)).map_err(at(&config))? else {
            return Ok(None);
        };
        let address = addresses(&settings, "wsrep_node_address")
            .next()
            .ok_or_else(|| at(&config)("wsrep_node_address is not an IP address"))?;
        let (listed, _) = split_pem(&fs::read_to_string(&pem).map_err(at(&pem))?);
        let hosts: Result<BTreeSet<IpAddr>, _> = listed.split(' ').map(str::parse).collect();
        let hosts = hosts.ok().filter(|hosts| hosts.contains(&address)).ok_or_else(|| {
            at(&pem)("the line `Hosts:` is damaged, or lacks this host; run `apelora-galera set-hosts`")
        })?;
        Ok(Some(Self { installation: installation.clone(), address, hosts }))
    }

    /// Like [`Self::find`], for a command that cannot do without.
    pub fn required(installation: &Installation) -> Result<Self, CommandError> {
        Self::find(installation)?.ok_or_else(|| {
            CommandError::escaped("this host has no replicated database; to create one, run:")
                .advising("apelora setup")
        })
    }

    /// Whether `url` leads to this host's Galera node.
    pub fn is_at(installation: &Installation, url: &DatabaseUrl) -> bool {
        is_local(url) && installation.root().join(GALERA_CONFIG).exists()
    }

    fn path(&self, name: &str) -> PathBuf {
        self.installation.root().join(STATE_DIRECTORY).join(name)
    }

    /// Reads the record. A host that has none has never taken part in a recovery.
    pub(crate) fn record(&self) -> Result<Record, CommandError> {
        let path = self.path(RECORD);
        let Some(json) = optional(fs::read(&path)).map_err(at(&path))? else { return Ok(Record::default()) };
        serde_json::from_slice(&json)
            .map_err(|error| at(&path)(format!("it is damaged ({error}). Run `apelora-galera rejoin`")))
    }

    /// Changes the record under a lock. The change is durable when this returns.
    pub(crate) fn update<T>(&self, change: impl FnOnce(&mut Record) -> T) -> Result<T, CommandError> {
        let (directory, path) = (self.path(""), self.path(RECORD));
        let locked = create_public_directory(&directory).and_then(|()| File::open(&directory));
        let _lock = locked.and_then(|file| file.lock().map(|()| file)).map_err(at(&directory))?;
        let before = self.record()?;
        let mut record = before.clone();
        let result = change(&mut record);
        if record != before {
            let json = serde_json::to_vec_pretty(&record).map_err(io::Error::from)?;
            write_file(&path, &json, None).map_err(at(&path))?;
        }
        Ok(result)
    }

    /// Sets a damaged record aside, on an operator's command. The caller must then withdraw the node.
    fn discard_damaged_record(&self) -> Result<(), CommandError> {
        let path = self.path(RECORD);
        match fs::read(&path) {
            Ok(json) if serde_json::from_slice::<Record>(&json).is_err() => {
                fs::rename(&path, self.path("damaged.json")).map_err(at(&path))
            }
            _ => Ok(()),
        }
    }

    /// Tells the Apelora server why this host has no database. The start gate takes each write as a sign of the agent.
    pub(crate) fn write_outage(&self, outage: &DatabaseOutage) -> Result<(), CommandError> {
        let path = outage_path(&self.installation);
        let json = serde_json::to_vec(outage).map_err(io::Error::from)?;
        create_public_directory(&self.path(""))
            .and_then(|()| write_public_file(&path, &json))
            .map_err(at(&path))
    }
}

/// Whether `url` has the form that `apelora setup` gives it for the replicated database.
pub fn is_local(url: &DatabaseUrl) -> bool {
    url.engine() == Engine::MariaDb && url.to_string().ends_with("@localhost/apelora")
}

/// The IP addresses in one of MariaDB's settings, each of which may have a port.
pub(crate) fn addresses<'a>(config: &'a str, name: &str) -> impl Iterator<Item = IpAddr> + use<'a> {
    let mut settings = config.lines().filter_map(|line| line.split_once('='));
    let value = settings.rfind(|(key, _)| key.trim() == name).map_or("", |(_, value)| value.trim());
    value.trim_matches('"').trim_start_matches("gcomm://").split(',').map(str::trim).filter_map(|address| {
        let with_port = address.parse().ok().map(|socket: SocketAddr| socket.ip());
        with_port.or_else(|| address.trim_matches(['[', ']']).parse().ok())
    })
}

pub(crate) fn outage_path(installation: &Installation) -> PathBuf {
    installation.root().join(DatabaseOutage::FILE)
}

/// Deletes a file, unless it is missing.
fn remove(path: &Path) -> Result<(), CommandError> {
    optional(fs::remove_file(path)).map(drop).map_err(at(path))
}

fn create_public_directory(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    fs::create_dir_all(path)?;
    fs::set_permissions(path, Permissions::from_mode(0o755))
}

/// Reads a text file. A missing one is empty.
fn read_or_empty(path: &Path) -> Result<String, CommandError> {
    let bytes = optional(fs::read(path)).map_err(at(path))?;
    Ok(String::from_utf8_lossy(&bytes.unwrap_or_default()).into_owned())
}
