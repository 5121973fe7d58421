//! Decides what operators are told about restarts, and when.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use apelora_fencing::obstacle::Obstacle;
use apelora_fencing::recovery::{RecoveryRow, RestartStep};
use apelora_fencing::{BootTime, Incarnation, MemberName};

use super::Recovery;
use super::context::RecoveryContext;
use super::event::{Blocker, RecoveryReport, RestartKey};
use super::old_server::Clearance;

/// How long restarts may be blocked before a warning is sent.
pub const WARNING_DELAY: Duration = Duration::from_secs(60);
/// Replaces [`WARNING_DELAY`] if the wrong server may have been switched off.
const URGENT_WARNING_DELAY: Duration = Duration::from_secs(10);

/// One failure of a member: its name, and the incarnation that was proven off.
type Failure = (MemberName, Incarnation);

/// What was reported already, and what is still to be reported.
#[derive(Clone, Debug, Default)]
pub(super) struct Reports {
    /// Since when the restarts of a member have been blocked, and the reasons that were reported.
    blocked: BTreeMap<MemberName, (BootTime, BTreeSet<Blocker>)>,
    /// The failures whose summary is sent once all their restarts have ended.
    unfinished: BTreeSet<Failure>,
}

impl Recovery {
    /// Reports a step that has just been stored.
    pub(super) fn report_step(
        &mut self,
        cx: &mut RecoveryContext<'_>,
        key: &RestartKey,
        before: Option<&RecoveryRow>,
        row: RecoveryRow,
    ) {
        let previous = before.map_or(RestartStep::Planned, |before| before.step);
        if previous == row.step {
            return;
        }
        self.reports.unfinished.insert((key.member.clone(), key.incarnation));
        let has_arrived = matches!(row.step, RestartStep::Moved | RestartStep::Starting | RestartStep::Done);
        if let Some(target) = row.target.clone().filter(|_| previous < RestartStep::Moved && has_arrived) {
            cx.report(RecoveryReport::Moved(key.instance.clone(), target));
        }
        if row.step.is_final() {
            let proof = self.old_servers.get(&key.member).and_then(|server| server.proof.as_ref());
            let since_proof = proof.map(|proof| cx.now.since(proof.proven_at));
            cx.report(RecoveryReport::Ended { row, since_proof });
        }
    }

    pub(super) fn report(&mut self, cx: &mut RecoveryContext<'_>) {
        self.report_blocked(cx);
        self.report_finished(cx);
    }

    /// Reports why restarts wait. Each reason is reported once.
    fn report_blocked(&mut self, cx: &mut RecoveryContext<'_>) {
        let mut blocked: BTreeMap<&MemberName, (Clearance, usize)> = BTreeMap::new();
        for (key, restart) in self.restarts.iter().filter(|(_, restart)| !restart.row.step.is_final()) {
            let clearance = self.clearance((cx.now, cx.supervisor), restart);
            if cx.supervisor.is_dry_run()
                || matches!(clearance, Clearance::Blocked(_) | Clearance::AwaitsBoot)
            {
                blocked.entry(&key.member).or_insert((clearance, 0)).1 += 1;
            }
        }
        self.reports.blocked.retain(|member, _| blocked.contains_key(member));
        for (member, (clearance, instances)) in blocked {
            let (since, reported) =
                self.reports.blocked.entry(member.clone()).or_insert((cx.now, BTreeSet::new()));
            let delay = match clearance {
                Clearance::Blocked(Obstacle::Answers | Obstacle::WasAlive) | Clearance::AwaitsBoot => {
                    Duration::ZERO
                }
                Clearance::Blocked(Obstacle::FellSilent(_)) => URGENT_WARNING_DELAY,
                _ => WARNING_DELAY,
            };
            if cx.now.since(*since) < delay {
                continue;
            }
            let reason = match clearance {
                _ if cx.supervisor.is_dry_run() => Blocker::DryRun,
                Clearance::Blocked(obstacle) => Blocker::Obstacle(obstacle),
                _ => Blocker::AwaitsBoot,
            };
            if reported.insert(reason.clone()) {
                cx.report(RecoveryReport::Blocked { member: member.clone(), instances, reason });
            }
        }
    }

    fn report_finished(&mut self, cx: &mut RecoveryContext<'_>) {
        self.reports.unfinished.retain(|(member, incarnation)| {
            let own = || {
                self.restarts
                    .values()
                    .filter(|r| r.row.member == *member && r.row.incarnation == *incarnation)
            };
            let is_active = own().any(super::Restart::is_active);
            if !is_active {
                cx.report(RecoveryReport::Finished(
                    member.clone(),
                    own().map(|restart| restart.row.clone()).collect(),
                ));
            }
            is_active
        });
    }
}
