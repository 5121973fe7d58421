//! Tells the agent that a person has run `open` on this host, also an agent that starts only after a reboot.

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use crate::paths::{self, Paths};
use crate::{Result, clock, state};

const NAME: &str = "opening";

fn on_disk(paths: &Paths) -> PathBuf {
    paths.state().with_file_name(NAME)
}

/// Returns the number of a new opening. It only has to differ from the one before.
pub fn draw() -> u32 {
    clock::now().subsec_nanos()
}

/// Notes an opening for this boot.
pub fn note(paths: &Paths, opening: u32) -> Result<()> {
    let path = paths.run(NAME);
    paths::replace(&path, opening.to_string().as_bytes())
        .map_err(|error| format!("{} cannot be written ({error})", path.display()))
}

/// Keeps it beyond this boot. A running agent does so too, in its state.
pub fn keep(paths: &Paths, opening: u32) -> Result<()> {
    let path = on_disk(paths);
    let write = || -> io::Result<()> {
        paths::make_private_directory(path.parent().unwrap_or(&path))?;
        paths::create_private(&path)?.write_all(opening.to_string().as_bytes())?;
        state::sync(&path)
    };
    write().map_err(|error| format!("{} cannot be written ({error})", path.display()))
}

/// A file that cannot be read stands for an opening too.
fn read(path: &Path) -> Option<u32> {
    let number = std::fs::read_to_string(path).ok().and_then(|text| text.parse().ok());
    number.or_else(|| (!paths::is_missing(path)).then_some(0))
}

/// The latest opening in this boot. Reading it never waits for the disk.
pub fn of_this_boot(paths: &Paths) -> Option<u32> {
    read(&paths.run(NAME))
}

/// The latest opening that was kept.
pub fn kept(paths: &Paths) -> Option<u32> {
    read(&on_disk(paths))
}
