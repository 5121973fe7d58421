//! `apelora server`: serves the HTTP APIs.

use std::time::Duration;

use apelora_server::{ClockAndIds, Server, ServerConfig};
use apelora_status::upkeep::Purpose;
use apelora_store::{BackfillProgress, Store, StoreConfig, StoreError};

use super::db::{BACKFILL_BATCH, ProgressThrottle};
use crate::cli::ServiceArgs;
use crate::command_error::CommandError;
use crate::config::{EnvVars, Installation, Provenance, ServerOptions};
use crate::galera::{Galera, confirmation};
use crate::outage_notifier::{self, OutageNotifier};
use crate::upgrade::standby;
use crate::{cleanup, filesystem, logging, repair, signals, system, systemd};

pub(super) fn run(args: ServiceArgs<ServerOptions>, environment: EnvVars) -> Result<(), CommandError> {
    let installation = Installation::new(&environment);
    let (config, provenance) = args.config.load_for_service(environment)?;
    if args.check {
        let clock_and_ids = ClockAndIds::new(system::now, system::new_id);
        return Ok(Server::check_files(&config.auth, config.policy, config.tls.as_ref(), &clock_and_ids)?);
    }
    let warning = filesystem::check(&config.database.database_url)?;
    logging::init(&config.log);
    logging::log_settings(&provenance);
    logging::warn_about_secrets(&provenance);
    if let Some(warning) = warning {
        tracing::warn!("{warning}");
    }
    tokio::runtime::Runtime::new()?.block_on(serve(config, provenance, installation))
}

async fn serve(
    config: ServerOptions,
    provenance: Provenance,
    installation: Installation,
) -> Result<(), CommandError> {
    let stop = signals::shutdown_signal()?;
    let host = config.database.host.unwrap_or_else(system::host_name);
    tokio::pin!(stop);
    let mut notifier = OutageNotifier::load(&installation, &host, &config.database.database_url);
    tokio::select! {
        () = standby::wait(&installation, &config.database.database_url, Some(&mut notifier)) => {}
        () = &mut stop => return Ok(()),
    }
    standby::address_is_free(&installation).await;
    let confirmation_socket = Galera::is_at(&installation, &config.database.database_url)
        .then(|| confirmation::socket(&installation));
    let store = match Store::connect(&StoreConfig::new(config.database.database_url)).await {
        Ok(store) => store,
        Err(error) => {
            notify_failed_start(notifier, &error.to_string(), stop).await;
            return Err(error.into());
        }
    };
    let certificate = config.tls.as_ref().map(|tls| (Purpose::Https, tls.cert.clone()));
    let http = ServerConfig {
        upkeep: Some(crate::local::upkeep::watch(installation.clone(), certificate)),
        confirmation_socket,
        auth: config.auth,
        policy: config.policy,
        tls: config.tls,
        plain_http: config.plain_http,
        has_caught_up: Some(crate::sharing::gate::watch(
            installation,
            store.clone(),
            apelora_sharing::Gate::default(),
        )),
        settings: provenance.effective,
        public_endpoint: config.server.public_endpoint.clone(),
        proxy_headers: config.server.proxy_headers,
        audit_retention: (config.server.audit_min_days > 0)
            .then(|| Duration::from_secs(86_400) * config.server.audit_min_days),
        max_microversion: config.server.max_microversion(store.ironic_url().is_some()),
        typed_maintenance: config.server.pin_max_microversion.is_none(),
        ..ServerConfig::new(config.server.listen, host.as_str())
    };
    let server = bind(http, store.clone()).await?;
    // The socket is bound, but requests are served only after any due backfill. Otherwise clients could see
    // maintenance flags that contradict the entries.
    let prepared = async {
        if store.record_pin(config.server.pin_max_microversion.is_some()).await? {
            backfill(&store, &host).await?;
        }
        Ok::<_, StoreError>(())
    };
    // The backfill may take long. It can be interrupted at any time, and the next start continues it.
    tokio::select! {
        result = prepared => if let Err(error) = result {
            notify_failed_start(notifier, &outage_notifier::cause(&error), stop).await;
            return Err(error.into());
        },
        () = &mut stop => {
            close_store(&store).await;
            return Ok(());
        }
    }
    let mut tasks = cleanup::start(&store, &config.server, system::now);
    tasks.spawn(notifier.run(store.clone()));
    if store.is_adopted() {
        tasks.spawn(repair::complete_deletions(store.clone(), host.clone()));
    }
    if repair::is_enabled(&store, &config.server) {
        tracing::info!("looking every second for nodes whose maintenance another service changed");
        tasks.spawn(repair::run(store.clone(), host));
    }
    tracing::info!("the Bare Metal API is at {}", server.url());
    let mut result = Ok(());
    server.serve(systemd::ready_until(async { result = until_end(stop, &store).await })).await;
    drop(tasks);
    close_store(&store).await;
    result
}

/// Completes when a service is asked to stop, or with an error when its database has passed to another version.
pub(super) async fn until_end(stop: impl Future<Output = ()>, store: &Store) -> Result<(), CommandError> {
    tokio::select! {
        () = stop => Ok(()),
        error = standby::replaced(store) => Err(error),
    }
}

/// Sends any due notification about the database before the server exits, unless `stop` completes first.
async fn notify_failed_start(mut notifier: OutageNotifier, cause: &str, stop: impl Future<Output = ()>) {
    tokio::select! {
        () = notifier.start_failed(cause) => {}
        () = stop => {}
    }
}

/// How long shutdown waits for running requests and tasks to release their database connections.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Closes the database.
///
/// With SQLite, recent changes stay in the write-ahead log until the last connection closes. Only then is the
/// database file complete by itself.
pub(super) async fn close_store(store: &Store) {
    if tokio::time::timeout(CLOSE_TIMEOUT, store.close()).await.is_err() {
        tracing::warn!("closing the database took too long; no acknowledged change is lost");
    }
}

/// Runs the backfill and logs its progress.
async fn backfill(store: &Store, host: &str) -> Result<(), StoreError> {
    let mut throttle = ProgressThrottle::default();
    let mut log_progress = |progress: BackfillProgress| {
        if throttle.should_report(progress) {
            tracing::info!(done = progress.done, total = progress.total, "backfill in progress");
        }
    };
    let report = store.backfill(BACKFILL_BATCH, &mut || system::stamp(host), &mut log_progress).await?;
    tracing::info!(?report, "backfill finished");
    Ok(())
}

/// Creates the API server, with the system clock and random ids, and binds its listening socket.
pub(super) async fn bind(config: ServerConfig, store: Store) -> Result<Server, CommandError> {
    Ok(Server::bind(config, store, ClockAndIds::new(system::now, system::new_id)).await?)
}
