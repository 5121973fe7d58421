//! Starts a worker and runs it until it is stopped.

use std::net::SocketAddr;
use std::sync::Arc;

use apelora_fencing::Clock;
use apelora_http::Resolver;
use apelora_store::{LeaderConfig, Store};
use futures_util::future::BoxFuture;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};
use tracing::info;

use crate::bmc_map::MapFile;
use crate::config::{WorkerConfig, WorkerError};
use crate::hardware_health::HardwareHealth;
use crate::health::{self, Health};
use crate::host_names::HostNames;
use crate::leadership::{self, IdSource, IncusCluster, StoreDatabase, WallClock, WorkerContext};
use crate::metrics::Metrics;
use crate::notice::{Notice, NoticeSender};
use crate::provider::Providers;
use crate::secret::SecretSource;
use crate::storage_leases::LeaseSource;

/// External dependencies of a worker.
pub struct Dependencies {
    /// The database.
    pub store: Store,
    /// The boot-time clock.
    pub clock: Arc<dyn Clock>,
    /// The wall clock. The worker uses it only for display, never for decisions.
    pub wall_clock: WallClock,
    /// Creates random ids.
    pub new_id: IdSource,
    /// The passwords of the BMCs.
    pub secrets: Arc<dyn SecretSource>,
    /// Receives all notices, if set.
    pub notices: Option<mpsc::UnboundedSender<Notice>>,
}

/// A worker that is ready to run. It already listens on its address.
#[derive(Debug)]
pub struct Worker {
    listener: TcpListener,
    address: SocketAddr,
    context: Arc<WorkerContext>,
    host_names: HostNames,
}

/// Checks the configuration, loads the certificates, and listens on the configured address.
///
/// # Errors
/// Fails if a setting is invalid or the worker cannot listen on the address. The error names the setting and
/// says how to fix it.
pub async fn bind(config: WorkerConfig, dependencies: Dependencies) -> Result<Worker, WorkerError> {
    config.check()?;
    let access = config.incus.access()?;
    let listen_error = |cause| WorkerError::Listen { address: config.listen, cause };
    let listener = TcpListener::bind(config.listen).await.map_err(listen_error)?;
    let address = listener.local_addr().map_err(listen_error)?;
    let leader = LeaderConfig::new(config.limits.clone(), config.host.clone());
    let resolver = Resolver::default();
    let host_names = HostNames::load(resolver.clone(), &config.incus);
    let cluster = IncusCluster::new(Arc::new(resolver.clone()), &config.incus, access, config.host_names())
        .in_lab(config.providers.allow_lab)
        .with_mac_addresses(config.mac_addresses.clone());
    let bmc_map = MapFile::new(config.bmc_map.clone(), config.providers.lab_san_vms.clone());
    let context = WorkerContext {
        clock: dependencies.clock,
        wall_clock: dependencies.wall_clock,
        new_id: dependencies.new_id,
        database: Box::new(StoreDatabase { store: dependencies.store, config: leader }),
        cluster: Box::new(cluster),
        network: std::sync::Mutex::default(),
        bmcs: Box::new(
            Providers::new(config.providers.clone(), dependencies.secrets).with_resolver(resolver),
        ),
        bmc_map,
        hardware_health: HardwareHealth::default(),
        storage_leases: if config.leases.lockspaces.is_empty() {
            LeaseSource::None
        } else {
            LeaseSource::Sanlock(config.sanlock_socket.clone())
        },
        notices: NoticeSender::new(dependencies.notices),
        metrics: Metrics::new(),
        health: Health::default(),
        config,
    };
    Ok(Worker { listener, address, context: Arc::new(context), host_names })
}

impl Worker {
    /// Returns the base URL of the worker's HTTP endpoints, such as `http://127.0.0.1:9642`.
    #[must_use]
    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Runs the worker until `stop` completes. Then closes its BMC sessions and releases the leader lease.
    pub async fn serve(self, stop: impl Future<Output = ()> + Send) {
        self.serve_boxed(Box::pin(stop)).await;
    }

    /// Has no type parameter and boxes its future, so that it is compiled here and not in the caller's crate.
    fn serve_boxed(self, stop: BoxFuture<'_, ()>) -> BoxFuture<'_, ()> {
        Box::pin(self.serve_until(stop))
    }

    async fn serve_until(self, stop: BoxFuture<'_, ()>) {
        let Self { listener, address, context, host_names } = self;
        let config = &context.config;
        info!(%address, host = config.host, dry_run = config.dry_run, "the worker started");
        let (sender, stopped) = watch::channel(false);
        let stop = async {
            stop.await;
            sender.send_replace(true);
        };
        let elections = leadership::run(Arc::clone(&context), stopped);
        // The HTTP endpoints answer until the leadership has ended.
        tokio::select! {
            ((), ()) = async { tokio::join!(elections, stop) } => {}
            () = health::serve(listener, Arc::clone(&context)) => {}
            () = host_names.keep_current(&context.bmc_map) => {}
        }
        info!(%address, "the worker stopped");
    }
}
