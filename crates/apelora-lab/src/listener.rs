//! The handle of a simulated system's listener.

use std::io;
use std::net::{IpAddr, SocketAddr};

use tokio::task::JoinHandle;

/// A handle to a simulator's listener. Dropping the handle stops the listener.
#[derive(Debug)]
pub struct ListenerHandle {
    pub(crate) address: SocketAddr,
    pub(crate) task: JoinHandle<()>,
}

impl ListenerHandle {
    /// The address that the listener is bound to.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

impl Drop for ListenerHandle {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Rejects listen addresses that outsiders could reach, because the simulators use well-known passwords.
///
/// Only loopback and 198.18.0.0/15 are allowed. RFC 2544 reserves that range for test networks, and it is not
/// routed.
pub(crate) fn require_test_address(address: SocketAddr) -> io::Result<()> {
    let is_test_network = matches!(address.ip(), IpAddr::V4(ip) if matches!(ip.octets(), [198, 18 | 19, ..]));
    if address.ip().is_loopback() || is_test_network {
        return Ok(());
    }
    let message = format!("{address}: a simulated BMC listens on loopback or in 198.18.0.0/15 only");
    Err(io::Error::new(io::ErrorKind::InvalidInput, message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn simulated_systems_are_not_reachable_for_strangers() {
        for (address, allowed) in [
            ("127.0.0.1:0", true),
            ("[::1]:0", true),
            ("198.19.255.1:0", true),
            ("198.20.0.1:0", false),
            ("0.0.0.0:0", false),
            ("10.0.0.1:0", false),
        ] {
            let address = address.parse().expect("a valid address");
            assert_eq!(require_test_address(address).is_ok(), allowed, "{address}");
        }
    }
}
