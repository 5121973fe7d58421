//! The failures of servers, their ids and their summaries.

use std::collections::BTreeMap;
use std::ops::Range;

use apelora_api::{AuditRow, Incident, IncidentStart, IncidentState};
use apelora_fencing::{Incarnation, MemberName};
use apelora_status::outage::{
    CLUSTER, CLUSTER_OUTAGE_BEGAN, CLUSTER_OUTAGE_ENDED, Cause, INCIDENT_ENDED, InstanceEnd, Outage,
    ServerDowntime, UnixTime,
};
use apelora_status::time::format_downtime;
use time::PrimitiveDateTime;
use time::format_description::BorrowedFormatItem;
use time::macros::format_description;

use crate::clock::{iso, unix_time, utc};
use crate::cluster::ClusterFailure;

const ID_TIME: &[BorrowedFormatItem<'_>] = format_description!("[year][month][day]-[hour][minute][second]");
/// How long after a failure's end its last messages and warnings may come.
const AFTERMATH_SECS: u64 = 1_800;
/// How long before a proof the first record of its failure is looked for.
const LEAD_SECS: u64 = 3_600;
/// A leader that has watched a failure from its start notices it at most this long after a proof.
const NOTICE_SECS: u64 = 60;

/// A stored proof that a member was off.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PastProof {
    /// The member.
    pub member: MemberName,
    /// The incarnation that the proof was for.
    pub incarnation: Incarnation,
    /// When it was stored.
    pub at: UnixTime,
}

/// One failure of a server, or of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    pub(crate) outage: Outage,
    pub(crate) server: ServerDowntime,
    /// Whether the leader has followed it. Otherwise only its proof and the rows around that are known.
    pub(crate) is_followed: bool,
    /// Whether it was proven off long before a leader began to follow it. Instances may have left by then.
    pub(crate) is_seen_late: bool,
    /// When the member's next absence began.
    pub(crate) next_at: Option<UnixTime>,
    /// Set for an outage of the cluster. `server` then has its times, and `outage` the instances of all its parts.
    pub(crate) cluster: Option<ClusterFailure>,
}

/// Returns the failures among `outages`, and those of the `proofs` that no outage covers, newest first.
pub fn failures(outages: Vec<Outage>, mut proofs: Vec<PastProof>) -> Vec<Failure> {
    let mut members: BTreeMap<MemberName, Vec<Failure>> = BTreeMap::new();
    for outage in outages {
        let Some(server) = outage.server.clone() else { continue };
        let own = members.entry(outage.member.clone()).or_default();
        own.push(Failure::new(outage, server));
    }
    proofs.retain(|proof| {
        let mut own = members.get_mut(&proof.member).into_iter().flatten();
        let Some(failure) = own.find(|it| it.covers(proof.at)) else { return true };
        failure.is_seen_late |= proof.at + NOTICE_SECS < failure.outage.noticed_at;
        false
    });
    proofs.sort_by(|a, b| (&a.member, a.at).cmp(&(&b.member, b.at)));
    proofs.dedup_by(|later, first| (&later.member, later.incarnation) == (&first.member, first.incarnation));
    for PastProof { member, at, .. } in proofs {
        let server =
            ServerDowntime { from: at, is_estimated: true, has_stopped: true, ..ServerDowntime::default() };
        let outage = Outage {
            member: member.clone(),
            noticed_at: at,
            server: None,
            cause: Cause::Unplanned,
            instances: Vec::new(),
        };
        members
            .entry(member)
            .or_default()
            .push(Failure { is_followed: false, ..Failure::new(outage, server) });
    }
    let mut all = Vec::new();
    for mut own in members.into_values() {
        own.sort_by_key(|failure| failure.outage.noticed_at);
        let mut next_at = None;
        for mut failure in own.into_iter().rev() {
            failure.next_at =
                next_at.replace(failure.server.from.max(failure.outage.noticed_at.saturating_sub(60)));
            all.push(failure);
        }
    }
    all.retain(|failure| !failure.is_followed || failure.outage.is_incident());
    all.sort_by(|a, b| b.key().cmp(&a.key()));
    all
}

/// Returns the id of the incident of `member` that was noticed at that time.
pub fn id(noticed_at: UnixTime, member: &str) -> String {
    format!("{}-{member}", utc(noticed_at).format(ID_TIME).unwrap_or_default())
}

/// Returns the id of the incident that an audit row begins or ends.
pub fn id_in(row: &AuditRow) -> Option<String> {
    let evidence = row.evidence.as_ref()?;
    match row.action.as_str() {
        INCIDENT_ENDED => Some(id(evidence["noticed_at"].as_u64()?, row.member.as_deref()?)),
        CLUSTER_OUTAGE_BEGAN | CLUSTER_OUTAGE_ENDED => Some(id(evidence["from"].as_u64()?, CLUSTER)),
        _ => None,
    }
}

/// Splits the id of an incident into its [key](Failure::key).
pub fn parse_id(id: &str) -> Option<(UnixTime, &str)> {
    let (time, member) = id.split_at_checked("20270115-032104".len())?;
    Some((unix_time(PrimitiveDateTime::parse(time, ID_TIME).ok()?), member.strip_prefix('-')?))
}

impl Failure {
    pub(crate) fn new(mut outage: Outage, server: ServerDowntime) -> Self {
        outage.instances = outage.distinct_instances();
        Self { outage, server, is_followed: true, is_seen_late: false, next_at: None, cluster: None }
    }

    /// Whether it is known to be over.
    pub fn has_ended(&self) -> bool {
        self.ended_at().is_some()
    }

    /// When it was noticed, and its member. That identifies and orders failures.
    pub fn key(&self) -> (UnixTime, &str) {
        (self.outage.noticed_at, self.outage.member.as_str())
    }

    /// The id of its incident.
    pub fn id(&self) -> String {
        id(self.outage.noticed_at, self.outage.member.as_str())
    }

    /// The member that failed.
    pub const fn member(&self) -> &MemberName {
        &self.outage.member
    }

    /// Whether the server was away at `at`, as far as that is known.
    pub(crate) fn covers(&self, at: UnixTime) -> bool {
        self.server.from <= at && self.server.until.is_none_or(|until| at <= until)
    }

    /// When the server was back and no instance was down any more.
    pub(crate) fn ended_at(&self) -> Option<UnixTime> {
        let mut instances = self.outage.instances.iter();
        instances.try_fold(self.server.until?, |latest, instance| Some(latest.max(instance.until()?)))
    }

    /// The time whose audit rows may belong to it.
    pub fn window(&self, now: UnixTime) -> Range<UnixTime> {
        let from =
            if self.is_followed { self.server.from } else { self.server.from.saturating_sub(LEAD_SECS) };
        let until = self.ended_at().map_or(now + 1, |end| end + AFTERMATH_SECS);
        let next_at =
            self.next_at.max(self.server.until.map(|until| until + 1)).filter(|_| self.next_at.is_some());
        from..next_at.map_or(until, |next_at| until.min(next_at))
    }

    pub(crate) const fn start(&self) -> IncidentStart {
        match (self.is_followed, self.server.is_estimated) {
            (false, _) => IncidentStart::FirstRecord,
            (true, true) => IncidentStart::Estimate,
            (true, false) => IncidentStart::LastAnswer,
        }
    }

    /// Returns how many instances were seen running at home or elsewhere, and when the last of them was.
    pub(crate) fn started(&self, is_at_home: bool) -> Option<(usize, UnixTime)> {
        if let Some(cluster) = &self.cluster {
            let parts = cluster.parts.iter().filter_map(|part| part.started(is_at_home));
            return parts.reduce(|(count, at), (more, later)| (count + more, at.max(later)));
        }
        // Behind a valve, they never stopped.
        if is_at_home && self.server.is_valve_only() {
            return None;
        }
        let times = self.outage.instances.iter().filter_map(|instance| match &instance.end {
            Some((at, InstanceEnd::Runs(member))) if (member == self.member()) == is_at_home => Some(*at),
            _ => None,
        });
        Some((times.clone().count(), times.max()?))
    }

    /// Describes the failure for a list.
    pub fn summary(&self, now: UnixTime) -> Incident {
        let Self { outage, server, is_followed, cluster, .. } = self;
        let state = match (server.until, self.ended_at()) {
            (None, _) if !is_followed => IncidentState::Unknown,
            (None, _) if cluster.is_some() => IncidentState::ClusterAway,
            (None, _) => IncidentState::ServerAway,
            (Some(_), None) => IncidentState::InstancesDown,
            (Some(_), Some(_)) => IncidentState::Ended,
        };
        let away_secs =
            server.until.or(is_followed.then_some(now)).map(|until| until.saturating_sub(server.from));
        let has_all_instances = *is_followed
            && !self.is_seen_late
            && !outage.is_effect_unknown()
            && (cluster.is_none() || !outage.instances.is_empty());
        Incident {
            id: self.id(),
            member: if cluster.is_some() { String::new() } else { outage.member.to_string() },
            members: cluster.iter().flat_map(|it| it.members(|_| true)).collect(),
            state,
            began_at: iso(server.from),
            start: self.start(),
            restarted_at: self.started(false).map(|(_, at)| iso(at)),
            returned_at: server.until.map(iso),
            away_secs,
            instances_down: has_all_instances.then_some(outage.instances.len()),
            longest_downtime_secs: outage.longest_instance_downtime(now).filter(|_| has_all_instances),
            sentence: self.sentence(away_secs, now),
        }
    }

    fn sentence(&self, away_secs: Option<u64>, now: UnixTime) -> String {
        let member = self.member();
        let Some(away) = away_secs.map(format_downtime) else { return format!("{member} was fenced.") };
        let server = match &self.cluster {
            _ if !self.is_followed => return format!("{member} was offline for at least {away}."),
            Some(cluster) => cluster.sentences(now),
            None => self.server.sentences(member.as_str(), "", now),
        };
        let instances = &self.outage.instances;
        if self.is_seen_late && instances.iter().all(|instance| instance.end.is_some()) {
            server
        } else if self.cluster.is_some() && instances.is_empty() {
            format!("{server} What that meant for the instances is not known.")
        } else {
            format!("{server} {}", self.outage.instance_sentences())
        }
    }
}
