//! `apelora member work start|stop`: planned work on a member's server.

pub(super) mod auto_restore;
mod evacuation;
mod instance_text;
mod lock;
mod restore;
mod safety;
mod start;
mod stop;

use std::time::Duration;

use apelora_client::api::{Member, PowerLock};
use apelora_client::{Client, ClientError};
use apelora_fencing::MemberName;
use apelora_maintenance::entry_types::{FAULT, POWER_LOCK};
use apelora_status::foreign_text::{quotable, shell_quote};
use apelora_worker::IncusConfig;
use apelora_worker::evacuation::{EvacuationError, settle};

use crate::cli::WorkCommand;
use crate::command_error::CommandError;
use crate::config::EnvVars;
use crate::printable::{printable, whole_seconds};
use crate::prompt;
use crate::system::single_thread_runtime;

/// Timeout for an evacuation. Moving a virtual machine with much memory takes minutes.
const EVACUATION_TIMEOUT: Duration = Duration::from_secs(4 * 3_600);

pub(super) fn run(command: WorkCommand, environment: EnvVars) -> Result<(), CommandError> {
    match command {
        WorkCommand::Start(args) => start::run(args, environment),
        WorkCommand::Stop(args) => stop::run(args, environment),
    }
}

/// Summarizes each person's lock of `member`. A failed server may have no power to keep.
pub(super) fn describe_work_locks(member: &Member) -> impl Iterator<Item = String> {
    let verb = if member.has_failed() { "is locked" } else { "stays on" };
    member.work_locks().map(move |lock| format!("{verb} for {}", describe_lock(lock)))
}

/// Summarizes a power lock: its holder, its reason and its planned end.
fn describe_lock(lock: &PowerLock) -> String {
    let PowerLock { reason, until, overdue, .. } = lock;
    let reason = reason.as_deref().map(|reason| format!(": {reason}")).unwrap_or_default();
    let until = match until.as_deref().map(whole_seconds) {
        Some(until) if *overdue => format!(", OVERDUE since {until}"),
        Some(until) => format!(", until {until}"),
        None => String::new(),
    };
    format!("{}{reason}{until}", lock.author())
}

/// Summarizes several power locks. Returns `None` if there are none.
fn describe_locks(locks: &[&PowerLock]) -> Option<String> {
    let all: Vec<_> = locks.iter().map(|lock| format!("stays on for {}", describe_lock(lock))).collect();
    (!all.is_empty()).then(|| all.join("; and "))
}

/// Describes each hold of a member, apart from its power locks and the `fault` entry, which ends with the restore.
async fn holds(client: &Client, member: &Member) -> Result<Vec<String>, ClientError> {
    let Some(node) = &member.node_uuid else { return Ok(Vec::new()) };
    let entries = match client.entries(node).await {
        // The caller may not see this node.
        Err(ClientError::Refused(refusal)) if [403, 404].contains(&refusal.status) => Vec::new(),
        entries => entries?,
    };
    let holds = entries
        .into_iter()
        .filter(|entry| ![POWER_LOCK, FAULT].contains(&entry.entry_type.as_str()))
        .map(|entry| match entry.reason {
            Some(reason) => format!("{} ({})", quotable(&reason), entry.entry_type),
            None => entry.entry_type,
        });
    Ok(holds.collect())
}

/// How a step that needs care is approved.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Approval {
    /// `--yes` has approved everything.
    Given,
    /// A person is asked.
    Terminal,
    /// A script goes on after the warnings, unless an instance may be deleted.
    Script,
}

impl Approval {
    fn new(has_yes_flag: bool) -> Self {
        match has_yes_flag {
            true => Self::Given,
            false if prompt::is_attended() => Self::Terminal,
            false => Self::Script,
        }
    }

    /// Fails unless the `step`, such as `Evacuate s3`, may go on. It may delete the `endangered` instances.
    fn require(self, step: &str, endangered: &[String]) -> Result<(), CommandError> {
        let names = endangered.join(", ");
        match self {
            Self::Script if !endangered.is_empty() => Err(CommandError::escaped(format_args!(
                "this may delete {names}; set `ephemeral: false` on an instance to keep it, or add --yes to \
                 accept the loss"
            ))),
            Self::Given | Self::Script => Ok(()),
            Self::Terminal => {
                let loss = if endangered.is_empty() {
                    names
                } else {
                    format!(", and accept the DELETION of {names}")
                };
                let is_yes = prompt::is_yes(&printable(&format!("{step}{loss}? [y/N]")))?;
                if is_yes { Ok(()) } else { Err(CommandError::escaped("you did not answer yes")) }
            }
        }
    }
}

/// Runs requests to the cluster to completion.
fn ask_cluster<T>(requests: impl Future<Output = Result<T, EvacuationError>>) -> Result<T, CommandError> {
    single_thread_runtime()?.block_on(requests).map_err(CommandError::escaped)
}

/// Fails while the cluster evacuates or restores `member`, and otherwise undoes the closing of its targets.
///
/// A target that cannot be changed gives only a warning. On LXD, that is any unreachable one.
async fn reopen_targets(incus: &IncusConfig, member: &MemberName) -> Result<(), EvacuationError> {
    for (target, error) in settle(incus, member).await? {
        warn(&format!(
            "{target} keeps scheduler.instance=manual: {error}. When it is back, run `apelora member work stop {} --evacuate`",
            shell_quote(member)
        ));
    }
    Ok(())
}

/// A question may follow, so the warning also appears where that is asked.
fn warn(text: &str) {
    prompt::explain(&format!("warning: {}", printable(text)));
}

/// Joins lines that may contain other people's text.
fn paragraph(lines: &[String]) -> String {
    Vec::from_iter(lines.iter().map(|line| printable(line))).join("\n")
}
