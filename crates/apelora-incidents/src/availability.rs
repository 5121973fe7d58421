//! Adds up the downtime of each server and instance.

use std::collections::BTreeMap;

use apelora_api::{Availability, Downtime, Downtimes, PERIOD_DAYS, WatchedPeriod};
use apelora_fencing::MemberName;
use apelora_fencing::outage::{Cause, Gap, Outage, UnixTime};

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
}

/// One time in which something was down.
#[derive(Clone, Copy, Debug)]
struct Span {
    from: UnixTime,
    until: UnixTime,
    /// The part before this time is planned.
    unplanned_from: UnixTime,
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
        };
        if let Some(server) = outage.server {
            self.servers.entry(outage.member).or_default().push(span(server.from, server.until));
        }
        for it in outage.instances.into_iter().filter(|_| !is_in_doubt) {
            let span = span(it.from, it.until());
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
    let describe = |project: Option<&str>, name: &str, spans: &[Span]| {
        let mut spans: Vec<_> =
            spans.iter().map(|span| Span { until: span.until.min(now), ..*span }).collect();
        spans.sort_by_key(|span| span.from);
        let periods = starts.iter().map(|(days, start)| Downtime { days: *days, ..add_up(&spans, *start) });
        Downtimes { project: project.map(str::to_owned), name: name.to_owned(), periods: periods.collect() }
    };
    let mut gaps: Vec<_> = input
        .gaps
        .iter()
        .map(|gap| Span { from: gap.from, until: gap.until.min(now), unplanned_from: 0 })
        .collect();
    gaps.sort_by_key(|gap| gap.from);
    let watched = |&(days, start): &(u16, UnixTime)| {
        let not_watched_secs = add_up(&gaps, start).unplanned_secs;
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
