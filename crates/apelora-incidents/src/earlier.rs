//! Reconstructs a failure that no leader has followed, from the audit rows around its proof.

use apelora_api::AuditRow;
use apelora_fencing::write::AuditAction;
use apelora_maintenance::{MaintenanceAction, entry_types};
use apelora_status::outage::{InstanceDowntime, InstanceEnd, UnixTime};

use crate::clock::parse;
use crate::failure::Failure;
use crate::instances::Restart;

/// Returns `failure` with what `rows` say about the part of it that no leader has followed.
pub(crate) fn complete(failure: &Failure, rows: &[AuditRow]) -> Failure {
    let mut failure = failure.clone();
    let noticed_at = failure.outage.noticed_at;
    let unseen = if !failure.is_followed {
        let (before, after) = rows.split_at(rows.partition_point(|row| parse(&row.at) <= Some(noticed_at)));
        let since_last_return = before.iter().rev().take_while(|row| !is_return(row));
        failure.server.from =
            since_last_return.filter_map(offline_since).next().map_or(noticed_at, |at| at.min(noticed_at));
        failure.server.until = after.iter().find(|row| is_return(row)).and_then(|row| parse(&row.at));
        noticed_at..UnixTime::MAX
    } else if failure.is_seen_late {
        failure.server.from..noticed_at
    } else {
        return failure;
    };
    for restart in rows.iter().filter_map(Restart::of).filter(|it| unseen.contains(&it.at)) {
        let Some(target) = restart.started_on() else { continue };
        failure.outage.instances.push(InstanceDowntime {
            end: Some((restart.at, InstanceEnd::Runs(target.into()))),
            ..InstanceDowntime::new(restart.project, restart.name, failure.server.from)
        });
    }
    failure
}

/// Whether the row shows that the member is back. Older versions often wrote only the release of its fault.
fn is_return(row: &AuditRow) -> bool {
    let is_release = matches!(row.action.parse(), Ok(MaintenanceAction::Released))
        && row.entry_field("type").as_deref() == Some(entry_types::FAULT)
        && !row.is_by_person();
    is_release || row.action == AuditAction::Returned.as_str()
}

/// Returns since when the member had been Offline, if the row is about a power-off or a bar.
fn offline_since(row: &AuditRow) -> Option<UnixTime> {
    let evidence = row.evidence.as_ref()?;
    let decided_at = parse(evidence["times"]["intent_at"].as_str().unwrap_or(&row.at))?;
    Some(decided_at.saturating_sub(evidence["guards"]["offline_s"].as_f64()? as u64))
}
