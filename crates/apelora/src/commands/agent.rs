//! `apelora agent`: hands the configuration to the other hosts, and installs theirs.

use crate::command_error::CommandError;
use crate::config::{self, EnvVars, Installation, LogSettings, Sources};
use crate::local::files::Files;
use crate::local::settings::NAMES;
use crate::{logging, sharing};

pub(super) fn run(environment: &EnvVars) -> Result<(), CommandError> {
    let files = Files::open(Installation::new(environment))?;
    let load = |file| {
        config::load::<LogSettings>(&Sources { file, environment: environment.clone(), ..Sources::default() })
    };
    // With a mistake in the file, the agent still reports that.
    let (log, _) = load(Some(files.installation.file(NAMES[0]))).or_else(|_| load(None))?;
    logging::init(&log);
    sharing::agent::run(files)
}
