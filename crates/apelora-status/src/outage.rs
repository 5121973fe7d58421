//! Outages: the times in which a member or its instances were down. They affect no decision.
//!
//! With each status document, the leader hands a [`Sample`] to the stored [`OutageTracker`]. That keeps the
//! outages that have not ended, and returns the events for the audit trail. The row that ends an outage has all of it.
//!
//! Every period is an upper limit: it begins at the last sign of life, and ends at the first one after it.

mod cluster;
mod hindsight;
mod sample;
mod tracker;
mod words;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub use self::cluster::ClusterOutage;
pub use self::sample::{InstanceSample, LastAnswer, Liveness, MemberSample, RunState, Sample, ValveSample};
pub use self::tracker::{Doubt, Gap, OutageEvent, OutageTracker};
use apelora_fencing::ids::MemberName;

/// A time on the database's clock, in seconds since 1970.
pub type UnixTime = u64;

/// The audit action of a member that has stopped answering.
pub const SILENT: &str = "cluster.member.silent";
/// The audit action that ends the outage after a member's failure. Its evidence is an [`Outage`].
pub const INCIDENT_ENDED: &str = "cluster.incident.ended";
/// The audit action that ends any other outage. Its evidence is an [`Outage`].
pub const DOWNTIME_ENDED: &str = "cluster.downtime.ended";
/// The audit action that ends a time in which no leader saw the cluster. Its evidence is a [`Gap`].
pub const WATCH_RESUMED: &str = "cluster.watch.resumed";
/// The audit action of a cluster that has stopped answering. Its evidence is a [`ClusterOutage`].
pub const CLUSTER_OUTAGE_BEGAN: &str = "cluster.outage.began";
/// The audit action that ends an outage of the cluster. Its evidence is a [`ClusterOutage`].
pub const CLUSTER_OUTAGE_ENDED: &str = "cluster.outage.ended";
/// The audit action of a message about an incident that a target has accepted.
pub const DELIVERED: &str = "notify.message.delivered";

/// What the id of an outage of the cluster has in place of a member's name.
///
/// No member has this name, because Incus and LXD reserve a leading `@` for groups.
pub const CLUSTER: &str = "@cluster";

/// How much earlier than the tracker sees a return the end of a proof may have written `cluster.member.returned`.
pub const RETURN_SLACK_SECS: u64 = 30;

/// A time in which a member, or only some of its instances, were down.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outage {
    /// The member.
    pub member: MemberName,
    /// When Apelora noticed it.
    pub noticed_at: UnixTime,
    /// `None` unless the member is known to have been away.
    pub server: Option<ServerDowntime>,
    /// Whether it is planned work.
    pub cause: Cause,
    /// The instances that went down.
    pub instances: Vec<InstanceDowntime>,
}

/// Whether an outage is planned work.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Cause {
    /// The member was neither locked nor evacuated when the outage began.
    Unplanned,
    /// It was, and was last seen so at this time.
    Planned(UnixTime),
    /// The outage has outlasted the work, and is unplanned from this time on.
    Overrun(UnixTime),
}

/// The time in which a member was away.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerDowntime {
    /// Its last answer.
    pub from: UnixTime,
    /// Whether `from` is an estimate, because the cluster did not report the last heartbeat.
    pub is_estimated: bool,
    /// When it was seen running again, or was removed.
    pub until: Option<UnixTime>,
    /// Whether it was removed from the cluster.
    pub is_removed: bool,
    /// Whether it fell silent, or lost an instance. Otherwise only its Incus may have been away.
    pub has_stopped: bool,
    /// Whether no leader saw it away, so that only its valve or its boot tells of the outage.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_found_later: bool,
    /// When its valve was closed, if its agent has told that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub valve: Option<ClosedValve>,
    /// When it booted, if nobody was watching then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub booted_at: Option<UnixTime>,
    /// Whether it had not joined Apelora although other members had, so that it took no shutdown lock.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_unjoined: bool,
}

/// The time in which a member's valve was closed. Several closures in one outage count as one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClosedValve {
    /// When it closed, at the earliest.
    pub from: UnixTime,
    /// When it was open again.
    pub until: UnixTime,
}

/// The time in which an instance was down.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InstanceDowntime {
    /// Its project.
    pub project: String,
    /// Its name.
    pub name: String,
    /// When it last ran for certain.
    pub from: UnixTime,
    /// When and how the downtime ended.
    pub end: Option<(UnixTime, InstanceEnd)>,
    /// Whether the next sample may take `end` back, because Incus also lists a failing start as running.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_provisional: bool,
}

/// How an instance's downtime ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum InstanceEnd {
    /// It was seen running on this member.
    Runs(MemberName),
    /// Its settings or its owner leave it stopped.
    Stopped,
    /// The cluster no longer lists it.
    Deleted,
}

impl Outage {
    /// Whether the member failed: it was away outside planned work.
    pub fn is_incident(&self) -> bool {
        self.server.as_ref().is_some_and(|server| match self.cause {
            Cause::Unplanned => true,
            Cause::Planned(_) => false,
            Cause::Overrun(at) => server.until.is_none_or(|until| at < until),
        })
    }

    /// Whether the member is still away.
    pub fn is_server_away(&self) -> bool {
        self.server.as_ref().is_some_and(|server| server.until.is_none())
    }

    /// Whether the instances may have kept running, because only the member's Incus seems to be away.
    pub fn is_in_doubt(&self) -> bool {
        self.server.as_ref().is_some_and(|server| server.until.is_none() && !server.has_stopped)
    }

    /// Whether nobody knows if instances were down: the member kept running, but the cluster could not show them.
    pub fn is_effect_unknown(&self) -> bool {
        self.server.as_ref().filter(|it| !it.has_stopped && !it.is_removed).is_some_and(|server| match server
            .until
        {
            None => self.instances.iter().any(|it| it.end.is_none()),
            Some(_) => self.instances.is_empty(),
        })
    }

    /// Its instances, each once. One that went down again while the outage lasted has several downtimes.
    pub fn distinct_instances(&self) -> Vec<InstanceDowntime> {
        merge_downtimes(self.instances.iter().map(|it| ((), it))).into_iter().map(|((), it)| it).collect()
    }

    /// The longest downtime of an instance in seconds. One that lasts is counted until `now`.
    pub fn longest_instance_downtime(&self, now: UnixTime) -> Option<u64> {
        self.instances
            .iter()
            .map(|instance| instance.until().unwrap_or(now).saturating_sub(instance.from))
            .max()
    }
}

impl ServerDowntime {
    /// Whether only a closed valve tells of it, so that its instances never stopped.
    pub const fn is_valve_only(&self) -> bool {
        self.is_found_later && self.booted_at.is_none()
    }
}

impl InstanceDowntime {
    /// Begins a downtime.
    pub fn new(project: &str, name: &str, from: UnixTime) -> Self {
        Self { project: project.to_owned(), name: name.to_owned(), from, end: None, is_provisional: false }
    }

    /// Whether its count has ended although it did not run again.
    pub const fn is_left_stopped(&self) -> bool {
        matches!(self.end, Some((_, InstanceEnd::Stopped)))
    }

    /// When the downtime ended.
    pub fn until(&self) -> Option<UnixTime> {
        self.end.as_ref().map(|(at, _)| *at)
    }
}

/// Returns one downtime per instance, from its earliest start to its latest end, with the tag of that end.
pub fn merge_downtimes<'a, T: Copy>(
    all: impl Iterator<Item = (T, &'a InstanceDowntime)>,
) -> Vec<(T, InstanceDowntime)> {
    let end = |downtime: &InstanceDowntime| downtime.until().unwrap_or(UnixTime::MAX);
    let mut merged = BTreeMap::new();
    for (tag, downtime) in all {
        let known =
            merged.entry((&downtime.project, &downtime.name)).or_insert_with(|| (tag, downtime.clone()));
        let from = known.1.from.min(downtime.from);
        if end(downtime) > end(&known.1) {
            *known = (tag, downtime.clone());
        }
        known.1.from = from;
    }
    merged.into_values().collect()
}
