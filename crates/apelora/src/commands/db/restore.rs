//! `apelora db restore` and `db restored`.
//!
//! A backup is loaded beside the database, and gets its upgrade and the precautions there. It then takes the database's
//! place in one step. So no failure leaves half a database, or one with outdated proofs or with HA enabled.

use std::path::{Path, PathBuf};

use apelora_fencing::Limits;
use apelora_store::{AuditQuery, DatabaseUrl, Direction, Outline, Store, StoreConfig};
use serde_json::{Value, json};

use super::place::{Job, Place, replicated_url, run_as, saying, with_store};
use super::taken_back::{TakenBack, about_targets};
use super::{BACKFILL_BATCH, restore_file};
use crate::cli::{DbRestoreArgs, DbRestoredArgs};
use crate::command_error::CommandError;
use crate::commands::server;
use crate::config::{self, DatabaseOptions, EnvVars, Installation};
use crate::galera::backup::Loaded;
use crate::galera::{Galera, confirmation};
use crate::local::files::at;
use crate::logging;
use crate::output::print;
use crate::printable::printable;
use crate::system;

pub(super) const UNCHANGED: &str = "The database is unchanged";

/// Why the database lacks changes that it had acknowledged.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Cause {
    /// A backup has replaced it.
    Restore,
    /// A replica has taken over.
    Failover,
}

/// What the precautions have found.
pub(super) struct Recorded {
    cause: Cause,
    members: u64,
    /// The HA switch before the precautions. `None` if neither `apelora enable` nor `disable` had set it.
    was_enabled: Option<bool>,
    /// The time of the backup's last audit row.
    last_row_at: Option<String>,
    /// `None` if it cannot be read, which must not prevent the precautions.
    restored: Option<Outline>,
    /// The database that the backup replaces. `None` if that is gone, or cannot be read.
    pub(super) replaced: Option<Outline>,
}

impl Recorded {
    fn text_and_json(&self) -> (String, Value) {
        let Self { cause, members, was_enabled, last_row_at, restored, replaced } = self;
        let enabled = if *cause == Cause::Restore { Some(false) } else { *was_enabled };
        let minutes = Limits::PRODUCTION.loop_guard.as_secs() / 60;
        let text = format!(
            "The proofs in the backup no longer count, for any of the {members} known members. For {minutes} minutes, \
             a member is powered off only if it was Online since. A worker that was still leading has lost its \
             lease.\n{}",
            match (cause, was_enabled) {
                (Cause::Restore, _) =>
                    "HA is disabled, because the backup may lack today's power locks. When you have checked them, run \
                     `apelora enable`.",
                (Cause::Failover, Some(true) | None) => "HA stays enabled.",
                (Cause::Failover, Some(false)) => "HA stays disabled until `apelora enable`.",
            }
        );
        let taken_back =
            replaced.as_ref().zip(restored.as_ref()).map(|(old, new)| TakenBack::between(old, new));
        let targets = restored.iter().filter(|_| replaced.is_none()).map(about_targets);
        let lines = taken_back
            .iter()
            .flat_map(TakenBack::sentences)
            .chain(targets)
            .map(|sentence| format!("\n{}", printable(&sentence)));
        let json = json!({
            "members": members, "no_power_off_minutes": minutes, "enabled": enabled, "was_enabled": was_enabled,
            "last_row_at": last_row_at, "taken_back": taken_back,
        });
        (text + &lines.collect::<String>(), json)
    }
}

pub(super) fn run(args: DbRestoreArgs, environment: EnvVars) -> Result<(), CommandError> {
    let (job, backup) = (Job::load(args.database, environment)?, args.file);
    if backup.is_dir() {
        return Err(at(&backup)("it is a directory; name one of the backups in it"));
    }
    let (database, (recorded, kept)) = match &job.place {
        Place::File(file) => (file.display().to_string(), restore_file::run(&job, &backup, file)?),
        Place::Replicated => ("the replicated database".to_owned(), restore_replicated(&job, &backup)?),
    };
    let (precautions, mut json) = recorded.text_and_json();
    let (backup, kept) = (backup.to_string_lossy(), kept.as_deref().map(Path::to_string_lossy));
    let until = recorded.last_row_at.map(|at| format!(" Its audit trail ends at {at}.")).unwrap_or_default();
    let old =
        kept.as_ref().map(|kept| format!("\nThe database that it replaces is kept as {}.", printable(kept)));
    let text = format!(
        "Restored {} as {}.{until}{}\n{precautions}\nStart the servers and then the workers, and check the holds: \
         apelora node maintenance list --all-nodes",
        printable(&backup),
        printable(&database),
        old.unwrap_or_default()
    );
    (json["file"], json["kept"]) = (json!(backup), json!(kept));
    print(job.format, &text, &json)?;
    confirm(&job.installation, &job.config)
}

fn restore_replicated(job: &Job, backup: &Path) -> Result<(Recorded, Option<PathBuf>), CommandError> {
    let loaded = Loaded::new(backup).map_err(saying(UNCHANGED))?;
    let recorded = prepare(job, replicated_url(&loaded.name())?, backup).map_err(saying(UNCHANGED))?;
    let recorded = Recorded { replaced: replicated_outline().ok(), ..recorded };
    Ok((recorded, loaded.swap(&job.installation)?))
}

fn replicated_outline() -> Result<Outline, CommandError> {
    with_store(None, replicated_url("apelora")?, async |store| Ok(store.outline().await?))
}

/// Makes the copy of `backup` at `url` fit for use.
pub(super) fn prepare(job: &Job, url: DatabaseUrl, backup: &Path) -> Result<Recorded, CommandError> {
    let (config, name) = (StoreConfig::new(url), backup.display().to_string());
    let result = system::single_thread_runtime()?.block_on(async {
        let status = Store::upgrade(&config).await?;
        let store = Store::connect(&config).await?;
        let recorded = take_precautions(&store, &job.config, &name, Cause::Restore).await;
        if recorded.is_ok() && status.backfill_due {
            let host = host(&job.config);
            store.backfill(BACKFILL_BATCH, &mut || system::stamp(&host), &mut |_| ()).await?;
        }
        server::close_store(&store).await;
        recorded
    });
    // The user knows the backup, and not its copy.
    result.map_err(|error| {
        CommandError::Failed(error.to_string().replace(&config.url.to_string(), &printable(&name)))
    })
}

/// `apelora db restored`: takes the precautions after somebody else has restored the database.
pub(super) fn record(args: DbRestoredArgs, environment: EnvVars) -> Result<(), CommandError> {
    let cause = if args.after_failover { Cause::Failover } else { Cause::Restore };
    let installation = Installation::new(&environment);
    let config::Loaded { config, account, .. } = args.database.config.load_with_account(environment)?;
    logging::init(&config.log);
    let (text, json) =
        run_as(account.as_ref(), async || record_in_place(&config, cause).await)?.text_and_json();
    print(args.database.output.format, &format!("Recorded. {text}"), &json)?;
    confirm(&installation, &config)
}

/// Fails unless most hosts have the change, if the database is the replicated one.
fn confirm(installation: &Installation, config: &DatabaseOptions) -> Result<(), CommandError> {
    if Galera::is_at(installation, &config.database.database_url) {
        confirmation::confirm_blocking(&Galera::required(installation)?)?;
    }
    Ok(())
}

async fn record_in_place(config: &DatabaseOptions, cause: Cause) -> Result<Recorded, CommandError> {
    let (store_config, name) = (config.database.store_config(), config.database.database_url.to_string());
    if Store::status(&store_config).await?.current == 0 {
        return Err(CommandError::Failed(format!(
            "{name} has no schema: give the database that was restored (--config or --database-url)"
        )));
    }
    let store = Store::connect(&store_config).await?;
    let recorded = take_precautions(&store, config, &name, cause).await;
    server::close_store(&store).await;
    recorded
}

/// Invalidates the stored proofs that members are off, because they may be outdated. A restore also disables HA.
async fn take_precautions(
    store: &Store,
    config: &DatabaseOptions,
    name: &str,
    cause: Cause,
) -> Result<Recorded, CommandError> {
    if !store.has_data().await? {
        return Err(CommandError::escaped(format_args!(
            "{name} has no node, no member and no audit row, so the backup is empty. Restore another one"
        )));
    }
    let newest = AuditQuery { direction: Direction::Descending, limit: 1, ..AuditQuery::default() };
    let last_row_at =
        store.audit(&newest).await?.pop().map(|row| apelora_maintenance::json::format_iso(row.at));
    let was_enabled = store.lease().await?.enabled;
    let restored = store.outline().await.ok();
    let stamp = system::stamp(&host(config));
    let members = match cause {
        Cause::Restore => store.record_restore(&stamp).await?,
        Cause::Failover => store.record_failover(&stamp).await?,
    };
    Ok(Recorded { cause, members, was_enabled, last_row_at, restored, replaced: None })
}

fn host(config: &DatabaseOptions) -> String {
    config.database.host.clone().unwrap_or_else(system::host_name)
}
