//! Puts a failure's times, fence records and audit rows in one order.

use apelora_api::{AuditRow, FenceRecord, IncidentStart, IncidentStep, NOAUTH_USER};
use apelora_fencing::write::{AuditAction, RecordOutcome};
use apelora_fencing::{ReasonCode, Way};
use apelora_maintenance::{MaintenanceAction, entry_types};
use apelora_status::outage::{
    Cause, DELIVERED, DOWNTIME_ENDED, INCIDENT_ENDED, SILENT, UnixTime, WATCH_RESUMED,
};
use apelora_status::time::format_downtime;

use crate::clock::{iso, parse};
use crate::failure::Failure;
use crate::instances::RECOVERED;

/// A step, before its time is put on the incident's clock.
struct Draft {
    at: UnixTime,
    kind: String,
    sentence: String,
    actor: Option<String>,
    target: Option<String>,
}

fn draft(at: UnixTime, kind: &str, sentence: String) -> Draft {
    Draft { at, kind: kind.to_owned(), sentence, actor: None, target: None }
}

/// Returns the steps of `failure`, oldest first.
pub(crate) fn steps(failure: &Failure, rows: &[AuditRow], records: &[FenceRecord]) -> Vec<IncidentStep> {
    // Within one second, the order of this list counts.
    let mut drafts = vec![first_step(failure)];
    if failure.is_followed
        && !failure.is_seen_late
        && !failure.server.is_found_later
        && failure.cluster.is_none()
    {
        drafts.push(draft(
            failure.outage.noticed_at,
            SILENT,
            format!("Apelora detects that {} is offline.", failure.member()),
        ));
    }
    drafts.extend(records.iter().filter(|record| record.permit_at.is_some()).flat_map(record_steps));
    drafts.extend(rows.iter().filter_map(|row| row_step(failure, row)));
    match &failure.cluster {
        Some(cluster) => {
            drafts.extend(cluster.parts.iter().flat_map(told_steps));
            drafts.extend(
                cluster
                    .outage
                    .until
                    .map(|at| draft(at, "back", "Apelora sees the cluster again.".to_owned())),
            );
            let with_return = cluster.parts.iter().filter(|it| !it.server.is_valve_only());
            drafts.extend(with_return.flat_map(last_steps));
        }
        None => drafts.extend(told_steps(failure).chain(last_steps(failure))),
    }
    drafts.sort_by_key(|draft| draft.at);
    let step = |same: &[Draft]| {
        let Draft { at, kind, sentence, actor, target } = &same[0];
        let repeats =
            if same.len() > 1 { format!(" This is recorded {} times.", same.len()) } else { String::new() };
        IncidentStep {
            at: iso(*at),
            after_secs: at.saturating_sub(failure.server.from),
            kind: kind.clone(),
            sentence: format!("{sentence}{repeats}"),
            actor: actor.clone(),
            target: target.clone(),
        }
    };
    drafts.chunk_by(|a, b| (&a.sentence, &a.actor) == (&b.sentence, &b.actor)).map(step).collect()
}

fn first_step(failure: &Failure) -> Draft {
    let member = failure.member();
    let (kind, sentence) = match failure.start() {
        _ if failure.cluster.is_some() => {
            ("last_answer", "Apelora sees the cluster for the last time.".to_owned())
        }
        _ if failure.server.is_found_later => {
            ("last_answer", format!("{member} fails at this time at the earliest."))
        }
        IncidentStart::LastAnswer => ("last_answer", format!("{member} answers for the last time.")),
        IncidentStart::Estimate => ("last_answer", format!("{member} fails at about this time, or later.")),
        IncidentStart::FirstRecord => (SILENT, format!("{member} is already offline.")),
    };
    draft(failure.server.from, kind, sentence)
}

/// The steps that the member has told of afterwards.
fn told_steps(failure: &Failure) -> impl Iterator<Item = Draft> {
    let (member, server) = (failure.member(), &failure.server);
    let steps = [
        server
            .valve
            .map(|it| draft(it.from, "valve_closed", format!("{member} is isolated by its network lease."))),
        server.valve.map(|it| draft(it.until, "valve_opened", format!("{member} is no longer isolated."))),
        server.booted_at.map(|at| draft(at, "booted", format!("{member} boots."))),
    ];
    steps.into_iter().flatten()
}

fn record_steps(record: &FenceRecord) -> impl Iterator<Item = Draft> {
    let (decision, request) = match record.way() {
        Way::Bar => ("bar its boot", "The other members are told to bar it."),
        Way::PowerOff => ("power it off", "The power-off is sent to its BMC."),
    };
    let offline = format_downtime(record.offline_for_secs as u64);
    let steps = [
        (
            Some(&record.intent_at),
            "decided",
            format!("Apelora decides to {decision}, after seeing it offline for {offline}."),
        ),
        (record.permit_at.as_ref().filter(|_| record.sent != Some(false)), "sent", request.to_owned()),
        (record.first_off_at.as_ref(), "read_off", "Its BMC reads Off for the first time.".to_owned()),
    ];
    steps.into_iter().filter_map(|(at, kind, sentence)| Some(draft(parse(at?)?, kind, sentence)))
}

/// Whether the row only says that a server is not switched off while it boots.
pub fn is_refusal_during_boot(row: &AuditRow) -> bool {
    let reasons = row.evidence.as_ref().and_then(|evidence| evidence["reasons"].as_array());
    row.action == AuditAction::PowerOff.as_str()
        && reasons
            .is_some_and(|reasons| reasons.iter().any(|it| it["reason"] == ReasonCode::Booting.as_str()))
}

/// Returns the step of an audit row, unless another step says the same or the row is about something else.
fn row_step(failure: &Failure, row: &AuditRow) -> Option<Draft> {
    let at = parse(&row.at).filter(|at| *at >= failure.server.from)?;
    let field = |name: &str| row.evidence.as_ref()?[name].as_str();
    let is = |action: AuditAction| row.action == action.as_str();
    let is_success = row.outcome == RecordOutcome::Success;
    let mut target = None;
    let sentence = match row.action.as_str() {
        DELIVERED if field("incident") == Some(&failure.id()) => {
            target = field("target").map(str::to_owned);
            format!("{} is notified: {}.", field("target")?, field("title")?)
        }
        action if failure.cluster.is_some() && (row.member.is_some() || action == WATCH_RESUMED) => {
            return None;
        }
        _ if is(AuditAction::MayRunTwice) || row.action.starts_with("cluster.member.double_run") => {
            row.summary.clone()
        }
        _ if failure.ended_at().is_some_and(|end| at > end) => return None,
        DELIVERED | INCIDENT_ENDED | DOWNTIME_ENDED | SILENT => return None,
        _ if is_success && is(AuditAction::ConfirmedOff) => {
            format!(
                "{} is confirmed manually to be powered off: {}",
                failure.member(),
                field("reason").unwrap_or_default()
            )
        }
        RECOVERED if row.outcome != RecordOutcome::Failed => return None,
        _ if is_success
            && (is(AuditAction::BmcChecked) || Way::ALL.iter().any(|way| is(way.audit_action()))) =>
        {
            return None;
        }
        _ if is(AuditAction::Returned)
            && failure
                .server
                .until
                .is_none_or(|until| at + apelora_status::outage::RETURN_SLACK_SECS >= until) =>
        {
            return None;
        }
        _ if is_refusal_during_boot(row) && failure.server.until.is_some() => return None,
        _ => match row.action.parse() {
            Ok(action) => lock_sentence(action, row)?,
            Err(_) if row.member.is_none() && row.node_uuid.is_some() => return None,
            Err(_) => row.summary.clone(),
        },
    };
    let name = if row.user == NOAUTH_USER { "anonymous" } else { row.actor() };
    Some(Draft {
        actor: row.is_by_person().then(|| name.to_owned()),
        target,
        ..draft(at, &row.action, sentence)
    })
}

/// Describes a change of a power lock. Other holds do not affect a failure, and their reasons may be confidential.
fn lock_sentence(action: MaintenanceAction, row: &AuditRow) -> Option<String> {
    row.entry_field("type").filter(|name| name == entry_types::POWER_LOCK)?;
    match (action, row.entry_field("reason")) {
        (MaintenanceAction::Asserted, Some(reason)) => Some(format!("A power lock is placed: {reason}")),
        (MaintenanceAction::Asserted, None) => Some("A power lock is placed.".to_owned()),
        (MaintenanceAction::Released, _) => Some("A power lock is released.".to_owned()),
        _ => None,
    }
}

fn last_steps(failure: &Failure) -> Vec<Draft> {
    let member = failure.member();
    let started = |is_at_home, kind, place: &str| {
        failure.started(is_at_home).map(|(count, at)| match count {
            1 => draft(at, kind, format!("1 instance runs again {place}.")),
            _ => draft(at, kind, format!("{count} instances run again {place}.")),
        })
    };
    let overrun = match failure.outage.cause {
        Cause::Overrun(at) => Some(draft(
            at,
            SILENT,
            format!("{member} is still offline, and that no longer counts as planned maintenance."),
        )),
        Cause::Unplanned | Cause::Planned(_) => None,
    };
    let end = if failure.server.is_removed { "is removed from the cluster" } else { "is back" };
    let back = failure.server.until.map(|at| draft(at, "back", format!("{member} {end}.")));
    let (elsewhere, at_home) =
        (started(false, "restarted", "on other servers"), started(true, "started", &format!("on {member}")));
    [overrun, elsewhere, back, at_home].into_iter().flatten().collect()
}
