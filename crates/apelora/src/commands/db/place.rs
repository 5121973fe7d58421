//! Where the database lies, which decides how it is backed up and restored.

use std::path::{Path, PathBuf};

use apelora_store::{DatabaseUrl, Engine, SchemaMarker, Store, StoreConfig};

use crate::account::Account;
use crate::cli::DbArgs;
use crate::command_error::CommandError;
use crate::commands::server::close_store;
use crate::config::{DatabaseOptions, EnvVars, Installation, Loaded};
use crate::galera::{Galera, SOCKET, is_local};
use crate::output::Format;
use crate::{logging, system};

/// A database that Apelora runs itself.
pub(super) enum Place {
    /// An SQLite file.
    File(PathBuf),
    /// The database of `apelora-galera`.
    Replicated,
}

/// What `db backup` and `db restore` work with.
pub(super) struct Job {
    pub(super) place: Place,
    pub(super) config: DatabaseOptions,
    pub(super) installation: Installation,
    /// The service's user, if root works on the installed database.
    pub(super) account: Option<Account>,
    pub(super) format: Format,
}

impl Job {
    /// # Errors
    /// Fails for a database that somebody else runs, and names its tools.
    pub(super) fn load(args: DbArgs, environment: EnvVars) -> Result<Self, CommandError> {
        let installation = Installation::new(&environment);
        let Loaded { config, account, .. } = args.config.load_with_account(environment)?;
        logging::init(&config.log);
        let url = &config.database.database_url;
        let place = match url.file() {
            // The file behind a link is what must be replaced.
            Some(file) => Place::File(file.canonicalize().or_else(|_| std::path::absolute(&file))?),
            None if Galera::is_at(&installation, url) => Place::Replicated,
            None if is_local(url) && !Path::new(SOCKET).exists() => {
                let error = not_ours(url, "is run by somebody else");
                return Err(saying(
                    "If this host is new, and the others are lost, `apelora setup --restore` brings all back",
                )(error));
            }
            None => return Err(not_ours(url, "is run by somebody else")),
        };
        Ok(Self { place, config, installation, account, format: args.output.format })
    }
}

/// The error for a database that needs its own tools.
pub(super) fn not_ours(url: &DatabaseUrl, why: &str) -> CommandError {
    let tools = match url.engine() {
        Engine::Sqlite => "those of Ironic's installation",
        Engine::Postgres => "pg_dump and pg_restore",
        Engine::MariaDb => "mariadb-dump and mariadb, or mysqldump and mysql",
    };
    CommandError::escaped(format_args!(
        "the database {url} {why}, so back it up and restore it with its own tools: {tools}. After a restore, run \
         `apelora db upgrade` and `apelora db restored` before a worker starts. See \
         'Back up and restore other databases' in install.md"
    ))
}

/// The URL under which root reaches one of the databases in the replicated MariaDB.
pub(super) fn replicated_url(name: &str) -> Result<DatabaseUrl, CommandError> {
    Ok(DatabaseUrl::parse(&format!("mysql://root@localhost/{name}?socket={SOCKET}"))?)
}

/// Returns `path` with `suffix` after its whole name.
pub(super) fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}

/// Returns the folder of an absolute path.
pub(super) fn folder_of(path: &Path) -> &Path {
    path.parent().unwrap_or(path)
}

/// Adds what a failure means for the data.
pub(in crate::commands) fn saying(consequence: &str) -> impl Fn(CommandError) -> CommandError {
    move |error| CommandError::Failed(format!("{}. {consequence}", error.to_string().trim_end_matches('.')))
}

/// An SQLite file that is not finished. Unless it has been renamed, it is deleted when this value is dropped.
pub(super) struct Unfinished(pub(super) PathBuf);

impl Unfinished {
    pub(super) fn delete(&self) {
        for suffix in ["", "-journal", "-wal", "-shm", SchemaMarker::SUFFIX] {
            // Most of them do not exist.
            let _ = std::fs::remove_file(with_suffix(&self.0, suffix));
        }
    }
}

impl Drop for Unfinished {
    fn drop(&mut self) {
        self.delete();
    }
}

/// Runs `job` on a thread that is the user `account`, because a database may know its clients by that.
pub(in crate::commands) fn run_as<T: Send>(
    account: Option<&Account>,
    job: impl AsyncFnOnce() -> Result<T, CommandError> + Send,
) -> Result<T, CommandError> {
    let run = || {
        account.map_or(Ok(()), Account::enter)?;
        system::single_thread_runtime()?.block_on(job())
    };
    std::thread::scope(|scope| scope.spawn(run).join())
        .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// Like [`run_as`], for a job on the database at `url`.
pub(in crate::commands) fn with_store<T: Send>(
    account: Option<&Account>,
    url: DatabaseUrl,
    job: impl AsyncFnOnce(&Store) -> Result<T, CommandError> + Send,
) -> Result<T, CommandError> {
    run_as(account, async move || {
        let store = Store::connect(&StoreConfig::new(url)).await?;
        let result = job(&store).await;
        close_store(&store).await;
        result
    })
}
