//! The agent's use of the database, on a thread that is the worker's user.

use std::sync::{Arc, mpsc};
use std::time::Duration;

use apelora_sharing::{Items, Key, Shared, Version};
use apelora_store::{DatabaseUrl, Engine, Store, StoreConfig};
use tokio::runtime::Handle;
use tokio::sync::Mutex;
use tokio::time::timeout;

use crate::command_error::CommandError;
use crate::config::Installation;
use crate::galera::Galera;
use crate::local::files::Files;
use crate::local::settings::{DATABASE_URL, Settings, is_sqlite, variable_name};
use crate::sharing::protocol::Refusal;
use crate::system::single_thread_runtime;

/// The time limit of an ordinary statement, with its connection.
pub(super) const TIMEOUT: Duration = Duration::from_secs(4);

/// The connections, with the URL that they were made for.
type Connections = Arc<Mutex<Option<(String, Store)>>>;

pub(super) struct Database {
    installation: Installation,
    thread: Handle,
    open: Connections,
}

impl Database {
    pub(super) fn start(files: &Files) -> Result<Self, CommandError> {
        let (account, (sender, started)) = (files.worker.clone(), mpsc::channel());
        std::thread::spawn(move || {
            let entered = if rustix::process::geteuid().is_root() { account.enter() } else { Ok(()) };
            match entered.and_then(|()| single_thread_runtime()) {
                Ok(runtime) => {
                    drop(sender.send(Ok(runtime.handle().clone())));
                    runtime.block_on(std::future::pending::<()>());
                }
                Err(error) => drop(sender.send(Err(error))),
            }
        });
        let thread = started.recv().map_err(CommandError::escaped)??;
        Ok(Self { installation: files.installation.clone(), thread, open: Arc::default() })
    }

    /// The worker's URL. It is read from the files each time, so that a person can mend it there.
    fn url(&self) -> Result<String, CommandError> {
        let settings = Settings::read(&self.installation)?;
        let own = settings.items().remove(&Key::WorkerVariable(variable_name(DATABASE_URL)));
        Ok(own.unwrap_or_else(|| settings.database_url()))
    }

    /// Whether the database is a file, which no other host changes.
    pub(super) fn is_file(&self) -> bool {
        self.url().is_ok_and(|url| is_sqlite(&url))
    }

    /// Whether the database is this host's Galera node.
    pub(super) fn is_replicated(&self) -> bool {
        let url = self.url().ok().and_then(|url| DatabaseUrl::parse(&url).ok());
        url.is_some_and(|url| Galera::is_at(&self.installation, &url))
    }

    /// Runs `job`. An error of the job is one of the database.
    pub(super) async fn run<T, E, F>(
        &self,
        limit: Duration,
        job: impl FnOnce(Store) -> F + Send + 'static,
    ) -> Result<T, Refusal>
    where
        T: Send + 'static,
        E: std::error::Error + Send + 'static,
        F: Future<Output = Result<T, E>> + Send,
    {
        self.run_at(self.url()?, Arc::clone(&self.open), limit, job).await
    }

    async fn run_at<T, E, F>(
        &self,
        text: String,
        open: Connections,
        limit: Duration,
        job: impl FnOnce(Store) -> F + Send + 'static,
    ) -> Result<T, Refusal>
    where
        T: Send + 'static,
        E: std::error::Error + Send + 'static,
        F: Future<Output = Result<T, E>> + Send,
    {
        let url = DatabaseUrl::parse(&text).map_err(CommandError::from)?;
        let work = async move {
            // A file is not kept open, so that a person can replace it once the services are stopped.
            let (is_file, mut kept) = (url.engine() == Engine::Sqlite, open.lock().await);
            let store = match kept.as_ref().filter(|(old, _)| *old == text) {
                Some((_, store)) => store.clone(),
                None => Store::connect_to_any_version(&StoreConfig::new(url)).await?,
            };
            *kept = (!is_file).then(|| (text, store.clone()));
            drop(kept);
            let result = job(store.clone()).await;
            if is_file {
                store.close().await;
            }
            result.map_err(|error| CommandError::from_error(&error))
        };
        let cause = match self.thread.spawn(async move { timeout(limit, work).await }).await {
            Ok(Ok(Ok(value))) => return Ok(value),
            Ok(Ok(Err(error))) => error.to_string(),
            _ => format!("no answer within {} s", limit.as_secs()),
        };
        Err(Refusal::NotHere(format!("the database cannot be used: {}", cause.trim_end_matches('.'))))
    }

    /// Migrates the database, and hands it to this version.
    pub(super) async fn upgrade(&self) -> Result<(), CommandError> {
        let config = StoreConfig::new(DatabaseUrl::parse(&self.url()?)?);
        let upgraded = self.thread.spawn(async move { Store::upgrade(&config).await }).await;
        upgraded.map_err(CommandError::escaped)??;
        Ok(())
    }

    /// Ends the connections. PostgreSQL restores no database that has any.
    pub(super) async fn close(&self) {
        if let Some((_, store)) = self.open.lock().await.take() {
            self.thread.spawn(async move { store.close().await });
        }
    }

    /// Refuses parts that lead a service to another database, unless that has this installation's data.
    pub(super) async fn check_move(&self, version: &Version, after: &Items) -> Result<(), Refusal> {
        let urls = |items: &Items| {
            let of_file = Settings { toml: Settings::of(items).toml, ..Settings::default() }.database_url();
            let own = [Key::ServerVariable, Key::WorkerVariable]
                .map(|key| items.get(&key(variable_name(DATABASE_URL))));
            own.map(|own| own.unwrap_or(&of_file).clone())
        };
        // A new password may be set here before the database has it.
        let shown = |url: &String| DatabaseUrl::parse(url).ok().map(|url| url.to_string());
        let known = urls(version.items()).each_ref().map(shown);
        for url in urls(after).into_iter().filter(|url| !known.contains(&shown(url)) && !is_sqlite(url)) {
            let read = async |store: Store| {
                let shared = store.shared_configuration().await;
                store.close().await;
                shared
            };
            let cause = match self.run_at(url, Connections::default(), TIMEOUT, read).await {
                Ok(Some(shared)) if shared.head.installation == version.installation => continue,
                Ok(_) => "the database lacks this installation's holds and locks".to_owned(),
                Err(error) => error.to_string(),
            };
            return Err(Refusal::Final(format!(
                "nothing was changed: with the new database_url, {cause}. Take the edit back with `apelora config revert`, or \
                 see 'Move to another database' in databases.md"
            )));
        }
        Ok(())
    }

    pub(super) async fn shared(&self) -> Result<Option<Shared>, Refusal> {
        self.run(TIMEOUT, |store| async move { store.shared_configuration().await }).await
    }
}
