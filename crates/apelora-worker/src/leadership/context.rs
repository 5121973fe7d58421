//! External dependencies of a worker, shared by its tasks.

use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use apelora_fencing::{BootTime, Clock};
use apelora_leader::NetworkWatch;
use tokio::time::Instant;
use uuid::Uuid;

use super::bmc::BmcConnector;
use super::cluster::ClusterSource;
use super::database::DatabaseReader;
use crate::bmc_map::MapFile;
use crate::config::WorkerConfig;
use crate::hardware_health::HardwareHealth;
use crate::health::Health;
use crate::metrics::Metrics;
use crate::notice::NoticeSender;
use crate::storage_leases::LeaseSource;

/// Creates random ids.
pub type IdSource = Arc<dyn Fn() -> Uuid + Send + Sync>;
/// Returns the wall-clock time since the Unix epoch. The value is for display only.
pub type WallClock = Arc<dyn Fn() -> Duration + Send + Sync>;

/// Configuration, clocks and external systems of one worker.
pub(crate) struct WorkerContext {
    pub(crate) config: WorkerConfig,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) wall_clock: WallClock,
    pub(crate) new_id: IdSource,
    pub(crate) database: Box<dyn DatabaseReader>,
    pub(crate) cluster: Box<dyn ClusterSource>,
    pub(crate) network: Mutex<NetworkWatch>,
    pub(crate) bmcs: Box<dyn BmcConnector>,
    pub(crate) bmc_map: MapFile,
    pub(crate) hardware_health: HardwareHealth,
    pub(crate) storage_leases: LeaseSource,
    pub(crate) notices: NoticeSender,
    pub(crate) metrics: Metrics,
    pub(crate) health: Health,
}

impl WorkerContext {
    /// Converts a [`BootTime`] to an `Instant` for timers.
    ///
    /// Timers stop during a suspend, so check critical deadlines against the boot clock again after waiting.
    pub(crate) fn instant(&self, at: BootTime) -> Instant {
        Instant::now() + at.since(self.clock.boot())
    }
}

impl fmt::Debug for WorkerContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WorkerContext").field("config", &self.config).finish_non_exhaustive()
    }
}
