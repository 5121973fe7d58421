//! Runs a simulated BMC on a UDP socket.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use tokio::net::UdpSocket;
use tokio::time::{Instant, sleep};

use super::bmc::IpmiBmc;
use crate::listener::{ListenerHandle, require_test_address};

/// A UDP server for a simulated BMC.
pub struct IpmiServer;

impl IpmiServer {
    /// Listens on `address` until the returned handle is dropped. Port 0 selects a free port.
    ///
    /// # Errors
    /// Fails if the address cannot be used, or is neither loopback nor in a test network.
    pub async fn listen(bmc: Arc<IpmiBmc>, address: SocketAddr) -> io::Result<ListenerHandle> {
        require_test_address(address)?;
        let socket = Arc::new(UdpSocket::bind(address).await?);
        let address = socket.local_addr()?;
        let task = tokio::spawn(async move {
            let mut buffer = [0; 2048];
            loop {
                // The error comes from an ICMP message about an earlier answer. That client is gone.
                let Ok((length, from)) = socket.recv_from(&mut buffer).await else { continue };
                let Some(answer) =
                    buffer.get(..length).and_then(|datagram| bmc.answer(Instant::now(), from, datagram))
                else {
                    continue;
                };
                let (socket, delay) = (Arc::clone(&socket), bmc.response_delay());
                let deliver = async move {
                    sleep(delay).await;
                    drop(socket.send_to(&answer, from).await);
                };
                if delay.is_zero() {
                    deliver.await;
                } else {
                    tokio::spawn(deliver);
                }
            }
        });
        Ok(ListenerHandle { address, task })
    }
}
