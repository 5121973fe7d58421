//! The model for exhaustive tests: two real supervisors in a simulated environment.
//!
//! The environment has servers, BMCs, the cluster's member list, the database and a person. Time advances in
//! ticks, and a tick may occur at any moment. The time limits are scaled down to a few ticks and satisfy the
//! same constraints as in production. The required ten minutes between two power-offs pass in a single step,
//! which may also occur at any moment.

use std::hash::Hash;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::time::Duration;

use crate::{Standby, Supervisor};
use apelora_fencing::bmc_map::MapState;
use apelora_fencing::memory_store::MemoryStore;
use apelora_fencing::proof::{PermitRequest, SendReport};
use apelora_fencing::write::Write;
use apelora_fencing::{BootTime, Epoch, HolderId, Limits, MemberName, Ticket};
use uuid::Uuid;

pub(super) const TICK: Duration = Duration::from_secs(1);
pub(super) const WORKERS: usize = 2;
/// How many ticks a restarted BMC falsely reads Off. This is shorter than the gap between two watch readings.
pub(super) const FALSE_OFF_TICKS: u8 = 2;

pub(super) fn ticks(n: u32) -> Duration {
    TICK * n
}

/// Returns scaled-down limits for the model, with durations in whole ticks.
pub(crate) fn limits() -> Limits {
    let never = ticks(1_000);
    Limits {
        pass_interval: ticks(1),
        pass_deadline: ticks(2),
        fence_after: ticks(2),
        fence_after_min: ticks(2),
        lease_ttl: ticks(4),
        lease_renewal: ticks(1),
        lease_statement: Duration::ZERO,
        lease_margin: ticks(1),
        permit_valid: ticks(1),
        send_deadline: ticks(1),
        open_deadline: ticks(1),
        read_deadline: ticks(1),
        max_sends_per_permit: 2,
        readback_fast: ticks(1),
        readback_fast_for: Duration::ZERO,
        readback_slow: ticks(1),
        readback_deadline: ticks(3),
        off_gap_sent: ticks(1),
        off_gap_watched: ticks(2),
        off_hold: Duration::ZERO,
        off_lag: Duration::ZERO,
        patience: never,
        daemon_start: never,
        pause_retry: ticks(1),
        pause_refused: ticks(1),
        pause_credential: ticks(1),
        loop_guard: never,
        drill_pause: never,
        drill_round: never,
        slow_recheck_interval: ticks(2),
        max_concurrent_reads: 8,
        distrust_after: ticks(2),
        recheck_interval: ticks(1),
        boot_time: never,
        cluster_away_after: ticks(4),
        silent_after_send: ticks(2),
        heartbeat_round: ticks(1),
        unlock_pause: ticks(1),
        audit_repeat_interval: never,
    }
}

/// How many times each kind of event may happen in one sequence of actions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Budget {
    pub(crate) failures: u8,
    pub(crate) returns: u8,
    pub(crate) false_offline: u8,
    pub(crate) crashes: u8,
    pub(crate) hangs: u8,
    pub(crate) lost_answers: u8,
    /// How many times a BMC may falsely read Off for a while although its server is running.
    pub(crate) lies: u8,
    /// How many times a BMC may stop answering for a while.
    pub(crate) mute_bmcs: u8,
    /// How many times the database may become unavailable.
    pub(crate) databases: u8,
    /// How many times the whole cluster may lose power.
    pub(crate) outages: u8,
    pub(crate) persons: u8,
    pub(crate) edits: u8,
    pub(crate) locks: u8,
    pub(crate) loops: u8,
    pub(crate) epochs: u8,
    /// Power-off requests that the BMC ignores or carries out late.
    pub(crate) bad_sends: u8,
}

/// The parameters of one exploration.
pub(crate) struct Exploration {
    pub(crate) members: usize,
    /// The number of members that may fail: those with an index below this value.
    pub(crate) failing_members: usize,
    pub(crate) budget: Budget,
    pub(crate) own_hosts: bool,
    /// Whether a worker may stall between checking the permit and sending the power-off request.
    ///
    /// No power-based fencing can prevent such a stall.
    pub(crate) stalls: bool,
    /// Whether the BMC map entries of the first two members are swapped. In that case, the model provides no
    /// hardware UUIDs that could reveal the swap.
    pub(crate) swapped: bool,
    /// Whether the cluster reports the last heartbeat of a member that is down.
    pub(crate) reports_heartbeats: bool,
    /// Whether all operations except power-off requests and boots complete instantly.
    pub(crate) quick: bool,
    /// How many ticks a boot takes. With 0, servers boot instantly, so no BMC reading can observe the boot.
    pub(crate) boots: u32,
    /// Whether states count as equal if they differ only by a renaming of members or workers.
    pub(crate) symmetric: bool,
    pub(crate) names: Vec<MemberName>,
    pub(crate) maps: [MapState; 2],
    pub(crate) limits: Limits,
}

impl Exploration {
    /// Makes operations instantaneous, except for power-off requests and server boots.
    ///
    /// A boot lasts longer than the gap between two BMC readings, so it cannot go unnoticed.
    pub(crate) fn quick(mut self) -> Self {
        self.quick = true;
        self.boots = if self.budget.databases > 0 { 5 } else { 3 };
        self
    }

    /// Swaps the BMC map entries of the first two members.
    pub(crate) fn swapped(self) -> Self {
        let mut machines = self.names.clone();
        machines.swap(0, 1);
        let maps = [0, 1].map(|edit| crate::data::swapped_lab_map(&self.names, &machines, edit));
        Self { swapped: true, symmetric: false, maps, ..self }
    }

    pub(crate) fn new(members: usize, failing_members: usize, budget: Budget) -> Self {
        let names: Vec<_> =
            ["a", "b", "c", "d", "e"][..members].iter().map(|n| MemberName::from(*n)).collect();
        let maps = [0, 1].map(|edit| crate::data::lab_map(&names, edit));
        let limits = limits();
        assert_eq!(limits.violated_constraint(), None, "the scaled limits keep the relations");
        Self {
            members,
            failing_members,
            budget,
            own_hosts: false,
            stalls: false,
            swapped: false,
            reports_heartbeats: true,
            quick: false,
            boots: 0,
            symmetric: failing_members == members,
            names,
            maps,
            limits,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Server {
    pub(super) power: Power,
    /// Whether the server sends heartbeats and answers, that is, it is running, not hung and not cut off.
    pub(super) alive: bool,
    /// Whether the cluster lists the server as Online.
    pub(super) online: bool,
    /// Whether an instance is located on the server.
    pub(super) occupied: bool,
    /// A counter that stands in for the time of the last heartbeat. It increases each time the server comes
    /// back Online.
    pub(super) heartbeat: u8,
    /// A power-off that the BMC accepted but has not carried out yet.
    pub(super) off_later: Option<PendingOffReading>,
    /// Whether the server's BMC does not answer.
    pub(super) bmc_mute: bool,
    /// For how many more ticks the BMC reads Off regardless of the real power state.
    pub(super) lies: u8,
    /// Whether the BMC's last reading wrongly reported Off.
    pub(super) read_false_off: bool,
    /// The number of ticks until the cluster may list a recovered server as Online again.
    pub(super) ticks_until_listed: Option<u8>,
    /// Whether the server has been off at any time since it was last Online.
    ///
    /// This is set when its BMC reads Off, and when the whole cluster loses power.
    pub(super) was_off: bool,
    /// Whether a person has confirmed that the server is off, but no worker has seen the confirmation yet.
    pub(super) has_unseen_confirmation: bool,
    /// Whether a power-off request was sent since the latest intent for this server.
    pub(super) requested: bool,
    /// Whether a power-off was permitted within the last ten minutes.
    ///
    /// The flag is cleared when the member is listed as Online again, or when it is certain that nothing was
    /// sent.
    pub(super) sent_lately: bool,
    /// How many ticks of a grace period it has yet to be listed as Offline. Always 0 where no standby watches.
    pub(super) grace_left: Duration,
}

/// The real state of a server, whatever the cluster or its BMC reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Power {
    Off,
    /// The server has been booting for the given number of ticks. Its instances are not running yet.
    Boots(u32),
    /// The server's instances are running. This includes a server that is hung or cut off from the network.
    Runs,
}

/// What a BMC reports between accepting a power-off and carrying it out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum PendingOffReading {
    Truth,
    Off,
}

impl Server {
    pub(super) fn runs(&self) -> bool {
        self.power == Power::Runs
    }

    /// Whether the server's BMC reads Off.
    pub(super) fn reads_off(&self) -> bool {
        self.power == Power::Off || self.lies > 0 || self.off_later == Some(PendingOffReading::Off)
    }
}

/// An operation that a worker carries out.
#[derive(Clone, Debug)]
pub(super) enum Operation {
    Pass(Ticket, BootTime),
    Commit(Ticket, Write),
    Open(Ticket, usize),
    Read(Ticket, usize),
    Send(Ticket, usize),
    /// The permit was checked, but sending the power-off request has not begun.
    Stalled(Ticket, usize),
    /// The power-off request was sent, but its result is held back while the worker's loop is frozen.
    Report(Ticket, usize, SendReport),
}

#[derive(Clone, Debug)]
pub(super) struct Task {
    pub(super) operation: Operation,
    /// Whether a tick has passed since the operation started. If so, the operation must end before the next
    /// tick.
    pub(super) late: bool,
}

/// The result of a pass. `offline` is a bit mask of the Offline members.
#[derive(Clone, Copy, Debug)]
pub(super) struct PassSnapshot {
    pub(super) requested_at: BootTime,
    pub(super) offline: u8,
    /// The version of the map.
    pub(super) map: usize,
}

#[derive(Clone, Debug)]
pub(super) struct Worker {
    pub(super) supervisor: Option<Supervisor>,
    pub(super) standby: Standby,
    pub(super) epoch: Epoch,
    pub(super) hung: bool,
    pub(super) tasks: Vec<Task>,
    /// Open BMC sessions.
    pub(super) sessions: Vec<(Ticket, usize)>,
    pub(super) permit: Option<PermitRequest>,
    pub(super) wake: Option<BootTime>,
    /// The last finished pass.
    pub(super) last_pass: Option<PassSnapshot>,
    pub(super) barred: bool,
}

/// A copy-on-write part of a state, shared with the successor states.
#[derive(Clone, Debug)]
pub(crate) struct Shared<T>(Arc<T>);

impl<T> Shared<T> {
    pub(super) fn new(part: T) -> Self {
        Self(Arc::new(part))
    }
}

impl<T> Deref for Shared<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T: Clone> DerefMut for Shared<T> {
    fn deref_mut(&mut self) -> &mut T {
        Arc::make_mut(&mut self.0)
    }
}

#[derive(Clone, Debug)]
pub(crate) struct State {
    pub(super) now: BootTime,
    pub(super) servers: Vec<Server>,
    /// The time of each server's last heartbeat.
    pub(super) heartbeat_times: Vec<BootTime>,
    pub(super) database: bool,
    pub(super) store: Shared<MemoryStore>,
    pub(super) workers: [Shared<Worker>; WORKERS],
    pub(super) budget: Budget,
    pub(super) map: usize,
    pub(super) ids: u128,
    pub(super) reached: u64,
    pub(super) violation: Option<String>,
}

/// The actions that lead from one state of the model to the next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Tick,
    LoopPasses,
    Hang(usize),
    PowerLoss(usize),
    Outage,
    SwitchOn(usize),
    Booted(usize),
    FalseOffline(usize),
    ViewCatchesUp(usize),
    LateOff(usize),
    BmcLies(usize),
    BmcMute(usize),
    BmcBack(usize),
    DatabaseGoes,
    DatabaseBack,
    Person(usize),
    Edit,
    Lock(usize),
    Campaign(usize),
    Crash(usize),
    Freeze(usize),
    Thaw(usize),
    Pass(usize),
    Commit(usize, CommitOutcome),
    CommitThenCrash(usize),
    Open(usize, usize),
    Read(usize, usize),
    Send(usize, BmcReaction),
    SendThenCrash(usize),
    Stall(usize),
    Unstall(usize),
    Recover(usize, usize),
    Restart(usize, usize),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CommitOutcome {
    Applied,
    AppliedAnswerLost,
    NotAppliedAnswerLost,
    Unavailable,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BmcReaction {
    Acts,
    ActsUnanswered,
    Ignores,
    ActsLate,
    ActsEarly,
    Fails,
}

/// Situations that the search must reach. Each index is a bit position in `State::reached`.
pub(crate) const COVERAGE_GOALS: [&str; 24] = [
    "a standby shortened the grace period",
    "fenced by power-off",
    "fenced although already off",
    "fenced by watching",
    "adopted",
    "superseded by a person",
    "failed",
    "back online before the send",
    "recovered",
    "map changed under an intent",
    "deposed write refused",
    "locked under an intent",
    "permit expired",
    "restarted",
    "was back unseen",
    "switched on again",
    "boot awaited",
    "another fell silent",
    "limit: a neighbour was switched off by exchanged entries",
    "limit: back in the moment of the power-off",
    "limit: proven off by readings that were not true",
    "limit: started twice, because the BMC does not tell the truth",
    "limit: a restart during which nobody read Off",
    "limit: switched on after a person's word and before its BMC was read",
];

pub(super) fn goal_bit(goal: &str) -> u64 {
    1 << COVERAGE_GOALS.iter().position(|s| *s == goal).expect("a name of the list")
}

impl State {
    pub(super) fn check(&mut self, invariant: &str, holds: bool) {
        if !holds && self.violation.is_none() {
            self.violation = Some(invariant.into());
        }
    }

    /// Reports a violation of `invariant`, unless `applies` says that the limitation `limit` excuses it.
    ///
    /// In both cases, records that the search has reached this limitation.
    pub(super) fn check_known_limit(&mut self, invariant: &str, limit: &str, applies: bool) {
        self.check(invariant, applies);
        self.reached |= goal_bit(limit);
    }

    pub(super) fn db(&self) -> Duration {
        self.now.since_boot()
    }
}

pub(super) fn holder(w: usize) -> HolderId {
    HolderId(Uuid::from_u128(w as u128 + 1))
}

pub(super) fn power_off(s: &mut State, m: usize) {
    stop_heartbeats(s, m);
    s.servers[m] = Server { power: Power::Off, off_later: None, ..s.servers[m] };
}

/// Stops the heartbeats of server `m`. Does nothing if they have already stopped.
pub(super) fn stop_heartbeats(s: &mut State, m: usize) {
    if std::mem::take(&mut s.servers[m].alive) {
        s.heartbeat_times[m] = s.now;
    }
}

impl Task {
    pub(super) fn may_last(&self) -> bool {
        !self.late || matches!(self.operation, Operation::Stalled(..))
    }
}

impl Worker {
    pub(super) fn begin(&mut self, operation: Operation) {
        self.tasks.push(Task { operation, late: false });
    }

    pub(super) fn down(epoch: Epoch) -> Self {
        Self {
            supervisor: None,
            standby: Standby::default(),
            epoch,
            hung: false,
            tasks: Vec::new(),
            sessions: Vec::new(),
            permit: None,
            wake: None,
            last_pass: None,
            barred: false,
        }
    }
}
