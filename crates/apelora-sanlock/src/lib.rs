//! Reads the states of storage leases from a sanlock daemon, and tells it that a host is dead.
//!
//! With sanlock, each host holds a lease on the shared storage and renews it every few seconds. The daemon on
//! each host watches the leases of all hosts. [`Daemon::read`] queries the local daemon over its Unix socket
//! and returns plain data. Interpreting the data is left to the caller (`docs/storage-leases.md`), because a
//! state such as `DEAD` is only this one daemon's view.
//!
//! Only [`Daemon::declare_dead`] changes anything. Each command ([`DaemonCommand`]) uses its own connection.
//! Answers have a maximum length and an absolute deadline, and incomplete ones are refused. The protocol is
//! documented in tests/data/fencing/sanlock.md section 3.
//!
//! ```no_run
//! # async fn example() -> Result<(), apelora_sanlock::SanlockError> {
//! use std::time::Duration;
//! use tokio::time::Instant;
//!
//! let daemon = apelora_sanlock::Daemon::new(apelora_sanlock::DEFAULT_SOCKET);
//! let reading = daemon.read(Instant::now() + Duration::from_secs(4)).await?;
//! for lockspace in reading.lockspaces {
//!     println!("{}: {} hosts", lockspace.name, lockspace.hosts.len());
//! }
//! # Ok(())
//! # }
//! ```

mod answer;
mod command;
mod daemon;
mod decode_error;
mod error;
mod snapshot;
mod text;
mod wire;

pub use command::{DaemonCommand, DeadHost, LockspaceName};
pub use daemon::{CALL_LIMIT, DEFAULT_SOCKET, Daemon};
pub use decode_error::DecodeError;
pub use error::SanlockError;
pub use snapshot::{
    DaemonSnapshot, DaemonStatus, HostState, Lockspace, LockspaceHost, Membership, Unreadable,
};
