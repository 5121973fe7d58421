//! Finds the downtime of a member that no leader has seen, from its uptime and its lease agent's report.

use apelora_lease::{Closure, LEASE};
use serde::{Deserialize, Serialize};

use super::tracker::{GAP_SECS, OFFLINE_THRESHOLD_SECS, SampleTime};
use super::{ClosedValve, Gap, Liveness, MemberSample, ServerDowntime, UnixTime, ValveSample};

/// How long after a gap an uptime may still reveal a boot in it. A worker keeps an uptime for 15 minutes.
const BOOT_SEARCH_SECS: u64 = 1_000;

/// What earlier samples have shown of one member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Hindsight {
    /// Whether it was in planned work in the latest sample.
    is_planned: bool,
    /// The time of the latest sample with its uptime, and that uptime in seconds.
    uptime: Option<(UnixTime, u64)>,
    /// The time without watching that may still turn out to hide a boot.
    boot_search: Option<BootSearch>,
    /// When its valve was last reported open, or the member was first seen.
    open_at: UnixTime,
    /// When its valve closed at the earliest, if it has been reported closed since then.
    closed_at: Option<UnixTime>,
    /// The number and the agent's second of the latest closure that was handled.
    closure: Option<(u64, u64)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct BootSearch {
    gap: Gap,
    /// Whether the member was in planned work at either end of the gap.
    is_planned: bool,
}

/// A past downtime of a member.
pub(super) struct PastDowntime {
    pub(super) server: ServerDowntime,
    pub(super) is_planned: bool,
}

const fn key(closure: Closure) -> (u64, u64) {
    (closure.number, closure.from.as_secs())
}

fn found_later(from: UnixTime, until: UnixTime) -> ServerDowntime {
    let until = Some(until);
    ServerDowntime {
        from,
        until,
        is_estimated: true,
        has_stopped: true,
        is_found_later: true,
        ..ServerDowntime::default()
    }
}

impl Hindsight {
    /// Begins to follow a member. Closures that ended before `since` are ignored.
    pub(super) fn new(since: UnixTime) -> Self {
        Self { open_at: since, ..Self::default() }
    }

    /// Notes a time without watching that has just ended.
    pub(super) fn on_gap(&mut self, gap: Gap, member: &MemberSample) {
        let unread =
            self.boot_search.filter(|search| self.uptime.is_none_or(|(at, _)| at <= search.gap.from));
        self.boot_search = Some(BootSearch {
            gap: Gap { from: unread.map_or(gap.from, |search| search.gap.from), ..gap },
            is_planned: self.is_planned || member.is_planned,
        });
    }

    /// Returns what `member` newly shows about its past. `is_away` says that an outage follows its absence.
    pub(super) fn review(
        &mut self,
        time: SampleTime,
        last_gap: Option<Gap>,
        member: &MemberSample,
        is_away: bool,
    ) -> impl Iterator<Item = PastDowntime> + use<> {
        self.is_planned = member.is_planned;
        if let Some(valve) = member.valve.filter(|valve| valve.is_closed && self.closed_at.is_none()) {
            self.closed_at =
                Some(self.new_closure(time, last_gap, valve).map_or(self.earliest(), |it| it.from));
        }
        self.boot_search.take_if(|search| time.now() > search.gap.until + BOOT_SEARCH_SECS);
        // Until then, the downtime may be the beginning of an absence.
        let is_up = matches!(member.liveness, Liveness::Up(_));
        let boot = if is_up { self.boot(time, member) } else { None };
        let closure = if is_up || is_away { self.closure(time, last_gap, member) } else { None };
        self.boot_search.take_if(|_| is_away && is_up);
        boot.into_iter().chain(closure)
    }

    /// The time before which the valve was open. That report may have been older than its sample.
    const fn earliest(&self) -> UnixTime {
        self.open_at.saturating_sub(apelora_lease::QUOTE_VALID.as_secs())
    }

    /// Returns the times of the reported closure, unless it has been handled.
    fn new_closure(
        &self,
        time: SampleTime,
        last_gap: Option<Gap>,
        valve: ValveSample,
    ) -> Option<ClosedValve> {
        let Closure { number, from, until } = valve.closure.filter(|it| Some(key(*it)) != self.closure)?;
        let from = time.start(valve.clock.saturating_sub(from));
        let has_missed_one = match number {
            // An agent that was unheard through a gap and beyond may have restarted, and counts anew.
            1 => last_gap.is_some_and(|gap| self.open_at <= gap.from && gap.until <= from),
            _ => self.closure.is_none_or(|(last, _)| number != last + 1),
        };
        let from = if has_missed_one { self.earliest() } else { from.max(self.earliest()) };
        Some(ClosedValve { from, until: time.end(valve.clock.saturating_sub(until)) })
    }

    fn boot(&mut self, time: SampleTime, member: &MemberSample) -> Option<PastDowntime> {
        let (uptime, booted_at) = (member.uptime?.as_secs(), time.start(member.uptime?));
        let before = self.uptime.replace((time.now(), uptime));
        let BootSearch { gap, is_planned } =
            self.boot_search.take_if(|search| (search.gap.from..=search.gap.until).contains(&booted_at))?;
        // If the uptime has simply gone on, the gap was a step of the database's clock.
        if before.is_some_and(|(_, before)| (before..before + GAP_SECS).contains(&uptime)) {
            return None;
        }
        let up_at = if let Liveness::Up(age) = member.liveness { time.end(age) } else { gap.until };
        let server = found_later(gap.from.saturating_sub(OFFLINE_THRESHOLD_SECS), up_at.max(gap.until));
        Some(PastDowntime { server: ServerDowntime { booted_at: Some(booted_at), ..server }, is_planned })
    }

    fn closure(
        &mut self,
        time: SampleTime,
        last_gap: Option<Gap>,
        member: &MemberSample,
    ) -> Option<PastDowntime> {
        let open = member.valve.filter(|valve| !valve.is_closed)?;
        // An agent that has restarted, as after a bar, remembers nothing.
        let forgotten = self.closed_at.take().map(|from| ClosedValve { from, until: time.now() + 1 });
        let valve = self.new_closure(time, last_gap, open).or(forgotten);
        (self.open_at, self.closure) = (time.now(), open.closure.map(key));
        let valve = valve?;
        // Without watching, the last sign of life is the last renewal of its lease.
        let unwatched = last_gap.filter(|gap| valve.from < gap.until);
        let seen_at = unwatched.map_or(valve.from, |gap| gap.from.saturating_sub(OFFLINE_THRESHOLD_SECS));
        let from = seen_at.clamp(valve.from.saturating_sub(LEASE.as_secs()), valve.from);
        let server = ServerDowntime { valve: Some(valve), ..found_later(from, valve.until) };
        (valve.from < valve.until).then_some(PastDowntime { server, is_planned: false })
    }
}

impl ServerDowntime {
    /// Adds what was found later about the same absence.
    pub(super) fn absorb(&mut self, found: &Self) {
        if let Some(new) = found.valve {
            self.valve = Some(ClosedValve { from: self.valve.map_or(new.from, |old| old.from), ..new });
        }
        // The member may have answered for a moment after that.
        if found.valve.map(|valve| valve.from).or(found.booted_at).is_some_and(|at| at < self.from) {
            (self.from, self.is_estimated) = (found.from, true);
        }
        self.until = self.until.and(self.until.max(found.until));
        (self.booted_at, self.has_stopped) = (self.booted_at.or(found.booted_at), true);
    }
}
