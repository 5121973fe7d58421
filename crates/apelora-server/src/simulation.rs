//! A simulated cluster, in which users can trigger server failures from the web UI.

use std::fmt::Debug;

pub use apelora_pages::{FAILURES, SimulatedServer};

/// A simulated cluster. Only `apelora demo` has one.
pub trait Simulation: Debug + Send + Sync {
    /// Returns the simulated servers and whether each is currently broken.
    fn servers(&self) -> Vec<SimulatedServer>;

    /// Breaks or repairs the simulated machine `server`. `event` is one of [`FAILURES`] or `heal`.
    ///
    /// # Errors
    /// Fails if the event cannot be simulated. The message explains why.
    fn play(&self, event: &str, server: &str) -> Result<(), String>;
}
