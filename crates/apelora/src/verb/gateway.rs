//! `apelora gateway`: a proxy that sends maintenance requests to Apelora and all others to Ironic.

use apelora_server::{Gateway, StartError};

use crate::config::{GatewayOptions, Provenance, UsageError};
use crate::failure::Failure;
use crate::systemd::{self, NotifyState};
use crate::{logging, signals};

pub(super) fn run(config: GatewayOptions, provenance: &Provenance) -> Result<(), Failure> {
    logging::start(&config.log);
    logging::provenance(provenance);
    logging::warn_about_secrets(provenance);
    tokio::runtime::Runtime::new()?.block_on(async {
        let stop = signals::stop_requested()?;
        let gateway = Gateway::bind(config.gateway).await.map_err(|error| match error {
            StartError::Listen { .. } => Failure::Failed(error.to_string()),
            setting => Failure::Usage(UsageError::new(setting)),
        })?;
        systemd::notify(NotifyState::Ready);
        let stop = async {
            stop.await;
            systemd::notify(NotifyState::Stopping);
        };
        gateway.serve(stop).await;
        Ok(())
    })
}
