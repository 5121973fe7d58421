//! `apelora worker`: watches the cluster and switches failed servers off.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use apelora_fencing::bmc_map::{MapState, SecretName};
use apelora_fencing::storage_lease::LeaseConfig;
use apelora_status::upkeep::Purpose;
use apelora_store::{Engine, Store, StoreConfig};
use apelora_worker::bmc_map::MapFile;
use apelora_worker::network_lease::UdpAgents;
use apelora_worker::secret::{EnvironmentSecrets, Passwords, SecretSource};
use apelora_worker::storage_leases::load_hosts;
use apelora_worker::{Dependencies, Notice, ProviderSettings, Worker, WorkerConfig, WorkerError};
use tokio::sync::mpsc::UnboundedSender;

use super::server;
use crate::cli::WorkerArgs;
use crate::command_error::CommandError;
use crate::config::{BmcSettings, EnvVars, Installation, Provenance, UsageError, WorkerOptions};
use crate::upgrade::standby;
use crate::{filesystem, logging, signals, system, systemd};

/// How long an idle thread for blocking work is kept.
///
/// Tokio wakes such threads in turn, so its default of 10 s keeps dozens after a burst. The allocators then retain the
/// memory of a status document for each thread.
const IDLE_THREAD_LIFETIME: Duration = Duration::from_millis(250);

pub(super) fn run(args: WorkerArgs, environment: &EnvVars) -> Result<(), CommandError> {
    let (settings, provenance) = args.config.load_for_service(environment.clone())?;
    let warning = filesystem::check(&settings.database.database_url)?;
    let leases = lease_hosts(settings.storage_leases.sanlock_hosts.as_deref())?;
    logging::init(&settings.log);
    logging::log_settings(&provenance);
    if let Some(warning) = warning {
        tracing::warn!("{warning}");
    }
    let providers = provider_settings(&settings.bmcs, environment);
    // Without a BMC map, no password is asked for.
    let secrets = Arc::new(passwords(&settings.bmcs.bmc_map.clone().unwrap_or_default()).logging());
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .thread_keep_alive(IDLE_THREAD_LIFETIME)
        .build()?;
    let result = runtime.block_on(async {
        let mut stop = std::pin::pin!(signals::shutdown_signal()?);
        let installation = Installation::new(environment);
        tokio::select! {
            () = standby::wait(&installation, &settings.database.database_url, None) => {}
            () = &mut stop => return Ok(()),
        }
        settings.check_dry_run()?;
        log_warnings(&settings, &provenance).await;
        let store = connect(&settings).await?;
        let has_caught_up = Some(crate::sharing::gate::watch(
            installation.clone(),
            store.clone(),
            apelora_sharing::Gate::for_worker(),
        ));
        let roster = settings.worker.network_lease_roster.clone();
        let roster = roster.unwrap_or_else(|| installation.file(crate::sharing::network_lease::FILE));
        let certificate = settings.incus.client_cert.clone().map(|path| (Purpose::Cluster, path));
        let config = WorkerConfig {
            upkeep: Some(crate::local::upkeep::watch(installation, certificate)),
            has_caught_up,
            agents: Some(Arc::new(UdpAgents::new(roster))),
            ..worker_config(settings, providers, leases, args.dry_run, provenance)
        };
        let worker = bind(config, store.clone(), secrets, None).await?;
        tracing::info!("the worker's health and metrics are at {}", worker.url());
        let mut result =
            Err(CommandError::Failed("the worker stopped because of an error; see its log".to_owned()));
        worker.serve(systemd::ready_until(async { result = server::until_end(stop, &store).await })).await;
        server::close_store(&store).await;
        result
    });
    // A thread that reads from a hanging file system cannot be stopped. It must not keep the process alive.
    runtime.shutdown_background();
    result
}

async fn connect(settings: &WorkerOptions) -> Result<Store, CommandError> {
    let url = &settings.database.database_url;
    if url.engine() == Engine::Sqlite {
        tracing::info!("{url} is a file: the server and the worker that use it must run on this host");
    }
    Ok(Store::connect(&StoreConfig::new(url.clone())).await?)
}

/// Logs configuration warnings for the operator at startup.
async fn log_warnings(settings: &WorkerOptions, provenance: &Provenance) {
    let BmcSettings { bmc_map, bmc_allow_lab, lab_san_vms } = &settings.bmcs;
    if bmc_map.is_none() {
        tracing::warn!("no BMC map (APELORA_BMC_MAP): nothing is ever powered off");
    }
    if *bmc_allow_lab {
        tracing::warn!(
            "APELORA_BMC_ALLOW_LAB is 1: the provider `lima` may stop virtual machines, and the network lease covers storage that is not Ceph; never in production"
        );
    }
    let loaded = MapFile::new(bmc_map.clone(), lab_san_vms.clone()).load().await;
    let used: Vec<&SecretName> = match &loaded.state {
        MapState::Valid(map) => map.iter().flat_map(|(_, entry)| entry.secrets()).collect(),
        MapState::Absent => Vec::new(),
        // The worker reports an invalid map on its first pass. We cannot tell which secrets such a map uses.
        MapState::Invalid => return,
    };
    let is_used = |name: &String| used.iter().any(|secret| secret.as_str() == name);
    for secret in provenance.bmc_secrets.iter().filter(|name| !is_used(name)) {
        tracing::warn!(
            %secret,
            "the BMC map does not use this BMC password: correct its name, or remove it"
        );
    }
}

/// Builds the BMC provider settings.
///
/// They include `PATH` and `HOME` from `environment`, because the `lima` provider runs an external command.
pub(super) fn provider_settings(bmcs: &BmcSettings, environment: &EnvVars) -> ProviderSettings {
    let get = |name: &str| environment.iter().find(|(n, _)| n == name).map(|(_, value)| value.clone());
    ProviderSettings {
        allow_lab: bmcs.bmc_allow_lab,
        lab_san_vms: bmcs.lab_san_vms.clone(),
        path: get("PATH"),
        home: get("HOME"),
        ..ProviderSettings::default()
    }
}

/// Loads the file that describes the storage leases, if there is one.
pub(super) fn lease_hosts(file: Option<&Path>) -> Result<LeaseConfig, UsageError> {
    file.map_or_else(|| Ok(LeaseConfig::default()), |path| load_hosts(path).map_err(UsageError::new))
}

/// Returns a source that reads each password on demand: from the file beside the BMC map, or the environment.
pub(super) fn passwords(bmc_map: &Path) -> Passwords {
    Passwords::beside(bmc_map, EnvironmentSecrets::from_lookup(system::bmc_secret))
}

/// Builds the worker's configuration from its settings.
pub(super) fn worker_config(
    settings: WorkerOptions,
    providers: ProviderSettings,
    leases: LeaseConfig,
    dry_run: bool,
    provenance: Provenance,
) -> WorkerConfig {
    WorkerConfig {
        listen: settings.worker.worker_listen,
        node_name: Some(system::host_name()),
        mac_addresses: system::mac_addresses(),
        limits: settings.limits,
        incus: settings.incus,
        bmc_map: settings.bmcs.bmc_map,
        providers,
        failure_domain_rule: settings.worker.failure_domain_rule,
        verified_only: settings.worker.bmc_require_verified,
        database_runs_on: settings.worker.database_runs_on.clone(),
        leases,
        sanlock_socket: settings.sanlock.sanlock_socket,
        take_over_locks: settings.storage_leases.sanlock_takeover,
        starts_per_server: settings.worker.starts_per_server.map(|count| count as usize),
        dry_run,
        effective_settings: provenance.effective,
        ..WorkerConfig::new(settings.database.host.unwrap_or_else(system::host_name))
    }
}

/// Creates the worker, with the system clocks and random ids, and binds its listening socket.
pub(super) async fn bind(
    config: WorkerConfig,
    store: Store,
    secrets: Arc<dyn SecretSource>,
    notices: Option<UnboundedSender<Notice>>,
) -> Result<Worker, CommandError> {
    let dependencies = Dependencies {
        store,
        clock: Arc::new(system::BootClock),
        wall_clock: Arc::new(system::unix_time),
        new_id: Arc::new(system::new_id),
        secrets,
        notices,
    };
    apelora_worker::bind(config, dependencies).await.map_err(|error| match error {
        WorkerError::Listen { .. } => CommandError::Failed(error.to_string()),
        _ => CommandError::usage(error),
    })
}
