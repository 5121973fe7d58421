//! Reads a BMC whose systems are not known yet. A [`Survey`] has no way to send a command.

use std::sync::Arc;

use apelora_http::Dial;
use secrecy::SecretString;
use tokio::time::Instant;

use crate::connection::BmcConnection;
use crate::conversation::connect;
use crate::discovery::MAX_SYSTEMS;
use crate::resource::{parse_system, parse_system_paths};
use crate::system_path::SYSTEMS;
use crate::{Recording, RedfishError, SystemChoice, SystemReading, Target, recording};

/// A read-only connection to a BMC.
pub struct Survey {
    connection: BmcConnection,
    choice: SystemChoice,
}

impl Survey {
    /// Connects to a BMC, and verifies its certificate. The UUID in `target` is ignored.
    ///
    /// # Errors
    /// Fails if the BMC cannot be reached or trusted.
    pub async fn open(
        dial: Arc<dyn Dial>,
        target: &Target,
        password: &SecretString,
        deadline: Instant,
    ) -> Result<Self, RedfishError> {
        Ok(Self {
            connection: connect(dial, target, password, deadline).await?,
            choice: target.system.clone(),
        })
    }

    /// Reads the system whose path the target names, or else all systems.
    ///
    /// # Errors
    /// Fails if a system cannot be read, or if the BMC has none or more than 16.
    pub async fn systems(mut self, deadline: Instant) -> Result<Vec<SystemReading>, RedfishError> {
        let paths = match self.choice {
            SystemChoice::Path(path) => vec![path],
            SystemChoice::ByUuid(_) => {
                parse_system_paths(&self.connection.read(SYSTEMS, deadline).await?, SYSTEMS, MAX_SYSTEMS)?
            }
        };
        let mut readings = Vec::new();
        for path in paths {
            let reading = parse_system(&self.connection.read(path.as_str(), deadline).await?, &path)?;
            readings
                .push(SystemReading { power_state: self.connection.quote(&reading.power_state), ..reading });
        }
        self.connection.http.close(deadline).await;
        Ok(readings)
    }

    /// Records the answers that fencing depends on, for the same systems as [`Self::systems`].
    ///
    /// # Errors
    /// Fails like [`Self::systems`].
    pub async fn record(mut self, deadline: Instant) -> Result<Recording, RedfishError> {
        let recording = recording::record(&mut self.connection, self.choice, deadline).await;
        self.connection.http.close(deadline).await;
        recording
    }
}

impl std::fmt::Debug for Survey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Survey").finish_non_exhaustive()
    }
}
