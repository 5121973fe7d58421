//! Carries the stored setting `dry_run` over to the switch in the database.
//!
//! The setting is removed only after its value is stored, and no worker starts while it is there. So an installation
//! that was in a dry run cannot act in between.

use apelora_maintenance::Authority;
use apelora_store::{OperatorWriteError, Store};

use crate::config::{UsageError, truth};
use crate::local::settings::Settings;
use crate::system;

/// The setting's key.
pub const NAME: &str = "dry_run";
/// The setting's environment variable.
pub(crate) const VARIABLE: &str = "APELORA_DRY_RUN";

/// Whether the setting kept the worker from acting. A value that is no boolean did so too.
pub fn is_on(settings: &Settings) -> bool {
    let [toml, _, worker] = settings.values();
    worker.get(VARIABLE).or_else(|| toml.get(NAME)).is_some_and(|text| truth(text) != Some(false))
}

/// Disables HA, unless `apelora enable` or `disable` has overridden the setting.
pub async fn store(store: &Store, host: &str) -> Result<(), OperatorWriteError> {
    let actor = Authority::service(super::ACTOR);
    store.disable_unless_set(&actor, "The setting dry_run was on", &system::stamp(host)).await
}

/// The error for a worker that still finds the setting. `label` names it and its source.
pub(crate) fn refusal(label: &str) -> UsageError {
    UsageError::new(format_args!(
        "{label}: this setting is gone, and `apelora disable` replaces it. Run `apelora db upgrade` as root, which stores \
         its value and removes it from /etc/apelora. Elsewhere, remove it yourself, after `apelora disable` if it was on"
    ))
}
