//! Follows the outages that have not ended, from one sample to the next and across leaders.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use apelora_fencing::ids::MemberName;
use apelora_fencing::recovery::InstanceId;
use serde::{Deserialize, Serialize};

use super::cluster::{ClusterOutage, ClusterWatch};
use super::hindsight::{Hindsight, PastDowntime};
use super::sample::{InstanceSample, LastAnswer, Liveness, MemberSample, RunState, Sample};
use super::{Cause, InstanceDowntime, InstanceEnd, Outage, ServerDowntime, UnixTime};

/// A longer time without a member list counts as not watched. A leader takes a sample at least every 10 s.
pub(super) const GAP_SECS: u64 = 30;
/// How long before its last listing as Online a member may have failed, with Incus' default settings.
pub(super) const OFFLINE_THRESHOLD_SECS: u64 = 20;
/// How long before a member falls silent its shutdown may have begun to stop instances.
const SHUTDOWN_SECS: u64 = 600;
/// How long instances may take to start after planned work has ended.
const AUTOSTART_SECS: u64 = 300;
/// How long an outage waits for the uptime that shows whether its member has rebooted.
const UPTIME_WAIT_SECS: u64 = 60;
/// How long after a gap the readings of workers may still be from inside it.
const RESUMING_SECS: u64 = 45;
/// How long the status mentions an outage of the cluster after its end.
const RECENT_SECS: u64 = 900;

/// The outages that have not ended, and how long the cluster has been watched.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutageTracker {
    /// The times of the first and the latest sample; `None` before the first.
    pub watched: Option<(UnixTime, UnixTime)>,
    /// The outages that have not ended, oldest first.
    pub open: Vec<Outage>,
    /// The members whose absence the next passes will confirm or refute. The verdict already calls them silent.
    #[serde(default)]
    pub doubts: BTreeMap<MemberName, Doubt>,
    /// When the member list of the latest sample was requested.
    #[serde(default)]
    listed_at: Option<UnixTime>,
    /// The latest time without watching that has ended.
    #[serde(default)]
    last_gap: Option<Gap>,
    #[serde(default)]
    cluster: ClusterWatch,
    /// The latest outage of the cluster that has ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    last_cluster_outage: Option<ClusterOutage>,
    #[serde(default)]
    hindsight: BTreeMap<MemberName, Hindsight>,
}

/// The first sample in which a member may be away. If it is, its outage is noticed then.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Doubt {
    /// The time of that sample.
    pub since: UnixTime,
    /// Whether the member was in planned work.
    pub is_planned: bool,
}

/// A time in which no leader saw the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gap {
    /// The last member list before it.
    pub from: UnixTime,
    /// The first sample after it.
    pub until: UnixTime,
}

/// Something for the audit trail.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OutageEvent {
    /// The cluster is watched again.
    Resumed(Gap),
    /// An outage of the cluster has begun, or has ended.
    Cluster(ClusterOutage),
    /// The member has stopped answering.
    Silent(Outage),
    /// The member runs again.
    Returned(Outage),
    /// The member is not away, and none of the instances is down.
    Ended(Outage),
}

/// The time of a sample. A period's start is rounded down and its end up, so that it contains the true one.
#[derive(Clone, Copy)]
pub(super) struct SampleTime(Duration);

impl SampleTime {
    pub(super) const fn now(self) -> UnixTime {
        self.0.as_secs()
    }

    pub(super) const fn start(self, age: Duration) -> UnixTime {
        self.0.saturating_sub(age).as_secs()
    }

    pub(super) fn end(self, age: Duration) -> UnixTime {
        let at = self.0.saturating_sub(age);
        at.as_secs() + u64::from(at.subsec_nanos() > 0)
    }
}

impl OutageTracker {
    /// The time since the latest sample's member list, if that is too long ago to count as watching.
    pub fn present_gap(&self, now: UnixTime) -> Option<Gap> {
        let (_, latest) = self.watched?;
        let from = self.listed_at.unwrap_or(latest);
        (now > from + GAP_SECS).then_some(Gap { from, until: now })
    }

    /// Whether `member` is away, or may be, and that is no planned work.
    pub fn has_failed(&self, member: &MemberName) -> bool {
        self.open.iter().any(|it| it.member == *member && it.is_incident() && it.is_server_away())
            || self.doubts.get(member).is_some_and(|doubt| !doubt.is_planned)
    }

    /// Whether the latest sample with an answer was taken soon after a time without watching.
    pub fn has_just_resumed(&self) -> bool {
        let times = self.last_gap.zip(self.watched);
        times.is_some_and(|(gap, (_, latest))| (gap.until..gap.until + RESUMING_SECS).contains(&latest))
    }

    /// The outage of the cluster that has not ended.
    pub const fn cluster_outage(&self) -> Option<ClusterOutage> {
        if let ClusterWatch::Down(outage) = self.cluster { Some(outage) } else { None }
    }

    /// The outage of the cluster that ended within 15 minutes before the latest sample with an answer.
    pub fn recent_cluster_outage(&self) -> Option<ClusterOutage> {
        let (_, latest) = self.watched?;
        self.last_cluster_outage
            .filter(|outage| outage.until.is_some_and(|until| latest < until + RECENT_SECS))
    }

    /// Takes over a sample. `now` is the time since 1970 on the database's clock.
    pub fn advance(&mut self, now: Duration, sample: &Sample) -> Vec<OutageEvent> {
        let time = SampleTime(now);
        let gap = self.present_gap(time.now());
        if sample.members.is_empty() {
            return self.cluster.on_silence(time.now(), gap).into_iter().collect();
        }
        let instances = self.open.iter_mut().flat_map(|outage| &mut outage.instances);
        for instance in instances.filter(|it| it.is_provisional) {
            (instance.end, instance.is_provisional) = (None, false);
        }

        self.listed_at = Some(time.start(sample.age));
        let mut events: Vec<_> = gap.map(OutageEvent::Resumed).into_iter().collect();
        let (first, previous) = self.watched.unwrap_or((time.now(), time.now()));
        self.watched = Some((first.min(time.now()), time.now()));
        // What a member tells afterwards is compared with the times of samples.
        let between_samples = gap.map(|gap| Gap { from: previous, ..gap });
        self.last_gap = between_samples.or(self.last_gap);
        let members: BTreeMap<_, _> = sample.members.iter().map(|member| (&member.name, member)).collect();

        self.follow_moves(time, sample, &members);
        let silent: Vec<_> =
            sample.members.iter().filter_map(|member| self.begin_absence(time, previous, member)).collect();
        self.follow_doubts(time, sample);
        self.hindsight.retain(|name, _| members.contains_key(name));
        self.look_back(time, previous, between_samples, sample);
        self.begin_downtimes(time, previous, sample, &members);
        let ended = self.cluster.on_answer(time.now(), gap, &self.open);
        if let Some(OutageEvent::Cluster(outage)) = ended {
            self.last_cluster_outage = Some(outage);
        }
        events.extend(ended);
        events.extend(silent.into_iter().map(|index| OutageEvent::Silent(self.open[index].clone())));

        for mut outage in std::mem::take(&mut self.open) {
            let member = members.get(&outage.member).copied();
            outage.follow_instances(time, sample);
            if outage.follow_server(time, member) {
                events.push(OutageEvent::Returned(outage.clone()));
            }
            outage.follow_cause(time, member, sample.is_evacuating);
            match outage.conclude(time, member) {
                true => events.push(OutageEvent::Ended(outage)),
                false => self.open.push(outage),
            }
        }
        events
    }

    fn is_away(&self, member: &MemberName) -> bool {
        self.open.iter().any(|outage| outage.member == *member && outage.is_server_away())
    }

    /// Counts a recent stop on a running member as planned once the instance has moved: only an operator does that.
    fn follow_moves(
        &mut self,
        time: SampleTime,
        sample: &Sample,
        members: &BTreeMap<&MemberName, &MemberSample>,
    ) {
        let mut moved = Vec::new();
        for Outage { member, server, cause, instances, .. } in &mut self.open {
            let is_up = members.get(member).is_some_and(|it| matches!(it.liveness, Liveness::Up(_)));
            if is_up && server.is_none() && *cause == Cause::Unplanned {
                let has_moved = |it: &mut InstanceDowntime| {
                    it.end.is_none()
                        && time.now() < it.from + AUTOSTART_SECS
                        && sample.instance(&it.id()).is_some_and(|now| now.member != *member)
                };
                moved.extend(instances.extract_if(.., has_moved).map(|it| (member.clone(), it)));
            }
        }
        self.open.retain(|it| it.server.is_some() || !it.instances.is_empty());
        for (member, instance) in moved {
            let index = self.outage_without_absence(time, &member, true);
            self.open[index].instances.push(instance);
        }
    }

    fn follow_doubts(&mut self, time: SampleTime, sample: &Sample) {
        let doubted =
            sample.members.iter().filter(|it| it.liveness == Liveness::Doubtful && !self.is_away(&it.name));
        let doubt = |member: &MemberSample| {
            let new = Doubt { since: time.now(), is_planned: member.is_planned };
            (member.name.clone(), self.doubts.get(&member.name).copied().unwrap_or(new))
        };
        self.doubts = doubted.map(doubt).collect();
    }

    /// Begins the downtime of a member that has just gone away. Returns the index of its outage.
    fn begin_absence(
        &mut self,
        time: SampleTime,
        previous: UnixTime,
        member: &MemberSample,
    ) -> Option<usize> {
        let Liveness::Away { last_answer, .. } = member.liveness else { return None };
        if self.is_away(&member.name) {
            return None;
        }
        let (from, is_estimated) = match last_answer {
            LastAnswer::Heartbeat(age) => (time.start(age), false),
            LastAnswer::Estimate(age) => (time.start(age), true),
            LastAnswer::Unknown => (previous.saturating_sub(OFFLINE_THRESHOLD_SECS), true),
        };
        // A doubt from before the last answer was about something else.
        let doubt = self.doubts.get(&member.name).copied().filter(|doubt| doubt.since >= from);
        let is_planned = member.is_planned && doubt.is_none_or(|doubt| doubt.is_planned);
        // A shutdown stops the instances first.
        let index = self.outage_without_absence(time, &member.name, is_planned);
        let outage = &mut self.open[index];
        // Those that ran again in between, here or elsewhere, had an outage of their own.
        let ran_again = |it: &mut InstanceDowntime| matches!(it.end, Some((_, InstanceEnd::Runs(_))));
        let instances: Vec<_> = outage.instances.extract_if(.., ran_again).collect();
        let earlier = (!instances.is_empty()).then(|| Outage { instances, ..outage.clone() });
        let has_stopped = !outage.instances.is_empty();
        outage.noticed_at = doubt.map_or(time.now(), |doubt| doubt.since);
        outage.server = Some(ServerDowntime { from, is_estimated, has_stopped, ..ServerDowntime::default() });
        self.open.extend(earlier);
        Some(index)
    }

    /// Adds the downtime that the members tell of afterwards.
    fn look_back(&mut self, time: SampleTime, previous: UnixTime, gap: Option<Gap>, sample: &Sample) {
        for member in &sample.members {
            let is_away = self.is_away(&member.name);
            if let Some((hindsight, gap)) = self.hindsight.get_mut(&member.name).zip(gap) {
                hindsight.on_gap(gap, member);
            }
            let hindsight =
                self.hindsight.entry(member.name.clone()).or_insert_with(|| Hindsight::new(previous));
            for past in hindsight.review(time, self.last_gap, member, is_away) {
                self.add_past(time, &member.name, &past, sample);
            }
        }
    }

    /// Adds a past downtime of `member`, with the instances that are on it and not stopped on purpose.
    fn add_past(&mut self, time: SampleTime, member: &MemberName, past: &PastDowntime, sample: &Sample) {
        let (found, down) = (&past.server, self.instances_down());
        let overlaps = |it: &ServerDowntime| it.until.is_none_or(|until| until > found.from);
        let known =
            self.open.iter().rposition(|it| it.member == *member && it.server.as_ref().is_some_and(overlaps));
        let index = match known {
            Some(index) => index,
            // The instances that a boot has stopped may be listed before the uptime is read.
            None if found.booted_at.is_some() => self.outage_without_absence(time, member, past.is_planned),
            None => self.add_outage(time, member, past.is_planned),
        };
        let Outage { server, instances, .. } = &mut self.open[index];
        let server = server.get_or_insert_with(|| found.clone());
        server.absorb(found);
        instances.iter_mut().for_each(|it| it.from = it.from.min(server.from));
        // Instances keep running behind a valve.
        let end = server
            .until
            .filter(|_| server.booted_at.is_none())
            .map(|at| (at, InstanceEnd::Runs(member.clone())));
        for InstanceSample { id, state, .. } in sample.instances.iter().filter(|it| it.member == *member) {
            let end = match state {
                _ if down.contains(id) => continue,
                RunState::Stopped | RunState::Waiting => continue,
                RunState::Interrupted(_) => None,
                RunState::Running(_) | RunState::Starting(_) | RunState::Unseen => end.clone(),
            };
            match instances.iter_mut().find(|it| (&*it.project, &*it.name) == (&*id.project, &*id.name)) {
                Some(listed) if listed.until() < found.until => listed.end = end,
                Some(_) => {}
                None => instances.push(InstanceDowntime {
                    end,
                    ..InstanceDowntime::new(&id.project, &id.name, server.from)
                }),
            }
        }
    }

    fn instances_down(&self) -> BTreeSet<InstanceId> {
        let listed = self.open.iter().flat_map(|outage| &outage.instances);
        listed.filter(|it| it.end.is_none()).map(InstanceDowntime::id).collect()
    }

    /// Finds or adds a recent outage in which `member` has kept running.
    fn outage_without_absence(&mut self, time: SampleTime, member: &MemberName, is_planned: bool) -> usize {
        let found = self.open.iter().position(|outage| {
            outage.member == *member
                && outage.server.is_none()
                && matches!((outage.cause, is_planned), (Cause::Planned(_), true) | (Cause::Unplanned, false))
                && outage.noticed_at + SHUTDOWN_SECS >= time.now()
        });
        found.unwrap_or_else(|| self.add_outage(time, member, is_planned))
    }

    fn add_outage(&mut self, time: SampleTime, member: &MemberName, is_planned: bool) -> usize {
        self.open.push(Outage {
            member: member.clone(),
            noticed_at: time.now(),
            server: None,
            cause: if is_planned { Cause::Planned(time.now()) } else { Cause::Unplanned },
            instances: Vec::new(),
        });
        self.open.len() - 1
    }

    /// Begins the downtime of each instance that has just gone down.
    fn begin_downtimes(
        &mut self,
        time: SampleTime,
        previous: UnixTime,
        sample: &Sample,
        members: &BTreeMap<&MemberName, &MemberSample>,
    ) {
        let down = self.instances_down();
        let may_be_down =
            |it: &&InstanceSample| matches!(it.state, RunState::Interrupted(_) | RunState::Unseen);
        for InstanceSample { id, member, state, is_moved } in sample.instances.iter().filter(may_be_down) {
            let Some(member) = members.get(member).filter(|_| !down.contains(id)) else { continue };
            let absence = self.open.iter().enumerate().find_map(|(index, outage)| {
                let server = outage.server.as_ref().filter(|_| outage.member == member.name)?;
                server.until.is_none().then_some((index, server.from))
            });
            let (index, from) = match (absence, member.liveness, state) {
                // An instance that was left stopped seems to be down again if its member's proof ends.
                (Some((index, _)), ..) if self.open[index].instances.iter().any(|it| it.id() == *id) => {
                    continue;
                }
                (Some(absence), ..) => absence,
                (None, Liveness::Up(_), RunState::Interrupted(ran)) => {
                    let is_planned = member.is_planned || sample.is_evacuating || *is_moved;
                    let index = self.outage_without_absence(time, &member.name, is_planned);
                    (index, ran.map_or(previous, |age| time.start(age)))
                }
                (None, ..) => continue,
            };
            self.open[index].instances.push(InstanceDowntime::new(&id.project, &id.name, from));
        }
    }
}

impl InstanceDowntime {
    fn id(&self) -> InstanceId {
        InstanceId::new(&self.project, &self.name)
    }
}

impl Outage {
    fn follow_instances(&mut self, time: SampleTime, sample: &Sample) {
        for instance in self.instances.iter_mut().filter(|instance| instance.end.is_none()) {
            let (age, end) = match sample.instance(&instance.id()) {
                None => (Duration::ZERO, InstanceEnd::Deleted),
                Some(InstanceSample { state: RunState::Stopped, .. }) => {
                    (Duration::ZERO, InstanceEnd::Stopped)
                }
                Some(InstanceSample {
                    state: state @ (RunState::Running(age) | RunState::Starting(age)),
                    member,
                    ..
                }) => {
                    instance.is_provisional = matches!(state, RunState::Starting(_));
                    // An older sighting says nothing about this outage.
                    let is_new = time.end(*age) >= self.noticed_at;
                    (if is_new { *age } else { Duration::ZERO }, InstanceEnd::Runs(member.clone()))
                }
                Some(InstanceSample { state: RunState::Interrupted(_), .. }) => {
                    self.server.iter_mut().for_each(|server| server.has_stopped = true);
                    continue;
                }
                Some(InstanceSample { state: RunState::Unseen | RunState::Waiting, .. }) => continue,
            };
            instance.end = Some((time.end(age).max(instance.from), end));
        }
    }

    /// Returns whether the member has just come back. `member` is `None` if the cluster does not list it.
    fn follow_server(&mut self, time: SampleTime, member: Option<&MemberSample>) -> bool {
        let Some(server) = &mut self.server else { return false };
        let uptime = member.and_then(|member| member.uptime);
        server.has_stopped |= uptime.is_some_and(|uptime| time.end(uptime) > server.from);
        match member.map(|member| member.liveness) {
            _ if server.until.is_some() => {}
            None => (server.until, server.is_removed) = (Some(time.end(Duration::ZERO)), true),
            Some(Liveness::Up(age)) => {
                server.until = Some(time.end(age).max(self.noticed_at));
                return true;
            }
            Some(Liveness::Away { is_silent, .. }) => server.has_stopped |= is_silent,
            Some(Liveness::Doubtful) => {}
        }
        false
    }

    fn follow_cause(&mut self, time: SampleTime, member: Option<&MemberSample>, is_evacuating: bool) {
        let (Cause::Planned(seen_at), Some(member)) = (self.cause, member) else { return };
        let is_away = self.is_server_away() && matches!(member.liveness, Liveness::Away { .. });
        if member.is_planned || (is_evacuating && self.server.is_none()) {
            self.cause = Cause::Planned(time.now());
        } else if is_away || time.now() >= seen_at + AUTOSTART_SECS {
            self.cause = Cause::Overrun(time.now());
        }
    }

    /// Returns whether the outage has ended. Instances that turn out to have kept running are dropped.
    fn conclude(&mut self, time: SampleTime, member: Option<&MemberSample>) -> bool {
        if self.is_server_away() || self.instances.iter().any(|it| it.end.is_none() || it.is_provisional) {
            return false;
        }
        match &self.server {
            Some(ServerDowntime { has_stopped: false, is_removed: false, until: Some(until), .. }) => {
                let has_kept_running = member.is_some_and(|member| member.uptime.is_some());
                if has_kept_running {
                    self.instances.clear();
                }
                has_kept_running || time.now() >= until + UPTIME_WAIT_SECS
            }
            _ => true,
        }
    }
}

#[cfg(test)]
mod tests;
