//! `apelora db upgrade`: migrates the database, and hands it to this version.

use apelora_status::VERSION;
use apelora_status::worker_report::REPORT_LIFETIME;
use apelora_store::{Engine, SchemaStatus, Store, StoreConfig};
use serde_json::{Value, json};

use super::place::run_as;
use super::{backfill_and_close, report_json, report_text, status_json};
use crate::cli::DbArgs;
use crate::command_error::CommandError;
use crate::commands::server::close_store;
use crate::config::{DatabaseOptions, EnvVars, Installation, Loaded};
use crate::local::files::Files;
use crate::output::print;
use crate::upgrade::{REMOVED_SETTINGS, dry_run};
use crate::{logging, system};

pub(super) fn run(args: DbArgs, environment: EnvVars) -> Result<(), CommandError> {
    let installation = Installation::new(&environment);
    let Loaded { config, account, .. } = args.config.load_with_account(environment)?;
    logging::init(&config.log);
    // The installed settings belong only to the installed database.
    let files = account.as_ref().and_then(|_| Files::open(installation).ok());
    let settings = files.as_ref().map(Files::settings).transpose()?;
    let was_dry_run = settings.as_ref().is_some_and(dry_run::is_on);
    let (text, json) = run_as(account.as_ref(), async || upgrade(&config, was_dry_run).await)?;
    if let Some(files) = files {
        files.change_settings(|settings| REMOVED_SETTINGS.iter().for_each(|name| settings.unset(name)))?;
    }
    print(args.output.format, &text, &json)
}

async fn upgrade(config: &DatabaseOptions, was_dry_run: bool) -> Result<(String, Value), CommandError> {
    let store_config = config.database.store_config();
    let before = Store::status(&store_config).await?;
    refuse_older_worker(&store_config, &before).await?;
    let mut after = Store::upgrade(&store_config).await?;
    if was_dry_run {
        let store = Store::connect(&store_config).await?;
        let stored = dry_run::store(&store, &system::host_name()).await;
        close_store(&store).await;
        stored.map_err(CommandError::escaped)?;
    }
    let mut text = if before.current != after.current {
        format!("The schema was upgraded from version {} to {}.", before.current, after.current)
    } else if before.usable {
        format!("The schema is already at version {}.", after.current)
    } else {
        format!(
            "The database now belongs to Apelora {VERSION}. Its schema stays at version {}.",
            after.current
        )
    };
    let mut report = None;
    if after.backfill_due {
        let done = backfill_and_close(Store::connect(&store_config).await?, config).await?;
        after = Store::status(&store_config).await?;
        text = format!("{text}\n{}", report_text(&done));
        report = Some(report_json(&done));
    }
    Ok((text, json!({"schema_before": before.current, "schema": status_json(&after), "backfill": report})))
}

/// A worker on another host would end without a successor. With SQLite, its restart is the upgrade.
async fn refuse_older_worker(config: &StoreConfig, status: &SchemaStatus) -> Result<(), CommandError> {
    let is_older = status.current > 0 && !status.usable && !status.is_newer();
    if !is_older || config.url.engine() == Engine::Sqlite {
        return Ok(());
    }
    let store = Store::connect_to_any_version(config).await?;
    let activity = store.activity().await;
    close_store(&store).await;
    if activity?.has_worker {
        return Err(CommandError::escaped(format_args!(
            "a worker of the previous version runs, or has run within the last {} s; install this version on \
             every host, which upgrades a replicated database, or with another database first run on every \
             host:",
            REPORT_LIFETIME.as_secs()
        ))
        .advising("systemctl stop apelora-worker"));
    }
    Ok(())
}
