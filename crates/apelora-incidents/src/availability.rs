//! Adds up the downtime of each server and instance.

use std::collections::{BTreeMap, BTreeSet};

use apelora_api::{Availability, Downtime, Downtimes, PERIOD_DAYS, StillDown, WatchedPeriod};
use apelora_fencing::MemberName;
use apelora_status::outage::{Cause, Gap, Outage, UnixTime};

use crate::clock::iso;

const DAY_SECS: u64 = 86_400;
/// The length of the longest period.
pub const YEAR_SECS: u64 = 365 * DAY_SECS;

/// What the availability is computed from.
#[derive(Clone, Copy, Debug)]
pub struct AvailabilityInput<'a> {
    /// The end of all periods.
    pub now: UnixTime,
    /// Since when the outages and gaps are complete; `None` if the cluster was never watched.
    pub known_since: Option<UnixTime>,
    /// The outages of the last year, including those that have not ended.
    pub outages: &'a Spans,
    /// The times of the last year in which the cluster was not watched.
    pub gaps: &'a [Gap],
    /// The names of the members.
    pub members: &'a [&'a str],
    /// The project and name of each instance.
    pub instances: &'a [(&'a str, &'a str)],
    /// Those of them that do not run, and that nobody has stopped since they last ran.
    pub interrupted: &'a [(&'a str, &'a str)],
}

/// One time in which something was down.
#[derive(Clone, Copy, Debug)]
struct Span {
    from: UnixTime,
    until: UnixTime,
    /// The part before this time is planned.
    unplanned_from: UnixTime,
    /// Why it did not end with a return.
    still: Option<StillDown>,
}

/// When each server and instance was down. It needs a fraction of the memory of the outages themselves.
#[derive(Debug, Default)]
pub struct Spans {
    servers: BTreeMap<MemberName, Vec<Span>>,
    /// By project and name.
    instances: BTreeMap<(String, String), Vec<Span>>,
}

impl Spans {
    /// Adds an outage, which need not have ended.
    pub fn add(&mut self, outage: Outage) {
        let is_in_doubt = outage.is_in_doubt();
        let unplanned_from = match outage.cause {
            Cause::Unplanned => 0,
            Cause::Planned(_) => UnixTime::MAX,
            Cause::Overrun(at) => at,
        };
        let span = |from, until: Option<UnixTime>| Span {
            from,
            until: until.unwrap_or(UnixTime::MAX),
            unplanned_from,
            still: until.is_none().then_some(StillDown::Down),
        };
        if let Some(server) = outage.server {
            self.servers.entry(outage.member).or_default().push(span(server.from, server.until));
        }
        for it in outage.instances.into_iter().filter(|_| !is_in_doubt) {
            let mut span = span(it.from, it.until());
            span.still = span.still.or(it.is_left_stopped().then_some(StillDown::LeftStopped));
            self.instances.entry((it.project, it.name)).or_default().push(span);
        }
    }
}

impl FromIterator<Outage> for Spans {
    fn from_iter<I: IntoIterator<Item = Outage>>(outages: I) -> Self {
        let mut spans = Self::default();
        outages.into_iter().for_each(|outage| spans.add(outage));
        spans
    }
}

/// Returns the downtime of the last 30, 90 and 365 days.
pub fn availability(input: &AvailabilityInput<'_>) -> Availability {
    let now = input.now;
    let since = input.known_since.unwrap_or(now).min(now);
    let starts = PERIOD_DAYS.map(|days| (days, now.saturating_sub(u64::from(days) * DAY_SECS).max(since)));
    let mut servers: BTreeMap<_, &[Span]> = input.members.iter().map(|name| (*name, &[][..])).collect();
    servers.extend(input.outages.servers.iter().map(|(name, spans)| (name.as_str(), &spans[..])));
    let mut instances: BTreeMap<_, &[Span]> = input.instances.iter().map(|id| (*id, &[][..])).collect();
    instances.extend(input.outages.instances.iter().map(|(id, spans)| ((&*id.0, &*id.1), &spans[..])));
    let interrupted: BTreeSet<_> = input.interrupted.iter().copied().collect();
    let describe = |project: Option<&str>, name: &str, spans: &[Span]| {
        let still = spans.iter().max_by_key(|span| span.until).and_then(|span| span.still).filter(|still| {
            *still == StillDown::Down || project.is_some_and(|project| interrupted.contains(&(project, name)))
        });
        let mut spans: Vec<_> =
            spans.iter().map(|span| Span { until: span.until.min(now), ..*span }).collect();
        spans.sort_by_key(|span| span.from);
        let periods = starts.iter().map(|(days, start)| Downtime { days: *days, ..add_up(&spans, *start) });
        Downtimes {
            project: project.map(str::to_owned),
            name: name.to_owned(),
            periods: periods.collect(),
            still,
        }
    };
    let watched = |&(days, start): &(u16, UnixTime)| {
        let not_watched_secs = not_watched_secs(input.gaps, start, now);
        let unknown_secs = u64::from(days) * DAY_SECS - (now - start);
        WatchedPeriod { days, watched_secs: now - start - not_watched_secs, not_watched_secs, unknown_secs }
    };
    Availability {
        known_since: input.known_since.map(iso),
        periods: starts.iter().map(watched).collect(),
        servers: servers.into_iter().map(|(name, spans)| describe(None, name, spans)).collect(),
        instances: instances
            .into_iter()
            .map(|((project, name), spans)| describe(Some(project), name, spans))
            .collect(),
    }
}

/// Adds up the parts of `gaps` between `start` and `now`.
pub fn not_watched_secs(gaps: &[Gap], start: UnixTime, now: UnixTime) -> u64 {
    let span = |gap: &Gap| Span { from: gap.from, until: gap.until.min(now), unplanned_from: 0, still: None };
    let mut gaps: Vec<_> = gaps.iter().map(span).collect();
    gaps.sort_by_key(|gap| gap.from);
    add_up(&gaps, start).unplanned_secs
}

/// Says how many instances had unplanned downtime in `period`, and what is still down.
pub fn availability_sentences(all: &Availability, period: &WatchedPeriod) -> String {
    let failed =
        |rows: &[Downtimes]| rows.iter().filter(|it| it.within(period.days).unplanned_secs > 0).count();
    let past = match failed(&all.instances) {
        0 if period.not_watched_secs > 0 => {
            "No unplanned downtime of an instance is known, but Apelora was not always monitoring.".to_owned()
        }
        0 if failed(&all.servers) > 0 => {
            "No unplanned downtime of an instance is known, but not every server was always online."
                .to_owned()
        }
        0 => "Apelora saw no unplanned downtime of an instance.".to_owned(),
        1 => "1 instance had unplanned downtime.".to_owned(),
        count => format!("{count} instances had unplanned downtime."),
    };
    let present = |rows: &[Downtimes], noun: &str, still: StillDown, word: &str| match rows
        .iter()
        .filter(|it| it.still == Some(still))
        .count()
    {
        0 => String::new(),
        1 => format!(" 1 {noun} is still {word}."),
        count => format!(" {count} {noun}s are still {word}."),
    };
    [
        past,
        present(&all.instances, "instance", StillDown::Down, "down"),
        present(&all.instances, "instance", StillDown::LeftStopped, "stopped"),
        present(&all.servers, "server", StillDown::Down, "offline"),
    ]
    .concat()
}

/// Adds up the parts of `spans` after `start`. They are sorted by their starts, and an overlap counts once.
fn add_up(spans: &[Span], start: UnixTime) -> Downtime {
    let (mut sum, mut counted_until) = (Downtime::default(), start);
    for span in spans {
        let from = span.from.max(counted_until);
        if span.until > from {
            let change = span.unplanned_from.clamp(from, span.until);
            sum.outages += 1;
            sum.planned_secs += change - from;
            sum.unplanned_secs += span.until - change;
            counted_until = span.until;
        }
    }
    sum
}
