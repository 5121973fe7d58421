//! A member's TCP port, which refuses connections while its daemon is away.

use std::io;
use std::net::SocketAddr;

use tokio::net::{TcpListener, TcpSocket};

/// The length of the queue of connections that are not accepted yet.
const BACKLOG: u32 = 1024;

/// A port that stays reserved while nothing listens on it, so that no other process can take it.
pub(super) struct ReservedPort {
    /// Bound, but never listening.
    _reservation: TcpSocket,
    address: SocketAddr,
}

impl ReservedPort {
    pub(super) fn bind(address: SocketAddr) -> io::Result<Self> {
        let reservation = shared_socket(address)?;
        Ok(Self { address: reservation.local_addr()?, _reservation: reservation })
    }

    pub(super) fn address(&self) -> SocketAddr {
        self.address
    }

    /// Accepts connections until the returned listener is dropped.
    pub(super) fn listen(&self) -> io::Result<TcpListener> {
        shared_socket(self.address)?.listen(BACKLOG)
    }
}

fn shared_socket(address: SocketAddr) -> io::Result<TcpSocket> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseport(true)?;
    socket.bind(address)?;
    Ok(socket)
}
