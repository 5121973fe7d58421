//! The fixture of a scenario: a simulated site, a database, workers, and an API server.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use apelora_lab::site::Site;
use apelora_maintenance::Stamp;
use apelora_nights::{Case, Command, Setup, WorkerEvent};
use apelora_store::{Engine, NodeColumn, NodePatch, Store};
use rustix::process::Signal;
use sqlx::{Connection as _, Executor as _, SqliteConnection};
use time::macros::datetime;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use super::keystone::TestKeystone;
use super::play::do_step;
use super::site::plan;
use super::stopwatch::Stopwatch;
use crate::command::{CommandOutput, apelora, run};
use crate::failures::database::{Database, DatabaseLock};
use crate::failures::process::Process;
use crate::running::request;

/// How long the API server or a worker may take to start and find the simulated site.
///
/// Time spent waiting for a CPU does not count.
const START: Duration = Duration::from_secs(90);
const NAMES: [&str; 2] = ["worker 1", "worker 2"];

/// The fixture of one scenario. Dropping it stops everything that it started.
pub(super) struct Harness {
    pub(super) site: Site,
    /// The number of times that each server's power was cut by the scenario itself rather than by a worker.
    pub(super) manual_power_offs: BTreeMap<String, usize>,
    workers: Vec<Worker>,
    server: Option<Process>,
    /// The commands that run in the background.
    commands: Vec<Process>,
    endpoint: String,
    keystone: Option<TestKeystone>,
    database: Database,
    locked: Option<DatabaseLock>,
    other_site: Option<Site>,
    folder: tempfile::TempDir,
    began: Instant,
    action_log: Vec<(Instant, String)>,
}

/// A worker process and its log.
struct Worker {
    environment: Vec<(String, String)>,
    process: Option<Process>,
    /// The log lines from before the worker was last restarted.
    earlier: Vec<String>,
    /// The number of log lines at the last call of [`Harness::mark`].
    mark: usize,
}

impl Worker {
    fn log_lines(&self) -> Vec<String> {
        let mut all = self.earlier.clone();
        all.extend(self.process.iter().flat_map(Process::lines));
        all
    }
}

impl Harness {
    /// Starts everything, and waits until the first worker has seen all healthy servers and their instances.
    pub(super) async fn start(case: &Case) -> Result<Self, String> {
        let setup = &case.setup;
        let folder = tempfile::tempdir().map_err(|error| error.to_string())?;
        let at = |name: &str| folder.path().join(name);
        let site = start_site(setup, at("site"), 1).await?;
        let other_site = match setup.other_cluster {
            true => Some(start_site(setup, at("other-site"), 2).await?),
            false => None,
        };
        let database = Database::new(Engine::Sqlite, folder.path()).await;
        let store = database.store().await;
        if setup.nodes {
            make_nodes(&store, &site).await?;
        }
        let workers = (0..setup.workers).map(|number| {
            let site = other_site.as_ref().filter(|_| number == 1).unwrap_or(&site);
            let environment = environment(number, site, database.url(), setup);
            Worker { environment, process: None, earlier: Vec::new(), mark: 0 }
        });
        let mut harness = Self {
            workers: workers.collect(),
            commands: Vec::new(),
            site,
            manual_power_offs: BTreeMap::new(),
            server: None,
            endpoint: String::new(),
            keystone: None,
            database,
            locked: None,
            other_site,
            folder,
            began: Instant::now(),
            action_log: Vec::new(),
        };
        let (commands, tenants) = case.commands();
        if tenants {
            harness.keystone = Some(TestKeystone::start(harness.folder.path()).await);
        }
        if commands {
            harness.serve().await?;
        }
        for line in &case.before {
            do_step(&mut harness, &line.parsed)
                .await
                .map_err(|error| format!("line {}: {error}", line.number))?;
        }
        harness.control_worker(0, WorkerEvent::Start).await?;
        // Commands need the servers' nodes, which the worker finds or creates after the member list.
        harness.wait_until_known(&store, commands).await?;
        store.close().await;
        if setup.workers > 1 {
            harness.control_worker(1, WorkerEvent::Start).await?;
        }
        harness.began = Instant::now();
        Ok(harness)
    }

    /// Starts the API server that the scenario's commands use.
    async fn serve(&mut self) -> Result<(), String> {
        let mut environment = vec![("APELORA_DATABASE_URL", self.database.url())];
        let keystone_settings = self.keystone.as_ref().map(TestKeystone::settings).unwrap_or_default();
        environment.extend(keystone_settings.iter().map(|(name, value)| (*name, value.as_str())));
        let arguments = ["server", "--listen", "127.0.0.1:0"];
        let server = Process::start("server", &mut apelora(self.folder.path(), &environment, &arguments));
        let began = Stopwatch::start();
        while server.lines_with("http://127.0.0.1").is_empty() {
            if !server.is_running() || began.elapsed_without_cpu_wait() > START {
                return Err(format!("the server does not start: {}", server.lines().join(" ")));
            }
            sleep(Duration::from_millis(50)).await;
        }
        self.endpoint = format!("http://{}", server.address().await);
        self.server = Some(server);
        Ok(())
    }

    async fn wait_until_known(&self, store: &Store, needs_nodes: bool) -> Result<(), String> {
        let well = |server: &&String| {
            self.site.cluster().is_alive(server).unwrap_or_default()
                && self.site.cluster().is_connected(server).unwrap_or_default()
        };
        let servers: Vec<&String> = self.site.cluster().members().iter().filter(well).collect();
        let instances = self.site.cluster().instances();
        let began = Stopwatch::start();
        loop {
            self.check_running()?;
            let members = store.stored_members().await.map_err(|error| error.to_string())?;
            let stored = store.inventory().await.map_err(|error| error.to_string())?;
            let online = |server: &&&String| {
                members.iter().any(|member| member.row.online && member.member.as_str() == server.as_str())
            };
            let nodes = store.member_nodes().await.map_err(|error| error.to_string())?;
            let bound = nodes.values().filter(|member| member.node.is_some()).count();
            if servers.iter().filter(online).count() == servers.len()
                && stored.len() >= instances.len()
                && (!needs_nodes || bound >= servers.len())
            {
                return Ok(());
            }
            if began.elapsed_without_cpu_wait() > START {
                return Err("the worker does not know the site after 90 s".to_owned());
            }
            sleep(Duration::from_millis(250)).await;
        }
    }

    /// Checks that no worker has exited unexpectedly.
    pub(super) fn check_running(&self) -> Result<(), String> {
        // A worker that watches a different cluster may refuse to run.
        let own = if self.other_site.is_some() { 1 } else { NAMES.len() };
        for (worker, name) in self.workers.iter().zip(NAMES).take(own) {
            if let Some(process) = worker.process.as_ref().filter(|process| !process.is_running()) {
                let last = process.lines().last().cloned().unwrap_or_default();
                return Err(format!("{name} ended by itself: {last}"));
            }
        }
        Ok(())
    }

    /// Applies `action` to the worker with the index `number`.
    pub(super) async fn control_worker(&mut self, number: usize, action: WorkerEvent) -> Result<(), String> {
        let folder = self.folder.path();
        let worker = self.workers.get_mut(number).ok_or("there is only one worker; say `given 2 workers`")?;
        match (action, &worker.process) {
            (WorkerEvent::Start, None) => {
                let environment: Vec<(&str, &str)> =
                    worker.environment.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
                let command = &mut apelora(folder, &environment, &["worker"]);
                worker.process = Some(Process::start(NAMES[number], command));
                return Ok(());
            }
            (WorkerEvent::Start, Some(_)) => return Err("it runs already".to_owned()),
            (_, None) => return Err("it does not run".to_owned()),
            (WorkerEvent::Freeze, Some(process)) => {
                process.signal(Signal::STOP);
                return Ok(());
            }
            (WorkerEvent::Thaw, Some(process)) => {
                process.signal(Signal::CONT);
                return Ok(());
            }
            (WorkerEvent::Kill, Some(process)) => process.signal(Signal::KILL),
            (WorkerEvent::End, Some(process)) => drop(process.terminate().await),
        }
        worker.earlier = worker.log_lines();
        worker.process = None;
        Ok(())
    }

    /// Acquires or releases the database's write lock.
    pub(super) async fn lock(&mut self, locked: bool) -> Result<(), String> {
        match (locked, self.locked.take()) {
            (true, None) => self.locked = Some(self.database.lock_writes().await),
            (false, Some(held)) => held.release().await,
            (true, Some(_)) => return Err("it is locked already".to_owned()),
            (false, None) => return Err("it is not locked".to_owned()),
        }
        Ok(())
    }

    /// Postpones the expiry of the leader lease by `hours` hours.
    pub(super) async fn prolong_lease(&self, hours: u64) -> Result<(), String> {
        let prolong =
            format!("UPDATE apelora_leader_lease SET expires_at = expires_at + {}", hours * 3_600_000_000);
        let done = async {
            let mut conn = SqliteConnection::connect(self.database.url()).await?;
            let done = conn.execute(sqlx::AssertSqlSafe(prolong)).await?;
            conn.close().await?;
            Ok::<_, sqlx::Error>(done.rows_affected())
        };
        match done.await {
            Ok(1) => Ok(()),
            Ok(rows) => Err(format!("there are {rows} leases")),
            Err(error) => Err(error.to_string()),
        }
    }

    /// Runs `apelora` to completion with the worker's settings, as if on the worker's host.
    pub(super) async fn command(&self, command: &Command) -> Result<CommandOutput, String> {
        let folder = self.folder.path().to_owned();
        let arguments = command.arguments.clone();
        let environment = self.environment(command);
        let done = tokio::task::spawn_blocking(move || {
            let environment: Vec<(&str, &str)> =
                environment.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
            let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
            run(&folder, &environment, &arguments)
        });
        done.await.map_err(|error| error.to_string())
    }

    /// Starts a command, which ends with the scenario at the latest.
    pub(super) fn start_command(&mut self, command: &Command) {
        let environment = self.environment(command);
        let environment: Vec<_> =
            environment.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
        let arguments: Vec<_> = command.arguments.iter().map(String::as_str).collect();
        self.commands
            .push(Process::start("command", &mut apelora(self.folder.path(), &environment, &arguments)));
    }

    fn environment(&self, command: &Command) -> Vec<(String, String)> {
        let mut environment = self.workers[0].environment.clone();
        environment.push(("APELORA_ENDPOINT".to_owned(), self.endpoint.clone()));
        environment.extend(self.keystone.iter().flat_map(|keystone| keystone.identity(command.tenant)));
        environment
    }

    /// Sends a GET request to a worker and returns the status and body.
    pub(super) async fn get(&self, worker: usize, path: &'static str) -> Result<(u16, String), String> {
        let process = self.workers.get(worker).and_then(|worker| worker.process.as_ref());
        let address = process.ok_or("this worker does not run")?.address().await;
        let page = tokio::task::spawn_blocking(move || request(&address, "GET", path, ""));
        page.await.map_err(|error| error.to_string())
    }

    /// Remembers the current end of each worker's log, so that checks can be limited to newer lines.
    pub(super) fn mark(&mut self) {
        for worker in &mut self.workers {
            worker.mark = worker.log_lines().len();
        }
    }

    /// Returns the log lines of one worker or all workers. If `since_last_step` is set, returns only the
    /// lines written since the scenario's latest step.
    pub(super) fn log_lines(&self, worker: Option<usize>, since_last_step: bool) -> Vec<String> {
        let chosen =
            self.workers.iter().enumerate().filter(|(number, _)| worker.is_none_or(|w| w == *number));
        chosen
            .flat_map(|(_, worker)| {
                worker.log_lines().split_off(if since_last_step { worker.mark } else { 0 })
            })
            .collect()
    }

    /// Records a scenario action in the transcript.
    pub(super) fn record(&mut self, what: &str) {
        self.action_log.push((Instant::now(), what.to_owned()));
    }

    /// Formats `at` as minutes and seconds since the scenario began.
    pub(super) fn clock(&self, at: Instant) -> String {
        let seconds = at.saturating_duration_since(self.began).as_secs();
        format!("{}:{:02}", seconds / 60, seconds % 60)
    }

    /// Builds the transcript: the scenario's actions and the site's events, followed by each worker's log.
    pub(super) fn transcript(&self) -> String {
        let mut all = self.action_log.clone();
        all.extend(self.site.cluster().events().iter().map(|h| (h.at, format!("    {}", h.kind))));
        all.sort_by_key(|(at, _)| *at);
        let mut transcript: Vec<String> =
            all.iter().map(|(at, what)| format!("{:>5} {what}", self.clock(*at))).collect();
        for (worker, name) in self.workers.iter().zip(NAMES) {
            transcript.push(format!("\n{name}:"));
            transcript.extend(worker.log_lines());
        }
        transcript.push(String::new());
        transcript.join("\n")
    }
}

/// Creates a node for each server before the worker does.
async fn make_nodes(store: &Store, site: &Site) -> Result<(), String> {
    for (number, server) in (1..).zip(site.cluster().members()) {
        let node = NodePatch::new()
            .with(NodeColumn::Uuid, site.bmc(server).map_err(|error| error.to_string())?.uuid())
            .with(NodeColumn::Name, server.as_str())
            .with(NodeColumn::Driver, "fake-hardware");
        let (change, entry) = (Uuid::from_u128(number), Uuid::from_u128(1000 + number));
        let stamp = Stamp { change, entry, at: datetime!(2026-11-30 00:00:00), host: "site".to_owned() };
        store.create_node(&stamp, node, None).await.map_err(|error| format!("{error:?}"))?;
    }
    Ok(())
}

async fn start_site(setup: &Setup, folder: PathBuf, seed: u64) -> Result<Site, String> {
    let mut plan = plan(setup, &folder);
    plan.cluster.seed = seed;
    #[expect(clippy::disallowed_methods, reason = "the clocks of the site and of the worker are one")]
    let now = std::time::SystemTime::now();
    plan.cluster.wall_clock = now.duration_since(std::time::UNIX_EPOCH).map_err(|error| error.to_string())?;
    Site::start(plan).await.map_err(|error| error.to_string())
}

/// Returns a worker's environment: how to reach the site, plus the scenario's settings.
fn environment(number: usize, site: &Site, database: &str, setup: &Setup) -> Vec<(String, String)> {
    let path = |path: PathBuf| path.display().to_string();
    let fixed = [
        ("APELORA_HOST", format!("w{}", number + 1)),
        ("APELORA_DATABASE_URL", database.to_owned()),
        ("APELORA_WORKER_LISTEN", "127.0.0.1:0".to_owned()),
        ("APELORA_INCUS_URL", site.incus_urls().join(",")),
        ("APELORA_INCUS_CLIENT_CERT", path(site.client_cert())),
        ("APELORA_INCUS_CLIENT_KEY", path(site.client_key())),
        ("APELORA_INCUS_SERVER_CERT", path(site.server_cert())),
        ("APELORA_BMC_MAP", path(site.bmc_map())),
    ];
    let mut all: BTreeMap<String, String> =
        fixed.map(|(name, value)| (name.to_owned(), value)).into_iter().collect();
    all.extend(site.secrets().clone());
    all.extend(setup.settings.clone());
    all.into_iter().collect()
}

impl CommandOutput {
    /// The output, joined into one line.
    pub(super) fn text(&self) -> String {
        format!("{} {}", self.out, self.err).split_whitespace().collect::<Vec<_>>().join(" ")
    }
}
