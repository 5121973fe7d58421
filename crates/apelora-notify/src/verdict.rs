//! When a change of the verdict is announced.
//!
//! Bad news goes out at once, and each piece of it only once. Good news must last for a while first, and
//! for longer after every relapse. A flapping server therefore stays announced as failed until it is stable.

mod gist;
mod text;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use apelora_api::{Finding, FindingCode as Code, Level, Passing, Status};
use apelora_status::time::format_duration;
use serde::{Deserialize, Serialize};

use crate::message::{Content, Severity, Topic};
pub(crate) use gist::shows_members;
use gist::{Concern, Gist, Urgency};

/// How long bad news must last. This skips the moment between two leaders, and between a proof and its restarts.
const CONFIRMATION: Duration = Duration::from_secs(2);
/// How long other changes must last, in seconds, by the number of relapses. The last one repeats.
const SETTLING: [u64; 4] = [10, 60, 300, 1_800];
/// Bad news counts as a relapse if it comes this soon after good news about the same member.
const RELAPSE_WINDOW: Duration = Duration::from_secs(3_600);
/// How long the summary of a running recovery may hold back that a person is needed.
const RECOVERY_WAIT: Duration = Duration::from_secs(120);
/// The same, if something is down until that person acts.
const URGENT_WAIT: Duration = Duration::from_secs(20);
/// How long the end of planned maintenance waits for the all-clear.
const AFTER_WORK_WAIT: Duration = Duration::from_secs(120);
/// After this long without the database, the leader's report in it is outdated.
const STALL: Duration = Duration::from_secs(30);
/// The time between two reminders.
pub(crate) const REMINDER_INTERVAL: Duration = Duration::from_secs(4 * 3_600);

/// What was announced about the verdict. Times are Unix time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct VerdictMemory {
    /// The verdict of the latest message.
    announced: Gist,
    /// The words for `announced`.
    description: Option<Content>,
    /// All concerns that were announced since the latest good news.
    reported: BTreeSet<Concern>,
    /// The verdict of the latest round, and since when it has been the same.
    latest: Gist,
    latest_since: Duration,
    /// Since when there is bad news that is not yet announced.
    news_since: Option<Duration>,
    /// When a person was last called. `None` after the all-clear.
    called_at: Option<Duration>,
    /// The severities whose latest message had [`Content::is_second_alert`]. Each has alerts of its own.
    second_alerts: BTreeSet<Severity>,
    has_had_second_alert: bool,
    /// What got better recently, by [`Concern::subject`].
    flapping: BTreeMap<String, Flapping>,
    /// Since when each code that may pass by itself has been in the verdict.
    appeared: BTreeMap<String, Duration>,
    /// When the database last came back after an outage.
    resumed_at: Option<Duration>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Flapping {
    relapses: usize,
    /// When good news was announced. `None` once bad news has followed.
    improved_at: Option<Duration>,
    /// The concerns that have ended since the latest bad news.
    ended: BTreeSet<Concern>,
}

/// A message about the verdict that is due.
pub(crate) struct Update {
    pub(crate) content: Content,
    /// Whether targets that want only what needs a person get it too.
    pub(crate) is_for_all: bool,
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
    /// The memory of people who know `status`.
    pub(crate) fn new(status: &Status, now: Duration) -> Self {
        let gist = Gist::of(status);
        Self {
            reported: gist.concerns.clone(),
            called_at: gist.needs_person().then_some(now),
            announced: gist.clone(),
            description: Some(text::describe(status, Topic::VerdictChanged, &[], &[])),
            latest: gist,
            latest_since: now,
            ..Self::default()
        }
    }

    /// The members that are announced as off.
    pub(crate) const fn announced_off(&self) -> &BTreeSet<String> {
        &self.announced.off
    }

    /// Returns the first message to a new target.
    ///
    /// It describes the announced verdict, because later messages report only what differs from that.
    pub(crate) fn greeting(&self, status: &Status, everything: bool) -> Content {
        let mut gist = Gist::of(status);
        let standing = gist.carry_over(&self.announced, status);
        // The stored memory may be about a cluster that the site has never had.
        let earlier = self.description.clone().filter(|_| gist != self.announced && status.has_cluster());
        let is_current = earlier.is_none();
        let content =
            earlier.unwrap_or_else(|| text::describe(status, Topic::VerdictChanged, &[], &standing));
        Content {
            is_second_alert: self.second_alerts.contains(&content.severity),
            has_had_second_alert: self.has_had_second_alert,
            ..text::greeting(content, status, is_current, everything)
        }
    }

    /// Starts all waits anew if the database has just come back. Returns the message about its outage.
    ///
    /// If the verdict shows the members, only this server was cut off, and the others have sent the messages.
    pub(crate) fn resume(
        &mut self,
        status: &Status,
        now: Duration,
        stalled_for: Duration,
    ) -> Option<Content> {
        let is_known = self.resumed_at.is_some_and(|at| now.abs_diff(at) < stalled_for);
        if stalled_for < STALL || is_known || shows_members(status) {
            return None;
        }
        self.appeared.clear();
        (self.resumed_at, self.news_since, self.latest_since) = (Some(now), None, now);
        Some(text::stall(status, stalled_for))
    }

    /// Returns the message that is due.
    pub(crate) fn update(&mut self, status: &Status, now: Duration) -> Option<Update> {
        let lasting = self.without_young_findings(status, now);
        let needs_no_view = |it: &Finding| {
            matches!(it.code.parse(), Ok(Code::MayRunTwice | Code::ValveClosed | Code::IncusWaits))
        };
        let has_only_lost_view = |lasting: &Status| {
            shows_members(lasting) && !shows_members(status) && !lasting.findings.iter().any(needs_no_view)
        };
        if lasting.as_ref().is_some_and(has_only_lost_view) {
            // Nothing is known about the members for a moment, so everything stays as it was.
            return None;
        }
        let lasting = lasting.filter(|lasting| shows_members(lasting) == shows_members(status));
        let (status, is_held) = (lasting.as_ref().unwrap_or(status), lasting.is_some());
        let mut gist = Gist::of(status);
        let standing = gist.carry_over(&self.announced, status);
        if gist != self.latest {
            (self.latest, self.latest_since) = (gist, now);
        }
        let has_news = self.news().next().is_some();
        self.news_since = has_news.then(|| self.news_since.unwrap_or(now));
        // What has just appeared must not be hidden by good news.
        let occasion = self.occasion(now).filter(|occasion| !is_held || *occasion != Occasion::Settled)?;

        let is_all_clear = status.level == Level::Protected;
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
        let mut content = text::describe(status, topic, &newly_off, &standing);
        if !content.needs_person {
            self.second_alerts.clear();
        } else if self.latest.adds_problem_to(&self.announced)
            && !self.second_alerts.remove(&content.severity)
        {
            self.second_alerts.insert(content.severity);
        }
        content.is_second_alert = self.second_alerts.contains(&content.severity);
        self.has_had_second_alert |= content.is_second_alert;
        content.has_had_second_alert = self.has_had_second_alert;
        let relapses =
            if occasion == Occasion::Settled { self.note_settled(now) } else { self.note_news(now) };
        if relapses > 0 {
            content.lines.push(format!(
                "The status has worsened again within an hour. An improvement must now last {} before it is notified.",
                format_duration(settling_time(relapses))
            ));
        }
        (self.announced, self.news_since) = (self.latest.clone(), None);
        self.description = Some(text::describe(status, Topic::VerdictChanged, &[], &standing));
        Some(Update { content, is_for_all })
    }

    /// Returns `status` without the findings that may still pass by themselves; `None` if it has none.
    fn without_young_findings(&mut self, status: &Status, now: Duration) -> Option<Status> {
        self.appeared.retain(|code, _| status.findings.iter().any(|finding| finding.code == *code));
        for finding in status.findings.iter().filter(|finding| finding.passing() != Passing::Never) {
            self.appeared.entry(finding.code.clone()).or_insert(now);
        }
        let is_young = |finding: &Finding| {
            let time = Duration::from_secs(finding.passing().secs());
            // No worker could lead without the database, and the cluster may return a moment after it.
            let has_just_resumed = self.resumed_at.is_some_and(|at| now.abs_diff(at) < time);
            (Urgency::of(finding) != Some(Urgency::Urgent)
                || finding.passing() == Passing::OnRenewal
                || has_just_resumed)
                && !self.announced.has_call(&finding.code)
                && self.appeared.get(&finding.code).is_some_and(|since| now.abs_diff(*since) < time)
        };
        status.findings.iter().any(is_young).then(|| {
            let findings: Vec<_> =
                status.findings.iter().filter(|finding| !is_young(finding)).cloned().collect();
            Status {
                needs_person: findings.iter().any(|finding| finding.needs_person),
                findings,
                ..status.clone()
            }
        })
    }

    /// The concerns that people have not heard of, and that should not wait.
    fn news(&self) -> impl Iterator<Item = &Concern> {
        // A person who was called to a failed member need not hear at once of each step while they repair it.
        let is_called_to = |member: &str| {
            let mut concerns = self.announced.concerns.iter();
            concerns.any(|concern| concern.member == member && concern.is_call_to_failed_member())
        };
        self.latest.concerns.iter().filter(move |concern| {
            if concern.is_double_run() {
                return !self.announced.concerns.contains(concern);
            }
            (!self.reported.contains(concern) || self.announced.understates(concern))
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
        if self.news().any(Concern::is_double_run) {
            // Data is being destroyed, so this waits for nothing.
            return Some(Occasion::BadNews);
        } else if !latest.recovering.is_empty() {
            // The steps of a recovery, and what they mean for the other members, belong in its summary.
            let is_another_failure = |concern: &Concern| match concern.urgency {
                Urgency::Handled => true,
                Urgency::Urgent => {
                    !latest.recovering.contains(&concern.member) || announced.recovering.is_empty()
                }
                Urgency::Passing | Urgency::NeedsPerson => false,
            };
            let wait = match () {
                () if self.news().any(is_another_failure) => CONFIRMATION,
                () if self.news().any(|concern| concern.urgency == Urgency::Urgent) => URGENT_WAIT,
                () => RECOVERY_WAIT,
            };
            if news_lasted(wait) {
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
        } else if self.is_step_of_planned_work(now) {
            return None;
        } else if latest != announced && lasted(self.latest_since, self.settling_time()) {
            return Some(Occasion::Settled);
        }
        let is_reminder_due = self.called_at.is_some_and(|at| lasted(at, REMINDER_INTERVAL));
        (latest.needs_person() && is_reminder_due).then_some(Occasion::Reminder)
    }

    /// Whether the verdict only shows the progress of planned maintenance that was announced, or what follows its end.
    fn is_step_of_planned_work(&self, now: Duration) -> bool {
        let Self { latest, announced, .. } = self;
        let has_just_ended = latest.planned.is_empty() && now.abs_diff(self.latest_since) < AFTER_WORK_WAIT;
        !announced.planned.is_empty()
            && announced.is_only_passing()
            && latest.is_only_passing()
            && (latest.planned == announced.planned || has_just_ended)
    }

    /// How long the verdict must stay the same before good news is announced.
    fn settling_time(&self) -> Duration {
        let relapses = |concern: &Concern| self.flapping.get(&concern.subject()).map(|entry| entry.relapses);
        let ending = self.reported.iter().filter(|concern| !self.latest.concerns.contains(concern));
        settling_time(ending.filter_map(relapses).max().unwrap_or(0))
    }

    /// Records a change that had to last. Returns the highest count of relapses that it has raised.
    fn note_settled(&mut self, now: Duration) -> usize {
        // Each step of a repair is a new concern. Only one that comes back is a relapse.
        let has_ended_before = |concern: &&Concern| {
            self.flapping.get(&concern.subject()).is_some_and(|entry| entry.ended.contains(concern))
        };
        let returned = self.latest.concerns.difference(&self.reported).filter(has_ended_before);
        let relapses = self.count_relapses(&returned.map(Concern::subject).collect(), now);

        let is_recent = |at: Duration| now.abs_diff(at) < RELAPSE_WINDOW;
        self.flapping.retain(|_, entry| entry.improved_at.is_none_or(is_recent));
        for concern in self.reported.difference(&self.latest.concerns) {
            let entry = self.flapping.entry(concern.subject()).or_default();
            entry.improved_at = Some(now);
            entry.ended.insert(concern.clone());
        }
        self.reported.clone_from(&self.latest.concerns);
        relapses
    }

    /// Records that the news is announced. Returns the highest count of relapses that it has raised.
    fn note_news(&mut self, now: Duration) -> usize {
        // Every failure has the same passing effects on the other members. Only its cause can be a relapse.
        let has_cause = self.news().any(|concern| concern.urgency != Urgency::Passing);
        let causes = self.news().filter(|concern| !has_cause || concern.urgency != Urgency::Passing);
        let subjects: BTreeSet<String> = causes.map(Concern::subject).collect();
        for (_, entry) in self.flapping.iter_mut().filter(|(subject, _)| subjects.contains(*subject)) {
            entry.ended.clear();
        }
        self.reported.extend(self.latest.concerns.iter().cloned());
        self.count_relapses(&subjects, now)
    }

    /// Counts a relapse for each subject that was better a short while ago. Returns the highest count.
    fn count_relapses(&mut self, subjects: &BTreeSet<String>, now: Duration) -> usize {
        let mut most = 0;
        for subject in subjects {
            let Some(entry) = self.flapping.get_mut(subject) else { continue };
            let Some(improved_at) = entry.improved_at.take() else { continue };
            let is_relapse = now.abs_diff(improved_at) < RELAPSE_WINDOW;
            entry.relapses = if is_relapse { entry.relapses + 1 } else { 0 };
            most = most.max(entry.relapses);
        }
        most
    }
}

fn settling_time(relapses: usize) -> Duration {
    Duration::from_secs(SETTLING[relapses.min(SETTLING.len() - 1)])
}
