//! The announcer: everything that is said in one round, and to whom.

use std::collections::BTreeSet;
use std::time::Duration;

use apelora_api::{FindingCode, Level, Status};
use apelora_maintenance::HoldEvent;
use apelora_maintenance::entry_types::POWER_LOCK;
use serde::{Deserialize, Serialize};

use crate::database_recoveries::{self, Recovery};
use crate::health::HealthMemory;
use crate::holds::HoldMemory;
use crate::message::Content;
use crate::proofs::{Proof, ProofMemory};
use crate::verdict::{Update, VerdictMemory};
use crate::windows::{RunningWindow, WindowMemory};

/// How long a server that cannot tell waits for another one that can.
const DOUBT_WAIT: Duration = Duration::from_secs(10);

/// A target that takes messages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listener {
    /// The target's id.
    pub id: String,
    /// Whether it gets everything. Otherwise it gets only what needs a person.
    pub everything: bool,
}

/// The facts of one round. Times are Unix time.
#[derive(Clone, Copy, Debug)]
pub struct Input<'a> {
    /// The current time.
    pub now: Duration,
    /// The time since this server last finished a round. It is long after an outage of its database.
    pub stalled_for: Duration,
    /// The verdict.
    pub status: &'a Status,
    /// The hold events that are not yet announced, each with its time, oldest first.
    pub hold_events: &'a [(Duration, HoldEvent)],
    /// The windows that end within [`crate::WINDOW_WARNING`].
    pub ending_windows: &'a [RunningWindow],
    /// Whether Ironic manages the nodes.
    pub is_beside_ironic: bool,
    /// The newest proofs that a member is off, newest first. They must be read before `status`.
    pub proofs: &'a [Proof],
    /// The newest recoveries of the replicated database, newest first.
    pub recoveries: &'a [Recovery],
    /// The targets that take messages.
    pub listeners: &'a [Listener],
}

/// What was last announced. It changes only if something happens, so it is rarely written.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Memory {
    /// The ids of the targets that got their first message.
    greeted: BTreeSet<String>,
    verdict: VerdictMemory,
    health: HealthMemory,
    holds: HoldMemory,
    windows: WindowMemory,
    proofs: ProofMemory,
    /// Since when only servers that cannot tell have made a round.
    doubt_since: Option<Duration>,
}

impl Memory {
    /// Parses a stored memory. If it is empty or unreadable, every target is greeted afresh.
    pub fn from_json(json: &str) -> Self {
        serde_json::from_str(json).unwrap_or_default()
    }

    /// Returns the memory as JSON.
    pub fn to_json(&self) -> String {
        serde_json::to_string(self).unwrap_or_default()
    }
}

/// A message and its recipients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outgoing {
    /// The ids of the targets.
    pub to: Vec<String>,
    /// The message.
    pub content: Content,
}

/// The result of one round.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Announced {
    /// The memory for the next round.
    pub memory: Memory,
    /// The messages, in the order of delivery.
    pub messages: Vec<Outgoing>,
    /// Whether the hold events of the input are dealt with.
    pub covers_hold_events: bool,
}

/// Decides what to tell whom. It is meant to be called about once a second.
pub fn announce(memory: &Memory, input: &Input<'_>) -> Announced {
    let Input { now, status, proofs, listeners, .. } = *input;
    // All servers share the memory. If their verdicts took turns in it, none would last long enough to be sent.
    let doubt_since = (status.level == Level::Unknown).then(|| memory.doubt_since.unwrap_or(now));
    if doubt_since.is_some_and(|since| now.abs_diff(since) < DOUBT_WAIT) {
        let memory = Memory { doubt_since, ..memory.clone() };
        return Announced { memory, messages: Vec::new(), covers_hold_events: false };
    }
    let (known, new): (Vec<&Listener>, Vec<&Listener>) =
        listeners.iter().partition(|listener| memory.greeted.contains(&listener.id));
    let mut memory = if known.is_empty() {
        // Nobody has listened, so the memory is out of date. The greeting announces the present state.
        Memory {
            verdict: VerdictMemory::new(status, now),
            health: HealthMemory::new(status),
            proofs: ProofMemory::new(proofs),
            ..Memory::default()
        }
    } else {
        memory.clone()
    };
    memory.doubt_since = doubt_since;
    memory.greeted = listeners.iter().map(|listener| listener.id.clone()).collect();

    let mut messages = Vec::new();
    let mut send = |to: &[&Listener], is_for_all: bool, content: Content| {
        let to = to.iter().filter(|listener| is_for_all || listener.everything);
        let to: Vec<String> = to.map(|listener| listener.id.clone()).collect();
        if !to.is_empty() {
            messages.push(Outgoing { to, content });
        }
    };
    if let Some(content) = memory.verdict.resume(status, now, input.stalled_for) {
        send(&known, false, content);
    }
    for recovery in database_recoveries::take_new(memory.proofs.entries_mut(), input.recoveries) {
        let content = database_recoveries::describe(recovery);
        send(&known, content.needs_person, content);
    }
    if let Some(Update { content, is_for_all }) = memory.verdict.update(status, now) {
        send(&known, is_for_all, content);
    }
    if let Some(content) = memory.proofs.update(proofs, status, memory.verdict.announced_off()) {
        send(&known, false, content);
    }
    for listener in new {
        send(&[listener], true, memory.verdict.greeting(status, listener.everything));
    }
    let all: Vec<&Listener> = listeners.iter().collect();
    // The verdict tells of a member's power lock. A note means that somebody else has released it.
    let is_in_verdict = |it: &HoldEvent| {
        it.entry_type == POWER_LOCK && it.note.is_none() && status.server(&it.node).is_some()
    };
    let events: Vec<_> =
        input.hold_events.iter().filter(|(_, event)| !is_in_verdict(event)).cloned().collect();
    let holds = memory.holds.summarise(&events, now);
    let covers_hold_events = holds.is_some() || (events.is_empty() && !input.hold_events.is_empty());
    let windows = memory.windows.update(input.ending_windows, now, input.is_beside_ironic);
    for content in [memory.health.update(status, now), holds, windows].into_iter().flatten() {
        send(&all, false, content);
    }
    Announced { memory, messages, covers_hold_events }
}

/// Whether the heartbeat URL may be called: a worker watches the cluster if there is one, and messages would reach somebody.
///
/// `failing` says for each target that takes messages whether it keeps failing.
pub fn may_beat(status: &Status, failing: &[bool]) -> bool {
    let is_watched =
        status.level != Level::Unknown && status.findings.iter().all(|f| f.code != FindingCode::NoLeader);
    is_watched && (failing.is_empty() || failing.contains(&false))
}
