//! When a change of the verdict is announced.
//!
//! Bad news goes out at once, and each piece of it only once. Good news must last for a while first, and
//! for longer after every relapse. A flapping server therefore stays announced as failed until it is stable.

mod gist;
mod text;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use apelora_api::{Level, Status};
use apelora_fencing::condition::MemberState;
use apelora_fencing::time::format_duration;
use serde::{Deserialize, Serialize};

use crate::message::{Content, Topic};
use gist::{Concern, Gist, Urgency};
pub(crate) use text::greeting;

/// How long bad news must last. This skips the moment between two leaders, and between a proof and its restarts.
const CONFIRMATION: Duration = Duration::from_secs(2);
/// How long other changes must last, in seconds, by the number of relapses. The last one repeats.
const SETTLING: [u64; 4] = [10, 60, 300, 1_800];
/// Bad news counts as a relapse if it comes this soon after good news about the same member.
const RELAPSE_WINDOW: Duration = Duration::from_secs(3_600);
/// How long the summary of a running recovery may hold back that a person is needed.
const RECOVERY_WAIT: Duration = Duration::from_secs(120);
/// The time between two reminders.
const REMINDER_INTERVAL: Duration = Duration::from_secs(4 * 3_600);

/// What people were told about the verdict. Times are Unix time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct VerdictMemory {
    /// The verdict of the latest message.
    announced: Gist,
    /// All concerns that were announced since the latest good news.
    reported: BTreeSet<Concern>,
    /// The verdict of the latest round, and since when it has been the same.
    latest: Gist,
    latest_since: Duration,
    /// Since when there is bad news that is not yet announced.
    news_since: Option<Duration>,
    /// When a person was last called. `None` after the all-clear.
    called_at: Option<Duration>,
    /// The members that got better recently. The empty name stands for the cluster.
    flapping: BTreeMap<String, Flapping>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Flapping {
    relapses: usize,
    /// When good news was announced. `None` once bad news has followed.
    improved_at: Option<Duration>,
}

/// Why a message is sent now.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Occasion {
    BadNews,
    Summary,
    Settled,
    Reminder,
}

impl VerdictMemory {
    /// The memory of people who have just been told `status`.
    pub(crate) fn told(status: &Status, now: Duration) -> Self {
        let gist = Gist::of(status);
        Self {
            reported: gist.concerns.clone(),
            called_at: gist.needs_person().then_some(now),
            announced: gist.clone(),
            latest: gist,
            latest_since: now,
            ..Self::default()
        }
    }

    /// Returns the message that is due, and whether targets that want only what needs a person get it too.
    pub(crate) fn update(&mut self, status: &Status, now: Duration) -> Option<(Content, bool)> {
        let mut gist = Gist::of(status);
        // While nobody watches, a member stays off. Otherwise the next leader would cause a second summary.
        let is_unknown =
            |name: &&String| status.server(name).is_some_and(|server| server.state == MemberState::Unknown);
        gist.off.extend(self.announced.off.iter().filter(is_unknown).cloned());
        if gist != self.latest {
            (self.latest, self.latest_since) = (gist, now);
        }
        let has_news = self.news().next().is_some();
        self.news_since = has_news.then(|| self.news_since.unwrap_or(now));
        let occasion = self.occasion(now)?;

        let is_all_clear = status.level() == Level::Protected;
        let topic = match occasion {
            Occasion::Reminder => Topic::Reminder,
            Occasion::Summary => Topic::RecoveryFinished,
            Occasion::Settled if is_all_clear => Topic::AllClear,
            Occasion::BadNews | Occasion::Settled => Topic::VerdictChanged,
        };
        let is_for_all = occasion == Occasion::Reminder
            || !self.latest.for_person().eq(self.announced.for_person())
            || (is_all_clear && self.called_at.is_some());
        if is_for_all {
            self.called_at = (!is_all_clear).then_some(now);
        }
        let newly_off: Vec<&String> = self.latest.off.difference(&self.announced.off).collect();
        let mut content = text::describe(status, topic, &newly_off);
        if occasion == Occasion::Settled {
            self.note_improvements(now);
        } else if let relapses @ 1.. = self.note_relapses(now) {
            content.lines.push(format!(
                "This is not the first trouble within an hour. Good news now has to last {} before it is sent.",
                format_duration(settling_time(relapses))
            ));
        }
        (self.announced, self.news_since) = (self.latest.clone(), None);
        Some((content, is_for_all))
    }

    /// The concerns that people have not heard of, and that should not wait.
    fn news(&self) -> impl Iterator<Item = &Concern> {
        // A person who was called to a member need not hear at once of each step while they repair it.
        let is_called_to = |member: &str| {
            let mut concerns = self.announced.concerns.iter();
            !member.is_empty()
                && concerns.any(|told| told.member == member && told.urgency == Urgency::Urgent)
        };
        self.latest.concerns.iter().filter(move |concern| {
            !self.reported.contains(concern)
                && !is_called_to(&concern.member)
                && match concern.urgency {
                    Urgency::Passing => self.reported.is_empty(),
                    Urgency::NeedsPerson | Urgency::Handled | Urgency::Urgent => true,
                }
        })
    }

    fn occasion(&self, now: Duration) -> Option<Occasion> {
        // If the clock was set back, the wait is over. A message too early is better than one that never comes.
        let lasted = |since: Duration, wait: Duration| now < since || now - since >= wait;
        let news_lasted = |wait| self.news_since.is_some_and(|since| lasted(since, wait));
        let Self { latest, announced, .. } = self;
        if !latest.recovering.is_empty() {
            // The steps of a recovery, and what they mean for the other members, belong in its summary.
            let is_another_failure = |concern: &Concern| match concern.urgency {
                Urgency::Handled => true,
                Urgency::Urgent => {
                    !latest.recovering.contains(&concern.member) || announced.recovering.is_empty()
                }
                Urgency::Passing | Urgency::NeedsPerson => false,
            };
            if news_lasted(if self.news().any(is_another_failure) { CONFIRMATION } else { RECOVERY_WAIT }) {
                return Some(Occasion::BadNews);
            }
        } else if !latest.off.is_subset(&announced.off) {
            if lasted(self.latest_since, CONFIRMATION) || news_lasted(2 * RECOVERY_WAIT) {
                return Some(Occasion::Summary);
            }
        } else if self.news_since.is_some() {
            // The news may have waited for a recovery that ended without a power-off.
            if news_lasted(CONFIRMATION) {
                return Some(Occasion::BadNews);
            }
        } else if latest != announced && lasted(self.latest_since, self.settling_time()) {
            return Some(Occasion::Settled);
        }
        let is_reminder_due = self.called_at.is_some_and(|at| lasted(at, REMINDER_INTERVAL));
        (latest.needs_person() && is_reminder_due).then_some(Occasion::Reminder)
    }

    /// How long the verdict must stay the same before good news is announced.
    fn settling_time(&self) -> Duration {
        let relapses = |concern: &Concern| self.flapping.get(&concern.member).map(|member| member.relapses);
        let ending = self.reported.iter().filter(|concern| !self.latest.concerns.contains(concern));
        settling_time(ending.filter_map(relapses).max().unwrap_or(0))
    }

    fn note_improvements(&mut self, now: Duration) {
        let is_recent = |at: Duration| now.abs_diff(at) < RELAPSE_WINDOW;
        self.flapping.retain(|_, member| member.improved_at.is_none_or(is_recent));
        for concern in self.reported.difference(&self.latest.concerns) {
            self.flapping.entry(concern.member.clone()).or_default().improved_at = Some(now);
        }
        self.reported.clone_from(&self.latest.concerns);
    }

    /// Counts a relapse for each member with news that was better a short while ago. Returns the highest count.
    fn note_relapses(&mut self, now: Duration) -> usize {
        let members: BTreeSet<String> = self.news().map(|concern| concern.member.clone()).collect();
        let mut most = 0;
        for name in members {
            let Some(member) = self.flapping.get_mut(&name) else { continue };
            let Some(improved_at) = member.improved_at.take() else { continue };
            let is_relapse = now.abs_diff(improved_at) < RELAPSE_WINDOW;
            member.relapses = if is_relapse { member.relapses + 1 } else { 0 };
            most = most.max(member.relapses);
        }
        self.reported.extend(self.latest.concerns.iter().cloned());
        most
    }
}

fn settling_time(relapses: usize) -> Duration {
    Duration::from_secs(SETTLING[relapses.min(SETTLING.len() - 1)])
}
