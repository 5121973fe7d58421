//! `apelora demo`: runs an API server and a worker against a simulated cluster.

mod confinement;
mod control;

use std::ffi::OsString;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use apelora_demo::control::{ControlSocket, socket_folder};
use apelora_demo::{DemoCluster, RunningDemo, event_log, introduction, populate};
use apelora_fencing::storage_lease::LeaseConfig;
use apelora_maintenance::Stamp;
use apelora_server::{Server, ServerConfig};
use apelora_store::{DatabaseUrl, Store, StoreConfig};
use apelora_worker::secret::EnvironmentSecrets;
use apelora_worker::{ProviderSettings, WorkerConfig};
use tokio::sync::mpsc::unbounded_channel;
use tokio::sync::watch;

pub(super) use self::confinement::confine;
pub(super) use self::control::show_lease;
use super::cluster_settings::{DEMO_DATABASE, DEMO_FOLDER_PREFIX};
use super::{server, worker};
use crate::cli::DemoArgs;
use crate::command_error::CommandError;
use crate::config::{
    Configuration, EnvVars, LogFormat, LogSettings, Provenance, ServerOptions, Sources, WorkerOptions, load,
};
use crate::output::print_raw;
use crate::{logging, signals, system};

/// The usual port of the Bare Metal API.
const DEFAULT_PORT: u16 = 6385;
/// The host name under which the demo's server and worker run.
const HOST: &str = "demo";
/// The log filter. It suppresses the worker's notices, because the demo prints them itself.
const LOG: &str = "warn,apelora_worker::notice=off";

pub(super) fn run(args: DemoArgs, environment: &[(OsString, OsString)]) -> Result<(), CommandError> {
    if let Some(command) = args.command {
        return control::run(command, environment);
    }
    logging::init(&LogSettings { log: LOG.to_owned(), log_format: LogFormat::Text });
    let folder = tempfile::Builder::new().prefix(DEMO_FOLDER_PREFIX).tempdir()?;
    let socket_dir = socket_folder(environment, &std::env::temp_dir());
    let runtime = tokio::runtime::Runtime::new()?;
    let result = runtime.block_on(serve(folder.path(), &args, &socket_dir));
    // A line that nobody reads must not prevent the exit.
    runtime.shutdown_timeout(Duration::from_secs(5));
    folder.close()?;
    result
}

async fn serve(folder: &Path, args: &DemoArgs, socket_dir: &Path) -> Result<(), CommandError> {
    let stop = signals::shutdown_signal()?;
    let url = format!("sqlite://{}", folder.join(DEMO_DATABASE).display());
    let database = DatabaseUrl::parse(&url).map_err(|e| CommandError::from_error(&e))?;
    let store = Store::connect(&StoreConfig::new(database)).await?;
    let (failure_sender, failures) = unbounded_channel();
    let seed = u64::from_be_bytes(system::new_id().into_bytes()[..8].try_into().unwrap_or_default());
    let cluster = DemoCluster::start(
        &folder.join("cluster"),
        seed,
        system::unix_time(),
        args.network_lease,
        failure_sender,
    )
    .await
    .map_err(|e| CommandError::from_error(&e))?;
    let hardware = |name: &str| cluster.hardware_uuid(name);
    populate(&store, &stamp_hours_ago, &hardware).await.map_err(|e| CommandError::from_error(&e))?;
    let server = bind(&store, &url, args.listen, &cluster).await?;
    let (notice_sender, notices) = unbounded_channel();
    let secrets = Arc::new(EnvironmentSecrets::new(cluster.secrets().clone()));
    let worker =
        worker::bind(worker_config(&cluster, folder, &url)?, store.clone(), secrets, Some(notice_sender))
            .await?;

    let url = server.url();
    let port = url.rsplit(':').next().and_then(|port| port.parse().ok()).unwrap_or(DEFAULT_PORT);
    let control = ControlSocket::open(socket_dir, port).map_err(|e| CommandError::from_error(&e))?;
    let env_file = cluster.write_environment(folder, &url)?;
    RunningDemo::prepare(folder, &url, &env_file)?;
    control.publish(folder)?;
    let trail = event_log::AuditReader::from_now(store.clone()).await;
    let events = event_log::print_events(cluster.clone(), notices, failures, trail, system::now);
    let introduction = introduction::text(&url, args.network_lease);
    // The events of the start wait in their channels, so that the introduction comes first.
    let printer = tokio::spawn(async move {
        introduction::wait_until_ready(&url).await;
        if print_raw(&introduction).is_ok() {
            events.await;
        }
    });

    let (stopping, stopped) = watch::channel(false);
    let until_stopped = |mut stopped: watch::Receiver<bool>| async move {
        // An error means that the sender is gone, which also means stop.
        let _ = stopped.wait_for(|stop| *stop).await;
    };
    let handler = cluster.clone();
    let processes = async {
        tokio::join!(
            server.serve(until_stopped(stopped.clone())),
            worker.serve(until_stopped(stopped.clone()))
        )
    };
    let stop = async {
        stop.await;
        stopping.send_replace(true);
    };
    tokio::select! {
        _ = async { tokio::join!(processes, stop) } => {}
        () = control.serve(move |request: control::Request| control::answer(&handler, &request)) => {}
    }
    // Print the worker's last messages.
    let _ = tokio::time::timeout(Duration::from_secs(1), printer).await;
    server::close_store(&store).await;
    Ok(())
}

/// Configures a worker for the simulated cluster, with the same settings as any other worker.
fn worker_config(cluster: &DemoCluster, folder: &Path, url: &str) -> Result<WorkerConfig, CommandError> {
    let (settings, provenance) = load_settings::<WorkerOptions>(url, cluster.environment(folder))?;
    let providers = ProviderSettings::default();
    let config = worker::worker_config(settings, providers, LeaseConfig::default(), false, provenance);
    // Never treat the worker's host as a cluster member, even if its name matches a simulated server.
    Ok(WorkerConfig { node_name: None, agents: cluster.agents(), ..config })
}

/// Loads the settings of the demo's server or worker from `environment`, with `url` as the database.
fn load_settings<C: Configuration>(
    url: &str,
    mut environment: EnvVars,
) -> Result<(C, Provenance), CommandError> {
    environment.extend([("APELORA_DATABASE_URL".into(), url.into()), ("APELORA_HOST".into(), HOST.into())]);
    Ok(load(&Sources { environment, ..Sources::default() })?)
}

/// Creates the ids and the timestamp for a change made `hours` hours ago.
fn stamp_hours_ago(hours: i64) -> Stamp {
    let stamp = system::stamp(HOST);
    Stamp { at: stamp.at - time::Duration::hours(hours), ..stamp }
}

/// Binds the API server to `listen`. If `listen` is `None`, tries [`DEFAULT_PORT`] first and then any free
/// port.
async fn bind(
    store: &Store,
    url: &str,
    listen: Option<SocketAddr>,
    cluster: &DemoCluster,
) -> Result<Server, CommandError> {
    let bind_to = async |address: SocketAddr| {
        let environment = vec![
            ("APELORA_LISTEN".into(), address.to_string().into()),
            ("APELORA_AUTH_STRATEGY".into(), "noauth".into()),
        ];
        let (_, provenance) = load_settings::<ServerOptions>(url, environment)?;
        let config = ServerConfig {
            settings: provenance.effective,
            simulation: Some(Arc::new(cluster.clone())),
            ..ServerConfig::new(address, HOST)
        };
        server::bind(config, store.clone()).await
    };
    match listen {
        Some(address) => bind_to(address).await,
        None => match bind_to((Ipv4Addr::LOCALHOST, DEFAULT_PORT).into()).await {
            Ok(server) => Ok(server),
            Err(_) => bind_to((Ipv4Addr::LOCALHOST, 0).into()).await,
        },
    }
}
