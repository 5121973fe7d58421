//! Recovers the replicated database together with the other agents. The crate `apelora-galera` decides each step.

use std::collections::BTreeSet;
use std::fs;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use apelora_galera::{
    Action, Blocker, Diagnosis, Node, Report, STATUS_COMMAND, Situation, Survey, View, describe_rival,
    diagnose, next_action,
};
use apelora_status::upkeep::DatabaseOutage;
use tokio::task::block_in_place;
use tokio::time::sleep;
use tracing::{info, warn};

use super::{Agent, lock};
use crate::command_error::CommandError;
use crate::galera::peers::Peers;
use crate::galera::{Galera, node, outage_path};
use crate::system;

/// The pause between two checks while this host's node is serving, or while the host has none.
const IDLE_INTERVAL: Duration = Duration::from_secs(5);
/// The pause between two surveys while it is not.
const OUTAGE_INTERVAL: Duration = Duration::from_secs(1);
/// The time between two surveys while it is serving. They find a second database.
const PEER_INTERVAL: Duration = Duration::from_secs(60);
/// How long a new diagnosis must last before it is published. A booting host passes through states that need nobody.
const DIAGNOSIS_DELAY: Duration = Duration::from_secs(15);

/// What the agent remembers between two steps. Losing it only delays a recovery.
#[derive(Default)]
struct Recovery {
    surveyed_at: Option<Instant>,
    waiting: Option<(Wait, Instant)>,
    /// The published diagnosis, and when it was last true.
    published: Option<(Diagnosis, Instant)>,
}

/// What the agent is waiting under. A change restarts the wait.
#[derive(PartialEq, Eq)]
struct Wait {
    silent: BTreeSet<IpAddr>,
    is_bootstrapped: bool,
    /// The saved views of a serving host and of this one.
    views: Option<[Option<View>; 2]>,
}

pub(super) async fn run(agent: Arc<Agent>) {
    let (mut recovery, mut logged) = (Recovery::default(), None);
    loop {
        let result = recovery.step(&agent).await;
        let error = result.as_ref().err().map(ToString::to_string);
        if let Some(error) = error.as_ref().filter(|_| error != logged) {
            warn!(error, "this host cannot take part in a recovery of the database");
        }
        logged = error;
        sleep(result.unwrap_or(IDLE_INTERVAL)).await;
    }
}

impl Agent {
    pub(super) fn galera_report(&self) -> Result<Option<Report>, CommandError> {
        Galera::find(&self.files.installation)?.map(|galera| galera.report(self.is_in_setup())).transpose()
    }

    /// That there is a second database, or why the start gate keeps this host's MariaDB stopped.
    pub(super) fn galera_problem(&self) -> Option<String> {
        let record = Galera::find(&self.files.installation).ok()??.record().ok()?;
        lock(&self.rival).clone().or(record.problem.map(|problem| format!("MariaDB cannot start: {problem}")))
    }
}

impl Recovery {
    /// Returns the pause before the next step.
    async fn step(&mut self, agent: &Agent) -> Result<Duration, CommandError> {
        let Some(galera) = Galera::find(&agent.files.installation)? else { return Ok(self.idle(agent)) };
        if block_in_place(|| self.has_nothing_to_do(&galera))? {
            galera.end_order()?;
            return Ok(self.idle(agent));
        }
        let own = block_in_place(|| galera.report(agent.is_in_setup()))?;
        let is_serving = matches!(own.node, Node::Serving(_));
        let peers = Peers::new(agent.link.clone(), &agent.joined());
        let survey = Survey { address: galera.address, own, peers: peers.poll(galera.other_hosts()).await };
        self.surveyed_at = Some(Instant::now());
        *lock(&agent.rival) = survey.rival().map(|host| describe_rival(&peers.name(host)));
        if survey.serving().is_some() {
            galera.end_order()?;
        }
        let action = next_action(&survey, self.waited(&survey), u64::from_le_bytes(system::random()?));
        block_in_place(|| act(&galera, &survey, &action))?;
        if action == Action::Restart {
            self.waiting = None;
        }
        if is_serving {
            return Ok(self.idle(agent));
        }
        let diagnosis = self.publishable(diagnose(&survey, &|host| peers.name(host)));
        block_in_place(|| galera.write_outage(&outage(diagnosis)))?;
        Ok(OUTAGE_INTERVAL)
    }

    /// Whether the node is serving, and no survey is due. This is much cheaper than a report.
    fn has_nothing_to_do(&self, galera: &Galera) -> Result<bool, CommandError> {
        Ok(galera.record()?.hold.is_none()
            && self.surveyed_at.is_some_and(|at| at.elapsed() < PEER_INTERVAL)
            && matches!(node::query_node(), Some(Node::Serving(_))))
    }

    fn idle(&mut self, agent: &Agent) -> Duration {
        // It exists only after an outage.
        drop(fs::remove_file(outage_path(&agent.files.installation)));
        *self = Self { surveyed_at: self.surveyed_at, ..Self::default() };
        IDLE_INTERVAL
    }

    /// How long the [`Wait`] has been the same.
    fn waited(&mut self, survey: &Survey) -> Duration {
        let is_bootstrapped = survey.own.record.consent.as_ref().is_some_and(|it| it.is_bootstrapped);
        let serving = survey.serving().and_then(|host| survey.report(host));
        let views = serving.map(|report| [report.view.clone(), survey.own.view.clone()]);
        let wait = Wait { silent: survey.silent(), is_bootstrapped, views };
        let restarts = matches!(
            Situation::of(survey),
            Situation::Blocked { blocker: Blocker::Stopped(_) | Blocker::Busy(..), .. }
        );
        let since = self.waiting.take().filter(|(known, _)| *known == wait && !restarts);
        let (_, since) = self.waiting.insert(since.unwrap_or((wait, Instant::now())));
        since.elapsed()
    }

    /// Returns the diagnosis to publish: the previous one, until it has been outdated for [`DIAGNOSIS_DELAY`].
    fn publishable(&mut self, diagnosis: Diagnosis) -> Diagnosis {
        match &mut self.published {
            Some((published, confirmed_at)) if *published == diagnosis => *confirmed_at = Instant::now(),
            Some((published, confirmed_at)) if confirmed_at.elapsed() < DIAGNOSIS_DELAY => {
                return published.clone();
            }
            _ => {
                info!(cause = diagnosis.cause, command = diagnosis.command, "this host has no database");
                self.published = Some((diagnosis.clone(), Instant::now()));
            }
        }
        diagnosis
    }
}

/// Stores the action, unless the start gate or an operator has changed the record since the survey began.
fn act(galera: &Galera, survey: &Survey, action: &Action) -> Result<(), CommandError> {
    let is_stored = galera.update(|record| {
        let is_current = *record == survey.own.record;
        if is_current {
            record.apply(survey.address, action);
        }
        is_current
    })?;
    match action {
        _ if !is_stored => {}
        Action::Wait => {}
        Action::Hold => {
            if survey.own.record.hold.is_none() {
                warn!("the database has no primary component; stopping MariaDB to read its position");
            }
            node::kill();
        }
        Action::Restart => {
            warn!("MariaDB is stuck in a component without data; restarting it");
            node::kill();
        }
        Action::Release => info!("MariaDB may start again"),
        Action::Consent(attempt) => warn!(
            attempt = attempt.id,
            host = %attempt.host,
            position = %attempt.position,
            missing = ?attempt.missing,
            "consented to a recovery of the database"
        ),
        Action::EndConsent => info!("the recovery attempt is aborted"),
        Action::Bootstrap => {
            warn!("all participants have consented; bootstrapping the database");
        }
    }
    Ok(())
}

fn outage(diagnosis: Diagnosis) -> DatabaseOutage {
    let Diagnosis { missing, cause, command } = diagnosis;
    let is_automatic = command.is_none();
    DatabaseOutage {
        missing,
        cause,
        is_automatic,
        command: command.filter(|command| command != STATUS_COMMAND),
    }
}
