//! What the hosts say to each other: on each TLS connection one request and one answer, as JSON after its length.
//!
//! Hosts of different versions talk to each other during an upgrade, so only add to these types.

use std::io;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use apelora_http::BoxIo;
pub use apelora_sharing::agreement::{Proposal, Refusal};
use apelora_sharing::{Edits, HostReport, Items, Role, Wish};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::command_error::CommandError;
use crate::local::mariadb::Series;

/// The agent's TCP port, unless `--address` names another.
pub const PORT: u16 = 7385;
/// The largest message of a host in bytes.
pub(crate) const MESSAGE_MAX: u32 = 64 << 20;

/// A request to an agent. Each variant's comment names the type of its answer.
///
/// It has no `Debug`, because it may hold secrets.
#[derive(Serialize, Deserialize)]
pub enum Request {
    /// From anybody: `Standing`.
    Standing,
    /// From anybody with a token: [`Offer`] for a trial, otherwise the `Version` for the new host.
    Join { secret: [u8; 12], applicant: Box<Applicant>, is_trial: bool },
    /// The `Version` that the asker may know.
    Fetch,
    /// Catch up now: `HostReport`.
    Refresh,
    /// `Option<Series>`.
    Mariadb,
    /// Keep a version that may come to count: `()`.
    Keep(Box<Proposal>),
    /// Store the asker's report in the database: `()`.
    Report(HostReport),
    /// Take the asker's shutdown lock: `Option<ShutdownLock>`.
    ShutdownLock,
    /// `()`, and then the connection leads to this host's server.
    Api,
    /// Make a change of the version `base`, or only describe it: [`Changed`].
    Change { base: u64, change: Change, is_trial: bool },
    /// [`Invited`].
    Invite { name: String, wish: Wish },
    /// `Option<apelora_galera::Report>`, which is `None` on a host without a Galera node.
    Galera,
}

#[derive(Clone, Serialize, Deserialize)]
pub enum Change {
    Edits(Edits),
    /// Removes hosts. Those in `gone` have left the cluster, and lose their BMC entries too.
    Remove {
        names: Vec<String>,
        gone: Vec<String>,
    },
    /// Gives the worker of `old` to `new`.
    Replace {
        old: String,
        new: String,
        is_gone: bool,
    },
    Promote(String),
    /// Gives a host and its BMC entry another name.
    Rename {
        old: String,
        new: String,
    },
    /// Takes the network lease one step further, to the roster with this text.
    NetworkLease(String),
    /// Returns to the settings, files and passwords of the version with this number.
    Undo(u64),
}

/// What a host that wants to join says about itself.
#[derive(Clone, Serialize, Deserialize)]
pub struct Applicant {
    pub name: String,
    /// Its addresses. The first counts, unless the replicated database waits for another.
    pub addresses: Vec<IpAddr>,
    pub port: u16,
    /// The names and URLs of its cluster's members. Empty if it is no member.
    pub cluster: Vec<(String, String)>,
    pub account: String,
    /// Its own configuration, if it has one.
    pub items: Option<Items>,
    pub runs_worker: bool,
    pub mariadb: Option<Series>,
    /// Its Unix time.
    pub time: Duration,
    /// If it has a roster of the network lease from another installation: a newer one that is off.
    #[serde(default, rename = "lease_end")]
    pub network_lease_end: Option<String>,
    /// The installation whose configuration it has.
    #[serde(default)]
    pub installation: Option<String>,
}

/// What a join would mean.
#[derive(Serialize, Deserialize)]
pub struct Offer {
    pub installation: String,
    pub role: Role,
    pub hosts: Vec<String>,
    pub database_hosts: Vec<IpAddr>,
    /// What the join changes in the applicant's own configuration.
    pub differences: Vec<String>,
    /// The files that the applicant must have already.
    pub files_left_out: Vec<PathBuf>,
}

#[derive(Default, Serialize, Deserialize)]
pub struct Changed {
    pub number: u64,
    /// Empty if nothing has changed.
    pub changes: Vec<String>,
    pub notes: Vec<String>,
    /// The hosts that do not use the version yet.
    pub behind: Vec<String>,
}

#[derive(Serialize, Deserialize)]
pub struct Invited {
    pub token: String,
    pub notes: Vec<String>,
}

impl Changed {
    /// Says where the new version is in use.
    pub fn sentence(&self) -> String {
        match (self.changes.is_empty(), self.behind.is_empty()) {
            (true, _) => "Nothing needs to be changed.".to_owned(),
            (false, true) => format!("All hosts use version {} of the configuration.", self.number),
            (false, false) => format!(
                "Version {} of the configuration counts. It is not in use yet on {}: see `apelora host list`.",
                self.number,
                self.behind.join(", ")
            ),
        }
    }
}

impl From<Refusal> for CommandError {
    fn from(refusal: Refusal) -> Self {
        Self::escaped(refusal)
    }
}

impl From<CommandError> for Refusal {
    fn from(error: CommandError) -> Self {
        Self::NotHere(error.to_string())
    }
}

pub(crate) async fn send(stream: &mut BoxIo, message: &impl Serialize) -> io::Result<()> {
    let json = serde_json::to_vec(message)?;
    let length = u32::try_from(json.len()).map_err(io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes()[..], &json].concat()).await?;
    stream.flush().await
}

pub(crate) async fn receive<T: DeserializeOwned>(stream: &mut BoxIo, limit: u32) -> io::Result<T> {
    let length = stream.read_u32().await?;
    if length > limit {
        return Err(io::Error::other("the message is too long"));
    }
    let mut json = Vec::new();
    stream.take(length.into()).read_to_end(&mut json).await?;
    // The parser's message could quote a secret.
    serde_json::from_slice(&json)
        .map_err(|_| io::Error::other("the message is incomplete, or from another version of Apelora"))
}
