//! `apelora member work start`: locks a member's power, and says what is safe now.

use apelora_client::api::{MaintenanceEntry, Member, MemberDetail, NewMaintenanceEntry, PowerLock};
use apelora_client::{Client, ClientError};
use apelora_fencing::evacuation::Whereabouts;
use apelora_fencing::foreign_text::shell_quote;
use apelora_maintenance::entry_types::POWER_LOCK;
use apelora_maintenance::json::{format_iso, parse_iso};
use serde_json::{Map, Value, json};
use time::PrimitiveDateTime;

use super::evacuation::{EvacuationPlan, held_members};
use super::instance_text::InstanceReport;
use super::{Approval, paragraph, safety};
use crate::cli::WorkStartArgs;
use crate::command_error::CommandError;
use crate::commands::network_lease::release;
use crate::commands::{api_client, cluster_settings, maintenance};
use crate::config::EnvVars;
use crate::output::print;
use crate::printable::{printable, whole_seconds};
use crate::system;

pub(super) fn run(args: WorkStartArgs, environment: EnvVars) -> Result<(), CommandError> {
    let WorkStartArgs { member, reason, until, evacuate, yes, incus, common } = args;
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
    let (client, format, cluster) = cluster_settings::create(common, incus, environment)?;
    // Validate the cluster settings before anything is changed.
    let incus = evacuate.then(|| cluster.load(&client)).transpose()?;
    let before = api_client::block_on(client.member(&member))?;
    let node =
        before.member.node_uuid.clone().ok_or_else(|| CommandError::Failed(missing_node_message(&before)))?;
    let approve = |incus| EvacuationPlan::approve(incus, &client, &before.member, Approval::new(yes));
    let plan = incus.as_ref().map(approve).transpose()?;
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

    let locked = api_client::block_on(client.member(&member))?.member;
    if find_lock(&locked, &entry).is_none() {
        return Err(CommandError::escaped(format_args!(
            "{member} is NOT locked: its node changed at the same moment. Repeat this command"
        )));
    }
    let prepared = plan
        .as_ref()
        .map(EvacuationPlan::run)
        .transpose()
        .and_then(|report| Ok((report, await_release(&client, &locked)?)));

    // That may have taken hours, so all that follows is read anew.
    let unchecked = |error| {
        let earlier =
            prepared.as_ref().err().map(|error| format!("\nBefore that, {error}")).unwrap_or_default();
        CommandError::Failed(format!(
            "the lock of {member} could not be checked, so repeat this command before you begin: {error}{earlier}"
        ))
    };
    let all = api_client::block_on(client.members()).map_err(unchecked)?.members;
    let report = prepared.as_ref().ok().and_then(|(report, _)| report.as_ref());
    let instances = report
        .map(|report| api_client::block_on(describe_instances(&client, &all, report)))
        .transpose()
        .map_err(unchecked)?;
    let Some((now, lock)) =
        all.iter().filter(|it| it.name == member).find_map(|it| Some((it, find_lock(it, &entry)?)))
    else {
        let mut lines = vec![format!(
            "{member} is NOT locked: the lock was released meanwhile. Repeat this command before you begin."
        )];
        lines.extend(instances.into_iter().flatten());
        lines.extend(
            prepared
                .err()
                .iter()
                .flat_map(|error| Vec::from_iter(format!("Also, {error}").lines().map(str::to_owned))),
        );
        return Err(CommandError::Failed(paragraph(&lines)));
    };
    let promise = format!("before `apelora member work stop {}`.", shell_quote(&member));
    let (report, unconfirmed) = prepared.map_err(|error| {
        CommandError::Failed(format!("{member} is locked, but {error}.\nEven if the server fails, Apelora begins no power-off {promise}"))
    })?;

    let others: Vec<_> = now.work_locks().filter(|other| other.asserted_by != lock.asserted_by).collect();
    let mut objections = safety::objections(now, &others, &all);
    objections.extend(
        maintenance::ironic_work(&client, std::slice::from_ref(&node))
            .iter()
            .map(|work| format!("WAIT: {work}")),
    );
    objections.extend(unconfirmed.clone());
    if report.as_ref().is_some_and(|it| {
        !it.after.is_evacuated || it.found.values().any(|found| *found == Whereabouts::RunningHere)
    }) {
        objections.push("NOT safe: it was restored meanwhile, or an instance was started on it.".to_owned());
    }
    // The lock records only that an evacuation was requested.
    let is_evacuated =
        report.as_ref().map_or(lock.evacuated && now.is_evacuated(), |it| it.after.is_evacuated);
    let json = json!({
        "member": member, "node": node, "entry": entry.uuid, "since": entry.asserted_at, "until": lock.until,
        "evacuated": is_evacuated, "power_off_was_sent": safety::was_sent(now) || safety::was_sent(&locked), "other_locks": others,
        "held_targets": Vec::from_iter(plan.iter().flat_map(|plan| plan.held.keys())), "is_released": unconfirmed.is_none(),
        "is_safe": objections.is_empty(), "objections": objections, "instances": report.as_ref().map(InstanceReport::json),
    });

    let since =
        find_lock(&before.member, &entry).map(|_| format!(" (since {})", whole_seconds(&entry.asserted_at)));
    let until = lock.until.as_deref().map(|until| format!(" Planned end: {}.", whole_seconds(until)));
    let mut lines = vec![format!(
        "{member} is locked for you{}.{}",
        since.unwrap_or_default(),
        until.unwrap_or_default()
    )];
    let assurance = if objections.is_empty() {
        format!("Safe: restart it, switch it off, unplug it. Apelora does not switch it off {promise}")
    } else {
        format!("Apelora begins no power-off {promise}")
    };
    lines.extend(objections.into_iter().chain([assurance]));
    match instances {
        Some(instances) => lines.extend(instances),
        None if safety::has_failed(now) => {}
        None if is_evacuated => lines.push(EVACUATED_EARLIER.to_owned()),
        None => lines.push(NOT_EVACUATED.to_owned()),
    }
    lines.extend(safety::released_leases(now, &all).filter(|_| unconfirmed.is_none()));
    print(format, &paragraph(&lines), &json)
}

const EVACUATED_EARLIER: &str =
    "NOT checked: its instances. It is listed as evacuated; --evacuate checks that none runs on it any more.";
const NOT_EVACUATED: &str = "NOT safe: its instances. They stop with the server, and start elsewhere only when it is \
    proven off; --evacuate first moves those that can move.";

fn find_lock<'a>(member: &'a Member, entry: &MaintenanceEntry) -> Option<&'a PowerLock> {
    member.power_locks.iter().find(|lock| lock.entry_uuid == entry.uuid)
}

/// Waits for the release of the network lease, if that is on. Returns a warning if the member cannot release.
fn await_release(client: &Client, member: &Member) -> Result<Option<String>, CommandError> {
    if member.network_lease.is_none() {
        return Ok(None);
    }
    system::single_thread_runtime()?
        .block_on(release::confirmed(client, Some(&member.name), true))
        .map_err(CommandError::escaped)
}

/// Says where the instances are, and which of their new servers are locked or held now.
async fn describe_instances(
    client: &Client,
    all: &[Member],
    report: &InstanceReport,
) -> Result<Vec<String>, ClientError> {
    if report.found.is_empty() {
        return Ok(vec!["It has no instances.".to_owned()]);
    }
    let filled =
        report.found.keys().filter_map(|id| report.location(id)).filter(|it| **it != report.after.member);
    let held = held_members(client, all, &filled.collect()).await?;
    let mut lines = report.lines(|_| true);
    lines.extend(
        held.iter().map(|(other, hold)| format!("CHECK: instances have moved to {other}, which {hold}.")),
    );
    Ok(lines)
}

/// Parses `--until`. In this command, ISO 8601 without an offset has always meant UTC.
fn parse_until(text: &str) -> Result<PrimitiveDateTime, CommandError> {
    let context = system::time_context();
    let until = parse_iso(text).map_or_else(|| context.parse(text, context.now), Ok);
    until.map_err(|problem| CommandError::usage(format_args!("--until: {problem}")))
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
