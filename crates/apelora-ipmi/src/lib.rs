//! An IPMI 2.0 client over the LAN (RMCP+, UDP) for fencing.
//!
//! The client reads a server's identity and power state from its BMC, and can force the server off. Sessions
//! are always authenticated, integrity-protected and encrypted.
//!
//! [`Conversation`] is the public interface. `frame`, `handshake_messages`, `lan_messages` and `keys` encode
//! and decode messages. `handshake` and `session` are state machines without I/O, which decide which messages
//! are valid. `handshake_driver` and `session_driver` handle sending, timeouts and retries. `link` wraps the
//! sockets. The client can send only the five requests of `lan_messages::IpmiCommand`.
//!
//! ```no_run
//! use std::time::Duration;
//!
//! use apelora_ipmi::{Conversation, Credentials, PowerState, Suites, SystemGuid, Target, Timers};
//! use tokio::time::Instant;
//!
//! # async fn switch_off(
//! #     password: secrecy::SecretString,
//! #     is_mapped: impl Fn(SystemGuid) -> bool + Send + Copy,
//! # ) -> Result<(), Box<dyn std::error::Error>> {
//! let target = Target {
//!     address: "10.0.0.12:623".parse()?,
//!     credentials: Credentials::new("apelora", &password, None)?,
//!     suites: Suites::from_ids(&[17])?,
//! };
//! let deadline = Instant::now() + Duration::from_secs(20);
//! let mut bmc = Conversation::open(&target, Timers::DEFAULT, deadline).await?;
//! let before = bmc.read(is_mapped, deadline).await?;
//! if before.power != PowerState::OffWithControlFault {
//!     let report = bmc.force_off(deadline, deadline).await;
//!     let after = bmc.read(is_mapped, deadline).await?;
//!     println!("{report:?}, and then {:?}: {after}", after.power);
//! }
//! bmc.close(deadline).await;
//! # Ok(())
//! # }
//! ```
//!
//! Comments cite the "Intelligent Platform Management Interface Specification, second generation, v2.0" as
//! "IPMI 2.0" with the section.
//!
//! # Why the client is our own
//!
//! A forged Off could start an instance twice, and one forged datagram makes `ipmitool` report Off. The Rust
//! crates accept unprotected packets or panic on some answers, and lack cipher suite 17, the only one of
//! current `OpenBMC`. This client has the suites 17 and 3, at the operator level. It refuses IPMI 1.5, MD5,
//! RC4, and BMCs that miscalculate keys. An attacker on the path can still prevent fencing by dropping
//! datagrams.
//!
//! * It never resends a power-off by itself. A BMC executes duplicates, which could hit a server that was
//!   just switched on.
//! * Each reading checks the identity, because a session outlives the replacement of a blade. Only the first
//!   reading after a power-off skips that; the proof needs a second one anyway.
//! * After a refused power-off, it requests the operator level again, because a duplicated datagram lowers
//!   the level on some BMCs.
#![forbid(unsafe_code)]

mod cipher_suite;
mod conversation;
mod credentials;
mod error;
mod frame;
mod handshake;
mod handshake_driver;
mod handshake_messages;
mod keys;
mod lan_messages;
mod link;
mod report;
mod session;
mod session_driver;
mod target;
#[cfg(test)]
mod tests;

pub use cipher_suite::{Algorithms, CipherSuite, Suites, SuitesError};
pub use conversation::{Closed, Conversation};
pub use credentials::{Credentials, CredentialsError};
pub use error::{Diagnostics, IpmiError};
pub use handshake_messages::{SetupMessage, SetupStatus};
pub use report::{
    ChassisReading, ChassisStatus, Completion, GuidReadTime, NotSent, PowerState, SendReport, SystemGuid,
    Traffic, Unanswered,
};
pub use target::{Target, Timers};
