//! Asks the agents of other hosts, and that of this one.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use apelora_http::{BoxIo, ClientIdentity, mutual};
use apelora_sharing::{Edits, Host, HostKey, HostReport};
use serde::de::DeserializeOwned;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::protocol::{Change, Changed, MESSAGE_MAX, Refusal, Request, receive, send};
use super::state::{Joined, State};
use crate::command_error::CommandError;
use crate::local::files::Files;
use crate::system::single_thread_runtime;

pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// How long an agent may take over a request that it answers alone.
pub(crate) const SHORT: Duration = Duration::from_secs(8);
/// How long it may take over one for which it asks other hosts.
pub const LONG: Duration = Duration::from_secs(90);

/// This host's side of the connections.
#[derive(Clone)]
pub struct Link(pub ClientIdentity);

impl Link {
    async fn connect(&self, address: SocketAddr, key: HostKey) -> Result<BoxIo, Refusal> {
        let cause = match timeout(CONNECT_TIMEOUT, mutual::connect(address, Some(&self.0), &key.0)).await {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(error)) => error.to_string(),
            Err(_) => "no answer".to_owned(),
        };
        Err(Refusal::NotHere(format!("the agent at {address} cannot be reached: {cause}")))
    }

    pub async fn ask<T: DeserializeOwned>(
        &self,
        (address, key): (SocketAddr, HostKey),
        request: &Request,
        limit: Duration,
    ) -> Result<T, Refusal> {
        exchange(&mut self.connect(address, key).await?, request, limit).await
    }

    /// Asks all hosts at once.
    pub(crate) async fn ask_all<T: DeserializeOwned + Send + 'static>(
        &self,
        hosts: impl IntoIterator<Item = (String, Host)>,
        request: Request,
    ) -> BTreeMap<String, Result<T, Refusal>> {
        let (request, mut asked) = (Arc::new(request), JoinSet::new());
        for (name, host) in hosts {
            let (link, request) = (self.clone(), Arc::clone(&request));
            asked.spawn(async move { (name, link.ask((host.address, host.key), &request, SHORT).await) });
        }
        asked.join_all().await.into_iter().collect()
    }

    /// Asks the hosts in the order in which they connect, until one has answered. Also returns that connection.
    pub(crate) async fn ask_any<T: DeserializeOwned>(
        &self,
        hosts: impl IntoIterator<Item = (String, Host)>,
        request: &Request,
        limit: Duration,
    ) -> Result<(T, BoxIo), Refusal> {
        let (mut connecting, mut causes) = (JoinSet::new(), BTreeMap::<String, Vec<String>>::new());
        for (name, host) in hosts {
            let link = self.clone();
            connecting.spawn(async move { (name, link.connect(host.address, host.key).await, host) });
        }
        let mut has_asked = false;
        while let Some(Ok((name, stream, host))) = connecting.join_next().await {
            let asked = async {
                let mut stream = stream?;
                // An agent closes a connection that has waited for long.
                if std::mem::replace(&mut has_asked, true) {
                    stream = self.connect(host.address, host.key).await?;
                }
                Ok((exchange(&mut stream, request, limit).await?, stream))
            };
            match asked.await {
                Err(Refusal::NotHere(cause)) => causes.entry(cause).or_default().push(name),
                result => return result,
            }
        }
        let causes: String =
            causes.iter().map(|(cause, names)| format!(" {}: {cause}.", names.join(", "))).collect();
        Err(Refusal::NotHere(format!(
            "no worker's host can do it, and nothing was changed.{causes} `apelora host list` and `apelora status` say more"
        )))
    }
}

async fn exchange<T: DeserializeOwned>(
    stream: &mut BoxIo,
    request: &Request,
    limit: Duration,
) -> Result<T, Refusal> {
    let talk = async {
        send(stream, request).await?;
        receive(stream, MESSAGE_MAX).await
    };
    let cause = match timeout(limit, talk).await {
        Ok(Ok(answer)) => return answer,
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("nothing came within {} s", limit.as_secs()),
    };
    let unanswered = Refusal::NotHere(format!("the agent has not answered: {cause}"));
    Err(match request {
        // An empty change is safe to repeat.
        Request::Change { change: Change::Edits(edits), .. } if edits.is_empty() => unanswered,
        Request::Change { is_trial: false, .. } => Refusal::Final(format!(
            "the agent has not answered ({cause}). The change counts on all hosts or on none: look, and repeat it if needed"
        )),
        _ => unanswered,
    })
}

/// A command's way to the agents. Each call blocks.
pub struct Agents<'a> {
    pub joined: &'a Joined,
    link: Link,
}

impl<'a> Agents<'a> {
    pub fn new(files: &Files, joined: &'a Joined) -> Result<Self, CommandError> {
        Ok(Self { joined, link: Link(State(files).identity()?) })
    }

    /// Has this host's agent catch up. If it cannot, a change is still safe, because it names its base.
    pub fn refresh_own(files: &Files) -> Result<(), CommandError> {
        let joined = State(files).required()?;
        let own = joined.host().map(|host| (joined.name.clone(), host));
        Agents::new(files, &joined)?.ask_all::<HostReport>(own, Request::Refresh).map(drop)
    }

    /// Has this host's agent record its version in the database now, instead of at its next poll.
    ///
    /// [`Refusal::NotHere`] means that the agent or the database is unavailable. The agent then keeps trying.
    pub fn record_version(&self) -> Result<(), Refusal> {
        let own = self.joined.host().ok_or_else(|| Refusal::Final("this host was removed".to_owned()))?;
        let (base, change) = (self.joined.version.number, Change::Edits(Edits::new()));
        let request = Request::Change { base, change, is_trial: false };
        let runtime = single_thread_runtime().map_err(CommandError::from)?;
        runtime.block_on(self.link.ask::<Changed>((own.address, own.key), &request, LONG)).map(drop)
    }

    pub fn ask_all<T: DeserializeOwned + Send + 'static>(
        &self,
        hosts: impl IntoIterator<Item = (String, Host)>,
        request: Request,
    ) -> Result<BTreeMap<String, Result<T, Refusal>>, CommandError> {
        Ok(single_thread_runtime()?.block_on(self.link.ask_all(hosts, request)))
    }

    /// Asks one worker's host that is not among `except`.
    pub fn ask<T: DeserializeOwned>(
        &self,
        request: &Request,
        except: &[String],
        limit: Duration,
    ) -> Result<T, CommandError> {
        let hosts = self.joined.workers().filter(|(name, _)| !except.contains(name));
        Ok(single_thread_runtime()?.block_on(self.link.ask_any(hosts, request, limit))?.0)
    }

    pub fn change(&self, change: Change, is_trial: bool) -> Result<Changed, CommandError> {
        // A host that leaves would stop its database under its own change.
        let leaving = match &change {
            Change::Remove { names, .. } => names.clone(),
            Change::Replace { old, .. } => vec![old.clone()],
            Change::Edits(_)
            | Change::Promote(_)
            | Change::Rename { .. }
            | Change::NetworkLease(_)
            | Change::Undo(_) => Vec::new(),
        };
        if self.joined.workers().all(|(name, _)| leaving.contains(&name)) {
            return Err(CommandError::escaped("no host with a worker would stay, so quorum would be lost"));
        }
        self.ask(&Request::Change { base: self.joined.version.number, change, is_trial }, &leaving, LONG)
    }
}
