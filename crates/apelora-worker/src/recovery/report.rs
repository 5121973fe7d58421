//! Turns the reports of the recovery machine into notices and metrics.

use std::time::Duration;

use apelora_explain::recovery_text;
use apelora_fencing::recovery::{InstanceId, Problem, RecoveryRow, RestartStep};
use apelora_leader::recovery::RecoveryReport;
use apelora_status::text::Describe as _;

use crate::leadership::WorkerContext;
use crate::metrics::RestartOutcome;
use crate::notice::Notice;

/// Sends the notice for `report`, and updates the metrics.
pub(crate) fn report(context: &WorkerContext, report: RecoveryReport) {
    let names = |id: InstanceId| (id.project.to_string(), id.name.to_string());
    let notice = match report {
        RecoveryReport::Moved(id, target) => {
            let (project, instance) = names(id);
            Notice::Moved { project, instance, target }
        }
        RecoveryReport::Problem(id, problem) => {
            if let Problem::Violates(invariant) = problem {
                context.notices.send(Notice::InvariantViolated(invariant));
            }
            let (project, instance) = names(id);
            Notice::StartRefused { project, instance, problem: recovery_text::problem(&problem) }
        }
        RecoveryReport::Ended { row, since_proof } => return report_end(context, row, since_proof),
        RecoveryReport::Blocked { member, instances, reason } => {
            Notice::RecoveryBlocked { reason: recovery_text::blocker(&member, &reason), member, instances }
        }
        RecoveryReport::TakeoverEnded(takeover) => Notice::LockTakeover(takeover),
        RecoveryReport::Finished(member, rows) => {
            let count =
                |predicate: fn(&RecoveryRow) -> bool| rows.iter().filter(|row| predicate(row)).count();
            Notice::Recovered {
                member,
                restarted: count(|row| row.step == RestartStep::Done && row.start),
                moved: count(|row| row.step == RestartStep::Done && !row.start),
                stayed: count(|row| row.step == RestartStep::Stays),
                gave_up: count(|row| row.step.is_failure()),
            }
        }
        RecoveryReport::MayRunTwice { member, instances, kept_running } => {
            context.metrics.record_may_run_twice();
            Notice::MayRunTwice {
                member,
                instances: instances.iter().map(ToString::to_string).collect(),
                reason: recovery_text::missing_boot(kept_running),
            }
        }
        RecoveryReport::InstancesUnreadable(problem) => {
            Notice::InstancesUnreadable { problem: recovery_text::list_problem(&problem) }
        }
        RecoveryReport::InstancesReadable => Notice::InstancesReadable,
    };
    context.notices.send(notice);
}

fn report_end(context: &WorkerContext, row: RecoveryRow, since_proof: Option<Duration>) {
    let WorkerContext { metrics, notices, .. } = context;
    let may_run_twice = row.step == RestartStep::ProofLost && row.may_run_on_old_server();
    let RecoveryRow { project, instance, member, detail, .. } = row;
    let detail = detail.describe();
    match (row.step, row.target) {
        (RestartStep::Done, Some(target)) if row.start => {
            metrics.record_restart(RestartOutcome::Restarted);
            since_proof.into_iter().for_each(|duration| metrics.observe_restart_duration(duration));
            notices.send(Notice::Started { project, instance, target });
        }
        (RestartStep::Done, _) => metrics.record_restart(RestartOutcome::Moved),
        (RestartStep::Stays, _) => {
            metrics.record_restart(RestartOutcome::Stayed);
            notices.send(Notice::NotRestarted { project, instance, member, sentence: detail });
        }
        _ => {
            metrics.record_restart(RestartOutcome::GaveUp);
            if may_run_twice {
                metrics.record_may_run_twice();
            }
            notices.send(Notice::GaveUp { project, instance, member, reason: detail, may_run_twice });
        }
    }
}
