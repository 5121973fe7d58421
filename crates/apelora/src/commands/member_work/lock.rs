//! Takes the power lock for `work start`, with or without the condition `--if-safe`.

use apelora_client::api::{LockIfSafe, MemberDetail, NewMaintenanceEntry};
use apelora_client::{Client, ClientError};
use apelora_maintenance::entry_types::POWER_LOCK;
use apelora_worker::IncusConfig;
use apelora_worker::evacuation::check_all_ready;
use serde_json::{Map, Value};

use super::{paragraph, safety};
use crate::command_error::CommandError;
use crate::commands::{api_client, maintenance};
use crate::printable::printable;
use crate::system::single_thread_runtime;

/// The lock that the command asks for.
pub(super) struct LockRequest<'a> {
    pub(super) member: &'a str,
    pub(super) node: &'a str,
    pub(super) reason: String,
    pub(super) until: Option<String>,
    pub(super) evacuated: bool,
}

impl LockRequest<'_> {
    /// Creates or amends the caller's lock, whatever the objections. Returns the entry's UUID.
    ///
    /// An older server allows only one person's lock. The error then advises talking to that person.
    pub(super) fn take(self, client: &Client) -> Result<String, CommandError> {
        let mut extra = Map::new();
        extra.extend(self.until.map(|until| ("until".to_owned(), Value::from(until))));
        extra.extend(self.evacuated.then(|| ("evacuated".to_owned(), Value::from(true))));
        let new = NewMaintenanceEntry {
            entry_type: POWER_LOCK.to_owned(),
            reason: Some(self.reason),
            extra,
            ..NewMaintenanceEntry::default()
        };
        let explain = |error| match error {
            ClientError::Refused(mut refusal)
                if refusal.status == 409 && refusal.message.contains(POWER_LOCK) =>
            {
                let advice =
                    format!(". Another user's lock keeps {} on. Talk to them before you begin", self.member);
                refusal.message.push_str(&advice);
                ClientError::Refused(refusal)
            }
            other => other,
        };
        Ok(api_client::block_on(async { client.add_entry(self.node, &new).await.map_err(explain) })?.uuid)
    }

    /// Creates the lock only if the server has no objection. Returns the entry's UUID.
    pub(super) fn take_if_safe(self, client: &Client) -> Result<String, CommandError> {
        let Self { member, reason, until, evacuated, .. } = self;
        let request = LockIfSafe { reason, until, evacuated };
        api_client::block_on(async {
            match client.lock_if_safe(member, &request).await {
                Err(ClientError::Refused(refusal)) if refusal.status == 409 => {
                    Ok(Err(unchanged(&[refusal.message.trim_start_matches("not_safe: ").to_owned()])))
                }
                answer => answer.map(|lock| Ok(lock.entry_uuid)),
            }
        })?
    }
}

/// Fails if `--if-safe` would be refused, so that an evacuation is neither planned nor confirmed in vain.
pub(super) fn require_safe(client: &Client, detail: &MemberDetail, node: &str) -> Result<(), CommandError> {
    let Some(checked) = &detail.work_safety else {
        return Err(unchanged(&["The server is too old for --if-safe. Upgrade it first.".to_owned()]));
    };
    let own = apelora_verdict::already_out_of_service(&detail.member).map(|objection| objection.sentence);
    let objections: Vec<_> =
        own.into_iter().chain(safety::sentences(checked)).chain(ironic_work(client, node)).collect();
    if objections.is_empty() { Ok(()) } else { Err(unchanged(&objections)) }
}

/// Fails for what only the cluster knows yet: a member has just failed, or instances still move after a lock has ended.
pub(super) fn require_ready(incus: &IncusConfig) -> Result<(), CommandError> {
    single_thread_runtime()?.block_on(check_all_ready(incus)).map_err(|error| unchanged(&[error.to_string()]))
}

/// Returns an objection if Ironic has begun work on the node.
pub(super) fn ironic_work(client: &Client, node: &str) -> Vec<String> {
    maintenance::ironic_work(client, &[node.to_owned()]).iter().map(|work| format!("WAIT: {work}")).collect()
}

fn unchanged(objections: &[String]) -> CommandError {
    CommandError::Failed(format!("nothing was changed, because of --if-safe:\n{}", paragraph(objections)))
}

/// Returns the UUID of the member's node, or an error that says how to bind one.
pub(super) fn node_of(detail: &MemberDetail) -> Result<&str, CommandError> {
    detail.member.node_uuid.as_deref().ok_or_else(|| {
        // An older server sends no remedy.
        let remedy = detail
            .node_remedy
            .as_deref()
            .unwrap_or("Name the server's node in the member's entry of the BMC map: \"node\": \"UUID\"");
        CommandError::Failed(format!(
            "{} has no node, and the lock is an entry of the node. {}. Then repeat this",
            printable(&detail.member.name),
            printable(remedy)
        ))
    })
}
