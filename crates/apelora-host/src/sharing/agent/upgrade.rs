//! Upgrades the replicated database when that is due. `apelora_sharing::upgrade` decides when, and on which host.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use apelora_maintenance::Authority;
use apelora_sharing::upgrade::{Situation, Step};
use apelora_sharing::{Database, Edits};
use apelora_status::VERSION;
use apelora_store::{Store, StoreError, own_version};
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tracing::{info, warn};

use super::{Agent, database};
use crate::command_error::CommandError;
use crate::local::files::dated;
use crate::local::programs;
use crate::local::settings::Settings;
use crate::sharing::protocol::{Change, Refusal};
use crate::sharing::state::database_of;
use crate::system;
use crate::upgrade::{ACTOR, dry_run, is_removed};

/// The pause between two checks while the database belongs to this version.
const IDLE_INTERVAL: Duration = Duration::from_secs(5);
/// The pause between two checks while it does not.
const STANDBY_INTERVAL: Duration = Duration::from_secs(2);
/// The pause after a failed attempt.
const RETRY_PAUSE: Duration = Duration::from_secs(60);
/// How long a backup may delay the switch while no worker leads.
const BACKUP_PATIENCE: Duration = Duration::from_secs(20);

/// How this host's version compares with the database's.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct Standing {
    /// Whether the database belongs to another version, so that this host runs no server.
    pub(super) is_standby: bool,
    /// Whether that version is older.
    pub(super) awaits_upgrade: bool,
    /// Whether a worker of that version leads.
    pub(super) is_led: bool,
    /// Why the latest attempt to upgrade has failed.
    pub(super) problem: Option<String>,
}

/// What the agent remembers between two steps.
#[derive(Default)]
struct Upgrade {
    is_current: bool,
    logged: Option<Step>,
    /// The backup of the latest attempt. The next one replaces it, so that the attempts cannot fill the disk.
    backup: Option<PathBuf>,
    failure: Option<Failure>,
}

struct Failure {
    cause: String,
    at: Instant,
    /// Whether a worker led at that time.
    was_led: bool,
}

pub(super) async fn run(agent: Arc<Agent>) {
    let mut upgrade = Upgrade::default();
    loop {
        let is_replicated = database_of(agent.joined().version.items()) == Database::Replicated;
        if !is_replicated || !agent.watches_database() {
            agent.set_standing(&Standing::default());
        } else if let Err(error) = upgrade.step(&agent).await {
            // The recovery reports an outage. The other hosts must not wait for this one to switch.
            let last = agent.standing.borrow().clone();
            agent.set_standing(&Standing { awaits_upgrade: false, ..last });
            tracing::debug!(%error, "the database's version cannot be read");
        }
        sleep(if upgrade.is_current { IDLE_INTERVAL } else { STANDBY_INTERVAL }).await;
    }
}

impl Upgrade {
    async fn step(&mut self, agent: &Agent) -> Result<(), Refusal> {
        let version = async |store: Store| store.active_version().await;
        if self.is_current && agent.database.run(database::TIMEOUT, version).await? == Some(own_version()) {
            return Ok(());
        }
        let read = async |store: Store| {
            Ok::<_, StoreError>((
                store.schema_status().await?,
                store.activity().await?,
                store.shared_configuration().await?,
            ))
        };
        let (status, activity, shared) = agent.database.run(database::TIMEOUT, read).await?;
        if status.usable {
            *self = Self { is_current: true, ..Self::default() };
            agent.set_standing(&Standing::default());
            return Ok(());
        }
        self.is_current = false;
        let (awaits_upgrade, is_led) = (!status.is_newer(), activity.is_led);
        let problem = self.failure.as_ref().filter(|_| awaits_upgrade).map(|failure| failure.cause.clone());
        agent.set_standing(&Standing { is_standby: true, awaits_upgrade, is_led, problem });
        let Some(shared) = shared.filter(|_| awaits_upgrade) else { return Ok(()) };
        let situation = Situation {
            host: &agent.joined().name,
            own: &own_version(),
            shared: &shared,
            names_version: status.version.is_some(),
            is_led,
            is_failing_over: activity.is_failing_over,
        };
        let step = situation.next_step();
        if self.logged.replace(step) != Some(step) {
            log(step);
        }
        // Without a leader, a backup that fails is no longer a reason to wait.
        let is_paused =
            self.failure.as_ref().is_some_and(|it| it.at.elapsed() < RETRY_PAUSE && (is_led || !it.was_led));
        if step == Step::Switch
            && !is_paused
            && let Err(cause) = self.switch(agent).await
        {
            warn!(cause, "the upgrade has failed, and is tried again");
            self.failure = Some(Failure { cause, at: Instant::now(), was_led: is_led });
        }
        Ok(())
    }

    /// Makes a backup, migrates, and hands the database to this version.
    async fn switch(&mut self, agent: &Agent) -> Result<(), String> {
        match back_up(agent).await {
            Ok(file) => drop(self.backup.replace(file).map(std::fs::remove_file)),
            Err(error) if is_led(agent).await => return Err(format!("the backup has failed: {error}")),
            Err(error) => warn!(%error, "the backup has failed; no worker leads, so the upgrade goes on"),
        }
        agent.database.upgrade().await.map_err(|error| format!("the migration has failed: {error}"))?;
        let backup = self.backup.as_ref().map(|file| file.display().to_string());
        info!(backup, "the database is upgraded to {VERSION}");
        agent.set_standing(&Standing::default());
        let stamp = system::stamp(&agent.joined().name);
        let audit = async move |store: Store| {
            store.record_upgrade(backup.as_deref(), &Authority::service(ACTOR), &stamp).await
        };
        if let Err(error) = agent.database.run(database::TIMEOUT, audit).await {
            warn!(%error, "the upgrade is not in the audit trail");
        }
        Ok(())
    }
}

fn log(step: Step) {
    match step {
        Step::AwaitHosts => info!("the upgrade to {VERSION} waits until more hosts have that package"),
        Step::AwaitFailover => info!("the upgrade to {VERSION} waits for the end of a failover"),
        Step::AwaitOther => {}
        Step::Switch => info!("upgrading the database to {VERSION}"),
    }
}

/// If the database does not answer, a worker is taken to lead.
async fn is_led(agent: &Agent) -> bool {
    let activity = agent.database.run(database::TIMEOUT, async |store: Store| store.activity().await).await;
    activity.ok().is_none_or(|activity| activity.is_led)
}

async fn back_up(agent: &Agent) -> Result<PathBuf, CommandError> {
    let file = dated(&agent.files.installation.backup_folder(), &format!("before-{VERSION}-"), ".sql.gz");
    let name = file.to_string_lossy().into_owned();
    let dump = spawn_blocking(move || programs::galera(&["dump", &name]));
    let impatience = async {
        sleep(BACKUP_PATIENCE).await;
        while is_led(agent).await {
            sleep(STANDBY_INTERVAL).await;
        }
    };
    tokio::select! {
        dumped = dump => dumped.map_err(CommandError::escaped)?.map(|()| file),
        () = impatience => Err(CommandError::escaped("it takes too long")),
    }
}

impl Agent {
    fn set_standing(&self, standing: &Standing) {
        if self.standing.send_if_modified(|old| std::mem::replace(old, standing.clone()) != *standing) {
            self.has_changed.notify_one();
        }
    }

    /// Takes the removed settings out of the shared configuration, after it has stored the value of `dry_run`.
    pub(super) async fn drop_removed_settings(&self) -> Result<(), Refusal> {
        let joined = self.joined();
        let items = joined.version.items();
        let edits: Edits =
            items.keys().filter(|key| is_removed(key)).map(|key| (key.clone(), None)).collect();
        if edits.is_empty() {
            return Ok(());
        }
        if dry_run::is_on(&Settings::of(items)) {
            let host = joined.name.clone();
            self.database
                .run(database::TIMEOUT, async move |store: Store| dry_run::store(&store, &host).await)
                .await?;
        }
        self.change(&joined.name, joined.version.number, &Change::Edits(edits), false).await.map(drop)
    }
}
