//! Messages about holds that were placed or released, and about plans for windows.
//!
//! Overdue work is a finding of the verdict.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use apelora_maintenance::{HoldChange, HoldEvent, WindowChange};
use serde::{Deserialize, Serialize};

use crate::message::{Content, Topic, list};

/// Maximum number of hold events in one round. A full batch is announced at once.
pub const HOLD_BATCH: usize = 2_000;

/// Events are collected until none has come for this long.
const QUIET: Duration = Duration::from_secs(2);
/// The collection also ends when its first event has waited this long.
const COLLECT_MAX: Duration = Duration::from_secs(60);
/// While events keep coming, the pauses between messages grow. In seconds; the last one repeats.
const PAUSES: [u64; 4] = [3, 15, 60, 300];
/// An event this long after the latest message starts the pauses afresh.
const STREAK_END: Duration = Duration::from_secs(60);
/// Maximum number of lines about single changes in a message.
const LINES_MAX: usize = 8;

/// What was announced about holds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct HoldMemory {
    /// When the latest message about hold events was written, as Unix time.
    announced_at: Duration,
    /// How many messages came shortly before that one.
    streak: usize,
}

impl HoldMemory {
    /// Returns one message about all `events`, once it is time for it.
    pub(crate) fn summarise(&mut self, events: &[(Duration, HoldEvent)], now: Duration) -> Option<Content> {
        let (&(first, _), &(last, _)) = (events.first()?, events.last()?);
        let continues = first < self.announced_at + STREAK_END;
        let pause =
            Duration::from_secs(if continues { PAUSES[self.streak.min(PAUSES.len() - 1)] } else { 0 });
        let is_complete = now.abs_diff(last) >= QUIET || now.abs_diff(first) >= COLLECT_MAX;
        if events.len() < HOLD_BATCH && (!is_complete || now.abs_diff(self.announced_at) < pause) {
            return None;
        }
        (self.announced_at, self.streak) = (now, if continues { self.streak + 1 } else { 0 });
        // Of several moves of a window, only the last is still true.
        let mut moved = BTreeSet::new();
        let is_current = |event: &&HoldEvent| {
            event.change != HoldChange::Window { window: WindowChange::Moved }
                || moved.insert(event.uuid.clone())
        };
        let mut current: Vec<_> = events.iter().rev().map(|(_, event)| event).filter(is_current).collect();
        current.reverse();
        Some(describe_events(&current))
    }
}

fn describe_events(events: &[&HoldEvent]) -> Content {
    // One line for each change that differs in more than the node.
    let mut groups: Vec<(HoldEvent, Vec<&str>)> = Vec::new();
    for event in events {
        let change = HoldEvent { node: String::new(), uuid: String::new(), ..(*event).clone() };
        match groups.iter_mut().find(|(known, _)| *known == change) {
            Some((_, nodes)) => nodes.push(&event.node),
            None => groups.push((change, vec![&event.node])),
        }
    }
    let line = |(event, nodes): &(HoldEvent, Vec<&str>)| {
        let HoldEvent { change, entry_type, user, reason, note, times, reference, .. } = event;
        let lead = match change {
            HoldChange::Entry { released: false } if event.is_automatic => "Started, as planned by",
            HoldChange::Entry { released: true } if event.is_automatic => "Ended, as planned by",
            _ => words(*change).2,
        };
        let reference = reference.as_ref().map(|reference| format!(" {reference}")).unwrap_or_default();
        let times = times.as_ref().map(|times| format!(", {times}")).unwrap_or_default();
        let (reason, note) = (quoted("Reason", reason.as_deref()), quoted("Note", note.as_deref()));
        format!("{lead} {user}: {entry_type}{reference} on {}{times}.{reason}{note}", list(nodes))
    };
    Content::new(Topic::HoldsChanged, &title(events), limited(groups.iter().map(line).collect()))
}

/// Returns the noun and the verb for a title, and the words before the user's name in a line.
const fn words(change: HoldChange) -> (&'static str, &'static str, &'static str) {
    match change {
        HoldChange::Entry { released: false } => ("Hold", "placed", "Placed by"),
        HoldChange::Entry { released: true } => ("Hold", "released", "Released by"),
        HoldChange::Window { window: WindowChange::Planned } => ("Window", "planned", "Planned by"),
        HoldChange::Window { window: WindowChange::Moved } => ("Window", "moved", "Moved by"),
        HoldChange::Window { window: WindowChange::Cancelled } => ("Window", "cancelled", "Cancelled by"),
        HoldChange::Window { window: WindowChange::Missed } => ("Window", "missed", "Missed, and planned by"),
    }
}

/// Returns a title such as "3 holds placed, 1 released, 2 windows planned".
fn title(events: &[&HoldEvent]) -> String {
    if let [only] = events {
        let (noun, verb, _) = words(only.change);
        return format!("{noun} {verb} on {}", only.node);
    }
    let mut counts = BTreeMap::<_, usize>::new();
    for event in events {
        *counts.entry(words(event.change)).or_default() += 1;
    }
    let mut previous = "";
    let part = |((noun, verb, _), count): ((&'static str, &str, &str), usize)| {
        if std::mem::replace(&mut previous, noun) == noun {
            return format!("{count} {verb}");
        }
        format!("{} {verb}", apelora_text::pluralize(count, &noun.to_lowercase()))
    };
    counts.into_iter().map(part).collect::<Vec<_>>().join(", ")
}

fn quoted(label: &str, text: Option<&str>) -> String {
    text.map(|text| format!(" {label}: \"{text}\"")).unwrap_or_default()
}

pub(crate) fn limited(mut lines: Vec<String>) -> Vec<String> {
    if let more @ 1.. = lines.len().saturating_sub(LINES_MAX) {
        lines.truncate(LINES_MAX);
        lines.push(format!("And {more} more."));
    }
    lines
}
