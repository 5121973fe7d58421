//! Background task of `apelora server` that notifies while the database is unavailable.
//!
//! It copies the notification targets to a local file, checks the database, and carries out the decisions of
//! [`OutageMemory`]. Heartbeat targets are not copied, so they go quiet during an outage.

mod stored;

use std::time::Duration;

use apelora_fencing::Clock as _;
use apelora_notify::{Content, Diagnosis, Failure, Listener, Message, OutageMemory};
use apelora_status::foreign_text::quotable;
use apelora_store::{DatabaseUrl, Store, StoreError, StoredTarget};
use secrecy::ExposeSecret as _;
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use crate::config::Installation;
use crate::local::database_outage;
use crate::local::notification_files::NotificationFile;
use crate::system::{self, BootClock};
use stored::Stored;

/// The pause between two reads of the targets, and two checks that the database accepts writes.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// A database that takes longer for a read or a check counts as unavailable.
const CHECK_TIMEOUT: Duration = Duration::from_secs(15);
const NO_ANSWER: &str = "the database does not answer";

/// The local copy of the targets. It has no `Debug`, because it holds secrets.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct TargetCopy {
    /// The URL of the database that they come from, without its password.
    database: String,
    targets: Vec<Target>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct Target {
    id: String,
    name: String,
    everything: bool,
    /// The address and other secrets, as the database stores them.
    settings: String,
}

/// Notifies about outages of one server's database.
pub struct OutageNotifier {
    installation: Installation,
    host: String,
    database: String,
    copy: Stored<TargetCopy>,
    memory: Stored<OutageMemory>,
}

impl OutageNotifier {
    /// Reads the local files. A copy of another database's targets is ignored.
    pub fn load(installation: &Installation, host: &str, database: &DatabaseUrl) -> Self {
        let database = database.to_string();
        let mut copy = Stored::<TargetCopy>::load(NotificationFile::Targets, installation);
        let mut memory = Stored::load(NotificationFile::Outage, installation);
        if copy.value.database != database {
            (copy.value, memory.value) = Default::default();
        }
        Self { installation: installation.clone(), host: host.to_owned(), database, copy, memory }
    }

    /// Records that the server cannot start because of its database, and sends what is due.
    ///
    /// The server then exits. Its service manager restarts it, and the files carry the outage to the next process.
    pub async fn start_failed(&mut self, error: &str) {
        if self.copy.value.targets.is_empty() {
            return;
        }
        self.check_failed(error).await;
        let due = self.memory.value.begin_attempts(BootClock.boot(), &self.listeners());
        // Without a record of the attempts, every restart would send them again.
        if self.memory.save() {
            self.deliver(due).await;
        }
    }

    /// Copies the targets and checks the database, forever.
    pub async fn run(mut self, store: Store) {
        loop {
            let read = checked(store.targets()).await.map(|targets| self.copy_targets(&targets));
            if self.copy.value.targets.is_empty() {
                self.memory.value = OutageMemory::default();
                if read.is_ok() {
                    self.memory.save();
                }
            } else {
                let result = if read.is_ok() { checked(store.check_writes()).await } else { read };
                match result {
                    Ok(()) => self.memory.value.check_succeeded(BootClock.boot(), &self.host, stamp),
                    Err(error) => self.check_failed(&error).await,
                }
                self.send_due().await;
            }
            sleep(CHECK_INTERVAL).await;
        }
    }

    /// Like [`Self::run`], while the database belongs to another version. It also notifies if no worker of that runs.
    pub async fn run_in_standby(&mut self, store: &Store) -> ! {
        loop {
            // This version may be unable to read them, and the last copy then stays.
            if let Ok(targets) = checked(store.targets()).await {
                self.copy_targets(&targets);
            }
            let now = BootClock.boot();
            match checked(store.activity()).await {
                Ok(activity) if activity.has_worker => {
                    self.memory.value.check_succeeded(now, &self.host, stamp);
                }
                Ok(_) if self.memory.value.check_failed(now, None) => {
                    let shared =
                        checked(store.shared_configuration()).await.ok().flatten().unwrap_or_default();
                    let mut reports = shared.reports.keys().filter_map(|name| shared.living(name));
                    let problem = reports.find_map(|report| report.upgrade_problem.as_deref().map(quotable));
                    let listeners = self.listeners();
                    self.memory.value.notify(&self.host, &Diagnosis::NoWorker { problem }, &listeners, stamp);
                }
                Ok(_) => {}
                Err(error) => self.check_failed(&error).await,
            }
            self.send_due().await;
            sleep(CHECK_INTERVAL).await;
        }
    }

    async fn send_due(&mut self) {
        let due = self.memory.value.begin_attempts(BootClock.boot(), &self.listeners());
        // A full disk may be the cause of the outage, so this process sends even without a record.
        self.memory.save();
        self.deliver(due).await;
    }

    fn copy_targets(&mut self, stored: &[StoredTarget]) {
        let copy = |target: &StoredTarget| Target {
            id: target.id.to_string(),
            name: target.settings.name.clone(),
            everything: target.settings.everything,
            settings: target.settings.secrets.expose_secret().to_owned(),
        };
        let targets: Vec<_> =
            stored.iter().filter(|it| !apelora_server::is_heartbeat(it)).map(copy).collect();
        let database = if targets.is_empty() { String::new() } else { self.database.clone() };
        self.copy.value = TargetCopy { database, targets };
        self.copy.save();
    }

    fn listeners(&self) -> Vec<Listener> {
        let listener = |target: &Target| Listener { id: target.id.clone(), everything: target.everything };
        self.copy.value.targets.iter().map(listener).collect()
    }

    async fn check_failed(&mut self, error: &str) {
        let report = database_outage::report(&self.installation, system::unix_time());
        if !self.memory.value.check_failed(BootClock.boot(), report.as_ref()) {
            return;
        }
        let error = quotable(error);
        let diagnosis = match report {
            Some(report) => Diagnosis::Reported(report),
            None => match database_outage::missing_hosts(&self.installation).await {
                Some(missing) => Diagnosis::Probed { error, missing },
                None => Diagnosis::Other(error),
            },
        };
        let listeners = self.listeners();
        self.memory.value.notify(&self.host, &diagnosis, &listeners, stamp);
    }

    /// Sends to all targets at once, and stores each result as it arrives.
    async fn deliver(&mut self, due: Vec<(String, Message)>) {
        let mut attempts = JoinSet::new();
        for (id, message) in due {
            let Some(target) = self.copy.value.targets.iter().find(|it| it.id == id).cloned() else {
                continue;
            };
            let host = self.host.clone();
            attempts.spawn(async move {
                let result =
                    apelora_server::send_directly(&target.settings, &message, &host, unix_seconds()).await;
                let (name, id) = (&target.name, &message.id);
                match &result {
                    Ok(answer) => {
                        info!(target = name, id, answer, "a database outage notification was delivered");
                    }
                    Err(Failure { cause, .. }) => {
                        warn!(target = name, id, cause, "a database outage notification was not delivered");
                    }
                }
                (target.id, result.err().map(|failure| failure.kind))
            });
        }
        while let Some(attempt) = attempts.join_next().await {
            if let Ok((id, failure)) = attempt {
                self.memory.value.end_attempt(BootClock.boot(), &id, failure);
                self.memory.save();
            }
        }
    }
}

/// Awaits a database request. The error is the cause in words that contain no secret.
async fn checked<T>(request: impl Future<Output = Result<T, StoreError>>) -> Result<T, String> {
    timeout(CHECK_TIMEOUT, request).await.map_err(|_| NO_ANSWER.to_owned())?.map_err(|error| cause(&error))
}

/// Describes a failed database request in words that contain no secret.
pub fn cause(error: &StoreError) -> String {
    match error {
        StoreError::Unavailable(message) => message.outage().map_or_else(
            || NO_ANSWER.to_owned(),
            |outage| format!("the database accepts no writes, because {outage}; {}", outage.remedy()),
        ),
        _ => "the database rejects requests; the Apelora server's log has its error".to_owned(),
    }
}

fn stamp(content: Content) -> Message {
    Message::new(format!("msg_{}", system::new_id().simple()), unix_seconds(), content)
}

fn unix_seconds() -> i64 {
    system::now().assume_utc().unix_timestamp()
}
