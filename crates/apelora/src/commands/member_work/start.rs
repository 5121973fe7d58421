//! `apelora member work start`: locks a member's power, and says what is safe now.

use apelora_client::api::{Member, MemberDetail, NOAUTH_USER, ObjectionCode, PowerLock};
use apelora_client::{Client, ClientError};
use apelora_maintenance::json::{format_iso, parse_iso};
use apelora_status::foreign_text::shell_quote;
use apelora_verdict::already_out_of_service;
use apelora_verdict::evacuation::Whereabouts;
use apelora_worker::IncusConfig;
use apelora_worker::evacuation::{EvacuationError, check_all_idle};
use serde_json::json;
use time::PrimitiveDateTime;

use super::evacuation::{EvacuationPlan, held_members, refuse_silent};
use super::instance_text::InstanceReport;
use super::lock::{self, Check, LockRequest};
use super::safety::{self, OnObjection};
use super::{Approval, paragraph};
use crate::cli::WorkStartArgs;
use crate::command_error::CommandError;
use crate::commands::network_lease::release;
use crate::commands::{api_client, cluster_settings};
use crate::config::EnvVars;
use crate::output::print;
use crate::printable::whole_seconds;
use crate::system;

pub(super) fn run(args: WorkStartArgs, environment: EnvVars) -> Result<(), CommandError> {
    let WorkStartArgs { member, reason, until, evacuate, if_safe, force, yes, incus, common } = args;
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
    let node = lock::node_of(&before)?;
    let on_objection = match (if_safe, force) {
        (true, _) => OnObjection::Refuse,
        (_, true) => OnObjection::Proceed,
        _ => OnObjection::Ask,
    };
    if evacuate {
        refuse_silent(&before.member)?;
    }
    let is_exempt = !if_safe && is_exempt(&client, &before.member, evacuate)?;
    let is_overruled = force
        || is_exempt
        || on_objection.decide(&objections_before(&client, &before, incus.as_ref(), if_safe)?)?;
    let approve =
        |incus| EvacuationPlan::approve(incus, &client, &before.member, Approval::new(yes), on_objection);
    let plan = incus.as_ref().map(approve).transpose()?;
    // Whoever joins the work on an evacuated member may finish last, and must then bring the instances back.
    let joins_evacuation =
        before.member.is_evacuated() && before.member.work_locks().any(|lock| lock.evacuated);
    let (until, evacuated) = (until.map(format_iso), evacuate || joins_evacuation);
    let request = LockRequest { member: &member, node, reason, until, evacuated };
    let needs_no_check = is_overruled || already_out_of_service(&before.member).is_some();
    let TakenLock { entry, is_overruled, doubt } = match needs_no_check {
        true => TakenLock { entry: request.take(&client)?, is_overruled, doubt: None },
        false => take_checked(&client, request, on_objection)?,
    };

    let locked = api_client::block_on(client.member(&member))?.member;
    if find_lock(&locked, &entry).is_none() {
        return Err(CommandError::escaped(format_args!(
            "{member} is NOT locked: its node changed at the same moment, so repeat this command"
        )));
    }
    let prepared = plan
        .as_ref()
        .map(EvacuationPlan::run)
        .transpose()
        .and_then(|report| Ok((report, await_release(&client, &locked)?)));

    // That may have taken hours, so all that follows is read anew.
    let repeat_hint =
        if if_safe { "\nTo repeat it, leave out --if-safe, which refuses a locked server." } else { "" };
    let unchecked = |error| {
        let earlier =
            prepared.as_ref().err().map(|error| format!("\nBefore that, {error}")).unwrap_or_default();
        CommandError::Failed(format!(
            "the lock of {member} could not be checked, so repeat this command before you begin: {error}{earlier}{repeat_hint}"
        ))
    };
    let all = api_client::block_on(client.members()).map_err(unchecked)?.members;
    let report = prepared.as_ref().ok().and_then(|(report, _)| report.as_ref());
    let instances = report
        .map(|report| api_client::block_on(describe_instances(&client, &all, report)))
        .transpose()
        .map_err(unchecked)?;
    let after = api_client::block_on(client.member(&member)).map_err(unchecked)?;
    let now = &after.member;
    let Some(lock) = find_lock(now, &entry) else {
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
        CommandError::Failed(format!("{member} is locked, but {error}.\nEven if the server fails, Apelora begins no power-off {promise}{repeat_hint}"))
    })?;

    let others: Vec<_> = now.work_locks().filter(|other| !other.belongs_to(&lock.asserted_by)).collect();
    let checked = safety::of(&after)?.clone();
    let mut objections = safety::sentences(&checked);
    objections.extend(lock::ironic_work(&client, node));
    objections.extend(unconfirmed.clone());
    let is_unknown = checked.objections.iter().any(|it| it.code == ObjectionCode::UnknownState);
    objections.extend(doubt.filter(|_| !is_unknown));
    if report.as_ref().is_some_and(|it| {
        !it.after.is_evacuated || it.found.values().any(|found| *found == Whereabouts::RunningHere)
    }) {
        objections.push("NOT safe: it was restored meanwhile, or an instance was started on it.".to_owned());
    }
    // The lock records only that an evacuation was requested.
    let is_evacuated =
        report.as_ref().map_or(lock.evacuated && now.is_evacuated(), |it| it.after.is_evacuated);
    let json = json!({
        "member": member, "node": node, "entry": entry, "since": lock.asserted_at, "until": lock.until,
        "evacuated": is_evacuated, "power_off_was_sent": now.is_fencing_sent() || locked.is_fencing_sent(), "other_locks": others,
        "held_targets": Vec::from_iter(plan.iter().flat_map(|plan| plan.held.keys())), "is_released": unconfirmed.is_none(),
        "is_safe": objections.is_empty(), "objections": objections, "notes": checked.notes,
        "instances": report.as_ref().map(InstanceReport::json),
    });

    let since =
        find_lock(&before.member, &entry).map(|_| format!(" (since {})", whole_seconds(&lock.asserted_at)));
    let until = lock.until.as_deref().map(|until| format!(" Planned end: {}.", whole_seconds(until)));
    let mut lines = vec![format!(
        "{member} is locked for you{}.{}",
        since.unwrap_or_default(),
        until.unwrap_or_default()
    )];
    let is_safe = objections.is_empty();
    let assurance = if is_safe {
        format!("Safe: restart it, power it off, unplug it. Apelora does not power it off {promise}")
    } else {
        format!("Apelora begins no power-off {promise}")
    };
    lines.extend(objections.into_iter().chain([assurance]));
    if !now.has_failed() {
        lines.extend(checked.notes);
    }
    match instances {
        Some(instances) => lines.extend(instances),
        None if now.has_failed() => {}
        None if is_evacuated => lines.push(EVACUATED_EARLIER.to_owned()),
        None => lines.push(NOT_EVACUATED.to_owned()),
    }
    lines.extend(safety::released_leases(now, &all).filter(|_| unconfirmed.is_none()));
    print(format, &paragraph(&lines), &json)?;
    if !is_safe && !is_overruled {
        return Err(CommandError::escaped(
            "the work is not known to be safe, so do not begin; the lock stays until you run:",
        )
        .advising(format_args!("apelora member work stop {}", shell_quote(&member))));
    }
    Ok(())
}

/// Whether the lock is taken whatever the objections: it stops a countdown, or only changes the caller's own lock.
fn is_exempt(client: &Client, member: &Member, evacuates: bool) -> Result<bool, CommandError> {
    if member.has_failed() {
        return Ok(true);
    } else if !member.has_work_lock() || (evacuates && !member.is_evacuated()) {
        return Ok(false);
    }
    let account = api_client::block_on(client.account())?;
    let user = account.as_ref().map_or(NOAUTH_USER, |account| &account.user);
    Ok(member.work_locks().any(|lock| lock.belongs_to(user)))
}

/// Returns the objections that are known before anything is planned or changed. `incus` is given for an evacuation.
fn objections_before(
    client: &Client,
    detail: &MemberDetail,
    incus: Option<&IncusConfig>,
    needs_service: bool,
) -> Result<Vec<String>, CommandError> {
    let own =
        already_out_of_service(&detail.member).filter(|_| needs_service).map(|objection| objection.sentence);
    let mut objections: Vec<_> = own.into_iter().chain(safety::sentences(safety::of(detail)?)).collect();
    objections.extend(lock::ironic_work(client, lock::node_of(detail)?));
    // Instances may still move after a lock has ended. The plan reports any other error of the cluster.
    if let Some(incus) = incus
        && let Err(busy @ EvacuationError::Busy(_)) =
            system::single_thread_runtime()?.block_on(check_all_idle(incus))
    {
        objections.push(format!("WAIT: {busy}."));
    }
    Ok(objections)
}

struct TakenLock {
    /// The UUID of the lock.
    entry: String,
    /// Whether the work goes on despite objections.
    is_overruled: bool,
    /// Why the safety check had no result.
    doubt: Option<String>,
}

/// Takes the lock once the leader has probed all members again.
fn take_checked(
    client: &Client,
    request: LockRequest<'_>,
    on_objection: OnObjection,
) -> Result<TakenLock, CommandError> {
    let objections = match request.take_if_safe(client)? {
        Check::Passed(entry) => return Ok(TakenLock { entry, is_overruled: false, doubt: None }),
        // The leader may have crashed with this very member, and its successor would power that off.
        Check::Undecided(doubt) if on_objection != OnObjection::Refuse && !request.evacuated => {
            return Ok(TakenLock { entry: request.take(client)?, is_overruled: false, doubt: Some(doubt) });
        }
        Check::Objections(objections) | Check::Undecided(objections) => objections,
    };
    // The member itself may have failed seconds ago.
    let member = api_client::block_on(client.member(request.member))?.member;
    if request.evacuated {
        refuse_silent(&member)?;
    }
    if on_objection == OnObjection::Refuse || !member.has_failed() {
        on_objection.decide(&[objections])?;
    }
    Ok(TakenLock { entry: request.take(client)?, is_overruled: true, doubt: None })
}

const EVACUATED_EARLIER: &str =
    "NOT checked: its instances. It is listed as evacuated; --evacuate checks that none runs on it any more.";
const NOT_EVACUATED: &str = "NOT safe: its instances. Unless a clean shutdown evacuates it, they stop with the server, and start on other servers only when \
    it is fenced; --evacuate first moves those that can move.";

fn find_lock<'a>(member: &'a Member, entry: &str) -> Option<&'a PowerLock> {
    member.power_locks.iter().find(|lock| lock.entry_uuid == entry)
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
