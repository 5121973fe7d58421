//! Keeps track of where each instance is, and of its settings.
//!
//! Incus stops reporting an instance's settings when its member fails. The leader therefore lists all
//! instances a few seconds after each change, keeps the last settings that it could read, and stores them for
//! the next leader.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use apelora_fencing::cluster_view::ClusterView;
use apelora_fencing::limits::SIGHTING_LIFETIME;
use apelora_fencing::recovery::{InstanceId, Problem};
use apelora_fencing::restart_plan::{Instance, WarmUp};
use apelora_fencing::wait::Wait;
use apelora_fencing::{BootTime, MemberName, Ticket};

use super::context::{Poll, RETRY_PAUSE, RecoveryContext};
use super::event::{
    InstanceState, ListProblem, ListedInstance, Listing, Notification, RecoveryEffect, RecoveryReport,
};
use super::stop::{Stop, StopCause};

/// The pause between two lists. A change is in the inventory at most this long, plus two lists, after it.
const LIST_PAUSE: Duration = Duration::from_secs(5);
/// The time between two lists while the cluster's events report no change. A list makes Incus load every instance.
const QUIET_LIST_INTERVAL: Duration = Duration::from_secs(60);
/// The pause between two lists while a restart waits for one.
const URGENT_LIST_PAUSE: Duration = Duration::from_millis(200);
/// How long an instance that was down or out of sight must be seen running before a stop is its owner's.
///
/// Incus also lists one as running for seconds while its start fails. At a boot it tries three times, 5 s apart.
const START_PROOF_TIME: Duration = Duration::from_secs(15);
/// For how long Incus may list an instance as running while it cleans up after one failed start.
pub(super) const CLEANUP_TIME: Duration = Duration::from_secs(3);
/// The latest answer of the cluster about one instance.
#[derive(Clone, Debug)]
pub struct Sighting {
    /// The member that the cluster assigns it to.
    pub member: MemberName,
    /// Whether it runs there.
    pub state: InstanceState,
    /// Whether it has been listed as running for under `CLEANUP_TIME`.
    pub may_be_cleanup: bool,
    /// Why the answer had no settings, and since when they have been missing.
    pub problem: Option<(Arc<str>, BootTime)>,
    /// The request that this answers.
    pub(super) ticket: Ticket,
    pub(super) requested_at: BootTime,
    /// Until when a move or a start may rely on this answer.
    pub(super) valid_until: BootTime,
}

impl Sighting {
    pub(super) fn is_surely_running(&self) -> bool {
        self.state == InstanceState::Running && !self.may_be_cleanup
    }
}

/// Why an instance that has been listed as running for under [`START_PROOF_TIME`] may be failing to start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum StartDoubt {
    /// It was out of sight, so its member may have booted.
    WasUnseen,
    /// It was down against its owner's will.
    WasDown,
}

/// What is known about one instance.
#[derive(Clone, Debug, Default)]
pub(super) struct Entry {
    /// The last settings that could be read. Their `member` is the instance's current location.
    pub(super) settings: Option<Arc<Instance>>,
    /// `None` until the cluster has shown the instance to this leader.
    pub(super) sighting: Option<Sighting>,
    /// Why the instance does not run any more.
    stop: Option<Stop>,
    start_doubt: Option<StartDoubt>,
    /// Whether a list has failed since the sighting. After a power cut, all do until the instances are starting.
    has_missed_a_list: bool,
    /// When it last ran. After its member's absence, a run counts only once it has lasted.
    ran_at: Option<BootTime>,
    /// When the latest answer that showed it running was requested. Unlike `ran_at`, it is never a guess.
    pub(super) seen_running_at: Option<BootTime>,
    /// Whether it has changed its member since it was last seen running. No decision reads this.
    pub(super) is_moved: bool,
    /// Since when every answer has shown it running on its present member.
    pub(super) running_since: Option<BootTime>,
    /// Whether the settings have changed and were not read again since. A start often follows a creation or a move.
    pub(super) is_changing: bool,
    /// What it has used since a failover started it.
    pub(super) warm_up: Option<WarmUp>,
}

impl Entry {
    pub(super) fn member(&self) -> Option<&MemberName> {
        let stored = || self.settings.as_ref().map(|settings| &settings.member);
        self.sighting.as_ref().map(|sighting| &sighting.member).or_else(stored)
    }

    /// Returns the instance's stop, unless its owner seems to have asked for it.
    pub(super) fn unwanted_stop(&self) -> Option<Stop> {
        self.stop.filter(|stop| stop.is_unwanted())
    }

    pub(super) fn has_failed_to_start(&self) -> bool {
        self.stop.is_some_and(|stop| stop.cause == StopCause::FailedStart)
    }

    pub(super) const fn is_start_in_doubt(&self) -> bool {
        self.start_doubt.is_some()
    }

    /// Whether the instance has been in `Error` for too short a time to call a person.
    pub(super) fn is_error_new(&self) -> bool {
        self.stop.zip(self.sighting.as_ref()).is_some_and(|(stop, seen)| {
            stop.cause == StopCause::Error && !Wait::Instance.is_over(seen.requested_at.since(stop.since))
        })
    }

    /// Whether the latest request did not show the instance's state. It is `None` before the first sighting.
    fn was_out_of_sight(&self) -> Option<bool> {
        self.sighting.as_ref().map(|seen| seen.problem.is_some() || self.has_missed_a_list)
    }

    /// Follows the instance from running to stopped and back. `listed` was requested at `requested_at`.
    fn follow_stop(&mut self, cx: &RecoveryContext<'_>, requested_at: BootTime, listed: &ListedInstance) {
        let member = cx.supervisor.member(&listed.member);
        // What an earlier leader has stored is as new as the member's last return, unless that has just happened.
        let ran_at = *self.ran_at.get_or_insert_with(|| {
            member.returned_at().unwrap_or(cx.now).min(cx.now.earlier(cx.supervisor.limits().boot_time))
        });
        let Ok(settings) = &listed.settings else { return };
        if listed.state == InstanceState::Running {
            return self.follow_start(requested_at);
        }
        let doubt = self.start_doubt.take();
        if doubt == Some(StartDoubt::WasDown) {
            self.stop = Some(Stop::failed_start(cx.now, ran_at));
        }
        let was_unseen = doubt == Some(StartDoubt::WasUnseen) || self.was_out_of_sight().unwrap_or(true);
        let has_stopped = self.settings.as_ref().is_some_and(|before| before.is_running);
        let stop = self.stop.or_else(|| has_stopped.then(|| Stop::new(cx.now, ran_at)));
        let stop = stop.or_else(|| (listed.state == InstanceState::Error).then(|| Stop::by_owner(cx.now)));
        self.stop = stop.and_then(|mut stop| {
            stop.was_unseen |= was_unseen;
            stop.ran_after(ran_at).after(cx.now, (listed.state, settings), member.booted_at())
        });
    }

    /// Ends the stop of an instance that is listed as running, and decides whether its start may still fail.
    fn follow_start(&mut self, requested_at: BootTime) {
        // Settings without a sighting come from an earlier leader.
        let was_unseen = self.was_out_of_sight().unwrap_or_else(|| self.settings.is_some());
        let doubt = match self.stop.take() {
            Some(stop) if stop.is_unwanted() => Some(StartDoubt::WasDown),
            stop => (was_unseen || stop.is_some_and(|stop| stop.was_unseen)).then_some(StartDoubt::WasUnseen),
        };
        let is_new = self.running_since.is_none_or(|since| requested_at.since(since) < START_PROOF_TIME);
        self.start_doubt = self.start_doubt.max(doubt).filter(|_| is_new);
        if self.start_doubt != Some(StartDoubt::WasUnseen) {
            self.ran_at = Some(requested_at);
        }
    }

    /// Notes since and until when the instance was seen running.
    fn follow_run(
        &mut self,
        now: BootTime,
        requested_at: BootTime,
        member: &MemberName,
        state: InstanceState,
    ) {
        let since = self.running_since.filter(|_| self.member() == Some(member));
        self.running_since = (state == InstanceState::Running).then(|| since.unwrap_or(now));
        match state {
            InstanceState::Running => self.seen_running_at = Some(requested_at),
            // The time in which its owner leaves it stopped is not part of a later downtime.
            InstanceState::Stopped if self.stop.is_none() => self.seen_running_at = None,
            _ => {}
        }
        let has_moved = self.is_moved || self.member().is_some_and(|before| before != member);
        self.is_moved = has_moved && state != InstanceState::Running && self.seen_running_at.is_some();
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct Inventory {
    entries: BTreeMap<InstanceId, Entry>,
    /// The list that is awaited, and when it was requested.
    awaited: Option<(Ticket, BootTime)>,
    /// When the latest list arrived or failed.
    ended_at: BootTime,
    /// Whether the cluster reports changes through its events.
    is_subscribed: bool,
    /// When the latest list was requested, if nothing suggests a change since then.
    unchanged_since: Option<BootTime>,
    /// The ticket of the latest list that could be read.
    pub(super) listed: Option<Ticket>,
    /// When that list arrived.
    pub(super) listed_at: Option<BootTime>,
    /// Why the latest list failed.
    pub(super) failure: Option<String>,
    /// Since when some instances have been unreadable, and whether that was reported.
    unreadable: Option<(BootTime, bool)>,
    /// The members whose stored instances are out of date.
    unsaved: BTreeSet<MemberName>,
    /// The members in the write that is in flight.
    saving: Vec<MemberName>,
    save: Poll,
}

impl Inventory {
    pub(super) fn load(&mut self, stored: Vec<Instance>) {
        for mut instance in stored {
            let id = InstanceId::new(&instance.project, &instance.name);
            let stop = std::mem::take(&mut instance.awaits_start).then(|| Stop::resumed(&instance));
            let warm_up = instance.warm_up.take();
            self.entries
                .insert(id, Entry { settings: Some(Arc::new(instance)), stop, warm_up, ..Entry::default() });
        }
    }

    /// Returns all instances, sorted by id.
    pub(super) fn entries(&self) -> impl Iterator<Item = (&InstanceId, &Entry)> {
        self.entries.iter()
    }

    pub(super) fn entry(&self, id: &InstanceId) -> Option<&Entry> {
        self.entries.get(id)
    }

    pub(super) fn settings(&self, id: &InstanceId) -> Option<&Arc<Instance>> {
        self.entries.get(id)?.settings.as_ref()
    }

    pub(super) fn sighting(&self, id: &InstanceId) -> Option<&Sighting> {
        self.entries.get(id)?.sighting.as_ref()
    }

    /// Whether a list was read and lacks the instance.
    pub(super) fn lacks(&self, id: &InstanceId) -> bool {
        self.listed.is_some() && !self.entries.contains_key(id)
    }

    /// Returns why the latest list did not show the instance, if it failed or has an entry without a name.
    pub(super) fn why_not_listed(&self, id: &InstanceId) -> Option<Problem> {
        let is_left_out = || {
            self.entries
                .get(id)
                .is_some_and(|entry| entry.sighting.as_ref().map(|seen| seen.ticket) < self.listed)
        };
        self.failure
            .clone()
            .map(Problem::Reported)
            .or_else(|| is_left_out().then_some(Problem::EntryUnreadable))
    }

    pub(super) fn on_member<'a>(
        &'a self,
        member: &'a MemberName,
    ) -> impl Iterator<Item = (&'a InstanceId, &'a Entry)> {
        self.entries.iter().filter(move |(_, entry)| entry.member() == Some(member))
    }

    /// Counts the instances of each member.
    pub(super) fn counts(&self) -> BTreeMap<&MemberName, usize> {
        let mut counts = BTreeMap::new();
        for member in self.entries.values().filter_map(Entry::member) {
            *counts.entry(member).or_default() += 1;
        }
        counts
    }

    pub(super) const fn on_notified(&mut self, notification: Notification) {
        self.expect_changes();
        match notification {
            Notification::Subscribed => self.is_subscribed = true,
            Notification::Unsubscribed => self.is_subscribed = false,
            Notification::Changed => {}
        }
    }

    /// Forgets since when the instance has been listed as running, because its start has failed.
    pub(super) fn forget_run(&mut self, id: &InstanceId) {
        if let Some(entry) = self.entries.get_mut(id) {
            entry.running_since = None;
        }
    }

    /// Notes that a restart has ended, so a stop within [`START_PROOF_TIME`] is not its owner's.
    ///
    /// The lists alone do not show this: the restart's own failed starts look like an owner's stop.
    pub(super) fn doubt_start(&mut self, id: &InstanceId) {
        if let Some(entry) = self.entries.get_mut(id).filter(|entry| entry.running_since.is_some()) {
            entry.start_doubt = Some(StartDoubt::WasDown);
        }
    }

    /// Replaces the instance's [`WarmUp`], and has it stored for the next leader.
    pub(super) fn set_warm_up(&mut self, id: &InstanceId, warm_up: Option<WarmUp>) {
        if let Some(entry) = self.entries.get_mut(id).filter(|entry| entry.warm_up != warm_up) {
            entry.warm_up = warm_up;
            self.unsaved.extend(entry.member().cloned());
        }
    }

    /// Makes the next list follow after [`LIST_PAUSE`], whatever the cluster's events say.
    pub(super) const fn expect_changes(&mut self) {
        self.unchanged_since = None;
    }

    /// Requests a list when one is due.
    ///
    /// `urgent` says that a restart waits for a list. A list in flight is replaced if its ticket is not later
    /// than `outdated`, because it may hang on a member that has died since.
    pub(super) fn request_list(&mut self, cx: &mut RecoveryContext<'_>, urgent: bool, outdated: Ticket) {
        // No event says that a member's instances have become unreadable, or readable again.
        let view = cx.supervisor.view();
        let are_all_up =
            view.is_some_and(|view| view.members().iter().all(|listed| listed.status.is_alive()));
        if !self.is_subscribed || !are_all_up || self.unreadable.is_some() || urgent {
            self.expect_changes();
        }
        let quiet_until = self.unchanged_since.map(|since| since + QUIET_LIST_INTERVAL).unwrap_or_default();
        let is_due = match self.awaited {
            Some((ticket, _)) => urgent && ticket <= outdated,
            None if urgent && self.failure.is_none() => cx.has_reached(self.ended_at + URGENT_LIST_PAUSE),
            None => cx.has_reached(quiet_until.max(self.ended_at + LIST_PAUSE)),
        };
        if is_due {
            let ticket = cx.next_ticket();
            (self.awaited, self.unchanged_since) = (Some((ticket, cx.now)), Some(cx.now));
            cx.effects.push(RecoveryEffect::List(ticket));
        }
    }

    pub(super) fn on_listed(
        &mut self,
        cx: &mut RecoveryContext<'_>,
        ticket: Ticket,
        result: Result<Listing, String>,
    ) {
        let Some(request) = self.awaited.take_if(|(awaited, _)| *awaited == ticket) else { return };
        self.ended_at = cx.now;
        self.failure = result.as_ref().err().cloned();
        let problem = match result {
            Ok(listing) => self.apply(cx, request, listing),
            Err(problem) => {
                let is_older =
                    |entry: &&mut Entry| entry.sighting.as_ref().is_some_and(|seen| seen.ticket < ticket);
                self.entries.values_mut().filter(is_older).for_each(|entry| entry.has_missed_a_list = true);
                Some(ListProblem::Reported(problem))
            }
        };
        let Some(problem) = problem else {
            if let Some((_, true)) = self.unreadable.take() {
                cx.report(RecoveryReport::InstancesReadable);
            }
            return;
        };
        let (since, is_reported) = self.unreadable.get_or_insert((cx.now, false));
        if Wait::Settings.is_over(cx.now.since(*since)) && !std::mem::replace(is_reported, true) {
            cx.report(RecoveryReport::InstancesUnreadable(problem));
        }
    }

    /// Takes over a list. Returns what is wrong with it, apart from members that are down.
    fn apply(
        &mut self,
        cx: &RecoveryContext<'_>,
        request: (Ticket, BootTime),
        listing: Listing,
    ) -> Option<ListProblem> {
        let mut problem = listing.unnamed.first().cloned().map(ListProblem::Reported);
        self.listed_at = Some(cx.now);
        if self.listed.replace(request.0).is_none() {
            // Earlier leaders may have stored an instance under two members.
            let view = cx.supervisor.view();
            self.unsaved
                .extend(view.into_iter().flat_map(ClusterView::members).map(|listed| listed.name.clone()));
        }
        for listed in listing.instances {
            if let (None, Err(reason)) = (&problem, &listed.settings)
                && cx.supervisor.member(&listed.member).is_up()
            {
                problem = Some(ListProblem::NoSettings {
                    member: listed.member.clone(),
                    instance: listed.id.clone(),
                    error: Arc::clone(reason),
                });
            }
            self.record(cx, request, listed);
        }
        // An entry without a name may be any of the missing instances.
        if listing.unnamed.is_empty() {
            let is_listed =
                |entry: &Entry| entry.sighting.as_ref().is_some_and(|seen| seen.ticket >= request.0);
            for (_, deleted) in self.entries.extract_if(.., |_, entry| !is_listed(entry)) {
                self.unsaved.extend(deleted.member().cloned());
            }
        }
        problem
    }

    /// Takes over an answer about one instance, unless a later request was answered first.
    pub(super) fn record(
        &mut self,
        cx: &RecoveryContext<'_>,
        (ticket, requested_at): (Ticket, BootTime),
        listed: ListedInstance,
    ) {
        let now = cx.now;
        let entry = self.entries.entry(listed.id.clone()).or_default();
        if entry.sighting.as_ref().is_some_and(|newer| newer.ticket > ticket) {
            return;
        }
        let was_awaited = entry.unwanted_stop().is_some();
        if entry.has_missed_a_list {
            entry.running_since = None;
        }
        entry.follow_stop(cx, requested_at, &listed);
        entry.has_missed_a_list = false;
        entry.follow_run(now, requested_at, &listed.member, listed.state);
        if entry.unwanted_stop().is_some() != was_awaited {
            self.unsaved.insert(listed.member.clone());
        }
        let ListedInstance { member, state, settings, .. } = listed;
        let missing_since = entry.sighting.as_ref().and_then(|seen| Some(seen.problem.as_ref()?.1));
        let problem =
            settings.as_ref().err().map(|problem| (Arc::clone(problem), missing_since.unwrap_or(now)));
        entry.is_changing &= settings.is_err();
        let relocated = || {
            let known = entry.settings.as_ref().filter(|known| known.member != member)?;
            Some(Arc::new(Instance { member: member.clone(), ..Instance::clone(known) }))
        };
        if let Some(settings) =
            settings.ok().or_else(relocated).filter(|new| entry.settings.as_ref() != Some(new))
        {
            (entry.is_changing, self.unchanged_since) = (true, None);
            self.unsaved.extend(entry.settings.replace(settings).map(|old| old.member.clone()));
            self.unsaved.insert(member.clone());
        }
        let valid_until = now + now.since(requested_at) + SIGHTING_LIFETIME;
        let may_be_cleanup =
            entry.running_since.is_some_and(|since| requested_at.since(since) < CLEANUP_TIME);
        entry.sighting =
            Some(Sighting { member, state, may_be_cleanup, problem, ticket, requested_at, valid_until });
        // No event says that an `Error` has ended, or that a start has held.
        if entry.is_error_new()
            || may_be_cleanup
            || (entry.is_start_in_doubt() && state == InstanceState::Running)
        {
            self.unchanged_since = None;
        }
    }

    /// Stores the members whose instances have changed.
    pub(super) fn request_save(&mut self, cx: &mut RecoveryContext<'_>) {
        if self.unsaved.is_empty() {
            return;
        }
        let pause = if self.saving.is_empty() { Duration::from_secs(1) } else { RETRY_PAUSE };
        self.save.request(cx, pause, || {
            let unsaved = std::mem::take(&mut self.unsaved);
            let mut members: BTreeMap<_, _> =
                unsaved.into_iter().map(|member| (member, Vec::new())).collect();
            for entry in self.entries.values() {
                if let Some(settings) = entry.settings.as_deref()
                    && let Some(instances) = members.get_mut(&settings.member)
                {
                    let (awaits_start, warm_up) = (entry.unwanted_stop().is_some(), entry.warm_up);
                    instances.push(Instance { awaits_start, warm_up, ..settings.clone() });
                }
            }
            self.saving = members.keys().cloned().collect();
            RecoveryEffect::SaveInventory(members)
        });
    }

    pub(super) fn on_saved(&mut self, is_stored: bool) {
        self.save.finish();
        match is_stored {
            true => self.saving.clear(),
            false => self.unsaved.extend(self.saving.iter().cloned()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_after_a_wanted_stop_does_not_count_from_the_last_run() {
        let (ran_at, mut entry) = (BootTime::default(), Entry::default());
        let mut see = |state| {
            entry.follow_run(ran_at, ran_at, &"s1".into(), state);
            entry.seen_running_at
        };
        let states =
            [InstanceState::Running, InstanceState::Error, InstanceState::Stopped, InstanceState::Error];
        assert_eq!(states.map(&mut see), [Some(ran_at), Some(ran_at), None, None]);
    }

    #[test]
    fn instance_counts_as_moved_until_it_runs() {
        let (at, mut entry) = (BootTime::default(), Entry::default());
        let see = |(member, state): (&str, _)| {
            entry.stop = Some(Stop::new(at, at));
            entry.follow_run(at, at, &member.into(), state);
            entry.settings = Some(Arc::new(Instance::new("default", "db", member.into())));
            entry.is_moved
        };
        let (runs, stopped) = (InstanceState::Running, InstanceState::Stopped);
        let sightings = [("s1", runs), ("s1", stopped), ("s2", stopped), ("s2", stopped), ("s2", runs)];
        assert_eq!(sightings.map(see), [false, false, true, true, false]);
    }
}
