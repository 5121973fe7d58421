//! The Incus client.

use std::sync::Arc;
use std::time::Duration;

use apelora_http::{
    ClientIdentity, ConnectionId, ConnectionLimits, ConnectionPool, Dial, Endpoint, HttpError, Network, Peer,
    TimeoutPhase, Trust,
};
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::envelope::{self, Content};
use crate::error::{IncusError, Problem, Refusal, wrong};
use crate::instance::RawInstance;
use crate::member::MemberState;
use crate::operation::Operation;
use crate::request::{ApiRequest, MAX_BODY};
use crate::resources::Resources;
use crate::server::RawServer;
use crate::strict_json::Object;
use crate::{Instance, Member, MemberResources, OperationId, OperationOutcome, Pool, ServerInfo, View};

/// The limits of the connection. Each request may set a lower size limit for its response body.
const LIMITS: ConnectionLimits =
    ConnectionLimits { connect: Duration::from_secs(5), head: 64 << 10, body: MAX_BODY };

/// Maximum time of a single wait for an operation (`tests/data/incus/README.md` section 6, rule 4).
const MAX_WAIT: Duration = Duration::from_secs(30);

/// Extra time for the answer to arrive after the server-side timeout of a `/wait` request.
const WAIT_MARGIN: Duration = Duration::from_secs(5);

/// Minimum interval between two `/wait` requests for the same operation.
const MIN_WAIT_INTERVAL: Duration = Duration::from_secs(1);

/// The size in bytes above which an answer is parsed on a blocking thread.
const BLOCKING_PARSE_THRESHOLD: usize = 256 << 10;

/// A client for one endpoint. All deadlines are absolute.
///
/// It keeps one connection. Concurrent calls open more.
pub struct Client(ConnectionPool);

impl Client {
    /// Creates a client. It connects at the first call.
    ///
    /// `trust` and `identity` are for HTTPS. A Unix socket is protected by its file permissions.
    #[must_use]
    pub fn new(endpoint: Endpoint, trust: Trust, identity: Option<Arc<ClientIdentity>>) -> Self {
        Self::through(Arc::new(Network), endpoint, trust, identity)
    }

    /// Like [`new`](Self::new), but opens its streams through `dial`.
    #[must_use]
    pub fn through(
        dial: Arc<dyn Dial>,
        endpoint: Endpoint,
        trust: Trust,
        identity: Option<Arc<ClientIdentity>>,
    ) -> Self {
        Self::of(Peer { dial, endpoint, trust, identity, limits: LIMITS })
    }

    /// Creates a client for the same endpoint with its own connection.
    ///
    /// [`view`](Self::view) must send two requests over the same connection. Make concurrent calls on another
    /// client, so that they cannot take that connection away.
    #[must_use]
    pub fn another(&self) -> Self {
        Self::of(self.0.peer().clone())
    }

    fn of(peer: Peer) -> Self {
        Self(ConnectionPool::new(peer, 1))
    }

    /// The endpoint that the client connects to.
    #[must_use]
    pub fn endpoint(&self) -> &Endpoint {
        &self.0.peer().endpoint
    }

    /// Reads the Incus daemon's description of itself.
    ///
    /// # Errors
    /// Fails if Incus does not send a valid answer. If Incus returns only its public information, the error
    /// is [`Refusal::Untrusted`].
    pub async fn server(&self, by: Instant) -> Result<ServerInfo, IncusError> {
        Ok(self.server_over(by).await?.0)
    }

    /// Reads the member list, as the answering member sees it.
    pub async fn members(&self, by: Instant) -> Result<Vec<Member>, IncusError> {
        Ok(self.members_over(by).await?.0)
    }

    /// Reads the member list and the name of the member that answered.
    ///
    /// Both requests use the same connection. Several members may share an address, so a second connection
    /// could reach a different member.
    ///
    /// # Errors
    /// Fails if either request fails. The error is [`Refusal::NotClustered`] if the Incus daemon is not in a
    /// cluster. It is [`Problem::ConnectionChanged`] if the connection broke, or was taken by a concurrent
    /// call, between the two requests. In that case a retry may succeed.
    pub async fn view(&self, by: Instant) -> Result<View, IncusError> {
        let (server, first) = self.server_over(by).await?;
        if !server.clustered {
            let text = format!("{} is not part of a cluster", server.name);
            let refused = Problem::Refused { kind: Refusal::NotClustered, code: 500, text };
            return Err(self.failed(ApiRequest::Server, refused));
        }
        let (members, second) = self.members_over(by).await?;
        if first != second {
            return Err(self.failed(ApiRequest::Members, Problem::ConnectionChanged));
        }
        Ok(View { server, members })
    }

    /// Reads the memory and uptime of a member.
    ///
    /// Incus forwards the request to that member. The call hangs for 10 s or more if the member is dead but
    /// Incus has not marked it Offline yet. An error does not prove anything about the member.
    pub async fn member_state(&self, name: &str, by: Instant) -> Result<MemberResources, IncusError> {
        let state = self.object::<MemberState>(ApiRequest::MemberState { member: name }, by).await?.0;
        Ok(state.sysinfo.0)
    }

    /// Reads the hardware UUID that a member's firmware reports, if any.
    ///
    /// A restricted client certificate is sufficient. Incus forwards the request to that member. The call
    /// hangs for 10 s or more if the member is dead but Incus has not marked it Offline yet.
    pub async fn hardware_uuid(&self, member: &str, by: Instant) -> Result<Option<String>, IncusError> {
        let resources = self.object::<Resources>(ApiRequest::Hardware { member }, by).await?.0;
        Ok(resources.uuid())
    }

    /// Reads all instances of all projects that this client may see.
    ///
    /// The call hangs for up to 30 s if a member is dead but Incus has not marked it Offline yet.
    pub async fn instances(&self, by: Instant) -> Result<Vec<Instance>, IncusError> {
        self.all_instances(false, by).await
    }

    /// Like [`instances`](Self::instances), but with [`Instance::has_backups`].
    ///
    /// This is much more expensive, because Incus reads the state of every instance.
    pub async fn instances_in_full(&self, by: Instant) -> Result<Vec<Instance>, IncusError> {
        self.all_instances(true, by).await
    }

    /// Reads one instance. An answer about another instance is an error.
    ///
    /// # Errors
    /// Returns an [`IncusError`] if the request fails, with [`Refusal::NotFound`] if the instance does not
    /// exist.
    pub async fn instance(&self, project: &str, name: &str, by: Instant) -> Result<Instance, IncusError> {
        let ask = ApiRequest::Instance { project, name };
        let instance = self.object::<RawInstance>(ask, by).await?.0;
        let instance = instance.read("metadata", false).map_err(|why| self.failed(ask, why))?;
        if (instance.project.as_str(), instance.name.as_str()) != (project, name) {
            let other = format!("it is {}/{}", instance.project, instance.name);
            return Err(self.failed(ask, wrong("metadata", other)));
        }
        Ok(instance)
    }

    /// Reads all storage pools.
    ///
    /// A restricted client certificate may not be allowed to see them ([`Refusal::Restricted`]).
    pub async fn pools(&self, by: Instant) -> Result<Vec<Pool>, IncusError> {
        Ok(self.objects(ApiRequest::Pools, by).await?.0)
    }

    /// Asks Incus to reassign an instance to another member in the Incus database.
    ///
    /// The instance must be stopped, or its member must be Offline. Incus checks neither locks nor the power
    /// state to verify that the member is really off.
    ///
    /// # Errors
    /// Fails unless Incus confirms that it accepted the request. [`IncusError::may_have_been_sent`] says
    /// whether Incus may have received the request.
    pub async fn move_instance(
        &self,
        project: &str,
        name: &str,
        target: &str,
        by: Instant,
    ) -> Result<OperationId, IncusError> {
        self.accepted(ApiRequest::Move { project, name, target }, by).await
    }

    /// Asks Incus to start an instance on its current member.
    ///
    /// # Errors
    /// Fails unless Incus confirms that it accepted the request. [`IncusError::may_have_been_sent`] says
    /// whether Incus may have received the request.
    pub async fn start_instance(
        &self,
        project: &str,
        name: &str,
        by: Instant,
    ) -> Result<OperationId, IncusError> {
        self.accepted(ApiRequest::Start { project, name }, by).await
    }

    /// Asks Incus to evacuate a member. Each instance moves or stops according to its `cluster.evacuate`.
    ///
    /// The member must be running. Call this only at an operator's request; the worker never evacuates a
    /// member on its own.
    ///
    /// # Errors
    /// Fails unless Incus confirms that it accepted the request. [`IncusError::may_have_been_sent`] says
    /// whether Incus may have received the request.
    pub async fn evacuate(&self, member: &str, by: Instant) -> Result<OperationId, IncusError> {
        self.accepted(ApiRequest::Evacuate { member }, by).await
    }

    /// Asks Incus to restore an evacuated member. Moved instances return, and stopped ones start.
    ///
    /// Call this only at an operator's request.
    ///
    /// # Errors
    /// Fails unless Incus confirms that it accepted the request. [`IncusError::may_have_been_sent`] says
    /// whether Incus may have received the request.
    pub async fn restore(&self, member: &str, by: Instant) -> Result<OperationId, IncusError> {
        self.accepted(ApiRequest::Restore { member }, by).await
    }

    /// Waits until an operation ends, with requests of at most 30 s each.
    ///
    /// # Errors
    /// Returns [`Problem::StillRunning`] if the operation has not ended by the deadline `by`. After any other
    /// error the result is unknown, as with [`OperationOutcome::Unknown`]. An error never implies that the
    /// operation failed: read the instance again to find out.
    pub async fn wait(&self, operation: &OperationId, by: Instant) -> Result<OperationOutcome, IncusError> {
        loop {
            let asked = Instant::now();
            let left = by.saturating_duration_since(asked);
            // The `timeout` parameter is in whole seconds. Leave one second for the answer to arrive.
            let seconds = left.saturating_sub(Duration::from_secs(1)).min(MAX_WAIT).as_secs();
            let ask = ApiRequest::Wait { operation, seconds };
            if seconds == 0 {
                let ended = self.poll_operation(operation, None, by).await?;
                return ended.ok_or_else(|| self.failed(ask, Problem::StillRunning));
            }
            let end = by.min(asked + Duration::from_secs(seconds) + WAIT_MARGIN);
            let ended = match self.object::<Operation>(ask, end).await {
                Ok((shown, _)) => shown.ended(operation).map_err(|why| self.failed(ask, why))?,
                // The operation may have failed or may not exist, or the wait may have timed out. Read the
                // operation to find out.
                Err(why) => match why.refusal() {
                    Some(Refusal::Untrusted | Refusal::Restricted) | None => return Err(why),
                    Some(_) => self.poll_operation(operation, why.code(), end).await?,
                },
            };
            if let Some(ended) = ended {
                return Ok(ended);
            }
            // Limits the request rate if the server answers without waiting.
            sleep_until(by.min(asked + MIN_WAIT_INTERVAL)).await;
        }
    }

    /// Reads whether and how an operation ended, without waiting.
    ///
    /// `code` is the error code from a preceding `/wait` request, if any. If the operation failed, `code`
    /// replaces the operation's own, less specific code.
    async fn poll_operation(
        &self,
        operation: &OperationId,
        code: Option<u64>,
        by: Instant,
    ) -> Result<Option<OperationOutcome>, IncusError> {
        let ask = ApiRequest::Operation(operation);
        let ended = match self.object::<Operation>(ask, by).await {
            Ok((shown, _)) => shown.ended(operation).map_err(|why| self.failed(ask, why))?,
            Err(why) if why.refusal() == Some(Refusal::NotFound) => Some(OperationOutcome::Unknown),
            Err(why) => return Err(why),
        };
        Ok(match (ended, code) {
            (Some(OperationOutcome::Failed { text, .. }), Some(code)) => {
                Some(OperationOutcome::Failed { code, text })
            }
            (ended, _) => ended,
        })
    }

    async fn server_over(&self, by: Instant) -> Result<(ServerInfo, ConnectionId), IncusError> {
        let (raw, id) = self.object::<RawServer>(ApiRequest::Server, by).await?;
        let server = ServerInfo::try_from(raw).map_err(|why| self.failed(ApiRequest::Server, why))?;
        Ok((server, id))
    }

    async fn members_over(&self, by: Instant) -> Result<(Vec<Member>, ConnectionId), IncusError> {
        let (members, id) = self.objects::<Member>(ApiRequest::Members, by).await?;
        if let Some(at) = members.iter().position(|member| member.name.is_empty()) {
            let field = format!("metadata[{at}].server_name");
            return Err(self.failed(ApiRequest::Members, wrong(&field, "it is empty")));
        }
        Ok((members, id))
    }

    async fn all_instances(&self, full: bool, by: Instant) -> Result<Vec<Instance>, IncusError> {
        let ask = ApiRequest::Instances { full };
        let all = self.objects(ask, by).await?.0;
        RawInstance::read_all(all, full).map_err(|why| self.failed(ask, why))
    }

    async fn accepted(&self, ask: ApiRequest<'_>, by: Instant) -> Result<OperationId, IncusError> {
        match self.ask::<serde::de::IgnoredAny>(ask, by).await?.0 {
            Content::Async(operation) => Ok(operation),
            Content::Sync(_) => Err(self.failed(ask, wrong("type", "sync, where async was expected"))),
        }
    }

    async fn object<T: DeserializeOwned + Send + 'static>(
        &self,
        ask: ApiRequest<'_>,
        by: Instant,
    ) -> Result<(T, ConnectionId), IncusError> {
        let (Object(answer), id) = self.sync(ask, by).await?;
        Ok((answer, id))
    }

    async fn objects<T: DeserializeOwned + Send + 'static>(
        &self,
        ask: ApiRequest<'_>,
        by: Instant,
    ) -> Result<(Vec<T>, ConnectionId), IncusError> {
        let (answers, id) = self.sync::<Vec<Object<T>>>(ask, by).await?;
        Ok((answers.into_iter().map(|Object(answer)| answer).collect(), id))
    }

    async fn sync<T: DeserializeOwned + Send + 'static>(
        &self,
        ask: ApiRequest<'_>,
        by: Instant,
    ) -> Result<(T, ConnectionId), IncusError> {
        match self.ask(ask, by).await? {
            (Content::Sync(answer), id) => Ok((answer, id)),
            (Content::Async(_), _) => Err(self.failed(ask, wrong("type", "async, where sync was expected"))),
        }
    }

    async fn ask<T: DeserializeOwned + Send + 'static>(
        &self,
        ask: ApiRequest<'_>,
        by: Instant,
    ) -> Result<(Content<T>, ConnectionId), IncusError> {
        let failed = |problem| self.failed(ask, problem);
        let request = ask.request().map_err(failed)?;
        let answer = self.0.send(request, by).await.map_err(|why| failed(Problem::Http(why)))?;
        let id = answer.connection;
        let any_status = ask.ignores_http_status();
        let content = if answer.body.len() <= BLOCKING_PARSE_THRESHOLD {
            envelope::read(&answer, any_status)
        } else {
            let reading = tokio::task::spawn_blocking(move || envelope::read(&answer, any_status));
            match timeout_at(by, reading).await {
                Ok(Ok(content)) => content,
                Ok(Err(why)) => Err(wrong("body", why.to_string())),
                Err(_) => Err(Problem::Http(HttpError::Deadline {
                    during: TimeoutPhase::Body,
                    sent: true,
                    status: None,
                })),
            }
        };
        content.map(|content| (content, id)).map_err(failed)
    }

    fn failed(&self, ask: ApiRequest<'_>, problem: Problem) -> IncusError {
        IncusError { endpoint: self.endpoint().to_string(), asked: ask.shown(), problem }
    }
}

impl std::fmt::Debug for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Client").field("endpoint", self.endpoint()).finish_non_exhaustive()
    }
}
