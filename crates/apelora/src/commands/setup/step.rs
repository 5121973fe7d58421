//! The changes that setup can make, and how each is announced.

use std::fmt;
use std::net::Ipv4Addr;
use std::path::PathBuf;

use apelora_worker::enrolment::CERTIFICATE_NAME;

use crate::config::without_password;
use crate::local::files::StoredFile;

pub(super) const MARIADB_PACKAGES: [&str; 4] = ["mariadb-server", "mariadb-backup", "galera-4", "socat"];

/// What setup will do, and what the person should know about the rest.
#[derive(Default)]
pub(super) struct Plan {
    pub(super) steps: Vec<Step>,
    pub(super) notes: Vec<String>,
}

/// One change. Each can be repeated after a failure.
pub(super) enum Step {
    ConnectIncus,
    AddAdministrator(PathBuf),
    Write {
        path: PathBuf,
        file: StoredFile,
    },
    Set(Vec<(&'static str, serde_json::Value)>),
    InstallMariadb,
    /// Creates the schema, and so proves that the URL works.
    PrepareDatabase(String),
    /// The services stay disabled until their database is complete. Otherwise a reboot would start them without
    /// the holds and locks.
    StopServices {
        moving_from: Option<String>,
    },
    CreateGalera(Vec<Ipv4Addr>),
    UseDatabase(String),
    CopyData(String),
    /// Puts a new worker into a dry run.
    Disable,
    StartServices,
    /// Deletes root's login as this person.
    LogOut(String),
    /// Makes this host's files the first version of a shared configuration.
    BeginSharing,
    /// Uses the token, and installs the configuration that these hosts share.
    JoinHosts(Vec<String>),
    /// Joins the replicated database of the shared configuration, or completes that.
    JoinSharedGalera(Vec<Ipv4Addr>),
    StartAgent,
    /// Gives the other hosts what the earlier steps have changed.
    Publish,
    /// Releases the members of a lost installation's network lease.
    ReleaseLease(apelora_lease::Roster),
    /// A step that only `--restore` has.
    Restore(super::restore::Step),
}

pub(super) fn list<T: ToString>(items: impl IntoIterator<Item = T>) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(", ")
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ConnectIncus => {
                write!(f, "Have the cluster trust this host as {CERTIFICATE_NAME}, and pin its certificate")
            }
            Self::AddAdministrator(file) => write!(f, "Add an administrator to {}", file.display()),
            Self::Write { path, .. } => write!(f, "Write {}", path.display()),
            Self::Set(values) => {
                write!(f, "Set {}", list(values.iter().map(|(name, value)| format!("{name} = {value}"))))
            }
            Self::InstallMariadb => write!(f, "Install the packages {}", list(MARIADB_PACKAGES)),
            Self::PrepareDatabase(url) => {
                write!(f, "Create or upgrade Apelora's tables in {}", without_password(url))
            }
            Self::StopServices { .. } => {
                write!(f, "Stop Apelora on this host until its new database is ready")
            }
            Self::CreateGalera(hosts) => write!(f, "Create a database that is replicated on {}", list(hosts)),
            Self::JoinSharedGalera(hosts) => {
                write!(f, "Join the database that is replicated on {}", list(hosts))
            }
            Self::UseDatabase(url) => write!(f, "Use the database {}", without_password(url)),
            Self::CopyData(source) => write!(f, "Copy all data from {source}, which is kept"),
            Self::Disable => write!(f, "Start in a dry run, which `apelora enable` ends"),
            Self::StartServices => write!(f, "Enable and start the server and the worker, or restart them"),
            Self::LogOut(user) => write!(f, "Let root act under this host's name, and no longer as {user}"),
            Self::BeginSharing => write!(f, "Make this host's configuration the one that all hosts share"),
            Self::JoinHosts(hosts) => {
                write!(f, "Take the configuration of {}, and share it from now on", list(hosts))
            }
            Self::StartAgent => {
                write!(f, "Enable and start the agent, which keeps the configuration alike on all hosts")
            }
            Self::ReleaseLease(_) => write!(f, "Release the members of the old network lease"),
            Self::Restore(step) => step.fmt(f),
            Self::Publish => write!(f, "Give these changes to the other hosts"),
        }
    }
}
