//! Reads the hardware UUID and uptime of cluster members, and whether they answer.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use apelora_fencing::cluster_view::{ClusterView, ListedMember};
use apelora_fencing::event::{MemberReport, SignOfLife};
use apelora_fencing::identity::{OwnUuid, SystemUuid};
use apelora_fencing::{BootTime, Clock, MemberName, Supervisor};
use apelora_incus::Client;
use futures_util::future::join_all;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::cluster::{ClusterSource as _, IncusCluster};
use super::probe::ProbeResult;
use crate::shared_state::lock;

/// Time limit for probing the address of a member that the cluster lists as down.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
/// Time limit for a request to a member that the cluster lists as up.
///
/// It is longer than [`ANSWER_TIMEOUT`], so that a busy member does not look dead. If a member stops
/// answering just after another one's power-off, the wrong server may have been switched off, so all restarts
/// are blocked.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of stale reports that one pass refreshes.
const REPORTS_PER_PASS: usize = 16;
/// How long to cache a complete report of a member's hardware UUID and uptime.
const REPORT_LIFETIME: Duration = Duration::from_secs(900);
/// Delay before asking a member again for its hardware and uptime after an incomplete answer.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

pub(super) type ReportCache = Mutex<BTreeMap<MemberName, CachedReport>>;

/// The hardware UUID and boot time that an Online member last reported.
#[derive(Clone, Copy, Debug)]
pub(super) struct CachedReport {
    read_at: BootTime,
    is_complete: bool,
    hardware: OwnUuid,
    up_since: Option<BootTime>,
}

impl CachedReport {
    fn is_stale(&self, now: BootTime) -> bool {
        now.since(self.read_at) >= if self.is_complete { REPORT_LIFETIME } else { RETRY_INTERVAL }
    }
}

/// What a pass needs from the members, besides their cached reports.
#[derive(Debug, Default)]
pub(crate) struct ReportRequest {
    /// Whether to contact each member at its own address.
    pub(super) probe_all: bool,
    /// The members whose cached uptime must not be used. A quick reboot may never show in the member list.
    pub(super) fresh_uptimes: BTreeSet<MemberName>,
}

impl ReportRequest {
    pub(super) fn for_pass(supervisor: &Supervisor) -> Self {
        // A request to a rebooting member hangs, and a permit needs a fresh member list.
        let shutting_down = supervisor.shutting_down().filter(|_| supervisor.in_progress().is_none());
        Self { probe_all: supervisor.should_probe_members(), fresh_uptimes: shutting_down.cloned().collect() }
    }
}

impl IncusCluster {
    pub(super) fn clear_reports(&self) {
        lock(&self.reports).clear();
    }

    /// Returns each member's [`MemberReport`]. Outdated reports are refreshed first if the member is up.
    pub(super) async fn read_reports(
        &self,
        clock: &Arc<dyn Clock>,
        view: &ClusterView,
        request: &ReportRequest,
    ) -> BTreeMap<MemberName, MemberReport> {
        let now = clock.boot();
        let (alive, away): (BTreeSet<_>, BTreeSet<_>) =
            view.members().iter().map(|listed| listed.name.clone()).partition(|member| view.is_alive(member));
        self.prober.survey();
        self.prober.set_away(&away);
        let mut refreshes = JoinSet::new();
        if let Some(client) = self.client() {
            for member in self.members_to_refresh(&alive, &request.fresh_uptimes, now) {
                refreshes.spawn(read_report(client.with_own_connection(), Arc::clone(clock), member));
            }
        }
        let probed = view.members().iter().filter(|_| request.probe_all);
        let mut reports: BTreeMap<_, _> =
            join_all(probed.map(|listed| self.probe_member(listed))).await.into_iter().collect();
        while let Some(joined) = refreshes.join_next().await {
            lock(&self.reports).extend(joined);
        }
        for (member, cached) in &*lock(&self.reports) {
            let report = reports.entry(member.clone()).or_default();
            report.hardware = cached.hardware;
            report.uptime = cached.up_since.map(|since| now.since(since));
        }
        reports
    }

    /// Finds out whether a member answers. For a member that is not listed as alive, also what that shows.
    async fn probe_member(&self, listed: &ListedMember) -> (MemberName, MemberReport) {
        let (member, is_alive) = (&listed.name, listed.status.is_alive());
        let result = self.prober.probe(member, if is_alive { REPORT_TIMEOUT } else { ANSWER_TIMEOUT }).await;
        let life = match result {
            _ if is_alive => None,
            ProbeResult::DaemonAway => Some(SignOfLife::DaemonAway),
            ProbeResult::DaemonAnswers | ProbeResult::Silent => {
                let has_list = self.prober.poll_member_list(member, result == ProbeResult::DaemonAnswers);
                has_list.then_some(SignOfLife::ReachesDatabase)
            }
        };
        let answers = Some(result != ProbeResult::Silent);
        (member.clone(), MemberReport { answers, life, ..MemberReport::default() })
    }

    /// Returns the members whose reports must be read. Drops the reports of members that are down.
    fn members_to_refresh(
        &self,
        alive: &BTreeSet<MemberName>,
        always: &BTreeSet<MemberName>,
        now: BootTime,
    ) -> Vec<MemberName> {
        let mut reports = lock(&self.reports);
        reports.retain(|member, _| alive.contains(member));
        let is_stale = |member: &&MemberName| reports.get(*member).is_none_or(|report| report.is_stale(now));
        let stale = alive.difference(always).filter(is_stale).take(REPORTS_PER_PASS);
        alive.intersection(always).chain(stale).cloned().collect()
    }
}

/// Asks the cluster for one member's hardware UUID and uptime.
async fn read_report(
    client: Client,
    clock: Arc<dyn Clock>,
    member: MemberName,
) -> (MemberName, CachedReport) {
    let deadline = Instant::now() + REPORT_TIMEOUT;
    let state = client.member_state(member.as_str(), deadline).await;
    let read_at = clock.boot();
    let uptime = state.ok().and_then(|state| u64::try_from(state.uptime).ok());
    let uuid = client.hardware_uuid(member.as_str(), deadline).await;
    let is_complete = uuid.is_ok() && uptime.is_some();
    let hardware = uuid.map_or(OwnUuid::Unread, |uuid| {
        let uuid = uuid.and_then(|uuid| uuid.parse().ok()).filter(|uuid: &SystemUuid| !uuid.is_placeholder());
        uuid.map_or(OwnUuid::Missing, OwnUuid::Known)
    });
    let up_since = uptime.map(|secs| read_at.earlier(Duration::from_secs(secs)));
    (member, CachedReport { read_at, is_complete, hardware, up_since })
}
