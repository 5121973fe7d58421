//! Hashes a supervisor's state in canonical form, for the exhaustive tests.
//!
//! If two states have the same hash, the supervisor behaves the same in both. Each timestamp is converted to
//! an age, and the age is capped once it exceeds every limit it is compared with. The hash omits ticket
//! numbers, record ids, evidence and display-only data. All structs are destructured completely, so a new
//! field causes a compile error until it is handled here.

use std::hash::{Hash, Hasher};
use std::time::Duration;

use crate::limits::Limits;
use crate::name::{MemberName, RecordId};
use crate::power_off::dialogue::{AfterRequest, Dialogue, DialogueStep, LastReading, RequestState};
use crate::power_off::{LostCommit, Permit, Phase, PowerOff, PowerOffPlan};
use crate::proof::{OffStreak, SendReport};
use crate::read_session::{ReadSession, ReadSessions};
use crate::reason::ReasonCode;
use crate::record::MemberRow;
use crate::supervisor::{LatestPass, Supervisor};
use crate::time::BootTime;
use crate::tracker::{MemberTracker, Reachability, TrackedMember};
use crate::view::{ClusterView, ListedStatus};
use crate::watch::Watch;
use crate::write::Write;
use crate::write_queue::{PendingWrites, WriteQueue};

/// Receives the parts of a supervisor's state for hashing.
///
/// Each member's data is hashed separately, to recognize two states that differ only in which member has
/// which role.
pub trait StateSink {
    /// Hashes a value that does not belong to a particular member.
    fn add(&mut self, part: impl Hash);
    /// Hashes a value that belongs to `member`.
    fn add_for(&mut self, member: &MemberName, part: impl Hash);
    /// Returns the position of `record` in the store, which is hashed instead of the record's id.
    fn record(&self, record: RecordId) -> u64;
}

/// The current time, with helpers that convert a timestamp to an age or to the time remaining.
#[derive(Clone, Copy)]
struct RelativeClock(BootTime);

impl RelativeClock {
    /// The time since `at`, capped at `most`.
    fn age(self, at: BootTime, most: Duration) -> u64 {
        nanos(self.0.since(at).min(most))
    }

    /// The time until `at`, capped at `most`; zero if it has passed.
    fn left(self, at: BootTime, most: Duration) -> u64 {
        nanos(at.since(self.0).min(most))
    }

    fn option_left(self, at: Option<BootTime>, most: Duration) -> u64 {
        at.map_or(0, |at| 1 + self.left(at, most))
    }
}

fn nanos(d: Duration) -> u64 {
    u64::try_from(d.as_nanos()).unwrap_or(u64::MAX)
}

impl Supervisor {
    /// Feeds `c` with all state that affects the supervisor's future behaviour.
    pub fn hash_state(&self, at: BootTime, c: &mut impl StateSink) {
        let Self {
            limits,
            settings: _,
            leadership,
            acts_from,
            over,
            last_ticket: _,
            awaited_pass,
            next_pass_at,
            stale_passes,
            tracker,
            lease_watch: _,
            writes,
            power_off,
            sessions,
            drill: _,
            latest,
            wake_at,
            renewal_requested_at,
        } = self;
        let now = RelativeClock(at);
        c.add((
            *over,
            now.left(leadership.deadline, limits.lease_ttl),
            now.left(*acts_from, limits.lease_margin),
        ));
        let passing = awaited_pass
            .map(|(ticket, began)| (ticket > *stale_passes, now.age(began, limits.pass_deadline)));
        c.add((
            passing,
            now.left(*next_pass_at, limits.pass_interval),
            now.option_left(*wake_at, limits.pass_deadline),
        ));
        c.add(renewal_requested_at.is_some_and(|at| now.0.since(at) < limits.lease_statement));
        self.hash_tracker(tracker, now, c);
        hash_write_queue(writes, c);
        if let Some(power_off) = power_off {
            hash_power_off(power_off, awaited_pass.map(|(ticket, _)| ticket), now, limits, c);
        }
        let ReadSessions { by_ticket } = sessions;
        for ReadSession { member, purpose, entry: _, is_open } in by_ticket.values() {
            c.add_for(member, ("session", purpose, is_open));
        }
        if let Some(latest) = latest {
            hash_latest(latest, c);
        }
    }

    fn hash_tracker(
        &self,
        MemberTracker { members, series_view_at, latest_view_at: _, database_leader: _ }: &MemberTracker,
        now: RelativeClock,
        c: &mut impl StateSink,
    ) {
        let limits = &self.limits;
        c.add(series_view_at.map(|at| now.age(at, limits.pass_gap() + limits.permit_valid)));
        // Offline durations are compared with the grace period. Once they exceed it, only their order
        // matters.
        let length = |tracked: &TrackedMember| Some(series_view_at.as_ref()?.since(tracked.offline_since?));
        let ripe: Vec<_> = members.values().filter_map(length).filter(|l| *l >= limits.fence_after).collect();
        for (member, tracked) in members {
            // `last_audited` is left out: it only controls when a refusal is audited again.
            let TrackedMember {
                offline_since,
                online_since: _,
                away_since,
                bmc_pause,
                last_audited: _,
                watch,
                off_at,
                power_back_at,
                rechecked_at,
                reachability,
                unlocked_at,
                swap_suspect,
            } = tracked;
            if swap_suspect.is_some() {
                c.add_for(member, "may be swapped");
            }
            if let Some(at) = unlocked_at.filter(|at| now.0.since(*at) <= limits.unlock_pause) {
                c.add_for(member, ("unlocked", now.age(at, limits.unlock_pause)));
            }
            let offline = length(tracked).map(|l| nanos(l.min(limits.fence_after)));
            let elders = length(tracked).map(|l| ripe.iter().filter(|other| **other > l).count());
            let begun = offline_since.map(|at| now.age(at, limits.fence_after));
            let pause = bmc_pause.map(|(_, until)| now.left(until, limits.pause_credential));
            c.add_for(
                member,
                ("track", offline, elders.filter(|_| ripe.len() > 1), begun, pause, rechecked_at.is_some()),
            );
            let read = rechecked_at.max(off_at).map(|at| now.age(at, limits.recheck_every));
            // The time at which a member fell silent matters only relative to earlier power-offs.
            let silence = match reachability {
                Reachability::Silent { since, answered } => {
                    let with = self.sends_before(*since);
                    Some((answered, with, (with > 0).then(|| now.age(*since, limits.silent_after_send))))
                }
                Reachability::Answers | Reachability::Unknown => None,
            };
            let reachability = (silence, std::mem::discriminant(&tracked.reachability));
            if let Some(at) = power_back_at {
                c.add_for(member, ("power back", now.age(*at, limits.recheck_every)));
            }
            let off_since = (away_since.is_some(), off_at.is_some(), off_at > away_since);
            c.add_for(member, (off_since, read, reachability));
            if let Some(Watch { streak, next_read_at, entry: _ }) = watch {
                c.add_for(
                    member,
                    ("watch", now.left(*next_read_at, limits.watch_every), hash_streak(streak, now, limits)),
                );
            }
        }
    }

    /// Counts the power-offs sent shortly before `since`, the time at which a member fell silent.
    fn sends_before(&self, since: BootTime) -> usize {
        let Some(latest) = &self.latest else { return 0 };
        let sent = latest.stored.sends.iter().map(|send| latest.judged_at.earlier(send.age));
        sent.filter(|at| since >= *at && since.since(*at) <= self.limits.silent_after_send).count()
    }
}

fn hash_streak(streak: &OffStreak, now: RelativeClock, limits: &Limits) -> u64 {
    // The time until a second reading of Off counts; zero if it would count now.
    now.option_left(streak.second_from(limits), limits.off_gap_watched)
}

/// Returns how a power-off that ends with `reason` affects later decisions.
///
/// The first value is how long the BMC must not be used. The second is whether a person's confirmation ended
/// the power-off.
fn reason_effects(reason: ReasonCode) -> (Option<Duration>, bool) {
    (PowerOff::pause_after(reason, &Limits::PRODUCTION), reason == ReasonCode::PersonConfirmed)
}

fn hash_write(write: &Write, c: &mut impl StateSink) {
    c.add(std::mem::discriminant(write));
    match write {
        Write::Observed(seen) => {
            seen.iter().for_each(|o| c.add_for(&o.member, ("observed", std::mem::discriminant(&o.seen))));
        }
        Write::Boots(signs) => signs.iter().for_each(|(member, sign)| c.add_for(member, ("boots", sign))),
        Write::Cluster(_) | Write::Bound(_) => {}
        Write::Intent(intent) => c.add_for(&intent.member, ("intent", c.record(intent.record))),
        Write::Permit(request) => c.add(c.record(request.record())),
        Write::Adopt(record) | Write::ReadBack(record) => c.add(c.record(*record)),
        Write::Final(last) => {
            c.add((
                c.record(last.record),
                last.outcome,
                last.sent,
                last.proof.is_some(),
                reason_effects(last.reason),
            ));
        }
        Write::Proof(new) => c.add_for(&new.member, ("proof", new.incarnation)),
        Write::Withdraw(w) => c.add_for(&w.member, ("withdraw", w.incarnation)),
        Write::Refused(refusals) => refusals.iter().for_each(|r| c.add_for(&r.member, "refused")),
        Write::Checked(checks) => checks.iter().for_each(|k| c.add_for(&k.member, ("checked", k.found))),
        Write::RecoveryStarted { member, incarnation } => c.add_for(member, ("recovery", incarnation)),
        Write::SeenAlive { member, incarnation, kind } => {
            c.add_for(member, ("seen alive", incarnation, kind));
        }
    }
}

fn hash_write_queue(WriteQueue { pending, in_flight, must_read_again }: &WriteQueue, c: &mut impl StateSink) {
    let PendingWrites {
        record,
        observed,
        boots,
        bound: _,
        cluster,
        proofs,
        withdrawals,
        intent,
        checks,
        refusals,
    } = pending;
    c.add((*must_read_again, in_flight.is_some(), record.is_some(), checks.len(), cluster.is_some()));
    for write in in_flight.iter().map(|(_, write)| write).chain(record) {
        hash_write(write, c);
    }
    observed
        .iter()
        .for_each(|(member, seen)| c.add_for(member, ("to observe", std::mem::discriminant(seen))));
    boots.iter().for_each(|(member, sign)| c.add_for(member, ("to boot", sign)));
    proofs.iter().for_each(|(member, new)| c.add_for(member, ("to prove", new.incarnation)));
    withdrawals.iter().for_each(|w| c.add_for(&w.member, ("to withdraw", w.incarnation)));
    refusals.iter().for_each(|r| c.add_for(&r.member, "to refuse"));
    if let Some((intent, _)) = intent {
        c.add_for(&intent.member, "to intend");
    }
}

fn hash_power_off(
    power_off: &PowerOff,
    awaited_pass: Option<crate::name::Ticket>,
    now: RelativeClock,
    limits: &Limits,
    c: &mut impl StateSink,
) {
    let PowerOff { record, member, incarnation, map, started_at, seen_alive, evidence: _, phase } = power_off;
    c.add_for(member, ("power_off", c.record(*record), incarnation));
    c.add((map.as_bytes(), seen_alive, std::mem::discriminant(phase)));
    // For a record adopted from an earlier leader, the BMC is polled only for a limited time.
    let adopted_for = now.age(*started_at, limits.readback_deadline);
    match phase {
        Phase::CommittingIntent(plan) | Phase::OpeningSession(plan, _) => hash_plan(plan, c),
        Phase::AwaitingPass { plan, session: _, after } => {
            hash_plan(plan, c);
            c.add(awaited_pass.is_some_and(|ticket| ticket > *after));
        }
        Phase::CommittingPermit { plan, session: _, permit } => {
            hash_plan(plan, c);
            c.add(hash_permit(permit, now, limits));
        }
        Phase::CommittingAdoption(entry) => c.add((entry.is_some(), adopted_for)),
        Phase::InDialogue(dialogue) => hash_dialogue(dialogue, now, limits, c),
        Phase::ReadingBack(lost) => {
            c.add(std::mem::discriminant(lost));
            match lost {
                LostCommit::Preparation => {}
                LostCommit::Adoption(entry) => c.add((entry.is_some(), adopted_for)),
                LostCommit::Final(last) => hash_write(&Write::Final(last.clone()), c),
            }
        }
        Phase::CommittingFinal(last) => hash_write(&Write::Final(last.clone()), c),
    }
}

fn hash_plan(PowerOffPlan { entry: _, dry_run, was_off }: &PowerOffPlan, c: &mut impl StateSink) {
    c.add((dry_run, was_off));
}

fn hash_permit(
    permit: &Permit,
    now: RelativeClock,
    limits: &Limits,
) -> Result<u64, (Option<Duration>, bool)> {
    permit.map(|until| now.left(until, limits.permit_valid)).map_err(reason_effects)
}

fn hash_dialogue(dialogue: &Dialogue, now: RelativeClock, limits: &Limits, c: &mut impl StateSink) {
    let Dialogue { entry: _, step, request, last_reading } = dialogue;
    let waits = match step {
        DialogueStep::Opening(_) | DialogueStep::Reading(_) => None,
        DialogueStep::Sending { session: _, reads_off } => Some(u64::from(*reads_off)),
        DialogueStep::Waiting(_, at) => Some(now.left(*at, limits.readback_slow)),
    };
    let last = match last_reading {
        LastReading::None => None,
        LastReading::Power(power) => Some(Ok(*power)),
        LastReading::Failed(reason) => Some(Err(reason_effects(*reason))),
    };
    c.add((std::mem::discriminant(step), step.session().is_some(), waits, last));
    c.add(std::mem::discriminant(request));
    match request {
        RequestState::Permitted { permit, was_off } => c.add((hash_permit(permit, now, limits), was_off)),
        RequestState::Sent { permit, tries, last, was_off, after: _ } => {
            let SendReport { began: _, ended, answer, detail: _ } = last;
            let ended = now.age(*ended, limits.readback_fast_for);
            c.add((hash_permit(permit, now, limits), tries, was_off, answer, ended));
        }
        RequestState::Adopted(_) => {}
    }
    if let Some(AfterRequest { streak, read_off, read_until }) = request.after() {
        let left = now.left(*read_until, limits.readback_deadline);
        c.add((hash_streak(streak, now, limits), read_off, left));
    }
}

fn hash_latest(
    LatestPass { view, healing, stored, map, world: _, decision: _, judged_at: _ }: &LatestPass,
    c: &mut impl StateSink,
) {
    c.add((healing, map.sha().map(|sha| *sha.as_bytes())));
    for listed in view.iter().flat_map(ClusterView::members) {
        c.add_for(&listed.name, ("listed", listed.status == ListedStatus::Offline, listed.status.is_alive()));
    }
    for (member, row) in &stored.members {
        let MemberRow { incarnation, online, boot, heartbeat, .. } = row;
        let standing = row.standing_proof().map(|p| (p.kind, p.recovery_started));
        c.add_for(
            member,
            ("row", incarnation, online, standing, std::mem::discriminant(boot), heartbeat.is_some()),
        );
    }
}

/// Hashes the state with one hasher for each member.
#[derive(Clone, Debug)]
pub struct StateHashers<H> {
    /// The hasher for values that do not belong to a particular member.
    pub common: H,
    /// One hasher per member, for the values that belong to that member.
    pub members: Vec<(MemberName, H)>,
    /// The ids of the stored records, oldest first.
    pub records: Vec<RecordId>,
}

impl<H: Hasher> StateSink for StateHashers<H> {
    fn add(&mut self, part: impl Hash) {
        part.hash(&mut self.common);
    }

    fn add_for(&mut self, member: &MemberName, part: impl Hash) {
        if let Some((_, h)) = self.members.iter_mut().find(|(m, _)| m == member) {
            part.hash(h);
        }
    }

    fn record(&self, record: RecordId) -> u64 {
        self.records.iter().rev().position(|r| *r == record).map_or(u64::MAX, |p| p as u64)
    }
}
