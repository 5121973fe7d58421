//! Polls the agents of the database's hosts for their reports.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::IpAddr;
use std::time::Duration;

use apelora_galera::{Answer, Report};
use apelora_http::mutual;
use apelora_sharing::Host;
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::{GALERA_PORT, Galera};
use crate::command_error::CommandError;
use crate::local::files::Files;
use crate::sharing::link::{CONNECT_TIMEOUT, Link, SHORT};
use crate::sharing::protocol::{MESSAGE_MAX, Refusal, Request, receive, send};
use crate::sharing::state::{Joined, State};
use crate::system::single_thread_runtime;

const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// The agents of the hosts that run a worker, by their addresses in the database.
#[derive(Clone)]
pub(crate) struct Peers {
    link: Link,
    hosts: BTreeMap<IpAddr, (String, Host)>,
}

impl Peers {
    pub(crate) fn new(link: Link, joined: &Joined) -> Self {
        Self { link, hosts: joined.workers().map(|(name, host)| (host.address.ip(), (name, host))).collect() }
    }

    /// For a command. Returns `None` if this host has no shared configuration, and therefore no agent.
    pub(super) fn of(galera: &Galera) -> Result<Option<Self>, CommandError> {
        let Ok(files) = Files::open_to_read(galera.installation.clone()) else { return Ok(None) };
        let state = State(&files);
        let joined = state.joined_if_whole()?.filter(|_| state.has_identity() && !state.has_left());
        joined.map(|joined| Ok(Self::new(Link(state.identity()?), &joined))).transpose()
    }

    /// A host's name for people, such as `s3 (10.0.0.13)`.
    pub(crate) fn name(&self, address: IpAddr) -> String {
        self.hosts
            .get(&address)
            .map_or_else(|| address.to_string(), |(name, _)| format!("{name} ({address})"))
    }

    /// Polls the given hosts concurrently.
    pub(crate) async fn poll(&self, addresses: impl IntoIterator<Item = IpAddr>) -> BTreeMap<IpAddr, Answer> {
        let mut polls = JoinSet::new();
        for address in addresses {
            let (link, host) = (self.link.clone(), self.hosts.get(&address).map(|(_, host)| host.clone()));
            polls.spawn(async move {
                match host {
                    Some(host) => (address, poll_host(&link, &host).await),
                    None => (address, Answer::NoAgent),
                }
            });
        }
        polls.join_all().await.into_iter().collect()
    }

    /// Asks one host's agent for its report.
    pub(super) async fn report(&self, address: IpAddr) -> Option<Report> {
        poll_agent(&self.link, &self.hosts.get(&address)?.1).await.report().cloned()
    }

    /// Like [`Self::poll`], outside a runtime.
    pub(super) fn poll_blocking(
        &self,
        addresses: impl IntoIterator<Item = IpAddr>,
    ) -> Result<BTreeMap<IpAddr, Answer>, CommandError> {
        Ok(single_thread_runtime()?.block_on(self.poll(addresses)))
    }
}

impl Galera {
    /// The addresses of the other hosts.
    pub(crate) fn other_hosts(&self) -> Vec<IpAddr> {
        self.hosts.iter().copied().filter(|host| *host != self.address).collect()
    }
}

/// Those of the `hosts` on which a Galera node is running.
pub(super) fn running_nodes(hosts: impl IntoIterator<Item = IpAddr>) -> Result<Vec<IpAddr>, CommandError> {
    let probe = async |host| is_node_running(host).await.then_some(host);
    let probe_all = async { hosts.into_iter().map(probe).collect::<JoinSet<_>>().join_all().await };
    Ok(single_thread_runtime()?.block_on(probe_all).into_iter().flatten().collect())
}

async fn is_node_running(host: IpAddr) -> bool {
    timeout(PROBE_TIMEOUT, TcpStream::connect((host, GALERA_PORT))).await.is_ok_and(|result| result.is_ok())
}

/// A host whose Galera port is open is not missing, even if a firewall hides its agent.
async fn poll_host(link: &Link, host: &Host) -> Answer {
    let address = host.address.ip();
    // Galera logs each probe, so a reachable agent gets time to answer first.
    let probe = tokio::spawn(async move {
        sleep(CONNECT_TIMEOUT - PROBE_TIMEOUT).await;
        is_node_running(address).await
    });
    let answer = poll_agent(link, host).await;
    if answer != Answer::Silent {
        probe.abort();
        return answer;
    }
    if probe.await.unwrap_or_default() { Answer::NoAgent } else { Answer::Silent }
}

async fn poll_agent(link: &Link, host: &Host) -> Answer {
    let connected = timeout(CONNECT_TIMEOUT, mutual::connect(host.address, Some(&link.0), &host.key.0)).await;
    let mut stream = match connected {
        Ok(Ok(stream)) => stream,
        Err(_) => return Answer::Silent,
        Ok(Err(error)) => {
            return match error.kind() {
                ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable | ErrorKind::TimedOut => {
                    Answer::Silent
                }
                _ => Answer::NoAgent,
            };
        }
    };
    let exchange = async {
        send(&mut stream, &Request::Galera).await?;
        receive::<Result<Option<Report>, Refusal>>(&mut stream, MESSAGE_MAX).await
    };
    match timeout(SHORT, exchange).await {
        Ok(Ok(Ok(Some(report)))) => Answer::Report(Box::new(report)),
        _ => Answer::NoAgent,
    }
}
