//! Stops MariaDB without handing its vote to the other nodes. systemd runs this as the unit's `ExecStop`.
//!
//! Galera shrinks its quorum when a node leaves cleanly, so the last host of a shutdown would end up alone with the
//! newest data. A node that isolates itself first looks like a failed one, and the hosts end as after a power cut.

use std::path::Path;
use std::time::Duration;

use apelora_galera::{Discard, View};
use rustix::process::{Pid, Signal, kill_process, test_kill_process};

use super::data_directory::DataDirectory;
use super::{Galera, SOCKET, node, watchdog};
use crate::command_error::CommandError;

/// Clients are refused at once, instead of waiting for the quorum that the node is about to lose.
const ISOLATE: &str =
    "SET GLOBAL wsrep_reject_queries = ALL; SET GLOBAL wsrep_provider_options = 'gmcast.isolate=1';";
/// How long Galera gets to notice the isolation, which takes it 3 to 6 s.
const ISOLATION_WAIT: Duration = Duration::from_secs(15);

/// Shuts down MariaDB's process `pid`. Without one, MariaDB has ended by itself. After an error, systemd kills it.
pub fn run(galera: &Galera, pid: Option<i32>) -> Result<(), CommandError> {
    let data = DataDirectory::find()?;
    let Some(pid) = pid.and_then(Pid::from_raw) else {
        // Galera's deletion of the view is not durable.
        return data.discard(Discard { view: data.view()?.is_none(), flag: false });
    };
    if node::status_after(Path::new(SOCKET), "")?.is_connected() {
        // The view counts only once the node is known to have served, which the watchdog may not have seen yet.
        watchdog::end_consent(galera, &data, &galera.record()?)?;
        node::status_after(Path::new(SOCKET), ISOLATE)?;
        node::wait_until(ISOLATION_WAIT, || node::status().is_none_or(|status| status.size() <= 1));
        let text = Some(data.gvwstate()?).filter(|text| View::parse(text).is_some());
        galera.update(|record| record.kept_view = text)?;
    }
    kill_process(pid, Signal::TERM).map_err(std::io::Error::from)?;
    node::wait_until(Duration::MAX, || test_kill_process(pid).is_err());
    restore_view(galera, &data)
}

/// Puts back the view that Galera has deleted in its shutdown. After a power cut in between, the start gate does it.
pub(super) fn restore_view(galera: &Galera, data: &DataDirectory) -> Result<(), CommandError> {
    let Some(text) = galera.record()?.kept_view else { return Ok(()) };
    data.restore_view(&text)?;
    galera.update(|record| record.kept_view = None)
}
