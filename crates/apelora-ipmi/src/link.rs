//! Traits and implementations for UDP sockets and random bytes. Tests substitute their own to simulate a bad
//! network.

use std::future::Future;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use tokio::net::UdpSocket;
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::error::Diagnostics;
use crate::frame::{DropReason, MAX_DATAGRAM};
use crate::report::Traffic;

/// Creates [`DatagramLink`]s, each with its own socket and local port.
pub(crate) trait LinkFactory: Send + Sync {
    type Link: DatagramLink;
    fn connect(&self, peer: SocketAddr) -> impl Future<Output = io::Result<Self::Link>> + Send;
}

/// A datagram socket for one address and port.
pub(crate) trait DatagramLink: Send + Sync {
    /// Sends a datagram. If the future is dropped before it completes, nothing was sent.
    fn send(&self, datagram: &[u8]) -> impl Future<Output = io::Result<()>> + Send;
    /// Sends a datagram immediately, or fails.
    fn send_now(&self, datagram: &[u8]) -> io::Result<()>;
    /// Receives a datagram. Returns `None` if it came from another address or port.
    fn receive(&self, buffer: &mut [u8]) -> impl Future<Output = io::Result<Option<usize>>> + Send;
}

/// A source of random bytes.
pub(crate) trait Entropy: Send {
    fn fill(&mut self, bytes: &mut [u8]) -> Result<(), NoEntropy>;
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct NoEntropy;

/// Returns an array of random bytes.
pub(crate) fn random_bytes<const N: usize>(entropy: &mut impl Entropy) -> Result<[u8; N], NoEntropy> {
    let mut bytes = [0; N];
    entropy.fill(&mut bytes)?;
    Ok(bytes)
}

/// The operating system's random number generator.
pub(crate) struct OsEntropy;

impl Entropy for OsEntropy {
    fn fill(&mut self, bytes: &mut [u8]) -> Result<(), NoEntropy> {
        getrandom::fill(bytes).map_err(|_error| NoEntropy)
    }
}

/// UDP sockets of the operating system.
pub(crate) struct Udp;

/// A connected UDP socket.
///
/// Once the socket is connected, the kernel accepts only the peer's datagrams. Others may have arrived before
/// that, so this type also checks the source address.
pub(crate) struct UdpLink {
    socket: UdpSocket,
    peer: SocketAddr,
}

impl LinkFactory for Udp {
    type Link = UdpLink;

    async fn connect(&self, peer: SocketAddr) -> io::Result<UdpLink> {
        let any = match peer {
            SocketAddr::V4(_) => IpAddr::V4(Ipv4Addr::UNSPECIFIED),
            SocketAddr::V6(_) => IpAddr::V6(Ipv6Addr::UNSPECIFIED),
        };
        let socket = UdpSocket::bind(SocketAddr::new(any, 0)).await?;
        socket.connect(peer).await?;
        Ok(UdpLink { socket, peer })
    }
}

impl DatagramLink for UdpLink {
    async fn send(&self, datagram: &[u8]) -> io::Result<()> {
        self.socket.send(datagram).await.map(|_len| ())
    }

    fn send_now(&self, datagram: &[u8]) -> io::Result<()> {
        self.socket.try_send(datagram).map(|_len| ())
    }

    async fn receive(&self, buffer: &mut [u8]) -> io::Result<Option<usize>> {
        let (len, from) = self.socket.recv_from(buffer).await?;
        Ok((from.ip() == self.peer.ip() && from.port() == self.peer.port()).then_some(len))
    }
}

/// Traffic counters and latest errors for one BMC. They are kept across handshake attempts.
#[derive(Debug, Default)]
pub(crate) struct LinkStats {
    pub(crate) traffic: Traffic,
    pub(crate) diagnostics: Diagnostics,
}

impl LinkStats {
    pub(crate) fn record_drop(&mut self, reject: DropReason) {
        tracing::debug!(%reject, "datagram dropped");
        self.traffic.dropped = self.traffic.dropped.saturating_add(1);
        self.diagnostics.dropped = Some(reject);
    }

    pub(crate) fn record_error(&mut self, error: &io::Error) {
        tracing::debug!(kind = ?error.kind(), "socket error");
        self.diagnostics.socket = Some(error.kind());
    }

    /// Sends a datagram on a best-effort basis, retrying once after a socket error.
    ///
    /// A send can fail merely because an earlier datagram triggered an ICMP error. ICMP messages can be
    /// forged, so the error does not count as the BMC's answer.
    pub(crate) async fn send(&mut self, link: &impl DatagramLink, datagram: &[u8], deadline: Instant) {
        for _ in 0..2 {
            match timeout_at(deadline, link.send(datagram)).await {
                Ok(Ok(())) => {
                    self.traffic.sent = self.traffic.sent.saturating_add(1);
                    return;
                }
                Ok(Err(error)) => self.record_error(&error),
                Err(_elapsed) => return,
            }
        }
    }

    /// Waits for a datagram until `deadline`. Invalid datagrams and socket errors do not extend that time.
    pub(crate) async fn receive<'b>(
        &mut self,
        link: &impl DatagramLink,
        buffer: &'b mut [u8; MAX_DATAGRAM + 1],
        deadline: Instant,
    ) -> Option<&'b [u8]> {
        const ERROR_BACKOFF: Duration = Duration::from_millis(10);
        let len = loop {
            if Instant::now() >= deadline {
                return None;
            }
            match timeout_at(deadline, link.receive(buffer)).await {
                Err(_elapsed) => return None,
                Ok(Ok(received)) => {
                    self.traffic.received = self.traffic.received.saturating_add(1);
                    match received {
                        Some(len) => break len,
                        None => self.record_drop(DropReason::Sender),
                    }
                }
                Ok(Err(error)) => {
                    self.record_error(&error);
                    sleep_until(deadline.min(Instant::now() + ERROR_BACKOFF)).await;
                }
            }
        };
        buffer.get(..len)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn what_slipped_in_before_the_socket_was_connected_is_from_elsewhere() {
        let [ours, peer, foreign] = [(); 3].map(|()| std::net::UdpSocket::bind("127.0.0.1:0").unwrap());
        let [at, peer_at] = [&ours, &peer].map(|socket| socket.local_addr().unwrap());
        foreign.send_to(b"early", at).unwrap();
        ours.connect(peer_at).unwrap();
        foreign.send_to(b"late", at).unwrap();
        peer.send_to(b"good", at).unwrap();
        ours.set_nonblocking(true).unwrap();
        let link = UdpLink { socket: UdpSocket::from_std(ours).unwrap(), peer: peer_at };
        let mut buffer = [0; 8];
        assert_eq!(link.receive(&mut buffer).await.unwrap(), None);
        // The kernel drops the second foreign datagram, which arrived after the socket was connected.
        assert_eq!(link.receive(&mut buffer).await.unwrap(), Some(4));
        assert_eq!(&buffer[..4], b"good");
    }
}
