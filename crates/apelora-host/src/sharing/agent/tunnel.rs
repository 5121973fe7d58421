//! Lets the commands of a host without a server use that of another host, at the usual address.

use std::fs::{File, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::sync::Arc;

use apelora_http::{BoxIo, mutual};
use apelora_sharing::{HostKey, Role};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

use super::{Agent, RETRY};
use crate::local::files::Files;
use crate::sharing::link::SHORT;
use crate::sharing::protocol::{Refusal, Request};
use crate::upgrade::standby;

/// How many connections are passed on at once.
const CONNECTIONS_MAX: usize = 64;

/// Listens while this host runs no server: because of its role, or because it has another version.
pub(super) async fn serve(agent: Arc<Agent>) {
    let (mut versions, mut standings) = (agent.joined.subscribe(), agent.standing.subscribe());
    let is_needed = || agent.joined().role() == Some(Role::Member) || agent.standing.borrow().is_standby;
    let mut until = async |wanted: bool| {
        while is_needed() != wanted {
            tokio::select! {
                _ = versions.changed() => {}
                _ = standings.changed() => {}
            }
        }
    };
    loop {
        until(true).await;
        tokio::select! {
            () = until(false) => {}
            _ = listen(&agent) => sleep(RETRY).await,
        }
    }
}

async fn listen(agent: &Arc<Agent>) -> Option<()> {
    // What passes here is not encrypted before the agent, so it must not come from the network.
    let address =
        Some(agent.files.settings().ok()?.own_server()).filter(|address| address.ip().is_loopback())?;
    let (listener, slots) =
        (TcpListener::bind(address).await.ok()?, Arc::new(Semaphore::new(CONNECTIONS_MAX)));
    let _lock =
        lock(&agent.files).inspect_err(|error| tracing::warn!(%error, "the forwarding is not announced"));
    loop {
        let slot = Arc::clone(&slots).acquire_owned().await.ok()?;
        let ((mut client, _), agent) = (listener.accept().await.ok()?, Arc::clone(agent));
        tokio::spawn(async move {
            match agent.link.ask_any::<()>(agent.joined().other_workers(), &Request::Api, SHORT).await {
                Ok(((), mut server)) => drop(tokio::io::copy_bidirectional(&mut client, &mut server).await),
                Err(error) => tracing::warn!(%error, "no server can be reached for a command"),
            }
            drop(slot);
        });
    }
}

/// Shows this host's commands and its server that the agent has the address, for as long as the result is kept.
fn lock(files: &Files) -> io::Result<File> {
    let file = File::create(standby::forwarding_lock(&files.installation))?;
    file.set_permissions(Permissions::from_mode(0o644))?;
    file.lock()?;
    Ok(file)
}

/// Connects to this host's server.
pub(super) async fn own_server(files: &Files) -> Result<BoxIo, Refusal> {
    let settings = files.settings()?;
    if settings.get("auth_strategy").is_none_or(|strategy| strategy.eq_ignore_ascii_case("noauth")) {
        return Err(Refusal::NotHere(
            "its server has no accounts, and so serves only its own host".to_owned(),
        ));
    }
    let connect = async {
        match settings.own_server_pin(&files.installation) {
            Some(pin) => mutual::connect(settings.own_server(), None, &HostKey::from(pin).0).await,
            None => Ok(Box::new(TcpStream::connect(settings.own_server()).await?) as BoxIo),
        }
    };
    let connected = timeout(SHORT, connect).await.unwrap_or_else(|elapsed| Err(elapsed.into()));
    connected.map_err(|error| Refusal::NotHere(format!("its server cannot be reached: {error}")))
}
