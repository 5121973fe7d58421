//! Access to the process environment, clocks, random ids and host name. All other code takes these as
//! parameters.

use std::ffi::OsString;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use apelora_fencing::{BootTime, Clock};
use apelora_maintenance::Stamp;
use rustix::time::{ClockId, clock_gettime};
use time::{OffsetDateTime, PrimitiveDateTime};
use tokio::time::MissedTickBehavior;
use uuid::Uuid;

use crate::config::{BMC_SECRET_PREFIX, EnvVars};

/// Returns the environment of this process. The values of BMC secret variables are blanked; [`bmc_secret`]
/// reads them on demand.
pub fn environment() -> EnvVars {
    #[expect(clippy::disallowed_methods, reason = "the one place where the environment is read")]
    let variables = std::env::vars_os();
    variables
        .map(|(name, value)| match name.to_string_lossy().starts_with(BMC_SECRET_PREFIX) {
            true => (name, OsString::new()),
            false => (name, value),
        })
        .collect()
}

/// The BMC secrets of the installed `worker.env`, in a command that systemd has not started.
static ADDED_SECRETS: Mutex<EnvVars> = Mutex::new(Vec::new());

/// Makes [`bmc_secret`] return these secrets too, as if they were in the environment.
pub(crate) fn add_bmc_secrets(secrets: EnvVars) {
    ADDED_SECRETS.lock().unwrap_or_else(PoisonError::into_inner).extend(secrets);
}

/// Reads a BMC secret from the environment.
pub fn bmc_secret(name: &str) -> Option<OsString> {
    if !name.starts_with(BMC_SECRET_PREFIX) {
        return None;
    }
    #[expect(clippy::disallowed_methods, reason = "the one place where a BMC secret is read")]
    let own = std::env::var_os(name);
    own.or_else(|| {
        let added = ADDED_SECRETS.lock().unwrap_or_else(PoisonError::into_inner);
        added.iter().rfind(|(added, _)| added == name).map(|(_, value)| value.clone())
    })
}

/// Returns the current time in UTC.
pub fn now() -> PrimitiveDateTime {
    #[expect(clippy::disallowed_methods, reason = "the one place where the clock is read")]
    let now = OffsetDateTime::now_utc();
    PrimitiveDateTime::new(now.date(), now.time())
}

/// Returns the current Unix time.
pub fn unix_time() -> Duration {
    (now().assume_utc() - OffsetDateTime::UNIX_EPOCH).try_into().unwrap_or_default()
}

/// A clock that measures the time since this machine booted, including time spent suspended.
#[derive(Debug, Clone, Copy)]
pub struct BootClock;

impl Clock for BootClock {
    fn boot(&self) -> BootTime {
        #[expect(clippy::disallowed_methods, reason = "the one place where the boot clock is read")]
        let now = clock_gettime(ClockId::Boottime);
        // `tv_sec` and `tv_nsec` are never negative (clock_gettime(2)).
        let secs = u64::try_from(now.tv_sec).unwrap_or_default();
        let nanos = u32::try_from(now.tv_nsec).unwrap_or_default();
        BootTime::new(Duration::new(secs, nanos))
    }
}

/// Returns an interval that fires immediately, then once per period. Missed ticks are not caught up.
pub fn interval(period: Duration) -> tokio::time::Interval {
    let mut ticker = tokio::time::interval(period);
    ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticker
}

/// Creates a random id.
pub fn new_id() -> Uuid {
    #[expect(clippy::disallowed_methods, reason = "the one place where ids are made")]
    Uuid::new_v4()
}

/// Returns random bytes for a secret.
pub fn random<const N: usize>() -> std::io::Result<[u8; N]> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).map_err(|error| std::io::Error::other(error.to_string()))?;
    Ok(bytes)
}

/// Returns 128 random bits as text.
pub fn random_text() -> std::io::Result<String> {
    random::<16>().map(|bytes| apelora_sharing::hex(&bytes))
}

/// Creates the timestamp and the ids for a change made by the service named `host`.
pub fn stamp(host: &str) -> Stamp {
    Stamp::new(new_id(), new_id(), now(), host.to_owned())
}

/// Returns the machine's host name, which is the default for the `host` setting.
pub fn host_name() -> String {
    let name = rustix::system::uname().nodename().to_string_lossy().into_owned();
    if name.is_empty() { "localhost".to_owned() } else { name }
}

/// Returns the MAC addresses of this machine's interfaces, in lower case. Empty if sysfs cannot be read.
pub fn mac_addresses() -> Vec<String> {
    let interfaces = std::fs::read_dir("/sys/class/net").into_iter().flatten().flatten();
    let addresses = interfaces.filter_map(|entry| std::fs::read_to_string(entry.path().join("address")).ok());
    // The loopback interface and tunnels have an empty address, or one of zeros.
    let is_set = |address: &String| address.contains(|digit| !matches!(digit, '0' | ':'));
    addresses.map(|address| address.trim().to_ascii_lowercase()).filter(is_set).collect()
}

/// Creates a single-threaded runtime, for commands that make a few requests and exit.
pub fn single_thread_runtime() -> std::io::Result<tokio::runtime::Runtime> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()
}
