//! Finds the instances that have not returned to a member after a failover.

use std::collections::BTreeSet;
use std::time::Duration;

use apelora_fencing::MemberName;
use apelora_fencing::recovery::{InstanceId, RestartStep};
use apelora_fencing::restart_plan::Instance;
use apelora_leader::recovery::{RecoveryView, RestartView};
use apelora_status::document::AwayInstances;
use apelora_status::text::instance_label;

/// For how long a member's return counts as recent.
const WEEK: Duration = Duration::from_secs(7 * 86_400);

/// Describes the instances that are away from `member`; `None` if there are none, or the member is not up.
pub(crate) fn away_instances(recovery: RecoveryView<'_>, member: &MemberName) -> Option<AwayInstances> {
    let view = recovery.supervisor.member(member);
    if !view.is_up() {
        return None;
    }
    let is_recent = view.row()?.last_online.is_some_and(|age| age < WEEK);
    let away = instances_away(recovery, member);
    let names: Vec<_> = away.iter().map(|id| instance_label(&id.project, &id.name)).collect();
    (!names.is_empty()).then(|| AwayInstances { names, staying: staying_away(recovery, &away), is_recent })
}

/// Returns the instances that recoveries took from `member`, and that are still where a recovery put them.
fn instances_away<'a>(recovery: RecoveryView<'a>, member: &MemberName) -> BTreeSet<&'a InstanceId> {
    let is_away = |restart: &RestartView<'_>| {
        let id = &restart.key.instance;
        let Some(location) = recovery.instance(id).and_then(|entry| entry.member) else { return false };
        let moves = || recovery.restarts_of(id).filter(|other| other.row.moved);
        let latest = moves().max_by_key(|other| other.ended_at);
        // It is at home if an earlier failure took it from the member that has it now.
        let is_at_home =
            moves().any(|other| other.row.member == *location && other.ended_at < restart.ended_at);
        location != member && !is_at_home && latest.is_some_and(|it| it.row.target.as_ref() == Some(location))
    };
    let own = recovery.restarts().filter(|it| it.key.member == *member && it.row.step == RestartStep::Done);
    own.filter(is_away).map(|restart| &restart.key.instance).collect()
}

/// Names those of `away` that could return only through a final stop.
fn staying_away(recovery: RecoveryView<'_>, away: &BTreeSet<&InstanceId>) -> Vec<String> {
    let away: Vec<&Instance> = away.iter().filter_map(|id| recovery.instance(id)?.settings).collect();
    let must_run = |it: &Instance| it.is_running && it.is_stop_final;
    let is_tied = |it: &Instance| away.iter().any(|other| must_run(other) && other.shares_volume_with(it));
    let staying = away.iter().filter(|it| must_run(it) || is_tied(it));
    staying.map(|it| instance_label(&it.project, &it.name)).collect()
}
