//! `apelora gateway`: a proxy that sends maintenance requests to Apelora and all others to Ironic.

use apelora_server::Gateway;

use crate::cli::ConfigArgs;
use crate::config::{EnvVars, GatewayOptions};
use crate::failure::Failure;
use crate::{logging, signals, systemd};

pub(super) fn run(options: ConfigArgs<GatewayOptions>, environment: EnvVars) -> Result<(), Failure> {
    let (config, provenance) = options.load(environment)?;
    logging::start(&config.log);
    logging::provenance(&provenance);
    logging::warn_about_secrets(&provenance);
    tokio::runtime::Runtime::new()?.block_on(async {
        let stop = signals::stop_requested()?;
        let gateway = Gateway::bind(config.gateway).await?;
        gateway.serve(systemd::ready_until(stop)).await;
        Ok(())
    })
}
