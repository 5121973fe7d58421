//! What the agent does every few seconds, whether or not the version has changed.

use std::fs::{self, File};
use std::time::{Duration, Instant};

use apelora_sharing::{Edits, HostReport, Key, Version};
use tokio::task::block_in_place;
use tracing::warn;

use super::commit::Order;
use super::{Agent, database, lock};
use crate::command_error::CommandError;
use crate::local::programs::{self, AGENT, answer, command};
use crate::local::snapshot::split_pem;
use crate::sharing::link::SHORT;
use crate::sharing::protocol::{Change, Refusal, Request};
use crate::sharing::state::Finisher;
use crate::sharing::{changes, https, install, network_lease, root_login};

/// The time between two runs of `apelora setup` that the agent starts.
const SETUP_INTERVAL: Duration = Duration::from_secs(300);
/// How long such a run may take to begin.
const SETUP_START: Duration = Duration::from_secs(5);

/// What one round leaves for the next.
#[derive(Default)]
pub(super) struct Chores {
    setup_started: Option<Instant>,
    logged: Option<String>,
}

impl Chores {
    /// Returns whether the report was stored.
    pub(super) async fn run(&mut self, agent: &Agent) -> bool {
        let adopted = if agent.watches_database() {
            agent
                .drop_removed_settings()
                .await
                .and(agent.adopt_edits().await)
                .and(agent.follow_renewal().await)
        } else {
            Ok(())
        };
        let problem = block_in_place(|| self.keep_host(agent)).err().map(|error| error.to_string());
        lock(&agent.chore_problem).clone_from(&problem);
        let logged = problem.or_else(|| adopted.err().map(|error| error.to_string()));
        if let Some(problem) = logged.as_ref().filter(|_| logged != self.logged) {
            warn!(problem, "this host does not agree with the shared configuration");
        }
        self.logged = logged;
        let (joined, report) = (agent.joined(), block_in_place(|| agent.report()));
        if agent.store_report(joined.name.clone(), report.clone()).await.is_ok() {
            return true;
        }
        let others = joined.other_workers();
        agent.link.ask_any::<()>(others, &Request::Report(report), SHORT).await.is_ok()
    }

    /// Keeps up what follows from the version, outside its files.
    fn keep_host(&mut self, agent: &Agent) -> Result<(), CommandError> {
        if network_lease::restore(&agent.files)? {
            warn!(
                "the roster of the network lease was written again; only `apelora network-lease` changes it"
            );
        }
        if agent.state().finisher() == Some(Finisher::Agent) && !agent.is_in_setup() {
            match self.setup_started.map(|at| at.elapsed()) {
                Some(time) if time < SETUP_START => {}
                Some(time) if time < SETUP_INTERVAL => {
                    return Err(CommandError::escaped(
                        "its setup has failed; `journalctl -u apelora-setup` says why",
                    ));
                }
                _ => {
                    self.setup_started = Some(Instant::now());
                    let mut start = command(&["systemd-run", "--quiet", "--collect", "--unit=apelora-setup"]);
                    programs::run(start.arg(programs::own_program()?).args(["setup", "--yes"]), "")?;
                }
            }
        }
        let (joined, local) = agent.state().with_files()?;
        let items = joined.version.items();
        if let (Some((own, key)), Some(hosts)) =
            (local.galera.as_deref().map(split_pem), items.get(&Key::DatabaseHosts))
            && own != *hosts
            && items.get(&Key::DatabaseKey) == Some(&key)
            && !joined.is_alone()
        {
            programs::galera(&["set-hosts"].into_iter().chain(hosts.split(' ')).collect::<Vec<_>>())?;
        }
        install::renew_head(&agent.files)?;
        https::renew(&joined, &agent.files)
    }
}

impl Agent {
    pub(super) fn is_in_setup(&self) -> bool {
        File::open(self.files.installation.file("")).is_ok_and(|folder| folder.try_lock_shared().is_err())
    }

    /// Returns this host's edits, with the number of the version that they were made on.
    fn edits(&self) -> Result<(u64, Edits), CommandError> {
        let (joined, local) = self.state().with_files()?;
        Ok((joined.version.number, joined.edits(&local.items()?)))
    }

    fn has_edits(&self) -> bool {
        !self.edits().is_ok_and(|(_, edits)| edits.is_empty())
    }

    /// On a host that shares with nobody, makes a version of whatever the files say.
    pub(super) async fn adopt_edits(&self) -> Result<(), Refusal> {
        let joined = self.joined();
        if !joined.is_alone() {
            return Ok(());
        }
        let (base, edits) = block_in_place(|| self.edits())?;
        if edits.is_empty() {
            return Ok(());
        }
        let change = Change::Edits(edits);
        let wanted = |version: &Version| changes::changed(version, &change, &self.files.installation);
        self.commit(&Order { by: &joined.name, base, is_adopted: true, wanted: &wanted }).await.map(drop)
    }

    /// Shares the user's certificate once it was renewed on this host.
    async fn follow_renewal(&self) -> Result<(), Refusal> {
        let joined = self.joined();
        let Some(value) = block_in_place(|| https::renewed_by_user(&joined)) else { return Ok(()) };
        let change = Change::Edits(Edits::from([(Key::Https, Some(value))]));
        self.change(&joined.name, joined.version.number, &change, false).await.map(drop)
    }

    pub(super) fn report(&self) -> HostReport {
        let (joined, is_in_setup) = (self.joined(), self.is_in_setup());
        let is_unfinished = self.state().finisher().is_some();
        let has_booted =
            || ["running", "degraded"].contains(&&*answer(&mut command(&["systemctl", "is-system-running"])));
        let unfinished = (self.state().finisher() == Some(Finisher::Person) && !is_in_setup)
            .then(|| "its setup is not finished; run `apelora setup` there".to_owned());
        let standing = self.standing.borrow().clone();
        HostReport {
            version: joined.version.number,
            program: apelora_status::VERSION.to_owned(),
            is_edited: !joined.is_alone() && !is_in_setup && !is_unfinished && self.has_edits(),
            lacks_shutdown_unit: programs::property("apelora-shutdown", "ActiveState") == "inactive"
                && has_booted(),
            is_preparing: is_unfinished,
            is_standby: standing.is_standby,
            awaits_upgrade: standing.awaits_upgrade,
            upgrade_problem: standing.problem,
            system_name: crate::system::host_name(),
            addresses: apelora_lease_agent::usable_addresses()
                .iter()
                .map(|it| apelora_sharing::HostAddress { device: it.device, ip: it.ip, prefix: it.prefix })
                .collect(),
            problem: lock(&self.problem)
                .clone()
                .or(unfinished)
                .or_else(|| lock(&self.chore_problem).clone())
                .or_else(|| self.galera_problem()),
        }
    }

    pub(super) async fn store_report(&self, name: String, report: HostReport) -> Result<(), Refusal> {
        if !self.watches_database() {
            return Err(Refusal::NotHere("its services do not run".to_owned()));
        }
        let installation = self.joined().version.installation.clone();
        let store = async move |store: apelora_store::Store| {
            // A report about another installation's version would keep that one alive.
            match store.shared_configuration().await? {
                Some(shared) if shared.head.installation != installation => Ok(()),
                _ => store.set_host_report(&name, &report).await,
            }
        };
        self.database.run(database::TIMEOUT, store).await
    }
}

/// Ends the agent of a host that was removed.
pub(super) fn end(agent: &Agent) -> Result<(), CommandError> {
    for name in [root_login::FILE, install::HEAD_FILE] {
        drop(fs::remove_file(agent.files.installation.file(name)));
    }
    programs::systemctl(&["disable", AGENT])?;
    agent.state().forget()
}
