//! A snapshot of the cluster: database rows and the leader's last report.
//!
//! The report comes from another process, which may have stopped. The report
//! counts as current only while the leader's latest pass is recent. An older report is shown as the last
//! known state.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use apelora_api::{BmcMapStatus, Leader, LeaderState, NetworkLease, Unarmed};
use apelora_fencing::Way;
use apelora_fencing::cluster_view::ListedStatus;
use apelora_fencing::decision_input::{MemberFacts, World};
use apelora_fencing::ids::{HolderId, MemberName};
use apelora_fencing::proof_kind::ProofKind;
use apelora_fencing::stored_rows::MemberRow;
use apelora_status::document::{MapCondition, MappedStatus, MemberStatus, PassStatus, StatusDocument};
use apelora_status::leader_rows::{LeaseState, StatusRow};
use apelora_status::outage::OutageTracker;
use apelora_status::time::format_duration;
use apelora_status::worker_report::WorkerReport;

use crate::facts::{CurrentPass, Facts, LeaderView, Server};

/// Maximum age of the leader's latest pass for its report to count as current.
///
/// The value equals the lifetime of the leader lease, after which another worker can take over.
const PASS_AGE_MAX: Duration = Duration::from_secs(30);
/// Maximum age of a report whose word on a release counts. A leader that works reports every 10 s, and at each change.
const RELEASE_AGE_MAX: Duration = Duration::from_secs(15);

/// The rows that a [`Snapshot`] is built from.
#[derive(Clone, Debug)]
pub struct StoredCluster {
    /// The stored members.
    pub members: BTreeMap<MemberName, MemberRow>,
    /// The users whose manual confirmations are the members' latest proofs.
    pub confirmed_by: BTreeMap<MemberName, String>,
    /// The power-off or the bar in progress, if its permit is stored.
    pub sent: Option<(MemberName, Way)>,
    /// The leader lease.
    pub lease: LeaseState,
    /// The last published status document.
    pub status: Option<StatusRow>,
    /// The reports of the workers that run.
    pub workers: Vec<(HolderId, WorkerReport)>,
    /// The outages that have not ended.
    pub outages: OutageTracker,
    /// Whether the database has quorum. If not, the snapshot contains the last known state.
    pub has_majority: bool,
}

/// The stored state of the cluster, with the latest status document.
#[derive(Debug)]
pub struct Snapshot {
    stored: StoredCluster,
}

impl Snapshot {
    /// Creates a snapshot from the rows.
    pub fn new(mut stored: StoredCluster) -> Self {
        for (_, report) in &mut stored.workers {
            // A worker reports less often than it acts on the switch.
            report.dry_run = report.never_acts || stored.lease.enabled == Some(false);
        }
        Self { stored }
    }

    /// Returns the leader's status document; `None` if no worker of this version has published one.
    pub fn report(&self) -> Option<&StatusDocument> {
        self.stored.status.as_ref()?.document.parsed()
    }

    fn pass(&self) -> Option<&PassStatus> {
        self.report()?.pass.as_ref()
    }

    /// Returns the age of the leader's report.
    pub fn report_age(&self) -> Option<Duration> {
        self.stored.status.as_ref().map(|row| row.age)
    }

    /// Returns the current age of an event that was `reported_ms` old when the leader reported it.
    pub fn current_age(&self, reported_ms: u64) -> Option<Duration> {
        Some(self.report_age()?.saturating_add(Duration::from_millis(reported_ms)))
    }

    /// Returns the time since the leader last evaluated the members.
    pub fn pass_age(&self) -> Option<Duration> {
        self.current_age(self.pass()?.age_ms)
    }

    /// The age of the member list of that pass. The probes were sent after it.
    pub fn list_age(&self) -> Option<Duration> {
        self.current_age(self.pass()?.list_age_ms)
    }

    /// Whether the leader's latest pass is recent and the database has quorum.
    pub fn is_current(&self) -> bool {
        self.stored.has_majority && self.pass_age().is_some_and(|age| age <= PASS_AGE_MAX)
    }

    /// Returns the input of the leader's latest decision.
    pub fn world(&self) -> Option<&World> {
        Some(&self.pass()?.world)
    }

    /// Returns the member's status in the cluster, as of the latest pass.
    pub fn cluster_status(&self, member: &MemberName) -> Option<ListedStatus> {
        self.member_facts(member)?.status.clone()
    }

    fn member_facts(&self, member: &MemberName) -> Option<&MemberFacts> {
        self.world()?.members.iter().find(|facts| facts.name == *member)
    }

    /// Returns the kind of the member's proof. One that has just ended counts while the report still relies on it.
    fn proof_kind(&self, member: &MemberName) -> Option<ProofKind> {
        let stored = self.member_row(member).and_then(MemberRow::valid_proof);
        stored.map(|proof| proof.kind).or_else(|| self.member_facts(member)?.proof)
    }

    /// Returns the member's network lease; `None` while that is off.
    ///
    /// People pull cables after a release, so that counts only if nothing can have armed the member since the report.
    pub fn network_lease(&self, member: &MemberName) -> Option<NetworkLease> {
        let Some(lease) =
            self.verdict(member).and_then(|it| it.network_lease.as_ref()).map(NetworkLease::from)
        else {
            // The leader may lack the roster.
            return self
                .stored
                .workers
                .iter()
                .any(|(_, report)| report.agents.is_some())
                .then(NetworkLease::outdated);
        };
        if !self.is_current() {
            return Some(NetworkLease::outdated());
        }
        let is_fresh = |row: &StatusRow| row.epoch == self.stored.lease.epoch && row.age <= RELEASE_AGE_MAX;
        let was_locked = self.member_facts(member).is_some_and(|facts| facts.power_locked);
        let is_unlocked = was_locked && !self.member_row(member).is_some_and(MemberRow::is_locked);
        let is_enabled_since = lease.unarmed == Some(Unarmed::DryRun)
            && self.leading_worker().is_some_and(|leader| !leader.dry_run);
        let holds = self.has_leader()
            && self.stored.status.as_ref().is_some_and(is_fresh)
            && !is_unlocked
            && !is_enabled_since;
        Some(NetworkLease { is_released: lease.is_released && holds, ..lease })
    }

    /// Returns what the status document says about the member.
    pub fn verdict(&self, member: &MemberName) -> Option<&MemberStatus> {
        self.report()?.members.iter().find(|item| item.member == *member)
    }

    /// Returns the member's entry in the leader's BMC map.
    pub fn map_entry(&self, member: &MemberName) -> Option<&MappedStatus> {
        self.report()?.map.members.iter().find(|item| item.member == *member)
    }

    /// Describes the leader's BMC map, with the names that only the map or only the cluster has.
    pub fn map(&self) -> Option<BmcMapStatus> {
        let map = &self.report()?.map;
        let world = self.world().filter(|world| world.view.readable && map.condition == MapCondition::Valid);
        let mismatch = |facts: &MemberFacts| match (&facts.name, facts.mapped, &facts.status) {
            (name, true, None) => Some(format!(
                "The map names {name}, which is not a member of the cluster: correct or remove the entry."
            )),
            (name, false, Some(_)) => {
                Some(format!("The map does not name {name}: it cannot be powered off."))
            }
            _ => None,
        };
        let mismatches = world.into_iter().flat_map(|world| &world.members).filter_map(mismatch);
        Some(BmcMapStatus {
            condition: map.condition,
            sha256: map.sha256.clone(),
            problem: map.problem.clone(),
            warnings: map.warnings.iter().cloned().chain(mismatches).collect(),
        })
    }

    pub(crate) fn is_after_gap(&self) -> bool {
        self.stored.outages.has_just_resumed()
    }

    pub(crate) fn sent(&self, member: &MemberName) -> Option<Way> {
        self.stored.sent.as_ref().filter(|(target, _)| target == member).map(|(_, way)| *way)
    }

    pub(crate) fn confirmed_by(&self, member: &MemberName) -> Option<&str> {
        self.stored.confirmed_by.get(member).map(String::as_str)
    }

    pub(crate) fn member_row(&self, member: &MemberName) -> Option<&MemberRow> {
        self.stored.members.get(member)
    }

    /// Returns all members that appear in the database, the leader's verdicts or the BMC map.
    pub fn member_names(&self) -> BTreeSet<&MemberName> {
        let report = self.report().into_iter();
        let with_verdict = report.clone().flat_map(|report| report.members.iter().map(|item| &item.member));
        let mapped = report.flat_map(|report| report.map.members.iter().map(|item| &item.member));
        self.stored.members.keys().chain(with_verdict).chain(mapped).collect()
    }

    /// Whether a worker holds the leader lease.
    pub const fn has_leader(&self) -> bool {
        self.stored.has_majority && self.stored.lease.expires_in.is_some()
    }

    /// Whether a worker can be expected to publish its first pass soon, after a leader has failed or at the start.
    fn is_taking_over(&self) -> bool {
        let age = if self.report().is_some() { self.pass_age() } else { self.report_age() };
        let is_recent = age.is_some_and(|age| age <= 2 * PASS_AGE_MAX);
        (self.report().is_none() && self.has_leader())
            || (is_recent && self.workers().any(|worker| worker.competes))
    }

    /// Returns the reports of all workers that run.
    fn workers(&self) -> impl Iterator<Item = &WorkerReport> {
        self.stored.workers.iter().map(|(_, report)| report)
    }

    /// Returns the report of the worker that wrote the status document, if it still holds the leader lease.
    pub fn leading_worker(&self) -> Option<&WorkerReport> {
        let row = self
            .stored
            .status
            .as_ref()
            .filter(|row| self.has_leader() && row.epoch == self.stored.lease.epoch)?;
        self.stored.workers.iter().find(|(holder, _)| *holder == row.holder).map(|(_, report)| report)
    }

    const fn leader_state(&self) -> LeaderState {
        if self.has_leader() {
            LeaderState::Leading
        } else if self.stored.has_majority {
            LeaderState::None
        } else {
            LeaderState::Unknown
        }
    }

    /// Describes the leader and the age of its report.
    pub fn leader(&self) -> Leader {
        let has_leader = self.has_leader();
        Leader {
            state: self.leader_state(),
            holder: self.stored.lease.holder.filter(|_| has_leader).map(|holder| holder.0.to_string()),
            epoch: has_leader.then_some(self.stored.lease.epoch.0),
            lease_expires_in_secs: self.stored.lease.expires_in.map(secs),
            worker: self.report().map(|report| report.worker.clone()),
            dry_run: self.report().map(|report| report.dry_run),
            status_age_secs: self.report_age().map(secs),
            status_epoch: self.stored.status.as_ref().map(|row| row.epoch.0),
            pass_age_secs: self.pass_age().map(secs),
            current: self.is_current(),
            responder: self.pass().and_then(|pass| pass.responder.clone()).map(|member| member.to_string()),
            second: self.pass().and_then(|pass| pass.second.clone()).map(|member| member.to_string()),
            problem: self.pass().and_then(|pass| pass.problem.clone()),
            sentence: self.sentence(has_leader),
        }
    }

    fn sentence(&self, has_leader: bool) -> String {
        if !self.stored.has_majority {
            let age = self.pass_age().map_or_else(String::new, |age| format!(" is from {} and", ago(age)));
            return format!(
                "The database on this host has no quorum, so nothing can be changed or fenced from here. What is \
                 shown{age} may be outdated: check the status on another host, or reconnect this one to the others."
            );
        }
        let epoch = self.stored.lease.epoch.0;
        let Some((row, report)) = self.stored.status.as_ref().zip(self.report()) else {
            return if has_leader {
                format!("A worker has taken the lead (epoch {epoch}) and has not reported yet.")
            } else if self.stored.status.is_some() {
                let advice =
                    if self.is_taking_over() { "" } else { " Start `apelora worker`, or check its log." };
                format!("No worker of this version has led yet, so nothing is monitored.{advice}")
            } else {
                "No worker has ever led: nothing is monitored. Holds need none; a cluster needs `apelora worker`.".to_owned()
            };
        };
        let worker = &report.worker;
        let Some(pass) = self.pass_age() else {
            return format!("Worker {worker} has taken the lead and has not judged the cluster yet.");
        };
        let age = ago(pass);
        let is_replaced = self.is_taking_over() && !(has_leader && row.epoch == self.stored.lease.epoch);
        let mut sentence = match (has_leader, self.is_current() || is_replaced) {
            (true, true) if row.epoch == self.stored.lease.epoch => {
                format!("Worker {worker} leads (epoch {epoch}); its last pass was {age}.")
            }
            (true, true) => format!(
                "A worker has taken the lead (epoch {epoch}) and has not reported yet; the last pass of {worker} was {age}."
            ),
            (true, false) => format!(
                "A worker leads (epoch {epoch}), and its last pass was {age}: check its log. What is shown is old."
            ),
            (false, true) => format!("No worker leads at the moment; the last pass of {worker} was {age}."),
            (false, false) => format!(
                "No worker leads, and the last pass was {age}: nothing is monitored and what is shown is old. Start \
                 `apelora worker`, or check its log."
            ),
        };
        if report.dry_run {
            sentence.push_str(match self.leading_worker().is_some_and(|worker| worker.never_acts) {
                true => " It runs with --dry-run and powers nothing off.",
                false => " It is in a dry run and powers nothing off, until `apelora enable`.",
            });
        }
        if self.pass().is_some_and(|pass| pass.problem.is_some()) {
            sentence.push_str(" The members could not be read; `apelora member list` shows the errors.");
        }
        sentence
    }

    /// Returns the input of the verdict, with defaults for what only an API server knows.
    ///
    /// The caller adds the members' nodes, the notification targets, the shared configuration and its own host's state.
    pub fn facts(&self) -> Facts<'_> {
        Facts {
            watch: self.watch(),
            leader_state: self.leader_state(),
            is_after_gap: self.is_after_gap(),
            recent_outage: self.stored.outages.recent_cluster_outage(),
            servers: self.member_names().into_iter().map(|name| self.server(name)).collect(),
            workers: self.workers().collect(),
            shared: None,
            own_upkeep: None,
            now: 0,
            failing_targets: Vec::new(),
            has_targets: false,
        }
    }

    fn watch(&self) -> LeaderView<'_> {
        match self.report() {
            Some(report) if self.is_current() => LeaderView::Current(CurrentPass {
                worker: self.leading_worker(),
                problem: report
                    .pass
                    .as_ref()
                    .and_then(|pass| Some((pass.problem.as_deref()?, self.current_age(pass.list_age_ms)?))),
                responders: report
                    .pass
                    .as_ref()
                    .map_or([None; 2], |pass| [pass.responder.as_ref(), pass.second.as_ref()]),
                refuses_certificate: report.pass.as_ref().is_some_and(|pass| pass.refuses_certificate),
                map: &report.map,
                lease_problems: &report.lease_problems,
                layout: &report.layout,
                roster_problem: report.roster_problem.as_deref(),
                product: report.product,
            }),
            _ if !self.stored.has_majority => LeaderView::Unknown(self.leader().sentence),
            _ if self.is_taking_over() => LeaderView::Changing(self.leader().sentence),
            _ => LeaderView::Stale(self.leader().sentence),
        }
    }

    fn server<'a>(&'a self, name: &'a MemberName) -> Server<'a> {
        let row = self.member_row(name);
        let may_open_within = self.verdict(name).and_then(|it| it.network_lease.as_ref()?.may_open_within_ms);
        Server {
            name,
            listed: self.cluster_status(name),
            condition: self.condition(name),
            status: self.verdict(name),
            network_lease: self.network_lease(name),
            may_open_soon: may_open_within.map(Duration::from_millis) > self.report_age(),
            proof: self.proof_kind(name),
            is_locked: row.is_some_and(MemberRow::is_locked),
            has_failed: self.stored.outages.has_failed(name),
            double_run: row.and_then(|row| row.double_run.as_ref()),
            is_overdue: false,
            node: None,
            is_in_maintenance: false,
        }
    }
}

/// Converts a duration to seconds, rounded to tenths.
pub fn secs(duration: Duration) -> f64 {
    (duration.as_secs_f64() * 10.0).round() / 10.0
}

/// Formats an age.
fn ago(age: Duration) -> String {
    format!("{} ago", format_duration(age))
}

#[cfg(test)]
mod tests {
    use apelora_fencing::ids::Epoch;
    use apelora_status::leader_rows::PublishedDocument;
    use serde_json::json;
    use uuid::Uuid;

    use super::*;

    const HOLDER: HolderId = HolderId(Uuid::nil());

    /// Creates a test snapshot whose leader report was written `age` ago.
    ///
    /// `pass` is the time from the leader's latest pass to that report, in milliseconds.
    fn snapshot(age: Duration, pass: Option<u64>, has_leader: bool, report_epoch: u64) -> Snapshot {
        let members = vec![MemberFacts::new("s1".into(), Some(ListedStatus::Online))];
        let world = World { members, ..World::default() };
        let pass = pass.map(|age_ms| json!({"age_ms": age_ms, "list_age_ms": age_ms, "world": world}));
        let text = json!({
            "version": apelora_status::VERSION, "layout": apelora_status::layout::Layout::default(),
            "worker": "w1", "dry_run": false, "pass": pass, "in_progress": null, "members": [], "settings": [],
            "map": {"condition": "none", "sha256": null, "problem": null, "warnings": [], "members": []},
        });
        let lease = LeaseState {
            holder: Some(HOLDER),
            host: "w1".to_owned(),
            epoch: Epoch(3),
            expires_in: has_leader.then_some(Duration::from_secs(20)),
            enabled: None,
        };
        let row = StatusRow {
            age,
            holder: HOLDER,
            epoch: Epoch(report_epoch),
            document: PublishedDocument::new(text.to_string()),
        };
        Snapshot::new(StoredCluster {
            members: BTreeMap::new(),
            confirmed_by: BTreeMap::new(),
            sent: None,
            lease,
            status: Some(row),
            workers: Vec::new(),
            outages: OutageTracker::default(),
            has_majority: true,
        })
    }

    #[test]
    fn a_report_is_current_for_thirty_seconds_after_its_pass() {
        let secs = Duration::from_secs;
        for (age, pass, current) in [
            (secs(0), Some(0), true),
            (secs(25), Some(5_000), true),
            (secs(25), Some(5_001), false),
            (Duration::from_nanos(30_000_000_001), Some(0), false),
            (secs(0), Some(u64::MAX), false),
            (Duration::MAX, Some(u64::MAX), false),
            (secs(0), None, false),
        ] {
            for has_leader in [true, false] {
                let snapshot = snapshot(age, pass, has_leader, 3);
                assert_eq!(snapshot.is_current(), current, "{age:?} {pass:?}");
                assert_eq!(snapshot.leader().current, current, "{age:?} {pass:?}");
            }
        }
    }

    #[test]
    fn a_takeover_sends_nobody_to_the_workers() {
        for (age, has_leader, epoch, text) in [
            (35, false, 3, "No worker leads at the moment; the last pass of w1 was 35 s ago."),
            (35, true, 2, "A worker has taken the lead (epoch 3) and has not reported yet"),
            (35, true, 3, "check its log"),
            (61, false, 3, "Start `apelora worker`"),
        ] {
            let mut snapshot = snapshot(Duration::from_secs(age), Some(0), has_leader, epoch);
            snapshot.stored.workers =
                vec![(HOLDER, WorkerReport { competes: true, ..WorkerReport::default() })];
            let sentence = snapshot.leader().sentence;
            assert!(sentence.contains(text), "{sentence}");
        }
    }

    #[test]
    fn the_sentence_says_who_leads_and_how_old_it_is() {
        let sentence = |age, pass, has_leader, epoch| {
            snapshot(Duration::from_secs(age), pass, has_leader, epoch).leader().sentence
        };
        assert_eq!(
            sentence(3, Some(1_000), true, 3),
            "Worker w1 leads (epoch 3); its last pass was 4 s ago."
        );
        for (actual, text) in [
            (sentence(3, Some(0), true, 2), "has taken the lead (epoch 3) and has not reported yet"),
            (sentence(3, None, true, 3), "has not judged the cluster yet"),
            (sentence(31, Some(0), true, 3), "check its log. What is shown is old"),
            (
                sentence(3, Some(0), false, 3),
                "No worker leads at the moment; the last pass of w1 was 3 s ago",
            ),
            (sentence(200, Some(0), false, 3), "the last pass was 3 min ago: nothing is monitored"),
            (sentence(10_000, Some(0), false, 3), "the last pass was 2 h ago"),
            (sentence(1_000_000, Some(0), false, 3), "the last pass was 11 days ago"),
        ] {
            assert!(actual.contains(text), "{actual}");
        }
    }

    #[test]
    fn without_a_majority_nothing_is_current() {
        let mut snapshot = snapshot(Duration::from_secs(3), Some(0), true, 3);
        snapshot.stored.has_majority = false;
        let leader = snapshot.leader();
        assert!(!leader.current && !snapshot.has_leader());
        assert_eq!(leader.state, LeaderState::Unknown);
        assert!(leader.sentence.contains("no quorum"), "{}", leader.sentence);
        assert!(leader.sentence.contains("is from 3 s ago"), "{}", leader.sentence);
    }

    #[test]
    fn a_document_of_another_version_is_not_current() {
        let mut stored = snapshot(Duration::ZERO, Some(0), false, 3).stored;
        let row = stored.status.as_mut().unwrap();
        row.document = PublishedDocument::new(row.document.text().replace(apelora_status::VERSION, "0.0.1"));
        let snapshot = Snapshot::new(stored);
        assert!(!snapshot.is_current() && snapshot.report().is_none());
        assert!(snapshot.leader().sentence.starts_with("No worker of this version has led yet"));
    }

    #[test]
    fn a_member_that_the_world_does_not_name_has_no_status() {
        let snapshot = snapshot(Duration::ZERO, Some(0), true, 3);
        assert_eq!(snapshot.cluster_status(&"s1".into()), Some(ListedStatus::Online));
        assert_eq!(snapshot.cluster_status(&"s2".into()), None);
    }
}
