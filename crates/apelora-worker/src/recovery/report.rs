//! Reports on restarts: plans and progress for the status document, and warnings for operators.

use std::collections::BTreeMap;
use std::time::Duration;

use apelora_fencing::recovery::{RecoveryRow, RestartStep};
use apelora_fencing::restart_plan::{Instance, PlanKind, RestartPlan};
use apelora_fencing::status::InstanceStatus;
use apelora_fencing::supervisor::Obstacle;
use apelora_fencing::{BootTime, MemberName, OpenEnum};
use tokio::time::Instant;

use super::context::{MemberIncarnation, PassSnapshot, RecoveryContext};
use crate::notice::Notice;
use crate::shared_state::lock;

/// How long restarts may be blocked before a warning is sent.
const WARNING_DELAY: Duration = Duration::from_secs(60);
/// Replaces [`WARNING_DELAY`] if the wrong server may have been switched off.
const URGENT_WARNING_DELAY: Duration = Duration::from_secs(10);
/// Time limit for asking a member for its uptime.
const UPTIME_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of attempts to read a member's uptime. If all fail, the warning omits the uptime.
const UPTIME_ATTEMPTS: u32 = 3;

/// Returns the restart status of each instance on `member`. For a restart that has not begun, the status
/// describes the plan.
pub(super) fn instances(context: &RecoveryContext, member: &MemberName) -> Vec<InstanceStatus> {
    let planned = lock(&context.plans).get(member).cloned();
    let fenced = context.proof(member).map(|proof| (member.clone(), proof.incarnation));
    let restarts = fenced.map(|fenced| context.rows.for_member(&fenced)).unwrap_or_default();
    // A restart replaces the plan of the same instance.
    let statuses = planned.into_iter().flatten().chain(restarts.iter().map(restart_status));
    let statuses = statuses.map(|status| ((status.project.clone(), status.name.clone()), status));
    statuses.collect::<BTreeMap<_, _>>().into_values().collect()
}

/// Describes what would happen to an instance if its member were fenced.
pub(super) fn plan_status(instance: &Instance, plan: &RestartPlan) -> InstanceStatus {
    let (action, target, sentence) = match plan {
        RestartPlan::Restart(target) => {
            (PlanKind::Restart, Some(target), format!("It would be moved to {target} and started there."))
        }
        RestartPlan::Move(target) => (
            PlanKind::Move,
            Some(target),
            format!("It would be moved to {target} and left stopped, as configured."),
        ),
        RestartPlan::Stay(reason) => (PlanKind::Stay, None, reason.sentence().to_owned()),
    };
    InstanceStatus {
        project: instance.project.clone(),
        name: instance.name.clone(),
        plan: OpenEnum::Known(action),
        target: target.cloned(),
        step: None,
        sentence,
    }
}

/// Describes the progress of a restart.
fn restart_status(row: &RecoveryRow) -> InstanceStatus {
    let target = row.target.as_ref().map_or("another member", MemberName::as_str);
    let action = match (row.step, row.start) {
        (RestartStep::Stays, _) => PlanKind::Stay,
        (_, true) => PlanKind::Restart,
        (_, false) => PlanKind::Move,
    };
    let last_error = match (row.attempts, row.detail.as_str()) {
        (_, "") => String::new(),
        (0, detail) => format!(" Last heard: {detail}."),
        (attempts, detail) => format!(" Failed attempts: {attempts}; the last one: {detail}."),
    };
    let sentence = match row.step {
        // Here the detail is a whole sentence.
        RestartStep::Planned if row.target.is_none() => format!("It waits. {}", row.detail),
        RestartStep::Planned => format!("It is going to be moved to {target}.{last_error}"),
        RestartStep::Moving => format!("It is being moved to {target}.{last_error}"),
        RestartStep::Moved => format!("It was moved to {target} and is going to be started.{last_error}"),
        RestartStep::Starting => format!("It is on {target} and is being started.{last_error}"),
        RestartStep::Done => format!("It {}.", row.detail),
        RestartStep::Stays => row.detail.clone(),
        RestartStep::GaveUp | RestartStep::ProofLost => format!("Given up: {}.", row.detail),
    };
    InstanceStatus {
        project: row.project.clone(),
        name: row.instance.clone(),
        plan: OpenEnum::Known(action),
        target: row.target.clone(),
        step: Some(OpenEnum::Known(row.step)),
        sentence,
    }
}

/// Warns once if a member's instance restarts have been blocked for a long time.
#[derive(Default)]
pub(super) struct StalledRestarts(BTreeMap<MemberIncarnation, Stall>);

struct Stall {
    since: BootTime,
    reported: bool,
}

impl StalledRestarts {
    /// Notifies operators of restarts that have been blocked for too long. Called after each pass.
    pub(super) fn check(&mut self, context: &RecoveryContext, snapshot: &PassSnapshot) {
        let mut waiting: BTreeMap<MemberIncarnation, usize> = BTreeMap::new();
        for row in context.rows.unfinished() {
            if !snapshot.ready.contains(&row.member) && !snapshot.is_over(&row.member, row.incarnation) {
                *waiting.entry((row.member, row.incarnation)).or_default() += 1;
            }
        }
        self.0.retain(|fenced, _| waiting.contains_key(fenced));
        for (fenced, instances) in waiting {
            let stall = self.0.entry(fenced.clone()).or_insert(Stall { since: snapshot.at, reported: false });
            let in_danger = matches!(snapshot.obstacles.get(&fenced.0), Some(Obstacle::FellSilent(_)));
            let limit = if in_danger { URGENT_WARNING_DELAY } else { WARNING_DELAY };
            if !stall.reported && snapshot.at.since(stall.since) >= limit {
                stall.reported = true;
                let reason = snapshot.wait_reason(&fenced.0, context.worker.config.dry_run);
                context.worker.notices.send(Notice::RecoveryBlocked { member: fenced.0, instances, reason });
            }
        }
    }
}

/// Warns if a returning member may still run instances that were restarted elsewhere.
///
/// It only warns and stops no instance. The map counts the attempts to read each member's uptime.
#[derive(Default)]
pub(super) struct ReturnedMembers(BTreeMap<MemberIncarnation, u32>);

impl ReturnedMembers {
    /// Warns about members that were proven off but came back, possibly without a reboot.
    pub(super) async fn check(&mut self, context: &RecoveryContext, snapshot: &PassSnapshot) {
        self.0.retain(|(member, incarnation), _| {
            snapshot.returned.get(member).is_some_and(|proof| proof.incarnation == *incarnation)
        });
        for (member, proof) in &snapshot.returned {
            let fenced = (member.clone(), proof.incarnation);
            let attempts = self.0.get(&fenced).copied().unwrap_or_default();
            if attempts >= UPTIME_ATTEMPTS {
                continue;
            }
            let restarted: Vec<_> = context
                .rows
                .for_member(&fenced)
                .into_iter()
                .filter(|row| row.step == RestartStep::Done)
                .map(|row| format!("{}/{}", row.project, row.instance))
                .collect();
            if restarted.is_empty() {
                continue;
            }
            let reason = match uptime(context, member).await {
                Some(uptime) => {
                    self.0.insert(fenced, UPTIME_ATTEMPTS);
                    let proof_age = context.worker.clock.boot().since(proof.proven_at);
                    let Some(reason) = missed_reboot_reason(uptime, proof_age) else { continue };
                    reason
                }
                None => {
                    self.0.insert(fenced, attempts + 1);
                    if attempts + 1 < UPTIME_ATTEMPTS {
                        continue;
                    }
                    "it does not say whether it was restarted meanwhile".to_owned()
                }
            };
            context.worker.metrics.record_may_run_twice();
            context.worker.notices.send(Notice::MayRunTwice {
                member: member.clone(),
                instances: restarted,
                reason,
            });
        }
    }
}

async fn uptime(context: &RecoveryContext, member: &MemberName) -> Option<Duration> {
    let client = context.worker.cluster.client()?;
    let state = client.member_state(member.as_str(), Instant::now() + UPTIME_TIMEOUT).await.ok()?;
    u64::try_from(state.uptime).ok().map(Duration::from_secs)
}

/// Returns a warning if the server's uptime shows no reboot since it was proven off.
fn missed_reboot_reason(uptime: Duration, proof_age: Duration) -> Option<String> {
    (uptime >= proof_age).then(|| {
        format!(
            "it has been up for {} s, longer than it was said to be off ({} s ago)",
            uptime.as_secs(),
            proof_age.as_secs()
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rebooted_server_runs_no_old_instances() {
        let secs = Duration::from_secs;
        assert_eq!(missed_reboot_reason(secs(20), secs(300)), None);
        assert!(missed_reboot_reason(secs(9_000), secs(300)).is_some_and(|reason| reason.contains("9000 s")));
        assert!(missed_reboot_reason(secs(300), secs(300)).is_some(), "equal ages count as not rebooted");
    }
}
