//! `apelora member work start|stop`: planned work on a member's server.

use std::path::PathBuf;
use std::time::Duration;

use apelora_client::api::{MaintenanceEntry, MemberDetail, NewMaintenanceEntry, PowerLock};
use apelora_client::{Client, ClientError};
use apelora_fencing::MemberName;
use apelora_fencing::condition::MemberState;
use apelora_fencing::stored_rows::RecordStatus;
use apelora_maintenance::entry_types::POWER_LOCK;
use apelora_maintenance::json::format_iso;
use apelora_worker::IncusConfig;
use apelora_worker::evacuation::{Evacuation, EvacuationOutcome, evacuate};
use serde_json::{Map, Value, json};
use tokio::time::Instant;

use super::api_client;
use crate::cli::{WorkCommand, WorkStartArgs, WorkStopArgs};
use crate::command_error::CommandError;
use crate::config::{EnvVars, Flags, Sources, UsageError, load};
use crate::output::{print, print_message};
use crate::printable::{printable, whole_seconds};
use crate::system;

/// Timeout for an evacuation. Moving a virtual machine with much memory takes minutes.
const EVACUATION_TIMEOUT: Duration = Duration::from_secs(4 * 3_600);

pub(super) fn run(command: WorkCommand, environment: EnvVars) -> Result<(), CommandError> {
    match command {
        WorkCommand::Start(args) => start(args, environment),
        WorkCommand::Stop(args) => stop(args, environment),
    }
}

/// Summarizes a power lock: its holder, its reason and its planned end.
pub(super) fn describe_lock(lock: &PowerLock) -> String {
    let PowerLock { reason, asserted_by, until, overdue, .. } = lock;
    let reason = reason.as_deref().map(|reason| format!(": {reason}")).unwrap_or_default();
    let until = match until.as_deref().map(whole_seconds) {
        Some(until) if *overdue => format!(", OVERDUE since {until}"),
        Some(until) => format!(", until {until}"),
        None => String::new(),
    };
    format!("stays on for {asserted_by}{reason}{until}")
}

fn start(args: WorkStartArgs, environment: EnvVars) -> Result<(), CommandError> {
    let WorkStartArgs { member, reason, until, evacuate, incus, common } = args;
    if let Some(until) = until.filter(|until| *until <= system::now()) {
        let (until, now) = (format_iso(until), whole_seconds(&format_iso(system::now())));
        return Err(CommandError::usage(format_args!(
            "--until: {until} is in the past; it is now {now} (UTC)"
        )));
    }
    if !reason.chars().any(char::is_alphanumeric) {
        return Err(CommandError::usage("--reason: describe the work; whoever is on call will read it"));
    }
    // Validate the cluster settings before anything is changed.
    let file = common.config.config.clone();
    let incus = if evacuate { Some(incus_config(file, environment.clone(), incus)?) } else { None };
    let (client, format) = api_client::create(common, environment)?;
    let before = api_client::block_on(client.member(&member))?;
    let node =
        before.member.node_uuid.clone().ok_or_else(|| CommandError::Failed(missing_node_message(&before)))?;
    let mut extra = Map::new();
    extra.extend(until.map(|until| ("until".to_owned(), Value::from(format_iso(until)))));
    extra.extend(evacuate.then(|| ("evacuated".to_owned(), Value::from(true))));
    let new = NewMaintenanceEntry {
        entry_type: POWER_LOCK.to_owned(),
        reason: Some(reason),
        extra,
        ..NewMaintenanceEntry::default()
    };
    let entry = api_client::block_on(assert_lock(&client, &member, &node, &new))?;

    // Read the member again: the worker may have sent a power-off before the lock was set.
    let now = api_client::block_on(client.member(&member))?.member;
    let Some(lock) = now.power_locks.iter().find(|lock| lock.entry_uuid == entry.uuid) else {
        return Err(CommandError::Failed(format!(
            "{member} is NOT locked: its node changed at the same moment. Repeat this command"
        )));
    };
    let was_sent = now.in_progress.as_ref().is_some_and(|open| open.status == RecordStatus::Sent);
    if let Some(incus) = &incus {
        print_message(&format!(
            "The cluster evacuates {}. Moving virtual machines can take minutes.",
            printable(&member)
        ));
        run_evacuation(incus, &member, Evacuation::Begin).map_err(|error| {
                let error = printable(&error);
                CommandError::Failed(format!(
                    "{member} is locked, but was not evacuated: {error}\nThe lock stays. Repeat this command, or end it with \
                     `apelora member work stop {member}`"
                ))
            })?;
    }
    // The lock records only that an evacuation was requested. The status shows whether it succeeded.
    let is_evacuated = evacuate || (lock.evacuated && now.is_evacuated());
    let was_locked = before.member.power_locks.iter().any(|lock| lock.entry_uuid == entry.uuid);
    let since =
        if was_locked { format!(" (since {})", whole_seconds(&entry.asserted_at)) } else { String::new() };
    let until = lock.until.as_deref().map(|until| format!(" Planned end: {}.", whole_seconds(until)));
    let mut lines = vec![
        format!("{member} is locked for you{since}.{}", until.unwrap_or_default()),
        format!(
            "Safe: restart it, switch it off, unplug it. Apelora does not switch it off before `apelora member work stop \
             {member}`."
        ),
        if is_evacuated {
            "Its instances are away.".to_owned()
        } else {
            "NOT safe: its instances. They stop with the server, and start elsewhere only when it is proven off; --evacuate \
             moves them away first."
                .to_owned()
        },
    ];
    if was_sent {
        lines.push(format!(
            "WAIT: a power-off was sent before {member} was locked. It may go off at any moment."
        ));
    }
    let json = json!({
        "member": member, "node": node, "entry": entry.uuid, "since": entry.asserted_at, "until": lock.until,
        "evacuated": is_evacuated, "power_off_was_sent": was_sent,
    });
    let lines: Vec<_> = lines.iter().map(|line| printable(line)).collect();
    print(format, &lines.join("\n"), &json)
}

/// Creates a power lock on the member's node.
///
/// If another person already holds a power lock, the error advises talking to them.
async fn assert_lock(
    client: &Client,
    member: &str,
    node: &str,
    new: &NewMaintenanceEntry,
) -> Result<MaintenanceEntry, ClientError> {
    client.add_entry(node, new).await.map_err(|error| match error {
        ClientError::Refused(mut refusal)
            if refusal.status == 409 && refusal.message.contains(POWER_LOCK) =>
        {
            refusal.message.push_str(&format!(
                ". Another person's lock keeps {member} on. Talk to them before you begin"
            ));
            ClientError::Refused(refusal)
        }
        other => other,
    })
}

/// Returns the error message for a member without a node. The message says how to bind one.
fn missing_node_message(detail: &MemberDetail) -> String {
    let member = printable(&detail.member.name);
    // An older server sends no remedy.
    let remedy = detail
        .node_remedy
        .as_deref()
        .unwrap_or("Name the server's node in the member's entry of the BMC map: \"node\": \"UUID\"");
    format!(
        "{member} has no node, and the lock is an entry of the node. {}. Then repeat this",
        printable(remedy)
    )
}

fn stop(args: WorkStopArgs, environment: EnvVars) -> Result<(), CommandError> {
    let WorkStopArgs { member, note, switch_off, evacuate, incus, common } = args;
    let file = common.config.config.clone();
    let (client, format) = api_client::create(common, environment.clone())?;
    let before = api_client::block_on(client.member(&member))?.member;
    let is_evacuated = before.is_evacuated();
    let would_be_switched_off = before.is_offline() && !before.fenced && before.has_work_lock();
    if would_be_switched_off && !switch_off {
        let when = if before.is_shutting_down() {
            "when its boot time has passed"
        } else {
            "at once, even while it boots"
        };
        return Err(CommandError::Failed(format!(
            "{member} is not Online: without its lock, Apelora switches it off {when}. Wait until \
             `apelora member list` says that it is running, and repeat this. If it has failed and nobody works on it, add --switch-off"
        )));
    }
    if is_evacuated && before.condition.state == MemberState::Silent && before.has_work_lock() && !switch_off
    {
        return Err(CommandError::Failed(format!(
            "{member} does not answer, so its instances cannot come back yet. Wait until `apelora member list` no longer \
             calls it silent, and repeat this. To release the lock anyway, add --switch-off"
        )));
    }
    let locks: Vec<_> = before.work_locks().cloned().collect();
    let released = api_client::block_on(release_locks(&client, &locks, note.as_deref()))?;
    let remaining: Vec<_> = locks.iter().filter(|lock| !released.contains(lock)).collect();
    let mut text = if released.is_empty() {
        format!("{member} was not locked.")
    } else {
        format!("Released the power lock of {member}.")
    };
    let should_restore = evacuate || released.iter().any(|lock| lock.evacuated);
    let mut restored = false;
    if let Some(other) = remaining.first() {
        text.push_str(&format!(" It still {}", describe_lock(other)));
        text.push_str(if should_restore { ": its instances stay away until that ends." } else { "." });
    } else {
        if before.is_shutting_down() {
            text.push_str(&format!(
                " It shut down cleanly, and stays on until it has had time to boot. If it hangs: `apelora member end-boot \
                 {member}`."
            ));
        } else if would_be_switched_off {
            text.push_str(" It is not Online, so it is switched off now.");
        } else {
            text.push_str(" From now on it is switched off again if it fails.");
        }
        if should_restore {
            print_message(&format!("The cluster restores {}.", printable(&member)));
            let result = incus_config(file, environment, incus)
                .map_err(|error| error.to_string())
                .and_then(|incus| run_evacuation(&incus, &member, Evacuation::End));
            restored = result.map_err(|error| {
                let error = printable(&error);
                CommandError::Failed(format!(
                    "{text}\nIts instances were not brought back: {error}\nRepeat it with `apelora member work stop {member} \
                     --evacuate`, or on a member of the cluster with `incus cluster restore {member}`"
                ))
            })? == EvacuationOutcome::Done;
            text.push_str(if restored { " Its instances are back." } else { " It was not evacuated." });
        } else if is_evacuated {
            text.push_str(" It is still evacuated; --evacuate brings its instances back.");
        }
    }
    let json = json!({
        "member": member, "released": released.iter().map(|lock| &lock.entry_uuid).collect::<Vec<_>>(),
        "locked": !remaining.is_empty(), "restored": restored,
    });
    api_client::print_result(format, &text, &json)
}

/// Tries to release each power lock, and returns those that were released.
///
/// The first attempt sends no note. If it is refused and `locks` has only one element, a second attempt sends
/// `note`.
async fn release_locks<'l>(
    client: &Client,
    locks: &'l [PowerLock],
    note: Option<&str>,
) -> Result<Vec<&'l PowerLock>, ClientError> {
    let (mut released, mut refused) = (Vec::new(), None);
    for lock in locks {
        match client.remove_entry(&lock.node_uuid, &lock.entry_uuid, None).await {
            Ok(()) => released.push(lock),
            Err(ClientError::Refused(error)) if error.status == 403 => {
                refused = Some(ClientError::Refused(error));
            }
            Err(other) => return Err(other),
        }
    }
    match (refused, locks, note) {
        (Some(_), [only], Some(_)) => {
            client.remove_entry(&only.node_uuid, &only.entry_uuid, note).await?;
            Ok(vec![only])
        }
        (Some(error), ..) if released.is_empty() => Err(error),
        _ => Ok(released),
    }
}

/// Loads the connection settings of the cluster, in the same way as the worker.
pub(super) fn incus_config(
    file: Option<PathBuf>,
    environment: EnvVars,
    flags: Flags<IncusConfig>,
) -> Result<IncusConfig, UsageError> {
    Ok(load(&Sources { file, environment, flags })?.0)
}

fn run_evacuation(
    incus: &IncusConfig,
    member: &str,
    action: Evacuation,
) -> Result<EvacuationOutcome, String> {
    let runtime = tokio::runtime::Runtime::new().map_err(|error| error.to_string())?;
    let member = MemberName::from(member);
    let result = runtime
        .block_on(async { evacuate(incus, &member, action, Instant::now() + EVACUATION_TIMEOUT).await });
    result.map_err(|error| error.to_string())
}
