//! Takes the power lock for `work start`, with or without the server's safety check.

use apelora_client::api::{LockIfSafe, MemberDetail, NewMaintenanceEntry};
use apelora_client::{Client, ClientError};
use apelora_maintenance::entry_types::POWER_LOCK;
use serde_json::{Map, Value};

use crate::command_error::CommandError;
use crate::commands::{api_client, maintenance};
use crate::printable::printable;

/// The result of the server's safety check.
pub(super) enum Check {
    /// The lock is taken, and has this UUID.
    Passed(String),
    /// Nothing was changed, for these reasons.
    Objections(String),
    /// Nothing was changed, because the leader has stopped reporting.
    Undecided(String),
}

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
        Ok(api_client::block_on(client.add_entry(self.node, &new))?.uuid)
    }

    /// Creates the lock only if the server has no objection.
    pub(super) fn take_if_safe(&self, client: &Client) -> Result<Check, CommandError> {
        let request =
            LockIfSafe { reason: self.reason.clone(), until: self.until.clone(), evacuated: self.evacuated };
        api_client::block_on(async {
            match client.lock_if_safe(self.member, &request).await {
                Err(ClientError::Refused(refusal)) if refusal.has_code(LockIfSafe::NOT_CHECKED) => {
                    Ok(Check::Undecided(refusal.cause().to_owned()))
                }
                Err(ClientError::Refused(refusal)) if refusal.status == 409 => {
                    Ok(Check::Objections(refusal.cause().to_owned()))
                }
                answer => answer.map(|lock| Check::Passed(lock.entry_uuid)),
            }
        })
    }
}

/// Returns an objection if Ironic has begun work on the node.
pub(super) fn ironic_work(client: &Client, node: &str) -> Vec<String> {
    maintenance::ironic_work(client, &[node.to_owned()]).iter().map(|work| format!("WAIT: {work}")).collect()
}

/// Returns the UUID of the member's node, or an error that says how to bind one.
pub(super) fn node_of(detail: &MemberDetail) -> Result<&str, CommandError> {
    detail.member.node_uuid.as_deref().ok_or_else(|| {
        let remedy = detail.node_remedy.as_deref().unwrap_or_default();
        CommandError::Failed(format!(
            "{} has no node, and the lock is an entry of the node. {}. Then repeat this",
            printable(&detail.member.name),
            printable(remedy)
        ))
    })
}
