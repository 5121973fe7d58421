//! Evacuates and restores a cluster member, for planned work (`apelora member work`).
//!
//! These operations run only at an operator's request. The worker itself never evacuates or restores a
//! member.

use std::time::Duration;

use apelora_fencing::MemberName;
use apelora_fencing::cluster_view::{EvacuationStatus, ListedStatus};
use apelora_incus::{Client, IncusError, OperationOutcome, RefusalKind};
use futures_util::future::BoxFuture;
use tokio::time::Instant;

use crate::config::{IncusConfig, WorkerError};

/// Time limit for reading the member list.
const VIEW_TIMEOUT: Duration = Duration::from_secs(7);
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
         member: do it on a member of the cluster, with `incus cluster {0}`"
    )]
    Restricted(String),
    /// The cluster has no such member.
    #[error("the cluster has no member {0}: correct the name, or APELORA_INCUS_URL")]
    NoMember(MemberName),
    /// The member is down, or is in the middle of a status change.
    #[error("the cluster says that {0} is {1}: wait until it says Online or Evacuated, and repeat this")]
    Status(MemberName, String),
    /// The member counts as evacuated, but still runs instances.
    #[error(
        "{0} is Evacuated, and these instances on it are not stopped: {1}. Wait, or stop them, and repeat this"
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
    #[error("the cluster does not say how it ended: look with `incus cluster list`, and repeat this")]
    Unknown,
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
        let mut first_error = None;
        for client in incus.access()?.into_clients() {
            match member_status(&client, member, deadline).await {
                Ok(status) => return apply(&client, member, action, &status, deadline).await,
                // Another endpoint may answer.
                Err(EvacuationError::Incus(err)) => first_error = first_error.or(Some(err)),
                Err(other) => return Err(other),
            }
        }
        first_error.map_or(Err(EvacuationError::Unknown), |err| Err(err.into()))
    })
}

/// Returns the member's status as the cluster reports it.
async fn member_status(
    client: &Client,
    member: &MemberName,
    deadline: Instant,
) -> Result<String, EvacuationError> {
    let view = client.view(deadline.min(Instant::now() + VIEW_TIMEOUT)).await?;
    let listed = view.members.into_iter().find(|listed| listed.name == member.as_str());
    listed.map(|listed| listed.status).ok_or_else(|| EvacuationError::NoMember(member.clone()))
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
