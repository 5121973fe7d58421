//! Evacuates and restores a cluster member, for planned work (`apelora member work`).
//!
//! These operations run only at an operator's request. The worker itself never evacuates or restores a
//! member.

mod reading;

use std::collections::BTreeSet;
use std::time::Duration;

use apelora_fencing::MemberName;
use apelora_fencing::cluster_view::{EvacuationStatus, ListedStatus};
use apelora_http::Endpoint;
use apelora_incus::{Client, IncusError, Member, OperationOutcome, RefusalKind, View};
use apelora_verdict::evacuation::Survey;
use futures_util::future::{BoxFuture, FutureExt as _, join_all, select_ok};
use tokio::time::Instant;

use crate::config::{ClusterAccess, IncusConfig, WorkerError};
use crate::restricted::or_hidden;

/// Time limit for reading the member list.
const VIEW_TIMEOUT: Duration = Duration::from_secs(7);
/// Time limit for a member's answer at its own address.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// Time limit for a request that the cluster forwards to a member.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(15);
/// Time limit for the cluster to accept a request.
const ACCEPT_TIMEOUT: Duration = Duration::from_secs(30);
/// Time limit for listing all instances. Listing takes 30 s or more while another member is down.
const INSTANCES_TIMEOUT: Duration = Duration::from_secs(45);

/// Whether to evacuate or to restore a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Evacuation {
    /// Move or stop each instance of the member, as its `cluster.evacuate` says.
    Begin,
    /// Move the instances back and start them.
    End,
}

/// Result of an evacuation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EvacuationOutcome {
    /// The cluster carried out the request.
    Done,
    /// The member was already in the desired state, so no request was sent.
    Unchanged,
}

/// Why a member was not evacuated or restored. The message says how to fix the problem.
#[derive(Debug, thiserror::Error)]
pub enum EvacuationError {
    /// A setting is invalid.
    #[error(transparent)]
    Setting(#[from] WorkerError),
    /// The cluster did not answer, or refused the request.
    #[error(transparent)]
    Incus(#[from] IncusError),
    /// The client certificate does not allow the operation.
    #[error(
        "the certificate of APELORA_INCUS_CLIENT_CERT is restricted to projects, and may neither evacuate nor restore a \
         member: do it on a member of the cluster, with `incus cluster {0}` (LXD: `lxc`)"
    )]
    Restricted(String),
    /// The cluster has no such member.
    #[error("the cluster has no member {0}: correct the name, or APELORA_INCUS_URL")]
    NoMember(MemberName),
    /// The member does not answer, although the cluster may still list it as Online.
    #[error("{0} does not answer")]
    Silent(MemberName),
    /// The member is down, or is in the middle of a status change.
    #[error("the cluster says that {0} is {1}: wait until it says Online or Evacuated, and repeat this")]
    Status(MemberName, String),
    /// An earlier request has not ended.
    #[error("the cluster is still evacuating or restoring {0}: wait until that has ended, and repeat this")]
    Busy(MemberName),
    /// An instance cannot be identified, so it may be one of the member's.
    #[error(
        "the cluster lists an unreadable instance ({0}): look with `incus list --all-projects` (LXD: `lxc`)"
    )]
    Unreadable(String),
    /// The member counts as evacuated, but still runs instances.
    #[error(
        "{0} is Evacuated, and these instances on it are not stopped: {1}. Wait, or stop them, and repeat this. If an \
         evacuation has failed, only a new one moves them: restore {0} first, with `apelora member work stop {0} --evacuate`"
    )]
    NotEmpty(MemberName, String),
    /// The cluster accepted the request, but the operation failed.
    #[error("the cluster could not finish it (error {code}): {text}")]
    Failed {
        /// The cluster's error code.
        code: u64,
        /// The cluster's error message.
        text: String,
    },
    /// The cluster did not report whether the operation succeeded.
    #[error(
        "the cluster does not say how it ended: look with `incus cluster list` (LXD: `lxc`), and repeat this"
    )]
    Unknown,
}

impl EvacuationError {
    /// Whether the evacuation or the restore may still run, or may have succeeded.
    #[must_use]
    pub const fn leaves_outcome_open(&self) -> bool {
        matches!(self, Self::Incus(_) | Self::Busy(_) | Self::Unknown)
    }
}

/// Checks that a member runs, before it is locked for an evacuation. Changes nothing.
///
/// Returns what the evacuation would meet. An evacuated member need not run.
///
/// # Errors
/// Fails with [`EvacuationError::Silent`] if the member does not answer, and if the cluster cannot be asked.
pub fn check_before_lock<'a>(
    incus: &'a IncusConfig,
    member: &'a MemberName,
) -> BoxFuture<'a, Result<Survey, EvacuationError>> {
    Box::pin(async move {
        let access = incus.access()?;
        let (client, view) = read_members(&access, Instant::now() + VIEW_TIMEOUT).await?;
        let listed = find(&view.members, member)?;
        let is_running = match ListedStatus::from_name(&listed.status) {
            ListedStatus::Offline => false,
            ListedStatus::Online | ListedStatus::Blocked => answers(&access, &client, listed).await,
            _ => true,
        };
        if !is_running {
            return Err(EvacuationError::Silent(member.clone()));
        }
        reading::survey(&client, &view, listed).await
    })
}

/// Reads the members and the instances.
///
/// # Errors
/// Fails if the cluster cannot be asked, or has no such member.
pub fn survey<'a>(
    incus: &'a IncusConfig,
    member: &'a MemberName,
) -> BoxFuture<'a, Result<Survey, EvacuationError>> {
    Box::pin(async move {
        let (client, view) = read_members(&incus.access()?, Instant::now() + VIEW_TIMEOUT).await?;
        reading::survey(&client, &view, find(&view.members, member)?).await
    })
}

/// Keeps the evacuation of `member` away from `targets`, until [`settle`] is called.
///
/// Targets that another evacuation has closed stay so for as long, even if that one ends first.
///
/// # Errors
/// Fails if the cluster does not change a target. The others are changed all the same.
pub fn close_targets<'a>(
    incus: &'a IncusConfig,
    member: &'a MemberName,
    targets: &'a BTreeSet<MemberName>,
) -> BoxFuture<'a, Result<(), EvacuationError>> {
    Box::pin(async move {
        let (client, View { members, .. }) =
            read_members(&incus.access()?, Instant::now() + VIEW_TIMEOUT).await?;
        let is_avoided =
            |it: &&Member| !it.closed_for.is_empty() || targets.contains(&MemberName::from(it.name.as_str()));
        let mut result = Ok(());
        for target in members.iter().filter(is_avoided) {
            #[expect(
                clippy::disallowed_methods,
                reason = "a person asked for the evacuation; this is the one place"
            )]
            let closed =
                client.close_target(&target.name, member.as_str(), Instant::now() + ACCEPT_TIMEOUT).await;
            result = result.and(closed);
        }
        Ok(result?)
    })
}

/// Checks that no evacuation or restore of `member` runs, and then undoes [`close_targets`], whoever called that.
///
/// Returns the targets that stay closed, each with the cluster's error.
///
/// # Errors
/// Fails with [`EvacuationError::Busy`] if one runs, and if the cluster cannot be asked.
pub fn settle<'a>(
    incus: &'a IncusConfig,
    member: &'a MemberName,
) -> BoxFuture<'a, Result<Vec<(String, IncusError)>, EvacuationError>> {
    Box::pin(async move {
        let (client, View { members, .. }) =
            read_members(&incus.access()?, Instant::now() + VIEW_TIMEOUT).await?;
        check_idle(&client, member, &find(&members, member)?.status).await?;
        let mut failures = Vec::new();
        for closed in
            members.iter().filter(|other| other.closed_for.iter().any(|name| name == member.as_str()))
        {
            let reopened =
                client.reopen_target(&closed.name, member.as_str(), Instant::now() + ACCEPT_TIMEOUT).await;
            failures.extend(reopened.err().map(|error| (closed.name.clone(), error)));
        }
        Ok(failures)
    })
}

/// Checks that every member answers, and that none is being evacuated or restored.
///
/// The cluster may list a member as Online during a restore, and does so for some time after a failure.
///
/// # Errors
/// Fails with [`EvacuationError::Silent`] or [`EvacuationError::Busy`], and if the cluster cannot be asked.
pub fn check_all_ready(incus: &IncusConfig) -> BoxFuture<'_, Result<(), EvacuationError>> {
    Box::pin(async move {
        let access = incus.access()?;
        let (client, view) = read_members(&access, Instant::now() + VIEW_TIMEOUT).await?;
        let probes = join_all(view.members.iter().map(|member| answers(&access, &client, member))).await;
        if let Some((member, _)) = view.members.iter().zip(probes).find(|(_, has_answered)| !has_answered) {
            return Err(EvacuationError::Silent(member.name.as_str().into()));
        }
        for member in &view.members {
            check_idle(&client, &member.name.as_str().into(), &member.status).await?;
        }
        Ok(())
    })
}

/// Fails if an evacuation or a restore of `member` runs.
async fn check_idle(client: &Client, member: &MemberName, status: &str) -> Result<(), EvacuationError> {
    let is_busy = match ListedStatus::from_name(status) {
        ListedStatus::Moved(EvacuationStatus::Evacuating | EvacuationStatus::Restoring) => true,
        ListedStatus::Offline => false,
        _ => or_hidden(
            client.is_evacuating_or_restoring(member.as_str(), Instant::now() + INSTANCES_TIMEOUT).await,
        )?,
    };
    if is_busy { Err(EvacuationError::Busy(member.clone())) } else { Ok(()) }
}

/// Whether a member's daemon answers at its own address, or else through the cluster.
async fn answers(access: &ClusterAccess, cluster: &Client, member: &Member) -> bool {
    if let Ok(address @ Endpoint::Https(_)) = apelora_incus::endpoint(&member.url) {
        let direct = Client::new(address, access.trust.for_clients(), access.identity.clone());
        if direct.server(Instant::now() + PROBE_TIMEOUT).await.is_ok_and(|server| server.name == member.name)
        {
            return true;
        }
    }
    // This host may have no route to the cluster's own network.
    match cluster.hardware_uuid(&member.name, Instant::now() + FORWARD_TIMEOUT).await {
        Ok(_) => true,
        // A refusal says nothing about the member, unless it is a failure.
        Err(error) => error.refusal().is_some_and(|kind| kind != RefusalKind::Failed),
    }
}

/// Evacuates or restores a member, and waits for the result until `deadline`.
///
/// # Errors
/// See [`EvacuationError`]. The cluster may still continue the operation after an error.
pub fn evacuate<'a>(
    incus: &'a IncusConfig,
    member: &'a MemberName,
    action: Evacuation,
    deadline: Instant,
) -> BoxFuture<'a, Result<EvacuationOutcome, EvacuationError>> {
    Box::pin(async move {
        let (client, View { members, .. }) = read_members(&incus.access()?, deadline).await?;
        apply(&client, member, action, &find(&members, member)?.status, deadline).await
    })
}

/// Reads the member list from the endpoint that answers first. Returns it with that endpoint's client.
async fn read_members(access: &ClusterAccess, deadline: Instant) -> Result<(Client, View), IncusError> {
    let read = |client: Client| async move {
        let view = client.view(deadline.min(Instant::now() + VIEW_TIMEOUT)).await?;
        Ok::<_, IncusError>((client, view))
    };
    Ok(select_ok(access.clients().await.into_iter().map(|client| read(client).boxed())).await?.0)
}

fn find<'a>(members: &'a [Member], member: &MemberName) -> Result<&'a Member, EvacuationError> {
    let listed = members.iter().find(|listed| listed.name == member.as_str());
    listed.ok_or_else(|| EvacuationError::NoMember(member.clone()))
}

/// Evacuates or restores a member, given its current status.
async fn apply(
    client: &Client,
    member: &MemberName,
    action: Evacuation,
    status: &str,
    deadline: Instant,
) -> Result<EvacuationOutcome, EvacuationError> {
    let is_evacuated = match ListedStatus::from_name(status) {
        ListedStatus::Online | ListedStatus::Blocked => false,
        ListedStatus::Moved(EvacuationStatus::Evacuated) => true,
        _ => return Err(EvacuationError::Status(member.clone(), status.to_owned())),
    };
    if is_evacuated {
        check_idle(client, member, status).await?;
    }
    let needs_request = if action == Evacuation::Begin { !is_evacuated } else { is_evacuated };
    if needs_request {
        request(client, member, action, deadline).await?;
    }
    if action == Evacuation::Begin {
        // Incus sets the status to Evacuated before the instances have stopped.
        let list = client.instances(deadline.min(Instant::now() + INSTANCES_TIMEOUT)).await?;
        let running =
            list.instances.iter().filter(|i| i.location == member.as_str() && i.status != "Stopped");
        // An entry without a readable location may be a running instance of this member.
        let unnamed = list.unnamed.iter().map(|entry| format!("perhaps an unreadable one ({entry})"));
        let names: Vec<_> = running.map(|i| format!("{}/{}", i.project, i.name)).chain(unnamed).collect();
        if !names.is_empty() {
            return Err(EvacuationError::NotEmpty(member.clone(), names.join(", ")));
        }
    }
    Ok(if needs_request { EvacuationOutcome::Done } else { EvacuationOutcome::Unchanged })
}

/// Asks the cluster to evacuate or restore `member`, and waits for the result.
async fn request(
    client: &Client,
    member: &MemberName,
    action: Evacuation,
    deadline: Instant,
) -> Result<(), EvacuationError> {
    let accept_deadline = deadline.min(Instant::now() + ACCEPT_TIMEOUT);
    #[expect(clippy::disallowed_methods, reason = "a person asked for it; this is the one place")]
    let accepted = match action {
        Evacuation::Begin => client.evacuate(member.as_str(), accept_deadline).await,
        Evacuation::End => client.restore(member.as_str(), accept_deadline).await,
    };
    let operation = accepted.map_err(|err| match err.refusal() {
        Some(RefusalKind::Restricted) => {
            let verb = if action == Evacuation::Begin { "evacuate" } else { "restore" };
            EvacuationError::Restricted(format!("{verb} {member}"))
        }
        _ => err.into(),
    })?;
    match client.wait(&operation, deadline).await? {
        OperationOutcome::Success => Ok(()),
        OperationOutcome::Failed { code, text } => Err(EvacuationError::Failed { code, text }),
        OperationOutcome::Unknown => Err(EvacuationError::Unknown),
    }
}
