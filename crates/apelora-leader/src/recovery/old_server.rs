//! Decides whether an instance can still be running on the server that it was taken from.
//!
//! It cannot if that server is proven off and shows no sign of life. It also cannot if the server began to
//! boot after the move, because Incus starts only the instances that its database assigns to a server. After the proof
//! `cut-off`, it is enough that Incus has waited for the network lease until after the move.

use std::collections::BTreeMap;
use std::time::Duration;

use apelora_fencing::cluster_view::ListedStatus;
use apelora_fencing::limits::{
    CONFIRMATION_TIME, FIRST_PROBE_WINDOW, PROBE_GAP, PROBE_INTERVAL, PROBE_LIFETIME, PROOF_TIME_MARGIN,
    PROOF_TIME_TOLERANCE, READING_LIFETIME,
};
use apelora_fencing::obstacle::Obstacle;
use apelora_fencing::proof_kind::Recheck;
use apelora_fencing::stored_rows::{Boot, ProofRow};
use apelora_fencing::write::Write;
use apelora_fencing::{BootTime, Incarnation, MemberName, Ticket};

use super::context::{Poll, RETRY_PAUSE, RecoveryContext};
use super::event::RecoveryEffect;
use crate::supervisor::{MemberView, Supervisor};

/// How often the uptime may be unreadable before a person is asked.
///
/// Incus 7.0 forwards no request to a member until a heartbeat round after it is listed as Online.
const UPTIME_ATTEMPTS: u64 = 6;
/// A request for the uptime that hangs counts as one more attempt for each such period.
const UPTIME_ATTEMPT_TIME: Duration = Duration::from_secs(10);
/// The time between two readings of the uptime once it is known, or has failed too often.
const UPTIME_INTERVAL: Duration = Duration::from_secs(30);

/// Whether a restart may go on, as far as one old server is concerned.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Clearance {
    /// The instance does not run on the server.
    Clear,
    /// The server is proven off, and a probe or a write must end first.
    Checking,
    /// The server is proven off, but something stands in the way.
    Blocked(Obstacle),
    /// The server is coming back. Its uptime will show whether it can be running the instance.
    AwaitsBoot,
    /// The instance may run on the server.
    Lost,
}

impl Clearance {
    /// Whether nothing suggests that the instance runs on the server.
    pub const fn is_safe(&self) -> bool {
        matches!(self, Self::Clear | Self::Checking)
    }
}

/// A valid proof, and what this leader has learnt since.
#[derive(Clone, Debug)]
pub(super) struct Proof {
    pub(super) row: ProofRow,
    pub(super) proven_at: BootTime,
    /// When this leader first saw the proof.
    pub(super) noticed_at: BootTime,
    /// The latest ticket at that time. Only later requests can show what happened since the proof.
    pub(super) noticed_ticket: Ticket,
    /// Why the supervisor forbids restarts now.
    pub(super) obstacle: Option<Obstacle>,
    /// Since when that, or a gap in the probes, has stood in the way.
    pub(super) blocked_since: Option<BootTime>,
    /// When the latest probe began, and whether it showed a sign of life.
    probed: Option<(BootTime, bool)>,
    /// A probe that begins after this time may have missed a boot.
    watched_until: BootTime,
    /// When the latest such gap ended, and what it means now, unless the member is known to have been off since.
    gap: Option<(BootTime, Obstacle)>,
    /// Whether the member has answered every probe since a person confirmed that it is off.
    ignores_answers: bool,
    /// Whether the database knows that the member was seen alive.
    is_life_stored: bool,
    /// For each lockspace, the first timestamp of the member's storage lease that must not change any more.
    storage_lease_timestamps: BTreeMap<String, u64>,
}

impl Proof {
    /// Ends the gap if the BMC or a lease rules out that the member booted in it and was cut off again.
    fn review_gap(&mut self, now: BootTime, member: MemberView<'_>) {
        let off_until = member.off_readings().map(|(_, last)| last + READING_LIFETIME);
        self.gap.take_if(|(end, _)| {
            Some(*end) <= off_until.max(member.storage_lease_dead_at()).max(member.cut_off_at(now))
        });
        if let Some((end, obstacle)) = &mut self.gap
            && now.since(*end) >= CONFIRMATION_TIME
            && member.rechecked_at().is_none_or(|at| at >= *end)
        {
            *obstacle = Obstacle::NotWatched;
        }
    }
}

/// A reading of a member's uptime.
#[derive(Clone, Copy, Debug)]
pub(super) struct Uptime {
    pub(super) requested_at: BootTime,
    pub(super) uptime: Duration,
}

/// A member that is, or was, proven off.
#[derive(Clone, Debug, Default)]
pub(super) struct OldServer {
    pub(super) proof: Option<Proof>,
    incarnation: Incarnation,
    /// When the member was last seen alive while it was proven off.
    alive_at: Option<BootTime>,
    probe: Poll,
    /// The write to the proof that is in flight, or was sent last.
    mark: (Poll, Option<Write>),
    uptime_poll: Poll,
    /// The latest uptime in this incarnation.
    pub(super) uptime: Option<Uptime>,
    uptime_failures: u64,
    /// The member is known to have begun a boot after this time.
    booted_after: BootTime,
    /// The incarnation that this leader has seen cut off, and until when Incus has waited in the next boot.
    ///
    /// No other proof will do: only this one is refused to a member whose Incus a person has let start.
    held: Option<(Incarnation, BootTime)>,
    /// Whether operators were told in this incarnation that the member may run instances a second time.
    pub(super) has_warned: bool,
}

impl OldServer {
    /// Takes over the supervisor's latest knowledge of the member.
    pub(super) fn update(&mut self, cx: &RecoveryContext<'_>, member: &MemberName) {
        if let Some((_, until)) = &mut self.held {
            *until = cx.supervisor.member(member).incus_held_until(cx.now).unwrap_or_default().max(*until);
        }
        let (Some(row), Some(read_at)) = (cx.supervisor.member(member).row(), cx.supervisor.decided_at())
        else {
            return;
        };
        if std::mem::replace(&mut self.incarnation, row.incarnation) != row.incarnation {
            (self.proof, self.alive_at, self.uptime, self.uptime_failures) = (None, None, None, 0);
            self.has_warned = false;
        }
        let Some(stored) = row.valid_proof() else {
            self.proof = None;
            return;
        };
        if stored.kind.is_cut_off() {
            self.held = Some((stored.incarnation, BootTime::default()));
        }
        let proven_at = read_at.earlier(stored.age);
        let is_same = |known: &Proof| {
            let distance = known.proven_at.since(proven_at).max(proven_at.since(known.proven_at));
            // The age stays zero for a while if the database's clock was set back.
            known.row.kind == stored.kind && (distance <= PROOF_TIME_TOLERANCE || stored.age.is_zero())
        };
        let proof = self.proof.take().filter(is_same).unwrap_or_else(|| Proof {
            row: *stored,
            proven_at,
            noticed_at: cx.now,
            noticed_ticket: cx.last_ticket,
            obstacle: None,
            blocked_since: None,
            probed: None,
            watched_until: proven_at
                + if stored.kind.rules().shows_no_power { READING_LIFETIME } else { PROBE_GAP },
            gap: None,
            ignores_answers: stored.kind.rules().overrules_signs_of_life && !stored.seen_alive,
            is_life_stored: false,
            storage_lease_timestamps: BTreeMap::new(),
        });
        let proof = self.proof.insert(proof);
        proof.row.recovery_started |= stored.recovery_started;
        proof.row.seen_alive |= stored.seen_alive;
        proof.is_life_stored |= stored.seen_alive;
        proof.obstacle = cx.supervisor.recovery_obstacle(cx.now, member);
        proof.review_gap(cx.now, cx.supervisor.member(member));
        let is_blocked = proof.obstacle.is_some() || proof.gap.is_some();
        proof.blocked_since = is_blocked.then(|| proof.blocked_since.unwrap_or(cx.now));
    }

    /// Returns the proof if the supervisor allows restarts on its basis.
    pub(super) fn usable_proof(&self) -> Option<&Proof> {
        self.proof.as_ref().filter(|proof| proof.obstacle.is_none())
    }

    /// Returns the proof if it allows a takeover of locks, and nothing but a storage lease stands in the way of restarts.
    pub(super) fn proof_for_takeover(&self) -> Option<&Proof> {
        let proof = self.proof.as_ref().filter(|proof| proof.row.kind.rules().allows_lock_takeover)?;
        matches!(self.with_sign_of_life(proof.obstacle.clone()), None | Some(Obstacle::StorageLease))
            .then_some(proof)
    }

    /// Whether the member has just left a probe unanswered, and its BMC has kept reading Off until lately.
    pub(super) fn is_off_now(&self, cx: &RecoveryContext<'_>, member: &MemberName) -> bool {
        let probed = self.proof.as_ref().and_then(|proof| proof.probed);
        let off = cx.supervisor.member(member).off_readings();
        probed.is_some_and(|(began, is_alive)| !is_alive && cx.now.since(began) <= PROBE_LIFETIME)
            && off.is_some_and(|(first, last)| {
                last.since(first) >= cx.supervisor.limits().off_hold && cx.now.since(last) <= READING_LIFETIME
            })
    }

    /// Returns the supervisor's `obstacle`, a sign of life that matters more, or else a gap in the probes.
    pub(super) fn with_sign_of_life(&self, obstacle: Option<Obstacle>) -> Option<Obstacle> {
        let gap = || Some(self.proof.as_ref()?.gap.clone()?.1);
        match obstacle {
            None | Some(Obstacle::StorageLease) => self.sign_of_life().or(obstacle).or_else(gap),
            obstacle => obstacle,
        }
    }

    /// Returns the sign of life that contradicts the proof, if any.
    pub(super) fn sign_of_life(&self) -> Option<Obstacle> {
        let proof = self.proof.as_ref()?;
        let overrules = proof.row.kind.rules().overrules_signs_of_life;
        let earliest_proof_time =
            proof.proven_at.earlier(if overrules { Duration::ZERO } else { PROOF_TIME_MARGIN });
        let was_alive = proof.row.seen_alive || self.alive_at.is_some_and(|at| at >= earliest_proof_time);
        match proof.probed {
            Some((_, true)) => Some(Obstacle::Answers),
            _ => was_alive.then_some(Obstacle::WasAlive),
        }
    }

    /// Decides whether an instance that was on `member` in `incarnation` may be moved or started now.
    ///
    /// `moved_at` is the time at which the cluster first showed the instance on another member.
    pub(super) fn clearance(
        &self,
        (now, supervisor): (BootTime, &Supervisor),
        (member, incarnation): (&MemberName, Incarnation),
        moved_at: Option<BootTime>,
        is_behind_valve: impl FnOnce() -> bool,
    ) -> Clearance {
        if moved_at.is_some_and(|at| self.booted_after > at || self.has_waited_past(incarnation, at)) {
            return Clearance::Clear;
        }
        // Once the instance has left, a proof for any later incarnation covers it too.
        let covers = |proof: &&Proof| proof.row.incarnation == incarnation || moved_at.is_some();
        let Some(proof) = self.proof.as_ref().filter(covers) else {
            let is_coming_back = moved_at.is_some() && self.is_coming_back(supervisor, member);
            return if is_coming_back { Clearance::AwaitsBoot } else { Clearance::Lost };
        };
        if let Some(obstacle) = self.with_sign_of_life(proof.obstacle.clone()) {
            return Clearance::Blocked(obstacle);
        }
        let rules = proof.row.kind.rules();
        if !rules.stops_everything && !is_behind_valve() {
            return Clearance::Blocked(Obstacle::BypassesValve);
        }
        // A booting member answers before it starts its instances. So if a probe that began after the move
        // goes unanswered, the member has not started this instance, and will not.
        let is_fresh = |began: BootTime| now.since(began) <= PROBE_LIFETIME && Some(began) >= moved_at;
        let is_silent = proof.probed.is_some_and(|(began, _)| is_fresh(began));
        let view = supervisor.member(member);
        let awaits_bmc = match moved_at {
            _ if rules.recheck == Recheck::Never => false,
            Some(_) => view.is_off_held(),
            // An old proof is rechecked only once a minute.
            None => view.rechecked_at().is_some_and(|at| now.since(at) > READING_LIFETIME),
        };
        // The member may have booted and started the instance before the move. Its peers would know that boot.
        let awaits_peers = moved_at.is_some_and(|at| view.awaits_round_after(at));
        let is_checked = is_silent && !awaits_bmc && !awaits_peers;
        if is_checked && proof.row.recovery_started { Clearance::Clear } else { Clearance::Checking }
    }

    /// Looks for a renewal of the member's storage lease after its proof. Only a running kernel renews a lease.
    pub(super) fn check_storage_leases(&mut self, cx: &mut RecoveryContext<'_>, member: &MemberName) {
        let Some(proof) = self.proof.as_mut().filter(|proof| !proof.row.kind.rules().overrules_signs_of_life)
        else {
            return;
        };
        let mut timestamps = cx.supervisor.member(member).storage_lease_timestamps(proof.proven_at);
        if timestamps.any(|(lockspace, timestamp)| {
            *proof.storage_lease_timestamps.entry(lockspace.clone()).or_insert(timestamp) != timestamp
        }) {
            proof.row.seen_alive = true;
            self.store_sign_of_life(cx, member);
        }
    }

    /// Whether the member is booting, or is back and has not told its uptime yet.
    fn is_coming_back(&self, supervisor: &Supervisor, member: &MemberName) -> bool {
        if can_tell_uptime(supervisor.member(member)) {
            return self.is_uptime_awaited();
        }
        let boot = supervisor.member(member).row().map(|row| row.boot).unwrap_or_default();
        matches!(boot, Boot::Since(_) | Boot::Paused(_))
            && boot.time_left(supervisor.limits().boot_time).is_some()
    }

    /// Whether the member was cut off in `incarnation`, and its Incus has not started again until after `time`.
    pub(super) fn has_waited_past(&self, incarnation: Incarnation, time: BootTime) -> bool {
        self.held.is_some_and(|(cut_off, until)| cut_off == incarnation && until > time)
    }

    /// Whether the latest uptime shows a boot after `time`.
    pub(super) fn has_booted_since(&self, time: BootTime) -> bool {
        self.uptime.is_some_and(|read| read.uptime < read.requested_at.since(time))
    }

    /// Sends [`Write::ReturnChecked`]. It is repeated until a pass has read its effect.
    pub(super) fn store_return_check(
        &mut self,
        cx: &mut RecoveryContext<'_>,
        member: &MemberName,
        write: Write,
    ) {
        let (poll, sent) = &mut self.mark;
        poll.request(cx, RETRY_PAUSE, || {
            RecoveryEffect::MarkProof(member.clone(), sent.insert(write).clone())
        });
    }

    pub(super) const fn is_uptime_awaited(&self) -> bool {
        self.uptime.is_none() && self.uptime_failures < UPTIME_ATTEMPTS
    }

    /// Probes the member and marks its proof as used, because a restart relies on the proof.
    ///
    /// The member list lags behind: a booting member can start its instances while it is still listed as
    /// Offline. Its kernel answers probes at least [`PROBE_GAP`] before that.
    pub(super) fn watch(&mut self, cx: &mut RecoveryContext<'_>, member: &MemberName) {
        let Some(proof) = &self.proof else { return };
        if proof.obstacle.is_none() && !proof.row.recovery_started {
            let write = Write::RecoveryStarted { member: member.clone(), incarnation: self.incarnation };
            self.mark_proof(cx, member, write);
        }
        self.probe(cx, member);
    }

    pub(super) fn probe(&mut self, cx: &mut RecoveryContext<'_>, member: &MemberName) {
        self.probe.request(cx, PROBE_INTERVAL, || RecoveryEffect::Probe(member.clone()));
    }

    fn mark_proof(&mut self, cx: &mut RecoveryContext<'_>, member: &MemberName, write: Write) {
        let (poll, sent) = &mut self.mark;
        let pause = if sent.as_ref() == Some(&write) { PROBE_INTERVAL } else { Duration::ZERO };
        poll.request(cx, pause, || RecoveryEffect::MarkProof(member.clone(), sent.insert(write).clone()));
    }

    pub(super) fn on_marked(&mut self, is_stored: bool) {
        let requested_at = self.mark.0.finish();
        let Some(proof) = self.proof.as_mut().filter(|proof| is_stored && proof.noticed_at <= requested_at)
        else {
            return;
        };
        match self.mark.1 {
            Some(Write::SeenAlive { .. }) => proof.is_life_stored = true,
            Some(Write::RecoveryStarted { .. }) => proof.row.recovery_started = true,
            _ => {}
        }
    }

    /// Handles the result of a probe.
    ///
    /// After a person confirms that the member is off, answers are ignored until a probe goes unanswered.
    pub(super) fn on_probed(&mut self, cx: &mut RecoveryContext<'_>, member: &MemberName, answers: bool) {
        let began = self.probe.finish();
        let Some(proof) = self.proof.as_mut().filter(|proof| proof.noticed_at <= began) else { return };
        let is_in_time = proof.probed.is_some() || began.since(proof.proven_at) <= FIRST_PROBE_WINDOW;
        proof.ignores_answers &= answers && is_in_time;
        let is_alive = answers && !proof.ignores_answers;
        proof.probed = Some((began, is_alive));
        if began > proof.watched_until {
            proof.gap = Some((began, Obstacle::NotReadAgain));
            proof.review_gap(cx.now, cx.supervisor.member(member));
        }
        proof.watched_until = proof.watched_until.max(began + PROBE_GAP);
        if is_alive {
            self.alive_at = Some(cx.now);
        }
        self.store_sign_of_life(cx, member);
    }

    /// Records that one of the member's instances was seen running on it.
    pub(super) fn on_seen_alive(&mut self, cx: &mut RecoveryContext<'_>, member: &MemberName) {
        self.alive_at = Some(cx.now);
        self.store_sign_of_life(cx, member);
    }

    /// Stores a sign of life with the proof, so that the next leader knows of it too.
    fn store_sign_of_life(&mut self, cx: &mut RecoveryContext<'_>, member: &MemberName) {
        let Some(proof) = self.proof.as_ref().filter(|proof| !proof.is_life_stored) else { return };
        if self.sign_of_life().is_some() {
            let ProofRow { incarnation, kind, .. } = proof.row;
            self.mark_proof(cx, member, Write::SeenAlive { member: member.clone(), incarnation, kind });
        }
    }

    /// Asks the member for its uptime, if it may be able to answer.
    pub(super) fn request_uptime(&mut self, cx: &mut RecoveryContext<'_>, member: &MemberName) {
        if self.proof.is_none() && can_tell_uptime(cx.supervisor.member(member)) {
            let interval = if self.is_uptime_awaited() { RETRY_PAUSE } else { UPTIME_INTERVAL };
            self.uptime_poll.request(cx, interval, || RecoveryEffect::ReadUptime(member.clone()));
        }
    }

    pub(super) fn on_uptime(&mut self, now: BootTime, uptime: Option<Duration>) {
        let requested_at = self.uptime_poll.finish();
        let Some(uptime) = uptime else {
            let hung = now.since(requested_at).as_secs() / UPTIME_ATTEMPT_TIME.as_secs();
            self.uptime_failures += 1 + hung;
            return;
        };
        self.uptime = Some(Uptime { requested_at, uptime });
        // The uptime is rounded down, so the boot may have begun up to a second earlier than it says.
        let booted_after = requested_at.earlier(uptime.saturating_add(Duration::from_secs(1)));
        self.booted_after = self.booted_after.max(booted_after);
    }
}

/// Whether the cluster would forward a request to the member. An evacuated member may be up.
pub(super) fn can_tell_uptime(member: MemberView<'_>) -> bool {
    member.status().is_some_and(ListedStatus::is_alive) || member.is_evacuated()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_requests_that_hang_end_the_wait_for_the_uptime() {
        let mut server = OldServer::default();
        for is_awaited in [true, false] {
            server.on_uptime(BootTime::default() + Duration::from_secs(30), None);
            assert_eq!(server.is_uptime_awaited(), is_awaited);
        }
    }

    #[test]
    fn only_an_uptime_shorter_than_the_time_since_shows_a_boot() {
        let has_booted = |seconds| {
            let requested_at = BootTime::new(Duration::from_secs(300));
            let uptime = Some(Uptime { requested_at, uptime: Duration::from_secs(seconds) });
            OldServer { uptime, ..OldServer::default() }.has_booted_since(BootTime::new(Duration::ZERO))
        };
        assert!(has_booted(20));
        assert!(!has_booted(9_000));
        assert!(!has_booted(300), "equal ages count as not rebooted");
    }
}
