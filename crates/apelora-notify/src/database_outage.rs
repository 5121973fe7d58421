//! Decides what one Apelora server notifies while it cannot use its database.
//!
//! The outbox is unavailable then, so each host keeps an [`OutageMemory`] in a local file and sends its own copy. The
//! memory also holds the retries, because a server that cannot connect at start-up exits and is restarted.

#[cfg(test)]
mod tests;
mod text;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use apelora_fencing::BootTime;
use apelora_status::upkeep::DatabaseOutage;
use serde::{Deserialize, Serialize};

use crate::announce::Listener;
use crate::message::{Content, Message};
use crate::retry::{FailureKind, OUTBOX_RETENTION, after_attempt};
use crate::verdict::REMINDER_INTERVAL;

/// How long the database must be unavailable before the first notification.
const NOTIFY_AFTER: Duration = Duration::from_secs(120);
/// How long the database must work before an outage counts as over.
const SETTLING: Duration = Duration::from_secs(10);
/// After a longer gap between two checks, an outage that is not yet notified starts again from zero.
const GAP_MAX: Duration = Duration::from_secs(90);
/// How long notifications wait after the agent's report has disappeared, which normally means a recovery.
const REPORT_GRACE: Duration = Duration::from_secs(60);
/// After this long, an outage requires action even if the agent still expects an automatic recovery.
const AUTOMATIC_MAX: Duration = Duration::from_secs(900);

/// What is known about the cause of an outage.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Diagnosis {
    /// The host agent's report on the replicated database.
    Reported(DatabaseOutage),
    /// The database is replicated, but there is no report.
    Probed {
        /// Why the latest check failed.
        error: String,
        /// The addresses of the other database hosts that accept no connection.
        missing: Vec<String>,
    },
    /// Any other database, with the reason why the latest check failed.
    Other(String),
    /// The database belongs to another version than this host has, and no worker of that version runs.
    NoWorker {
        /// Why this host's agent has failed to upgrade it, if it has tried.
        problem: Option<String>,
    },
}

/// The state of one host's outage notifications. It equals the default while there is nothing to track.
///
/// It is stored as JSON, so fields are only added. Its times are readings of `clock`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct OutageMemory {
    /// A monotonic clock that continues across reboots, and ignores steps of the wall clock.
    clock: Duration,
    /// The host's uptime when `clock` was last advanced.
    uptime: Duration,
    outage: Option<Outage>,
    /// By target id.
    recipients: BTreeMap<String, Recipient>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Outage {
    since: Duration,
    /// Since when every check has succeeded.
    works_since: Option<Duration>,
    /// When the agent's report was last present.
    reported_at: Option<Duration>,
    /// When the latest notification was queued.
    notified_at: Option<Duration>,
    /// Whether a notification has required action.
    has_required_action: bool,
    /// The agent's commands that those notifications named.
    commands: BTreeSet<String>,
    /// Whether the latest notification was about an unfinished upgrade.
    is_upgrade: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Recipient {
    /// Whether it may have received a notification of an outage, and none of its end. A response can be lost.
    is_alerted: bool,
    /// The undelivered notification. A newer one replaces it.
    pending: Option<Pending>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Pending {
    message: Message,
    queued_at: Duration,
    due_at: Duration,
    /// The number of attempts that have begun.
    attempts: u64,
}

impl Outage {
    fn requires_action(&self, report: Option<&DatabaseOutage>, clock: Duration) -> bool {
        report.is_none_or(|report| !report.is_automatic) || clock.saturating_sub(self.since) >= AUTOMATIC_MAX
    }

    fn has_news(&self, report: Option<&DatabaseOutage>, clock: Duration) -> bool {
        let command = report.and_then(|report| report.command.as_ref());
        self.requires_action(report, clock)
            && (!self.has_required_action || command.is_some_and(|it| !self.commands.contains(it)))
    }
}

impl OutageMemory {
    /// Records a failed check of the database. Returns whether [`Self::notify`] is due.
    pub fn check_failed(&mut self, now: BootTime, report: Option<&DatabaseOutage>) -> bool {
        let clock = self.advance(now);
        let outage = self.outage.get_or_insert_with(|| Outage { since: clock, ..Outage::default() });
        outage.works_since = None;
        let lasted = |since: Duration, time| clock.saturating_sub(since) >= time;
        if report.is_some() {
            outage.reported_at = Some(clock);
        } else if outage.reported_at.is_some_and(|at| !lasted(at, REPORT_GRACE)) {
            return false;
        }
        match outage.notified_at {
            None => lasted(outage.since, NOTIFY_AFTER),
            Some(at) => outage.has_news(report, clock) || lasted(at, REMINDER_INTERVAL),
        }
    }

    /// Queues the notification that [`Self::check_failed`] found due. `stamp` gives it an id and a time.
    pub fn notify(
        &mut self,
        host: &str,
        diagnosis: &Diagnosis,
        listeners: &[Listener],
        stamp: impl FnOnce(Content) -> Message,
    ) {
        let Some(outage) = &mut self.outage else { return };
        let report = match diagnosis {
            Diagnosis::Reported(report) => Some(report),
            Diagnosis::Probed { .. } | Diagnosis::Other(_) | Diagnosis::NoWorker { .. } => None,
        };
        outage.is_upgrade = matches!(diagnosis, Diagnosis::NoWorker { .. });
        let requires_action = outage.requires_action(report, self.clock);
        let occasion = match outage.notified_at {
            _ if !requires_action => text::Occasion::Waiting,
            Some(_) if !outage.has_news(report, self.clock) => text::Occasion::Reminder,
            _ => text::Occasion::ActionRequired,
        };
        outage.notified_at = Some(self.clock);
        if requires_action {
            outage.has_required_action = true;
            outage.commands.extend(report.and_then(|report| report.command.clone()));
        }
        let message =
            stamp(text::unavailable(host, self.clock.saturating_sub(outage.since), diagnosis, occasion));
        for listener in listeners.iter().filter(|listener| requires_action || listener.everything) {
            let recipient = self.recipients.entry(listener.id.clone()).or_default();
            recipient.pending = Some(Pending::new(message.clone(), self.clock));
        }
    }

    /// Records a successful check. If that ends an outage, it queues a notification for the alerted targets, and
    /// drops alerts that are still undelivered.
    pub fn check_succeeded(&mut self, now: BootTime, host: &str, stamp: impl FnOnce(Content) -> Message) {
        let clock = self.advance(now);
        if let Some(outage) = &mut self.outage {
            let works_since = *outage.works_since.get_or_insert(clock);
            if clock.saturating_sub(works_since) >= SETTLING {
                if outage.notified_at.is_some() {
                    let time = works_since.saturating_sub(outage.since);
                    let message = stamp(if outage.is_upgrade {
                        text::worker_runs(time)
                    } else {
                        text::available(host, time)
                    });
                    for recipient in self.recipients.values_mut() {
                        recipient.pending =
                            recipient.is_alerted.then(|| Pending::new(message.clone(), clock));
                    }
                }
                self.outage = None;
            }
        }
        if self.outage.is_none() {
            self.recipients.retain(|_, recipient| recipient.pending.is_some());
            if self.recipients.is_empty() {
                *self = Self::default();
            }
        }
    }

    /// Returns the notifications to send now, each with its target's id, and forgets targets that were removed.
    ///
    /// Each attempt counts as failed until [`Self::end_attempt`]. Store the memory before sending, so that a process
    /// that is killed repeatedly still backs off.
    pub fn begin_attempts(&mut self, now: BootTime, listeners: &[Listener]) -> Vec<(String, Message)> {
        if self.recipients.is_empty() {
            return Vec::new();
        }
        let clock = self.advance(now);
        self.recipients.retain(|id, _| listeners.iter().any(|listener| listener.id == *id));
        // An alert is probably outdated while the database works.
        let is_settling = self.outage.as_ref().is_some_and(|outage| outage.works_since.is_some());
        let begin = |(id, recipient): (&String, &mut Recipient)| {
            recipient.pending.take_if(|pending| clock.saturating_sub(pending.queued_at) > OUTBOX_RETENTION);
            let pending = recipient.pending.as_mut().filter(|it| it.due_at <= clock && !is_settling)?;
            pending.due_at =
                clock + after_attempt(Some(FailureKind::Transient(None)), pending.attempts, 0).pause;
            pending.attempts += 1;
            recipient.is_alerted |= pending.message.content.topic == crate::Topic::DatabaseUnavailable;
            Some((id.clone(), pending.message.clone()))
        };
        self.recipients.iter_mut().filter_map(begin).collect()
    }

    /// Records the result of an attempt. `failure` is `None` if it succeeded.
    pub fn end_attempt(&mut self, now: BootTime, target: &str, failure: Option<FailureKind>) {
        let clock = self.advance(now);
        let Some(recipient) = self.recipients.get_mut(target) else { return };
        let Some(pending) = &mut recipient.pending else { return };
        let failures = pending.attempts.saturating_sub(1);
        // As in the outbox, a notification that requires action is never given up.
        let rejections = if pending.message.content.needs_person { 0 } else { failures };
        let next = after_attempt(failure, failures, rejections);
        if failure.is_none() && pending.message.content.topic == crate::Topic::DatabaseAvailable {
            recipient.is_alerted = false;
        }
        pending.due_at = clock + next.pause;
        recipient.pending.take_if(|_| !next.keep_message);
    }

    /// Advances the clock and returns it. The time during which the host was off does not count.
    fn advance(&mut self, now: BootTime) -> Duration {
        let gap = now.since_boot().checked_sub(self.uptime);
        if gap.is_none_or(|gap| gap > GAP_MAX) {
            // The database may have worked meanwhile. A normal reboot must not look like an outage.
            self.outage.take_if(|outage| outage.notified_at.is_none());
        }
        self.uptime = now.since_boot();
        self.clock = self.clock.saturating_add(gap.unwrap_or_default());
        self.clock
    }
}

impl Pending {
    const fn new(message: Message, clock: Duration) -> Self {
        Self { message, queued_at: clock, due_at: clock, attempts: 0 }
    }
}
