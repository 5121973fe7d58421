//! Decides what operators are told about restarts, and when.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::Recovery;
use super::context::RecoveryContext;
use super::event::{RecoveryReport, RestartKey};
use super::old_server::{Clearance, Uptime};
use super::row::{RecoveryRow, RestartStep};
use crate::ids::{Incarnation, MemberName};
use crate::supervisor::Obstacle;
use crate::time::BootTime;

/// How long restarts may be blocked before a warning is sent.
pub(super) const WARNING_DELAY: Duration = Duration::from_secs(60);
/// Replaces [`WARNING_DELAY`] if the wrong server may have been switched off.
const URGENT_WARNING_DELAY: Duration = Duration::from_secs(10);

/// One failure of a member: its name, and the incarnation that was proven off.
type Failure = (MemberName, Incarnation);

/// What was reported already, and what is still to be reported.
#[derive(Clone, Debug, Default)]
pub(super) struct Reports {
    /// Since when the restarts of a member have been blocked, and the reasons that were reported.
    blocked: BTreeMap<MemberName, (BootTime, BTreeSet<String>)>,
    /// The failures whose summary is sent once all their restarts have ended.
    unfinished: BTreeSet<Failure>,
    /// The failures after which the member's uptime was checked.
    checked_returns: BTreeSet<Failure>,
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
        self.report_returns(cx);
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
                _ if cx.supervisor.is_dry_run() => "the worker is in a dry run and changes nothing".to_owned(),
                Clearance::Blocked(obstacle) => obstacle.clause(member),
                _ => "it is coming back; what was moved already starts once its uptime shows a boot after the move".to_owned(),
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

    /// Warns about members that were proven off and came back without a reboot. No instance is stopped.
    fn report_returns(&mut self, cx: &mut RecoveryContext<'_>) {
        let Some(latest) = &cx.supervisor.latest else { return };
        for (member, row) in latest.stored.members.iter().filter(|(_, row)| row.online) {
            let Some(proof) = row.proof.filter(|proof| proof.incarnation < row.incarnation) else { continue };
            let failure = (member.clone(), proof.incarnation);
            let Some(server) =
                self.old_servers.get_mut(member).filter(|_| !self.reports.checked_returns.contains(&failure))
            else {
                continue;
            };
            if server.is_uptime_awaited() {
                server.request_uptime(cx, member);
                continue;
            }
            let taken = self.restarts.iter().filter(|(key, restart)| {
                (&key.member, key.incarnation) == (member, proof.incarnation)
                    && restart.row.step == RestartStep::Done
            });
            let instances: Vec<_> = taken.map(|(key, _)| key.instance.clone()).collect();
            let reason = missed_reboot_reason(server.uptime, latest.decided_at.earlier(proof.age));
            if let Some(reason) = reason.filter(|_| !instances.is_empty()) {
                cx.report(RecoveryReport::MayRunTwice { member: member.clone(), instances, reason });
            }
            self.reports.checked_returns.insert(failure);
        }
    }
}

/// Returns a warning unless the server's uptime shows a reboot since it was proven off.
fn missed_reboot_reason(uptime: Option<Uptime>, proven_at: BootTime) -> Option<String> {
    let Some(Uptime { requested_at, uptime }) = uptime else {
        return Some("it does not say whether it was restarted meanwhile".to_owned());
    };
    let proof_age = requested_at.since(proven_at);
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
        let reason = |uptime| {
            let requested_at = BootTime::new(Duration::from_secs(300));
            let uptime = Uptime { requested_at, uptime: Duration::from_secs(uptime) };
            missed_reboot_reason(Some(uptime), BootTime::new(Duration::ZERO))
        };
        assert_eq!(reason(20), None);
        assert!(reason(9_000).is_some_and(|reason| reason.contains("9000 s")));
        assert!(reason(300).is_some(), "equal ages count as not rebooted");
    }
}
