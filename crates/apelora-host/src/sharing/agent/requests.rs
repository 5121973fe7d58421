//! Accepts connections, and decides who may ask what.

use std::sync::Arc;

use apelora_client::api::ShutdownLock;
use apelora_http::{BoxIo, mutual};
use apelora_maintenance::Authority;
use apelora_sharing::{Database, Host, HostKey, Role, with_edits};
use serde_json::{Value, json};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::task::block_in_place;
use tokio::time::{sleep, timeout};

use super::commit::Order;
use super::{Agent, RETRY, SHUTDOWN_ACTOR, database, tunnel};
use crate::local::mariadb;
use crate::sharing::link::SHORT;
use crate::sharing::protocol::{Change, Changed, MESSAGE_MAX, Refusal, Request, receive, send};
use crate::sharing::state::database_of;
use crate::sharing::{changes, undo, view};
use crate::system;

/// How many connections may wait for their handshake and their request at once.
const UNREAD_MAX: usize = 128;
/// The largest request in bytes of a peer that is no host. It may hold that peer's own configuration.
const STRANGER_MAX: u32 = 2 << 20;

const OTHER_VERSION: &str = "it has another version of Apelora than the one in use";

pub(super) async fn serve(agent: Arc<Agent>, listener: TcpListener) {
    let unread = Arc::new(Semaphore::new(UNREAD_MAX));
    while let Ok(permit) = Arc::clone(&unread).acquire_owned().await {
        let Ok((tcp, _)) = listener.accept().await else {
            sleep(RETRY).await;
            continue;
        };
        let agent = Arc::clone(&agent);
        tokio::spawn(async move {
            let read = timeout(SHORT, agent.read_request(tcp)).await;
            drop(permit);
            if let Ok(Ok((stream, key, request))) = read {
                agent.reply(stream, key, request).await;
            }
        });
    }
}

impl Agent {
    fn host_with(&self, key: HostKey) -> Option<(String, Host)> {
        self.joined().version.roster().find(key).map(|(name, host)| (name.clone(), host.clone()))
    }

    async fn read_request(&self, tcp: TcpStream) -> std::io::Result<(BoxIo, HostKey, Request)> {
        let (mut stream, digest) = mutual::accept(tcp, &self.link.0).await?;
        let limit = if self.host_with(digest.into()).is_some() { MESSAGE_MAX } else { STRANGER_MAX };
        let request = receive(&mut stream, limit).await?;
        Ok((stream, digest.into(), request))
    }

    async fn reply(&self, mut stream: BoxIo, key: HostKey, request: Request) {
        let mut server = None;
        let answer = self.answer(key, request, &mut server).await;
        if matches!(timeout(SHORT, send(&mut stream, &answer)).await, Ok(Ok(())))
            && let Some(mut server) = server
        {
            drop(tokio::io::copy_bidirectional(&mut stream, &mut server).await);
        }
    }

    /// Sets `server` if the connection is to lead there afterwards.
    async fn answer(
        &self,
        key: HostKey,
        request: Request,
        server: &mut Option<BoxIo>,
    ) -> Result<Value, Refusal> {
        let not_here = |text: &str| Err(Refusal::NotHere(text.to_owned()));
        let has_worker = self.joined().role() == Some(Role::Worker);
        let (name, host) = match (&request, self.host_with(key)) {
            (Request::Standing, _) => return Ok(json!(self.joined().version.standing())),
            (Request::Join { secret, applicant, is_trial }, _) if has_worker => {
                return self.admit(key, secret, applicant, *is_trial).await;
            }
            (_, Some(asker)) => asker,
            (_, None) => return not_here("it does not know the asking host, which may have been removed"),
        };
        let standing = self.standing.borrow().clone();
        Ok(match request {
            Request::Refresh => {
                self.catch_up().await;
                json!(block_in_place(|| self.report()))
            }
            Request::Mariadb => json!(block_in_place(mariadb::installed_or_offered)),
            _ if !has_worker => return not_here("it runs no worker"),
            Request::Galera => json!(block_in_place(|| self.galera_report())?),
            Request::Fetch => {
                json!(view::for_role(&self.joined().version, host.role, &self.files.installation))
            }
            Request::Keep(proposal) if host.role == Role::Worker => json!(self.keep(&proposal).await?),
            Request::Report(report) => json!(self.store_report(name, report).await?),
            Request::ShutdownLock => json!(self.take_shutdown_lock(name).await?),
            Request::Api if standing.is_standby => return not_here(OTHER_VERSION),
            // This version could accept a setting that stops the other one's services.
            Request::Change { .. } if standing.is_standby && standing.is_led => {
                return not_here(OTHER_VERSION);
            }
            Request::Api => {
                *server = Some(tunnel::own_server(&self.files).await?);
                Value::Null
            }
            Request::Change { base, change, is_trial } => {
                json!(self.change(&name, base, &change, is_trial).await?)
            }
            Request::Invite { name: new, wish } => json!(self.invite(&name, new, wish).await?),
            Request::Keep(_) | Request::Standing | Request::Join { .. } => {
                return not_here("the asking host runs no worker");
            }
        })
    }

    pub(super) async fn change(
        &self,
        by: &str,
        base: u64,
        change: &Change,
        is_trial: bool,
    ) -> Result<Changed, Refusal> {
        self.adopt_edits().await?;
        let joined = self.joined();
        if let Change::Promote(new) | Change::Replace { new, .. } = change
            && let Some(host) = joined.version.roster().hosts.remove(new)
        {
            let series = self.link.ask((host.address, host.key), &Request::Mariadb, SHORT).await;
            let series =
                series.map_err(|error| Refusal::Final(format!("{new} must run for this: {error}")))?;
            if database_of(joined.version.items()) == Database::Replicated {
                self.check_mariadb(new, series).await?;
            }
        }
        if let Change::Edits(edits) = change {
            self.database.check_move(&joined.version, &with_edits(joined.version.items(), edits)).await?;
        }
        let earlier = match change {
            // Another host may have kept it.
            Change::Undo(number) => {
                Some(self.state().earlier(*number, &joined.version).map_err(Refusal::NotHere)?)
            }
            _ => None,
        };
        let wanted = |version: &_| match &earlier {
            Some(earlier) => Ok(undo::returned(version, earlier, &self.files.installation)),
            None => changes::changed(version, change, &self.files.installation),
        };
        let order = Order { by, base, is_adopted: false, wanted: &wanted };
        if is_trial {
            let next = self.prepare(&order, &joined.version, joined.version.number)?;
            return Ok(next.map(|next| self.describe(&joined.version, &next)).unwrap_or_default());
        }
        let (before, after) = self.commit(&order).await?;
        // A host that the change removes still confirms it, because it learns of that only afterwards.
        let is_empty = matches!(change, Change::Edits(edits) if edits.is_empty());
        let confirmed =
            if self.database.is_replicated() && !is_empty { self.confirm(&joined).await } else { Ok(()) };
        let behind = self.spread(&before, &after).await;
        confirmed.map_err(|error| Refusal::Final(error.to_string()))?;
        Ok(Changed { behind, ..self.describe(&before, &after) })
    }

    /// A host can lock only the member that has its name.
    async fn take_shutdown_lock(&self, member: String) -> Result<Option<ShutdownLock>, Refusal> {
        let stamp = system::stamp(&member);
        let take = async move |store: apelora_store::Store| {
            let taken = store
                .take_shutdown_lock(&member.as_str().into(), &Authority::service(SHUTDOWN_ACTOR), &stamp)
                .await;
            taken.map(|taken| taken.map(|taken| ShutdownLock { member, node_uuid: taken.node_uuid }))
        };
        self.database.run(database::TIMEOUT, take).await
    }
}
