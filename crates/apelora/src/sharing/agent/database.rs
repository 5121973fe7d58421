//! The agent's use of the database, on a thread that is the worker's user.

use std::sync::{Arc, mpsc};
use std::time::Duration;

use apelora_sharing::{Key, Shared};
use apelora_store::{DatabaseUrl, Engine, Store, StoreConfig};
use tokio::runtime::Handle;
use tokio::sync::Mutex;
use tokio::time::timeout;

use crate::command_error::CommandError;
use crate::config::Installation;
use crate::local::files::Files;
use crate::local::settings::{DATABASE_URL, Settings, is_sqlite, variable_name};
use crate::sharing::protocol::Refusal;
use crate::system::single_thread_runtime;

/// The time limit of an ordinary statement, with its connection.
pub(super) const TIMEOUT: Duration = Duration::from_secs(4);

pub(super) struct Database {
    installation: Installation,
    thread: Handle,
    /// The connections, with the URL that they were made for.
    open: Arc<Mutex<Option<(String, Store)>>>,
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
        let (text, open) = (self.url()?, Arc::clone(&self.open));
        let url = DatabaseUrl::parse(&text).map_err(CommandError::from)?;
        let work = async move {
            // A file is not kept open, so that a person can replace it once the services are stopped.
            let (is_file, mut kept) = (url.engine() == Engine::Sqlite, open.lock().await);
            let store = match kept.as_ref().filter(|(old, _)| *old == text) {
                Some((_, store)) => store.clone(),
                None => Store::connect(&StoreConfig::new(url)).await?,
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

    /// Ends the connections. PostgreSQL restores no database that has any.
    pub(super) async fn close(&self) {
        if let Some((_, store)) = self.open.lock().await.take() {
            self.thread.spawn(async move { store.close().await });
        }
    }

    pub(super) async fn shared(&self) -> Result<Option<Shared>, Refusal> {
        self.run(TIMEOUT, |store| async move { store.shared_configuration().await }).await
    }
}
