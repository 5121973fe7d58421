//! Finds members that came back without a reboot, and so may still run the instances that were taken from them.
//!
//! The finding is stored, and lasts until the member has booted or is proven off, or a person dismisses it. No
//! instance is stopped, because only a person can tell which copy has the right data.

use apelora_fencing::limits::READING_LIFETIME;
use apelora_fencing::recovery::{InstanceId, RestartStep};
use apelora_fencing::stored_rows::{DoubleRun, MemberRow};
use apelora_fencing::write::Write;
use apelora_fencing::{BootTime, Incarnation, MemberName};

use super::Recovery;
use super::context::{RETRY_PAUSE, RecoveryContext};
use super::event::{KeptRunning, RecoveryReport};
use super::old_server::{OldServer, can_tell_uptime};

impl Recovery {
    pub(super) fn check_returns(&mut self, cx: &mut RecoveryContext<'_>) {
        let Some((stored, read_at)) = cx.supervisor.stored().zip(cx.supervisor.decided_at()) else { return };
        for (member, row) in &stored.members {
            let is_open = row.checked_return < row.incarnation || row.double_run.is_some();
            if is_open && !row.is_proven_off() && can_tell_uptime(cx.supervisor.member(member)) {
                self.check_return(cx, (member, row), read_at);
            }
        }
    }

    /// `row` was read at `read_at`.
    fn check_return(
        &mut self,
        cx: &mut RecoveryContext<'_>,
        (member, row): (&MemberName, &MemberRow),
        read_at: BootTime,
    ) {
        let Some(server) = self.old_servers.get(member) else { return };
        let mut taken = self.unchecked_instances((member, row), server, read_at);
        let found_since = row.double_run.as_ref().map(|found| read_at.earlier(found.since));
        if taken.is_empty() && found_since.is_none() {
            return;
        }
        let is_move_open = self.restarts.iter().any(|(key, restart)| {
            let is_pending = restart.is_operating() || cx.now < restart.move_pending_until + RETRY_PAUSE;
            key.member == *member && !restart.row.moved && (is_pending || restart.is_reported_done)
        });
        let server = self.old_server(member);
        server.request_uptime(cx, member);
        if server.is_uptime_awaited() {
            return;
        }
        taken.retain(|(_, off_at)| !server.has_booted_since(*off_at));
        let double_run = match taken.iter().map(|(_, off_at)| *off_at).max() {
            Some(off_at) => {
                let mut instances: Vec<_> = taken.into_iter().map(|(id, _)| id).collect();
                instances.dedup();
                Some(warn(cx, server, member, instances, off_at))
            }
            None if found_since.is_some_and(|since| !server.has_booted_since(since)) => {
                let unconfirmed = row.double_run.as_ref().filter(|found| !found.has_kept_running);
                let Some(found) = unconfirmed.filter(|_| server.uptime.is_some()) else { return };
                Some(DoubleRun { has_kept_running: true, ..found.clone() })
            }
            // Its instance is checked once the move has ended.
            None if is_move_open => return,
            None => None,
        };
        let write = Write::ReturnChecked { member: member.clone(), incarnation: row.incarnation, double_run };
        server.store_return_check(cx, member, write);
    }

    /// Returns the instances that were taken from `member` since its last check, each with the time at which the
    /// member counted as off.
    fn unchecked_instances(
        &self,
        (member, row): (&MemberName, &MemberRow),
        server: &OldServer,
        read_at: BootTime,
    ) -> Vec<(InstanceId, BootTime)> {
        if row.checked_return == row.incarnation {
            return Vec::new();
        }
        // A new finding replaces the stored one, so it must cover those instances too.
        let first = if row.double_run.is_some() { Incarnation(0) } else { row.checked_return };
        // An instance that has not started elsewhere yet may start there at any time.
        let taken = self.restarts.iter().filter(|(key, restart)| {
            key.member == *member
                && (first..row.incarnation).contains(&key.incarnation)
                && (restart.row.moved || restart.row.step == RestartStep::Done)
                && !restart.moved_at.is_some_and(|at| server.has_waited_past(key.incarnation, at))
        });
        taken
            .map(|(key, restart)| {
                let proof = row.proof.filter(|proof| proof.incarnation == key.incarnation);
                // The proof is gone if it was withdrawn. The move relied on a reading of at most this age.
                let before_move = || restart.moved_at.unwrap_or(restart.ended_at).earlier(READING_LIFETIME);
                let off_at = proof.map_or_else(before_move, |proof| read_at.earlier(proof.age));
                // A boot that no BMC showed may have ended before the move. A finished restart has ruled that out.
                let moved_at = restart.moved_at.filter(|_| restart.row.step != RestartStep::Done);
                (key.instance.clone(), moved_at.map_or(off_at, |moved_at| moved_at.max(off_at)))
            })
            .collect()
    }
}

/// Returns the finding, and reports it unless this leader has done so already.
fn warn(
    cx: &mut RecoveryContext<'_>,
    server: &mut OldServer,
    member: &MemberName,
    instances: Vec<InstanceId>,
    off_at: BootTime,
) -> DoubleRun {
    let names = instances.iter().map(InstanceId::to_string).collect();
    if !std::mem::replace(&mut server.has_warned, true) {
        let kept_running = server
            .uptime
            .map(|read| KeptRunning { uptime: read.uptime, off_ago: read.requested_at.since(off_at) });
        cx.report(RecoveryReport::MayRunTwice { member: member.clone(), instances, kept_running });
    }
    DoubleRun { instances: names, has_kept_running: server.uptime.is_some(), since: cx.now.since(off_at) }
}
