//! `apelora member work start|stop`: planned work on a member's server.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use apelora_client::api::{MaintenanceEntry, Member, MemberDetail, NewMaintenanceEntry, PowerLock};
use apelora_client::{Client, ClientError};
use apelora_fencing::MemberName;
use apelora_fencing::Product;
use apelora_fencing::cluster_view::ListedStatus;
use apelora_fencing::condition::MemberState;
use apelora_fencing::stored_rows::RecordStatus;
use apelora_maintenance::entry_types::POWER_LOCK;
use apelora_maintenance::json::{format_iso, parse_iso};
use apelora_worker::IncusConfig;
use apelora_worker::evacuation::{
    Evacuation, EvacuationError, EvacuationOutcome, check_before_lock, evacuate,
};
use serde_json::{Map, Value, json};
use time::PrimitiveDateTime;
use tokio::time::Instant;

use super::api_client;
use super::network_lease::release;
use crate::cli::{ConfigArgs, Flags, WorkCommand, WorkStartArgs, WorkStopArgs};
use crate::command_error::CommandError;
use crate::config::{EnvVars, UsageError};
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
    let PowerLock { reason, until, overdue, .. } = lock;
    let reason = reason.as_deref().map(|reason| format!(": {reason}")).unwrap_or_default();
    let until = match until.as_deref().map(whole_seconds) {
        Some(until) if *overdue => format!(", OVERDUE since {until}"),
        Some(until) => format!(", until {until}"),
        None => String::new(),
    };
    format!("stays on for {}{reason}{until}", lock.author())
}

/// Summarizes several power locks. Returns `None` if there are none.
fn describe_locks(locks: &[&PowerLock]) -> Option<String> {
    let all: Vec<_> = locks.iter().map(|lock| describe_lock(lock)).collect();
    (!all.is_empty()).then(|| all.join("; and "))
}

/// Parses `--until`. In this command, ISO 8601 without an offset has always meant UTC.
fn parse_until(text: &str) -> Result<PrimitiveDateTime, CommandError> {
    let context = system::time_context();
    let until = parse_iso(text).map_or_else(|| context.parse(text, context.now), Ok);
    until.map_err(|problem| CommandError::usage(format_args!("--until: {problem}")))
}

fn start(args: WorkStartArgs, environment: EnvVars) -> Result<(), CommandError> {
    let WorkStartArgs { member, reason, until, evacuate, incus, common } = args;
    let until = until.as_deref().map(parse_until).transpose()?;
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
    let (product, held) = match &incus {
        Some(incus) => {
            let (product, targets) = check_evacuation(incus, &before.member)?;
            (product, api_client::block_on(held_members(&client, &targets))?)
        }
        None => Default::default(),
    };
    let (product, program) = (product.name(), product.command());
    let mut extra = Map::new();
    extra.extend(until.map(|until| ("until".to_owned(), Value::from(format_iso(until)))));
    // Whoever joins the work on an evacuated member may finish last, and must then bring the instances back.
    let joins_evacuation =
        before.member.is_evacuated() && before.member.work_locks().any(|lock| lock.evacuated);
    extra.extend((evacuate || joins_evacuation).then(|| ("evacuated".to_owned(), Value::from(true))));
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
        for (other, hold) in &held {
            print_message(&printable(&format!(
                "warning: {other} {hold}. {product} knows no holds, and may move instances there. `{program} cluster set {other} \
                 scheduler.instance=manual` forbids that."
            )));
        }
        print_message(&format!(
            "The cluster evacuates {}. Moving virtual machines can take minutes.",
            printable(&member)
        ));
        run_evacuation(incus, &member, Evacuation::Begin).map_err(|error| {
                let error = printable(&error);
                CommandError::Failed(format!(
                    "{member} is locked, but was not evacuated: {error}\nThe lock stays, so Apelora does not switch {member} off \
                     if it has failed. Repeat this command, or end the lock with \
                     `apelora member work stop {member}`"
                ))
            })?;
    }
    let unconfirmed = match now.network_lease {
        None => None,
        Some(_) => system::single_thread_runtime()?
            .block_on(release::confirmed(&client, Some(&member), true))
            .map_err(|problem| CommandError::escaped(format_args!("{member} is locked, but {problem}")))?,
    };
    // The lock records only that an evacuation was requested. The status shows whether it succeeded.
    let is_evacuated = evacuate || (lock.evacuated && now.is_evacuated());
    let was_locked = before.member.power_locks.iter().any(|lock| lock.entry_uuid == entry.uuid);
    let since =
        if was_locked { format!(" (since {})", whole_seconds(&entry.asserted_at)) } else { String::new() };
    let until = lock.until.as_deref().map(|until| format!(" Planned end: {}.", whole_seconds(until)));
    let others: Vec<_> = now.work_locks().filter(|other| other.asserted_by != lock.asserted_by).collect();
    let safety = match describe_locks(&others) {
        None => "Safe: restart it, switch it off, unplug it.".to_owned(),
        Some(locks) => {
            format!("NOT alone: it also {locks}. Ask before you switch it on or off, or restart it.")
        }
    };
    let mut lines = vec![
        format!("{member} is locked for you{since}.{}", until.unwrap_or_default()),
        format!("{safety} Apelora does not switch it off before `apelora member work stop {member}`."),
        if is_evacuated {
            "Its instances were moved away or stopped.".to_owned()
        } else {
            "NOT safe: its instances. They stop with the server, and start elsewhere only when it is proven off; --evacuate \
             moves them away first."
                .to_owned()
        },
    ];
    if !held.is_empty() {
        let names = held.keys().map(String::as_str).collect::<Vec<_>>().join(", ");
        let line = format!(
            "CHECK: {product} may have moved instances to a server that is locked or held: {names}. See `{program} list`."
        );
        lines.insert(2, line);
    }
    if was_sent {
        lines.push(format!(
            "WAIT: a power-off was sent before {member} was locked. It may go off at any moment."
        ));
    }
    let released = now.network_lease.as_ref().map(|_| "Its network lease is released.".to_owned());
    lines.extend(unconfirmed.clone().or(released));
    let json = json!({
        "member": member, "node": node, "entry": entry.uuid, "since": entry.asserted_at, "until": lock.until,
        "evacuated": is_evacuated, "power_off_was_sent": was_sent, "other_locks": others,
        "held_targets": held.keys().collect::<Vec<_>>(), "is_released": unconfirmed.is_none(),
    });
    let lines: Vec<_> = lines.iter().map(|line| printable(line)).collect();
    print(format, &lines.join("\n"), &json)
}

/// Refuses to evacuate a silent member, whose recovery the lock would stop. Returns the instances' possible targets.
fn check_evacuation(
    incus: &IncusConfig,
    member: &Member,
) -> Result<(Product, Vec<MemberName>), CommandError> {
    let name = MemberName::from(member.name.as_str());
    let checked = if member.status == Some(ListedStatus::Offline) {
        Err(EvacuationError::Silent(name.clone()))
    } else {
        system::single_thread_runtime()?.block_on(check_before_lock(incus, &name))
    };
    checked.map_err(|error| match error {
        EvacuationError::Silent(_) => CommandError::escaped(format_args!(
            "{name} does not answer, so it cannot be evacuated. Nothing was changed. {} To keep it on all the same, \
             repeat this without --evacuate",
            silent_outlook(member)
        )),
        other => CommandError::escaped(format_args!("{name} cannot be evacuated, and nothing was changed: {other}")),
    })
}

/// Says what Apelora does about a member that does not answer.
fn silent_outlook(member: &Member) -> String {
    let condition = &member.condition;
    let restart = "Apelora is about to restart its instances elsewhere";
    match condition.state {
        MemberState::Healthy => {
            format!("If it is protected and stays silent, {restart}, and a lock would stop that.")
        }
        MemberState::Silent if condition.will_be_switched_off => {
            format!("{restart}, and a lock would stop that.")
        }
        MemberState::BeingSwitchedOff => format!("{restart}, and a lock would stop that."),
        _ => format!(
            "Apelora says about it: {}. `apelora status` shows whether its instances restart.",
            condition.sentence
        ),
    }
}

/// Describes the lock or hold of each of the `targets` that has one.
async fn held_members(
    client: &Client,
    targets: &[MemberName],
) -> Result<BTreeMap<String, String>, ClientError> {
    let mut held = BTreeMap::new();
    for member in client.members().await?.members {
        if targets.iter().all(|target| target.as_str() != member.name) {
            continue;
        }
        if let Some(locks) = describe_locks(&member.power_locks.iter().collect::<Vec<_>>()) {
            held.insert(member.name, format!("is locked: it {locks}"));
        } else if let Some(node) = &member.node_uuid {
            let entries = match client.entries(node).await {
                // The caller may not see this node.
                Err(ClientError::Refused(refusal)) if [403, 404].contains(&refusal.status) => Vec::new(),
                entries => entries?,
            };
            let reasons: Vec<_> =
                entries.into_iter().map(|entry| entry.reason.unwrap_or(entry.entry_type)).collect();
            if !reasons.is_empty() {
                held.insert(member.name, format!("is held: {}", reasons.join("; ")));
            }
        }
    }
    Ok(held)
}

/// Creates a power lock on the member's node.
///
/// An older server allows only one person's lock. The error then advises talking to that person.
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
    // The command ends the locks of one person at most, so with several holders the member stays locked.
    let holders: BTreeSet<_> = before.work_locks().map(|lock| &lock.asserted_by).collect();
    let is_last_holder = holders.len() == 1;
    let would_be_switched_off = before.is_offline() && !before.fenced && is_last_holder;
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
    if is_evacuated && before.condition.state == MemberState::Silent && is_last_holder && !switch_off {
        return Err(CommandError::Failed(format!(
            "{member} does not answer, so its instances cannot come back yet. Wait until `apelora member list` no longer \
             calls it silent, and repeat this. To release the lock anyway, add --switch-off"
        )));
    }
    let locks: Vec<_> = before.work_locks().cloned().collect();
    let released =
        api_client::block_on(release_locks(&client, &locks, note.as_deref().filter(|_| is_last_holder)))?;
    let mut text = if released.is_empty() {
        format!("{member} was not locked.")
    } else {
        format!("Released the power lock of {member}.")
    };
    // Read the member again: somebody may have begun or finished work in the meantime.
    let after = api_client::block_on(client.member(&member))
        .map_err(|error| {
            CommandError::Failed(format!(
                "{} Other locks could not be read, so nothing was restored: {error}",
                printable(&text)
            ))
        })?
        .member;
    let remaining: Vec<_> = after.work_locks().collect();
    let should_restore = evacuate || released.iter().any(|lock| lock.evacuated);
    let mut restored = false;
    if let Some(others) = describe_locks(&remaining) {
        text.push_str(&format!(" It still {others}."));
        if should_restore && remaining.iter().all(|lock| lock.evacuated) {
            text.push_str(" Its instances stay away until that work ends.");
        } else if should_restore {
            text.push_str(&format!(
                " Its instances stay away. Whoever finishes last brings them back with `apelora member work stop {member} \
                 --evacuate`."
            ));
        }
    } else {
        if before.is_shutting_down() {
            text.push_str(&format!(
                " It shut down cleanly, and stays on until it has had time to boot. If it hangs: `apelora member end-boot \
                 {member}`."
            ));
        } else if after.network_lease.as_ref().is_some_and(apelora_client::api::NetworkLease::is_barred) {
            text.push_str(
                " Its boot is barred: if it has power, it may now reboot at any moment, without a shutdown.",
            );
        } else if after.is_offline() && !after.fenced && !released.is_empty() {
            text.push_str(" It is not Online, so it is switched off now, unless none of its running instances could restart elsewhere.");
        } else if after.network_lease.is_some() {
            text.push_str(
                " From now on Apelora acts again if it fails. `apelora status` says when it is protected.",
            );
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
                     --evacuate`, or on a member of the cluster with `incus cluster restore {member}` (LXD: `lxc`)"
                ))
            })? == EvacuationOutcome::Done;
            text.push_str(if restored { " Its instances are back." } else { " It was not evacuated." });
        } else if is_evacuated {
            text.push_str(" It is still evacuated; --evacuate brings its instances back.");
        }
    }
    let json = json!({
        "member": member, "released": released.iter().map(|lock| &lock.entry_uuid).collect::<Vec<_>>(),
        "locked": !remaining.is_empty(), "restored": restored, "other_locks": remaining,
    });
    api_client::print_result(format, &text, &json)
}

/// Releases the caller's own power locks, and returns them.
///
/// The server refuses other people's locks without a note. `note` is sent only if the caller has no lock.
async fn release_locks<'l>(
    client: &Client,
    locks: &'l [PowerLock],
    note: Option<&str>,
) -> Result<Vec<&'l PowerLock>, ClientError> {
    let (mut released, mut refusals) = (Vec::new(), Vec::new());
    for lock in locks {
        match client.remove_entry(&lock.node_uuid, &lock.entry_uuid, None).await {
            Ok(()) => released.push(lock),
            Err(ClientError::Refused(refusal)) if refusal.status == 403 => refusals.push(refusal),
            Err(other) => return Err(other),
        }
    }
    let refusal = refusals.into_iter().reduce(|mut all, next| {
        all.message = format!("{}; {}", all.message, next.message);
        all
    });
    let Some(refusal) = refusal.filter(|_| released.is_empty()) else { return Ok(released) };
    if note.is_none() {
        return Err(ClientError::Refused(refusal));
    }
    for lock in locks {
        client.remove_entry(&lock.node_uuid, &lock.entry_uuid, note).await?;
    }
    Ok(locks.iter().collect())
}

/// Loads the connection settings of the cluster, in the same way as the worker.
pub(super) fn incus_config(
    file: Option<PathBuf>,
    environment: EnvVars,
    flags: Flags<IncusConfig>,
) -> Result<IncusConfig, UsageError> {
    Ok(ConfigArgs { config: file, settings: flags }.load(environment)?.0)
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
