//! Messages about holds that were placed or released. Overdue work is a finding of the verdict.

use std::time::Duration;

use apelora_maintenance::HoldEvent;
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
        Some(describe_events(&events.iter().map(|(_, event)| event).collect::<Vec<_>>()))
    }
}

fn describe_events(events: &[&HoldEvent]) -> Content {
    // One line for each change that differs in more than the node.
    let mut groups: Vec<(HoldEvent, Vec<&str>)> = Vec::new();
    for event in events {
        let change = HoldEvent { node: String::new(), ..(*event).clone() };
        match groups.iter_mut().find(|(known, _)| *known == change) {
            Some((_, nodes)) => nodes.push(&event.node),
            None => groups.push((change, vec![&event.node])),
        }
    }
    let line = |(change, nodes): &(HoldEvent, Vec<&str>)| {
        let HoldEvent { released, entry_type, user, reason, note, .. } = change;
        let verb = if *released { "Released" } else { "Placed" };
        let (reason, note) = (quoted("Reason", reason.as_deref()), quoted("Note", note.as_deref()));
        format!("{verb} by {user}: {entry_type} on {}.{reason}{note}", list(nodes))
    };
    let holds = |count: usize| if count == 1 { "1 hold".to_owned() } else { format!("{count} holds") };
    let released = events.iter().filter(|event| event.released).count();
    let title = match (events, events.len() - released, released) {
        ([only], _, 0) => format!("Hold placed on {}", only.node),
        ([only], _, _) => format!("Hold released on {}", only.node),
        (_, placed, 0) => format!("{} placed", holds(placed)),
        (_, 0, released) => format!("{} released", holds(released)),
        (_, placed, released) => format!("{} placed, {released} released", holds(placed)),
    };
    Content::new(Topic::HoldsChanged, &title, limited(groups.iter().map(line).collect()))
}

fn quoted(label: &str, text: Option<&str>) -> String {
    text.map(|text| format!(" {label}: \"{text}\"")).unwrap_or_default()
}

fn limited(mut lines: Vec<String>) -> Vec<String> {
    if let more @ 1.. = lines.len().saturating_sub(LINES_MAX) {
        lines.truncate(LINES_MAX);
        lines.push(format!("And {more} more."));
    }
    lines
}
