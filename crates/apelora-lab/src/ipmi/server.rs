//! Runs a simulated BMC on a UDP socket.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use tokio::net::UdpSocket;
use tokio::time::{Instant, sleep};

use super::bmc::Bmc;
use crate::listening::{Listening, require_test_address};

/// A UDP server for a simulated BMC.
pub struct Server;

impl Server {
    /// Listens on `address` until the result is dropped. Port 0 selects a free port.
    ///
    /// # Errors The address cannot be used, or is neither loopback nor in a test network.
    pub async fn listen(bmc: Arc<Bmc>, address: SocketAddr) -> io::Result<Listening> {
        require_test_address(address)?;
        let socket = Arc::new(UdpSocket::bind(address).await?);
        let address = socket.local_addr()?;
        let serving = tokio::spawn(async move {
            let mut buffer = [0; 2048];
            loop {
                // The error comes from an ICMP message about an earlier answer. That client is gone.
                let Ok((length, from)) = socket.recv_from(&mut buffer).await else { continue };
                let Some(answer) =
                    buffer.get(..length).and_then(|asked| bmc.answer(Instant::now(), from, asked))
                else {
                    continue;
                };
                let (socket, pause) = (Arc::clone(&socket), bmc.pause());
                let deliver = async move {
                    sleep(pause).await;
                    drop(socket.send_to(&answer, from).await);
                };
                if pause.is_zero() {
                    deliver.await;
                } else {
                    tokio::spawn(deliver);
                }
            }
        });
        Ok(Listening { address, serving })
    }
}
