//! A snapshot of the cluster: database rows and the leader's last report.
//!
//! The report comes from another process, which may have another version or may have stopped. The report
//! counts as current only while the leader's latest pass is recent. An older report is shown as the last
//! known state.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use apelora_api::{HoldSummary, Leader, LeaderState, NetworkLease, OpenEnum, Unarmed};
use apelora_fencing::cluster_view::ListedStatus;
use apelora_fencing::ids::{HolderId, MemberName};
use apelora_fencing::proof_kind::ProofKind;
use apelora_status::document::{
    DRY_RUN_SETTING, MappedStatus, MemberStatus, PassStatus, StatusDocument, ValueSource,
};
use apelora_status::outage::OutageTracker;
use apelora_status::time::format_duration;
use apelora_status::upkeep::Upkeep;
use apelora_status::worker_report::WorkerReport;
use apelora_store::{
    EntryWithNode, FenceRecord, LeaseState, MemberDetails, MemberNode, RecordQuery, StatusRow, StoredTarget,
};
use serde_json::Value;
use time::PrimitiveDateTime;

use crate::app::{App, store_error};
use crate::error::ApiError;

/// Maximum age of the leader's latest pass for its report to count as current.
///
/// The value equals the lifetime of the leader lease, after which another worker can take over.
const PASS_AGE_MAX: Duration = Duration::from_secs(30);
/// Maximum age of a report whose word on a release counts. A leader that works reports every 10 s, and at each change.
const RELEASE_AGE_MAX: Duration = Duration::from_secs(15);

/// The leader's status document, with its world kept as untyped JSON.
type Report = StatusDocument<Value>;

/// The stored state of the cluster, with the latest status document.
pub(crate) struct ClusterSnapshot {
    /// The current time. Only set if a power lock has a planned end, or a host tells of backups or certificates.
    pub(super) now: Option<PrimitiveDateTime>,
    stored: BTreeMap<MemberName, MemberDetails>,
    nodes: BTreeMap<MemberName, MemberNode>,
    /// The power-off in progress.
    open: Option<FenceRecord>,
    lease: LeaseState,
    /// The outages that have not ended.
    pub(super) outages: OutageTracker,
    /// The reports of the workers that run.
    workers: Vec<(HolderId, WorkerReport)>,
    targets: Vec<StoredTarget>,
    shared: Option<apelora_sharing::Shared>,
    row: Option<StatusRow>,
    report: Option<Report>,
    /// Why the leader's status report could not be parsed, if parsing failed.
    parse_error: Option<String>,
    /// Whether the database has quorum. If not, the snapshot contains the last known state.
    has_majority: bool,
    /// The holds, if the installation has never had a worker or a cluster.
    holds: Option<HoldSummary>,
    pub(super) doubtful_settings: Vec<String>,
    /// The backups and certificates of this server's host.
    pub(super) upkeep: Upkeep,
}

impl App {
    /// Reads a snapshot. Its parts are read one after another, so they may come from consecutive passes of
    /// the leader.
    ///
    /// # Errors
    /// Fails only on a database error.
    pub(crate) async fn snapshot(&self) -> Result<ClusterSnapshot, ApiError> {
        let store = self.store();
        let row = store.leader_status().await.map_err(store_error)?;
        let outages = store.open_outages().await.map_err(store_error)?.tracker;
        let lease = store.lease().await.map_err(store_error)?;
        let open = RecordQuery { open: true, limit: 1, ..RecordQuery::default() };
        let open = store.fence_records(&open).await.map_err(store_error)?.pop();
        let stored = store.stored_members().await.map_err(store_error)?;
        let nodes = store.member_nodes().await.map_err(store_error)?;
        let mut workers = store.worker_reports().await.map_err(store_error)?;
        for (_, report) in &mut workers {
            // A worker reports less often than it acts on the switch.
            report.dry_run = report.is_dry_run(lease.enabled);
        }
        let targets = store.targets().await.map_err(store_error)?;
        let shared = store.shared_configuration().await.map_err(store_error)?;
        let has_end =
            nodes.values().flat_map(|node| &node.power_locks).any(|lock| lock.entry.planned_end().is_some());
        let upkeep = self.upkeep();
        let has_dates =
            workers.iter().map(|(_, it)| &it.upkeep).chain([&upkeep]).any(|it| *it != Upkeep::default());
        let now = (has_end || has_dates).then(|| self.now());
        let has_majority = self.has_majority();
        // None of these ever goes away again, so the death of the last worker stays an alarm.
        let has_cluster = lease.epoch.0 > 0
            || row.is_some()
            || !stored.is_empty()
            || shared.is_some()
            || store.has_had_worker().await.map_err(store_error)?;
        let holds = if has_cluster { None } else { Some(self.hold_summary().await?) };
        Ok(ClusterSnapshot {
            holds,
            outages,
            now,
            nodes,
            workers,
            targets,
            shared,
            has_majority,
            doubtful_settings: self.doubtful_settings().to_vec(),
            upkeep,
            ..ClusterSnapshot::new(stored, open, lease, row)
        })
    }

    async fn hold_summary(&self) -> Result<HoldSummary, ApiError> {
        let (nodes, planned) = self.store().count_held_nodes_and_plans().await.map_err(store_error)?;
        let mut summary = HoldSummary { nodes, planned, ..HoldSummary::default() };
        for count in self.store().entry_counts().await.map_err(store_error)? {
            for (sums, number) in [(&mut summary.entries, count.count), (&mut summary.overdue, count.overdue)]
            {
                if number > 0 {
                    *sums.entry(count.entry_type.clone()).or_default() += number.unsigned_abs();
                }
            }
        }
        Ok(summary)
    }
}

impl ClusterSnapshot {
    fn new(
        stored: Vec<MemberDetails>,
        open: Option<FenceRecord>,
        lease: LeaseState,
        row: Option<StatusRow>,
    ) -> Self {
        let stored = stored.into_iter().map(|item| (item.member.clone(), item)).collect();
        let (report, parse_error) =
            match row.as_ref().map(|row| serde_json::from_str::<Report>(&row.document)) {
                None => (None, None),
                Some(Ok(report)) => (Some(report), None),
                Some(Err(error)) => (None, Some(error.to_string())),
            };
        Self {
            now: None,
            stored,
            nodes: BTreeMap::new(),
            open,
            lease,
            workers: Vec::new(),
            targets: Vec::new(),
            shared: None,
            row,
            report,
            parse_error,
            has_majority: true,
            holds: None,
            outages: OutageTracker::default(),
            doubtful_settings: Vec::new(),
            upkeep: Upkeep::default(),
        }
    }

    /// Returns the holds, if the installation has never had a worker or a cluster.
    pub(super) const fn holds_without_cluster(&self) -> Option<&HoldSummary> {
        self.holds.as_ref()
    }

    /// Returns the state of the configuration that the hosts share, if they do.
    pub(super) const fn shared(&self) -> Option<&apelora_sharing::Shared> {
        self.shared.as_ref()
    }

    /// Returns the targets of messages.
    pub(super) fn targets(&self) -> &[StoredTarget] {
        &self.targets
    }

    pub(super) const fn report(&self) -> Option<&Report> {
        self.report.as_ref()
    }

    fn pass(&self) -> Option<&PassStatus<Value>> {
        self.report.as_ref()?.pass.as_ref()
    }

    /// Returns the age of the leader's report.
    pub(super) fn report_age(&self) -> Option<Duration> {
        self.row.as_ref().map(|row| row.age)
    }

    /// Returns the current age of an event that was `reported_ms` old when the leader reported it.
    pub(super) fn current_age(&self, reported_ms: u64) -> Option<Duration> {
        Some(self.report_age()?.saturating_add(Duration::from_millis(reported_ms)))
    }

    /// Returns the time since the leader last evaluated the members.
    pub(super) fn pass_age(&self) -> Option<Duration> {
        self.current_age(self.pass()?.age_ms)
    }

    /// Whether the leader's latest pass is recent and the database has quorum.
    pub(super) fn is_current(&self) -> bool {
        self.has_majority && self.pass_age().is_some_and(|age| age <= PASS_AGE_MAX)
    }

    /// Returns the input of the leader's latest decision, as JSON.
    pub(super) fn world(&self) -> Option<&Value> {
        self.pass().map(|pass| &pass.world)
    }

    /// Returns the member's status in the cluster, as of the latest pass.
    pub(super) fn cluster_status(&self, member: &MemberName) -> Option<ListedStatus> {
        self.member_facts(member)?["status"].as_str().map(ListedStatus::from_name)
    }

    fn member_facts(&self, member: &MemberName) -> Option<&Value> {
        self.world()?["members"].as_array()?.iter().find(|item| item["name"] == member.as_str())
    }

    /// Returns the kind of the member's proof. One that has just ended counts while the report still relies on it.
    pub(super) fn proof_kind(&self, member: &MemberName) -> Option<ProofKind> {
        let stored = self.stored_member(member).and_then(|stored| stored.row.valid_proof());
        let reported = || OpenEnum::<ProofKind>::from(self.member_facts(member)?["proof"].as_str()?).known();
        stored.map(|proof| proof.kind).or_else(reported)
    }

    /// Returns the member's network lease; `None` while that is off.
    ///
    /// People pull cables after a release, so that counts only if nothing can have armed the member since the report.
    pub(super) fn network_lease(&self, member: &MemberName) -> Option<NetworkLease> {
        let Some(lease) =
            self.verdict(member).and_then(|it| it.network_lease.as_ref()).map(NetworkLease::from)
        else {
            // The leader may lack the roster, or be too old for it.
            return self
                .workers
                .iter()
                .any(|(_, report)| report.agents.is_some())
                .then(NetworkLease::outdated);
        };
        if !self.is_current() {
            return Some(NetworkLease::outdated());
        }
        let is_fresh = |row: &StatusRow| row.epoch == self.lease.epoch && row.age <= RELEASE_AGE_MAX;
        let was_locked = self.member_facts(member).is_some_and(|facts| facts["held"] == true);
        let is_unlocked = was_locked && !self.stored_member(member).is_some_and(|it| it.row.is_locked());
        let is_enabled_since = lease.unarmed == Some(OpenEnum::Known(Unarmed::DryRun))
            && self.leading_worker().is_some_and(|leader| !leader.dry_run);
        let holds =
            self.has_leader() && self.row.as_ref().is_some_and(is_fresh) && !is_unlocked && !is_enabled_since;
        Some(NetworkLease { is_released: lease.is_released && holds, ..lease })
    }

    /// Returns what the status document says about the member.
    pub(super) fn verdict(&self, member: &MemberName) -> Option<&MemberStatus> {
        self.report.as_ref()?.members.iter().find(|item| item.member == *member)
    }

    pub(super) fn map_entry(&self, member: &MemberName) -> Option<&MappedStatus> {
        self.report.as_ref()?.map.members.iter().find(|item| item.member == *member)
    }

    pub(super) fn stored_member(&self, member: &MemberName) -> Option<&MemberDetails> {
        self.stored.get(member)
    }

    /// Returns what is stored about the member's node, including its power locks.
    pub(super) fn node(&self, member: &MemberName) -> Option<&MemberNode> {
        self.nodes.get(member)
    }

    /// Returns the power locks that prevent switching the member off.
    pub(super) fn power_locks(&self, member: &MemberName) -> &[EntryWithNode] {
        self.node(member).map(|node| node.power_locks.as_slice()).unwrap_or_default()
    }

    /// Whether a power lock is past its planned end.
    pub(super) fn is_overdue(&self, lock: &EntryWithNode) -> bool {
        lock.entry.planned_end().zip(self.now).is_some_and(|(until, now)| until < now)
    }

    /// Returns the member's power-off in progress.
    pub(super) fn open_record(&self, member: &MemberName) -> Option<&FenceRecord> {
        self.open.as_ref().filter(|open| open.member == *member)
    }

    /// Returns all members that appear in the database, the leader's verdicts or the BMC map.
    pub(super) fn member_names(&self) -> BTreeSet<MemberName> {
        let report = self.report.iter();
        let with_verdict = report.clone().flat_map(|report| report.members.iter().map(|item| &item.member));
        let mapped = report.flat_map(|report| report.map.members.iter().map(|item| &item.member));
        self.stored.keys().chain(with_verdict).chain(mapped).cloned().collect()
    }

    /// Whether a worker holds the leader lease.
    pub(super) const fn has_leader(&self) -> bool {
        self.has_majority && self.lease.expires_in.is_some()
    }

    /// Whether this server cannot know if a worker watches: it is cut off, or cannot read the leader's report.
    pub(super) const fn is_in_doubt(&self) -> bool {
        !self.has_majority || (self.has_leader() && self.parse_error.is_some())
    }

    /// Whether a worker can be expected to publish its first pass soon, after a leader has failed or at the start.
    pub(super) fn is_taking_over(&self) -> bool {
        let is_recent = self.pass_age().is_some_and(|age| age <= 2 * PASS_AGE_MAX);
        (self.row.is_none() && self.has_leader())
            || (is_recent && self.workers().any(|worker| worker.competes))
    }

    /// Returns the reports of all workers that run.
    pub(super) fn workers(&self) -> impl Iterator<Item = &WorkerReport> {
        self.workers.iter().map(|(_, report)| report)
    }

    /// Returns the report of the worker that wrote the status document, if it still holds the leader lease.
    pub(super) fn leading_worker(&self) -> Option<&WorkerReport> {
        let row = self.row.as_ref().filter(|row| self.has_leader() && row.epoch == self.lease.epoch)?;
        self.workers.iter().find(|(holder, _)| *holder == row.holder).map(|(_, report)| report)
    }

    /// Describes the leader and the age of its report.
    pub(super) fn leader(&self) -> Leader {
        let has_leader = self.has_leader();
        let state = if has_leader {
            LeaderState::Leading
        } else if self.has_majority {
            LeaderState::None
        } else {
            LeaderState::Unknown
        };
        Leader {
            state: OpenEnum::Known(state),
            holder: self.lease.holder.filter(|_| has_leader).map(|holder| holder.0.to_string()),
            epoch: has_leader.then_some(self.lease.epoch.0),
            lease_expires_in_secs: self.lease.expires_in.map(secs),
            worker: self.report.as_ref().map(|report| report.worker.clone()),
            dry_run: self.report.as_ref().map(|report| report.dry_run),
            status_age_secs: self.report_age().map(secs),
            status_epoch: self.row.as_ref().map(|row| row.epoch.0),
            pass_age_secs: self.pass_age().map(secs),
            current: self.is_current(),
            responder: self.pass().and_then(|pass| pass.responder.clone()).map(|member| member.to_string()),
            second: self.pass().and_then(|pass| pass.second.clone()).map(|member| member.to_string()),
            problem: self.pass().and_then(|pass| pass.problem.clone()),
            sentence: self.sentence(has_leader),
        }
    }

    fn sentence(&self, has_leader: bool) -> String {
        if !self.has_majority {
            let age = self.pass_age().map_or_else(String::new, |age| format!(" is from {} and", ago(age)));
            return format!(
                "The database of this host has no majority, so nothing can be changed or switched off from here. What is \
                 shown{age} may be old: ask a server on another host, or connect this one to the others again."
            );
        }
        let epoch = self.lease.epoch.0;
        let Some(row) = &self.row else {
            return if has_leader {
                format!("A worker has taken the lead (epoch {epoch}) and has not reported yet.")
            } else {
                "No worker has ever led: nothing is watched. Holds need none; a cluster needs `apelora worker`.".to_owned()
            };
        };
        let Some(report) = &self.report else {
            let error = self.parse_error.as_deref().unwrap_or("no reason given");
            return format!(
                "The report of the worker that leads cannot be read ({error}): run the same version of server and worker."
            );
        };
        let worker = &report.worker;
        let Some(pass) = self.pass_age() else {
            return format!("Worker {worker} has taken the lead and has not judged the cluster yet.");
        };
        let age = ago(pass);
        let is_replaced = self.is_taking_over() && !(has_leader && row.epoch == self.lease.epoch);
        let mut sentence = match (has_leader, self.is_current() || is_replaced) {
            (true, true) if row.epoch == self.lease.epoch => {
                format!("Worker {worker} leads (epoch {epoch}); its last pass was {age}.")
            }
            (true, true) => format!(
                "A worker has taken the lead (epoch {epoch}) and has not reported yet; the last pass of {worker} was {age}."
            ),
            (true, false) => format!(
                "A worker leads (epoch {epoch}), and its last pass was {age}: look at its log. What is shown is old."
            ),
            (false, true) => format!("No worker leads at the moment; the last pass of {worker} was {age}."),
            (false, false) => format!(
                "No worker leads, and the last pass was {age}: nothing is watched and what is shown is old. Start \
                 `apelora worker`, or look at its log."
            ),
        };
        if report.dry_run {
            // A worker that lacks the setting has only the flag.
            let setting = report.settings.iter().find(|setting| setting.name == DRY_RUN_SETTING);
            sentence.push_str(match setting.is_none_or(|setting| setting.source == ValueSource::Flag) {
                true => " It runs with --dry-run and switches nothing off.",
                false => " It is in a dry run and switches nothing off, until `apelora enable`.",
            });
        }
        if let Some(problem) = self.pass().and_then(|pass| pass.problem.as_ref()) {
            sentence.push_str(" The members could not be read: ");
            sentence.push_str(problem);
        }
        sentence
    }
}

/// Converts a duration to seconds, rounded to tenths.
pub(super) fn secs(duration: Duration) -> f64 {
    (duration.as_secs_f64() * 10.0).round() / 10.0
}

/// Formats an age.
fn ago(age: Duration) -> String {
    format!("{} ago", format_duration(age))
}

#[cfg(test)]
mod tests {
    use apelora_fencing::ids::Epoch;
    use serde_json::json;
    use uuid::Uuid;

    use super::*;

    const HOLDER: HolderId = HolderId(Uuid::nil());

    /// Creates a test snapshot whose leader report was written `age` ago.
    ///
    /// `pass` is the time from the leader's latest pass to that report, in milliseconds.
    fn snapshot(age: Duration, pass: Option<u64>, has_leader: bool, report_epoch: u64) -> ClusterSnapshot {
        let world = json!({"members": [{"name": "s1", "status": "Online"}]});
        let pass = pass.map(|age_ms| {
            json!({"age_ms": age_ms, "responder": null, "second": null, "problem": null, "world": world})
        });
        let text = json!({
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
        let row = StatusRow { age, holder: HOLDER, epoch: Epoch(report_epoch), document: text.to_string() };
        ClusterSnapshot::new(Vec::new(), None, lease, Some(row))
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
            (35, true, 3, "look at its log"),
            (61, false, 3, "Start `apelora worker`"),
        ] {
            let mut snapshot = snapshot(Duration::from_secs(age), Some(0), has_leader, epoch);
            snapshot.workers = vec![(HOLDER, WorkerReport { competes: true, ..WorkerReport::default() })];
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
            (sentence(31, Some(0), true, 3), "look at its log. What is shown is old"),
            (
                sentence(3, Some(0), false, 3),
                "No worker leads at the moment; the last pass of w1 was 3 s ago",
            ),
            (sentence(200, Some(0), false, 3), "the last pass was 3 min ago: nothing is watched"),
            (sentence(10_000, Some(0), false, 3), "the last pass was 2 h ago"),
            (sentence(1_000_000, Some(0), false, 3), "the last pass was 11 days ago"),
        ] {
            assert!(actual.contains(text), "{actual}");
        }
    }

    #[test]
    fn without_a_majority_nothing_is_current() {
        let mut snapshot = snapshot(Duration::from_secs(3), Some(0), true, 3);
        snapshot.has_majority = false;
        let leader = snapshot.leader();
        assert!(!leader.current && !snapshot.has_leader());
        assert_eq!(leader.state.known(), Some(LeaderState::Unknown));
        assert!(leader.sentence.contains("no majority"), "{}", leader.sentence);
        assert!(leader.sentence.contains("is from 3 s ago"), "{}", leader.sentence);
    }

    #[test]
    fn a_member_that_the_world_does_not_name_has_no_status() {
        let snapshot = snapshot(Duration::ZERO, Some(0), true, 3);
        assert_eq!(snapshot.cluster_status(&"s1".into()), Some(ListedStatus::Online));
        assert_eq!(snapshot.cluster_status(&"s2".into()), None);
    }
}
