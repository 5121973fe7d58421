//! A simulated BMC with IPMI 2.0 over the LAN (RMCP+, UDP).
//!
//! It has cipher suites 17 and 3, one account, a power switch, and the faults of real BMCs.
//!
//! * [`IpmiBmc`] is the BMC without I/O. It gets datagrams, the time and the sender's address, and returns
//!   answers.
//! * [`IpmiServer`] runs it on a UDP socket.
//! * [`IpmiFault`] is a simulated fault.
//!
//! The simulator shares no code with Apelora's IPMI client, so that a mistake in one is not hidden by the
//! same mistake in the other. Tests check the simulator against recorded exchanges between other clients and
//! BMCs.

mod bmc;
mod commands;
mod crypto;
mod handshake;
mod packet;
mod server;
#[cfg(test)]
mod tests;

pub use crate::listener::ListenerHandle;
pub use bmc::{Account, ByteOrder, IpmiBmc, IpmiFault, IpmiPower, Level};
pub use crypto::Suite;
pub use server::IpmiServer;
