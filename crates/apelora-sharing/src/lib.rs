//! The configuration that all hosts of an installation share. Nothing here has an effect.
//!
//! A [`Version`] holds secrets, and goes only from host to host. The database has its [`Head`], and so decides which
//! of two changes comes first. `docs/decisions/one-configuration.md` has the reasons.

pub mod agreement;
mod catch_up;
mod gate;
mod head;
pub mod restore;
mod roster;
mod token;
pub mod upgrade;
mod version;

pub use catch_up::{Standing, newest_of_use};
pub use gate::{Gate, Reading};
pub use head::{
    Head, HostAddress, HostReport, ListedHost, REPORT_INTERVAL, REPORT_LIFETIME, Reported, Shared,
};
pub use roster::{Database, Host, HostKey, Role, Roster, Wish, keepers};
pub use token::{Invitation, TOKEN_LIFETIME, TOKEN_PREFIX, Token, check_clock};
pub use version::{Conflict, Edits, Items, Key, Version, edits_between, with_edits};

/// Formats bytes as hexadecimal digits.
pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
